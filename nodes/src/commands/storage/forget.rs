//! `forget` and `undelete`: which checkpoints stay.
//!
//! Forgetting is the first step towards deleting a backup, so `forget` only shows its plan unless `--apply` is given. A
//! forgotten checkpoint can be undeleted during the zone's grace period. `--now` skips that period, and needs the
//! owner's passphrase. `zoneward_ops::retention` decides what may be forgotten; this file prompts and prints.

mod retention;
mod space;
mod tags;

use std::ffi::OsString;

use zoneward_backup::retention::{JudgedCheckpoint, UNDELETED};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, State};
use zoneward_ops::errors::Failure;
use zoneward_ops::retention as operations;
use zoneward_ops::retention::history::{SourceLoss, arguments, losses, source_name};
use zoneward_ops::retention::{
    ForgetPlan, ForgetRequest, ForgetSelection, OwnerKeyPrompt, Selection, find, find_where, numbers, records,
};
use zoneward_ops::text::units::{local_time, plural, span};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;

use crate::cli::{ForgetArgs, GlobalArgs, UndeleteArgs};
use crate::commands::access::keys::unlock;
use crate::commands::source::find_source_ever;
use crate::commands::{open, operate};
use crate::output::Out;
pub use retention::retention;
pub(crate) use tags::add_tags;
pub use tags::tag;

pub(crate) fn owner_keys(g: &GlobalArgs) -> impl Fn(&Zone) -> Result<OwnerKeys, Failure> {
    |zone| Ok(unlock(g, zone)?.keys)
}

/// Whether [`owner_keys`] would not prompt.
pub(crate) fn is_available(g: &GlobalArgs) -> bool {
    crate::passphrase::is_given(g.passphrase_file.as_deref(), crate::commands::access::keys::VARIABLE)
}

fn line(c: &Checkpoint) -> String {
    let tags: Vec<&str> = c.tags.iter().map(String::as_str).collect();
    let tags = if tags.is_empty() { String::new() } else { format!("  [{}]", tags.join(", ")) };
    format!("{:>5}  {:.8}  {}{tags}", c.seq, c.id.to_string(), local_time(c.date_ms()))
}

fn source_of(zone: &Zone, text: Option<&OsString>) -> Result<Option<SourceId>, Failure> {
    text.map(|text| find_source_ever(zone, text)).transpose()
}

