//! Lets the audits of one target run for months and years, and looks at their dates and bytes.

use zoneward_base::message::Text;

use super::budget::{applies_to, opening_cost, sample_cost};
use super::ledger::{AuditBookmark, SpentBudget};
use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::health::safety_rating::DAY_MS;
use crate::health::stripes::StripeSet;
use crate::records::{CheckpointKind, CopyState};
use crate::samples as s;

const HOUR_MS: u64 = 3_600_000;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const DISK: &str = "file:///usb";
const BUCKET: &str = "s3://s3.example.com/bucket";
const FRIEND: &str = "zoneward://friend.example.com:7443/";

struct Made {
    at_ms: u64,
    copy: CopyId,
    bytes: u64,
    ends_reading: bool,
}

struct FileHistory {
    state: State,
    like: Copy,
    now_ms: u64,
    made: Vec<Made>,
}

impl FileHistory {
    fn new(url: &str, lens: &[u64]) -> Self {
        let mut state = State::default();
        s::all_done(&mut state, &s::begin());
        s::all_done(&mut state, &s::backup(1, CheckpointKind::Incremental, 1, true));
        let like = state.copies[&s::copy(1)].clone();
        state.copies = Default::default();
        let mut life = Self { state, like, now_ms: DAY_MS, made: Vec::new() };
        life.target().url = url.into();
        life.target().reached_by.insert(s::node());
        for len in lens {
            life.store(*len);
        }
        life
    }

    fn target(&mut self) -> &mut TargetRecord {
        self.state.targets.get_mut(&s::target(1)).unwrap()
    }

    fn pace(&self) -> AuditPace {
        pace(&self.state, &self.state.targets[&s::target(1)], self.now_ms)
    }

    fn store(&mut self, stored_len: u64) {
        let id = CopyId([self.state.copies.len() as u8; 16]);
        self.state.copies.insert(id, Copy { id, stored_len, stored_ms: self.now_ms, ..self.like.clone() });
    }

    fn say(&mut self, command: Command) -> CommandOutcome {
        let index = self.state.revision + 1;
        apply(&mut self.state, index, self.now_ms, s::node(), &command).0
    }

    /// Makes all audits that are due, one by one.
    fn audit(&mut self) {
        while let Some(&(id, depth)) = due_on(&self.state, &self.state.targets[&s::target(1)], self.now_ms).first() {
            let copy = self.state.copies[&id].clone();
            let mut spent = SpentBudget::default();
            let mut bookmark = None;
            let mut all = false;
            match depth {
                AuditDepth::Header => {}
                AuditDepth::Sample => {
                    spent.samples = sample_cost(&copy);
                    all = copy.stored_len <= SAMPLES * MIB;
                }
                AuditDepth::Full { from, to } => {
                    let segment = to.min(copy.stored_len / MIB);
                    spent.readings = opening_cost(&copy) + (segment - from) * MIB;
                    bookmark = Some(AuditBookmark { copy: id, segment, after_ms: copy.read_or_written_ms() });
                    all = segment * MIB == copy.stored_len;
                }
            }
            let mut found = AuditResult::Silent { why: Text::default() };
            if !self.target().reached_by.is_empty() {
                found = AuditResult::Whole { all };
                let counted = self.say(Command::CountAudits { target: s::target(1), spent, bookmark });
                assert_eq!(counted, CommandOutcome::Done);
            }
            assert_eq!(
                self.say(Command::Audited { results: vec![AuditedCopy { copy: id, found }] }),
                CommandOutcome::Done
            );
            self.made.push(Made { at_ms: self.now_ms, copy: id, bytes: spent.total(), ends_reading: all });
            assert!(self.made.len() < 100_000, "the audits do not end");
        }
    }

    fn pass(&mut self, steps: u64, step_ms: u64) {
        for _ in 0..steps {
            self.now_ms += step_ms;
            self.audit();
        }
    }

    /// The days on which the first copy had such an audit, counted from its writing.
    fn days(&self, is_meant: impl Fn(&Made) -> bool) -> Vec<u64> {
        let its = self.made.iter().filter(|made| made.copy == CopyId([0; 16]) && is_meant(made));
        its.map(|made| made.at_ms / DAY_MS - 1).collect()
    }

    fn worst_month(&self) -> u64 {
        let mut by_day = vec![0; (self.now_ms / DAY_MS + 31) as usize];
        for made in &self.made {
            by_day[(made.at_ms / DAY_MS) as usize] += made.bytes;
        }
        by_day.windows(31).map(|month| month.iter().sum()).max().unwrap()
    }
}

#[test]
fn the_periods_in_the_manual_are_the_real_ones() {
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/everyday/backup.md")).unwrap();
    for (row, url) in [("in your house", DISK), ("a distant server", FRIEND), ("a distant S3 bucket", BUCKET)] {
        let mut life = FileHistory::new(url, &[100 * MIB]);
        life.pass(370 * 4, 6 * HOUR_MS);
        let sampled = life.days(|_| true);
        let read = life.days(|made| made.ends_reading);
        assert_eq!(sampled.windows(2).map(|pair| pair[1] - pair[0]).max(), Some(sampled[0]));
        assert!(read.len() > 1 && read.windows(2).all(|pair| pair[1] - pair[0] == read[0]), "{read:?}");
        let line = format!("| {row} | {} days | {} days", sampled[0], read[0]);
        assert!(manual.contains(&line), "{line}");
    }
    let mut large = FileHistory::new(BUCKET, &[2 * GIB; 12]);
    large.pass(1100, DAY_MS);
    let read = large.days(|made| made.ends_reading);
    let stated = large.pace().read_every_ms.unwrap() / DAY_MS;
    assert!((read[1] - read[0]).abs_diff(stated) <= 31 && stated.abs_diff(730) <= 31, "{read:?} {stated}");
    assert!(manual.contains("about two years"));
}

