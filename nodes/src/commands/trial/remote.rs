//! `try smb://…`: whether another computer's files can be fetched. Nothing is stored, and the report may be sent to
//! others.

use std::path::Path;

use zoneward_model::records::Source;
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::{Protocol, Workload};
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::sources::remote::{parse, require_login};
use zoneward_ops::text::units::{bytes, plural};
use zoneward_sectors::ids::SourceId;
use zoneward_sources::kinds::remote::{access_test, usual_excludes};

use crate::commands::storage::target_place::read_credentials;
use crate::output::Out;

/// The protocol, its scheme and the address, if a text names another computer.
pub(super) fn place(text: &str) -> Option<(Protocol, &str, &str)> {
    let Workload::Remote(protocol @ (Protocol::Smb | Protocol::Sftp)) =
        SourceName::parse(text.as_bytes()).workload()?
    else {
        return None;
    };
    text.split_once("://").map(|(scheme, from)| (protocol, scheme, from))
}

pub(super) fn trial(
    out: Out,
    (protocol, scheme, from): (Protocol, &str, &str),
    login: Option<&Path>,
) -> Result<i32, Failure> {
    let address = parse(protocol, Some(from))?;
    let credentials = login.map(read_credentials).transpose()?;
    require_login(protocol, credentials.is_some())?;
    let mut source = Source::new(SourceId::random(), format!("{scheme}://try").into(), Vec::new());
    source.excludes = usual_excludes(protocol).iter().map(|pattern| (*pattern).to_owned()).collect();
    let report = access_test::run(
        &source,
        (address, credentials.unwrap_or_default()),
        &zoneward_ops::process::interrupt::stop(),
    );
    let report = report.map_err(|e| e.of(&source.path))?;
    let version = env!("CARGO_PKG_VERSION");
    out.json(&serde_json::json!({"schema": "zoneward.try-remote/1", "version": version, "report": report}));
    out.row(t!("Zoneward {version} read the files using {}", report.protocol));
    let files = plural(report.files, "file", "files");
    let folders = plural(report.folders, "folder", "folders");
    out.row(t!("listed: {files} ({}) in {folders}", bytes(report.bytes)));
    out.row(t!("opened: {}; excluded by the default patterns: {}", report.opened, report.left_out));
    for (why, count) in &report.failures {
        out.row(t!("failed {count} times: {why}"));
    }
    for warning in &report.warnings {
        out.warn(warning);
    }
    out.say("nothing was stored. This report contains no file or computer names, so you can share it");
    Ok(if report.failures.is_empty() { exit::OK } else { exit::INCOMPLETE })
}
