//! Gives a zone the history of years within minutes, for measurements and for `chaos-tests/system/old_zone.sh`.
//!
//!     many_checkpoints HOME COUNT
//!
//! The zone must have one device, one target and one backup. Each further backup rewrites `note.txt` in one source,
//! which the real packer reads. The backup covers a fifth of the sources: the others are recorded as unchanged, without
//! a scan. There are 20 a day, and the last one is an ordinary backup.
//!
//! It differs from a zone that has lived so long in these ways: only the first and the last backup write system data,
//! no copy was audited, the chunk index knows only recent chunks, and the dates inside sectors are today's. The store
//! is replaced without care for a crash, so never use this on a zone that matters.

use std::error::Error;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_backup::copies::copy_sector::UnfinishedCopyPolicy;
use zoneward_backup::work::checkpoint::{BackupRequest, backup};
use zoneward_backup::work::{StepContext, run_one, under_lease};
use zoneward_consensus::store::{Store, StoreError};
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{CommandOutcome, apply};
use zoneward_model::planning::plan::Work;
use zoneward_model::records::time::redated;
use zoneward_model::records::{CheckpointKind, State, TaskStats};
use zoneward_model::retention::retention_policy::needed;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sources::source_path;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::{Authority, Zone};

type Done<T = ()> = Result<T, Box<dyn Error>>;

const STEP_MS: u64 = 24 * 3_600_000 / 20;
/// The sources are read in so many turns.
const TURNS: usize = 5;
/// Backups after which the working state is made small again.
const ROUND: usize = 100;

/// Applies commands in memory. Its clock moves only when time is credited.
struct InMemory {
    node: NodeId,
    state: Mutex<State>,
}

impl Authority for InMemory {
    fn view(&self) -> Arc<State> {
        Arc::new(self.state.lock().clone())
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        let mut state = self.state.lock();
        let index = state.revision + 1;
        let time_ms = state.last_time_ms + if matches!(command, Command::Credit { .. }) { STEP_MS } else { 0 };
        match apply(&mut state, index, time_ms, self.node, &command).0 {
            CommandOutcome::Refused(refusal) => Err(StoreError::Refused(refusal).into()),
            CommandOutcome::Done => Ok(Arc::new(state.clone())),
        }
    }

    fn has_workers(&self) -> bool {
        false
    }
}

fn main() -> Done {
    let args: Vec<String> = std::env::args().collect();
    let [_, home, count] = &args[..] else { return Err("usage: many_checkpoints HOME COUNT".into()) };
    let last = count.parse::<usize>()?.saturating_sub(1);
    let young = Zone::open(home.as_ref())?;
    if young.state().checkpoints.len() != 1 || young.state().nodes.len() != 1 || last == 0 {
        return Err("it needs a zone with one device and one backup, and a count above 1".into());
    }
    let node = young.node();
    let path = young.home.state();
    let old = grow(young, last)?;
    std::fs::remove_file(&path)?;
    drop(Store::seed(&path, old, node)?);

    let mut zone = Zone::open(home.as_ref())?;
    let sources = change(zone.state(), last)?;
    let kind = CheckpointKind::Incremental;
    let request =
        BackupRequest { sources, kind, dry_run: false, allow_empty: false, allow_older_home: false, threads: 1 };
    match backup(&mut zone, &request, &Arc::default(), &mut |_| {})?.settled.failed.pop() {
        Some(why) => Err(why.into()),
        None => Ok(()),
    }
}

/// The state with so many backups.
fn grow(young: Zone, count: usize) -> Done<State> {
    let mut all = redated(young.state(), now_ms().saturating_sub(count as u64 * STEP_MS));
    let memory = Arc::new(InMemory { node: young.node(), state: Mutex::new(all.clone()) });
    let mut zone = Zone::with_authority(young.home.clone(), memory.clone())?;
    drop(young);
    for number in 1..count {
        back_up(&mut zone, number)?;
        if number % ROUND == 0 || number + 1 == count {
            gather(&mut all, &mut memory.state.lock());
        }
    }
    let State { checkpoints, layers, sectors, copies, .. } = all;
    Ok(State { checkpoints, layers, sectors, copies, ..zone.state().clone() })
}

