//! Writes log lines about the changes of each entry. Every node writes them, with the entry's number as `revision`.
//!
//! The lines have kinds, ids, figures, and names of nodes and targets, but never the text of a command or a path.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::{Level, debug, enabled, error, info, warn};
use zoneward_base::ids::{CheckpointId, CopyId, NodeId, TargetId};
use zoneward_base::log_throttle::{LogThrottle, count};
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{CommandOutcome, StateRow};
use zoneward_model::health::audits::AuditResult;
use zoneward_model::records::{Checkpoint, CopyState, RefusedSource, State, TaskState};

/// Older entries are logged at `debug` only: a node that was off applies all that it missed.
static SINCE_MS: AtomicU64 = AtomicU64::new(0);
/// Throttles messages that may come a thousand times at once, as when a target loses all its copies.
static SAID: LogThrottle = LogThrottle::new();

/// From now on, only entries that were proposed at this time or later are logged above `debug`.
pub fn report_since(ms: u64) {
    SINCE_MS.store(ms, Ordering::Relaxed);
}

pub(crate) struct AppliedEntry<'a> {
    pub revision: u64,
    pub time_ms: u64,
    pub by: NodeId,
    pub command: &'a Command,
    pub outcome: &'a CommandOutcome,
    pub rows: &'a BTreeSet<StateRow>,
    /// From [`name_before`].
    pub name: Option<String>,
    /// The entry is from before this node joined the zone.
    pub history: bool,
}

fn node_name(state: &State, node: NodeId) -> &str {
    state.nodes.get(&node).map_or("unknown", |n| &n.name)
}

fn target_name(state: &State, target: TargetId) -> &str {
    state.targets.get(&target).map_or("unknown", |t| &t.name)
}

/// A name that may not be in the state any more after the command: that of a removed record, or of the node whose lease
/// another one ends. A checkpoint's name is its number.
pub(crate) fn name_before(state: &State, by: NodeId, command: &Command) -> Option<String> {
    match command {
        Command::IfSeen { command, .. } | Command::ByOwner { command: Some(command), .. } => {
            name_before(state, by, command)
        }
        Command::StoreCheckpoint { checkpoint } => state.checkpoints.get(checkpoint).map(|c| c.seq.to_string()),
        Command::RemoveNode { node } => Some(node_name(state, *node).to_owned()),
        Command::RemoveTarget { target, .. } => Some(target_name(state, *target).to_owned()),
        Command::EndLease { epoch } => {
            let holder = state.leases.get(epoch).map(|l| l.node).filter(|holder| *holder != by);
            holder.map(|holder| node_name(state, holder).to_owned())
        }
        _ => None,
    }
}

/// Writes the log lines of an entry.
pub(crate) fn tell(state: &State, a: &AppliedEntry<'_>) {
    // No line would be written anyway.
    if !enabled!(Level::ERROR) {
        return;
    }
    let revision = a.revision;
    let refused = match a.outcome {
        CommandOutcome::Done => None,
        CommandOutcome::Refused(why) => Some(why.code()),
    };
    let refused = refused.as_ref().map(zoneward_model::RefusalCode::as_str);
    let claimed = matches!(a.command, Command::Claim { .. }) && refused.is_none();
    let lease = a.command.lease().or(claimed.then_some(revision));
    debug!(revision, kind = a.command.kind(), node = node_name(state, a.by), lease, refused, "applied");
    if refused.is_some() || a.history || a.time_ms < SINCE_MS.load(Ordering::Relaxed) {
        return;
    }
    let mut command = a.command;
    while let Command::Under { command: inner, .. }
    | Command::IfSeen { command: inner, .. }
    | Command::ByOwner { command: Some(inner), .. } = command
    {
        command = inner;
    }
    let reported = of_checkpoints(state, a, command) || of_copies(state, a, command) || of_members(state, a, command);
    if !reported && is_a_persons(command) {
        info!(revision, kind = command.kind(), node = node_name(state, a.by), "settings changed");
    }
    let gone = |row: &&StateRow| matches!(row, StateRow::Checkpoint(id) if !state.checkpoints.contains_key(id));
    let checkpoints = a.rows.iter().filter(gone).count();
    if checkpoints > 0 {
        info!(revision, checkpoints, "deleted checkpoints");
    }
}

