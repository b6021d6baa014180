//! The status of a continuous source, as a running daemon reports it. It changes every few seconds, so it lives only in
//! the daemon's memory, and a quiet source causes no write.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_sectors::ids::{LayerId, SourceId};

/// The interval at which a follower checks its source.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);

/// How a node follows one source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowStatus {
    pub source: SourceId,
    /// `None` until the first recovery point is recorded.
    pub mark: Option<MomentMark>,
    /// The time of the oldest record that no target has yet.
    pub unsent_since_ms: Option<u64>,
    /// Why the last target that was tried did not accept it.
    pub unsent_why: Option<Text>,
    /// Why nothing is recorded now.
    pub trouble: Option<Text>,
    pub trouble_since_ms: Option<u64>,
    /// Why the folder is scanned each minute instead of watched.
    pub polled: Option<Text>,
    /// Changes that only a scan has found, since the daemon started.
    pub missed: u64,
    /// Files whose last change is not recorded.
    pub late: u64,
}

/// Says that a recovery point has stayed current for longer than its record shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MomentMark {
    pub moment: LayerId,
    pub span: TimeSpan,
}
