//! A node that was removed from its zone gets no message about it: the others only refuse its key. Without this file it
//! would wait for a leader forever.
//!
//! A node without a leader calls the others. It exits only if none answers, and at least half refuse its key twice in a
//! row. The names of those nodes are kept in the state directory, so that commands can explain the refusal without a
//! daemon.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::error;
use zoneward_base::message::Text;
use zoneward_consensus::store::Store;
use zoneward_model::RefusalCode;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::{CallError, kind};
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::home::{HomeFile, StateDir, files, next_incarnation};

use crate::cluster::probe;
use crate::node::RunningNode;
use crate::node::join::identity;

/// After this long without a leader, a node checks whether it still belongs to the zone.
const QUIET: Duration = Duration::from_secs(4);
const ASK: Duration = Duration::from_secs(1);

/// The nodes that refused this state directory's key at its daemon's last check. An unreadable note names none.
pub fn refused_by(home: &Path) -> Vec<String> {
    HomeFile::of(&files::REFUSED_BY, home).load_if_readable().unwrap_or_default()
}

/// The refusal of a change on a node whose key these nodes do not accept.
pub fn refusal(refusers: &[String]) -> CommandError {
    let text = t!("this node was removed: its key is not accepted by {}", Text::join(refusers.iter(), ", "));
    CommandError::Refused { code: RefusalCode::Member, text }
}

/// How the other nodes responded to a call, by name.
#[derive(Debug, Default)]
pub struct Peers {
    pub answering: Vec<String>,
    /// Empty if any node answers.
    pub refusing: Vec<String>,
}

/// Calls the other nodes of a state directory without a daemon. If none is reachable, the daemon's last check counts.
pub fn ask_peers(dir: &Path) -> Result<Peers, ZoneError> {
    let (state, answers) = call_peers(dir, kind::REPORT, &[])?;
    let answering: Vec<String> = answers.iter().filter(|(_, a)| a.is_ok()).map(|(id, _)| state.label(*id)).collect();
    let refusing = refusing(&state, &answers);
    if answering.is_empty() && refusing.is_empty() {
        return Ok(Peers { answering, refusing: refused_by(dir) });
    }
    Ok(Peers { answering, refusing })
}

/// Makes one call to each other node, from a state directory without a daemon. Returns the state directory's state and
/// the answers.
pub fn call_peers(dir: &Path, kind: u16, body: &[u8]) -> Result<(State, Vec<probe::ProbeAnswer>), ZoneError> {
    let home = StateDir::open(dir)?;
    let store = Store::open(&home.state())?;
    let state = State::clone(store.state());
    let zone = state.zone.as_ref().ok_or(ZoneError::Unfinished)?;
    let owner = zone.owner_signer().ok_or(ZoneError::State { what: "the owner's signing key" })?;
    let answers = probe::call(&store, zone.id, identity(&home, &owner)?, next_incarnation(dir)?, (kind, body))?;
    Ok((state, answers))
}

/// The names of the nodes that refused this one's key. Empty if any node answered: the others may only be behind.
fn refusing(state: &State, answers: &[probe::ProbeAnswer]) -> Vec<String> {
    if answers.iter().any(|(_, answer)| answer.is_ok()) {
        return Vec::new();
    }
    let refusing = answers.iter().filter(|(_, answer)| answer.as_ref().is_err_and(CallError::key_refused));
    let mut names: Vec<String> = refusing.map(|(id, _)| state.label(*id)).collect();
    names.sort();
    names
}

impl RunningNode {
    fn peers(&self) -> Vec<NodeId> {
        self.cluster.members().into_keys().filter(|id| *id != self.id()).collect()
    }

    /// The names of the nodes that refuse this one's key now.
    pub(super) fn refusers(&self, wait: Duration) -> Vec<String> {
        let answers = self.cluster.ask_all(&self.peers(), kind::REPORT, &[], wait);
        refusing(&self.cluster.view(), &answers)
    }

    /// Checks whether the others still accept this node, when it has no leader. The node exits if half of them refuse
    /// it in two checks in a row: a member that has just joined may be unknown to some.
    pub(crate) fn look_for_removal(&self) -> Result<(), ZoneError> {
        let is_quiet = self.cluster.heard().is_none_or(|age| age > QUIET);
        let is_member = self.cluster.view().nodes.contains_key(&self.id());
        let refusers = if is_quiet && is_member { self.refusers(ASK) } else { Vec::new() };
        let is_refused = !refusers.is_empty();
        let was_refused = self.others.key_refused.swap(is_refused, Ordering::Relaxed);
        // On another network nobody responds, which says nothing new.
        let noted = if is_refused || !is_quiet { self.note_refusers(&refusers) } else { Ok(()) };
        // The others call a node back once the owner has signed its wipe.
        let awaits_signature = self.cluster.view().awaits_signature(self.id());
        let is_refused_by_half = is_refused && refusers.len() * 2 >= self.peers().len();
        if was_refused && is_refused_by_half && !awaits_signature {
            let text = "this node was removed from the zone: the other nodes no longer accept its key";
            error!("{text}");
            *self.refused.lock() = Some(text.into());
        }
        noted
    }

    fn note_refusers(&self, names: &[String]) -> Result<(), ZoneError> {
        let Some(parts) = &self.parts else { return Ok(()) };
        let home = parts.home.dir();
        if refused_by(home) == names {
            return Ok(());
        }
        Ok(HomeFile::of(&files::REFUSED_BY, home).store(&names)?)
    }
}
