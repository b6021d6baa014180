//! `forget`, `undelete`, `retention`, `tag`: which checkpoints stay.

mod room;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::tz::TimeZone;
use zoneward_actors::backup::retention::{Judged, judge};
use zoneward_actors::clock::now_ms;
use zoneward_actors::zone::Zone;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, State};
use zoneward_consensus::owner::{Act, OwnerWord, message};
use zoneward_consensus::retention_rules::{Rules, grace_is_over, held_back};
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::CheckpointId;

use super::keys::unlock;
use super::open;
use crate::cli::{ForgetArgs, Global, KeepArgs, RetentionCommand, TagArgs, UndeleteArgs};
use crate::errors::{Failure, table};
use crate::output::Out;
use crate::units::{local_time, plural, span};
use crate::words::holds::hold_text;

/// How long a word of the owner is valid, ms: long enough for one command.
const WORD_MS: u64 = 600_000;

/// The owner's word for an act: asks for the passphrase.
pub(super) fn owner_word(g: &Global, zone: &Zone, act: Act<'_>) -> Result<OwnerWord, Failure> {
    let record =
        zone.state().zone.as_ref().ok_or_else(|| Failure::new(table::ZONE_UNFINISHED, "this home has no zone"))?;
    let unlocked = unlock(g, zone)?;
    // The zone's time may be ahead of this machine's.
    let expires_ms = now_ms().max(zone.state().last_time_ms) + WORD_MS;
    let signature = STANDARD.encode(unlocked.keys.signing_key().sign(&message(record, act, expires_ms)));
    Ok(OwnerWord { expires_ms, signature })
}

fn rules_of(a: &KeepArgs) -> Rules {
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

fn rules_text(r: &Rules) -> String {
    let counts = [
        (r.last, "last"),
        (r.hourly, "hourly"),
        (r.daily, "daily"),
        (r.weekly, "weekly"),
        (r.monthly, "monthly"),
        (r.yearly, "yearly"),
    ];
    let mut all: Vec<String> = counts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")).collect();
    if r.within_s > 0 {
        all.push(format!("all within {}", span(r.within_s)));
    }
    all.extend(r.tags.iter().map(|t| format!("tag {t}")));
    all.join(", ")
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
    let rules = rules_of(&a.keep);
    let (ids, judged) = if !a.checkpoints.is_empty() {
        (find(state, &a.checkpoints)?, Vec::new())
    } else {
        let own = state.policy.retention.clone();
        let rules = if rules.keep_something() { Some(rules) } else { own };
        let rules = rules.ok_or_else(|| {
            Failure::new(table::BAD_FORGET_RULES, "neither checkpoints nor rules were given")
                .why("rules that keep nothing would forget everything")
                .help("name checkpoints, or give rules: zoneward forget --keep-daily 7 --keep-weekly 5")
        })?;
        let judged = judge(state, &rules, &TimeZone::system());
        (judged.iter().filter(|j| j.reasons.is_empty()).map(|j| j.id).collect(), judged)
    };
    refuse_newest(state, &ids)?;
    refuse_forgotten(state, &ids, a)?;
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
        out.say("the next backup deletes them; zoneward prune --apply frees the room that only they needed");
    } else {
        out.say(format!(
            "you can undo this for {grace}: zoneward undelete. After that zoneward prune frees their room"
        ));
    }
    Ok(0)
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
    zone.propose(Command::Remember { checkpoints: ids.clone() })?;
    out.json(&serde_json::json!({"schema": "zoneward.undelete/1", "checkpoints": ids}));
    let state = zone.state();
    ids.iter().filter_map(|id| state.checkpoints.get(id)).for_each(|c| out.say(format!("kept again {}", line(c))));
    Ok(0)
}

/// Refuses invalid tags. Commas are reserved for lists.
pub(super) fn tags_ok(tags: &[String]) -> Result<(), Failure> {
    let bad = |t: &&String| t.is_empty() || t.len() > 100 || t.contains(',') || t.chars().any(char::is_control);
    match tags.iter().find(bad) {
        None => Ok(()),
        Some(t) => Err(Failure::new(table::BAD_TAG, format!("{t:?} cannot be a tag"))
            .why("a tag is 1 to 100 bytes of text without commas and control characters")),
    }
}

