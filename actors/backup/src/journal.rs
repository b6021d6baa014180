//! A continuous source is saved within seconds of each change, which is far too often for a checkpoint. So each such
//! state, a *recovery point*, is appended to a *journal*: an encrypted log file. The points that one node records on
//! top of one backup (their *base*) are a *run*. A *compaction* moves them into a later checkpoint, and the journal is
//! deleted (`docs/dev/journal.md`). Until then it is the only copy of those changes.
//!
//! A node appends records to a file in its state directory ([`spool`]), and sends that to its targets ([`sender`]).
//! Readers gather all copies ([`files`]), join their points with the compacted ones ([`timeline`]), and read the
//! [`changes`]. A [`survey`] records which targets have them. [`tidy`] deletes obsolete journals, and [`space`] those
//! that block a full target. `deleted` handles reads that race with such a deletion.

pub mod changes;
pub(crate) mod compacted;
pub(crate) mod compaction;
mod deleted;
pub mod files;
pub mod saves;
pub mod sender;
pub mod space;
pub mod spool;
pub mod survey;
pub mod tidy;
pub mod timeline;

use std::collections::BTreeMap;

use zoneward_model::sources::continuous::RecoveryPointBase;
use zoneward_sectors::crypto::{Secret32, hkdf32};
use zoneward_sectors::ids::{LayerId, TargetId, ZoneAlias};

/// The id that stands for the state directory, where a header needs that of a target.
const HOME: TargetId = TargetId([0; 16]);

/// The data key of one copy. All nodes can derive a journal's `root`, because no state names its key.
fn dek_of(root: &Secret32, alias: ZoneAlias) -> Secret32 {
    hkdf32(&root.0, &alias.0, &[b"zoneward/1 journal"])
}

/// Whether a checkpoint holds this recovery point. `folded` has the first uncompacted number of each run.
fn is_compacted(folded: &BTreeMap<LayerId, u32>, run: LayerId, number: u32) -> bool {
    folded.get(&run).is_some_and(|first_unfolded| number < *first_unfolded)
}

/// Whether the log that a database's base has stored covers this time.
fn is_in_stored_log(base: &RecoveryPointBase, at_ms: u64) -> bool {
    base.log.is_some_and(|log| log.holds(at_ms))
}
