//! `forget` and `undelete`: which checkpoints stay.

mod room;
mod rules;
mod tags;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::tz::TimeZone;
use zoneward_actors::backup::retention::{Judged, UNDELETED, judge, own_rules, would_keep};
use zoneward_actors::clock::now_ms;
use zoneward_actors::zone::Zone;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, State};
use zoneward_consensus::owner::{Act, OwnerWord, message};
use zoneward_consensus::retention_rules::{Rules, grace_is_over, held_back};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::retention;
use zoneward_ops::units::{local_time, plural, span};
use zoneward_ops::words::holds::hold_text;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::CheckpointId;

use super::keys::{Unlocked, unlock};
use super::open;
use crate::cli::{ForgetArgs, Global, UndeleteArgs};
use crate::output::Out;
pub use rules::retention;
pub use tags::tag;
pub(super) use tags::{add_tags, tags_ok};

/// How long a word of the owner is valid, ms: long enough for one command.
const WORD_MS: u64 = 600_000;

/// The owner's word for an act: asks for the passphrase.
fn owner_word(g: &Global, zone: &Zone, act: Act<'_>) -> Result<OwnerWord, Failure> {
    word_of(&unlock(g, zone)?, zone, act)
}

/// The word of an owner who has given the passphrase.
pub(super) fn word_of(unlocked: &Unlocked, zone: &Zone, act: Act<'_>) -> Result<OwnerWord, Failure> {
    let record =
        zone.state().zone.as_ref().ok_or_else(|| Failure::new(table::ZONE_UNFINISHED, "this home has no zone"))?;
    // The zone's time may be ahead of this machine's.
    let expires_ms = now_ms().max(zone.state().last_time_ms) + WORD_MS;
    let signature = STANDARD.encode(unlocked.keys.signing_key().sign(&message(record, act, expires_ms)));
    Ok(OwnerWord { expires_ms, signature })
}

fn find(state: &State, names: &[String]) -> Result<Vec<CheckpointId>, Failure> {
    let mut out = Vec::new();
    for name in names {
        let id = state.find_checkpoint(name)?.id;
        if !out.contains(&id) {
            out.push(id);
        }
    }
    Ok(out)
}

/// A checkpoint as one line.
fn line(c: &Checkpoint) -> String {
    let tags: Vec<&str> = c.tags.iter().map(String::as_str).collect();
    let tags = if tags.is_empty() { String::new() } else { format!("  [{}]", tags.join(", ")) };
    format!("{:>5}  {:.8}  {}{tags}", c.seq, c.id.to_string(), local_time(c.started_ms))
}

