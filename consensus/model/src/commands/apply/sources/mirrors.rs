//! A mirror follows a source on another node, and can take its place ([`crate::sources::mirrors`]). Only one of a
//! source's folders may be live at a time.
//!
//! This module changes the folders of a source, and moves the source between them. Each change is made on a clone of
//! the source's record, so a refusal changes nothing. A move names the turn in which it was decided, and is refused in
//! any other. So a live node that has answered a challenge is not replaced by a decision from before that.

use std::collections::BTreeSet;

use zoneward_base::message::Text;

use crate::commands::apply::retention::versions::check_level;
use crate::commands::apply::sources::path_clashes;
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, leases, nodes, parallel};
use crate::limits::{AUTO_S, MIRROR_LIST_MAX, MOVES_MAX, PATH_LEN_MAX, WHY_LEN_MAX};
use crate::planning::work::Work;
use crate::planted::{Bug, planted};
use crate::records::{MemberState, NodeId, Source, SourceId, State};
use crate::sources::mirrors::{self, DISK_IMAGE, MirrorFolder, MirrorMove, MirrorReport, MoveReason};
use crate::sources::names::SourceName;
use crate::sources::workloads::Workload;

const NO_FOLDER: Refusal = Refusal::Unknown("the mirror");
const UNFIT: Refusal = Refusal::State("the mirror");

pub fn change(change: &mut StateChange<'_>, id: SourceId, request: &mirrors::MirrorChange) -> ApplyResult {
    let mut source = change.state.sources.get(&id).ok_or(Refusal::Unknown("the source"))?.clone();
    let live = source.live_device().ok_or(Refusal::State("the source"))?;
    let me = change.node;
    let may_take_over = source.auto_s(change.node).is_some();
    if let mirrors::MirrorChange::Put { path, auto_s } = request {
        check_put(change.state, &source, me, path, *auto_s)?;
    }
    let first = MirrorFolder { path: source.first_folder().to_vec(), ..MirrorFolder::default() };
    let has_images = source.has_images();
    let all = &mut *source.mirrors;
    match request {
        mirrors::MirrorChange::Put { path, auto_s } => {
            all.folders.entry(live).or_insert(first);
            let own =
                all.folders.entry(me).or_insert_with(|| MirrorFolder { path: path.clone(), ..MirrorFolder::default() });
            if has_images && own.is_apart {
                own.path.clone_from(path);
            } else if own.path != *path {
                return Err(Refusal::Exists("the mirror"));
            }
            own.auto_s = *auto_s;
            // A mirror may be counting down with the old timeout.
            if me == live && all.is_challenged {
                all.is_challenged = false;
                all.turn += 1;
            }
        }
        mirrors::MirrorChange::Remove { node } => {
            all.folders.remove(node).ok_or(NO_FOLDER)?;
            if all.is_empty() {
                *all = Default::default();
            } else if *node == live {
                return Err(UNFIT);
            }
        }
        mirrors::MirrorChange::Report { report } => {
            check_report(report)?;
            let own = all.folders.get_mut(&me).ok_or(NO_FOLDER)?;
            let is_mirror = me != live && !own.is_apart;
            if is_mirror {
                own.report = report.clone();
            } else {
                own.report.kept.clone_from(&report.kept);
                own.report.put_aside.clone_from(&report.put_aside);
            }
        }
        mirrors::MirrorChange::Rejoin {} => all.folders.get_mut(&me).ok_or(NO_FOLDER)?.is_apart = false,
        mirrors::MirrorChange::Hold {} if me == live && !all.is_empty() => {
            if !planted(Bug::HoldKeepsTurn) {
                all.turn += 1;
            }
            all.is_challenged = false;
        }
        mirrors::MirrorChange::Started { failure } if me == live => {
            check_failure(failure.as_ref())?;
            all.folders.get_mut(&me).ok_or(NO_FOLDER)?.report.failure.clone_from(failure);
            all.is_started = true;
        }
        mirrors::MirrorChange::Challenge {} if may_take_over && !all.is_challenged => {
            all.turn += 1;
            all.is_challenged = true;
        }
        mirrors::MirrorChange::Verify { node, request } if me == live && *node != live => {
            all.folders.get_mut(node).ok_or(NO_FOLDER)?.verify_request = Some(*request);
        }
        mirrors::MirrorChange::Hold {}
        | mirrors::MirrorChange::Verify { .. }
        | mirrors::MirrorChange::Started { .. }
        | mirrors::MirrorChange::Challenge {} => {
            return Err(UNFIT);
        }
    }
    change.state.sources.insert(id, source);
    change.rows.insert(StateRow::Source(id));
    if !change.state.is_parallel() {
        // A switch must not wait for another node's backup, and both folders may have one path.
        parallel::separate(change)?;
    }
    Ok(())
}

fn check_put(state: &State, source: &Source, me: NodeId, path: &[u8], auto_s: Option<u32>) -> ApplyResult {
    nodes::check_keeps_data(state, me)?;
    let is_first_folder = source.is_live_on(me) && path == source.first_folder();
    // The path of a mirror of images becomes part of `--from`, or of libvirt's definition.
    let fits_source = !source.has_images() || str::from_utf8(path).is_ok();
    let is_valid = SourceName::Path(path).is_valid() && fits_source;
    if !is_first_folder && !is_valid {
        return Err(Refusal::Range("the path"));
    }
    if source.has_images() {
        check_level(state)?;
        // QEMU outlives a dead daemon, so no lease could stop it.
        if auto_s.is_some() {
            return Err(Refusal::Range("the time for --auto"));
        }
    }
    if let Some(seconds) = auto_s
        && !AUTO_S.contains(&seconds)
    {
        return Err(Refusal::Range("the time for --auto"));
    }
    Ok(())
}

