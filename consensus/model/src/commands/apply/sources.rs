//! Adds, changes and removes sources.
//!
//! A source's record mixes a person's settings with the results of backups, and a change of the settings must keep
//! those results. Removing a source deletes no backup: its record moves to `State::former` while any checkpoint holds
//! it.

pub(crate) mod continuous;
pub(crate) mod journals;
pub(crate) mod mirrors;
pub(crate) mod path_clashes;
pub(crate) mod workloads;
pub(crate) mod write_only;

use zoneward_base::ids::SourceId;

use super::{ApplyResult, Refusal, StateChange, StateRow, credentials_ok, policy, sectors, users};
use crate::limits::{COPIES_MAX, NODES_MAX};
use crate::records::Source;
use crate::sources::consistency::{ReadFault, ReadOptions};

pub fn put(change: &mut StateChange<'_>, source: &Source) -> ApplyResult {
    check(change, source)?;
    let record = new_record(change.state.sources.get(&source.id), source, change.now);
    if let Some(old) = change.state.sources.insert(source.id, record) {
        path_clashes::keep_apart(change, &old, source);
        if old.targets != source.targets {
            sectors::follow_choice(change, source);
        }
    }
    change.rows.insert(StateRow::Source(source.id));
    if change.state.former.remove(&source.id).is_some() {
        change.rows.insert(StateRow::Former(source.id));
    }
    Ok(())
}

fn check(change: &StateChange<'_>, source: &Source) -> ApplyResult {
    if !source.name().is_valid() {
        return Err(Refusal::Range("the source's path"));
    }
    if !(-50..=50).contains(&source.priority) {
        return Err(Refusal::Range("the priority"));
    }
    if let Some(copies) = source.copies
        && !(1..=COPIES_MAX).contains(&copies)
    {
        return Err(Refusal::Range("the number of copies"));
    }
    if change.state.blocker_of(source).is_some() {
        return Err(Refusal::Exists("a source with this path"));
    }
    if source.nodes.len() > NODES_MAX || source.nodes.iter().any(|id| change.state.device_name(*id).is_none()) {
        return Err(Refusal::Unknown("a node assigned to read the source"));
    }
    if source.targets.iter().any(|id| !change.state.targets.contains_key(id)) {
        return Err(Refusal::Unknown("the target"));
    }
    if let Some(taken_ms) = source.taken_ms
        && taken_ms > change.now
    {
        return Err(Refusal::Range("the date"));
    }
    if change.state.is_being_erased(source.id) {
        return Err(Refusal::State("the source"));
    }
    if !source.filters.is_empty() {
        super::retention::versions::check_level(change.state)?;
    }
    reading_ok(source, &source.reading)?;
    users::check_source(change, source)?;
    if let Some(old) = change.state.sources.get(&source.id) {
        if old.path != source.path {
            return Err(Refusal::Differs("the source's path"));
        }
        if old.nodes != source.nodes {
            mirrors::refuse_mirrored(old)?;
        }
    }
    Ok(())
}

/// The settings that were asked for, together with the fields that this command must not change.
fn new_record(old: Option<&Source>, asked: &Source, now_ms: u64) -> Source {
    let mut record = asked.clone();
    if let Some(old) = old {
        // A change of settings keeps the results of earlier backups.
        record.grounds.clone_from(&old.grounds);
        record.last_entries = old.last_entries;
        // `SetReading` changes this field. So an older node that does not know the field cannot lose it.
        record.reading.clone_from(&old.reading);
        record.write_only = old.write_only;
        record.added_ms = old.added_ms;
        record.drill.clone_from(&old.drill);
        record.drills.clone_from(&old.drills);
        record.mirrors.clone_from(&old.mirrors);
    } else {
        record.added_ms = now_ms;
        record.drill = None;
        record.drills = Default::default();
        record.mirrors = Default::default();
    }
    // The wait for new files begins when they are first expected.
    let fed_ms = old.and_then(|old| old.fed_ms).unwrap_or(now_ms);
    record.fed_ms = if asked.expect_every_s.is_some() { Some(fed_ms) } else { None };
    record
}

/// Gives a folder source another path. Its catalogs are relative to the source, so all its versions move with it.
pub fn move_to(change: &mut StateChange<'_>, id: SourceId, path: &[u8], excludes: &[String]) -> ApplyResult {
    super::retention::versions::check_level(change.state)?;
    users::check_unlocked(change, id)?;
    let state = &*change.state;
    let old = state.sources.get(&id).ok_or(Refusal::Unknown("the source"))?;
    // The new place may be on another file system.
    let moved = Source { path: path.to_vec(), excludes: excludes.to_vec(), grounds: Default::default(), ..old.clone() };
    if !moved.name().is_valid() || old.name().has_scheme() || moved.name().has_scheme() {
        return Err(Refusal::Range("the source's path"));
    }
    if state.occupant_of(&moved).is_some() {
        return Err(Refusal::Exists("a source with this path"));
    }
    if state.reading(id).is_some() {
        return Err(Refusal::State("another checkpoint that is still running"));
    }
    mirrors::refuse_mirrored(old)?;
    change.state.sources.insert(id, moved);
    change.rows.insert(StateRow::Source(id));
    Ok(())
}

pub fn set_reading(change: &mut StateChange<'_>, id: SourceId, reading: &ReadOptions) -> ApplyResult {
    users::check_unlocked(change, id)?;
    let source = change.state.sources.get_mut(&id).ok_or(Refusal::Unknown("the source"))?;
    reading_ok(source, reading)?;
    if source.has_images() && source.reading.from != reading.from {
        // The disks that a move has left behind would become the newest backup.
        mirrors::refuse_mirrored(source)?;
    }
    source.reading.clone_from(reading);
    change.rows.insert(StateRow::Source(id));
    Ok(())
}

fn reading_ok(source: &Source, reading: &ReadOptions) -> ApplyResult {
    if let Some(credentials) = &reading.credentials {
        credentials_ok(credentials)?;
    }
    if let Some(fault) = reading.fault() {
        return Err(Refusal::Range(fault.subject()));
    }
    let has_stray_workload_options = reading.is_of_workload() && source.workload().is_none();
    let has_stray_credentials = reading.credentials.is_some() && !source.is_remote();
    if has_stray_workload_options || has_stray_credentials {
        return Err(Refusal::Range(ReadFault::Command.subject()));
    }
    Ok(())
}

pub fn remove(change: &mut StateChange<'_>, id: SourceId) -> ApplyResult {
    users::check_unlocked(change, id)?;
    let mut old = change.state.sources.remove(&id).ok_or(Refusal::Unknown("the source"))?;
    old.mirrors = Default::default();
    change.rows.insert(StateRow::Source(id));
    // Its checkpoints stay, and are found by the source's path.
    if change.state.checkpoints.values().any(|checkpoint| checkpoint.task(id).is_some()) {
        change.state.former.insert(id, old);
        change.rows.insert(StateRow::Former(id));
    } else {
        users::forget_source(change, id);
        super::retention::versions::forget_source(change, id);
    }
    policy::forget_source(change, id);
    Ok(())
}