pub fn forget(g: &Global, out: Out, a: &ForgetArgs) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let state = zone.state();
    let (ids, judged) = if a.checkpoints.is_empty() {
        tags::warn_of_unused(out, state, &a.keep.keep_tag);
        by_rules(state, a)?
    } else {
        (find(state, &a.checkpoints)?, Vec::new())
    };
    refuse_newest(state, &ids)?;
    refuse_forgotten(state, &ids, a)?;
    tags::warn_of_kept(out, state, &ids);
    let hold = held_back(state, &ids).filter(|_| !ids.is_empty());
    tell_judged(out, state, &judged);
    let said = a.owner || a.now;
    let grace = span(u64::from(state.policy.grace_s));
    let document = |applied: bool, state: &State, room: Option<room::Room>| {
        let kept = judged.iter().filter(|j| !j.reasons.is_empty());
        let seq = |id: &CheckpointId| state.checkpoints.get(id).map(|c| c.seq);
        out.json(&serde_json::json!({
            "schema": "zoneward.forget/1", "applied": applied, "grace_s": if a.now { 0 } else { state.policy.grace_s },
            "forget": ids.iter().map(|id| serde_json::json!({"id": id, "seq": seq(id)})).collect::<Vec<_>>(),
            "keep": kept.map(|j| serde_json::json!({"id": j.id, "seq": seq(&j.id), "reasons": j.reasons})).collect::<Vec<_>>(),
            "needs_owner": hold.as_ref().map(|h| hold_text(state, h)),
            "freed_bytes": room.map(|r| r.freed), "dead_bytes": room.map(|r| r.dead),
        }));
    };
    if ids.is_empty() {
        document(a.apply, state, None);
        out.say("there is nothing to forget");
        if a.older_half && judged.len() > 1 {
            out.say("to give up one that is kept, name its number: zoneward forget NUMBER --apply --now");
        }
        return Ok(0);
    }
    if let (Some(h), true, false) = (&hold, a.apply, said) {
        return Err(Failure::new(table::FORGET_NEEDS_OWNER, "the owner must confirm this")
            .why(hold_text(state, h))
            .help("confirm with the owner's passphrase: add --owner"));
    }
    if !a.apply {
        ids.iter()
            .filter_map(|id| state.checkpoints.get(id))
            .for_each(|c| out.say(format!("would forget {}", line(c))));
        if let Some(h) = &hold {
            out.say(format!("the owner must confirm this (--owner): {}", hold_text(state, h)));
        }
        document(false, state, room::tell(out, &zone, &ids));
        let n = plural(ids.len() as u64, "checkpoint", "checkpoints");
        out.say(format!(
            "{n} would be forgotten; --apply does it. You can then undo it for {grace} (zoneward undelete)"
        ));
        return Ok(0);
    }
    let owner = match said {
        true => Some(owner_word(g, &zone, Act::Forget { checkpoints: &ids, now: a.now })?),
        false => None,
    };
    zoneward_actors::work::foreground::credit_time(&mut zone)?;
    zone.propose(Command::Forget { checkpoints: ids.clone(), now: a.now, owner })?;
    let state = zone.state();
    document(true, state, None);
    ids.iter().filter_map(|id| state.checkpoints.get(id)).for_each(|c| out.say(format!("forgotten {}", line(c))));
    if a.now {
        out.say("the next backup deletes them; zoneward prune --apply --owner frees the room that only they needed");
    } else {
        let seqs: Vec<String> = ids.iter().filter_map(|id| Some(state.checkpoints.get(id)?.seq.to_string())).collect();
        out.say(format!(
            "you can undo this for {grace}: zoneward undelete {}. After that zoneward prune frees their room",
            seqs.join(" ")
        ));
        out.say(format!(
            "to free it today, for good: zoneward forget {} --apply --now, then zoneward prune --apply --owner",
            seqs.join(" ")
        ));
    }
    Ok(0)
}

/// The checkpoints that the typed rules do not keep, or else the zone's own, and the judgement of each.
fn by_rules(state: &State, a: &ForgetArgs) -> Result<(Vec<CheckpointId>, Vec<Judged>), Failure> {
    let typed = if a.older_half { newer_half(state) } else { rules::of(&a.keep) };
    let rules = Some(typed).filter(Rules::keep_something).or_else(|| own_rules(state)).ok_or_else(|| {
        Failure::new(table::BAD_FORGET_RULES, "neither checkpoints nor rules were given")
            .why("rules that keep nothing would forget everything")
            .help("name checkpoints, or give rules: zoneward forget --keep-daily 7 --keep-weekly 5")
    })?;
    let judged = judge(state, &rules, &TimeZone::system());
    let mut ids: Vec<CheckpointId> = judged.iter().filter(|j| j.reasons.is_empty()).map(|j| j.id).collect();
    // `--now` also ends the grace of those that were forgotten before.
    if a.now {
        let waiting = in_grace(state);
        let kept = would_keep(state, &rules, &waiting);
        ids.extend(waiting.into_iter().rev().filter(|id| !kept.contains(id)));
    }
    Ok((ids, judged))
}

/// Forgotten checkpoints that can still be taken back, oldest first.
fn in_grace(state: &State) -> Vec<CheckpointId> {
    let all = state.complete().into_iter();
    all.filter(|c| c.forgotten.is_some() && !grace_is_over(state, c)).map(|c| c.id).collect()
}