pub fn forget(g: &GlobalArgs, out: Out, a: &ForgetArgs) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let source = source_of(&zone, a.source.as_ref())?;
    let asked = match &a.checkpoints[..] {
        [] if a.older_half => ForgetSelection::OlderHalf,
        [] if a.separate_sources => ForgetSelection::KeptSinceUpgrade,
        [] => ForgetSelection::Unkept(retention::of(&a.keep)),
        names => ForgetSelection::Named(find_where(zone.state(), names, |c| operations::can_forget(c, a.now))?),
    };
    let ForgetPlan { selection, judged, needs_owner } =
        operate(g, &mut zone, |cx| operations::plan(cx, asked, source, a.now))?;
    let before = zone.shared_state();
    let losses = losses(&before, &selection);
    let ids = &selection.checkpoints;
    report_judged(out, &before, &judged);
    let grace = span(u64::from(before.policy.grace_s));
    let document = |applied: bool, room: Option<zoneward_ops::retention::freed::SpaceEstimate>| {
        let kept = judged.iter().filter(|j| !j.reasons.is_empty());
        let seq = |id: &CheckpointId| before.checkpoints.get(id).map(|c| c.seq);
        let loss = |loss: &SourceLoss| serde_json::json!({"id": loss.source, "name": source_name(&before, loss.source), "versions": loss.versions, "left": loss.left});
        out.json(&serde_json::json!({
            "schema": "zoneward.forget/1", "applied": applied, "grace_s": if a.now { 0 } else { before.policy.grace_s },
            "forget": ids.iter().map(|id| serde_json::json!({"id": id, "seq": seq(id)})).collect::<Vec<_>>(),
            "keep": kept.map(|j| serde_json::json!({"id": j.id, "seq": seq(&j.id), "reasons": j.reasons})).collect::<Vec<_>>(),
            "sources": losses.iter().map(loss).collect::<Vec<_>>(), "needs_owner": needs_owner,
            "freed_bytes": room.map(|r| r.freed), "dead_bytes": room.map(|r| r.dead),
        }));
    };
    if !a.apply && !selection.is_empty() {
        for c in records(&before, ids) {
            out.say(t!("would forget {}", line(c)));
        }
        for loss in &losses {
            let (name, lost, left) = describe(&before, loss);
            out.say(t!("{name} would lose {lost}, and keep {left}"));
        }
        if let Some(why) = &needs_owner {
            out.say(t!("the owner must confirm this (--owner): {why}"));
        }
        document(false, space::tell(out, &zone, &selection));
        let n = match ids.len() {
            0 => plural(selection.versions.len() as u64, "version", "versions"),
            n => plural(n as u64, "checkpoint", "checkpoints"),
        };
        out.say(t!(
            "{n} would be forgotten; add --apply to do so. You can then undo it for {grace} (zoneward undelete)"
        ));
        return Ok(0);
    }
    if !selection.is_empty() {
        let keys = owner_keys(g);
        let unlock_owner: OwnerKeyPrompt<'_> = &keys;
        let owner = if a.owner || a.now { Some(unlock_owner) } else { None };
        let Selection { checkpoints, versions } = selection.clone();
        operate(g, &mut zone, |cx| {
            operations::forget(cx, ForgetRequest { checkpoints, versions, now: a.now, owner, seen: None })
        })?;
    }
    if a.apply && a.separate_sources {
        operate(g, &mut zone, operations::separate_histories)?;
    }
    document(a.apply, None);
    if selection.is_empty() {
        out.say("there is nothing to forget");
        if a.older_half && judged.len() > 1 {
            out.say(
                "to forget a checkpoint that is being kept, specify its number: zoneward forget NUMBER --apply --now",
            );
        }
        return Ok(0);
    }
    for c in records(&before, ids) {
        out.say(t!("forgotten {}", line(c)));
    }
    for loss in &losses {
        let (name, lost, left) = describe(&before, loss);
        out.say(t!("{name} loses {lost}, and keeps {left}"));
    }
    let named = arguments(&before, &selection);
    if a.now {
        out.say(
            "the next backup deletes them permanently; zoneward prune --apply --owner frees the space that only \
             they used",
        );
    } else if named.english().is_empty() {
        out.say(t!(
            "you can undo this for {grace} with zoneward undelete. After that zoneward prune frees their space"
        ));
    } else {
        out.say(t!(
            "you can undo this for {grace}: zoneward undelete {named}. After that zoneward prune frees their space"
        ));
        out.say(t!(
            "to free the space now, irreversibly: zoneward forget {named} --apply --now, then zoneward prune --apply \
             --owner"
        ));
    }
    Ok(0)
}

/// A source's name, the versions that it loses, and how many it keeps.
fn describe(state: &State, loss: &SourceLoss) -> (String, Text, usize) {
    let count = plural(loss.versions.len() as u64, "version", "versions");
    let lost = match loss.versions.as_slice() {
        [first, .., last] if loss.versions.len() > 10 => t!("{count} (between {first} and {last})"),
        all => t!("{count} ({})", Text::join(all.iter().map(u64::to_string), ", ")),
    };
    (source_name(state, loss.source), lost, loss.left)
}

fn report_judged(out: Out, state: &State, judged: &[JudgedCheckpoint]) {
    for j in judged.iter().filter(|j| !j.reasons.is_empty()) {
        if let Some(c) = state.checkpoints.get(&j.id) {
            out.say(t!("keep {}  {}", line(c), Text::join(j.reasons.iter(), ", ")));
        }
    }
}

pub fn undelete(g: &GlobalArgs, out: Out, a: &UndeleteArgs) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let source = source_of(&zone, a.source.as_ref())?;
    let ids = find_where(zone.state(), &a.checkpoints, Checkpoint::has_forgotten)?;
    let tagged = operate(g, &mut zone, |cx| operations::undelete(cx, &ids, source, None))?;
    out.json(&serde_json::json!({"schema": "zoneward.undelete/1", "checkpoints": ids}));
    let state = zone.state();
    for c in records(state, &ids) {
        out.say(t!("undeleted {}", line(c)));
    }
    if !tagged.is_empty() {
        let remove = t!("zoneward tag {} --remove {UNDELETED}", numbers(state, &tagged));
        out.say(t!("a tag prevents the retention policy from forgetting it again. To remove the tag: {remove}"));
    }
    Ok(0)
}
