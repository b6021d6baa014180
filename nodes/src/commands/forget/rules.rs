//! `retention`: the zone's own rules, their grace, and whether it prunes by itself.

use zoneward_actors::backup::retention::{due, unkept, would_keep};
use zoneward_actors::zone::Zone;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, State};
use zoneward_consensus::owner::Act;
use zoneward_consensus::retention_rules::{Rules, grace_is_over};
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::retention;
use zoneward_ops::units::{show_path, span};
use zoneward_ops::words::holds::{hold_text, way_on};

use super::{in_grace, owner_word, tags};
use crate::cli::{Global, KeepArgs, Pruning, RetentionCommand};
use crate::columns::{left, listed, word};
use crate::commands::{open, serving};
use crate::output::Out;

pub(super) fn of(a: &KeepArgs) -> Rules {
    let n = |n: Option<u32>| n.unwrap_or(0);
    Rules {
        last: n(a.keep_last),
        hourly: n(a.keep_hourly),
        daily: n(a.keep_daily),
        weekly: n(a.keep_weekly),
        monthly: n(a.keep_monthly),
        yearly: n(a.keep_yearly),
        within_s: u64::from(n(a.keep_within)),
        tags: a.keep_tag.iter().cloned().collect(),
    }
}

fn counts(r: &Rules) -> impl Iterator<Item = (u32, &'static str)> {
    let all = [r.last, r.hourly, r.daily, r.weekly, r.monthly, r.yearly];
    all.into_iter().zip(["last", "hourly", "daily", "weekly", "monthly", "yearly"]).filter(|(n, _)| *n > 0)
}

fn text(r: &Rules) -> String {
    let mut all: Vec<String> = counts(r).map(|(n, what)| format!("{n} {what}")).collect();
    if r.within_s > 0 {
        all.push(format!("all within {}", span(r.within_s)));
    }
    all.extend(r.tags.iter().map(|t| format!("tag {t}")));
    all.join(", ")
}

/// The rules as options of a command line.
fn options(r: &Rules) -> String {
    let mut all: Vec<String> = counts(r).map(|(n, what)| format!("--keep-{what} {n}")).collect();
    if r.within_s > 0 {
        all.push(format!("--keep-within {}", span(r.within_s).replace(' ', "")));
    }
    all.extend(r.tags.iter().map(|t| format!("--keep-tag={}", typed(t))));
    all.join(" ")
}

/// The old rules that a command line does not name.
fn unnamed(old: &Rules, a: &KeepArgs) -> Rules {
    let n = |old, typed: Option<u32>| if typed.is_none() { old } else { 0 };
    Rules {
        last: n(old.last, a.keep_last),
        hourly: n(old.hourly, a.keep_hourly),
        daily: n(old.daily, a.keep_daily),
        weekly: n(old.weekly, a.keep_weekly),
        monthly: n(old.monthly, a.keep_monthly),
        yearly: n(old.yearly, a.keep_yearly),
        within_s: if a.keep_within.is_none() { old.within_s } else { 0 },
        tags: old.tags.iter().filter(|tag| !a.keep_tag.contains(tag)).cloned().collect(),
    }
}

pub fn retention(g: &Global, out: Out, command: RetentionCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    match command {
        RetentionCommand::Show => {}
        RetentionCommand::Clear => {
            let old = zone.state().policy.retention.clone();
            zone.propose(Command::SetRetention { rules: None })?;
            old.iter().for_each(|old| out.say(format!("these rules are removed: {}", options(old))));
            warn_of_forgotten(out, zone.state(), None);
        }
        RetentionCommand::Set { keep, prune, grace, owner } => {
            let rules = Some(of(&keep)).filter(Rules::keep_something);
            tags::tags_ok(&keep.keep_tag)?;
            if rules.is_none() && grace.is_none() && prune.is_none() {
                return Err(Failure::new(table::BAD_FORGET_RULES, "these rules would keep nothing")
                    .help("zoneward retention set --keep-daily 7 --keep-weekly 5 --keep-monthly 12"));
            }
            let on = prune.map_or(zone.state().policy.auto_prune, |p| p == Pruning::Auto);
            let ask = || Some(serving(g)?.status().ok()?.reports);
            let switch = retention::auto_prune(zone.state(), zone.node(), on, ask)?;
            grace.map(|grace_s| set_grace(g, &mut zone, grace_s, owner)).transpose()?;
            match rules {
                Some(rules) => set_rules(out, &mut zone, rules, &keep)?,
                None if names_a_count(&keep) => {
                    out.warn("rules that keep nothing are not set: the rules stay as they were")
                }
                None => {}
            }
            switch.map(|command| zone.propose(command)).transpose()?;
            if prune == Some(Pruning::Auto) {
                warn_of_write_only(out, zone.state());
            }
        }
    }
    show(out, zone.state());
    Ok(0)
}

