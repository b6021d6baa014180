//! A continuous source is saved within seconds of each change, which is far too often for a checkpoint. So each such
//! state, a *moment*, is appended to a *journal*: an encrypted log file. The moments that one device records on top of
//! one backup (their *base*) are a *run*. A later checkpoint takes them over in a *fold*, and the journal is deleted
//! (`docs/dev/journal.md`). Until then it is the only copy of those changes.
//!
//! A device appends records to a file in its state directory ([`spool`]), and sends that to its targets ([`sender`]).
//! Readers gather all copies ([`files`]), join their moments with the folded ones ([`timeline`]), and read the
//! [`changes`]. A [`survey`] tells the zone which targets have them. [`tidy`] deletes spent journals, and [`space`]
//! those that block a full target. `deleted` serves the readers that meet such a deletion.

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

use zoneward_model::sources::continuous::MomentBase;
use zoneward_sectors::crypto::{Secret32, hkdf32};
use zoneward_sectors::ids::{LayerId, TargetId, ZoneAlias};

/// The id that stands for the state directory, where a header needs that of a target.
const HOME: TargetId = TargetId([0; 16]);

/// The data key of one copy. All devices can derive a journal's `root`, because no state names its key.
fn dek_of(root: &Secret32, alias: ZoneAlias) -> Secret32 {
    hkdf32(&root.0, &alias.0, &[b"zoneward/1 journal"])
}

/// Whether a checkpoint holds the moment with this number. `folded` has the first unfolded number of each run.
fn is_compacted(folded: &BTreeMap<LayerId, u32>, run: LayerId, number: u32) -> bool {
    folded.get(&run).is_some_and(|first_unfolded| number < *first_unfolded)
}

/// Whether the log that a database's base has stored covers this time.
fn is_in_stored_log(base: &MomentBase, at_ms: u64) -> bool {
    base.log.is_some_and(|log| log.holds(at_ms))
}
