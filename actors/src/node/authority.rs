//! Makes a running node the zone's [`Authority`], so that a step reads the state and proposes commands as it does
//! without a daemon.
//!
//! In a cluster, a command can end without an answer: the leader may have committed it before it failed. So a command
//! is retried until its outcome is known. A retry may be refused just because the first try took effect. Such a refusal
//! is checked against a confirmed state, or the node could hold a lease without knowing it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::commands::idempotency::took_effect;
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::planning::gate::WorkRequest;
use zoneward_model::records::{Head, State};
use zoneward_sectors::ids::{CopyId, Digest, NodeId, SourceId};
use zoneward_sectors::keys::zone_keys::ZoneSecret;
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::follow_status::FollowStatus;
use zoneward_zone::state::authority::StoredChunk;

use crate::calls::secrets;
use crate::node::RunningNode;

/// The pause before a retry, ms. It doubles up to [`RETRY_MS_MAX`].
const RETRY_MS: u64 = 50;
const RETRY_MS_MAX: u64 = 200;

impl Authority for RunningNode {
    fn view(&self) -> Arc<State> {
        self.cluster.view()
    }

    fn offer(&self, command: Command) -> Result<bool, ZoneError> {
        match self.cluster.propose(&command).and_then(|reply| self.cluster.applied(reply.revision)) {
            Ok(_) => Ok(true),
            Err(CommandError::Refused { .. }) => Ok(false),
            Err(e) => Err(e.into()),
        }
    }

    fn confirmed_view(&self) -> Result<Arc<State>, ZoneError> {
        Ok(self.cluster.linearizable()?)
    }

    fn fetch_secret(&self, epoch: u32, check: Digest) -> Result<Option<ZoneSecret>, ZoneError> {
        secrets::fetch(self, epoch, check).map(Some)
    }

    fn voters(&self) -> Option<BTreeSet<NodeId>> {
        Some(self.cluster.electorate().0)
    }

    fn members(&self) -> Result<Option<BTreeMap<NodeId, bool>>, ZoneError> {
        let voters = self.cluster.electorate().0;
        Ok(Some(self.cluster.members().into_keys().map(|id| (id, voters.contains(&id))).collect()))
    }

    fn absent_nodes(&self, _: NodeId) -> BTreeSet<NodeId> {
        self.lagging()
    }

    fn ask_for(&self, request: WorkRequest) -> Result<(), ZoneError> {
        self.spread_request(request);
        Ok(())
    }

    fn close_journals(&self) {
        self.journaler.close();
    }

    fn give_up_journals(&self, sources: &BTreeSet<SourceId>) -> Vec<CopyId> {
        self.journaler.give_up(sources)
    }

    fn following(&self) -> Vec<FollowStatus> {
        self.followed_now()
    }

    fn sleeps(&self) -> bool {
        self.awake.habit(false) == UptimeClass::Sleeps
    }

    fn cosigned(&self, nodes: &[NodeId], head: &Head) -> Vec<(NodeId, String)> {
        crate::calls::cosign::ask(self, nodes, head)
    }

    fn find_chunks(&self, nodes: &[NodeId], fingerprints: &[Digest]) -> Vec<Vec<Option<StoredChunk>>> {
        crate::calls::chunks::ask(self, nodes, fingerprints)
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        self.propose_while(command, &|| true)
    }
}

impl RunningNode {
    /// Tries a command until its outcome is known, or until it is no longer `wanted`.
    pub(crate) fn propose_while(&self, command: Command, wanted: &dyn Fn() -> bool) -> Result<Arc<State>, ZoneError> {
        let mut wait = RETRY_MS;
        let mut may_have_counted = false;
        loop {
            match self.cluster.propose(&command).and_then(|reply| self.cluster.applied(reply.revision)) {
                Ok(state) => return Ok(state),
                Err(CommandError::Unknown) => may_have_counted = !zoneward_sectors::planted::is("RetriedBlindly"),
                Err(CommandError::NoLeader | CommandError::Busy) => {}
                Err(CommandError::Refused { code, text }) => {
                    // The refusal may be the effect of an earlier try. That must be known: work that this node has
                    // claimed without knowing it would stay claimed for ever.
                    let seen = if may_have_counted { self.cluster.linearizable().map(Some) } else { Ok(None) };
                    match seen {
                        Ok(Some(state)) if took_effect(&state, self.id(), &command) => return Ok(state),
                        // It may have taken effect, and another edit may have replaced it since.
                        Ok(Some(_)) if matches!(command, Command::IfSeen { .. }) => {
                            return Err(CommandError::Unknown.into());
                        }
                        Ok(_) if code == RefusalCode::Lease => return Err(ZoneError::LeaseEnded),
                        Ok(_) => return Err(CommandError::Refused { code, text }.into()),
                        // No confirmed state shows the outcome yet, so the command is retried.
                        Err(_) => {}
                    }
                }
                Err(e) => return Err(e.into()),
            }
            if self.stopping() {
                return Err(ZoneError::Interrupted);
            }
            if may_have_counted
                && let Ok(state) = self.cluster.linearizable()
                && took_effect(&state, self.id(), &command)
            {
                return Ok(state);
            }
            std::thread::sleep(Duration::from_millis(wait));
            if !wanted() {
                return Err(CommandError::Unknown.into());
            }
            wait = (wait * 2).min(RETRY_MS_MAX);
        }
    }
}
