//! Ransomware corrupts files over hours or days, while people keep working on others. A rollback to one backup would
//! lose that work. An undo gives each corrupted file its newest good version, and leaves all other files alone.
//!
//! The attack continues after the last backup, so a folder of this node is examined as it is now. The good versions
//! become a private checkpoint, which the usual restore reads. The *leftover* of a file, often under a new name, is
//! moved aside only once its good version is there. So an interrupted undo can be repeated.

mod changed;
mod earlier;
mod present;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_backup::journal::changes::TimelineSectors;
use zoneward_backup::ransomware::{self, StoredVersions};
pub use zoneward_backup::ransomware::{CorruptedFile, FileHarm, RansomwareDamage};
use zoneward_model::records::{Checkpoint, Source, State, TaskStats};
use zoneward_model::retention::alarms::{AlarmVerdict, LastGood};
use zoneward_model::retention::retention_policy::PINNED_MS;
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_sources::{ReadingDevice, admit, live_path};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;
use zoneward_zone::util::paths::absolute;

pub use self::changed::UnexplainedMassChange;
use crate::moment::private::PrivateState;
use crate::moment::{self, ZoneAtTime};
use crate::{RestoreOptions, RestoreRequest, restore_over_corruption};

/// The corrupted files of one source. Nothing is changed until [`Self::run`].
pub struct Undo {
    pub source: Source,
    /// The source's name as this node shows it.
    pub name: Vec<u8>,
    /// Its files are in the order of their old paths.
    pub ruin: RansomwareDamage,
    /// Files that were deleted since the last good backup. They stay so.
    pub gone: Vec<Vec<u8>>,
    pub other_change: Option<UnexplainedMassChange>,
    /// The folder on this node was examined, and can be repaired in place. Otherwise the newest stored state was
    /// examined.
    pub is_live: bool,
    /// The number of the zone's newest backup.
    pub until_seq: u64,
    backups: Vec<LastGood>,
    zone: Zone,
    moments: TimelineSectors,
}

fn no_backup() -> ZoneError {
    ZoneError::Sector(t!("there is no completed checkpoint yet"))
}

/// The backup at which the search begins: the one of 30 days ago, or the last good one of an older alarm. It is never
/// before changes that the owner has signed for.
fn first_seq(state: &State, source: &Source) -> u64 {
    let mut first = ransomware::seq_before(state, PINNED_MS);
    let mut signed = 0;
    for alarm in state.alarm_records().filter(|alarm| alarm.source == source.id && alarm.is_of_corruption()) {
        match alarm.answer {
            Some(answer) if answer.verdict == AlarmVerdict::Signed => signed = signed.max(answer.until_seq),
            _ => {
                let last_good = alarm.good.map_or(0, |good| good.seq);
                first = first.min(last_good);
            }
        }
    }
    first.max(signed)
}

/// The source's folder on this node. `None` if it is no folder, is removed or another node's, or is missing.
fn live_folder(state: &State, me: NodeId, source: &Source) -> Option<PathBuf> {
    let is_own = state.is_folder(source) && state.sources.contains_key(&source.id) && source.is_on(me);
    if !is_own {
        return None;
    }
    live_path(state, me, &source.path).filter(|path| path.exists())
}

impl Undo {
    pub fn examine(own: &Zone, source: &Source, stop: &Arc<AtomicBool>) -> Result<Self, ZoneError> {
        // An infected node is taken off the network, and its newest good versions may be in offline backups.
        let with_offline = own.with_private(own.state().clone(), Default::default())?.with_offline_backups()?;
        let (zone, moments) = moment::open(if with_offline.is_offline() { &with_offline } else { own })?;
        let state = zone.shared_state();
        let name = state.name_on(zone.node(), source);
        let backups = ransomware::backups_since(&state, source, first_seq(&state, source));
        let (_, newest) = backups.last().ok_or_else(no_backup)?;
        let opener = zone.opener();
        let has_all_keys = backups.iter().all(|(_, task)| zone.catalogs(&opener).are_open(&task.layers));
        if !has_all_keys {
            return Err(ZoneError::OwnerOnly(vec![show_path(&name)]));
        }
        let place = live_folder(&state, zone.node(), source);
        let is_live = place.is_some();
        let stored = StoredVersions::for_undo(&zone).with_moments(source.id, &moments);
        let mut found = if is_live {
            let mut folder =
                present::LiveFolder::scan(&zone, &admit(ReadingDevice::of(own), source)?, &newest.layers, stop)?;
            let found = ransomware::in_history(&stored, &backups, &mut folder);
            folder.finish(found)?
        } else {
            ransomware::in_history(&stored, &backups, &mut present::stored(&zone, &moments, newest)?)?
        };
        let mut gone = Vec::new();
        let mut other_change = None;
        if let Some(alarm) = state.alarm_of(source.id)
            && alarm.is_of_corruption()
        {
            earlier::add_stored(&zone, &alarm, &backups, &stored, place.as_deref(), &mut found)?;
            gone = earlier::gone(&zone, &alarm, &backups, place.as_deref(), &mut found)?;
            match changed::beside_corruption(&zone, &alarm, &found) {
                Ok(change) => other_change = change,
                Err(e) => found.doubts.push(chain(&e)),
            }
        }
        found.doubts.extend(stored.failure().cloned());
        drop(stored);
        let doubtful = found.files.iter().filter(|file| file.is_doubtful).map(|file| file.good.path.clone());
        found.unjudged.extend(doubtful);
        place_content(&zone, source, &moments, &mut found)?;
        if source.continuous {
            found.doubts.extend(moments.timeline.doubts.iter().map(|doubt| doubt.why.clone()));
        }
        found.files.sort_by(|a, b| path_cmp(&a.good.path, &b.good.path));
        Ok(Self {
            source: source.clone(),
            name,
            ruin: found,
            gone,
            other_change,
            is_live,
            until_seq: state.newest().map_or(0, |newest| newest.seq),
            backups: backups
                .iter()
                .map(|(checkpoint, task)| LastGood { seq: checkpoint.seq, at_ms: task.as_of_ms, is_moment: false })
                .collect(),
            zone,
            moments,
        })
    }

