//! Two disks are used in turns, a server hangs, and a target is put back from an image. The planner and the rules are
//! the real ones. Only the state takes part, and no raft.
//!
//! - X1: at rest, each target that answers shows the newest head.
//! - X2: the disk at hand restores the newest backup alone, and the zone keeps the last backup of the other one.
//! - X3: that is also so after a target went back, and no copy counts that it lacks.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, CopyId, SectorId, TargetId};
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::{TargetCapacities, Work, newest_system, plan_for};
use zoneward_model::planning::rotation::{WholeBackupFinder, compare_list, held, out_of_reach};
use zoneward_model::records::{CheckpointKind, Copy, CopyState, Forgotten, State};
use zoneward_model::samples as s;

use super::{Failure, demand};
use crate::sim::Report;
use crate::sim::net::Net;

/// Sample ids have one byte, which is enough for so many.
const WEEKS: u8 = 12;
const SERVER: u8 = 3;
const STORED_LEN: u64 = 9000;
/// Plans after which a week's work counts as endless.
const PLANS_MAX: usize = 50;

/// The true content of a target.
#[derive(Clone, Default)]
struct Shelf {
    files: BTreeMap<CopyId, SectorId>,
    /// The number of its head.
    head: Option<u64>,
}

struct House<'a> {
    dice: &'a Net,
    state: State,
    shelves: BTreeMap<TargetId, Shelf>,
    absent: BTreeSet<TargetId>,
    /// The disk at hand.
    disk: u8,
    copies_wanted: u8,
    last_copy: u8,
}

pub(super) fn weeks(dice: &Net, report: &mut Report) -> Result<(), Failure> {
    let mut house = House::new(dice);
    let (mut images, mut last) = (vec![house.shelves.clone()], BTreeMap::new());
    let mut count = |fault| *report.faults.entry(fault).or_default() += 1;
    for week in 1..=WEEKS {
        if dice.roll(4) != 0 {
            house.disk = 3 - house.disk;
            count("disks swapped");
        }
        let (here, away, server) = (s::target(house.disk), s::target(3 - house.disk), s::target(SERVER));
        house.absent = [away].into();
        if house.shelves.contains_key(&server) && dice.roll(3) == 0 {
            house.absent.insert(server);
            count("target hangs");
        }
        for (id, target) in &mut house.state.targets {
            target.reached_by = (!house.absent.contains(id)).then_some(s::node()).into_iter().collect();
        }
        let goes_back = dice.roll(6) == 0;
        if goes_back {
            let which = if dice.roll(2) == 0 && house.answers(server) { server } else { here };
            house.shelves.insert(which, images[dice.roll(images.len() as u64) as usize][&which].clone());
            count("target put back");
        }
        house.look();
        let is_there = |c: &&Copy| house.shelves[&c.target].files.contains_key(&c.id);
        let believed = house.state.copies.values().filter(|c| c.is_stored()).find(|c| !is_there(c));
        demand(believed.is_none(), "X3", format!("week {week}: a copy counts that its target lacks"))?;
        house.back_up(week);
        house.come_to_rest()?;
        let head = house.state.head.as_ref().filter(|h| h.checkpoint == s::checkpoint(week)).map(|h| h.n);
        let shows = |(id, shelf): (&TargetId, &Shelf)| !house.answers(*id) || (head.is_some() && shelf.head == head);
        demand(house.shelves.iter().all(shows), "X1", format!("week {week}: a target lacks the newest head"))?;
        let invariant = if goes_back { "X3" } else { "X2" };
        demand(house.has_whole(here, s::checkpoint(week)), invariant, format!("week {week}: the disk is not whole"))?;
        last.insert(here, s::checkpoint(week));
        house.forget(s::checkpoint(week));
        let is_kept = |id: &CheckpointId| house.state.checkpoints.get(id).is_some_and(|c| c.forgotten.is_none());
        let is_held = last.get(&away).is_none_or(|id| is_kept(id) && house.has_whole(away, *id));
        demand(is_held, "X2", format!("week {week}: the last backup of the absent disk is forgotten"))?;
        images.push(house.shelves.clone());
    }
    Ok(())
}

impl<'a> House<'a> {
    fn new(dice: &'a Net) -> Self {
        let mut state = State::default();
        s::all_done(&mut state, &s::begin());
        state.targets.values_mut().for_each(|t| t.domain = None);
        state.targets.entry(s::target(SERVER)).and_modify(|t| t.url = "https://server".into());
        if dice.roll(3) == 0 {
            state.targets.remove(&s::target(SERVER));
        }
        if dice.roll(2) == 0 {
            s::all_done(
                &mut state,
                &[1, 2].map(|disk| Command::SetSwap { target: s::target(disk), swap_s: Some(600_000) }),
            );
        }
        let shelves = state.targets.keys().map(|id| (*id, Shelf::default())).collect();
        Self { dice, state, shelves, absent: [].into(), disk: 1, copies_wanted: 1 + dice.roll(3) as u8, last_copy: 0 }
    }

    fn say(&mut self, commands: &[Command]) {
        s::all_done(&mut self.state, commands);
    }

    fn answers(&self, target: TargetId) -> bool {
        self.shelves.contains_key(&target) && !self.absent.contains(&target)
    }

    fn shelf(&mut self, target: TargetId) -> &mut Shelf {
        self.shelves.entry(target).or_default()
    }

