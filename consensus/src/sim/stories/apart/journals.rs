//! A laptop keeps a journal at home and on trips, while the zone forgets, moves targets and removes it. Only states
//! take part, and no raft. A moment is one byte.
//!
//! - J1: the log hears of a run, and of no single moment.
//! - J2: a moment that a target has stays restorable, unless a person gives it up.
//! - J3: of a device that has left, just the moments count that the targets had then.
//! - J4: the newest checkpoint gets the last moment of a silent device, and never loses a later reading to it.
//! - J5: a run whose base is not on the targets at hand does not count.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, CopyId, NodeId, SourceId, TargetId};
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::CommandOutcome;
use zoneward_model::planning::offline_backup::{depart, record};
use zoneward_model::records::{CheckpointKind, Forgotten, Source, State};
use zoneward_model::samples as s;
use zoneward_model::sources::continuous::RunEnd;
use zoneward_model::sources::journals::{
    BaseAvailability, JournalChange, JournalRecord, JournalRecords, RunRecord, SILENT_MS, findings, news,
};

use super::trips::{LAPTOP, NAS, Trip};
use super::{Failure, demand};
use crate::sim::net::{Net, n};
use crate::sim::zone;

const MONTH_MS: u64 = 30 * 24 * 3_600_000;

/// A journal as it really is.
struct File {
    base: CheckpointId,
    len: u64,
    /// The moments that a checkpoint holds.
    folded: u64,
}

struct FileHistory<'a> {
    trip: Trip<'a>,
    dice: &'a Net,
    home: State,
    source: SourceId,
    files: BTreeMap<CopyId, File>,
    /// The journal that the laptop writes.
    open: CopyId,
    folds: u64,
}

/// The target with the journals. The sectors are on the first.
fn server() -> TargetId {
    s::target(2)
}

fn is_laptop_silent(node: NodeId) -> Option<u64> {
    (node == n(LAPTOP)).then_some(SILENT_MS)
}

/// Returns the number of folds.
pub(super) fn life(dice: &Net) -> Result<u64, Failure> {
    let mut life = FileHistory::new(dice);
    if dice.roll(4) == 0 {
        return life.upgrade_after_a_removal().map(|()| life.folds);
    }
    life.work_at_home()?;
    life.swap_disks()?;
    if dice.roll(2) == 0 {
        life.back_up_aside()?;
    }
    for _ in 0..=dice.roll(3) {
        life.write();
        life.survey();
        life.try_to_remove_the_server()?;
        life.fold()?;
        life.pass_a_month()?;
    }
    match dice.roll(2) {
        0 => life.come_back_during_a_fold()?,
        _ => life.remove_the_laptop()?,
    }
    Ok(life.folds)
}

impl<'a> FileHistory<'a> {
    fn new(dice: &'a Net) -> Self {
        let mut trip = Trip::new(dice);
        let mut home = trip.found();
        let source = zone::own_source(LAPTOP);
        let continuous = Source { continuous: true, ..home.sources[&source].clone() };
        trip.say(&mut home, NAS, Command::PutSource { source: continuous });
        trip.say(&mut home, NAS, s::add_target(2, None));
        trip.say(&mut home, NAS, Command::Reach { targets: vec![s::target(1), server()] });
        let base = trip.back_up(&mut home, LAPTOP);
        let mut life = Self { trip, dice, home, source, files: BTreeMap::new(), open: CopyId::default(), folds: 0 };
        life.begin_journal(base);
        life
    }

    fn say(&mut self, by: u64, command: Command) {
        self.trip.say(&mut self.home, by, command);
    }

    fn begin_journal(&mut self, base: CheckpointId) {
        self.open = CopyId(self.trip.fresh());
        self.files.insert(self.open, File { base, len: 0, folded: 0 });
    }

    fn write(&mut self) {
        self.files.get_mut(&self.open).unwrap().len += 1 + self.dice.roll(9);
    }

    /// The journals, as a reader sees them.
    fn read(&self) -> JournalRecords {
        let journal = |(id, file): (&CopyId, &File)| {
            let len = file.len.min(self.home.counted_len(*id, n(LAPTOP)));
            let run = RunRecord { source: self.source, base: file.base, waits: len > file.folded };
            (
                *id,
                JournalRecord {
                    node: n(LAPTOP),
                    len,
                    on: [server()].into(),
                    runs: [run].into(),
                    ..JournalRecord::default()
                },
            )
        };
        self.files.iter().map(journal).collect()
    }

    fn counted(&self) -> u64 {
        self.read().values().map(|journal| journal.len).sum()
    }

    fn survey(&mut self) {
        if let Some(command) = findings(&self.home, self.read(), &self.home.targets.keys().copied().collect()) {
            self.say(NAS, command);
        }
    }

    fn work_at_home(&mut self) -> Result<(), Failure> {
        let before = self.home.revision;
        for _ in 0..2 + self.dice.roll(20) {
            self.write();
            if let Some(command) = news(&self.home, n(LAPTOP), self.read(), &|_| true) {
                self.say(LAPTOP, command);
            }
        }
        demand(self.home.revision == before + 1, "J1", "a run takes more than one entry")
    }

    fn swap_disks(&mut self) -> Result<(), Failure> {
        let mut swapped = self.home.clone();
        let base = swapped.base_chain(self.source, CheckpointKind::Incremental);
        let absent = [s::target(1)].into();
        demand(
            swapped.footing(&base, &BTreeSet::new()) == BaseAvailability::Whole,
            "J5",
            "a whole base does not count",
        )?;
        demand(swapped.footing(&base, &absent) == BaseAvailability::Away, "J5", "a base on a silent target counts")?;
        self.trip.say(&mut swapped, NAS, Command::SetSwap { target: s::target(1), swap_s: Some(1) });
        demand(
            swapped.footing(&base, &absent) == BaseAvailability::Lacking,
            "J5",
            "a run goes on after a swap of disks",
        )
    }

