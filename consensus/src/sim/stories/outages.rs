//! A zone backs up, forgets and prunes while its targets are away, slow, paused, full, swapped, damaged or dead. The
//! planner and `apply` are the real ones. There is one node and no raft, so a run has many prunes and is still cheap.
//!
//! - A6: a node that knows any of the last states accepts the present one as a snapshot.
//! - D7 ([`crate::sim::redundancy`]) holds after each step.
//! - D8: a target on which an erasure is complete has no file that held the erased data.
//! - L6: once the outages are over, every target gets the newest head. Once the old checkpoints are deleted too, no
//!   target keeps a file that only they needed.

mod erasures;
mod packer;
mod worker;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use zoneward_base::ids::{CheckpointId, ErasureId, NodeId, SectorId, SourceId, TargetId, ZoneAlias};
use zoneward_model::commands::apply::{CommandOutcome, apply};
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::commands::{Command, LEVEL};
use zoneward_model::health::audits::{AuditPolicy, AuditResult, AuditedCopy, SILENT_MAX};
use zoneward_model::membership::roster::{by_owner, keeps_history};
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{CheckpointKind, CopyState, Source, State};
use zoneward_model::samples as s;

use crate::sim::net::{FAIR, Net};
use crate::sim::redundancy::Redundancy;
use crate::sim::{Broken, Plan, Report, eyes, states, zone};

/// A broken invariant, and how it was broken.
type Failure = (&'static str, String);
type Outcome = Result<(), Failure>;

/// Each step counts as a second of the run. The zone's own clock goes faster, so that grace periods end.
const STEP_MS: u64 = 1000;
const ZONE_STEP_MS: u64 = 3_600_000;
const TARGETS_MAX: usize = 4;
/// More kept checkpoints make a run slower, and show nothing new.
const KEPT_MAX: usize = 10;
/// Steps after which a healthy zone's work counts as endless.
const SETTLE_STEPS_MAX: usize = 2000;
/// The number of steps that are printed with a failure.
const LOG_LEN: usize = 200;
/// The number of events after which A6 no longer looks at a state. Older ones are excused by the grace period.
const PAST_LEN: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Healthy,
    Away,
    /// Most attempts to upload content make no progress.
    Slow,
    /// It holds at most this many files of content. System data always fits.
    Full(usize),
    Dead,
}

struct Zone {
    dice: Arc<Net>,
    state: State,
    oracle: Redundancy,
    conditions: BTreeMap<TargetId, Condition>,
    /// A daemon picks any planned work, and knows absent targets from `Reach`. A command works through a plan in order.
    has_daemon: bool,
    /// Work that was planned, perhaps some steps ago, and is not done yet.
    queue: VecDeque<Work>,
    lease: Option<u64>,
    /// The full targets that have refused a sector since their last deletion.
    refusing: BTreeSet<TargetId>,
    rewrite: packer::RewriteProgress,
    /// For each erasure, the sectors that hold its data.
    holding_erased: BTreeMap<ErasureId, BTreeSet<SectorId>>,
    past: VecDeque<State>,
    last_id: u64,
    steps: u64,
    log: VecDeque<String>,
    report: Report,
}

pub(crate) fn run(plan: Plan) -> Report {
    let mut zone = Zone::new(plan.seed);
    let failure = zone.live(plan.minutes * 60_000 / STEP_MS).err();
    let virtual_ms = zone.steps * STEP_MS;
    let log = Vec::from(zone.log).join("\n    ");
    let broken = failure.map(|(invariant, what)| Broken {
        invariant,
        what: format!("{what}\n  the last steps:\n    {log}"),
        at_ms: virtual_ms,
    });
    zone.report.work.insert("backups confirmed on a target", zone.oracle.confirmed);
    let state = Some(states::hash(&zone.state));
    Report { seed: plan.seed, nodes: 1, state, revision: zone.state.revision, virtual_ms, broken, ..zone.report }
}

