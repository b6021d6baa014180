//! Supervises this node's Garage process. It runs only while all its disks are mounted, and is restarted when its
//! settings change, when it exits, or when it stops responding. A failed start is retried with backoff.
//!
//! While the engine runs, this thread polls it and posts its report. Three more threads check the copy (`round`), apply
//! the state (`upkeep`), and connect to the other engines. A new layout is reported only once a synced copy of it
//! exists.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use zeroize::Zeroizing;
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::StoreDisk;
use zoneward_sectors::crypto::hkdf32;
use zoneward_sectors::ids::{Digest, hex};
use zoneward_sources::kinds::shared::tool::{Tool, WaitLimits};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::clock::steady_ms;
use zoneward_zone::util::log::{again, chain};

use super::pace::{PollPace, TICK};
use super::relay::GarageRelay;
use super::{ClusterView, EngineReport, EngineRun, GarageFault, SILENCE, round, upkeep};
use crate::node::RunningNode;
use crate::services::garage::engine::admin::GarageAdmin;
use crate::services::garage::engine::folder::{ADMIN_SOCKET, EngineFolder, EngineSettings};
use crate::services::garage::engine::program::GarageProgram;
use crate::services::garage::engine::{GarageError, disks};
use crate::services::{ScopeGuard, Service, StopSignal};

/// The longest pause between two full polls, and between two calls to an unreachable engine.
const AT_REST: Duration = Duration::from_secs(30);
/// The pauses after a failed start: doubled up to the second.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// After a power cut, SQLite first reads its log.
const START_S: u64 = 600;

/// Where this node serves the store.
#[derive(Clone, Copy, Debug)]
pub struct GarageAddresses {
    /// For the other engines.
    pub listen: SocketAddr,
    /// For S3.
    pub api: SocketAddr,
}

pub struct Garage(pub GarageAddresses);

impl Service for Garage {
    fn name(&self) -> &'static str {
        "garage"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let _off = ScopeGuard(|| node.store.end());
        Post { node, addresses: self.0, stop }.keep();
        Ok(())
    }
}

/// The settings that the state requires of this node's engine. `None` if it has no disk, or lacks the zone's newest
/// secret.
pub(super) fn settings_of(node: &RunningNode, state: &State, listen: SocketAddr) -> Option<EngineSettings> {
    let store = state.bucket_store()?;
    let engine = state.engine_on(node.id())?;
    let zone = state.zone.as_ref()?;
    // A removed node never gets the next secret, and so its engine is shut out too.
    let secrets = node.parts.as_ref()?.keys.secrets();
    let secret = hkdf32(&secrets.get(zone.secret_epoch)?.secret.0, &zone.id.0, &[b"zoneward/3 store"]);
    // Garage needs a disk that it may write to. A layout without the engine brings it nothing.
    let disk =
        |disk: &StoreDisk| StoreDisk { is_leaving: disk.is_leaving && engine.stays(), reserve: 0, ..disk.clone() };
    let disks = engine.disks.iter().map(disk).collect();
    Some(EngineSettings { copies: store.copies, disks, listen, secret: Zeroizing::new(hex(&secret.0)) })
}

struct Post<'a> {
    node: &'a Arc<RunningNode>,
    addresses: GarageAddresses,
    stop: &'a StopSignal,
}

impl From<GarageError> for GarageFault {
    fn from(e: GarageError) -> Self {
        Self::Other(chain(&e))
    }
}

