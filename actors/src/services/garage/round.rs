//! Garage's own "healthy" counts servers, not data. A *round* verifies that this node has its copy of every object.
//!
//! First all engines send each other the records that one of them lacks. Then this node looks for each block that its
//! records name, and waits until the engine has fetched those that are missing. A round is abandoned if the layout or
//! the set of reachable engines changes, because its result would no longer count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::json;
use tracing::{info, warn};
use zoneward_model::commands::Command;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::bucket_store::StoreChange;
use zoneward_sectors::ids::Digest;
use zoneward_zone::util::clock::{now_ms, steady_ms};
use zoneward_zone::util::log::{again, chain};

use super::pace::{TICK, pause};
use super::supervisor::settings_of;
use super::{ClusterView, CopyCheck, EngineRun};
use crate::node::RunningNode;
use crate::services::garage::engine::GarageError;
use crate::services::garage::engine::admin::EngineWorker;
use crate::services::garage::engine::blocks::{GarageBlocks, MissingBlocks};

type Result<T> = std::result::Result<T, GarageError>;

/// The tables in which an object is recorded.
const TABLES: [&str; 3] = ["object", "version", "block_ref"];
/// The pauses after a failed round: doubled up to the second.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));
/// The last copy of a new block may be in flight for this long.
const ON_ITS_WAY: Duration = Duration::from_secs(3);
/// The longest pause between two requests to fetch blocks that do not come.
const FETCH_AGAIN: Duration = Duration::from_secs(6 * 3600);
/// The longest pause between two polls of a long step.
const LOOK_AGAIN: Duration = Duration::from_secs(30);
/// The most missing blocks whose objects are looked up at a time, and the most objects that are named.
const NAMED_MAX: usize = 32;

/// Makes a round whenever the last one no longer counts, an engine has come back, or a day has passed.
pub(super) fn keep_checking(node: &std::sync::Arc<RunningNode>, run: &EngineRun) {
    let mut pause = RETRY.0;
    let mut not_before = Instant::now();
    let mut passed = None::<(BTreeSet<Digest>, u64)>;
    while !run.has_ended.load(Ordering::SeqCst) {
        std::thread::sleep(TICK / 2);
        let Some(round) = Round::of(node, run) else { continue };
        if Instant::now() < not_before {
            continue;
        }
        let check = node.store.report().and_then(|report| report.check);
        let counts = check.is_some_and(|c| c.layout == round.cluster.layout && c.turn >= round.due);
        if counts && let Some((up, at_ms)) = &mut passed {
            up.retain(|id| round.cluster.up.contains(id));
            if *up == round.cluster.up && steady_ms().saturating_sub(*at_ms) < DAY_MS {
                continue;
            }
        }
        let begun_ms = now_ms();
        let at_ms = steady_ms();
        match round.make() {
            Ok(()) => {
                let check = CopyCheck { turn: round.turn, layout: round.cluster.layout, begun_ms };
                node.store.note(|report| {
                    report.check = if run.may_have_cut_blocks() { None } else { Some(check) };
                    report.round_failure = None;
                });
                info!(layout = check.layout, "this device's copy of the store is whole");
                passed = Some((round.cluster.up, at_ms));
                pause = RETRY.0;
            }
            Err(_) if round.go_on().is_err() => {}
            Err(e) => {
                let why = chain(&e);
                if again("store-round", &why).is_some() {
                    warn!(error = %why, "this device's copy of the store cannot be checked");
                }
                // A disk that cannot be read holds no copy.
                let is_own_fault = matches!(e, GarageError::Io { .. } | GarageError::Records(_));
                node.store.note(|report| {
                    if is_own_fault {
                        report.check = None;
                    }
                    report.round_failure = Some(why);
                });
                not_before = Instant::now() + pause;
                pause = RETRY.1.min(pause * 2);
            }
        }
    }
}

struct Round<'a> {
    node: &'a std::sync::Arc<RunningNode>,
    run: &'a EngineRun,
    cluster: ClusterView,
    turn: u64,
    due: u64,
    must_read: bool,
}