    fn has_whole(&self, target: TargetId, checkpoint: CheckpointId) -> bool {
        let layers = self.state.checkpoints[&checkpoint].tasks.iter().flat_map(|t| &t.layers);
        self.state.needed_by(layers).0.is_subset(&self.shelves[&target].files.values().copied().collect())
    }

    /// Lists each target that shows another head than it was given.
    fn look(&mut self) {
        for (target, shelf) in self.shelves.clone() {
            let given = self.state.targets[&target].pointer.filter(|p| Some(p.n) != shelf.head);
            let Some(given) = given.filter(|_| self.answers(target)) else { continue };
            let listed = compare_list(&self.state, target, &shelf.files.keys().map(|id| (*id, STORED_LEN)).collect());
            let mut all = vec![Command::Misshown { target, wrote: given.hash, what: "another head".into() }];
            all.extend(listed.missing.iter().map(|c| Command::MarkCopy { copy: c.id, state: CopyState::Lost }));
            self.say(&all);
        }
    }

    /// Opens a copy and writes its file.
    fn write(&mut self, sector: u8, target: u8) -> u8 {
        self.last_copy += 1;
        let copy = self.last_copy;
        self.say(&[s::open_copy(copy, sector, target)]);
        self.shelf(s::target(target)).files.insert(s::copy(copy), s::sector(sector));
        copy
    }

    /// Writes one layer to the disk at hand. It builds only on sectors within reach.
    fn back_up(&mut self, week: u8) {
        let (state, kind) = (&self.state, CheckpointKind::Incremental);
        let far = out_of_reach(state, &self.absent, &state.targets[&s::target(self.disk)]);
        let mut near = &state.sectors_on(|_| true) - &far;
        let base = state.base_chain(s::source(1), kind);
        let full =
            base.is_empty() || !WholeBackupFinder::new(state, near.clone()).holds(&base) || self.dice.roll(5) == 0;
        near.retain(|id| !state.sectors[id].system && self.dice.roll(2) == 0);
        let sector = s::open_sector(week, week, false, self.copies_wanted);
        self.say(&[s::open_checkpoint(week, kind, &[1]), s::open_layer(week, week, 1, full), sector]);
        let mut seal = s::seal(week, self.write(week, self.disk), &[(week, s::part(week, 0))]);
        if let Command::SealSector { refs, .. } = &mut seal {
            *refs = [(s::layer(week), near)].into();
        }
        self.say(&[seal, s::finish_task(week, 1), s::store(week)]);
    }

    fn come_to_rest(&mut self) -> Result<(), Failure> {
        for _ in 0..PLANS_MAX {
            let mut takes = TargetCapacities::default();
            takes.absent = Some(self.absent.clone());
            takes.free = self.shelves.keys().map(|id| (*id, 1 << 40)).collect();
            let before = self.state.revision;
            plan_for(&self.state, &takes).into_iter().for_each(|work| self.work(work));
            if self.state.revision == before {
                return Ok(());
            }
        }
        demand(false, "X1", "the work has no end")
    }

    fn is_available(&self, sector: SectorId) -> bool {
        self.shelves.iter().any(|(id, shelf)| self.answers(*id) && shelf.files.values().any(|s| *s == sector))
    }

    /// Does one piece of work, if its targets answer.
    fn work(&mut self, work: Work) {
        match work {
            Work::Copy { sector, target } if self.answers(target) && self.is_available(sector) => {
                let copy = s::copy(self.write(sector.0[15], target.0[15]));
                self.say(&[Command::StoreCopy { copy, stored_len: STORED_LEN, stored_id: None }]);
            }
            Work::WriteSystem { checkpoint } => {
                let (week, sector) = (checkpoint.0[15], 100 + checkpoint.0[15]);
                self.say(&[s::open_sector(sector, week, true, 3)]);
                let copy = self.write(sector, self.disk);
                self.say(&[s::seal(sector, copy, &[])]);
            }
            Work::Publish { target } if self.answers(target) => {
                let Some((sector, checkpoint)) = newest_system(&self.state).map(|s| (s.id, s.checkpoint)) else {
                    return;
                };
                let n = u64::from(checkpoint.0[15]);
                if self.state.head.as_ref().is_none_or(|h| h.sector != sector) {
                    self.say(&[s::head(n, sector.0[15], checkpoint.0[15])]);
                }
                self.shelf(target).head = Some(n);
                self.say(&[Command::PublishedPointer { target, n, hash: s::digest(n as u8), shown: None }]);
            }
            Work::RemoveCopy { target, copy } if self.answers(target) => {
                self.shelf(target).files.remove(&copy);
                self.say(&[Command::AbandonCopy { copy }]);
            }
            Work::FinishCheckpoint { checkpoint } => self.say(&[Command::FinishCheckpoint { checkpoint }]),
            _ => {}
        }
    }

    /// Forgets most of the checkpoints that no target holds.
    fn forget(&mut self, newest: CheckpointId) {
        let held = held(&self.state);
        let goes = |id: CheckpointId| id != newest && !held.contains(&id) && self.dice.roll(4) != 0;
        for c in self.state.checkpoints.values_mut().filter(|c| goes(c.id)) {
            c.forgotten = Some(Forgotten { at_ms: 0, credit_ms: 0, now: true });
        }
    }
}