impl Zone {
    fn new(seed: u64) -> Self {
        let dice = Net::new(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15), FAIR);
        Self {
            has_daemon: dice.roll(2) == 0,
            dice,
            state: State::default(),
            oracle: Redundancy::default(),
            conditions: BTreeMap::new(),
            queue: VecDeque::new(),
            lease: None,
            refusing: BTreeSet::new(),
            rewrite: packer::RewriteProgress::default(),
            holding_erased: BTreeMap::new(),
            past: VecDeque::new(),
            last_id: 0,
            steps: 0,
            log: VecDeque::new(),
            report: Report::default(),
        }
    }

    fn live(&mut self, steps: u64) -> Outcome {
        self.create()?;
        // Most zones have a history with all its copies when the first outage comes.
        for _ in 0..self.dice.roll(5) {
            self.back_up(true);
            self.settle()?;
        }
        while self.steps < steps {
            let has_worked = self.work_once()?;
            if !has_worked || self.one_in(12) {
                self.steps += 1;
                self.check_snapshots()?;
                self.advance_erasures()?;
                self.event()?;
            }
        }
        self.recover()
    }

    /// Half of the zones are as a default installation: two targets, and two copies of everything.
    fn create(&mut self) -> Outcome {
        self.must(zone::create())?;
        self.must(s::add_node(1))?;
        self.must(s::set_owner_key(0))?;
        self.must(by_owner(&self.state, &s::owner(), s::node(), None).unwrap())?;
        self.must(Command::SetAudits { audits: AuditPolicy { silence_s: 20, ..AuditPolicy::default() } })?;
        if self.one_in(2) {
            self.must(self.state.upgrade(LEVEL))?;
        } else {
            self.must(Command::SeparateBackups {})?;
        }
        let is_default = self.one_in(2);
        let has_swapped_disks = !is_default && self.one_in(3);
        let first = self.add_target(true, None)?;
        if has_swapped_disks {
            let second = self.add_target(true, None)?;
            for target in [first, second] {
                self.must(Command::SetSwap { target, swap_s: Some(7 * 86_400) })?;
            }
            self.set_condition(second, Condition::Away);
        }
        let further = if is_default { 1 } else { self.dice.roll(2) + u64::from(!has_swapped_disks) };
        let domain = if !is_default && self.one_in(4) { Some("cellar") } else { None };
        for _ in 0..further {
            self.add_target(self.one_in(3), domain)?;
        }
        for n in 0..=self.dice.roll(3) {
            let copies = if is_default { 2 } else { 1 + self.dice.roll(3) as u8 };
            let source = Source::new(SourceId(self.fresh_id()), format!("/srv/{n}").into_bytes(), Vec::new());
            self.must(Command::PutSource { source: Source { copies: Some(copies), ..source } })?;
        }
        self.report_reach()
    }

    fn add_target(&mut self, is_disk: bool, domain: Option<&str>) -> Result<TargetId, Failure> {
        let target = TargetId(self.fresh_id());
        let name = format!("t{}", self.last_id);
        let url = if is_disk { format!("file:///{name}") } else { format!("https://{name}") };
        let domain = domain.map(str::to_owned);
        self.note(format!("{url} is added, in the domain {domain:?}"));
        self.must(Command::AddTarget { target, name, url, alias: ZoneAlias(target.0), domain, credentials: None })?;
        self.conditions.insert(target, Condition::Healthy);
        Ok(target)
    }

    fn one_in(&self, n: u64) -> bool {
        self.dice.roll(n) == 0
    }

    fn pick<T: Copy>(&self, all: &[T]) -> Option<T> {
        all.get(self.dice.roll(all.len() as u64) as usize).copied()
    }

    fn fresh_id(&mut self) -> [u8; 16] {
        self.last_id += 1;
        NodeId::from(self.last_id).0
    }

    fn note(&mut self, step: String) {
        if self.log.len() == LOG_LEN {
            self.log.pop_front();
        }
        // Without their leading zeros, ids are easier to follow.
        let step = step.replace(&"0".repeat(28), "");
        self.log.push_back(format!("{} {step}", self.steps));
    }

    fn count_fault(&mut self, fault: &'static str, target: TargetId) {
        self.note(format!("{fault}: {target}"));
        *self.report.faults.entry(fault).or_default() += 1;
    }

    fn count_work(&mut self, work: &'static str) {
        *self.report.work.entry(work).or_default() += 1;
    }

    /// Applies a command, under the current lease if there is one.
    fn propose(&mut self, command: &Command) -> CommandOutcome {
        let leased = self.lease.map(|epoch| Command::Under { epoch, command: Box::new(command.clone()) });
        let index = self.state.revision + 1;
        let now_ms = self.steps * ZONE_STEP_MS + index;
        let outcome = apply(&mut self.state, index, now_ms, s::node(), leased.as_ref().unwrap_or(command)).0;
        if outcome == CommandOutcome::Done {
            self.oracle.command(command, &self.state);
            self.count_work(eyes::kind(command));
        }
        outcome
    }

    /// Applies a command that the zone has no reason to refuse.
    fn must(&mut self, command: Command) -> Outcome {
        match self.propose(&command) {
            CommandOutcome::Done => Ok(()),
            CommandOutcome::Refused(why) => Err(("L6", format!("the zone refuses {command:?}: {why}"))),
        }
    }

    /// Applies a command of the user, which the zone may refuse. Returns true if it took effect.
    fn ask(&mut self, command: Command) -> bool {
        self.propose(&command) == CommandOutcome::Done
    }

    fn answers(&self, target: TargetId) -> bool {
        !matches!(self.conditions.get(&target), None | Some(Condition::Away | Condition::Dead))
    }

    fn absent(&self) -> BTreeSet<TargetId> {
        self.conditions.keys().copied().filter(|target| !self.answers(*target)).collect()
    }

    fn targets_where(&self, is_meant: impl Fn(Condition) -> bool) -> Vec<TargetId> {
        self.conditions.iter().filter(|(_, condition)| is_meant(**condition)).map(|(id, _)| *id).collect()
    }

    fn set_condition(&mut self, target: TargetId, condition: Condition) {
        self.conditions.insert(target, condition);
        self.refusing.remove(&target);
    }

    fn report_reach(&mut self) -> Outcome {
        let targets = self.targets_where(|condition| !matches!(condition, Condition::Away | Condition::Dead));
        let is_known = self.state.targets.values().all(|it| it.reached_by.is_empty() != targets.contains(&it.id));
        if self.has_daemon && !is_known { self.must(Command::Reach { targets }) } else { Ok(()) }
    }

    /// Checks A6.
    fn check_snapshots(&mut self) -> Outcome {
        for known in &self.past {
            if let Err(forgery) = keeps_history(known, &self.state, Some(self.state.credit_ms())) {
                return Err(("A6", format!("a node at revision {} refuses the state: {forgery}", known.revision)));
            }
        }
        self.past.truncate(PAST_LEN - 1);
        self.past.push_front(self.state.clone());
        Ok(())
    }

    /// Lets the user or a target do something.
    fn event(&mut self) -> Outcome {
        self.must(Command::Credit { credit_ms: self.steps * ZONE_STEP_MS })?;
        let living = self.targets_where(|condition| condition != Condition::Dead);
        let Some(target) = self.pick(&living) else { return Ok(()) };
        // A zone of the previous level ignores the last ones.
        match self.dice.roll(80) {
            0..16 => self.back_up(self.one_in(2)),
            16..26 => self.begin_rewrite(),
            26..30 => self.forget(),
            30..36 => self.begin_outage(target),
            36..44 => self.end_outage(target)?,
            44..48 => self.swap_disks(),
            48..50 if living.len() > 1 => self.kill(target),
            50 => self.damage(target),
            51..54 => self.check(target),
            54 => self.give_up_on_silent()?,
            55..59 => self.replace_targets()?,
            59 => self.evacuate(target),
            60 if self.one_in(3) => self.lower_a_source(target),
            61 => self.stop_a_checkpoint(),
            64..79 => self.change_a_history(),
            79 => self.replace_a_source()?,
            _ => {}
        }
        // A daemon needs a moment to notice.
        if self.one_in(4) { Ok(()) } else { self.report_reach() }
    }

    fn back_up(&mut self, is_of_all: bool) {
        let mut sources: Vec<SourceId> = self.state.sources.keys().copied().collect();
        if !is_of_all {
            sources = Vec::from_iter(self.pick(&sources));
        }
        let checkpoint = CheckpointId(self.fresh_id());
        let checkpoint_kind = CheckpointKind::Incremental;
        if self.ask(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false }) {
            self.note(format!("backup {checkpoint} begins"));
        }
        if self.state.history().filter(|checkpoint| checkpoint.forgotten.is_none()).count() > KEPT_MAX {
            self.forget();
        }
    }

    /// Begins a merge of small sectors, a prune, or a synthetic backup.
    fn begin_rewrite(&mut self) {
        let checkpoint = CheckpointId(self.fresh_id());
        let max_waste = self.pick(&[Some(99), Some(99), Some(10), Some(10), None]).flatten();
        if self.ask(Command::OpenRewrite { checkpoint, max_waste, owner: None }) {
            self.rewrite = packer::RewriteProgress::default();
            self.note(format!("rewrite {checkpoint} begins, with a waste of {max_waste:?}"));
        }
    }

    /// Forgets a checkpoint, or takes that back.
    fn forget(&mut self) {
        let all: Vec<_> = self.state.history().map(|it| (it.id, it.seq, it.forgotten.is_some())).collect();
        let Some((id, seq, is_forgotten)) = self.pick(&all) else { return };
        if is_forgotten && self.one_in(3) {
            self.ask(Command::Remember { checkpoints: vec![id] });
            self.note(format!("checkpoint {seq} is remembered"));
        } else if self.forget_as_owner(vec![id], self.one_in(2)) {
            self.note(format!("checkpoint {seq} is forgotten"));
        }
    }

    fn forget_as_owner(&mut self, checkpoints: Vec<CheckpointId>, now: bool) -> bool {
        let owner = Some(s::word(&self.state, &s::owner(), OwnerAction::Forget { checkpoints: &checkpoints, now }));
        self.ask(Command::Forget { checkpoints, now, owner })
    }

    fn stop_a_checkpoint(&mut self) {
        if let Some(checkpoint) = self.state.running().map(|running| running.id) {
            self.ask(Command::AbandonCheckpoint { checkpoint });
            self.note(format!("{checkpoint} is cancelled"));
        }
    }

    fn begin_outage(&mut self, target: TargetId) {
        match self.dice.roll(6) {
            0..3 => {
                self.set_condition(target, Condition::Away);
                self.count_fault("target away", target);
            }
            3 => {
                self.set_condition(target, Condition::Slow);
                self.count_fault("target slow", target);
            }
            4 => {
                self.set_condition(target, Condition::Full(self.content_files(target) + self.dice.roll(2) as usize));
                self.count_fault("target full", target);
            }
            _ => {
                self.ask(Command::SetTarget { target, paused: Some(true), owner_key_hash: None });
                self.count_fault("target paused", target);
            }
        }
    }

    fn end_outage(&mut self, target: TargetId) -> Outcome {
        let is_paused = self.state.targets[&target].paused;
        if is_paused {
            self.must(Command::SetTarget { target, paused: Some(false), owner_key_hash: None })?;
        }
        if is_paused || self.conditions[&target] != Condition::Healthy {
            self.set_condition(target, Condition::Healthy);
            self.note(format!("target healthy again: {target}"));
        }
        Ok(())
    }

    fn swap_disks(&mut self) {
        let mut disks = self.targets_where(|condition| condition != Condition::Dead);
        disks.retain(|id| self.state.targets[id].is_swapped());
        let [one, other] = disks[..] else { return };
        let [leaves, comes] = if self.answers(one) { [one, other] } else { [other, one] };
        self.set_condition(leaves, Condition::Away);
        self.set_condition(comes, Condition::Healthy);
        self.count_fault("disks swapped", comes);
    }

    fn kill(&mut self, target: TargetId) {
        self.set_condition(target, Condition::Dead);
        self.oracle.destroy(target);
        self.count_fault("target dead", target);
    }

    fn damage(&mut self, target: TargetId) {
        let files: Vec<_> = self.oracle.files(target).collect();
        if let Some((copy, sector)) = self.pick(&files) {
            self.oracle.damage_file(target, copy);
            self.count_fault("file lost on a target", target);
            self.note(format!("it held sector {sector}"));
        }
    }

    /// Compares the files of a target with the zone's records, as `check` does.
    fn check(&mut self, target: TargetId) {
        if !self.answers(target) {
            return;
        }
        let mut marks = Vec::new();
        for copy in self.state.copies.values().filter(|copy| copy.target == target) {
            match (copy.state, self.oracle.has_file(target, copy.id)) {
                (CopyState::Stored, false) => marks.push((copy.id, CopyState::Lost)),
                (CopyState::Lost, true) => marks.push((copy.id, CopyState::Stored)),
                _ => {}
            }
        }
        for (copy, state) in marks {
            if self.ask(Command::MarkCopy { copy, state }) {
                self.note(format!("a check of {target} marks copy {copy} as {state:?}"));
            }
        }
    }

    /// Audits count the copies on a server as lost once it has been silent for long. Its files may still be intact.
    fn give_up_on_silent(&mut self) -> Outcome {
        let mut servers = Vec::from_iter(self.absent());
        servers.retain(|id| !self.state.targets[id].is_disk());
        let Some(target) = self.pick(&servers) else { return Ok(()) };
        let stored = self.state.copies.values().filter(|copy| copy.target == target && copy.is_stored());
        let silent = |copy| AuditedCopy { copy, found: AuditResult::Silent { why: "no answer".into() } };
        let results = Vec::from_iter(stored.map(|copy| silent(copy.id)));
        for _ in 0..SILENT_MAX {
            self.steps += 1;
            self.must(Command::Audited { results: results.clone() })?;
        }
        self.count_fault("silent target counted as lost", target);
        Ok(())
    }

    fn evacuate(&mut self, target: TargetId) {
        let has_other = self
            .state
            .targets
            .values()
            .any(|other| other.id != target && !other.leaving && self.conditions[&other.id] != Condition::Dead);
        if has_other && self.ask(set_leaving(target, true)) {
            self.count_fault("target evacuated", target);
        }
    }

    /// Removes the targets that are dead or completely evacuated, and adds one if the zone has few.
    fn replace_targets(&mut self) -> Outcome {
        for (target, condition) in self.conditions.clone() {
            let is_dead = condition == Condition::Dead;
            let is_empty = self.state.targets[&target].leaving && self.state.left_on(target) == 0;
            let has_other = self.conditions.iter().any(|(id, other)| *id != target && *other != Condition::Dead);
            if (is_dead || is_empty) && has_other && self.ask(Command::RemoveTarget { target, lose: is_dead }) {
                self.conditions.remove(&target);
                self.note(format!("target removed: {target}"));
            }
        }
        let staying = self.state.targets.values().filter(|target| !target.leaving).count();
        if staying < 2 && self.conditions.len() < TARGETS_MAX {
            self.add_target(self.one_in(2), None)?;
        }
        Ok(())
    }

    /// Gives a source one copy less, or takes a target out of its choice.
    fn lower_a_source(&mut self, target: TargetId) {
        let Some(id) = self.pick(&Vec::from_iter(self.state.sources.keys().copied())) else { return };
        let mut source = self.state.sources[&id].clone();
        if self.one_in(2) {
            source.copies = source.copies.map(|copies| (copies - 1).max(1));
        } else if source.targets.is_empty() && self.conditions.len() > 2 {
            source.targets = self.conditions.keys().copied().filter(|other| *other != target).collect();
        }
        let settings = format!("source {id} gets {:?} copies on {:?}", source.copies, source.targets);
        if source != self.state.sources[&id] && self.ask(Command::PutSource { source }) {
            self.note(settings);
            self.count_work("sources lowered");
        }
    }

    /// Does planned work until none is left that can be done.
    fn settle(&mut self) -> Outcome {
        for _ in 0..SETTLE_STEPS_MAX {
            if !self.work_once()? {
                return Ok(());
            }
        }
        Err(("L6", "the work has no end".into()))
    }

    /// Ends all outages, and checks L6.
    fn recover(&mut self) -> Outcome {
        self.note("all outages end".into());
        for target in self.targets_where(|condition| condition != Condition::Dead) {
            self.end_outage(target)?;
            self.must(set_leaving(target, false))?;
            self.check(target);
        }
        // The zone refuses to remove the last target that a source has chosen.
        for mut source in Vec::from_iter(self.state.sources.values().cloned()) {
            if !source.targets.is_empty() && source.targets.iter().all(|id| !self.answers(*id)) {
                source.targets = self.conditions.keys().copied().filter(|id| self.answers(*id)).collect();
                self.must(Command::PutSource { source })?;
            }
        }
        self.replace_targets()?;
        self.report_reach()?;
        self.settle()?;
        self.back_up_everywhere()?;
        let old = self.state.history().rev().skip(1).filter(|it| it.forgotten.is_none_or(|mark| !mark.now));
        self.forget_as_owner(old.map(|it| it.id).collect(), true);
        self.note("all old checkpoints are forgotten".into());
        self.back_up_everywhere()?;
        self.advance_erasures()?;
        // A target that shares its failure domain may have an older head, and then keeps what that head needs.
        let newest_head = self.state.head.as_ref().map(|head| head.n);
        for target in self.conditions.keys().filter(|target| self.oracle.head(**target) == newest_head) {
            for (_, sector) in self.oracle.files(*target) {
                if !self.state.sectors.contains_key(&sector) {
                    return Err(("L6", format!("target {target} keeps sector {sector}, which nothing needs")));
                }
            }
        }
        Ok(())
    }

    fn back_up_everywhere(&mut self) -> Outcome {
        let before = self.state.next_seq;
        self.back_up(true);
        self.settle()?;
        let head = self.state.head.as_ref();
        let Some(head) = head.filter(|head| self.state.seq_or_zero(head.checkpoint) > before) else {
            return Err(("L6", "a healthy zone publishes no new backup".into()));
        };
        // Targets of one failure domain share one copy of the system data, and so one head.
        let has_head = |id: TargetId| self.oracle.head(id) == Some(head.n);
        for target in self.conditions.keys() {
            if !self.conditions.keys().any(|other| has_head(*other) && self.state.exclude_each_other(*target, *other)) {
                return Err(("L6", format!("the healthy target {target} does not get the newest head")));
            }
        }
        Ok(())
    }
}

fn set_leaving(target: TargetId, leaving: bool) -> Command {
    Command::EditTarget { target, name: None, url: None, domain: None, leaving: Some(leaving) }
}
