//! Two people may edit the same settings at once, and the second edit must not silently undo the first.
//!
//! This is optimistic concurrency control: a change carries the hash of the settings that its sender saw, and is
//! refused if they differ now. Fields that the zone sets itself are not in the hash, so its work never refuses a
//! person's edit. The hashes are in the log, so every release must compute the same ones. A newer field is hashed only
//! when it is set.

use serde::Serialize;
use zoneward_base::crypto::sha256;

use crate::commands::Command;
use crate::health::audits::AuditPolicy;
use crate::records::policy::{Conditions, Policy, Schedule, WorkLimit};
use crate::records::users::User;
use crate::records::{Checkpoint, CheckpointId, Digest, Node, Source, State, TargetRecord};

/// Hashes plain values in a fixed order. Their JSON is the same on every node.
pub(crate) fn digest(settings: &impl Serialize) -> Digest {
    // Values of these kinds always fit into JSON.
    sha256(&[&serde_json::to_vec(settings).unwrap_or_default()])
}

pub fn of_source(source: &Source) -> Digest {
    // Without filters, the hash is the same as in releases that did not know them.
    let others = of_source_without_filters(source);
    if source.filters.is_empty() { others } else { digest(&(others, &source.filters)) }
}

fn of_source_without_filters(source: &Source) -> Digest {
    let Source { id, path, priority, copies, excludes, exclude_caches, one_file_system, nodes, reading, .. } = source;
    let settings = (id, path, priority, copies, excludes, exclude_caches, one_file_system, nodes, reading);
    if let Some(every_s) = source.expect_every_s {
        return digest(&(settings, source.write_only, &source.targets, source.continuous, every_s));
    }
    if let Some(auto_drill) = source.drills.is_on {
        return digest(&(settings, source.write_only, &source.targets, source.continuous, auto_drill));
    }
    if source.continuous {
        return digest(&(settings, source.write_only, &source.targets, "continuous"));
    }
    if !source.targets.is_empty() {
        return digest(&(settings, source.write_only, &source.targets));
    }
    // Without the flag, the hash is the same as in releases that did not know write-only sources.
    if source.write_only { digest(&(settings, "write-only")) } else { digest(&settings) }
}

pub fn of_target(target: &TargetRecord) -> Digest {
    let TargetRecord { id, name, url, domain, paused, leaving, credentials, terms, swap_s, .. } = target;
    let settings = (id, name, url, domain, paused, leaving, credentials);
    if let Some(swap_s) = swap_s {
        return digest(&(settings, terms, swap_s));
    }
    // Without terms, the hash is the same as in releases that did not know terms. Their log entries are compared by it.
    if terms.is_empty() { digest(&settings) } else { digest(&(settings, terms)) }
}

pub fn of_node(node: &Node) -> Digest {
    let Node { id, name, standing, domain, .. } = node;
    if domain.is_some() { digest(&(id, name, standing, domain)) } else { digest(&(id, name, standing)) }
}

/// The tags and the mark. The checkpoint's progress is the zone's own work, and not included.
pub fn of_checkpoint(checkpoint: &Checkpoint) -> Digest {
    let Checkpoint { id, tags, forgotten, .. } = checkpoint;
    digest(&("checkpoint", id, tags, forgotten))
}

/// A schedule, or the fact that there is none of this name. So if two people create one, only the first succeeds.
pub fn of_schedule(name: &str, schedule: Option<&Schedule>) -> Digest {
    let settings = schedule.map(|schedule| {
        let Schedule { cron, time_zone, window, sources, checkpoint_kind, idle_wait_min, paused, .. } = schedule;
        (cron, time_zone, window, sources, checkpoint_kind, idle_wait_min, paused)
    });
    match schedule {
        Some(Schedule { drill: Some(plan), .. }) => digest(&("drills", name, settings, plan)),
        Some(Schedule { together: true, .. }) => digest(&("together", name, settings)),
        _ => digest(&("schedule", name, settings)),
    }
}

pub fn of_conditions(conditions: &Conditions) -> Digest {
    let Conditions { on_battery, on_metered, idle_load_percent, idle_io_percent } = conditions;
    digest(&("conditions", on_battery, on_metered, idle_load_percent, idle_io_percent))
}

pub fn of_audits(audits: &AuditPolicy) -> Digest {
    let AuditPolicy { every_s, read_s, paid_read_s, silence_s, pinned } = audits;
    let older = digest(&("audits", every_s, read_s, paid_read_s, silence_s));
    if pinned.is_empty() { older } else { digest(&(older, pinned)) }
}