#[test]
fn a_disk_is_audited_right_after_a_backup_and_once_a_week_when_backups_end() {
    let mut life = FileHistory::new(DISK, &[GIB]);
    let mut backups = BTreeSet::new();
    for night in 0..38 {
        // Backups do not keep their hour.
        life.pass([25, 24, 20][night % 3], HOUR_MS);
        life.now_ms += HOUR_MS;
        life.store([MIB, GIB][night % 2]);
        life.audit();
        backups.insert(life.now_ms);
    }
    let woken = BTreeSet::from_iter(life.made.drain(..).map(|made| made.at_ms));
    assert!(woken.len() == 5 && woken.is_subset(&backups), "{woken:?}");
    life.pass(35 * 24, HOUR_MS);
    assert_eq!(BTreeSet::from_iter(life.made.iter().map(|made| made.at_ms)).len(), 5);
    assert!(life.now_ms - life.pace().oldest_read_ms.unwrap() <= 30 * DAY_MS);
}

#[test]
fn no_month_exceeds_the_budget_and_each_copy_is_read_and_none_is_overdue() {
    let mixed = [[10 * MIB; 20].as_slice(), &[8 * GIB], &[300 * MIB; 4]].concat();
    for (url, lens, set) in
        [(BUCKET, &mixed[..], None), (FRIEND, &mixed, None), (BUCKET, &[100 * MIB; 5], Some(64 * MIB))]
    {
        let mut life = FileHistory::new(url, lens);
        life.target().terms.audit_bytes = set;
        for _ in 0..450 {
            life.pass(2, DAY_MS);
            let overdue_ms = life.pace().overdue_ms;
            assert!(life.state.copies.values().all(|c| life.now_ms - c.proved_ms() <= overdue_ms));
        }
        let budget = set.unwrap_or(GIB);
        assert!((budget * 3 / 4..=budget).contains(&life.worst_month()), "{url}: {}", life.worst_month());
        assert!(life.state.copies.values().all(|c| c.read_ms.is_some()), "{url}");
    }
}

#[test]
fn a_set_period_wins_over_the_default_budget_and_a_set_budget_over_both() {
    let pinned =
        AuditPolicy { pinned: PinnedPeriods { read: true, ..PinnedPeriods::default() }, ..AuditPolicy::default() };
    for (audits, days) in [(AuditPolicy { read_s: 25 * DAY_S, ..AuditPolicy::default() }, [25, 50]), (pinned, [30, 60])]
    {
        let mut life = FileHistory::new(FRIEND, &[8 * GIB; 3]);
        assert_eq!(life.say(Command::SetAudits { audits }), CommandOutcome::Done);
        life.pass(60, DAY_MS);
        assert_eq!(life.days(|made| made.ends_reading), days);
        assert!(life.pace().is_overruled);
        life.made.clear();
        life.target().terms.audit_bytes = Some(GIB);
        life.pass(90, DAY_MS);
        assert!(life.worst_month() <= GIB && !life.pace().is_overruled);
    }
}

#[test]
fn proofs_stay_weekly_and_a_dead_target_is_given_up_whatever_the_budget() {
    let mut life = FileHistory::new(FRIEND, &[GIB; 20]);
    life.target().terms.audit_bytes = Some(64 * MIB);
    let set = StripeSet::new(CopyId([0; 16]), 0, &[[0; 16]; 64]);
    assert_eq!(life.say(Command::SetStripes { sets: vec![set] }), CommandOutcome::Done);
    life.pass(28, DAY_MS);
    assert_eq!(life.days(|made| made.bytes == 0), [7, 14, 21, 28]);
    life.target().reached_by.clear();
    life.pass(18, DAY_MS / 2);
    assert!(life.state.copies.values().all(|c| c.state == CopyState::Lost));
}

#[test]
fn bytes_that_a_wrong_clock_has_dated_ahead_count_for_one_month() {
    let mut life = FileHistory::new(BUCKET, &[GIB]);
    life.pass(1, 3000 * DAY_MS);
    life.now_ms = 2 * DAY_MS;
    life.state = crate::records::time::redated(&life.state, life.now_ms);
    assert!(life.pace().spent_bytes > Some(500 * MIB));
    life.now_ms += 31 * DAY_MS;
    assert_eq!(life.pace().spent_bytes, Some(0));
}

#[test]
fn only_distant_targets_have_a_budget_by_default() {
    let mut life = FileHistory::new(DISK, &[]);
    for (url, domain, has_budget) in [
        (DISK, Some("office"), false),
        ("sftp://ann@192.168.1.5/backup", None, false),
        ("sftp://ann@192.168.1.5/backup", Some("parents"), true),
        ("s3+http://nas.local:9000/bucket", None, false),
        ("webdav://nas/backup", None, false),
        ("rclone://drive/backup", None, true),
        ("zoneward://localhost:7443/", None, true),
        ("zoneward://100.64.1.2:7443/", None, true),
        (FRIEND, Some("site/cellar"), false),
    ] {
        life.target().url = url.into();
        life.target().domain = domain.map(str::to_owned);
        assert_eq!(applies_to(life.target()), has_budget, "{url}");
    }
}