/// True for settings that people make. Other commands come from the zone itself.
fn is_a_persons(command: &Command) -> bool {
    use Command::*;
    use zoneward_model::records::bucket_store::StoreChange as C;
    matches!(
        command,
        SetZone { .. }
            | SetOwnerKey { .. }
            | SetTarget { paused: Some(_), .. }
            | EditTarget { .. }
            | SetCredentials { .. }
            | SetTerms { .. }
            | SetSwap { .. }
            | SetNodeDomain { .. }
            | PutSource { .. }
            | RemoveSource { .. }
            | SetReading { .. }
            | SetWriteOnly { .. }
            | SetTags { .. }
            | SetRetention { .. }
            | ConfirmRetention { .. }
            | Excuse { .. }
            | Unreferenced { .. }
            | SetSourceRetention { .. }
            | SeparateHistories {}
            | RenameSource { .. }
            | ForgetVersions { .. }
            | RememberVersions { .. }
            | Erase { .. }
            | SetAutoPrune { .. }
            | KeepMoments { .. }
            | AnswerAlarm { .. }
            | Drills { change: zoneward_model::sources::workloads::DrillsChange::Switch { .. }, .. }
            | SetGrace { .. }
            | SetAudits { .. }
            | PutSchedule { .. }
            | RemoveSchedule { .. }
            | SetConditions { .. }
            | Pause { .. }
            | SetLimits { .. }
            | MapName { .. }
            | MapBucket { .. }
            | Store {
                change: C::Init { .. }
                    | C::Anew { .. }
                    | C::PutDisk { .. }
                    | C::RemoveDisk { .. }
                    | C::Drain { .. }
                    | C::PutBucket { .. }
                    | C::RemoveBucket { .. }
            }
            | PutToken { .. }
            | RemoveToken { .. }
            | PutUser { .. }
            | SetUserKey { .. }
            | RemoveUser { .. }
            | OpenInvite { .. }
            | CloseInvite { .. }
    )
}

/// Logs commands about backups. Returns `false` for other commands.
fn of_checkpoints(state: &State, a: &AppliedEntry<'_>, command: &Command) -> bool {
    let revision = a.revision;
    let record = |id: &CheckpointId| state.checkpoints.get(id);
    match command {
        Command::OpenCheckpoint { checkpoint, .. }
        | Command::OpenRewrite { checkpoint, .. }
        | Command::RunSchedule { checkpoint: Some(checkpoint), .. } => {
            let Some(c) = record(checkpoint) else { return true };
            let sources = c.tasks.iter().filter(|t| t.state == TaskState::Running).count();
            let devices = state.devices_in(c).join(",");
            let by = node_name(state, a.by);
            let node = Some(devices.as_str()).filter(|names| !names.is_empty());
            info!(revision, checkpoint = c.seq, sources, node, by, "checkpoint begun");
        }
        Command::StoreCheckpoint { checkpoint } => {
            let checkpoint = record(checkpoint).map(|c| c.seq);
            let was = a.name.as_ref().and_then(|number| number.parse::<u64>().ok());
            if was != checkpoint {
                info!(revision, checkpoint, was, "checkpoint has a new number");
            }
        }
        Command::Adopt { parcel } => {
            let adopted = parcel.backup.as_ref().filter(|b| a.rows.contains(&StateRow::Checkpoint(b.checkpoint.id)));
            if let Some(c) = adopted.and_then(|b| record(&b.checkpoint.id)) {
                info!(revision, checkpoint = c.seq, node = node_name(state, c.node), "checkpoint adopted");
            }
        }
        Command::ResumeCheckpoint { checkpoint } => {
            info!(revision, checkpoint = record(checkpoint).map(|c| c.seq), "checkpoint goes on");
        }
        Command::FinishCheckpoint { checkpoint } => {
            if let Some(c) = record(checkpoint) {
                checkpoint_done(revision, a.time_ms, c);
            }
        }
        Command::AbandonCheckpoint { checkpoint } => {
            warn!(revision, checkpoint = record(checkpoint).map(|c| c.seq), "checkpoint given up");
        }
        Command::RefuseTask { checkpoint, refused } => left_out(revision, record(checkpoint), refused),
        Command::PassTask { checkpoint, refused } => {
            let source = refused.source;
            let error = refused.code;
            let checkpoint = record(checkpoint).map(|c| c.seq);
            let node = node_name(state, a.by);
            warn!(revision, checkpoint, %source, node, error = %format_args!("ZW-{error}"), "source left to another node");
        }
        Command::Forget { checkpoints, .. } => {
            info!(revision, checkpoints = checkpoints.len(), node = node_name(state, a.by), "forgot checkpoints");
        }
        Command::Remember { checkpoints } => {
            info!(
                revision,
                checkpoints = checkpoints.len(),
                node = node_name(state, a.by),
                "kept forgotten checkpoints"
            );
        }
        _ => return false,
    }
    true
}

