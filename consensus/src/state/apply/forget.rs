//! Forgetting checkpoints: the marks, and the sectors that become free.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, LayerId, SectorId, SourceId};

use super::{Applied, Change, Refusal, Row, former_rules, sectors};
use crate::limits::{FORGET_MAX, GRACE_S_MAX, TAG_LEN_MAX, TAGS_MAX};
use crate::model::Forgotten;
use crate::owner::{Act, OwnerWord, UsedWord, allows};
use crate::policy::AUTO_PRUNE_LEVEL;
use crate::retention_rules::{self, Rules};

/// Refuses a signature that is not the owner's. [`used_word`] counts it as used, once all other checks have passed.
pub(super) fn owner_says(c: &Change<'_>, act: Act<'_>, word: &OwnerWord) -> Applied {
    let zone = c.state.zone.as_ref().ok_or(Refusal::NoZone)?;
    if allows(zone, act, word, c.now) { Ok(()) } else { Err(Refusal::Signature) }
}

pub(super) fn used_word(c: &mut Change<'_>, act: Act<'_>, word: Option<&OwnerWord>) {
    if let Some((zone, word)) = c.state.zone.as_mut().zip(word) {
        zone.owner_words += 1;
        zone.last_word = zone.roster.is_some().then(|| UsedWord::new(zone.generation, act, word.clone()));
        c.rows.insert(Row::Zone);
    }
}

pub fn forget(c: &mut Change<'_>, ids: &[CheckpointId], now: bool, owner: Option<&OwnerWord>) -> Applied {
    let distinct: BTreeSet<&CheckpointId> = ids.iter().collect();
    if ids.is_empty() || ids.len() > FORGET_MAX || distinct.len() != ids.len() {
        return Err(Refusal::Range("the checkpoints"));
    }
    for id in ids {
        let x = c.state.checkpoints.get(id).ok_or(Refusal::Unknown("the checkpoint"))?;
        // A checkpoint whose grace is running can still be forgotten with `now`.
        if !x.is_complete() || x.forgotten.is_some_and(|f| f.now || !now) {
            return Err(Refusal::State("the checkpoint"));
        }
    }
    // The next backup builds on the newest checkpoint, and a restore begins with it.
    if c.state.newest().is_some_and(|newest| ids.contains(&newest.id)) {
        return Err(Refusal::State("the newest checkpoint"));
    }
    match owner {
        Some(word) => owner_says(c, Act::Forget { checkpoints: ids, now }, word)?,
        None if now || retention_rules::held_back(c.state, ids).is_some() => return Err(Refusal::Owner),
        None => {}
    }
    let mark = Forgotten { at_ms: c.now, credit_ms: c.state.zone.as_ref().map_or(0, |z| z.credit_ms), now };
    for id in ids {
        if let Some(x) = c.state.checkpoints.get_mut(id) {
            x.forgotten = Some(mark);
            c.rows.insert(Row::Checkpoint(*id));
        }
    }
    used_word(c, Act::Forget { checkpoints: ids, now }, owner);
    Ok(())
}

pub fn remember(c: &mut Change<'_>, ids: &[CheckpointId]) -> Applied {
    for id in ids {
        let x = c.state.checkpoints.get(id).ok_or(Refusal::Unknown("the checkpoint"))?;
        if x.forgotten.is_none() {
            return Err(Refusal::State("the checkpoint"));
        }
    }
    for id in ids {
        if let Some(x) = c.state.checkpoints.get_mut(id) {
            x.forgotten = None;
            c.rows.insert(Row::Checkpoint(*id));
        }
    }
    Ok(())
}

pub(super) fn tags_ok(tags: &BTreeSet<String>) -> Applied {
    let ok =
        |t: &String| !t.is_empty() && t.len() <= TAG_LEN_MAX && !t.chars().any(char::is_control) && !t.contains(',');
    if tags.len() <= TAGS_MAX && tags.iter().all(ok) { Ok(()) } else { Err(Refusal::Range("a tag")) }
}

pub fn set_tags(c: &mut Change<'_>, id: CheckpointId, tags: &BTreeSet<String>) -> Applied {
    tags_ok(tags)?;
    former_rules::before_tags(c, id, tags);
    let x = c.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    x.tags.clone_from(tags);
    c.rows.insert(Row::Checkpoint(id));
    super::alarms::follow_tag(c, id);
    Ok(())
}

