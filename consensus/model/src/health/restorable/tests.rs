use super::*;
use crate::commands::Command;
use crate::planning::plan::{Work, may_overtake, newest_system, plan_for};
use crate::planning::rotation::{alone, held};
use crate::records::{CheckpointKind, CopyState, Forgotten};
use crate::samples::{self as s, all_done};

const LETTERS: u8 = 1;
const FILMS: u8 = 2;
const CLOUD: u8 = 2;

/// A disk that gets each backup at once, and a slow cloud. Backup `n` is in sector `n`.
struct House {
    state: State,
    takes: TargetCapacities,
    last_id: u8,
}

impl House {
    /// Both targets have backup 1 of the letters and 2 of the films.
    fn new() -> Self {
        let mut state = s::state_after(&s::begin());
        state.targets.remove(&s::target(3));
        let mut house = Self { state, takes: TargetCapacities::default(), last_id: 100 };
        house.back_up(1, LETTERS, true);
        house.back_up(2, FILMS, true);
        house.work(|_| true);
        house
    }

    fn say(&mut self, commands: &[Command]) {
        self.state.last_time_ms += 1000;
        all_done(&mut self.state, commands);
    }

    fn back_up(&mut self, n: u8, source: u8, full: bool) {
        self.say(&s::backup(n, CheckpointKind::Incremental, source, full));
        if source == FILMS {
            self.state.copies.get_mut(&s::copy(n)).unwrap().stored_len = 1 << 30;
        }
        self.work(|work| work.target() != Some(s::target(CLOUD)));
    }

    /// Follows the plan, but sends only so many sectors of content. Returns their numbers.
    fn send(&mut self, count: usize) -> Vec<u8> {
        let mut sent = Vec::new();
        self.work(|work| match work {
            Work::Copy { sector, .. } if sector.0[15] < 100 => {
                sent.push(sector.0[15]);
                sent.len() <= count
            }
            _ => true,
        });
        sent.truncate(count);
        sent
    }

    fn work(&mut self, mut is_allowed: impl FnMut(&Work) -> bool) {
        while let Some(work) = plan_for(&self.state, &self.takes).into_iter().find(&mut is_allowed) {
            self.last_id += 1;
            let id = self.last_id;
            match work {
                Work::Copy { sector, target } => {
                    let store = Command::StoreCopy { copy: s::copy(id), stored_len: 9000, stored_id: None };
                    self.say(&[s::open_copy(id, sector.0[15], target.0[15]), store]);
                }
                Work::WriteSystem { checkpoint } => {
                    let open = s::open_sector(id, checkpoint.0[15], true, 2);
                    self.say(&[open, s::open_copy(id, id, 1), s::seal(id, id, &[])]);
                }
                Work::Publish { target } => self.publish(target),
                Work::RemoveCopy { copy, .. } => self.say(&[Command::AbandonCopy { copy }]),
                Work::FinishCheckpoint { checkpoint } => self.say(&[Command::FinishCheckpoint { checkpoint }]),
                other => panic!("{other:?}"),
            }
        }
    }

    fn publish(&mut self, target: TargetId) {
        let system = newest_system(&self.state).unwrap().clone();
        if self.state.head.as_ref().is_none_or(|head| head.sector != system.id) {
            let n = self.state.head.as_ref().map_or(1, |head| head.n + 1);
            self.say(&[s::head(n, system.id.0[15], system.checkpoint.0[15])]);
        }
        let head = self.state.head.clone().unwrap();
        let shown = self.state.shown_with(&head, target, &self.takes);
        self.say(&[Command::PublishedPointer { target, n: head.n, hash: s::digest(self.last_id), shown }]);
    }

    fn cloud(&self) -> &TargetRecord {
        &self.state.targets[&s::target(CLOUD)]
    }

    /// The checkpoints from which the cloud restores the letters and the films.
    fn restores(&self) -> Vec<u64> {
        alone(&self.state, self.cloud()).whole.iter().map(|(c, _)| c.seq).collect()
    }

    fn forget(&mut self, n: u8, now: bool) {
        self.state.policy.grace_s = 0;
        self.state.checkpoints.get_mut(&s::checkpoint(n)).unwrap().forgotten =
            Some(Forgotten { at_ms: 0, credit_ms: 0, now });
    }
}

/// The cloud lacks the films of backups 3 and 4, and the letters of backup 5.
fn with_backlog() -> House {
    let mut house = House::new();
    house.back_up(3, FILMS, false);
    house.back_up(4, FILMS, false);
    house.back_up(5, LETTERS, false);
    house
}

#[test]
fn letters_and_their_head_overtake_even_more_important_films() {
    let mut house = with_backlog();
    house.state.sources.get_mut(&s::source(FILMS)).unwrap().priority = 40;
    house.send(0);
    assert_eq!(house.restores(), [2, 2], "a head that brings nothing is not sent");
    for (sector, restored) in [(5, [5, 2]), (3, [5, 3]), (4, [5, 5])] {
        assert_eq!(house.send(1), [sector]);
        assert_eq!(house.restores(), restored);
    }
    assert_eq!(house.cloud().shown(), Some(&RestorableBackups { seq: 5, ..RestorableBackups::default() }));
}

