//! Disaster recovery: all devices of a zone are lost, and only a target and the owner's keys are left. The zone's state
//! must be rebuilt from storage that may be stale, damaged or forged.
//!
//! 1. [`zones_on`] lists the zones on a target, each with the owner's sealed keys.
//! 2. [`find`] picks the newest head of all reachable targets, and reads the state that it names. Only heads and
//!    sectors that a node with the owner's certificate has signed are trusted.
//! 3. [`take_over`] makes the state directory of one new node from that state. Until the owner confirms that the files are back,
//!    nothing is backed up over them ([`pending`]).
//!
//! Each step can be interrupted and repeated: a state directory exists only once its state file is renamed into place.
//! [`go_on_alone`] and [`ReunitedZone`] use the same search for a node that has lost its quorum, and for a zone that
//! has forked.

mod completeness;
mod deleted_backups;
mod find_copies;
mod force_quorum;
mod lagging_target;
mod new_home;
mod newest;
pub mod pending_items;
mod reunite;
mod revert;
mod search_result;
mod state_trust;
pub(crate) mod system;
mod target_heads;
mod zones;

use zoneward_base::message::{Text, messages};
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::TargetError;
use zoneward_zone::errors::ZoneError;

pub use completeness::{IncompleteCheckpoint, IncompleteSource, gap};
pub use deleted_backups::{DeletedBackup, DeletedBackups, kept_backups};
pub use force_quorum::{ForceQuorumError, ForcedQuorum, HistoryChoice, go_on_alone};
pub use lagging_target::SourceFallback;
pub use new_home::{PendingRecovery, finish, note_restored, pending, take_over};
pub use newest::find;
pub use reunite::ReunitedZone;
pub use revert::revert_prunes;
pub use search_result::{FoundState, SearchNote, StaleStateReason};
pub(crate) use state_trust::EXPORT_NAME;
pub use zones::{is_owners, replaced_keys};
pub use zoneward_zone::storage::stored_zones::{ZoneOnTarget, zones_on};

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("no sector on the target contains zone metadata that these keys can decrypt")]
    NothingFound,
    #[error("no reachable target has an intact copy of the newest zone metadata (head record {n}): {why}")]
    Unreadable { n: u64, why: Text },
    #[error("the zone metadata is damaged: {0}")]
    State(Text),
    #[error("zoneward-target.json identifies the target as {found}, but the backups on it belong to target {right}")]
    WrongMarker { found: TargetId, right: TargetId },
    #[error(
        "target {other} has head record {theirs}, which is newer than head record {n} on {one} but was not signed by \
         the zone's voting nodes"
    )]
    Unvouched { one: String, n: u64, other: String, theirs: u64 },
    #[error(
        "targets {one} and {other} have different versions of head record {n}: two state directories have \
         written independently as the same zone"
    )]
    Forked { one: String, other: String, n: u64 },
}

impl From<SectorReadError> for RecoverError {
    fn from(e: SectorReadError) -> Self {
        Self::Zone(e.into())
    }
}
