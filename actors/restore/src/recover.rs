//! A zone brought back on a new machine from one target and the owner's keys, when all its nodes are lost.
//!
//! 1. [`zones_on`]: which zones a target holds, each with the owner's sealed keys.
//! 2. [`find`]: the newest head of all targets that can be reached, and the state that it speaks of. Every head and every
//!    sector must be signed by a node that the owner certified; nothing else of a target is believed.
//! 3. [`take_over`]: the home of one new node, with that state. From then on everything works as in any zone; until the
//!    owner says that the files are back, nothing is backed up over them ([`pending`]).
//!
//! All of it can be cut and done again: a home counts from the moment when its state gets its name.

mod adopt;
mod alone;
mod behind;
mod belief;
mod found;
mod kept;
mod new_home;
mod newest;
pub mod not_back;
mod reunite;
pub(crate) mod system;
mod whole;
mod zones;

use zoneward_sectors::ids::TargetId;
use zoneward_sectors::sector_reader::SectorReadError;
use zoneward_targets::TargetError;
use zoneward_zone::errors::ZoneError;

pub use alone::{History, Obstacle, WentOn, go_on_alone};
pub use behind::Fallback;
pub use found::{Doubt, Found, Note};
pub use kept::{KeptBackup, KeptBackups, kept_backups};
pub use new_home::{Pending, finish, note_restored, pending, take_over};
pub use newest::find;
pub use reunite::Reunited;
pub use whole::{Gap, Incomplete, gap};
pub use zones::{ZoneOn, is_owners, replaced_keys, zones_on};

/// Why a zone does not come back.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("no sector on the target holds system data that these keys open")]
    NothingFound,
    #[error("none of the targets that can be reached has a whole copy of the newest system data (head {n}): {why}")]
    Unreadable { n: u64, why: String },
    #[error("the state in the system data is damaged: {0}")]
    State(String),
    #[error("zoneward-target.json calls the target {found}, but the backups in it are those of the target {right}")]
    WrongMarker { found: TargetId, right: TargetId },
    #[error(
        "target {other} shows a head {theirs}, newer than head {n} on {one}, but the zone's voters did not sign it"
    )]
    Unvouched { one: String, n: u64, other: String, theirs: u64 },
    #[error("targets {one} and {other} both show a head {n}, and they differ: two homes have written as one zone")]
    Forked { one: String, other: String, n: u64 },
}

impl From<SectorReadError> for RecoverError {
    fn from(e: SectorReadError) -> Self {
        Self::Zone(e.into())
    }
}
