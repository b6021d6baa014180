//! The journals of continuous sources (`docs/dev/journal.md`).
//!
//! A device appends records to a file in its home (`spool`), and sends that to its targets (`sender`). Readers gather
//! all copies (`files`), join their moments with the folded ones ([`timeline`]), and read the changes (`changes`).
//! A [`survey`] tells the zone what the targets have.

pub mod changes;
pub mod files;
pub(crate) mod fold;
pub(crate) mod folded;
pub mod room;
pub mod saves;
pub mod sender;
pub mod spool;
pub mod survey;
pub mod tidy;
pub mod timeline;

use zoneward_sectors::crypto::{Secret32, hkdf32};
use zoneward_sectors::ids::{TargetId, ZoneAlias};

/// The id that stands for the home, where a header needs that of a target.
const HOME: TargetId = TargetId([0; 16]);

/// The data key of one copy. All devices can derive a journal's `root`, because no state names its key.
fn dek_of(root: &Secret32, alias: ZoneAlias) -> Secret32 {
    hkdf32(&root.0, &alias.0, &[b"zoneward/1 journal"])
}
