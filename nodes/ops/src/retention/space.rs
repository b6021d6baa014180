//! A zone without a retention policy keeps every backup, so its targets fill up. These lines of `status` say when: in
//! days if that can be forecast, or else in backups of the usual size.

use std::collections::BTreeMap;

use zoneward_base::message::Text;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::records::{State, TargetRecord};
use zoneward_sectors::ids::{SourceId, TargetId};

use super::SET_STANDARD;
use crate::errors::typed;
use crate::text::space_advice::make_space;
use crate::text::units::{bytes, count, plural};

/// The usual size of a backup is the mean of this many recent ones.
const RECENT: usize = 5;

/// Lines for `status`. There are none if the zone has a retention policy, or no backup.
pub fn lines(state: &State, outlooks: &BTreeMap<TargetId, TargetOutlook>) -> Vec<Text> {
    let has_rules = |source: &SourceId| state.policy.rules_with(state.policy.retention_of(*source)).is_some();
    if state.policy.retention.is_some() || state.sources.keys().any(has_rules) || state.newest().is_none() {
        return Vec::new();
    }
    let mut lines = vec![t!("all checkpoints are kept, so storage use only grows. To keep fewer: {SET_STANDARD:t}")];
    for target in state.usable_targets() {
        if let Some(outlook) = outlooks.get(&target.id) {
            lines.push(line(target, outlook, usual_len(state, target.id)));
        }
    }
    lines
}

fn line(target: &TargetRecord, outlook: &TargetOutlook, usual_len: Option<u64>) -> Text {
    let name = &target.name;
    let Some(free) = outlook.free_bytes else {
        let set = t!("zoneward target set {} --quota SIZE", typed(name));
        return t!("the capacity of target {name} is unknown. To see when it will be full: {set}");
    };
    let backups_left = usual_len.and_then(|len| free.checked_div(len));
    match (outlook.full_in_days, backups_left) {
        (_, Some(0)) => t!("target {name} has only {} left: {}", bytes(free), make_space()),
        (Some(days), _) => {
            t!("target {name} has {} left, and will be full in about {}", bytes(free), plural(days, "day", "days"))
        }
        (None, Some(n)) => {
            t!(
                "target {name} has {} left, and will be full after about {} more of these backups",
                bytes(free),
                count(n)
            )
        }
        (None, None) => {
            t!("target {name} has {} left; more backups are needed to estimate when it will be full", bytes(free))
        }
    }
}

/// The mean bytes that a recent backup put on a target. The first backup holds everything, so it never counts.
fn usual_len(state: &State, target: TargetId) -> Option<u64> {
    let mut recent = Vec::from_iter(state.history().rev().filter(|c| c.rewrite.is_none()).take(RECENT + 1));
    recent.pop();
    let sectors = recent.iter().flat_map(|c| state.sectors.of(c.id));
    let copies = sectors.flat_map(|s| state.copies.of(s.id)).filter(|c| c.target == target && c.is_stored());
    copies.map(|c| c.stored_len).sum::<u64>().checked_div(recent.len() as u64)
}
