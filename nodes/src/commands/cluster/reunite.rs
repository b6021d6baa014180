//! `zone reunite`: after a split, two groups of nodes have each made backups of their own, and the owner merges the two
//! histories.
//!
//! The settings of one history count, and the other's backups are taken over. The plan is shown first, with the
//! settings that would be dropped. Nothing changes without `--apply` and the owner's secret, or while a daemon serves
//! the state directory.

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::access::keys::change::adopt;
use zoneward_ops::access::keys::newer_files;
use zoneward_ops::errors::{Failure, typed};
use zoneward_ops::text::units::{plural, show_path};
use zoneward_restore::recover::{ForceQuorumError, ReunitedZone};
use zoneward_zone::keys::sealed_key;

use crate::cli::GlobalArgs;
use crate::commands::access::keys::unlock;
use crate::commands::cluster::quorum::stopped;
use crate::commands::daemon;
use crate::commands::open;
use crate::output::Out;

pub fn reunite(g: &GlobalArgs, out: Out, apply: bool) -> Result<i32, Failure> {
    zoneward_ops::zone::recover::refuse_while_pending(&crate::commands::home(g)?)?;
    if apply {
        daemon::refuse(
            g,
            "a daemon is using this state directory",
            "stop it, run this command, then start it again: zoneward up",
        )?;
    }
    let zone = open(g)?;
    let unlocked = unlock(g, &zone)?;
    let lacks_words = !unlocked.is_from_target && !newer_files(&zone, &unlocked).is_empty();
    let plan = ReunitedZone::plan(&zone, &unlocked.keys).map_err(|e| refused(e, lacks_words))?;
    tell(out, &plan, apply);
    if !apply {
        out.say("nothing was changed. To merge the histories, stop the daemon on this node and add --apply");
        return Ok(0);
    }
    zoneward_actors::node::forks::reunite(&plan, zone, &unlocked.keys)?;
    let mut zone = open(g)?;
    if unlocked.is_from_target {
        adopt(&mut zone, &unlocked)?;
    }
    sealed_key::remember(&zone)?;
    crate::commands::cluster::node::confirm::publish(g, &mut zone);
    out.say("merged the two histories. Start the daemon: zoneward up. The other nodes catch up automatically");
    Ok(0)
}

/// Like `recover-quorum`, which has the options for an untrusted state.
fn refused(obstacle: ForceQuorumError, lacks_words: bool) -> Failure {
    let has_options =
        matches!(obstacle, ForceQuorumError::Unbacked(_) | ForceQuorumError::Unreadable { .. }) && !lacks_words;
    let failure = stopped(obstacle, lacks_words);
    if has_options {
        failure.help("nothing was changed. To choose one history: zoneward zone recover-quorum")
    } else {
        failure
    }
}

/// A backup whose work the newest one lacks.
#[derive(serde::Serialize)]
struct SupersededBackup {
    source: String,
    checkpoint: u64,
}

fn tell(out: Out, plan: &ReunitedZone, applied: bool) {
    let state = &plan.state;
    let (removed, devices): (Vec<_>, Vec<_>) = state.nodes.values().partition(|n| plan.removed.contains(&n.id));
    let [removed, devices] =
        [removed, devices].map(|nodes| nodes.into_iter().map(|n| n.name.clone()).collect::<Vec<_>>());
    let differences = plan.other.as_ref().map(|other| differences(state, other)).unwrap_or_default();
    let notes: Vec<Text> = plan.unasked.iter().map(zoneward_ops::zone::recover::notes::note).collect();
    let covered = Vec::from_iter(plan.covered.iter().filter_map(|it| {
        let source = show_path(&state.full_name(state.sources.get(&it.source)?));
        Some(SupersededBackup { source, checkpoint: state.checkpoints.get(&it.checkpoint)?.seq })
    }));
    out.json(&serde_json::json!({
        "schema": "zoneward.reunite/1", "applied": applied, "from": plan.from, "adopted": plan.adopted,
        "nodes": devices, "removed": removed, "differences": differences, "notes": notes, "covered": covered,
    }));
    match &plan.from {
        Some(target) => out.say(t!("the settings on target {target} take precedence")),
        None => out.say("this node's settings take precedence"),
    }
    if plan.adopted > 0 {
        out.say(t!("imported from the other history: {}", plural(plan.adopted as u64, "checkpoint", "checkpoints")));
    }
    out.say(t!(
        "these nodes belong to the zone, and each will add the checkpoints that only it knows about: {}",
        Text::join(devices.iter(), ", ")
    ));
    if !removed.is_empty() {
        out.say(t!("these nodes remain removed: {}", Text::join(removed.iter(), ", ")));
    }
    for setting in &differences {
        out.warn(t!("this setting differs in the other history, and is discarded: {setting}"));
    }
    for note in &notes {
        out.warn(note);
    }
    for SupersededBackup { source, checkpoint } in &covered {
        out.warn(t!(
            "{source} may be missing the files of checkpoint {checkpoint}, because the zone continued without them. \
             That checkpoint is pinned. To restore its files: zoneward restore {} --to DIR",
            typed(&format!("{checkpoint}:{source}"))
        ));
    }
}

/// The settings that differ, each named by the command that shows it.
fn differences(kept: &State, other: &State) -> Vec<Text> {
    let mut all = Vec::new();
    for source in kept.sources.values().chain(other.sources.values().filter(|s| !kept.sources.contains_key(&s.id))) {
        let settings = |state: &State| {
            let s = state.sources.get(&source.id)?.clone();
            Some((
                s.priority,
                s.copies,
                s.excludes,
                s.exclude_caches,
                s.filters,
                s.one_file_system,
                s.nodes,
                s.reading,
                s.write_only,
                s.continuous,
            ))
        };
        if settings(kept) != settings(other) {
            all.push(t!("source {}", show_path(&source.path)));
        }
    }
    for target in kept.targets.values().chain(other.targets.values().filter(|t| !kept.targets.contains_key(&t.id))) {
        let settings = |state: &State| {
            let t = state.targets.get(&target.id)?.clone();
            Some((t.name, t.url, t.domain, t.paused, t.leaving, t.terms, t.swap_s))
        };
        if settings(kept) != settings(other) {
            all.push(t!("target {}", target.name));
        }
    }
    let schedules = |state: &State| {
        let mut all = state.policy.schedules.clone();
        for schedule in all.values_mut() {
            schedule.begun_ms = 0;
        }
        (all, state.policy.conditions, state.policy.limits.clone(), state.policy.audits)
    };
    let retention = |state: &State| (state.policy.retention.clone(), state.policy.grace_s, state.policy.auto_prune);
    let rest = [
        ("schedule", schedules(kept) != schedules(other)),
        ("retention", retention(kept) != retention(other)),
        ("dfs", kept.policy.names != other.policy.names),
        ("user", kept.users != other.users),
        ("token", kept.tokens != other.tokens),
        ("node", other.nodes.keys().any(|id| !kept.nodes.contains_key(id))),
    ];
    all.extend(rest.into_iter().filter(|(_, differs)| *differs).map(|(command, _)| command.into()));
    all
}
