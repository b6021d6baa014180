//! Lets a dfs name stand for a bucket.

use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;
use zoneward_consensus::names::dfs_path;
use zoneward_sources::bucket::{record, untried_record};
use zoneward_targets::{Credentials, S3Url};
use zoneward_zone::log::chain;
use zoneward_zone::rehearsal::Rehearsal;

use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

/// The bucket must answer to these credentials. A known name gets the new URL and credentials.
pub fn map(cx: &OpContext, name: &str, url: &S3Url, credentials: &Credentials) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    let stop = cx.stop();
    refuse_other_kind(&state, name, true)?;
    let unlisted = |e| {
        Failure::new(table::SOURCE_UNREADABLE, chain(&e)).help("check the URL and the credentials; nothing was changed")
    };
    let bucket = cx.read_zone(|zone| match zone.rehearsal() {
        Some(Rehearsal::Offline) => Ok(untried_record(zone, url, credentials)),
        _ => record(zone, url, credentials, stop).map_err(unlisted),
    })?;
    let old = state.bucket_of(dfs_path(name).as_bytes()).filter(|old| old.url != bucket.url);
    let command = Command::MapBucket { name: name.to_owned(), bucket };
    cx.propose(command)?;
    Ok(OpOutcome::with_warnings(
        (),
        old.iter().map(|old| format!("{} no longer lies at {}", dfs_path(name), old.url)).collect(),
    ))
}

pub fn refuse_other_kind(state: &State, name: &str, is_bucket: bool) -> Result<(), Failure> {
    if state.policy.names.get(name).is_none_or(|old| old.bucket.is_some() == is_bucket) {
        return Ok(());
    }
    Err(Failure::new(table::BAD_DFS_NAME, format!("{} cannot stand for both a folder and a bucket", dfs_path(name)))
        .help("choose another name; zoneward dfs ls lists those in use"))
}
