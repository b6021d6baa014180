//! `tag`, and warnings about tags that keep less than a person may think.

use std::collections::BTreeSet;

use zoneward_actors::backup::retention::own_rules;
use zoneward_actors::zone::Zone;
use zoneward_consensus::model::State;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::retention;
use zoneward_sectors::ids::CheckpointId;

use super::{find, line};
use crate::cli::{Global, TagArgs};
use crate::commands::open;
use crate::output::Out;

/// Refuses invalid tags. Commas are reserved for lists.
pub fn tags_ok(tags: &[String]) -> Result<(), Failure> {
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
    for tag in &a.remove {
        if a.add.contains(tag) {
            out.warn(format!("the tag {} is both added and removed: it is removed", typed(tag)));
        } else if !ids.iter().filter_map(|id| zone.state().checkpoints.get(id)).any(|c| c.tags.contains(tag)) {
            out.warn(format!("none of these checkpoints has the tag {}", typed(tag)));
        }
    }
    warn_of_near_misses(out, zone.state(), &a.add);
    let mut told = Vec::new();
    for id in ids {
        let was_forgotten = zone.state().checkpoints.get(&id).is_some_and(|c| c.forgotten.is_some());
        change(&mut zone, id, &a.add, &a.remove)?;
        let Some(c) = zone.state().checkpoints.get(&id) else { continue };
        told.push(serde_json::json!({"id": id, "tags": c.tags, "forgotten": c.forgotten.is_some()}));
        out.say(line(c));
        if c.forgotten.is_none() && was_forgotten {
            out.say(format!("checkpoint {} was forgotten, and is kept again: the zone's rules keep this tag", c.seq));
        } else if c.forgotten.is_some() && !a.add.is_empty() {
            let seq = c.seq;
            out.warn(format!("checkpoint {seq} is forgotten, and this tag does not keep it: zoneward undelete {seq}"));
        }
    }
    out.json(&serde_json::json!({"schema": "zoneward.tag/1", "checkpoints": told}));
    Ok(0)
}

/// Gives new checkpoints their tags. A daemon's rules may have forgotten one of them already.
pub fn add_tags(out: Out, zone: &mut Zone, made: &[CheckpointId], tags: &[String]) -> Result<(), Failure> {
    warn_of_near_misses(out, zone.state(), tags);
    made.iter().filter(|_| !tags.is_empty()).try_for_each(|id| {
        zone.refresh();
        change(zone, *id, tags, &[])
    })
}

fn change(zone: &mut Zone, id: CheckpointId, add: &[String], remove: &[String]) -> Result<(), Failure> {
    let Some(c) = zone.state().checkpoints.get(&id) else { return Ok(()) };
    let tags = c.tags.iter().chain(add).filter(|tag| !remove.contains(tag)).cloned().collect();
    Ok(retention::retag(zone.state(), c, tags)?.into_iter().try_for_each(|command| zone.propose(command))?)
}

/// One of `all` that differs from `tag` only in the case of its letters, or in spaces around it.
fn similar<'a>(all: impl IntoIterator<Item = &'a String>, tag: &str) -> Option<&'a String> {
    all.into_iter().find(|other| *other != tag && other.trim().to_lowercase() == tag.trim().to_lowercase())
}

/// Warns of new tags that the zone's rules almost keep.
fn warn_of_near_misses(out: Out, state: &State, tags: &[String]) {
    let Some(rules) = &state.policy.retention else { return };
    for tag in tags.iter().filter(|tag| !rules.tags.contains(*tag)) {
        if let Some(kept) = similar(&rules.tags, tag) {
            out.warn(format!("the zone's rules keep the tag {}, but not {}", typed(kept), typed(tag)));
        }
    }
}

/// Warns of tags in rules that no checkpoint has, or that some spell differently.
pub fn warn_of_unused(out: Out, state: &State, kept: &[String]) {
    let used: BTreeSet<&String> = state.complete().into_iter().flat_map(|c| &c.tags).collect();
    for tag in kept {
        let (name, others) = (typed(tag), used.iter().copied().filter(|other| !kept.contains(other)));
        match similar(others, tag) {
            Some(other) => {
                out.warn(format!("--keep-tag {name} does not keep the tag {}: spell it the same", typed(other)))
            }
            None if !used.contains(tag) => out.warn(format!("no checkpoint has the tag {name}, so it keeps none now")),
            None => {}
        }
    }
}

/// Warns of checkpoints that go although the zone's own rules keep a tag of theirs.
pub fn warn_of_kept(out: Out, state: &State, ids: &[CheckpointId]) {
    let Some(rules) = own_rules(state) else { return };
    for c in ids.iter().filter_map(|id| state.checkpoints.get(id)) {
        if let Some(tag) = c.tags.intersection(&rules.tags).next() {
            out.warn(format!("this includes checkpoint {}, whose tag {} the zone's rules keep", c.seq, typed(tag)));
        }
    }
}
