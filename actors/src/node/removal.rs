//! Finds out that this node was removed. Nobody tells it: the others only refuse its key.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::error;
use zoneward_consensus::RefusalCode;
use zoneward_consensus::model::State;
use zoneward_consensus::store::Store;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::{CallError, kind};
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::home::{Home, HomeFile, files, next_incarnation};

use crate::cluster::probe;
use crate::node::Node;
use crate::node::join::identity;

/// Without a leader for so long, a node looks whether it still belongs to the zone.
const QUIET: Duration = Duration::from_secs(4);
const ASK: Duration = Duration::from_secs(1);

/// The nodes that refused this home's key when its daemon last looked. A note that cannot be read names none.
pub fn refused_by(home: &Path) -> Vec<String> {
    HomeFile::of(&files::REFUSED_BY, home).load_if_readable().unwrap_or_default()
}

/// The refusal of a change on a node whose key these nodes do not accept.
pub fn refusal(refusers: &[String]) -> CommandError {
    let text = format!("this device was removed: its key is not accepted by {}", refusers.join(", "));
    CommandError::Refused { code: RefusalCode::Member, text }
}

/// How the other nodes met a call of this one, by their names.
#[derive(Debug, Default)]
pub struct Peers {
    pub answering: Vec<String>,
    /// Empty if any node answers.
    pub refusing: Vec<String>,
}

/// Calls the other nodes of a home that no daemon serves. If none is there, the daemon's last look counts.
pub fn ask_peers(dir: &Path) -> Result<Peers, ZoneError> {
    let (state, answers) = call_peers(dir, kind::REPORT, &[])?;
    let answering: Vec<String> = answers.iter().filter(|(_, a)| a.is_ok()).map(|(id, _)| state.label(*id)).collect();
    let refusing = Some(refusing(&state, &answers)).filter(|names| !names.is_empty() || !answering.is_empty());
    Ok(Peers { answering, refusing: refusing.unwrap_or_else(|| refused_by(dir)) })
}

/// Makes one call to each other node, from a home without a daemon. Returns the home's state and the answers.
pub fn call_peers(dir: &Path, kind: u16, body: &[u8]) -> Result<(State, Vec<probe::Answer>), ZoneError> {
    let home = Home::open(dir)?;
    let store = Store::open(&home.state())?;
    let state = State::clone(store.state());
    let zone = state.zone.as_ref().ok_or(ZoneError::Unfinished)?;
    let owner = zone.owner_signer().ok_or(ZoneError::State { what: "the owner's signing key" })?;
    let answers = probe::call(&store, zone.id, identity(&home, &owner)?, next_incarnation(dir)?, (kind, body))?;
    Ok((state, answers))
}

/// The names of the nodes that refused this one's key. Empty if any node answered: the others may only be behind.
fn refusing(state: &State, answers: &[probe::Answer]) -> Vec<String> {
    let is_alone = answers.iter().all(|(_, answer)| answer.is_err());
    let refusing = answers.iter().filter(|(_, a)| is_alone && a.as_ref().is_err_and(CallError::key_refused));
    let mut names: Vec<String> = refusing.map(|(id, _)| state.label(*id)).collect();
    names.sort();
    names
}

impl Node {
    fn peers(&self) -> Vec<NodeId> {
        self.cluster.members().into_keys().filter(|id| *id != self.id()).collect()
    }

    /// The names of the nodes that refuse this one's key now.
    pub(super) fn refusers(&self, wait: Duration) -> Vec<String> {
        let answers = self.cluster.ask_all(&self.peers(), kind::REPORT, &[], wait);
        refusing(&self.cluster.view(), &answers)
    }

    /// Looks whether the others still take this node for one of theirs, when no leader is heard. The node ends if half
    /// of them refuse it in two looks in a row: a member that just came may be unknown to some.
    pub(crate) fn look_for_removal(&self) -> Result<(), ZoneError> {
        let is_quiet = self.cluster.heard().is_none_or(|age| age > QUIET);
        let is_member = self.cluster.view().nodes.contains_key(&self.id());
        let refusers = if is_quiet && is_member { self.refusers(ASK) } else { Vec::new() };
        let is_sure = self.others.key_refused.swap(!refusers.is_empty(), Ordering::Relaxed) && !refusers.is_empty();
        // Away from home nobody answers, and that says nothing new.
        let noted = if !refusers.is_empty() || !is_quiet { self.note_refusers(&refusers) } else { Ok(()) };
        // The others call a node back once the owner has signed its wipe.
        let waits = self.cluster.view().awaits_signature(self.id());
        if is_sure && !waits && refusers.len() * 2 >= self.peers().len() {
            let text = "this device was removed from the zone: the other devices no longer accept its key";
            error!("{text}");
            *self.refused.lock() = Some(text.into());
        }
        noted
    }

    fn note_refusers(&self, names: &[String]) -> Result<(), ZoneError> {
        let Some(home) = self.parts.as_ref().map(|p| p.home.dir()).filter(|home| refused_by(home) != names) else {
            return Ok(());
        };
        Ok(HomeFile::of(&files::REFUSED_BY, home).store(&names)?)
    }
}
