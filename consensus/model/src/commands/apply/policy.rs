//! The settings for the zone's automatic work: schedules, conditions, limits, audits, dfs names, and maintenance.
//!
//! Most handlers only validate a value and store it. Two do more. A schedule begins each of its occurrences at most
//! once, even if two leaders propose it. A node enters maintenance only while no checkpoint runs that concerns it.
//!
//! No handler may evaluate a cron line or a time zone: another release could read them differently.

use zoneward_base::ids::{NodeId, SourceId};
use zoneward_base::message::Text;

use super::{ApplyResult, Refusal, StateChange, StateRow, checkpoints, is_plain_text, name_ok};
use crate::commands::Command;
use crate::health::audits::AuditPolicy;
use crate::limits::{CRON_LEN_MAX, DFS_NAMES_MAX, LIMITS_MAX, SCHEDULES_MAX, WHY_LEN_MAX};
use crate::records::CheckpointKind;
use crate::records::policy::{Conditions, Maintenance, Schedule, WorkLimit};
use crate::sources::names::{is_name, is_place};

pub fn put_schedule(change: &mut StateChange<'_>, name: &str, schedule: &Schedule) -> ApplyResult {
    name_ok(name)?;
    for text in std::iter::once(&schedule.cron).chain(&schedule.time_zone) {
        if text.is_empty() || !is_plain_text(text, CRON_LEN_MAX) {
            return Err(Refusal::Range("the cron expression or the time zone"));
        }
    }
    if let Some(window) = schedule.window
        && !window.is_valid()
    {
        return Err(Refusal::Range("the time window"));
    }
    if schedule.checkpoint_kind == CheckpointKind::Synthetic {
        return Err(Refusal::Range("the checkpoint type"));
    }
    if schedule.idle_wait_min > 7 * 24 * 60 {
        return Err(Refusal::Range("the time to wait"));
    }
    if schedule.sources.iter().any(|s| !change.state.sources.contains_key(s)) {
        return Err(Refusal::Unknown("a source"));
    }
    let schedules = &mut change.state.policy.schedules;
    let old = schedules.get(name);
    if old.is_none() && schedules.len() >= SCHEDULES_MAX {
        return Err(Refusal::Range("the number of schedules"));
    }
    // A change of settings keeps the last occurrence begun. Those that were due under the old settings are not caught
    // up on.
    let record = Schedule { since_ms: change.now, begun_ms: old.map_or(0, |s| s.begun_ms), ..schedule.clone() };
    schedules.insert(name.to_owned(), record);
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn remove_schedule(change: &mut StateChange<'_>, name: &str) -> ApplyResult {
    change.state.policy.schedules.remove(name).ok_or(Refusal::Unknown("the schedule"))?;
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn set_conditions(change: &mut StateChange<'_>, conditions: Conditions) -> ApplyResult {
    if conditions.idle_load_percent > 100 || conditions.idle_io_percent > 100 {
        return Err(Refusal::Range("a percentage"));
    }
    change.state.policy.conditions = conditions;
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn set_audits(change: &mut StateChange<'_>, audits: AuditPolicy) -> ApplyResult {
    if !audits.is_valid() {
        return Err(Refusal::Range("the audit interval for copies"));
    }
    change.state.policy.audits = audits;
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn set_limits(change: &mut StateChange<'_>, limits: &[WorkLimit]) -> ApplyResult {
    if limits.len() > LIMITS_MAX {
        return Err(Refusal::Range("the number of limits"));
    }
    if limits.iter().any(|l| !l.window.is_valid()) {
        return Err(Refusal::Range("the time window"));
    }
    for limit in limits {
        let has_bad_percent = limit.cpu_percent.is_some_and(|percent| !(1..=100).contains(&percent));
        let has_zero_bandwidth = limit.upload_bytes_s == Some(0) || limit.download_bytes_s == Some(0);
        if has_bad_percent || has_zero_bandwidth {
            return Err(Refusal::Range("a limit"));
        }
    }
    change.state.policy.limits = limits.to_vec();
    change.rows.insert(StateRow::Policy);
    Ok(())
}

/// Sets the path of a dfs name, on one node or everywhere. Without a path, it unsets that path or the name's bucket.
pub fn map_name(change: &mut StateChange<'_>, name: &str, node: Option<NodeId>, path: Option<&str>) -> ApplyResult {
    super::bucket_store::refuse_bucket(change, name)?;
    if !is_name(name) {
        return Err(Refusal::Range("the name"));
    }
    if let Some(path) = path {
        if !is_place(path) {
            return Err(Refusal::Range("the path"));
        }
        if let Some(node) = node
            && !change.state.nodes.contains_key(&node)
        {
            return Err(Refusal::Unknown("the node"));
        }
    }
    let names = &change.state.policy.names;
    let old = names.get(name);
    if old.is_none() && names.len() >= DFS_NAMES_MAX {
        return Err(Refusal::Range("the number of names"));
    }
    let mut next = old.cloned().unwrap_or_default();
    let replaced = match (node, path) {
        (None, None) if next.bucket.is_some() => next.bucket.take().map(|bucket| bucket.url),
        _ if next.bucket.is_some() => return Err(Refusal::Exists("the name")),
        (None, path) => std::mem::replace(&mut next.everywhere, path.map(str::to_owned)),
        (Some(node), Some(path)) => next.nodes.insert(node, path.to_owned()),
        (Some(node), None) => next.nodes.remove(&node),
    };
    if path.is_none() && replaced.is_none() {
        return Err(Refusal::Unknown("the name"));
    }
    if next.is_empty() {
        if change.state.sources.values().any(|s| s.name().dfs_name() == Some(name)) {
            return Err(Refusal::State("a name that a source uses"));
        }
        change.state.policy.names.remove(name);
    } else {
        change.state.policy.names.insert(name.to_owned(), next);
    }
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn map_bucket(
    change: &mut StateChange<'_>,
    name: &str,
    bucket: &crate::sources::names::NamedBucket,
) -> ApplyResult {
    super::bucket_store::refuse_bucket(change, name)?;
    if !is_name(name) || bucket.url.len() > crate::limits::PATH_LEN_MAX || bucket.in_store().is_some() {
        return Err(Refusal::Range("the name"));
    }
    super::credentials_ok(&bucket.credentials)?;
    let names = &mut change.state.policy.names;
    match names.get(name) {
        Some(old) if old.bucket.is_none() => return Err(Refusal::Exists("the name")),
        None if names.len() >= DFS_NAMES_MAX => return Err(Refusal::Range("the number of names")),
        _ => names.entry(name.to_owned()).or_default().bucket = Some(bucket.clone()),
    }
    change.rows.insert(StateRow::Policy);
    Ok(())
}

/// Stops new checkpoints while the sender changes its sources, or allows them again.
pub fn set_maintenance(change: &mut StateChange<'_>, reason: Option<&Text>) -> ApplyResult {
    let Some(reason) = reason else {
        if change.state.policy.maintenance.remove(&change.node).is_some() {
            change.rows.insert(StateRow::Policy);
        }
        return Ok(());
    };
    if reason.is_empty() || !is_plain_text(reason.english(), WHY_LEN_MAX) {
        return Err(Refusal::Range("the reason"));
    }
    if !change.state.nodes.contains_key(&change.node) {
        return Err(Refusal::Unknown("the node"));
    }
    // A source that is being read would be stored half in its old state and half in the new one.
    if change.state.running_on(change.node).next().is_some() {
        return Err(Refusal::State("another checkpoint that is still running"));
    }
    let maintenance = Maintenance { reason: reason.to_owned(), since_ms: change.now };
    change.state.policy.maintenance.insert(change.node, maintenance);
    change.rows.insert(StateRow::Policy);
    Ok(())
}

/// Ends the maintenance of a node that is gone, and removes its paths of dfs names. A name without any path stays, and
/// its sources wait for one.
pub fn forget_node(change: &mut StateChange<'_>, node: NodeId) {
    if change.state.policy.maintenance.remove(&node).is_some() {
        change.rows.insert(StateRow::Policy);
    }
    for mapped in change.state.policy.names.values_mut() {
        if mapped.nodes.remove(&node).is_some() {
            change.rows.insert(StateRow::Policy);
        }
    }
}

/// Begins the checkpoint for one occurrence of a schedule. If two leaders propose the same occurrence, one of them is
/// refused.
pub fn run(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::RunSchedule { name, after_ms, due_ms, checkpoint, sources } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    let schedule = change.state.policy.schedules.get(name).ok_or(Refusal::Unknown("the schedule"))?;
    let is_stale = *after_ms != schedule.begun_ms;
    let is_past = *due_ms <= schedule.begun_ms.max(schedule.since_ms);
    if !schedule.makes_backups() || is_stale || is_past {
        return Err(Refusal::State("the schedule"));
    }
    if !schedule.sources.is_empty() && sources.iter().any(|id| !schedule.sources.contains(id)) {
        return Err(Refusal::Unknown("a source"));
    }
    let kind = schedule.checkpoint_kind;
    if let Some(checkpoint) = checkpoint {
        checkpoints::open(change, *checkpoint, kind, sources, false)?;
    }
    if let Some(schedule) = change.state.policy.schedules.get_mut(name) {
        schedule.begun_ms = *due_ms;
    }
    change.rows.insert(StateRow::Policy);
    Ok(())
}

/// Removes a schedule that has only this source. Other schedules continue without the source.
pub fn forget_source(change: &mut StateChange<'_>, source: SourceId) {
    let schedules = &mut change.state.policy.schedules;
    if !schedules.values().any(|schedule| schedule.sources.contains(&source)) {
        return;
    }
    schedules.retain(|_, schedule| schedule.sources != [source]);
    for schedule in schedules.values_mut() {
        schedule.sources.retain(|id| *id != source);
    }
    change.rows.insert(StateRow::Policy);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::records::{CheckpointState, MemberState, NodeId as Id, State};
    use crate::samples as s;

    fn at(state: &mut State, node: Id, command: &Command) -> CommandOutcome {
        let (index, now) = (state.revision + 1, state.last_time_ms);
        apply(state, index, now, node, command).0
    }

    fn quiet(reason: Option<&Text>) -> Command {
        Command::SetMaintenance { reason: reason.cloned() }
    }

    #[test]
    fn no_checkpoint_begins_while_a_node_changes_its_sources() {
        let mut state = s::state();
        assert_eq!(at(&mut state, s::node(), &quiet(Some(&t!("a rollback")))), CommandOutcome::Done);
        let refused = CommandOutcome::Refused(Refusal::Maintenance);
        assert_eq!(at(&mut state, s::node(), &s::open_checkpoint(50, CheckpointKind::Full, &[1])), refused);
        let rewrite = Command::OpenRewrite { checkpoint: s::checkpoint(51), max_waste: None, owner: None };
        assert_eq!(at(&mut state, s::node(), &rewrite), refused);
        at(&mut state, s::node(), &s::put_schedule("nightly", &[1]));
        let due = s::run_schedule("nightly", 0, state.last_time_ms + 1, Some(52), &[1]);
        assert_eq!(at(&mut state, s::node(), &due), refused);
        assert_eq!(state.policy.schedules["nightly"].begun_ms, 0, "it is still due when the node is done");
        // Only the node itself can end its maintenance, and it may do so twice.
        assert_eq!(at(&mut state, Id([77; 16]), &quiet(None)), CommandOutcome::Done);
        assert_eq!(at(&mut state, s::node(), &due), refused);
        for _ in 0..2 {
            assert_eq!(at(&mut state, s::node(), &quiet(None)), CommandOutcome::Done);
        }
        assert_eq!(at(&mut state, s::node(), &due), CommandOutcome::Done);
        // Maintenance cannot begin while a source is being read.
        assert!(state.checkpoints.values().any(|c| c.state == CheckpointState::Running));
        assert!(matches!(
            at(&mut state, s::node(), &quiet(Some(&t!("late")))),
            CommandOutcome::Refused(Refusal::State(_))
        ));
    }

    #[test]
    fn maintenance_of_a_broken_or_removed_node_stops_no_checkpoint() {
        let mut state = s::state();
        for bad in ["", "a\nb"] {
            assert_eq!(
                at(&mut state, s::node(), &quiet(Some(&Text::plain(bad)))),
                CommandOutcome::Refused(Refusal::Range("the reason"))
            );
        }
        let unknown = at(&mut state, Id([77; 16]), &quiet(Some(&t!("a rollback"))));
        assert_eq!(unknown, CommandOutcome::Refused(Refusal::Unknown("the node")));
        at(&mut state, s::node(), &quiet(Some(&t!("a rollback"))));
        let stand = |standing| Command::SetNode { node: s::node(), name: None, standing: Some(standing) };
        assert_eq!(at(&mut state, s::node(), &stand(MemberState::Faulty)), CommandOutcome::Done);
        assert_eq!(state.in_maintenance().count(), 0);
        assert_eq!(at(&mut state, s::node(), &stand(MemberState::Member)), CommandOutcome::Done);
        assert_eq!(state.in_maintenance().count(), 1);
        let mut rows = Default::default();
        let (index, now) = (state.revision, state.last_time_ms);
        let mut change = StateChange { state: &mut state, rows: &mut rows, now, node: s::node(), index, lease: None };
        forget_node(&mut change, s::node());
        assert!(state.policy.maintenance.is_empty() && rows.contains(&StateRow::Policy));
    }
}