fn checkpoint_done(revision: u64, time_ms: u64, c: &Checkpoint) {
    let read = || c.tasks.iter().filter(|t| t.state == TaskState::Done).map(|t| &t.stats);
    let files = read().map(|s| s.files).sum::<u64>();
    let bytes = read().map(|s| s.bytes).sum::<u64>();
    let new_bytes = read().map(|s| s.new_bytes).sum::<u64>();
    let unread = read().map(|s| s.unread).sum::<u64>();
    let ms = time_ms.saturating_sub(c.started_ms);
    let left_out = c.refused.len();
    info!(revision, checkpoint = c.seq, files, bytes, new_bytes, unread, left_out, ms, "checkpoint done");
}

/// Logs a source that a checkpoint did not back up.
fn left_out(revision: u64, checkpoint: Option<&Checkpoint>, refused: &RefusedSource) {
    let source = refused.source;
    let error = refused.code;
    let checkpoint = checkpoint.map(|c| c.seq);
    if refused.code == RefusedSource::NEXT {
        debug!(revision, checkpoint, %source, "source follows in the next checkpoint");
    } else if refused.was_away() {
        info!(revision, checkpoint, %source, error = %format_args!("ZW-{error}"), "source put off");
    } else {
        warn!(revision, checkpoint, %source, error = %format_args!("ZW-{error}"), "source refused");
    }
}

/// Logs commands about copies and targets. Returns `false` for other commands.
fn of_copies(state: &State, a: &AppliedEntry<'_>, command: &Command) -> bool {
    let revision = a.revision;
    match command {
        Command::SealSector { copy, stored_len, .. } | Command::StoreCopy { copy, stored_len, .. } => {
            let Some(c) = state.copies.get(copy) else { return true };
            let sector = c.sector;
            let target = target_name(state, c.target);
            let bytes = *stored_len;
            if state.sectors.get(&sector).is_some_and(|s| s.system) {
                debug!(revision, %sector, target, bytes, "system copy made");
            } else if let Some(more) = SAID.say(("made", c.target), copy, a.time_ms) {
                info!(revision, %sector, target, bytes, more = count(more), "copy made");
            }
        }
        Command::MarkCopy { copy, state: CopyState::Damaged } => bad_copy(state, a, *copy, "copy damaged"),
        Command::MarkCopy { copy, state: CopyState::Lost } => bad_copy(state, a, *copy, "copy lost"),
        Command::MarkCopy { copy, .. } => {
            let target = state.copies.get(copy).map(|c| target_name(state, c.target));
            if let Some(more) = SAID.say(("back", target), copy, a.time_ms) {
                info!(revision, %copy, target, more = count(more), "copy is back");
            }
        }
        Command::Audited { results } => {
            for r in results {
                match &r.found {
                    AuditResult::Whole { .. } => {
                        let target = state.copies.get(&r.copy).map(|c| target_name(state, c.target));
                        if let Some(more) = SAID.say(("whole", target), (), a.time_ms) {
                            info!(revision, copy = %r.copy, target, more = count(more), "audit found a copy whole");
                        }
                    }
                    AuditResult::Wrong { .. } => bad_copy(state, a, r.copy, "copy damaged"),
                    AuditResult::Gone { .. } => bad_copy(state, a, r.copy, "copy lost"),
                    AuditResult::Misproved { .. } => bad_copy(state, a, r.copy, "wrong answer about a copy"),
                    AuditResult::Silent { .. } => {
                        let target = state.copies.get(&r.copy).map(|c| target_name(state, c.target));
                        if let Some(more) = SAID.say(("silent", target), r.copy, a.time_ms) {
                            warn!(revision, copy = %r.copy, target, more = count(more), "no answer about a copy");
                        }
                    }
                }
            }
        }
        Command::Misshown { target, what, .. } => {
            let target = target_name(state, *target);
            error!(revision, target, error = %what, "target shows another head than it was given");
        }
        Command::AddTarget { name, .. } => info!(revision, target = name, "target added"),
        Command::RemoveTarget { .. } => info!(revision, target = a.name, "target removed"),
        _ => return false,
    }
    true
}

