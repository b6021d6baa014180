//! Lets a dfs name stand for a bucket.

use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::sources::names::dfs_path;
use zoneward_sources::kinds::bucket::{record, untried_record};
use zoneward_targets::{Credentials, S3Url};
use zoneward_zone::state::dry_run::DryRunDepth;
use zoneward_zone::util::log::chain;

use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

/// The bucket must accept these credentials. A known name gets the new URL and credentials.
pub fn map(cx: &OpContext, name: &str, url: &S3Url, credentials: &Credentials) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    let stop = cx.stop();
    refuse_other_kind(&state, name, true)?;
    crate::targets::place::check_level(&state, url)?;
    let unlisted = |e| {
        Failure::new(table::SOURCE_UNREADABLE, chain(&e)).help("check the URL and the credentials; nothing was changed")
    };
    let bucket = cx.read_zone(|zone| match zone.rehearsal() {
        Some(DryRunDepth::Offline) => Ok(untried_record(zone, url, credentials)),
        _ => record(zone, url, credentials, stop).map_err(unlisted),
    })?;
    let old = state.bucket_of(dfs_path(name).as_bytes()).filter(|old| old.url != bucket.url);
    let command = Command::MapBucket { name: name.to_owned(), bucket };
    cx.propose(command)?;
    Ok(OpOutcome::with_warnings(
        (),
        old.iter().map(|old| t!("{} no longer points to {}", dfs_path(name), old.url)).collect(),
    ))
}

pub fn refuse_other_kind(state: &State, name: &str, is_bucket: bool) -> Result<(), Failure> {
    if state.policy.names.get(name).is_none_or(|old| old.bucket.is_some() == is_bucket) {
        return Ok(());
    }
    Err(Failure::new(table::BAD_DFS_NAME, t!("{} cannot refer to both a folder and a bucket", dfs_path(name)))
        .help("choose another name; zoneward dfs ls lists those in use"))
}
