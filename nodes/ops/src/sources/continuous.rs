//! The rules for making a source continuous.

use zoneward_model::records::Source;
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::allowed;

use super::SourceNote;
use crate::OpContext;
use crate::errors::{Failure, table};
use crate::text::units::show_path;

/// Refuses a continuous source that cannot be followed.
pub(super) fn check(cx: &OpContext, source: &Source) -> Result<(), Failure> {
    let state = cx.state();
    let why = if !source.continuous {
        return Ok(());
    } else if source.write_only {
        "every node in the zone can read recovery points, so the source would not be write-only"
    } else if !source.can_be_continuous() {
        "only folders, PostgreSQL and MariaDB report their changes"
    } else if state.bucket_of(&source.path).is_some() {
        "a bucket does not report its changes"
    } else if source.reading.snapshot == SnapshotKind::Command {
        "recovery points are read from the live files, but a snapshot command may provide different files"
    } else {
        return Ok(());
    };
    Err(Failure::new(table::WORKLOAD_UNFIT, t!("{} cannot be backed up continuously", show_path(&source.path)))
        .why(why)
        .help("nothing was changed. With --continuous=no, a schedule can still back it up often")
        .at("/continuous", why))
}

/// The notes for a source that becomes continuous. A database that this node has allowed is probed first, and again
/// when its patterns change.
pub(super) fn switch_on(cx: &OpContext, before: Option<&Source>, source: &Source) -> Result<Vec<SourceNote>, Failure> {
    let mut notes = Vec::new();
    if !source.continuous || before.is_some_and(|old| old.continuous && old.excludes == source.excludes) {
        return Ok(notes);
    }
    // A new address is probed like that of any workload. The command before a backup may be what starts the server.
    let is_known = before.is_some_and(|old| old.reading.access().eq(source.reading.access()));
    let can_try = is_known && source.is_database() && source.is_on(cx.me()) && source.reading.before.is_none();
    if can_try && allowed::has_workload(cx.home(), source, allowed::WorkloadUse::Read)? {
        let found = zoneward_sources::probe(
            ReadingDevice { home: cx.home(), state: &cx.state(), node: cx.me() },
            source,
            &cx.stop(),
        )
        .map_err(|e| super::workload::unusable(e).in_field("/continuous"))?;
        notes.extend(found.iter().map(|warning| SourceNote::Workload(t!("{}: {warning}", show_path(&source.path)))));
    }
    if before.is_none_or(|old| !old.continuous) {
        notes.push(SourceNote::NeedsDaemon { is_missing: source.is_on(cx.me()) && !cx.has_workers() });
    }
    Ok(notes)
}
