//! Says which backups a target restores without any other.

use zoneward_consensus::model::{Checkpoint, State, Target};
use zoneward_consensus::rotation::{Alone, Within, alone};
use zoneward_zone::{Zone, sealed_key};

use crate::units::{local_time, show_path};

/// The most sources that a line names.
const NAMED_MAX: usize = 3;

/// The sources of which a target has no whole backup.
pub fn lacking(state: &State, alone: &Alone<'_>) -> Vec<String> {
    alone.lacks.iter().filter_map(|id| state.source_ever(*id)).map(|s| show_path(&state.full_name(s))).collect()
}

/// Names the swapped disks that each of these checkpoints needs, besides the targets that stay.
pub fn disks_needed(state: &State, checkpoints: &[&Checkpoint]) -> Vec<Option<String>> {
    let stays = |id| state.targets.get(&id).is_some_and(|t| !t.is_swapped());
    let with = |disk: &Target| Within::on(state, |id| id == disk.id || stays(id));
    let mut disks: Vec<_> = state.targets.values().filter(|t| t.is_swapped()).map(|t| (&*t.name, with(t))).collect();
    if disks.is_empty() {
        return vec![None; checkpoints.len()];
    }
    let mut steady = Within::on(state, stays);
    let needs = |c: &&Checkpoint| {
        let layers: Vec<_> = c.tasks.iter().flat_map(|t| &t.layers).copied().collect();
        if steady.holds(&layers) {
            return None;
        }
        let whole: Vec<&str> =
            disks.iter_mut().filter_map(|(name, disk)| disk.holds(&layers).then_some(*name)).collect();
        if !whole.is_empty() {
            return Some(format!("needs the disk {}", whole.join(" / ")));
        }
        let parts: Vec<&str> = state.targets_with(&steady.lacks(&layers)).into_iter().map(|t| &*t.name).collect();
        (parts.len() > 1).then(|| format!("needs the disks {}", parts.join(" + ")))
    };
    checkpoints.iter().map(needs).collect()
}

/// One sentence for each target that was away while the owner changed the keys.
pub fn older_keys(zone: &Zone) -> Vec<String> {
    let line = |target: &Target| {
        format!(
            "target {} gets the owner's new keys with its next backup. Until then it opens as before the change, so \
             keep the kit of that time",
            target.name
        )
    };
    sealed_key::behind(&zone.home, zone.state()).into_iter().map(line).collect()
}

/// One sentence for a target. `None` before the first backup.
pub fn line(state: &State, target: &Target, is_away: bool) -> Option<String> {
    let found = alone(state, target);
    let (name, lacks) = (&target.name, lacking(state, &found));
    let is_prune = |seq| state.checkpoints.of(seq).any(Checkpoint::is_prune);
    let is_outdated =
        is_away && state.copies.values().any(|c| c.target == target.id && c.unneeded.is_some_and(is_prune));
    let said = match found.as_of {
        None if lacks.is_empty() => return None,
        // The target still has its old sectors and its own head, which the state no longer describes.
        _ if is_outdated && !lacks.is_empty() => {
            let written = state.copies.values().filter(|c| c.target == target.id).map(|c| c.stored_ms).max();
            let time = local_time(written.unwrap_or(target.added_ms));
            format!("target {name} is as it was on {time}, and gets the changes of a prune when it is back")
        }
        None => format!("target {name} restores nothing without other targets"),
        Some(c) => {
            let (seq, time) = (c.seq, local_time(c.content_ms()));
            match lacks.len() {
                0 => format!("target {name} alone restores backup {seq} of {time}"),
                1..=NAMED_MAX => {
                    format!("target {name} alone restores backup {seq} of {time}, without {}", lacks.join(", "))
                }
                n => format!("target {name} alone restores backup {seq} of {time}, without {n} of its sources"),
            }
        }
    };
    Some(if is_away { format!("{said}; it is away") } else { said })
}