    /// A backup or a recovery point that has a file's good version.
    pub fn origin(&self, file: &CorruptedFile) -> LastGood {
        let backup = self.backups[file.good_at.backup];
        match file.good_at.moment_ms {
            Some(at_ms) => LastGood { seq: backup.seq, at_ms, is_moment: true },
            None => backup,
        }
    }

    /// Whether offline backups were examined, which the zone does not know yet.
    pub fn is_offline(&self) -> bool {
        self.zone.is_offline()
    }

    /// Whether files may stay damaged after an undo, apart from those that fail to be restored.
    pub fn is_incomplete(&self) -> bool {
        let ruin = &self.ruin;
        ruin.is_cut || !ruin.doubts.is_empty() || ruin.left_alone().next().is_some() || self.other_change.is_some()
    }

    pub fn bytes(&self) -> u64 {
        self.ruin.files.iter().map(|file| file.good.meta.size).sum()
    }

    /// A checkpoint that has only the good versions, and the folders above them.
    pub fn view(&self, stop: &Arc<AtomicBool>) -> Result<ZoneAtTime, ZoneError> {
        let mut lines = Vec::new();
        let mut folders = HashSet::new();
        for file in &self.ruin.files {
            lines.push(CatalogLine::Entry(file.good.clone()));
            let mut folder = split(&file.good.path).0;
            while folders.insert(folder) {
                if let Some(entry) = self.ruin.folders.get(folder) {
                    lines.push(CatalogLine::Entry(entry.clone()));
                }
                folder = split(folder).0;
            }
        }
        lines.sort_by(|a, b| path_cmp(a.path(), b.path()));
        let (newest, task) = self.zone.state().readings(self.source.id).pop().ok_or_else(no_backup)?;
        let stored_layers = task.layers.len();
        let mut task = task.clone();
        let mut private = PrivateState::new(&self.zone, newest.id);
        private.add_layer(&mut task, &self.moments, lines, stop)?;
        task.layers.drain(..stored_layers);
        task.stats = TaskStats { files: self.ruin.files.len() as u64, bytes: self.bytes(), ..TaskStats::default() };
        task.warnings = Default::default();
        let zone = private.finish(Checkpoint { tasks: vec![task], ..newest.clone() })?;
        Ok(ZoneAtTime { zone, checkpoint: newest.id, taken: Vec::new(), doubts: Vec::new() })
    }

    /// Writes the good versions in place, or into the folder `to`. The report is updated even after an error.
    pub fn run(
        &self,
        to: Option<PathBuf>,
        threads: usize,
        progress: &RestoreProgress,
        report: &mut RestoreReport,
    ) -> Result<(), ZoneError> {
        if to.is_none() && !self.is_live {
            let why = "it is not currently a folder on this node, so its files can only be restored to another folder: use \
                 --to DIR";
            return Err(WorkloadError::Unfit(why.into()).of(&self.name));
        }
        if self.ruin.files.is_empty() {
            return Ok(());
        }
        let view = self.view(&progress.stop)?;
        let names: HashSet<_> = self.ruin.files.iter().map(|file| absolute(&self.name, &file.good.path)).collect();
        let in_place = if to.is_none() { &self.ruin.files[..] } else { &[] };
        let is_one_file = names.contains(&self.name);
        let request = RestoreRequest {
            checkpoint: view.checkpoint,
            to,
            base: Some(if is_one_file { split(&self.name).0 } else { &self.name }),
            within: std::slice::from_ref(&self.name),
            wanted: &|name, _| names.contains(name),
            options: RestoreOptions { keep_replaced: true, ..RestoreOptions::default() },
            threads,
        };
        restore_over_corruption(&view.zone, &request, in_place, progress, &mut |more| report.add(more), &mut |_, _| {})
    }
}

/// Points the good versions from journals to their present sectors. They may share content with their base, which a
/// prune may have moved since.
fn place_content(
    zone: &Zone,
    source: &Source,
    moments: &TimelineSectors,
    found: &mut RansomwareDamage,
) -> Result<(), ZoneError> {
    for run in moments.timeline.runs(source.id) {
        let times: HashSet<_> = run.unfolded.iter().map(|(_, moment)| Some(moment.at_ms)).collect();
        let of_run = found.files.iter_mut().filter(|file| times.contains(&file.good_at.moment_ms));
        moments.find_in_base(zone, run, of_run.map(|file| &mut file.good).collect())?;
    }
    Ok(())
}