pub fn tag(g: &Global, out: Out, a: &TagArgs) -> Result<i32, Failure> {
    tags_ok(&a.add)?;
    let mut zone = open(g)?;
    let ids = find(zone.state(), &a.checkpoints)?;
    let mut told = Vec::new();
    for id in ids {
        let Some(c) = zone.state().checkpoints.get(&id) else { continue };
        let mut tags: BTreeSet<String> = c.tags.clone();
        tags.extend(a.add.iter().cloned());
        tags.retain(|t| !a.remove.contains(t));
        if tags.len() > zoneward_consensus::limits::TAGS_MAX {
            return Err(Failure::new(table::BAD_TAG, format!("checkpoint {} would have too many tags", c.seq)));
        }
        zone.propose(Command::SetTags { checkpoint: id, tags: tags.clone() })?;
        told.push(serde_json::json!({"id": id, "tags": tags}));
        if let Some(c) = zone.state().checkpoints.get(&id) {
            out.say(line(c));
        }
    }
    out.json(&serde_json::json!({"schema": "zoneward.tag/1", "checkpoints": told}));
    Ok(0)
}

pub fn retention(g: &Global, out: Out, command: RetentionCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    match command {
        RetentionCommand::Show => {}
        RetentionCommand::Clear => zone.propose(Command::SetRetention { rules: None })?,
        RetentionCommand::Set { keep, grace, owner } => {
            let rules = rules_of(&keep);
            tags_ok(&keep.keep_tag)?;
            if !rules.keep_something() && grace.is_none() {
                return Err(Failure::new(table::BAD_FORGET_RULES, "these rules would keep nothing")
                    .help("zoneward retention set --keep-daily 7 --keep-weekly 5 --keep-monthly 12"));
            }
            if let Some(grace_s) = grace {
                let shorter = grace_s < zone.state().policy.grace_s;
                if shorter && !owner {
                    return Err(Failure::new(table::GRACE_NEEDS_OWNER, "only the owner can make the grace shorter")
                        .why("otherwise anyone who controls a node could delete backups at once")
                        .help("confirm with the owner's passphrase: add --owner"));
                }
                let word = if shorter { Some(owner_word(g, &zone, Act::Grace { grace_s })?) } else { None };
                zone.propose(Command::SetGrace { grace_s, owner: word })?;
            }
            if rules.keep_something() {
                zone.propose(Command::SetRetention { rules: Some(rules) })?;
            }
        }
    }
    show(out, zone.state());
    Ok(0)
}

fn show(out: Out, state: &State) {
    let rules = state.policy.retention.clone();
    let judged = rules.as_ref().map(|r| judge(state, r, &TimeZone::system())).unwrap_or_default();
    let due: Vec<CheckpointId> = judged.iter().filter(|j| j.reasons.is_empty()).map(|j| j.id).collect();
    let hold = held_back(state, &due).filter(|_| !due.is_empty()).map(|h| hold_text(state, &h));
    let waiting: Vec<&Checkpoint> = state.complete().into_iter().filter(|c| c.forgotten.is_some()).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.retention/1", "rules": rules, "grace_s": state.policy.grace_s,
        "forgotten": waiting.iter().map(|c| c.id).collect::<Vec<_>>(), "due": due, "needs_owner": hold,
    }));
    match &rules {
        Some(r) => out.answer(format!("rules      {}", rules_text(r))),
        None => out.answer("rules      none: every checkpoint is kept"),
    }
    out.answer(format!("grace      {}", span(u64::from(state.policy.grace_s))));
    let over = waiting.iter().filter(|c| grace_is_over(state, c)).count();
    out.answer(format!("forgotten  {} ({over} of them leave with the next backup)", waiting.len()));
    if let Some(why) = hold {
        out.answer(format!("waiting    {} for the owner (zoneward forget --apply --owner): {why}", due.len()));
    }
}
