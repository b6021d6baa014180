//! Keeps all work of a node going for as long as the daemon runs, and stops it in order.
//!
//! The supervisor makes an actor for each [role](crate::roles) and each [service](crate::services). It wakes them when
//! the state changes or the clock ticks, and restarts those that have ended. It also stops a step whose lease is lost,
//! because another node may be doing that work by now.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use actix::prelude::*;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tracing::{error, info};
use zoneward_model::planning::plan::Work;
use zoneward_zone::util::log;

use crate::health_board::WorkerBackoff;
use crate::node::RunningNode;
use crate::roles;
use crate::services::{self, Service, StopSignal, TICK};
use crate::worker::{self, Wake, Worker, WorkerJob};

/// The shorter tick of a leader while other nodes hold leases, which it ends when they stop responding.
const LEADER_TICK: Duration = Duration::from_millis(100);

/// Dropping it stops all work of the node.
pub struct Supervisor {
    pub node: Arc<RunningNode>,
    added: UnboundedSender<WorkerJob>,
    thread: Option<JoinHandle<()>>,
}

/// An added service. Dropping it stops the service and waits for it, while the node still works.
#[must_use]
pub struct ServiceHandle(Arc<StopSignal>);

impl Drop for ServiceHandle {
    fn drop(&mut self) {
        self.0.set();
        self.0.wait();
    }
}

impl Supervisor {
    /// Starts the actors of a node, on a thread of their own.
    pub fn start(node: Arc<RunningNode>) -> std::io::Result<Self> {
        let (added, jobs) = unbounded_channel();
        let own = node.clone();
        let run = move || System::new().block_on(supervise(own, jobs));
        Ok(Self { node, added, thread: Some(std::thread::Builder::new().name("actors".into()).spawn(run)?) })
    }

    pub fn keep(&self, service: impl Service) -> ServiceHandle {
        let stop = Arc::new(StopSignal::new(service.name()));
        // This fails only if the node has stopped.
        let _ = self.added.send(WorkerJob::Service(Arc::new(service), stop.clone()));
        ServiceHandle(stop)
    }

    pub fn stop(&mut self) {
        self.node.stop.store(true, SeqCst);
        self.node.cluster.stop_waiting();
        if let Some(parts) = &self.node.parts {
            parts.pace.open();
        }
        for step in self.node.board.running() {
            step.stop.store(true, SeqCst);
        }
        if let Some(thread) = self.thread.take() {
            join("actors", thread);
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Waits for a thread. Its panic was shown when it happened.
fn join(thread: &'static str, handle: JoinHandle<()>) {
    if handle.join().is_err() {
        error!(thread, "a thread panicked: report this");
    }
}

struct Watched {
    job: WorkerJob,
    address: Option<Addr<Worker>>,
    backoff: WorkerBackoff,
    not_before: Instant,
}

async fn supervise(node: Arc<RunningNode>, mut added: UnboundedReceiver<WorkerJob>) {
    let watched = |job| Watched { job, address: None, backoff: WorkerBackoff::default(), not_before: Instant::now() };
    let service =
        |service: Arc<dyn Service>| WorkerJob::Service(service.clone(), Arc::new(StopSignal::new(service.name())));
    let jobs = roles::ALL.into_iter().map(WorkerJob::Role).chain(services::of_every_node().map(service));
    let mut all: Vec<Watched> = jobs.map(watched).collect();
    let starting = node.clone();
    let start = std::thread::spawn(move || starting.announce_start());
    let mut applied = None;
    let doze = node.cluster.doze();
    while !node.stopping() {
        tokio::select! {
            Some(job) = added.recv() => all.push(watched(job)),
            () = doze.nap(if watches(&node) { LEADER_TICK } else { TICK }) => {}
            next = node.cluster.applied_beyond(applied) => match next {
                Some(_) => applied = next,
                None => break,
            },
        }
        // An offline backup holds no lease that would keep the node awake.
        if !node.board.running().is_empty() {
            doze.rouse();
        }
        node.board.tick();
        node.take_over_limits();
        stop_what_is_lost(&node);
        for actor in &mut all {
            actor.wake(&node);
        }
    }
    // Services outlast the cluster: a mirror's program must still be stopped on time.
    while !node.stopping() {
        tokio::time::sleep(LEADER_TICK).await;
    }
    for actor in &all {
        if let WorkerJob::Service(_, stop) = &actor.job {
            stop.set();
        }
    }
    for address in all.into_iter().filter_map(|actor| actor.address) {
        log::dropped("stop an actor", address.send(worker::End).await);
    }
    join("start", start);
}

impl Watched {
    fn wake(&mut self, node: &Arc<RunningNode>) {
        match &self.address {
            Some(address) if address.connected() => {
                // A full mailbox holds a wake-up already.
                let _ = address.try_send(Wake);
            }
            Some(_) => {
                self.address = None;
                self.not_before = Instant::now() + self.backoff.next();
                self.job.board(node).note(self.job.name(), |health| health.restarts += 1);
                error!(actor = self.job.name(), "an actor ended and is made again: report this");
            }
            None if Instant::now() >= self.not_before => {
                self.address = Some(Worker::new(self.job.clone(), node.clone()).start());
            }
            None => {}
        }
    }
}

/// Whether this node leads while others hold work.
fn watches(node: &RunningNode) -> bool {
    node.cluster.leads() && node.cluster.view().leases.values().any(|l| l.node != node.id())
}

/// Stops each step whose lease has ended, and packing for the zone while an offline backup runs.
fn stop_what_is_lost(node: &RunningNode) {
    let view = node.cluster.view();
    for step in node.board.running() {
        // Work without a lease cannot lose one.
        if step.epoch == 0 {
            continue;
        }
        // An offline backup reads the same sources, runs their commands, and removes their old snapshots.
        if matches!(step.work.first(), Some(Work::Pack { .. })) && node.makes_offline_backup() {
            step.stop.store(true, SeqCst);
        }
        // A view that is older than the claim does not have the lease yet.
        let is_lost = view.revision >= step.epoch && !view.leases.contains_key(&step.epoch);
        if is_lost && !step.stop.swap(true, SeqCst) {
            info!(lease = step.epoch, work = step.kind, "lease lost: another node may do this by now");
        }
    }
}
