//! The result of the search for a zone's newest state. Targets can be unreachable, stale or damaged, so the state comes
//! with notes on each of them, and with a [`StaleStateReason`] if a newer state may exist. The caller shows these
//! before it acts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_backup::heads::headchain::HeadPayload;
use zoneward_backup::heads::offline_import::{OfflineBackup, in_state};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_sectors::keys::head_code::HeadCode;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecrets};
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::Targets;

use super::lagging_target::{SourceFallback, TargetPromises};
use super::target_heads::SeenHeads;

/// A finding of the search that the user should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchNote {
    /// The target shows no trusted head, so all its sectors were searched. Newer data may be elsewhere.
    NoHead { target: String },
    /// The target's head cannot be read, so all its sectors were searched.
    HeadAway { target: String, why: Text },
    /// The zone metadata that the target's head names cannot be read there, so older metadata was used.
    Unreadable { target: String, n: u64, time_ms: u64 },
    /// This target shows an older head: it may be behind, or show an old state.
    Older { target: String, n: u64, time_ms: u64 },
    /// This target shows a head of nodes that had handed over before, or of a generation that the owner ended.
    Overruled { target: String, n: u64, time_ms: u64 },
    /// A node of the zone has signed the head, but no chain of signatures leads from the owner to it.
    Unvouched { n: u64 },
    /// These nodes signed the state by the mandates of the others, and the owner never confirmed that.
    Mandated { voters: Vec<String> },
    /// The target cannot be reached, and may have newer data.
    Away { target: String, why: Text },
    /// The target shows no trusted head.
    Silent { target: String },
    /// The target lists sectors that cannot be read, and the search timed out on them.
    Wasteful { target: String },
    /// The target's head is not vouched for, and the search for a state that overrules it timed out.
    Unsearched { target: String },
    /// A file that may be the record of an offline backup cannot be read.
    SideUnread { why: Text },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StaleStateReason {
    /// A newer one is known of and could not be read anywhere.
    Older,
    /// No trusted head names it.
    NoHead,
}

pub struct FoundState {
    pub state: State,
    /// The head that names the state. `None` if the state was found without one.
    pub head: Option<HeadPayload>,
    pub time_ms: u64,
    pub notes: Vec<SearchNote>,
    /// The content for [`zoneward_zone::home::files::NOTICES`].
    pub notices: Option<zeroize::Zeroizing<Vec<u8>>>,
    /// The node that sealed it, if nothing shows that a quorum of the zone's voters backs it.
    pub lone_signer: Option<String>,
    /// The user, if this is their export.
    pub exported_user: Option<String>,
    pub offline_backups: Vec<OfflineBackup>,
    /// The targets that could be opened.
    pub available: BTreeSet<TargetId>,
    /// The sources that [`Self::fall_back`] has taken from older backups, or left out.
    pub fallbacks: Vec<SourceFallback>,
    pub(super) behind: TargetPromises,
    pub(super) seen_heads: SeenHeads,
    pub(super) devices: DeviceRecords,
    pub(super) head_text: Option<String>,
    pub(super) secret: ZoneSecrets,
    pub(super) targets: Targets,
}

impl FoundState {
    /// Merges the offline backups on the targets into the state, by the same rules as a running zone.
    pub fn adopt_offline_backups(&mut self, owner: &OwnerKeys) -> Result<(), ZoneError> {
        if self.exported_user.is_some() {
            return Ok(());
        }
        let is_full_member = |id: &NodeId| self.state.takes_records_of(*id);
        let Some(node) = self.state.nodes.keys().copied().find(is_full_member) else { return Ok(()) };
        let Some(zone) = &self.state.zone else { return Ok(()) };
        let keys = ZoneKeys::derive(zone.id, self.secret.clone(), zone.secret_epoch);
        let on = Vec::from_iter(self.available.clone());
        let (found, failure) = in_state(&mut self.state, (node, &keys, &self.targets), Some(owner), |adoption| {
            adoption.of_records(&on, &mut BTreeSet::new())?;
            // A zone of one node makes no offline backups.
            let damaged = if adoption.state.nodes.len() > 1 { adoption.damaged.take() } else { None };
            Ok((std::mem::take(&mut adoption.found), adoption.failure.take().or(damaged)))
        })?;
        self.offline_backups = found;
        if let Some(e) = failure {
            self.notes.push(SearchNote::SideUnread { why: zoneward_zone::util::log::chain(&e) });
        }
        Ok(())
    }

    pub fn doubt(&self) -> Option<StaleStateReason> {
        if self.misses_newer_state() {
            Some(StaleStateReason::Older)
        } else if self.head.is_none() {
            Some(StaleStateReason::NoHead)
        } else {
            None
        }
    }

    fn misses_newer_state(&self) -> bool {
        self.notes.iter().any(|note| match (note, &self.head) {
            (SearchNote::Unreadable { n, .. }, Some(head)) => *n > head.n,
            (SearchNote::Unreadable { .. }, None) => true,
            _ => false,
        })
    }

    /// The head, as the user may have written it down.
    pub fn head_code(&self) -> Option<HeadCode> {
        let head = self.head.as_ref()?;
        let text = self.head_text.as_ref()?;
        Some(HeadCode::of(head.n, &sha256(&[text.as_bytes()])))
    }
}

impl std::fmt::Debug for FoundState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FoundState(head {:?})", self.head.as_ref().map(|h| h.n))
    }
}
