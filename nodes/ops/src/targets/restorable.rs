//! Says which backups a target restores without any other.

use zoneward_base::message::Text;
use zoneward_model::planning::rotation::{SoleTargetBackups, WholeBackupFinder, alone};
use zoneward_model::records::{Checkpoint, State, TargetRecord, Task};
use zoneward_restore::recover::SourceFallback;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;
use zoneward_zone::keys::sealed_key;

use crate::text::units::{local_time, show_path, utc_time};

/// The most sources that a line names.
const NAMED_MAX: usize = 3;

/// The backup of one source that a recovery from one target gives.
#[derive(Clone, Debug, serde::Serialize, utoipa::ToSchema)]
#[schema(as = Restorable)]
pub struct RestorableView {
    pub source: String,
    /// The number of the backup; `null` if the target has no complete one.
    pub checkpoint: Option<u64>,
    /// When the source was read for it.
    #[schema(format = DateTime)]
    pub as_of: Option<String>,
    /// The zone has a newer backup of the source.
    pub behind: bool,
    /// It is only a part of a long backup.
    pub part: bool,
}

impl RestorableView {
    fn of(state: &State, source: SourceId, whole: Option<(&Checkpoint, &Task)>) -> Self {
        let as_of_ms = whole.map(|(_, task)| task.as_of_ms);
        Self {
            source: name_of(state, source),
            checkpoint: whole.map(|(c, _)| c.seq),
            as_of: as_of_ms.map(utc_time),
            behind: as_of_ms != state.newest_task(source).map(|task| task.as_of_ms),
            part: whole.is_some_and(|(_, task)| task.stats.is_part()),
        }
    }

    /// One for each source, by name.
    pub fn all(state: &State, alone: &SoleTargetBackups<'_>) -> Vec<Self> {
        let mut all =
            Vec::from_iter(alone.whole.iter().map(|&(c, task)| Self::of(state, task.source, Some((c, task)))));
        all.extend(alone.lacks.iter().map(|source| Self::of(state, *source, None)));
        all.sort_by(|a, b| a.source.cmp(&b.source));
        all
    }

    pub fn of_fallback(state: &State, fallback: &SourceFallback) -> Self {
        let taken = fallback.taken.and_then(|seq| state.checkpoints.of(seq).next());
        let whole = taken.and_then(|c| Some((c, c.task(fallback.source)?)));
        Self { behind: true, ..Self::of(state, fallback.source, whole) }
    }
}

fn name_of(state: &State, source: SourceId) -> String {
    state.source_ever(source).map_or_else(|| source.to_string(), |known| show_path(&state.full_name(known)))
}

/// The sources of which a target has no complete backup.
pub fn lacking(state: &State, alone: &SoleTargetBackups<'_>) -> Vec<String> {
    alone.lacks.iter().map(|source| name_of(state, *source)).collect()
}

/// Names the swapped disks that each of these checkpoints needs, besides the targets that stay.
pub fn disks_needed(state: &State, checkpoints: &[&Checkpoint]) -> Vec<Option<Text>> {
    let stays = |id| state.targets.get(&id).is_some_and(|t| !t.is_swapped());
    let with = |disk: &TargetRecord| WholeBackupFinder::on(state, |id| id == disk.id || stays(id));
    let mut disks: Vec<_> = state.targets.values().filter(|t| t.is_swapped()).map(|t| (&*t.name, with(t))).collect();
    if disks.is_empty() {
        return vec![None; checkpoints.len()];
    }
    let mut steady = WholeBackupFinder::on(state, stays);
    let needs = |c: &&Checkpoint| {
        let layers: Vec<_> = c.tasks.iter().flat_map(|t| &t.layers).copied().collect();
        if steady.holds(&layers) {
            return None;
        }
        let whole: Vec<&str> =
            disks.iter_mut().filter_map(|(name, disk)| disk.holds(&layers).then_some(*name)).collect();
        if !whole.is_empty() {
            return Some(t!("needs the disk {}", whole.join(" / ")));
        }
        let parts: Vec<&str> = state.targets_with(&steady.lacks(&layers)).into_iter().map(|t| &*t.name).collect();
        (parts.len() > 1).then(|| t!("needs the disks {}", parts.join(" + ")))
    };
    checkpoints.iter().map(needs).collect()
}

/// One sentence for each target that was offline while the owner changed the keys.
pub fn older_keys(zone: &Zone) -> Vec<Text> {
    let line = |target: &TargetRecord| {
        t!(
            "target {} will get the owner's new keys with its next backup. Until then it still uses the old keys, so \
             keep the old recovery kit",
            target.name
        )
    };
    sealed_key::behind(&zone.home, zone.state()).into_iter().map(line).collect()
}

/// One sentence for a target, and one for each source of which it has a later backup than that, or only a part.
pub fn lines(state: &State, target: &TargetRecord, is_away: bool) -> Vec<Text> {
    let found = alone(state, target);
    let mut details = Vec::new();
    for (checkpoint, task) in &found.whole {
        let source = name_of(state, task.source);
        let seq = checkpoint.seq;
        let time = local_time(task.as_of_ms);
        let in_oldest = found.as_of.and_then(|oldest| oldest.task(task.source));
        if task.stats.is_part() {
            details.push(t!("  {source} can be only partly restored from it: checkpoint {seq} of {time}"));
        } else if in_oldest.is_none_or(|older| older.as_of_ms != task.as_of_ms) {
            details.push(t!("  for {source} it has the newer checkpoint {seq} of {time}"));
        }
    }
    details.sort();
    summary(state, target, &found, is_away).into_iter().chain(details).collect()
}

/// `None` before the first backup.
fn summary(state: &State, target: &TargetRecord, found: &SoleTargetBackups<'_>, is_away: bool) -> Option<Text> {
    let name = &target.name;
    let lacks = lacking(state, found);
    let said = match found.as_of {
        None if lacks.is_empty() => return None,
        None if state.is_head_unknown(target) => {
            t!("the newest complete checkpoint on target {name} is unknown until its next backup")
        }
        None => t!("nothing can be restored from target {name} without other targets"),
        Some(c) => {
            let seq = c.seq;
            let time = local_time(c.content_ms());
            match lacks.len() {
                0 => t!("newest complete checkpoint on target {name}: {seq}, from {time}"),
                1..=NAMED_MAX => {
                    t!(
                        "newest checkpoint on target {name}: {seq}, from {time}, complete except for {}",
                        Text::join(lacks.iter(), ", ")
                    )
                }
                n => {
                    t!("newest checkpoint on target {name}: {seq}, from {time}, complete except for {n} of its sources")
                }
            }
        }
    };
    Some(if is_away { t!("{said}; the target is offline") } else { said })
}