fn names_a_count(a: &KeepArgs) -> bool {
    [a.keep_last, a.keep_hourly, a.keep_daily, a.keep_weekly, a.keep_monthly, a.keep_yearly].iter().any(Option::is_some)
}

fn set_grace(g: &Global, zone: &mut Zone, grace_s: u32, owner: bool) -> Result<(), Failure> {
    let shorter = grace_s < zone.state().policy.grace_s;
    if shorter && !owner {
        return Err(Failure::new(table::GRACE_NEEDS_OWNER, "only the owner can make the grace shorter")
            .why("otherwise anyone who controls a node could delete backups at once")
            .help("confirm with the owner's passphrase: add --owner"));
    }
    let word = if shorter { Some(owner_word(g, zone, Act::Grace { grace_s })?) } else { None };
    Ok(zone.propose(Command::SetGrace { grace_s, owner: word })?)
}

/// Replaces the rules, and names those that end.
fn set_rules(out: Out, zone: &mut Zone, rules: Rules, a: &KeepArgs) -> Result<(), Failure> {
    let dropped = zone.state().policy.retention.as_ref().map(|old| unnamed(old, a)).filter(Rules::keep_something);
    zone.propose(Command::SetRetention { rules: Some(rules.clone()) })?;
    if let Some(dropped) = dropped.as_ref().map(options) {
        let both = format!("zoneward retention set {} {dropped}", options(&rules));
        out.warn(format!("these rules no longer count: {dropped}. To keep them too: {both}"));
    }
    tags::warn_of_unused(out, zone.state(), &a.keep_tag);
    warn_of_forgotten(out, zone.state(), Some(&rules));
    Ok(())
}

/// New rules bring nothing back: a person may have forgotten it on purpose.
fn warn_of_forgotten(out: Out, state: &State, rules: Option<&Rules>) {
    let forgotten = in_grace(state);
    let kept = rules.map_or_else(|| forgotten.clone(), |rules| would_keep(state, rules, &forgotten));
    let seqs: Vec<String> = kept.iter().filter_map(|id| Some(state.checkpoints.get(id)?.seq.to_string())).collect();
    if !seqs.is_empty() {
        let seqs = seqs.join(" ");
        out.warn(format!(
            "checkpoints that would be kept now are forgotten already. To keep them: zoneward undelete {seqs}"
        ));
    }
}

fn warn_of_write_only(out: Out, state: &State) {
    for path in state.sources.values().filter(|s| s.write_only).map(|s| show_path(&state.full_name(s))) {
        out.warn(format!("{path} is write-only, so the zone cannot prune it: only full backups let its old data go"));
    }
}

fn show(out: Out, state: &State) {
    let (policy, waits) = (&state.policy, unkept(state).waits);
    let forgotten: Vec<&Checkpoint> = state.complete().into_iter().filter(|c| c.forgotten.is_some()).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.retention/1", "rules": policy.retention, "grace_s": policy.grace_s,
        "prune": if policy.auto_prune { "auto" } else { "off" },
        "forgotten": forgotten.iter().map(|c| c.id).collect::<Vec<_>>(), "due": due(state),
        "needs_owner": waits.as_ref().map(|(_, hold)| hold_text(state, hold)),
    }));
    let row = |label: &str, text: &str| out.advise(left(&word(label), 11) + &listed(text));
    row("rules", &policy.retention.as_ref().map_or_else(|| "none: every checkpoint is kept".into(), text));
    row("grace", &span(u64::from(policy.grace_s)));
    match policy.auto_prune {
        true => row("prune", &word("auto")),
        false => row("prune", "off: only zoneward prune --apply frees all the room of forgotten checkpoints"),
    }
    let over = forgotten.iter().filter(|c| grace_is_over(state, c)).count();
    row("forgotten", &format!("{} ({over} of them leave with the next backup)", forgotten.len()));
    if let Some((count, hold)) = waits {
        row("waiting", &format!("{count} for the owner ({}): {}", way_on(&hold), hold_text(state, &hold)));
    }
}
