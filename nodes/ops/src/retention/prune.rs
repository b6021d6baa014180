//! A prune deletes sectors, and somebody may be reading from them: a restore, or a machine that runs from a backup.
//!
//! This file refuses or explains a prune in that case. It also asks the daemons to begin one. A prune is a synthetic
//! checkpoint, made of stored data, and the same command begins the other synthetic ones.

use std::path::Path;

use zoneward_backup::repack::PrunePreview;
use zoneward_backup::repack::readers;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerApproval;
use zoneward_model::records::State;
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_sources::kinds::shared::image::stored::is_served;
use zoneward_zone::home::StateDir;
use zoneward_zone::util::clock::now_ms;

use crate::OpContext;
use crate::backups::separate;
use crate::errors::{Failure, table};
use crate::text::units::bytes;

pub fn refuse_while_served(home: &Path) -> Result<(), Failure> {
    if is_served(home) {
        return Err(Failure::new(
            table::WORKLOAD_UNFIT,
            "a disk or virtual machine is running from a checkpoint, and a prune would remove blocks that it uses",
        )
        .help("wait until zoneward start or zoneward restore --into has finished"));
    }
    Ok(())
}

/// Refuses a prune that deletes much, unless the owner confirms it.
pub fn demand_owner(preview: &PrunePreview, has_owner: bool) -> Result<(), Failure> {
    if preview.is_much() && !has_owner {
        return Err(Failure::new(table::FORGET_NEEDS_OWNER, "this needs the owner's confirmation")
            .why(t!("{} of {} would be deleted", bytes(preview.freed()), bytes(preview.bytes())))
            .help("confirm with the owner's passphrase: add --owner"));
    }
    Ok(())
}

pub fn is_given_up(state: &State, checkpoint: CheckpointId) -> bool {
    !state.checkpoints.get(&checkpoint).is_some_and(|c| c.is_running() || c.is_complete())
}

/// One sentence for each node whose reads keep freed files on the targets.
pub fn awaited_readers(cx: &OpContext) -> Vec<Text> {
    let state = cx.state();
    let reading: Vec<NodeId> = match cx.reports() {
        Some(reports) => reports.values().filter(|r| r.is_waited_for(now_ms())).map(|r| r.node).collect(),
        None if readers::any(&StateDir::guest(cx.home())) => vec![cx.me()],
        None => Vec::new(),
    };
    let line = |device: NodeId| {
        t!(
            "the files remain on the targets while {} is reading a checkpoint, for example for a test instance or a \
             restore",
            state.label(device)
        )
    };
    reading.into_iter().map(line).collect()
}

/// Has the daemons make the checkpoint. Without `max_waste` it frees nothing.
pub fn begin(
    cx: &OpContext,
    checkpoint: CheckpointId,
    max_waste: Option<u8>,
    owner: Option<OwnerApproval>,
) -> Result<(), Failure> {
    separate(cx)?;
    cx.propose(Command::OpenRewrite { checkpoint, max_waste, owner })?;
    Ok(())
}