fn check_report(report: &MirrorReport) -> ApplyResult {
    let mut paths = report.kept.iter().map(|(_, path)| path).chain(&report.put_aside);
    let longest_list = report.kept.len().max(report.put_aside.len());
    // A byte that is no text is shown as four characters.
    if longest_list > MIRROR_LIST_MAX || paths.any(|path| path.len() > 5 * PATH_LEN_MAX) {
        return Err(Refusal::Range("the path"));
    }
    check_failure(report.failure.as_ref())?;
    check_failure(report.owners.as_ref())?;
    check_failure(report.obstacle.as_ref())
}

fn check_failure(failure: Option<&Text>) -> ApplyResult {
    match failure {
        Some(why) if why.english().len() > WHY_LEN_MAX => Err(Refusal::Range("the reason")),
        _ => Ok(()),
    }
}

/// Makes the mirrors on one node live, all or none. Each source comes with the turn in which that was decided.
pub fn move_sources(
    change: &mut StateChange<'_>,
    sources: &[(SourceId, u64)],
    to: NodeId,
    how: MoveReason,
) -> ApplyResult {
    let ids: BTreeSet<SourceId> = sources.iter().map(|(id, _)| *id).collect();
    if ids.is_empty() || ids.len() != sources.len() {
        return Err(Refusal::Unknown("a source"));
    }
    let is_member = change.state.nodes.get(&to).is_some_and(|node| node.standing == MemberState::Member);
    if !is_member {
        return Err(Refusal::State("the node"));
    }
    let mut records = Vec::new();
    for (id, turn) in sources {
        records.push(moved(change, *id, *turn, to, how)?);
    }
    let packs_moved_source = |work: &Work| matches!(work, Work::Pack { source, .. } if ids.contains(source));
    leases::end_all(change, |lease| lease.work.iter().any(packs_moved_source));
    for source in records {
        change.rows.insert(StateRow::Source(source.id));
        if let Some(old) = change.state.sources.insert(source.id, source.clone()) {
            path_clashes::keep_apart(change, &old, &source);
        }
    }
    Ok(())
}

fn moved(change: &StateChange<'_>, id: SourceId, turn: u64, to: NodeId, how: MoveReason) -> Result<Source, Refusal> {
    let old = change.state.sources.get(&id).ok_or(Refusal::Unknown("the source"))?;
    let from = old.live_device().ok_or(NO_FOLDER)?;
    let mirror = old.mirror_on(to).ok_or(NO_FOLDER)?;
    let holds = mirror.report.holds.ok_or(UNFIT)?;
    let is_allowed = match how {
        MoveReason::Switch | MoveReason::Check => {
            let is_up_to_date = change.state.is_ready(old, mirror) || planted(Bug::StaleMirrorSwitched);
            change.node == from && is_up_to_date
        }
        MoveReason::Takeover => change.node == to,
        MoveReason::Auto => change.node == to && old.mirrors.is_challenged && old.auto_s(to).is_some(),
    };
    if !is_allowed || turn != old.mirrors.turn {
        return Err(UNFIT);
    }
    let mut source = Source { nodes: vec![to], ..old.clone() };
    match old.workload() {
        None => source.path.clone_from(&mirror.path),
        Some(Workload::Disk) => {
            source.reading.from = Some(format!("{}/{DISK_IMAGE}", String::from_utf8_lossy(&mirror.path)));
        }
        Some(_) => {}
    }
    if change.state.blocker_of(&source).is_some() {
        return Err(Refusal::Exists("a source with this path"));
    }
    // The folder differs from the one this node last read.
    source.grounds.remove(&to);
    if old.has_images() {
        // The old disks stay, and must not pass for current ones if the source is ever given back by hand.
        source.grounds.remove(&from);
    }
    let all = &mut *source.mirrors;
    for (node, holds) in [(from, change.state.newest_version(id)), (to, None)] {
        let Some(folder) = all.folders.get_mut(&node) else { continue };
        folder.is_apart = node == from && (old.has_images() || !how.is_planned());
        folder.report =
            MirrorReport { holds, put_aside: std::mem::take(&mut folder.report.put_aside), ..MirrorReport::default() };
    }
    all.folders.retain(|node, _| change.state.nodes.contains_key(node));
    all.turn = turn + 1;
    all.is_challenged = false;
    all.is_started = false;
    all.moves.push(MirrorMove { at_ms: change.now, from, to, how, seq: holds.seq, turn });
    all.moves.drain(..all.moves.len().saturating_sub(MOVES_MAX));
    Ok(source)
}

/// Removes the mirrors of a node that is gone. Its live folders stay, so that others can take over.
pub fn forget_node(change: &mut StateChange<'_>, node: NodeId) {
    for source in change.state.sources.values_mut().filter(|source| !source.is_live_on(node)) {
        if source.mirrors.folders.remove(&node).is_some() {
            change.rows.insert(StateRow::Source(source.id));
        }
    }
}

/// Refuses a change of readers, of `--from`, or of who can open the backups, while a source has mirrors.
pub fn refuse_mirrored(source: &Source) -> ApplyResult {
    if source.mirrors.is_empty() { Ok(()) } else { Err(Refusal::State(mirrors::MIRRORED)) }
}
