//! `retention`: the zone's retention policy, grace period and automatic pruning.

use zoneward_backup::retention::{due, kept_by_former, kept_since_upgrade, unkept};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, State};
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention, grace_is_over};
use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::retention_holds::{hold_text, way_on};
use zoneward_ops::retention::history::source_name;
use zoneward_ops::retention::previous_policy::{self, counts, options};
use zoneward_ops::retention::{OwnerKeyPrompt, SetRetention, SetSourceRetention, set, set_of_source};
use zoneward_ops::text::units::{plural, span};

use zoneward_sectors::ids::SourceId;

use super::{is_available, owner_keys};
use crate::cli::{GlobalArgs, KeepArgs, PruningArg, RetentionCommand};
use crate::columns::{left, listed, word};
use crate::commands::source::find_source_ever;
use crate::commands::{open, operate};
use crate::output::Out;

pub(super) fn of(a: &KeepArgs) -> RetentionPolicy {
    let n = |n: Option<u32>| n.unwrap_or(0);
    RetentionPolicy {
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

fn text(r: &RetentionPolicy) -> Text {
    let mut all: Vec<Text> = counts(r).map(|(n, what)| t!("{n} {what:t}")).collect();
    if r.within_s > 0 {
        all.push(t!("all within {}", span(r.within_s)));
    }
    all.extend(r.tags.iter().map(|t| t!("tag {t}")));
    Text::join(all.iter(), ", ")
}

/// Old policy options that a command line omits.
fn unnamed(old: &RetentionPolicy, a: &KeepArgs) -> RetentionPolicy {
    let n = |old, typed: Option<u32>| if typed.is_none() { old } else { 0 };
    RetentionPolicy {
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

pub fn retention(g: &GlobalArgs, out: Out, command: RetentionCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let old = zone.state().policy.retention.clone();
    match command {
        RetentionCommand::Show => {}
        RetentionCommand::Clear => {
            operate(g, &mut zone, |cx| set(cx, SetRetention { rules: Some(None), ..SetRetention::default() }))?;
            if let Some(old) = &old {
                out.say(t!("removed this retention policy: {}", options(old)));
            }
        }
        RetentionCommand::Set { keep, source: Some(source), inherit, keep_all, owner, .. } => {
            let retention = match (inherit, keep_all) {
                (true, _) => SourceRetention::Inherit,
                (_, true) => SourceRetention::KeepAll,
                _ => SourceRetention::Rules(of(&keep)),
            };
            let keys = owner_keys(g);
            let request = SetSourceRetention {
                source: find_source_ever(&zone, &source)?,
                retention,
                owner: owner.then_some::<OwnerKeyPrompt<'_>>(&keys),
                available: is_available(g).then_some::<OwnerKeyPrompt<'_>>(&keys),
            };
            operate(g, &mut zone, |cx| set_of_source(cx, request))?;
        }
        RetentionCommand::Set { keep, keep_moments, prune, grace, owner, .. } => {
            // With another setting but no policy options, the policy stays unchanged.
            let rules = Some(of(&keep))
                .filter(|rules| rules.keep_something() || (grace.or(keep_moments).is_none() && prune.is_none()));
            let keys = owner_keys(g);
            let request = SetRetention {
                rules: rules.clone().map(Some),
                grace_s: grace,
                keep_moments_s: keep_moments,
                auto_prune: prune.map(|p| p == PruningArg::Auto),
                owner: owner.then_some::<OwnerKeyPrompt<'_>>(&keys),
                available: is_available(g).then_some::<OwnerKeyPrompt<'_>>(&keys),
                seen: None,
            };
            operate(g, &mut zone, |cx| set(cx, request))?;
            match rules {
                Some(rules) => {
                    if let Some(old) = &old {
                        warn_of_dropped(out, &unnamed(old, &keep), &rules);
                    }
                }
                None if names_a_count(&keep) => {
                    out.warn("a retention policy that keeps nothing is not accepted: the policy is unchanged")
                }
                None => {}
            }
        }
    }
    show(out, zone.state());
    Ok(0)
}

fn names_a_count(a: &KeepArgs) -> bool {
    [a.keep_last, a.keep_hourly, a.keep_daily, a.keep_weekly, a.keep_monthly, a.keep_yearly].iter().any(Option::is_some)
}

/// Warns of old policy options that ended because the command line omits them.
fn warn_of_dropped(out: Out, dropped: &RetentionPolicy, new: &RetentionPolicy) {
    if dropped.keep_something() {
        let dropped = options(dropped);
        let both = t!("zoneward retention set {} {dropped}", options(new));
        out.warn(t!("these retention options no longer apply: {dropped}. To keep them as well: {both}"));
    }
}

fn show(out: Out, state: &State) {
    let policy = &state.policy;
    let waits = unkept(state).waits;
    let forgotten: Vec<&Checkpoint> = state.complete().into_iter().filter(|c| c.forgotten.is_some()).collect();
    let since_upgrade = kept_since_upgrade(state).len() as u64;
    let own = |(id, retention): (&SourceId, _)| serde_json::json!({"id": id, "name": source_name(state, *id), "retention": retention});
    out.json(&serde_json::json!({
        "sources": policy.source_retention.iter().map(own).collect::<Vec<_>>(), "kept_since_upgrade": since_upgrade,
        "schema": "zoneward.retention/1", "rules": policy.retention, "grace_s": policy.grace_s,
        "prune": if policy.auto_prune { "auto" } else { "off" }, "keep_moments_s": state.keep_moments_s(),
        "forgotten": forgotten.iter().map(|c| c.id).collect::<Vec<_>>(), "due": due(state),
        "kept_by_former_rules": kept_by_former(state),
        "needs_owner": waits.as_ref().map(|(_, hold)| hold_text(state, hold)),
    }));
    let row = |label: &'static str, text: &Text| out.answer(left(&word(label), 11) + &listed(text));
    row("policy", &policy.retention.as_ref().map_or_else(|| t!("none: every checkpoint is kept"), text));
    for (source, retention) in &policy.source_retention {
        let rules = policy.rules_with(retention).map_or_else(|| t!("every version is kept"), text);
        row("source", &t!("{}: {rules}", source_name(state, *source)));
    }
    row("grace", &span(u64::from(policy.grace_s)));
    if state.has_moments() || policy.keep_moments_s.is_some() {
        row("points", &span(state.keep_moments_s().into()));
    }
    match policy.auto_prune {
        true => row("prune", &t!("{cell:t}", cell = "auto")),
        false => row("prune", &t!("off: only zoneward prune --apply frees all the space of forgotten checkpoints")),
    }
    let over = forgotten.iter().filter(|c| grace_is_over(state, c)).count();
    row("forgotten", &t!("{} (the next backup deletes {over} of them permanently)", forgotten.len()));
    if let Some((count, hold)) = waits {
        row("waiting", &t!("{count} for the owner's confirmation ({}): {}", way_on(&hold), hold_text(state, &hold)));
    }
    if since_upgrade > 0 {
        out.say(t!(
            "kept only because a removed source shares their checkpoints: {}. To see them: zoneward forget \
             --separate-sources",
            plural(since_upgrade, "version", "versions")
        ));
    }
    for line in previous_policy::lines(state) {
        out.say(line);
    }
}