pub fn set_retention(c: &mut Change<'_>, rules: Option<&Rules>) -> Applied {
    if let Some(rules) = rules {
        tags_ok(&rules.tags)?;
        if !rules.keep_something() {
            return Err(Refusal::Range("rules that keep nothing"));
        }
    }
    former_rules::before_rules(c, rules);
    c.state.policy.retention = rules.cloned();
    c.rows.insert(Row::Policy);
    Ok(())
}

pub fn set_auto_prune(c: &mut Change<'_>, on: bool) -> Applied {
    let zone = c.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    zone.feature_level = zone.feature_level.max(AUTO_PRUNE_LEVEL);
    c.state.policy.auto_prune = on;
    c.rows.extend([Row::Zone, Row::Policy]);
    Ok(())
}

pub fn set_grace(c: &mut Change<'_>, grace_s: u32, owner: Option<&OwnerWord>) -> Applied {
    if grace_s > GRACE_S_MAX {
        return Err(Refusal::Range("the grace"));
    }
    match owner {
        Some(word) => owner_says(c, Act::Grace { grace_s }, word)?,
        None if grace_s < c.state.policy.grace_s => return Err(Refusal::Owner),
        None => {}
    }
    c.state.policy.grace_s = grace_s;
    c.rows.insert(Row::Policy);
    used_word(c, Act::Grace { grace_s }, owner);
    Ok(())
}

/// Removes what only forgotten checkpoints held, in the same command that stores a new checkpoint. Files are deleted
/// once their targets show a head that no longer leads to them.
pub(super) fn collect(c: &mut Change<'_>, stored: CheckpointId) {
    let Some(seq) = c.state.checkpoints.get(&stored).map(|x| x.seq) else { return };
    // A prune reads from all checkpoints. It collects when it is stored itself.
    if c.state.rewriting().is_some() {
        return;
    }
    // A rollback may be reading a checkpoint whose grace ends meanwhile.
    if c.state.is_parallel() && c.state.in_maintenance().next().is_some() {
        return;
    }
    for id in retention_rules::over(c.state) {
        c.state.checkpoints.remove(&id);
        c.rows.insert(Row::Checkpoint(id));
    }
    super::given_up::expire(c);
    super::continuous::expire(c);
    super::journals::expire(c);
    let needed = retention_rules::needed(c.state, retention_rules::live(c.state));
    let layers: Vec<LayerId> = c.state.layers.keys().copied().filter(|l| !needed.layers.contains(l)).collect();
    for l in layers {
        c.state.layers.remove(&l);
        c.rows.insert(Row::Layer(l));
    }
    let is_held = |source: &SourceId| c.state.checkpoints.values().any(|x| x.task(*source).is_some());
    let gone: Vec<SourceId> = c.state.former.keys().copied().filter(|source| !is_held(source)).collect();
    for s in gone {
        c.state.former.remove(&s);
        c.rows.insert(Row::Former(s));
        super::users::forget_source(c, s);
    }
    let unneeded = retention_rules::unneeded(c.state, &needed);
    release(c, unneeded, seq);
}

/// Frees the system data that a published prune has replaced. On a full target, that must not wait for the next backup.
pub(super) fn collect_systems(c: &mut Change<'_>, published: CheckpointId) {
    let Some(x) = c.state.checkpoints.get(&published) else { return };
    if !x.is_prune() || c.state.feature_level() < crate::system_data::LEVEL {
        return;
    }
    let seq = x.seq;
    let all_data = retention_rules::Needed { unknown: true, ..Default::default() };
    let replaced = retention_rules::unneeded(c.state, &all_data);
    release(c, replaced, seq);
}

/// Gives up sectors. Each file stays until its target shows the head of checkpoint `seq`, or a later one.
fn release(c: &mut Change<'_>, unneeded: BTreeSet<SectorId>, seq: u64) {
    for s in unneeded {
        let copies = super::checkpoints::copies_of(c, s);
        sectors::give_up(c, s);
        for k in copies {
            if let Some(k) = c.state.copies.get_mut(&k) {
                k.unneeded = Some(seq);
            }
        }
    }
}

#[cfg(test)]
mod tests;