/// The retention policy, the grace period, and who prunes. Older nodes must get the same hash of the settings that they
/// know.
pub fn of_retention(policy: &Policy) -> Digest {
    let label = if policy.auto_prune { "retention_auto" } else { "retention" };
    let older = digest(&(label, &policy.retention, policy.grace_s));
    match policy.keep_moments_s {
        Some(seconds) => digest(&(older, seconds)),
        None => older,
    }
}

/// The user's settings, and the fingerprint of their key.
pub fn of_user(user: &User) -> Digest {
    let User { id, name, sources, rights, locked, key, .. } = user;
    digest(&("user", id, name, sources, rights, locked, key.as_ref().map(|k| k.fingerprint)))
}

pub fn of_limits(all: &[WorkLimit]) -> Digest {
    digest(&("limits", all))
}

/// The hash of the record that a command changes. `None` if there is no such record, or the command changes no
/// settings.
pub fn before(state: &State, command: &Command) -> Option<Digest> {
    match command {
        Command::PutSource { source } => state.sources.get(&source.id).map(of_source),
        Command::RemoveSource { source }
        | Command::SetReading { source, .. }
        | Command::SetWriteOnly { source, .. } => state.sources.get(source).map(of_source),
        Command::SetTarget { target, .. }
        | Command::SetCredentials { target, .. }
        | Command::SetTerms { target, .. }
        | Command::SetSwap { target, .. }
        | Command::EditTarget { target, .. }
        | Command::RemoveTarget { target, .. } => state.targets.get(target).map(of_target),
        Command::PutSchedule { name, .. } | Command::RemoveSchedule { name } => {
            Some(of_schedule(name, state.policy.schedules.get(name)))
        }
        Command::Forget { checkpoints, .. } | Command::Remember { checkpoints } => one_checkpoint(state, checkpoints),
        Command::SetTags { checkpoint, .. } => state.checkpoints.get(checkpoint).map(of_checkpoint),
        Command::SetConditions { .. } => Some(of_conditions(&state.policy.conditions)),
        Command::SetAudits { .. } => Some(of_audits(&state.policy.audits)),
        Command::SetRetention { .. }
        | Command::SetGrace { .. }
        | Command::SetAutoPrune { .. }
        | Command::KeepMoments { .. } => Some(of_retention(&state.policy)),
        Command::SetLimits { .. } => Some(of_limits(&state.policy.limits)),
        Command::PutUser { user } => state.users.get(&user.id).map(of_user),
        Command::SetUserKey { user, .. } | Command::RemoveUser { user } => state.users.get(user).map(of_user),
        Command::SetNode { node, .. } | Command::SetNodeDomain { node, .. } => state.nodes.get(node).map(of_node),
        _ => None,
    }
}

