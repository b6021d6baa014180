//! A source on another computer or a cloud drive has an address and credentials. This file checks both, and seals the
//! credentials for the zone's state. They must never be sent to a new address, so changing the address drops them.

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::workloads::{Protocol, Workload};
use zoneward_sources::kinds::remote;
use zoneward_targets::Credentials;
use zoneward_targets::remote::RemoteAddress;

use super::settings::SourceSettings;
use super::workload::unfit;
use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::text::units::show_path;
use crate::{Caller, OpContext};

/// Gives a new source the usual patterns, before its own are applied.
pub(super) fn begin(source: &mut Source) {
    if let Some(Workload::Remote(protocol)) = source.workload() {
        source.excludes = remote::usual_excludes(protocol).iter().map(|pattern| (*pattern).to_owned()).collect();
    }
}

pub fn parse(protocol: Protocol, from: Option<&str>) -> Result<RemoteAddress, Failure> {
    remote::parse(protocol, from.unwrap_or_default()).map_err(|e| unfit("/from", t!("--from: {e}")))
}

/// Fails unless there are credentials exactly if the protocol takes some.
pub fn require_login(protocol: Protocol, has_one: bool) -> Result<(), Failure> {
    let form = match protocol {
        Protocol::Rclone if has_one => {
            return Err(unfit("/credentials", "rclone manages its own credentials: rclone config"));
        }
        Protocol::Smb if !has_one => r#"{"user": "…", "password": "…"}"#,
        Protocol::Sftp if !has_one => r#"{"user": "…", "host_key": "…", "private_key": "…"}"#,
        _ => return Ok(()),
    };
    Err(Failure::new(table::CREDENTIALS_NEEDED, "this address needs credentials")
        .help(t!("put {form} in a file that only you can read, and specify it: --credentials-file FILE \
             (docs/sources/other-computers.md)"))
        .in_field("/credentials"))
}

/// Normalizes the address, and seals the credentials for it. Another address needs new ones.
pub(super) fn complete(
    cx: &OpContext,
    before: Option<&Source>,
    source: &mut Source,
    settings: &SourceSettings,
) -> Result<(), Failure> {
    let given = settings.reading.credentials.as_ref();
    let Some(Workload::Remote(protocol)) = source.workload() else {
        if given.is_some() {
            let what = t!("this --credentials-file does not apply to {}", show_path(&source.path));
            return Err(unfit("/credentials", what));
        }
        return Ok(());
    };
    if source.reading.from.is_none() {
        let name = show_path(&source.path);
        let typed = next_commands::path(&source.path);
        return Err(unfit("/from", t!("{name} has no address")).help(t!("zoneward source add {typed} --from ADDRESS")));
    }
    source.reading.from = Some(parse(protocol, source.reading.from.as_deref())?.to_string());
    let has_other_address = before.is_some_and(|old| old.reading.from != source.reading.from);
    if has_other_address {
        source.reading.credentials = None;
    }
    if let Some(credentials) = given {
        source.reading.credentials = Some(cx.read_zone(|zone| Ok(remote::seal(zone, source, credentials)))?);
    }
    require_login(protocol, source.reading.credentials.is_some())?;
    let here = zoneward_sources::ReadingDevice { home: cx.home(), state: &cx.state(), node: cx.me() };
    Ok(zoneward_sources::check(here, source)?)
}

/// Whether a user of this node's console has given the credentials of another computer. That counts as consent, because
/// reading it runs no program of their choice.
pub(super) fn is_given_in_console(cx: &OpContext, login: Option<&Credentials>) -> bool {
    matches!(cx.caller, Caller::Browser) && login.is_some()
}

/// Logs in with credentials that were just given, and gives the warnings about that server.
pub(super) fn try_login(
    cx: &OpContext,
    source: &Source,
    given: Option<&Credentials>,
) -> Result<Vec<Text>, zoneward_zone::errors::ZoneError> {
    let Some(credentials) = given else { return Ok(Vec::new()) };
    remote::try_source(cx.home(), source, credentials.clone(), &cx.stop())
}