/// Copies the history to `all`. The working state keeps only the first backup, which its head names, and the last
/// turns.
fn gather(all: &mut State, working: &mut State) {
    all.checkpoints.extend(working.checkpoints.values().map(|it| (it.id, it.clone())));
    all.layers.extend(working.layers.values().map(|it| (it.id, it.clone())));
    all.sectors.extend(working.sectors.values().map(|it| (it.id, it.clone())));
    all.copies.extend(working.copies.values().map(|it| (it.id, it.clone())));
    let oldest = working.next_seq.saturating_sub(TURNS as u64);
    working.checkpoints.retain(|_, c| c.seq == 1 || c.seq >= oldest);
    let needed = needed(working, working.checkpoints.values());
    working.layers.retain(|id, _| needed.layers.contains(id));
    working.sectors.retain(|id, sector| sector.system || needed.sectors.contains(id));
    working.copies.retain(|_, copy| working.sectors.contains_key(&copy.sector));
}

/// Changes a file in one of the sources whose turn it is, and returns all of those, the changed one first.
fn change(state: &State, number: usize) -> Done<Vec<SourceId>> {
    let mut all = Vec::from_iter(state.sources.values());
    all.sort_by_key(|source| (source.path.len(), &source.path));
    let turns = all.len().clamp(1, TURNS);
    let mut some = Vec::from_iter(all.into_iter().skip(number % turns).step_by(turns));
    let changed = (number / turns).checked_rem(some.len()).ok_or("the zone has no source")?;
    some.swap(0, changed);
    std::fs::write(source_path(some[0]).join("note.txt"), format!("{number}\n"))?;
    Ok(some.iter().map(|source| source.id).collect())
}

fn back_up(zone: &mut Zone, number: usize) -> Done {
    let me = zone.state().nodes[&zone.node()].clone();
    zone.propose(Command::Credit { credit_ms: me.credit_ms + STEP_MS })?;
    let checkpoint = CheckpointId::random();
    let sources = change(zone.state(), number)?;
    let work = Vec::from_iter(sources.iter().map(|source| Work::Pack { checkpoint, source: *source }));
    let checkpoint_kind = CheckpointKind::Incremental;
    zone.propose(Command::OpenCheckpoint {
        checkpoint,
        checkpoint_kind,
        sources: sources.clone(),
        allow_empty: false,
    })?;
    let cx = StepContext {
        threads: 1,
        takes: &Default::default(),
        pack: &Arc::default(),
        copy: &Default::default(),
        tell: &mut |_| {},
        surveyed: Default::default(),
        unfinished: UnfinishedCopyPolicy::KeepIfCut,
        daemon: None,
    };
    let done = under_lease(zone, me.incarnation, &work, |zone, _| {
        for &source in &sources[1..] {
            let last = zone.state().newest().and_then(|c| c.task(source)).map(|task| task.stats.clone());
            let stats = TaskStats { new_files: 0, changed_files: 0, new_bytes: 0, ..last.unwrap_or_default() };
            let entries = zone.state().sources[&source].last_entries;
            zone.propose(Command::FinishTask {
                checkpoint,
                source,
                stats,
                warnings: Vec::new(),
                ground: None,
                entries,
            })?;
        }
        run_one(zone, &work[..1], cx)
    })?;
    if let Some(refusal) = done.unwrap_or_default().packed.refused.pop() {
        return Err(refusal.into());
    }
    zone.propose(Command::StoreCheckpoint { checkpoint })?;
    Ok(zone.propose(Command::FinishCheckpoint { checkpoint })?)
}