    /// The laptop goes on with an offline backup as its base, and the zone finds that on the target.
    fn back_up_aside(&mut self) -> Result<(), Failure> {
        let mut private = depart(&self.home, n(LAPTOP));
        let base = self.trip.back_up(&mut private, LAPTOP);
        self.begin_journal(base);
        self.trip.adopt(&mut self.home, &record(&private, &private.checkpoints[&base]))
    }

    fn try_to_remove_the_server(&mut self) -> Result<(), Failure> {
        let removal = Command::RemoveTarget { target: server(), lose: false };
        let is_kept = self.trip.offer(&mut self.home.clone(), NAS, &removal) != CommandOutcome::Done;
        demand(is_kept && self.home.left_on(server()) > 0, "J2", "a target leaves with the only copy of a journal")
    }

    /// Begins a fold, and takes the last moment.
    fn begin_fold(&mut self) -> Result<CheckpointId, Failure> {
        let sources = Vec::from_iter(self.home.orphans(&is_laptop_silent));
        demand(sources == [self.source], "J4", "nobody folds the journal of a silent device")?;
        let checkpoint = CheckpointId(self.trip.fresh());
        self.say(NAS, Command::Journals { change: JournalChange::Fold { checkpoint, sources } });
        let layer = self.trip.layer(&mut self.home, NAS, (checkpoint, self.source, false), BTreeSet::new());
        let file = &self.files[&self.open];
        let end = RunEnd { base: file.base, rank: 0, next: file.len as u32 };
        let change =
            JournalChange::Take { checkpoint, source: self.source, end, layer, at_ms: self.trip.tick, log: None };
        self.say(NAS, Command::Journals { change });
        self.trip.finish_task(&mut self.home, NAS, checkpoint, self.source);
        Ok(checkpoint)
    }

    fn newest_base(&self) -> Option<CheckpointId> {
        let task = self.home.newest()?.tasks.iter().find(|task| task.source == self.source)?;
        task.base.as_ref().filter(|base| base.node == n(LAPTOP)).map(|base| base.id)
    }

    fn fold(&mut self) -> Result<(), Failure> {
        let checkpoint = self.begin_fold()?;
        self.trip.store(&mut self.home, NAS, checkpoint);
        self.files.values_mut().for_each(|file| file.folded = file.len);
        self.folds += 1;
        self.survey();
        demand(self.newest_base() == Some(checkpoint), "J4", "the newest checkpoint lacks the folded moment")?;
        demand(self.home.orphans(&is_laptop_silent).is_empty(), "J4", "a journal is folded again")
    }

    /// The rules keep as little as they may. In half of the cases a person forgets the rest too.
    fn pass_a_month(&mut self) -> Result<(), Failure> {
        for _ in 0..2 {
            self.home.zone.as_mut().unwrap().credit_ms += MONTH_MS;
            let newest = self.trip.back_up(&mut self.home, NAS);
            let kept = if self.dice.roll(2) == 0 { self.home.for_moments() } else { BTreeSet::new() };
            for c in self.home.checkpoints.values_mut().filter(|c| c.id != newest && !kept.contains(&c.id)) {
                c.forgotten = Some(Forgotten { at_ms: 0, credit_ms: 0, now: false });
            }
        }
        let base = self.files[&self.open].base;
        let is_kept = self.home.bases(self.source).iter().any(|found| found.2.id == base);
        demand(is_kept, "J2", "the backup that an absent device builds on is dropped")
    }

    fn come_back_during_a_fold(&mut self) -> Result<(), Failure> {
        self.write();
        self.survey();
        let fold = self.begin_fold()?;
        let reading = self.trip.back_up(&mut self.home, LAPTOP);
        self.trip.store(&mut self.home, NAS, fold);
        demand(self.newest_base() == Some(reading), "J4", "a fold takes the place of a later reading")
    }

    /// The laptop never hears of its removal.
    fn write_after_the_removal(&mut self) -> Result<(), Failure> {
        let had: u64 = self.files.values().map(|file| file.len).sum();
        demand(self.counted() == had, "J3", "a removal loses moments from before it")?;
        self.write();
        self.begin_journal(self.files[&self.open].base);
        self.write();
        self.survey();
        demand(self.counted() == had, "J3", "moments from after a removal count")?;
        demand(!self.home.orphans(&|_| None).is_empty(), "J4", "nobody folds the journal of a removed device")
    }

    fn remove_the_laptop(&mut self) -> Result<(), Failure> {
        self.write();
        self.survey();
        self.say(NAS, Command::RemoveNode { node: n(LAPTOP) });
        self.write_after_the_removal()
    }

    /// An older release has removed the laptop, and kept no records.
    fn upgrade_after_a_removal(&mut self) -> Result<(), Failure> {
        self.write();
        self.say(NAS, Command::RemoveNode { node: n(LAPTOP) });
        // Releases before 0.4.0 recorded nothing about the journals of a removed device.
        self.home.zone.as_mut().unwrap().journals = Default::default();
        // The targets are never at hand together, and only the second one has the journal.
        for (target, found) in [(s::target(1), JournalRecords::new()), (server(), self.read())] {
            if let Some(command) = findings(&self.home, found, &[target].into()) {
                self.say(NAS, command);
            }
        }
        self.write_after_the_removal()
    }
}
