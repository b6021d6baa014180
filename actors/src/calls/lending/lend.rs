//! Lends this node's directly available targets to the other nodes. A borrower may be a stolen node, so lending must
//! not let it destroy backups.
//!
//! A borrower may read and add, and only under this zone's aliases. It never deletes or replaces a recorded copy, and
//! cannot open one under a lease that has ended. A journal is deleted for it only if this node finds that journal
//! obsolete.

use std::sync::{Arc, Weak};

use tokio::sync::Semaphore;
use zoneward_backup::copies::bucket_locks::lock_s;
use zoneward_backup::journal::tidy::is_spent;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_targets::TargetError;
use zoneward_targets::adapters::lent::{LenderCall, LenderError, LenderRequest};
use zoneward_transport::{BoxFuture, CallRefusal, CallRetry, RpcHandler};

use crate::handler::alive;
use crate::node::RunningNode;

/// The most threads that wait for targets, for calls and for probes each. A disk that hangs keeps its threads.
const THREADS_MAX: usize = 64;

/// The first byte of a body. The target's id follows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LendingPurpose {
    /// Probes the target. The response is its capabilities, or empty.
    Look = 1,
    /// The same, from this node's last probe.
    Recall = 2,
    /// A call for the target follows.
    Call = 3,
}

impl LendingPurpose {
    pub fn head(self, target: TargetId) -> Vec<u8> {
        [&[self as u8][..], &target.0].concat()
    }

    fn parse(body: &[u8]) -> Result<(Self, TargetId, &[u8]), CallRefusal> {
        let parts = body.split_first().and_then(|(first, rest)| {
            let purpose = [Self::Look, Self::Recall, Self::Call].into_iter().find(|p| *p as u8 == *first)?;
            rest.split_first_chunk().map(|(id, call)| (purpose, TargetId(*id), call))
        });
        parts.ok_or_else(|| CallRefusal::new(CallRetry::Never, "cannot read the request for a target"))
    }
}

pub(crate) struct LendHandler {
    node: Weak<RunningNode>,
    calls: Arc<Semaphore>,
    looks: Arc<Semaphore>,
}

impl LendHandler {
    pub fn new(node: &Arc<RunningNode>) -> Self {
        let places = || Arc::new(Semaphore::new(THREADS_MAX));
        Self { node: Arc::downgrade(node), calls: places(), looks: places() }
    }
}

impl RpcHandler for LendHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let places =
                if LendingPurpose::parse(&body)?.0 == LendingPurpose::Call { &self.calls } else { &self.looks };
            let place = places.clone().acquire_owned().await;
            let node = alive(&self.node)?;
            // A disk may be slow, and must not block consensus or links.
            let done = tokio::task::spawn_blocking(move || {
                let _place = place;
                answer(&node, from, &body)
            });
            done.await.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?
        })
    }
}

fn answer(node: &Arc<RunningNode>, from: NodeId, body: &[u8]) -> Result<Vec<u8>, CallRefusal> {
    let (purpose, id, call) = LendingPurpose::parse(body)?;
    let view = node.cluster.view();
    if !super::sharers(&view).contains(&from) {
        return Err(CallRefusal::new(
            CallRetry::Operator,
            "a witness or a node marked as faulty cannot use another node's targets",
        ));
    }
    let target = match purpose {
        LendingPurpose::Call => return node.lend(from, id, call),
        LendingPurpose::Look => view.targets.get(&id).and_then(|t| node.look_at(t)),
        LendingPurpose::Recall => node.reached().remove(&id),
    };
    let Some(target) = target else { return Ok(Vec::new()) };
    serde_json::to_vec(&target.capabilities()).map_err(|e| CallRefusal::new(CallRetry::Never, Text::of(&e)))
}

/// Whether a lease is over. A state that is older than the claim does not know it yet.
fn has_ended(state: &State, epoch: u64) -> bool {
    state.revision >= epoch && !state.leases.contains_key(&epoch)
}

/// The reason why a borrower may not make this call. `None` if it may.
fn forbidden(state: &State, target: TargetId, call: &LenderCall<'_>) -> Option<&'static str> {
    let is_ours = || {
        state.targets.get(&target).is_some_and(|t| t.alias == call.alias)
            || state.copies.values().any(|c| c.target == target && c.alias == call.alias)
    };
    match call.ask {
        // `target test` removes its own unfinished file.
        LenderRequest::Discard { copy } if is_ours() && !state.copies.contains_key(&copy) => None,
        LenderRequest::Remove { .. }
        | LenderRequest::Discard { .. }
        | LenderRequest::PutObject { .. }
        | LenderRequest::Guard { purge: true, .. } => {
            Some("only a node with direct access to the target can delete or replace data on it: do this on that node")
        }
        LenderRequest::Open { copy, .. } if state.copies.get(&copy).is_some_and(|c| !c.is_open()) => {
            Some("the copy is already complete")
        }
        LenderRequest::Open { epoch: Some(epoch), .. } if has_ended(state, epoch) => Some("the lease has expired"),
        LenderRequest::Reserve | LenderRequest::Protection => None,
        _ if matches!(call.ask, LenderRequest::ListZones) || !is_ours() => {
            Some("other zones on the target cannot be accessed through this node")
        }
        _ => None,
    }
}

impl RunningNode {
    /// Answers a call from a target that is open here, so a call makes one hop at most. A refusal tells the caller to
    /// look for the target elsewhere.
    pub(super) fn lend(self: &Arc<Self>, from: NodeId, id: TargetId, call: &[u8]) -> Result<Vec<u8>, CallRefusal> {
        let gone = || CallRefusal::new(CallRetry::Later, "the target is no longer available");
        let view = self.cluster.view();
        let mut target = self.reached().remove(&id).ok_or_else(gone)?;
        // The borrower enforces the limits only up to here. From here to a server the bytes would go in bursts.
        if let Some(parts) = &self.parts
            && view.targets.get(&id).is_some_and(|t| !t.is_disk())
        {
            target = parts.pace.flow().govern(target);
        }
        target.versioning().lock_for(lock_s(&view));
        let done = LenderCall::parse(call).and_then(|call| match forbidden(&view, id, &call) {
            Some(why) => Err(LenderError::Lost(why.into())),
            None if self.needs_journal(id, &call) => {
                Err(LenderError::Lost(t!("the journal has recovery points that are not in any checkpoint")))
            }
            None => self.lent.answer(&*target, from, call),
        });
        if matches!(done, Err(LenderError::Target(TargetError::Unreachable { .. }))) {
            self.doubt(id);
        }
        match done {
            Err(LenderError::Target(TargetError::Unplugged { .. })) => Err(gone()),
            done => Ok(done.unwrap_or_else(|e| e.to_answer())),
        }
    }

    /// Whether the call would delete a journal that this node does not know to be obsolete.
    fn needs_journal(self: &Arc<Self>, target: TargetId, call: &LenderCall<'_>) -> bool {
        let LenderRequest::RemoveJournal { id } = call.ask else { return false };
        match self.zone(None) {
            Ok(zone) => !is_spent(&zone, id, target),
            Err(_) => true,
        }
    }

    /// Closes the sectors of nodes that have lost their lease, so that their leftovers can be deleted.
    pub(crate) fn close_left_sectors(&self) {
        let view = self.cluster.view();
        self.lent.sweep(|epoch| has_ended(&view, epoch));
    }
}