/// A change of several checkpoints at once carries no hash.
fn one_checkpoint(state: &State, ids: &[CheckpointId]) -> Option<Digest> {
    let [id] = ids else { return None };
    state.checkpoints.get(id).map(of_checkpoint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::apply::{CommandOutcome, Refusal, apply};
    use crate::samples as s;

    fn say(state: &mut State, seen: Digest, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, 1000, s::node(), &Command::IfSeen { seen, command: Box::new(command) }).0
    }

    #[test]
    fn of_two_edits_of_the_same_record_the_second_is_refused() {
        let mut state = s::state();
        let seen = of_source(&state.sources[&s::source(1)]);
        let change = |n| s::put_source(1, b"/home/ann", n);
        assert_eq!(say(&mut state, seen, change(3)), CommandOutcome::Done);
        let before = state.clone();
        assert_eq!(say(&mut state, seen, change(4)), CommandOutcome::Refused(Refusal::Differs("the record")));
        assert_eq!(
            say(&mut state, seen, Command::RemoveSource { source: s::source(1) }),
            CommandOutcome::Refused(Refusal::Differs("the record"))
        );
        assert_eq!(state.sources, before.sources);
        // A backup changes the record too, but no settings.
        let seen = of_source(&state.sources[&s::source(1)]);
        state.sources.get_mut(&s::source(1)).unwrap().last_entries += 1;
        assert_eq!(say(&mut state, seen, change(4)), CommandOutcome::Done);
        assert_eq!(state.sources[&s::source(1)].priority, 4);
    }

    #[test]
    fn stale_edits_of_schedules_conditions_and_limits_are_refused() {
        let mut state = s::state();
        let differs = CommandOutcome::Refused(Refusal::Differs("the record"));
        let none = of_schedule("new", None);
        assert_eq!(say(&mut state, none, s::put_schedule("new", &[1])), CommandOutcome::Done);
        assert_eq!(say(&mut state, none, s::put_schedule("new", &[2])), differs, "somebody was faster");
        let seen = of_schedule("new", state.policy.schedules.get("new"));
        state.policy.schedules.get_mut("new").unwrap().begun_ms = 77;
        assert_eq!(seen, of_schedule("new", state.policy.schedules.get("new")), "that it began is no setting");
        assert_ne!(seen, of_schedule("other", state.policy.schedules.get("new")));
        let remove = Command::RemoveSchedule { name: "new".into() };
        assert_eq!(say(&mut state, seen, remove.clone()), CommandOutcome::Done);
        assert_eq!(say(&mut state, seen, remove.clone()), differs);
        assert_eq!(say(&mut state, none, remove), CommandOutcome::Refused(Refusal::Unknown("the schedule")));
        let seen = of_limits(&state.policy.limits);
        let set = |n| Command::SetLimits { limits: vec![s::limit(n, 600)] };
        assert_eq!(say(&mut state, seen, set(1)), CommandOutcome::Done);
        assert_eq!(say(&mut state, seen, set(2)), differs);
        let seen = of_conditions(&state.policy.conditions);
        let set = |p| Command::SetConditions { conditions: Conditions { idle_io_percent: p, ..Conditions::default() } };
        assert_eq!(say(&mut state, seen, set(1)), CommandOutcome::Done);
        assert_eq!(say(&mut state, seen, set(2)), differs);
    }

    #[test]
    fn a_stale_edit_of_how_a_source_is_read_is_refused() {
        let mut state = s::state();
        let seen = of_source(&state.sources[&s::source(1)]);
        assert_eq!(say(&mut state, seen, s::set_reading(1, "a", 5)), CommandOutcome::Done);
        assert_eq!(
            say(&mut state, seen, s::set_reading(1, "b", 5)),
            CommandOutcome::Refused(Refusal::Differs("the record"))
        );
    }

    #[test]
    fn stale_edits_of_a_checkpoints_tags_and_marks_are_refused() {
        let mut state = s::state();
        let id = s::checkpoint(1);
        let of = |state: &State| of_checkpoint(&state.checkpoints[&id]);
        let differs = CommandOutcome::Refused(Refusal::Differs("the record"));
        let forget = Command::Forget { checkpoints: vec![id], now: false, owner: None };
        let remember = Command::Remember { checkpoints: vec![id] };
        let tag = Command::SetTags { checkpoint: id, tags: ["x".to_owned()].into() };
        let first = of(&state);
        assert_eq!(say(&mut state, first, tag), CommandOutcome::Done);
        assert_eq!(say(&mut state, first, forget.clone()), differs);
        let seen = of(&state);
        assert_eq!(say(&mut state, seen, forget.clone()), CommandOutcome::Done);
        assert_eq!(say(&mut state, seen, remember.clone()), differs);
        let seen = of(&state);
        assert_eq!(say(&mut state, seen, remember), CommandOutcome::Done);
        // The zone's own work changes no settings. Two checkpoints at once have no hash.
        let seen = of(&state);
        state.checkpoints.get_mut(&id).unwrap().finished_ms = Some(77);
        assert_eq!(of(&state), seen);
        let two = Command::Forget { checkpoints: vec![id, s::checkpoint(2)], now: false, owner: None };
        assert_eq!(say(&mut state, seen, two), CommandOutcome::Refused(Refusal::Unknown("the record")));
    }

    #[test]
    fn stale_edits_of_nodes_and_targets_are_refused() {
        let mut state = s::state();
        let node = of_node(&state.nodes[&s::node()]);
        let rename = Command::SetNode { node: s::node(), name: Some("other".into()), standing: None };
        assert_eq!(say(&mut state, node, rename.clone()), CommandOutcome::Done);
        assert_eq!(say(&mut state, node, rename), CommandOutcome::Refused(Refusal::Differs("the record")));
        let target = of_target(&state.targets[&s::target(1)]);
        let pause = Command::SetTarget { target: s::target(1), paused: Some(true), owner_key_hash: None };
        assert_eq!(say(&mut state, target, pause.clone()), CommandOutcome::Done);
        assert_eq!(say(&mut state, target, pause), CommandOutcome::Refused(Refusal::Differs("the record")));
        let gone = Command::RemoveSource { source: s::source(9) };
        assert_eq!(say(&mut state, node, gone), CommandOutcome::Refused(Refusal::Unknown("the record")));
        let nested = Command::IfSeen { seen: node, command: Box::new(s::put_source(1, b"/home/ann", 1)) };
        assert_eq!(say(&mut state, node, nested), CommandOutcome::Refused(Refusal::Unknown("the record")));
    }
}