impl<'a> Round<'a> {
    /// `None` while the records cannot be synchronized, or the engine is about to restart.
    fn of(node: &'a std::sync::Arc<RunningNode>, run: &'a EngineRun) -> Option<Self> {
        let state = node.cluster.view();
        let cluster = node.store.cluster()?;
        let store = state.bucket_store()?;
        let engine = state.engine_on(node.id())?;
        let is_current = settings_of(node, &state, run.settings.listen).as_ref() == Some(&run.settings);
        let has_role = engine.id() == Some(run.id) && cluster.roles.contains_key(&run.id);
        let is_settled = cluster.takes_all_writes && !cluster.is_draining;
        if !is_current || !has_role || !is_settled || run.has_ended.load(Ordering::SeqCst) {
            return None;
        }
        Some(Self { node, run, cluster, turn: store.turn, due: engine.due, must_read: engine.must_read })
    }

    /// Fails if the round would no longer count.
    fn go_on(&self) -> Result<()> {
        let Some(now) = Self::of(self.node, self.run) else { return Err(GarageError::Outdated) };
        let is_same_cluster = now.cluster.layout == self.cluster.layout && now.cluster.up == self.cluster.up;
        if now.due > self.turn || !is_same_cluster {
            return Err(GarageError::Outdated);
        }
        Ok(())
    }

    /// Waits before the next poll of a step that began at `step`.
    fn wait(&self, step: Instant) -> Result<()> {
        let begun = Instant::now();
        let time = pause(step.elapsed() / 2, LOOK_AGAIN);
        while begun.elapsed() < time {
            std::thread::sleep(TICK / 2);
            self.go_on()?;
        }
        Ok(())
    }

    fn make(&self) -> Result<()> {
        self.share_records()?;
        if self.run.settings.disks.len() > 1 {
            self.spread_over_disks()?;
        }
        let fillings = self.run.fillings.load(Ordering::SeqCst);
        if self.must_read || self.run.may_have_cut_blocks() {
            self.read_all()?;
            self.run.fillings_read.store(fillings, Ordering::SeqCst);
        }
        let staying = self.run.settings.disks.iter().filter(|disk| !disk.is_leaving);
        let blocks = GarageBlocks::open(&self.run.folder.records(), staying.map(|disk| (&disk.path).into()).collect())?;
        loop {
            let MissingBlocks { named, more } = blocks.count(|| self.go_on())?;
            self.fetch(&blocks, named, more)?;
            if more == 0 {
                return self.go_on();
            }
        }
    }

    /// Waits until each engine has shown its worker `job` of each table to be `done`.
    fn await_each(
        &self,
        job: &str,
        mut done: impl FnMut(Digest, &EngineWorker, &[EngineWorker]) -> bool,
    ) -> Result<()> {
        let names = || TABLES.map(|table| format!("{table} {job}")).to_vec();
        let mut open: BTreeMap<Digest, Vec<String>> = self.cluster.up.iter().map(|id| (*id, names())).collect();
        let begun = Instant::now();
        while !open.is_empty() {
            self.wait(begun)?;
            for (engine, names) in &mut open {
                let all = self.run.admin.workers(*engine)?;
                names.retain(|name| !all.iter().any(|worker| worker.name == *name && done(*engine, worker, &all)));
            }
            open.retain(|_, names| !names.is_empty());
        }
        Ok(())
    }

    /// An engine only sends records, and never asks for any. So all must do it.
    fn share_records(&self) -> Result<()> {
        // It compares trees of hashes, which follow the records.
        self.await_each("Merkle", |_, worker, _| worker.is("idle") || worker.queue_length == Some(0))?;
        for engine in &self.cluster.up {
            self.run.admin.repair(*engine, json!("tables"))?;
        }
        let mut began = BTreeSet::new();
        let mut always_busy = BTreeMap::new();
        self.await_each("sync", |engine, worker, all| {
            if !worker.is("idle") {
                began.insert((engine, worker.id));
            }
            // Workers take turns. Until each has ended a turn, this one may not have received the request.
            let busy: BTreeSet<u64> = all.iter().filter(|other| other.is("busy")).map(|other| other.id).collect();
            let in_turn = always_busy.entry(engine).or_insert_with(|| busy.clone());
            in_turn.retain(|id| busy.contains(id));
            worker.is("idle") && (began.contains(&(engine, worker.id)) || in_turn.is_empty())
        })
    }

