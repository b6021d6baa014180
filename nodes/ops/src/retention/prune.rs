//! Begins a prune, or another checkpoint that is made of what is stored.

use std::path::Path;

use zoneward_consensus::command::Command;
use zoneward_consensus::owner::OwnerWord;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sources::shared::image::stored::is_served;

use crate::Context;
use crate::backups::{BackupWatch, make_way};
use crate::errors::{Failure, table};

pub fn refuse_while_served(home: &Path) -> Result<(), Failure> {
    if is_served(home) {
        return Err(Failure::new(
            table::WORKLOAD_UNFIT,
            "a disk or a machine runs from a backup, and a prune would take its blocks away",
        )
        .help("wait until zoneward start or zoneward restore --into has ended"));
    }
    Ok(())
}

/// Has the daemons make the checkpoint. Without `max_waste` it frees nothing.
pub fn begin(
    cx: &Context,
    checkpoint: CheckpointId,
    max_waste: Option<u8>,
    owner: Option<OwnerWord>,
    watch: impl FnOnce() -> Result<BackupWatch, Failure>,
) -> Result<(), Failure> {
    make_way(cx, watch)?;
    cx.propose(Command::OpenRewrite { checkpoint, max_waste, owner }).map(drop)
}