/// Rules that keep half of the backups of the source that has most, the tags of the zone's own rules, and tags that mark
/// a few backups and not most.
fn newer_half(state: &State) -> Rules {
    let mut backups = state.complete();
    backups.retain(|c| c.rewrite.is_none() && !grace_is_over(state, c));
    let count = |source| backups.iter().filter(|c| c.reads().any(|read| read == source)).count();
    let most = state.sources_ever().map(|s| count(s.id)).max().unwrap_or(0);
    let mut tags = own_rules(state).map(|rules| rules.tags).unwrap_or_default();
    let is_rare = |tag: &&String| 2 * backups.iter().filter(|c| c.tags.contains(*tag)).count() <= backups.len();
    tags.extend(
        backups.iter().flat_map(|c| &c.tags).filter(is_rare).filter(|tag| !tag.starts_with("zoneward-")).cloned(),
    );
    Rules { last: u32::try_from(most / 2).unwrap_or(u32::MAX).max(1), tags, ..Rules::default() }
}

fn refuse_newest(state: &State, ids: &[CheckpointId]) -> Result<(), Failure> {
    match state.complete().last() {
        Some(newest) if ids.contains(&newest.id) => {
            Err(Failure::new(table::NEWEST_CHECKPOINT_STAYS, "the newest checkpoint stays")
                .why("the next backup builds on it")
                .help("make another one first: zoneward backup"))
        }
        _ => Ok(()),
    }
}

/// Only `--now` changes a checkpoint that is forgotten.
fn refuse_forgotten(state: &State, ids: &[CheckpointId], a: &ForgetArgs) -> Result<(), Failure> {
    let mut chosen = ids.iter().filter_map(|id| state.checkpoints.get(id));
    match chosen.find(|c| a.apply && c.forgotten.is_some_and(|f| f.now || !a.now)) {
        Some(c) => Err(Failure::new(table::CHANGE_REFUSED, format!("checkpoint {} is forgotten already", c.seq))
            .help("zoneward checkpoints --forgotten lists the forgotten ones")),
        None => Ok(()),
    }
}

fn tell_judged(out: Out, state: &State, judged: &[Judged]) {
    for j in judged.iter().filter(|j| !j.reasons.is_empty()) {
        if let Some(c) = state.checkpoints.get(&j.id) {
            out.say(format!("keep {}  {}", line(c), j.reasons.join(", ")));
        }
    }
}

pub fn undelete(g: &Global, out: Out, a: &UndeleteArgs) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let ids = find(zone.state(), &a.checkpoints)?;
    for id in &ids {
        if let Some(c) = zone.state().checkpoints.get(id).filter(|c| c.forgotten.is_none()) {
            return Err(Failure::new(table::NOT_FORGOTTEN, format!("checkpoint {} is not forgotten", c.seq))
                .help("zoneward checkpoints --forgotten lists the forgotten ones"));
        }
    }
    let commands = retention::undelete(zone.state(), &ids)?;
    let tagged: Vec<String> = commands
        .iter()
        .filter_map(|command| match command {
            Command::SetTags { checkpoint, .. } => Some(zone.state().checkpoints.get(checkpoint)?.seq.to_string()),
            _ => None,
        })
        .collect();
    commands.into_iter().try_for_each(|command| zone.propose(command))?;
    out.json(&serde_json::json!({"schema": "zoneward.undelete/1", "checkpoints": ids}));
    let state = zone.state();
    ids.iter().filter_map(|id| state.checkpoints.get(id)).for_each(|c| out.say(format!("kept again {}", line(c))));
    if !tagged.is_empty() {
        let remove = format!("zoneward tag {} --remove {UNDELETED}", tagged.join(" "));
        out.say(format!("a tag keeps the zone's rules from forgetting it again. To end that: {remove}"));
    }
    Ok(0)
}
