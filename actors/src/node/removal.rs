//! Finds out that this node was removed. Nobody tells it: the others only refuse its key.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::error;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::{CallError, kind};

use crate::home::io_at;
use crate::node::Node;
use crate::sync::lock;
use crate::zone::errors::ZoneError;

/// The names of the nodes that refuse this one. It outlasts the daemon, which ends after a removal.
pub(super) const NOTE: &str = "refused-by.json";
const NOTE_LEN_MAX: u64 = 1 << 16;
/// Without a leader for so long, a node looks whether it still belongs to the zone.
const QUIET: Duration = Duration::from_secs(4);
const ASK: Duration = Duration::from_secs(1);

/// The nodes that refused this home's key when its daemon last looked. A note that cannot be read names none.
pub fn refused_by(home: &Path) -> Vec<String> {
    let bytes = fsx::read_limited(&home.join(NOTE), NOTE_LEN_MAX).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

impl Node {
    fn peers(&self) -> Vec<NodeId> {
        self.cluster.members().into_keys().filter(|id| *id != self.id()).collect()
    }

    /// The names of the nodes that refuse this one's key now. Empty if any node answers: the others may only be behind.
    pub(super) fn refusers(&self, wait: Duration) -> Vec<String> {
        let (answers, state) = (self.cluster.ask_all(&self.peers(), kind::REPORT, &[], wait), self.cluster.view());
        let is_alone = answers.iter().all(|(_, answer)| answer.is_err());
        let refusing = answers.iter().filter(|(_, a)| is_alone && a.as_ref().is_err_and(CallError::key_refused));
        let mut names: Vec<String> = refusing.map(|(id, _)| state.label(*id)).collect();
        names.sort();
        names
    }

    /// Looks whether the others still take this node for one of theirs, when no leader is heard. Two looks in a row
    /// must say the same: a member that just came may be unknown to some. The node ends if half of them refuse it.
    pub(crate) fn look_for_removal(&self) -> Result<(), ZoneError> {
        let is_quiet = self.cluster.heard().is_none_or(|age| age > QUIET);
        let is_member = self.cluster.view().nodes.contains_key(&self.id());
        let refusers = if is_quiet && is_member { self.refusers(ASK) } else { Vec::new() };
        let is_sure = self.others.key_refused.swap(!refusers.is_empty(), Ordering::Relaxed) && !refusers.is_empty();
        // Away from home nobody answers, and that says nothing new.
        let noted = if is_sure || !is_quiet { self.note_refusers(&refusers) } else { Ok(()) };
        // The others call a node back once the owner has signed its wipe.
        let waits = self.cluster.view().awaits_signature(self.id());
        if is_sure && !waits && refusers.len() * 2 >= self.peers().len() {
            let text = "this node was removed from the zone: the other nodes no longer accept its key";
            error!("{text}");
            *lock(&self.refused) = Some(text.into());
        }
        noted
    }

    fn note_refusers(&self, names: &[String]) -> Result<(), ZoneError> {
        let Some(home) = self.parts.as_ref().map(|p| p.home.dir()).filter(|home| refused_by(home) != names) else {
            return Ok(());
        };
        let (path, text) = (home.join(NOTE), serde_json::Value::from(names).to_string());
        Ok(fsx::write_durably(&path, text.as_bytes(), 0o600).map_err(io_at("write", &path))?)
    }
}