impl Post<'_> {
    fn goes_on(&self) -> bool {
        !self.stop.is_set()
    }

    fn settings(&self) -> Option<EngineSettings> {
        settings_of(self.node, &self.node.cluster.view(), self.addresses.listen)
    }

    fn keep(&self) {
        let board = &self.node.store;
        let mut relay = None;
        let mut pause = RETRY.0;
        while self.goes_on() {
            let Some(settings) = self.settings() else {
                if self.node.cluster.view().engine_on(self.node.id()).is_none() {
                    relay = None;
                }
                board.end();
                self.stop.nap(self.node, TICK);
                continue;
            };
            let begun = Instant::now();
            let Err(fault) = self.serve(&settings, &mut relay) else { continue };
            // Garage crashes on a port that is taken, and does not name it.
            let fault = match (fault, std::net::TcpListener::bind(settings.listen).err()) {
                (GarageFault::Other(_), Some(e)) => {
                    GarageFault::Other(t!("--store-listen {} cannot be used: {e}", settings.listen))
                }
                (fault, _) => fault,
            };
            if again("store", format!("{fault:?}")).is_some() {
                warn!(error = ?fault, "the store's engine does not run");
            }
            // A disk that is mounted again is noticed at once.
            let is_cheap = matches!(fault, GarageFault::DisksMissing(_));
            pause = if is_cheap || begun.elapsed() > RETRY.1 { RETRY.0 } else { RETRY.1.min(pause * 2) };
            board.begin(EngineReport { fault: Some(fault), free: free_of(&settings), ..Default::default() }, None);
            let failed = Instant::now();
            while self.goes_on() && failed.elapsed() < pause && self.settings().as_ref() == Some(&settings) {
                self.stop.pause(TICK);
            }
        }
    }

    /// Runs the engine until it fails, or until it is to stop or to get other settings.
    fn serve(&self, settings: &EngineSettings, relay: &mut Option<GarageRelay>) -> Result<(), GarageFault> {
        require_disks(settings)?;
        let program = GarageProgram::find().map_err(GarageFault::Program)?;
        let home = self.node.cluster.home();
        let relay = match relay {
            Some(relay) => relay,
            None => relay.insert(GarageRelay::start(self.node, self.addresses.api)?),
        };
        let folder = EngineFolder::of(home)?;
        let timeouts = WaitLimits { stop: self.stop.flag.clone(), ..WaitLimits::unstoppable(START_S) };
        let id = folder.id()?;
        relay.note_address(home)?;
        let (engine, token) = folder.start(&program, settings, &timeouts)?;
        let admin = GarageAdmin::new(folder.socket(ADMIN_SOCKET), token, relay.runtime())?;
        let mut engine = engine.until(|| admin.health().is_ok()).map_err(GarageError::from)?;
        folder.sync_names()?;
        if admin.layout()?.0 == 0 && folder.has_kept_layout() {
            drop(engine);
            return Ok(folder.put_layout_back()?);
        }
        info!(engine = %format!("{:.16}", id.to_string()), "the store's engine runs");
        let fillings: u64 = if folder.has_whole_blocks() { 0 } else { 1 };
        let run = Arc::new(EngineRun {
            id,
            settings: settings.clone(),
            fillings: fillings.into(),
            fillings_read: 0.into(),
            folder,
            admin,
            has_ended: false.into(),
        });
        self.node.store.begin(EngineReport::default(), Some(run.clone()));
        let addresses = GarageAddresses { api: relay.address, ..self.addresses };
        let jobs: [&(dyn Fn() + Sync); 3] =
            [&|| round::keep_checking(self.node, &run), &|| upkeep::keep_up(self.node, &run, addresses), &|| {
                self.keep_connected(&run)
            }];
        let watched = std::thread::scope(|scope| {
            // A panic of one thread ends the others.
            let together = || ScopeGuard(|| run.has_ended.store(true, Ordering::SeqCst));
            let _all = together();
            for job in jobs {
                let all = together();
                scope.spawn(move || {
                    let _all = all;
                    job();
                });
            }
            let watched = self.watch(&run, &mut engine);
            run.has_ended.store(true, Ordering::SeqCst);
            self.node.store.begin(EngineReport::default(), None);
            // This ends the calls that the other threads wait for.
            drop(engine);
            watched
        });
        self.node.store.begin(EngineReport::default(), None);
        watched
    }

    fn watch(&self, run: &EngineRun, engine: &mut Tool) -> Result<(), GarageFault> {
        let mut layout_file = Vec::new();
        let mut last_layout = 0;
        let mut answered_ms = steady_ms();
        let mut pace = PollPace::new(AT_REST);
        let mut last_look = None;
        let mut free = BTreeMap::new();
        while self.goes_on() && !run.has_ended.load(Ordering::SeqCst) && self.settings().as_ref() == Some(&run.settings)
        {
            require_disks(&run.settings)?;
            free = self.look_at_space(run, &free)?;
            if !engine.runs().map_err(GarageError::from)? {
                return Err(GarageFault::Other(t!("the engine has exited")));
            }
            // Its errors may name objects, and would hide the cause of a later end.
            engine.take_errors().map_err(|e| GarageError::from(WorkloadError::from(e)))?;
            let is_late = u128::from(steady_ms().saturating_sub(answered_ms)) > SILENCE.as_millis();
            let seen = run.admin.pulse().and_then(|pulse| {
                let signs = (pulse, layout_file.clone(), self.node.cluster.view().bucket_store().cloned());
                let is_due = pace.is_due(signs, Instant::now());
                match last_look.take() {
                    Some(cached) if !is_due => Ok(cached),
                    _ => look(&run.admin),
                }
            });
            match seen {
                Ok(cluster) => {
                    last_look = Some(cluster.clone());
                    let is_kept = cluster.layout == 0 || run.folder.keep_layout(&mut layout_file)?;
                    // Nothing may build on a layout that a power cut could take back. So a new one is reported only at
                    // the second poll that finds it synced.
                    let is_new = self.node.store.cluster().is_some_and(|known| known.layout != cluster.layout);
                    if is_new {
                        let is_confirmed = is_kept && last_layout == cluster.layout;
                        if is_kept {
                            last_layout = cluster.layout;
                        }
                        if !is_confirmed {
                            self.stop.pause(TICK / 4);
                            continue;
                        }
                    }
                    self.node.store.note_look(|report| {
                        let may_lack_writes =
                            report.cluster.as_ref().is_some_and(|before| has_missed_writes(run, before, &cluster));
                        if is_late || may_lack_writes {
                            report.check = None;
                        }
                        report.cluster = Some(cluster);
                        report.free = free.clone();
                    });
                    answered_ms = steady_ms();
                }
                Err(e) if is_late => return Err(e.into()),
                Err(_) => {}
            }
            self.stop.pause(TICK);
        }
        Ok(())
    }

    /// Returns the free bytes of each disk. A copy no longer counts if a disk that is nearly full has taken more.
    fn look_at_space(
        &self,
        run: &EngineRun,
        before: &BTreeMap<String, u64>,
    ) -> Result<BTreeMap<String, u64>, GarageError> {
        let free = free_of(&run.settings);
        let nearly_full = || free.iter().filter(|(_, now)| **now < disks::NEARLY_FULL);
        let has_taken_more = |path: &str, free_now: u64| match before.get(path) {
            Some(free_before) => *free_before > free_now,
            None => true,
        };
        if nearly_full().any(|(path, free_now)| has_taken_more(path, *free_now)) {
            run.fillings.fetch_add(1, Ordering::SeqCst);
            self.node.store.note(|report| report.check = None);
        }
        run.folder.note_whole_blocks(nearly_full().next().is_none() && !run.may_have_cut_blocks())?;
        Ok(free)
    }

    /// Calls the engines that this one does not reach. Their nodes may have new addresses.
    fn keep_connected(&self, run: &EngineRun) {
        let mut pace = PollPace::new(AT_REST);
        while !run.has_ended.load(Ordering::SeqCst) {
            let away = self.node.store.cluster().map(|cluster| self.addresses_of(|id| !cluster.up.contains(id)));
            if let Some(away) = away
                && pace.is_due(away.clone(), Instant::now())
                && !away.is_empty()
            {
                // The next poll shows who has responded.
                let _ = run.admin.connect(&away);
            }
            std::thread::sleep(TICK);
        }
    }

    fn addresses_of(&self, is_wanted: impl Fn(&Digest) -> bool) -> Vec<(Digest, SocketAddr)> {
        let state = self.node.cluster.view();
        let members = self.node.cluster.members();
        let engines = state.bucket_store().into_iter().flat_map(|store| &store.engines);
        let wanted = engines.filter_map(|(node, e)| Some((node, e.contact.as_ref().filter(|c| is_wanted(&c.id))?)));
        let address = |node, listen: SocketAddr| {
            if !listen.ip().is_unspecified() {
                return Some(listen);
            }
            let fits = |ip: &IpAddr| listen.is_ipv6() || ip.is_ipv4();
            let ip = members.get(node)?.address.to_socket_addrs().ok()?.map(|a| a.ip().to_canonical()).find(fits)?;
            Some((ip, listen.port()).into())
        };
        wanted.filter_map(|(node, contact)| Some((contact.id, address(node, contact.listen)?))).collect()
    }
}

