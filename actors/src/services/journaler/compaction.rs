//! Journals must not grow forever. This thread begins the backups that take over their changes (*compactions*), and
//! then deletes the obsolete journals.
//!
//! A source with changes is compacted each hour. It is compacted sooner if it lacks a base, or if its journal is long,
//! damaged or stranded. Journals are deleted only while the newest checkpoint is published with its copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::follow::BackupNeed;
use zoneward_backup::journal::spool::{COMPACT_LEN, JournalSpool};
use zoneward_backup::journal::tidy::{is_settled, tidy};
use zoneward_model::commands::Command;
use zoneward_model::records::{CheckpointKind, State};
use zoneward_model::sources::continuous::FOLD;
use zoneward_restore::recover::pending_items::unrestored_sources;
use zoneward_sectors::ids::{CheckpointId, CopyId, SourceId, TargetId};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{dropped, millis};

use super::TICK;
use crate::node::RunningNode;
use crate::services::StopSignal;

/// A source with changes is compacted when its last backup is this old.
const COMPACT_EVERY: Duration = Duration::from_secs(3600);
/// A compaction that could not begin is retried after this time.
const AGAIN: Duration = Duration::from_secs(60);
/// A source that needs a backup gets one after this time, unless a user has made one.
const URGENT_WAIT: Duration = Duration::from_secs(15);
/// The journals are cleaned up once more after this time, when the followers have taken the new base.
const TIDY_AGAIN: Duration = Duration::from_secs(30);

struct Compaction<'a> {
    node: &'a Arc<RunningNode>,
    spool: &'a JournalSpool,
    not_before: Instant,
    /// The start of each source's compaction, and its last read then. A source that it refuses waits another hour.
    begun: BTreeMap<SourceId, (Instant, u64)>,
    /// For each source that needs a backup: when it gets one, and the wait after that, in case it does not help.
    urgent: BTreeMap<SourceId, (Instant, Duration)>,
    /// The sources that closed journals wait for.
    waiting: BTreeSet<SourceId>,
    /// The revision and the available targets when the state was last checked for being settled.
    looked: Option<(u64, BTreeSet<TargetId>)>,
    /// The heads of the targets at the last cleanup.
    tidied: Option<BTreeMap<TargetId, Option<u64>>>,
    tidy_again: Option<Instant>,
    /// The damaged and stranded journals, and the sources that wait for a backup because of them.
    given_up: BTreeSet<CopyId>,
    exposed: BTreeSet<SourceId>,
}

pub(super) fn run(node: &Arc<RunningNode>, spool: &Arc<JournalSpool>, (): (), stop: &StopSignal) {
    let mut folding = Compaction {
        node,
        spool,
        not_before: Instant::now(),
        begun: BTreeMap::new(),
        urgent: BTreeMap::new(),
        waiting: BTreeSet::new(),
        looked: None,
        tidied: None,
        tidy_again: None,
        given_up: BTreeSet::new(),
        exposed: BTreeSet::new(),
    };
    while stop.nap(node, TICK) {
        folding.leave_damaged();
        folding.compact_stranded();
        dropped("delete journals that are no longer needed", folding.tidy());
        dropped("start compacting the journal", folding.fold());
    }
}

/// When a source was read last; 0 if never.
fn read_ms(state: &State, source: SourceId) -> u64 {
    let task = state.newest().and_then(|c| c.tasks.iter().find(|task| task.source == source));
    let Some(task) = task else { return 0 };
    match &task.base {
        Some(base) => base.read_ms,
        None => task.as_of_ms,
    }
}

