//! Changes to what a zone keeps, the same for the command line and the REST API.

pub mod room;

use std::collections::{BTreeMap, BTreeSet};

use zoneward_actors::backup::retention::{UNDELETED, own_rules, would_keep};
use zoneward_actors::node::NodeReport;
use zoneward_consensus::command::Command;
use zoneward_consensus::limits::TAGS_MAX;
use zoneward_consensus::model::{Checkpoint, State};
use zoneward_consensus::retention_rules::Rules;
use zoneward_sectors::ids::{CheckpointId, NodeId};

use crate::errors::{Failure, table};
use crate::sources::devices::obstacle_to;

/// The rules that `init` offers.
pub fn standard() -> Rules {
    Rules { last: 10, daily: 7, weekly: 5, monthly: 12, ..Rules::default() }
}

/// The command line that gives a zone the [`standard`] rules.
pub const SET_STANDARD: &str =
    "zoneward retention set --keep-last 10 --keep-daily 7 --keep-weekly 5 --keep-monthly 12 --prune auto";

/// The command line that frees room on a full target today, together with a prune by the owner.
pub const FORGET_NOW: &str = "zoneward forget --older-half --apply --now";

/// The advice for a full target.
pub fn make_room() -> String {
    format!(
        "to free room today, delete the older half of the backups for good: {FORGET_NOW}, then {}. Or add another \
         target: zoneward target add URL",
        prune_command(true)
    )
}

/// The command line of a prune.
pub fn prune_command(needs_owner: bool) -> &'static str {
    if needs_owner { "zoneward prune --apply --owner" } else { "zoneward prune --apply" }
}

/// The commands that take checkpoints back. Those that the zone's rules would forget again get a tag first.
pub fn undelete(state: &State, ids: &[CheckpointId]) -> Result<Vec<Command>, Failure> {
    let safe = own_rules(state).map_or_else(|| ids.to_vec(), |rules| would_keep(state, &rules, ids));
    let mut all = Vec::new();
    for c in ids.iter().filter(|id| !safe.contains(id)).filter_map(|id| state.checkpoints.get(id)) {
        all.push(tags_command(c, c.tags.iter().cloned().chain([UNDELETED.to_owned()]).collect())?);
    }
    all.push(Command::Remember { checkpoints: ids.to_vec() });
    Ok(all)
}

/// The commands that give a checkpoint these tags. A new one that the zone's rules keep takes a forgotten one back.
pub fn retag(state: &State, c: &Checkpoint, tags: BTreeSet<String>) -> Result<Vec<Command>, Failure> {
    let is_kept = own_rules(state).is_some_and(|rules| tags.difference(&c.tags).any(|tag| rules.tags.contains(tag)));
    let back = (is_kept && c.forgotten.is_some()).then(|| Command::Remember { checkpoints: vec![c.id] });
    Ok([tags_command(c, tags)?].into_iter().chain(back).collect())
}

fn tags_command(c: &Checkpoint, tags: BTreeSet<String>) -> Result<Command, Failure> {
    if tags.len() > TAGS_MAX {
        return Err(Failure::new(table::BAD_TAG, format!("checkpoint {} would have too many tags", c.seq))
            .help(format!("it may have {TAGS_MAX}; remove one: zoneward tag {} --remove TAG", c.seq)));
    }
    Ok(Command::SetTags { checkpoint: c.id, tags })
}

/// The command that turns pruning on or off, if that changes anything. `ask` gets the reports of the nodes.
pub fn auto_prune(
    state: &State,
    me: NodeId,
    on: bool,
    ask: impl Fn() -> Option<BTreeMap<NodeId, NodeReport>>,
) -> Result<Option<Command>, Failure> {
    if on == state.policy.auto_prune {
        return Ok(None);
    }
    let command = Command::SetAutoPrune { on };
    let is_raise = state.feature_level() < command.level();
    match is_raise.then(|| obstacle_to(command.level(), state, me, ask)).flatten() {
        None => Ok(Some(command)),
        Some(advice) => Err(Failure::new(table::CHANGE_REFUSED, "the zone cannot prune by itself yet")
            .why("an older release would stop at this setting, so each device has to confirm that it runs a newer one")
            .help(advice)),
    }
}