fn require_disks(settings: &EngineSettings) -> Result<(), GarageFault> {
    let missing: Vec<String> = settings.disks.iter().filter(|d| !disks::is_there(d)).map(|d| d.path.clone()).collect();
    if missing.is_empty() { Ok(()) } else { Err(GarageFault::DisksMissing(missing)) }
}

fn free_of(settings: &EngineSettings) -> BTreeMap<String, u64> {
    let there = settings.disks.iter().filter(|disk| disks::is_there(disk));
    there.filter_map(|disk| Some((disk.path.clone(), disks::free_bytes(Path::new(&disk.path))?))).collect()
}

fn look(admin: &GarageAdmin) -> Result<ClusterView, GarageError> {
    let (layout, roles) = admin.layout()?;
    let is_draining = admin.is_draining()?;
    let peers = admin.peers()?;
    let health = admin.health()?;
    Ok(ClusterView {
        layout,
        roles,
        is_draining,
        up: peers.iter().filter(|peer| peer.is_up).map(|peer| peer.id).collect(),
        dead: peers.iter().filter(|peer| peer.draining && !peer.is_up).count(),
        takes_all_writes: health.partitions > 0 && health.partitions_quorum == health.partitions,
        takes_some_writes: health.partitions_quorum > 0,
    })
}

/// Whether an engine is back with others that were enough to take writes without it.
fn has_missed_writes(run: &EngineRun, before: &ClusterView, now: &ClusterView) -> bool {
    let away = before.roles.keys().filter(|id| !before.up.contains(id)).count();
    run.settings.copies > 2 && away > 1 && !now.up.is_subset(&before.up)
}
