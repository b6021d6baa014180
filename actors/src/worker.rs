//! Runs one role or one service as an actix actor. All actors of a node share one thread, and their work blocks.
//!
//! So a handler never blocks and never touches data. When woken, the actor asks its role for work, and starts a thread
//! for it. A service is one such thread that lasts until it is stopped. After a failure or a panic, the actor retries
//! with exponential backoff. A mailbox holds one wake-up; a second adds nothing and is dropped.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use actix::prelude::*;
use tokio::sync::oneshot;
use tracing::warn;
use zoneward_base::message::Text;
use zoneward_model::planning::plan::Work;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::failure_log;
use zoneward_zone::util::log::chain;

use crate::health_board::{HealthBoard, WorkerBackoff, WorkerHealth, panic_if_planted};
use crate::node::RunningNode;
use crate::roles::ActorRole;
use crate::services::{Service, StopSignal};

/// Something may have changed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Wake;

/// The node stops: answered when no thread of the actor runs any more.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct End;

#[derive(Clone)]
pub(crate) enum WorkerJob {
    Role(&'static ActorRole),
    Service(Arc<dyn Service>, Arc<StopSignal>),
}

impl WorkerJob {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Role(role) => role.name,
            Self::Service(service, _) => service.name(),
        }
    }

    pub fn board<'n>(&self, node: &'n RunningNode) -> &'n HealthBoard {
        if matches!(self, Self::Role(_)) { &node.actors } else { node.services() }
    }

    fn run(&self, node: &Arc<RunningNode>, work: Vec<Work>) -> Result<bool, ZoneError> {
        match self {
            Self::Role(role) => (role.run)(node, work),
            Self::Service(service, stop) => {
                if let Some(ended) = stop.during(|| service.run(node, stop)) {
                    ended?;
                }
                Ok(false)
            }
        }
    }
}

pub(crate) struct Worker {
    job: WorkerJob,
    node: Arc<RunningNode>,
    /// The steps that run, each with its target if it has one.
    running: Vec<Option<TargetId>>,
    /// Something changed while a step ran.
    woken: bool,
    backoff: WorkerBackoff,
    not_before: Instant,
    ending: Vec<oneshot::Sender<()>>,
}

/// The outcome of a thread: whether it did anything, its failure, or its panic.
type Outcome = Result<Result<bool, ZoneError>, Box<dyn Any + Send>>;

impl Worker {
    pub fn new(job: WorkerJob, node: Arc<RunningNode>) -> Self {
        let backoff = WorkerBackoff::default();
        Self { job, node, running: Vec::new(), woken: false, backoff, not_before: Instant::now(), ending: Vec::new() }
    }

    fn note(&self, change: impl FnOnce(&mut WorkerHealth)) {
        self.job.board(&self.node).note(self.job.name(), change);
    }

    fn note_state(&self) {
        let state = match self.job {
            _ if self.running.is_empty() => "idle",
            WorkerJob::Role(_) => "busy",
            WorkerJob::Service(..) => "running",
        };
        self.note(|health| health.state = state.into());
    }

    fn choose(&self) -> Option<Vec<Work>> {
        match &self.job {
            WorkerJob::Role(role) => {
                panic_if_planted(role.name);
                let busy: Vec<_> = self.running.iter().flatten().copied().collect();
                (role.choose)(&self.node.cluster.view(), &self.node, &busy)
            }
            WorkerJob::Service(_, stop) if stop.is_set() => None,
            WorkerJob::Service(..) => Some(Vec::new()),
        }
    }

    fn look(&mut self, ctx: &mut Context<Self>) {
        let width = match self.job {
            WorkerJob::Role(role) => role.width,
            WorkerJob::Service(..) => 1,
        };
        let is_full = self.running.len() >= width;
        if is_full || self.node.stopping() || Instant::now() < self.not_before {
            self.woken = is_full;
            return;
        }
        // The actor must outlive a panic of its role: a new one would not know of the threads that still run.
        let work = match catch_unwind(AssertUnwindSafe(|| self.choose())) {
            Ok(Some(work)) => work,
            Ok(None) => return self.note_state(),
            Err(panic) => return self.panicked(&*panic),
        };
        let target = work.first().and_then(Work::target);
        let job = self.job.clone();
        let node = self.node.clone();
        let (tell, reported) = oneshot::channel::<Outcome>();
        // If the actor is gone, nobody waits for the outcome.
        let run = move || drop(tell.send(catch_unwind(AssertUnwindSafe(|| job.run(&node, work)))));
        if let Err(e) = std::thread::Builder::new().name(self.job.name().into()).spawn(run) {
            warn!(work = self.job.name(), error = %e, "no thread could be started");
            return self.failed(t!("could not start a thread: {e}"));
        }
        self.running.push(target);
        self.note_state();
        let begun = Instant::now();
        ctx.spawn(reported.into_actor(self).map(move |outcome, me, ctx| {
            // A service never succeeds. A long run shows that its failures are not consecutive.
            if matches!(me.job, WorkerJob::Service(..)) && begun.elapsed() > WorkerBackoff::LONGEST {
                me.backoff = WorkerBackoff::default();
            }
            me.ended(target, outcome.unwrap_or_else(|_| Err(Box::new("the thread exited unexpectedly"))), ctx);
        }));
    }

    fn ended(&mut self, target: Option<TargetId>, outcome: Outcome, ctx: &mut Context<Self>) {
        if let Some(at) = self.running.iter().position(|other| *other == target) {
            self.running.swap_remove(at);
        }
        if self.running.is_empty() {
            for waiting in self.ending.drain(..) {
                // This fails only if the caller no longer waits.
                let _ = waiting.send(());
            }
        }
        match outcome {
            Ok(Ok(did)) => {
                self.backoff = WorkerBackoff::default();
                self.note_state();
                if did {
                    self.note(|health| health.done += 1);
                }
                if did || std::mem::take(&mut self.woken) {
                    self.look(ctx);
                }
            }
            // The lease went elsewhere, or the node stops: no fault of the step.
            Ok(Err(ZoneError::LeaseEnded | ZoneError::Interrupted)) => self.look(ctx),
            Ok(Err(e)) => {
                failure_log::failed(self.job.name(), &e);
                self.failed(chain(&e));
            }
            Err(panic) => self.panicked(&*panic),
        }
    }

    fn panicked(&mut self, panic: &(dyn Any + Send)) {
        self.failed(self.job.board(&self.node).note_panic(self.job.name(), panic));
    }

    fn failed(&mut self, text: Text) {
        let pause = self.backoff.next();
        self.not_before = Instant::now() + pause;
        self.job.board(&self.node).note_failure(self.job.name(), text, pause);
    }
}

impl Actor for Worker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1);
        self.note_state();
        if matches!(self.job, WorkerJob::Service(..)) {
            self.look(ctx);
        }
    }
}

impl Handler<Wake> for Worker {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.look(ctx);
    }
}

impl Handler<End> for Worker {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: End, _: &mut Self::Context) -> Self::Result {
        let (ended, when) = oneshot::channel();
        if !self.running.is_empty() {
            self.ending.push(ended);
        }
        // An error means that no thread ran, or that the actor is gone.
        Box::pin(async move { drop(when.await) })
    }
}