    /// Empties the disks that are leaving, and gives a new one its share.
    fn spread_over_disks(&self) -> Result<()> {
        let admin = &self.run.admin;
        let id = self.run.id;
        let last = || {
            Ok::<_, GarageError>(
                admin.workers(id)?.into_iter().filter(|w| w.name.contains("rebalance")).max_by_key(|w| w.id),
            )
        };
        // Once is enough for one set of disks, and the engine starts again for another.
        if last()?.is_none() {
            admin.repair(id, json!("rebalance"))?;
        }
        let begun = Instant::now();
        loop {
            if let Some(worker) = last()?
                && worker.is("done")
            {
                return Ok(());
            }
            self.wait(begun)?;
        }
    }

    /// Runs Garage's scrub. It compares each block with its hash, and sets aside one that differs.
    fn read_all(&self) -> Result<()> {
        let admin = &self.run.admin;
        let id = self.run.id;
        // One that is under way has passed some blocks already.
        admin.repair(id, json!({"scrub": "cancel"}))?;
        let before = admin.variable(id, "scrub-last-completed")?;
        admin.repair(id, json!({"scrub": "start"}))?;
        let begun = Instant::now();
        while admin.variable(id, "scrub-last-completed")? == before {
            self.wait(begun)?;
        }
        if self.must_read {
            self.node.request(Command::Store { change: StoreChange::Read { turn: self.turn } })?;
        }
        Ok(())
    }

    /// Waits until no object lacks one of these blocks. `more` are missing besides.
    fn fetch(&self, blocks: &GarageBlocks, mut missing: BTreeSet<Digest>, more: u64) -> Result<()> {
        let admin = &self.run.admin;
        let id = self.run.id;
        let begun = Instant::now();
        let mut timeouts = ON_ITS_WAY;
        // Progress is measured from this time and this number of missing blocks.
        let mut marked_at = begun;
        let mut marked_len = None;
        loop {
            let mut failure = None;
            missing.retain(|block| match blocks.lacks(*block) {
                Ok(lacks) => lacks,
                Err(e) => {
                    failure = Some(e);
                    true
                }
            });
            if let Some(e) = failure {
                return Err(e);
            }
            let unfetched = self.sift(&mut missing)?;
            let is_incomplete = !missing.is_empty() && begun.elapsed() >= ON_ITS_WAY;
            self.node.store.note(|report| {
                if is_incomplete {
                    report.check = None;
                    report.missing_blocks = missing.len() as u64 + more;
                } else {
                    report.missing_blocks = 0;
                }
                report.unfetched = unfetched;
                report.round_failure = None;
            });
            if missing.is_empty() {
                return Ok(());
            }
            let is_stuck = *marked_len.get_or_insert(missing.len()) == missing.len();
            if marked_at.elapsed() >= timeouts {
                if is_stuck {
                    // Garage's own pace leaves the disk idle for two thirds of the time.
                    admin.set_variable(id, "resync-worker-count", "4")?;
                    admin.set_variable(id, "resync-tranquility", "0")?;
                    admin.repair(id, json!("blocks"))?;
                    admin.retry_blocks(id)?;
                    timeouts = FETCH_AGAIN.min(timeouts * 4);
                }
                marked_at = Instant::now();
                marked_len = Some(missing.len());
            }
            self.wait(begun)?;
        }
    }

    /// Drops blocks that only an unfinished upload needs. Returns objects whose blocks the engine has failed to fetch.
    fn sift(&self, missing: &mut BTreeSet<Digest>) -> Result<BTreeSet<String>> {
        let admin = &self.run.admin;
        let id = self.run.id;
        let state = self.node.cluster.view();
        let failed = if missing.is_empty() { BTreeSet::new() } else { admin.failed_blocks(id)? };
        let is_doubted = |block: &&Digest| missing.len() <= NAMED_MAX || failed.contains(block);
        let doubted: Vec<Digest> = missing.iter().filter(is_doubted).take(NAMED_MAX).copied().collect();
        let mut named = BTreeSet::new();
        for block in doubted {
            let objects = admin.objects_of(id, block, NAMED_MAX)?;
            if objects.is_empty() {
                missing.remove(&block);
            }
            if !failed.contains(&block) {
                continue;
            }
            for (bucket, key) in objects {
                let mut buckets = state.bucket_store().into_iter().flat_map(|store| &store.buckets);
                if let Some((name, _)) = buckets.find(|(_, id)| **id == Some(bucket)) {
                    named.insert(format!("{name}/{key}"));
                }
            }
        }
        Ok(named.into_iter().take(NAMED_MAX).collect())
    }
}