/// Logs a copy that no longer counts, and the number `left` of intact copies of its sector.
fn bad_copy(state: &State, a: &AppliedEntry<'_>, copy: CopyId, what: &'static str) {
    let Some(c) = state.copies.get(&copy) else { return };
    let Some(more) = SAID.say((what, c.target), copy, a.time_ms) else { return };
    let left = state.copies.values().filter(|k| k.sector == c.sector && k.is_stored()).count();
    let revision = a.revision;
    let sector = c.sector;
    let target = target_name(state, c.target);
    let and = if left == 0 { ", and no whole copy of its sector is left" } else { "" };
    error!(revision, %sector, %copy, target, left, more = count(more), "{what}{and}");
}

/// Logs commands about nodes and the whole zone. Returns `false` for other commands.
fn of_members(state: &State, a: &AppliedEntry<'_>, command: &Command) -> bool {
    let revision = a.revision;
    let by = node_name(state, a.by);
    match command {
        Command::CreateZone { .. } => info!(revision, "zone made"),
        Command::AddNode { name, .. } => info!(revision, node = name, "node joined"),
        Command::UseInvite { node, .. } => info!(revision, node = node_name(state, *node), by, "node joined"),
        Command::StartNode { version, .. } => info!(revision, node = by, version, "node started"),
        Command::SetNode { node, standing: Some(standing), .. } => {
            info!(revision, node = node_name(state, *node), by, ?standing, "node has another standing");
        }
        Command::WipeNode { node } => info!(revision, node = node_name(state, *node), by, "node is to be wiped"),
        Command::Wiped {} => info!(revision, node = by, "node was wiped"),
        Command::RemoveNode { .. } => info!(revision, node = a.name, by, "node removed"),
        Command::EndLease { epoch } => {
            // The holder ends its lease after each step, which is not worth a line.
            let Some(holder) = &a.name else { return true };
            info!(revision, lease = epoch, node = holder, by, "lease of a silent node ended: others take over");
        }
        Command::SetMaintenance { reason: Some(_) } => info!(revision, node = by, "rollback begun"),
        Command::SetMaintenance { reason: None } => info!(revision, node = by, "rollback ended"),
        Command::SeparateDevices { .. }
        | Command::SeparateBackups {}
        | Command::RaiseLevel {}
        | Command::Upgrade { .. } => {
            let feature_level = state.feature_level();
            let kind = command.kind();
            info!(
                revision,
                feature_level,
                kind,
                by,
                "feature switched on: a program of a lower feature level cannot open this zone"
            );
        }
        Command::AllowPatches { .. } => {
            info!(revision, by, "patches switched on: older releases cannot open this zone")
        }
        Command::ByOwner { roster, .. } => {
            info!(revision, serial = roster.serial, by, "the owner confirmed the devices")
        }
        Command::VouchAnew { word } => {
            info!(revision, node = node_name(state, word.node), "the owner named a first voter")
        }
        Command::GiveMandate { mandate } => {
            let voters: Vec<_> = mandate.voters.iter().map(|id| state.label(*id)).collect();
            info!(revision, by, voters = voters.join(", "), "mandate given for a removal without the owner")
        }
        Command::RecoverQuorum { .. } => warn!(revision, by, "the owner goes on without the majority"),
        Command::Redate { to_ms } => warn!(revision, to_ms, "the zone's time was ahead of all clocks and went back"),
        _ => return false,
    }
    true
}
