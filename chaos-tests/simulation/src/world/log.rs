//! The state that all nodes share, in place of Raft. Commands pass through the real encoding and the real `apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use zoneward_consensus::store::StoreError;
use zoneward_model::CommandOutcome;
use zoneward_model::commands::apply::apply;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::records::heads::SignatureMode;
use zoneward_model::records::{Head, State};
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;
use zoneward_targets::Target;
use zoneward_transport::identity::NodeIdentity;
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::home::StateDirError;
use zoneward_zone::state::simulated::Simulator;
use zoneward_zone::util::clock::now_ms;

use super::targets::{FaultyTarget, TargetFaults};
use crate::history::Cut;

#[derive(Default)]
pub struct SharedLog {
    inner: Mutex<Inner>,
    pub faults: Mutex<TargetFaults>,
}

#[derive(Default)]
struct Inner {
    state: Arc<State>,
    homes: BTreeMap<PathBuf, NodeId>,
    voter: Option<Arc<NodeIdentity>>,
    /// The last state of each node that is stopped or travelling.
    absent: BTreeMap<NodeId, Arc<State>>,
    cut: Option<Cut>,
    /// Where the running command was killed.
    cut_at: Option<String>,
    /// The oracle is looking. It meets no faults, and must change nothing.
    is_observed: bool,
    kinds: BTreeSet<&'static str>,
}

impl SharedLog {
    pub fn begin(&self, state: State, home: &Path, voter: Arc<NodeIdentity>) {
        let mut inner = self.inner.lock();
        inner.state = Arc::new(state);
        inner.homes = [(home.to_owned(), voter.node())].into();
        inner.voter = Some(voter);
    }

    /// Leaves each state directory to its own store.
    pub fn end(&self) {
        self.inner.lock().homes.clear();
    }

    pub fn add_home(&self, home: &Path, node: NodeId) {
        self.inner.lock().homes.insert(home.to_owned(), node);
    }

    pub fn set_absent(&self, node: NodeId, is_absent: bool) {
        let mut inner = self.inner.lock();
        let state = inner.state.clone();
        if is_absent {
            inner.absent.entry(node).or_insert(state);
        } else {
            inner.absent.remove(&node);
        }
    }

    pub fn state(&self) -> Arc<State> {
        self.inner.lock().state.clone()
    }

    pub fn view_of(&self, node: NodeId) -> Arc<State> {
        let inner = self.inner.lock();
        inner.absent.get(&node).unwrap_or(&inner.state).clone()
    }

    pub fn kinds(&self) -> BTreeSet<&'static str> {
        self.inner.lock().kinds.clone()
    }

    pub fn begin_command(&self, cut: Option<Cut>) {
        self.inner.lock().cut = cut;
        self.faults.lock().begin_command();
    }

    /// Returns where the command was killed.
    pub fn end_command(&self) -> Option<String> {
        let mut inner = self.inner.lock();
        inner.cut = None;
        inner.cut_at.take()
    }

    pub fn is_cut(&self) -> bool {
        self.inner.lock().cut_at.is_some()
    }

    pub fn set_observed(&self, is_observed: bool) {
        self.inner.lock().is_observed = is_observed;
    }

    pub fn is_observed(&self) -> bool {
        self.inner.lock().is_observed
    }

    pub fn propose(&self, node: NodeId, command: &Command) -> Result<Arc<State>, ZoneError> {
        let mut inner = self.inner.lock();
        if inner.is_observed {
            return Err(StateDirError::OnlySeen(PathBuf::new()).into());
        }
        if inner.absent.contains_key(&node) {
            return Err(CommandError::NoLeader.into());
        }
        if !inner.reaches_log(command) {
            return Err(ZoneError::Interrupted);
        }
        let time_ms = now_ms();
        let entry = CommandEntry::for_zone(&inner.state, time_ms, node, command).map_err(StoreError::from)?;
        let command = entry.command().map_err(StoreError::from)?;
        let state = Arc::make_mut(&mut inner.state);
        if let CommandOutcome::Refused(refusal) = apply(state, state.revision + 1, time_ms, node, &command).0 {
            return Err(StoreError::Refused(refusal).into());
        }
        inner.kinds.insert(command.kind());
        if inner.cut_at.is_some() { Err(ZoneError::Interrupted) } else { Ok(inner.state.clone()) }
    }
}

impl Inner {
    /// Counts a log command towards the cut. Returns whether it is logged.
    fn reaches_log(&mut self, command: &Command) -> bool {
        if self.cut_at.is_some() {
            return false;
        }
        let Some(cut) = &mut self.cut else { return true };
        // A cut at either is the same as one at the command beside it.
        if matches!(command, Command::Claim { .. } | Command::EndLease { .. }) {
            return true;
        }
        cut.at = cut.at.saturating_sub(1);
        if cut.at > 0 {
            return true;
        }
        let when = if cut.is_logged { "after" } else { "before" };
        self.cut_at = Some(format!("{when} it logs {}", command.kind()));
        cut.is_logged
    }
}

impl Simulator for SharedLog {
    fn authority(self: Arc<Self>, home: &Path) -> Option<Arc<dyn Authority>> {
        let node = *self.inner.lock().homes.get(home)?;
        Some(Arc::new(NodeAuthority { log: self, node }))
    }

    fn wrap(self: Arc<Self>, target: Arc<dyn Target>) -> Arc<dyn Target> {
        if self.is_observed() { target } else { Arc::new(FaultyTarget { log: self, inner: target }) }
    }
}

struct NodeAuthority {
    log: Arc<SharedLog>,
    node: NodeId,
}

impl Authority for NodeAuthority {
    fn view(&self) -> Arc<State> {
        self.log.view_of(self.node)
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        self.log.propose(self.node, &command)
    }

    fn has_workers(&self) -> bool {
        false
    }

    fn voters(&self) -> Option<BTreeSet<NodeId>> {
        Some([self.log.inner.lock().voter.as_ref()?.node()].into())
    }

    fn absent_nodes(&self, _: NodeId) -> BTreeSet<NodeId> {
        self.log.inner.lock().absent.keys().copied().collect()
    }

    fn cosigned(&self, nodes: &[NodeId], head: &Head) -> Vec<(NodeId, String)> {
        let voter = self.log.inner.lock().voter.clone();
        let sign = |voter: Arc<NodeIdentity>| {
            (voter.node(), STANDARD.encode(voter.sign(&SignatureMode::Full.message(&head.payload))))
        };
        voter.into_iter().filter(|voter| nodes.contains(&voter.node())).map(sign).collect()
    }
}