impl Compaction<'_> {
    /// A record after a damaged one cannot be read. So a new journal begins, and a backup takes over the old one.
    fn leave_damaged(&mut self) {
        let state = self.node.view();
        self.given_up.retain(|id| state.journal(*id).is_some());
        let damaged = state.journals().filter(|(_, j)| j.node == self.node.id() && !j.damaged.is_empty());
        for (id, journal) in damaged {
            if self.given_up.insert(id) {
                self.spool.begin_again();
                self.exposed.extend(journal.runs.iter().map(|run| run.source));
            }
        }
    }

    /// A power cut can lose a journal from the state directory. Only a backup then moves it off a target that is being
    /// evacuated.
    fn compact_stranded(&mut self) {
        let state = self.node.view();
        let is_leaving = |id: &TargetId| state.targets.get(id).is_some_and(|target| target.leaving);
        let me = self.node.id();
        for (id, journal) in state.journals().filter(|(_, j)| j.node == me && j.on.iter().any(is_leaving)) {
            if !self.spool.records(&state, me).contains_key(&id) && self.given_up.insert(id) {
                self.exposed.extend(state.waiting_in(journal).map(|source| source.id));
            }
        }
    }

    /// Asks the targets only when a head has changed, or a target has come back.
    fn tidy(&mut self) -> Result<(), ZoneError> {
        let zone = self.node.zone(None)?;
        if self.node.journaler.sources.lock().is_empty() {
            self.spool.close();
        }
        let state = zone.state();
        let available = zone.targets().keys().copied().collect::<BTreeSet<_>>();
        let is_again = self.tidy_again.take_if(|at| *at <= Instant::now()).is_some();
        let seen = Some((state.revision, available.clone()));
        let is_new = self.looked != seen;
        self.looked = seen;
        let heads =
            Some(available.iter().map(|id| (*id, state.targets.get(id).and_then(|t| Some(t.pointer?.n)))).collect());
        let awaited = if self.spool.is_crowded() { BTreeSet::new() } else { available };
        let has_new_heads = is_new && heads != self.tidied;
        if (is_again || has_new_heads) && is_settled(state, &awaited) {
            let after_backup = state.newest().is_some_and(|c| c.started_ms > self.node.started_ms);
            let left = tidy(&zone, Some(self.spool), after_backup);
            *self.node.journaler.needed.lock() = Some(left.journals);
            self.waiting = left.sources;
            self.tidied = heads;
            let needs_second_pass = !is_again && !self.waiting.is_empty();
            self.tidy_again = if needs_second_pass { Some(Instant::now() + TIDY_AGAIN) } else { None };
        }
        Ok(())
    }

    fn due(&mut self) -> BTreeSet<SourceId> {
        let now = Instant::now();
        let state = self.node.view();
        let mut wishes = BTreeMap::new();
        // The sources that have recorded a recovery point.
        let mut recorded = Vec::new();
        for (id, (following, wish)) in self.node.journaler.sources.lock().iter() {
            wishes.insert(*id, *wish);
            if following.mark.is_some() {
                recorded.push(*id);
            }
        }
        self.urgent.retain(|id, _| wishes.get(id) == Some(&BackupNeed::Backup));
        for (id, _) in wishes.iter().filter(|(_, wish)| **wish == BackupNeed::Backup) {
            let (at, _) = self.urgent.entry(*id).or_insert((now + URGENT_WAIT, URGENT_WAIT * 4));
            if state.obstacle(*id).is_some() {
                *at = (*at).max(now + URGENT_WAIT);
            }
        }
        self.begun.retain(|id, (at, before)| at.elapsed() < COMPACT_EVERY && read_ms(&state, *id) == *before);
        let is_free = |id: &SourceId| {
            let Some(source) = state.sources.get(id) else { return false };
            source.is_on(self.node.id()) && state.obstacle(*id).is_none()
        };
        let is_ripe = |id: &SourceId| {
            now_ms().abs_diff(read_ms(&state, *id)) >= millis(COMPACT_EVERY) && !self.begun.contains_key(id)
        };
        let mut due: BTreeSet<_> = self.urgent.iter().filter(|(_, (at, _))| *at <= now).map(|(id, _)| *id).collect();
        let changed = wishes.iter().filter(|(_, wish)| **wish == BackupNeed::Fold).map(|(id, _)| id);
        for id in changed.chain(&self.waiting) {
            if is_ripe(id) && is_free(id) {
                due.insert(*id);
            }
        }
        self.exposed.retain(|id| wishes.contains_key(id));
        due.extend(&self.exposed);
        // Sources share their journal, so all are compacted together.
        if !due.is_empty() || self.spool.open_len() >= COMPACT_LEN {
            due.extend(recorded);
            due.extend(&self.waiting);
        }
        if now < self.not_before {
            return BTreeSet::new();
        }
        due.retain(is_free);
        if !due.is_empty() {
            let unrestored = unrestored_sources(self.node.cluster.home(), &state);
            due.retain(|id| !unrestored.contains(id));
        }
        due
    }

    fn fold(&mut self) -> Result<(), ZoneError> {
        let node = self.node;
        let sources = Vec::from_iter(self.due());
        if sources.is_empty()
            || node.is_restrained()
            || !node.cluster.is_linked_with_majority()
            || node.zone(None)?.targets().is_empty()
        {
            return Ok(());
        }
        let now = Instant::now();
        self.not_before = now + AGAIN;
        let begun: Vec<_> = sources.iter().map(|id| (*id, (now, read_ms(&node.view(), *id)))).collect();
        for (at, wait) in self.urgent.values_mut().filter(|(at, _)| *at <= now) {
            *at = now + *wait;
            *wait = COMPACT_EVERY.min(*wait * 4);
        }
        self.spool.close();
        let is_compaction = sources.iter().all(|id| !node.view().bases(*id).is_empty());
        let checkpoint = CheckpointId::random();
        let checkpoint_kind = CheckpointKind::Incremental;
        zoneward_sources::kinds::folder::watch::expect_compaction(node.id(), &sources, checkpoint);
        if node.offer(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false })? {
            self.exposed.retain(|id| begun.iter().all(|(source, _)| source != id));
            self.begun.extend(begun);
            if is_compaction {
                node.propose(Command::SetTags { checkpoint, tags: [FOLD.to_owned()].into() })?;
            }
        }
        Ok(())
    }
}