#[test]
fn an_older_head_without_a_record_claims_no_backup() {
    for missed in 2..=6 {
        let mut house = House::new();
        // Releases before 0.5.0 recorded nothing.
        house.state.targets.get_mut(&s::target(CLOUD)).unwrap().shown = None;
        for n in 3..3 + missed {
            house.back_up(n, FILMS, false);
        }
        assert!(house.restores().is_empty() && house.state.is_head_unknown(house.cloud()), "{missed}");
        house.send(usize::from(missed));
        assert_eq!(house.restores(), [2 + u64::from(missed); 2]);
    }
}

#[test]
fn no_head_comes_that_would_restore_less() {
    let mut house = with_backlog();
    house.forget(2, true);
    house.back_up(6, LETTERS, false);
    assert_eq!(house.send(2), [5, 6]);
    assert_eq!(house.cloud().shown().unwrap().seq, 2, "only that head still leads to whole films");
    house.send(1);
    assert_eq!(house.restores(), [6, 3]);
}

#[test]
fn rules_keep_the_older_backup_unless_the_target_is_full() {
    for is_full in [false, true] {
        let mut house = with_backlog();
        house.send(1);
        if is_full {
            house.takes.at_most(s::target(CLOUD), 1 << 20);
            house.send(0);
        }
        assert_eq!(house.restores(), [5, 2]);
        assert_eq!(held(&house.state).contains(&s::checkpoint(2)), !is_full);
        house.forget(2, false);
        house.back_up(6, LETTERS, false);
        assert_eq!(house.state.checkpoints.contains_key(&s::checkpoint(2)), !is_full);
    }
}

#[test]
fn letters_wait_for_the_chunks_that_they_share_with_films() {
    let mut house = with_backlog();
    house.state.layers.get_mut(&s::layer(5)).unwrap().refs = Some([s::sector(4)].into());
    assert_eq!(house.send(2), [4, 5]);
    assert_eq!(house.restores(), [5, 2]);
}

#[test]
fn the_newest_backup_goes_before_history_unless_an_older_one_is_begun() {
    let mut house = House::new();
    for n in 3..=5 {
        house.back_up(n, FILMS, true);
    }
    house.say(&[s::open_copy(99, 4, CLOUD)]);
    let to_cloud = |n| Work::Copy { sector: s::sector(n), target: s::target(CLOUD) };
    assert_eq!(plan_for(&house.state, &house.takes), [4, 5, 3].map(to_cloud));
}

#[test]
fn a_head_waits_for_the_repair_of_a_sector_that_is_newer_than_the_present_head() {
    let mut house = House::new();
    house.back_up(3, LETTERS, false);
    house.work(|work| matches!(work, Work::Copy { .. }));
    let publish = Work::Publish { target: s::target(CLOUD) };
    assert!(plan_for(&house.state, &house.takes).contains(&publish));
    let copy = house.state.copies.of(s::sector(3)).find(|c| c.target == s::target(CLOUD)).unwrap().id;
    house.say(&[Command::MarkCopy { copy, state: CopyState::Lost }]);
    assert!(!plan_for(&house.state, &house.takes).contains(&publish));
    assert_eq!(house.send(1), [3]);
    assert_eq!(house.restores(), [3, 3]);
}

#[test]
fn a_lost_copy_is_no_backlog() {
    let mut house = House::new();
    let copy = house.state.copies.of(s::sector(2)).find(|c| c.target == s::target(CLOUD)).unwrap().id;
    house.say(&[Command::MarkCopy { copy, state: CopyState::Lost }]);
    let newest = house.state.newest().unwrap();
    assert!(RestorableBackups::of(&house.state, s::target(CLOUD), newest, &house.takes).behind.is_empty());
}

#[test]
fn only_short_sectors_and_system_data_go_beside_a_running_copy() {
    let state = with_backlog().state;
    let system = newest_system(&state).unwrap().id.0[15];
    let copy = |n: &u8| Work::Copy { sector: s::sector(*n), target: s::target(CLOUD) };
    let goes = |n, running: &[u8]| may_overtake(&state, &copy(&n), &Vec::from_iter(running.iter().map(copy)));
    assert!(goes(5, &[3]) && goes(system, &[3, 4, 5]));
    assert!(!goes(4, &[3]) && !goes(1, &[3, 5]) && !goes(5, &[3, system]));
}

#[test]
fn films_that_get_a_further_copy_only_now_hold_back_no_head() {
    let mut house = House::new();
    house.back_up(3, FILMS, true);
    house.state.sectors.get_mut(&s::sector(3)).unwrap().copies_wanted = 1;
    house.send(0);
    house.say(&[Command::RaiseCopies { sectors: vec![s::sector(3)], copies: 2 }]);
    house.back_up(4, LETTERS, false);
    house.send(1);
    assert_eq!(house.restores(), [4, 2]);
}

#[test]
fn letters_still_go_ahead_after_a_recovery() {
    let mut house = with_backlog();
    house.send(1);
    house.state.zone.as_mut().unwrap().generation = 1;
    house.state.targets.get_mut(&s::target(CLOUD)).unwrap().pointer = None;
    house.back_up(6, LETTERS, false);
    house.send(1);
    assert_eq!(house.restores(), [6, 2]);
}
