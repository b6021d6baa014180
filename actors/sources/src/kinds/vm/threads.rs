//! Disks with their own I/O thread. Before release 9, QEMU may abort when an NBD client of such a disk disconnects. So
//! QEMU copies that disk into a scratch file instead, and we read the file.

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::Result;
use crate::kinds::qemu::monitor::{Monitor, text};

/// This release has no locks of I/O threads any more, and closes its NBD clients in the main thread.
const SOUND_MAJOR: u64 = 9;
const LIMITS: [&str; 6] = ["bps", "bps_rd", "bps_wr", "iops", "iops_rd", "iops_wr"];

fn has_thread(monitor: &mut Monitor, device: &str) -> bool {
    // Most devices have neither property. The thread of a SCSI disk is that of its controller.
    let bus = monitor.property(device, "parent_bus").unwrap_or_default();
    let controller = text(&bus).rsplit_once('/').map(|(controller, _)| controller);
    [Some(device), controller]
        .into_iter()
        .flatten()
        .any(|path| monitor.property(path, "iothread").is_ok_and(|thread| thread != ""))
}

/// Whether a disk must be copied. `block` is its entry of `query-block`. Fails if no backup is safe for the machine.
pub(super) fn needs_copy(monitor: &mut Monitor, name: &str, block: &Value) -> Result<bool> {
    let major = monitor.call("query-version", json!({}))?["qemu"]["major"].as_u64().unwrap_or(0);
    if major >= SOUND_MAJOR || monitor.list("query-iothreads")?.is_empty() || !has_thread(monitor, text(&block["qdev"]))
    {
        return Ok(false);
    }
    let medium = &block["inserted"];
    if medium["drv"] == "throttle" || LIMITS.iter().any(|limit| medium[limit].as_u64().is_some_and(|limit| limit > 0)) {
        return Err(WorkloadError::Failed(t!(
            "disk {name} has both an I/O thread and a speed limit, so this QEMU version would hang if the virtual \
             machine paused during a backup: remove one of the two, use QEMU 9, or shut the machine down for backups"
        )));
    }
    Ok(true)
}

pub(super) fn warning(image: &str) -> Text {
    t!("each backup first copies all of {image} to a temporary file, because this QEMU version cannot export a disk \
         with an I/O thread: remove the thread, or use QEMU 9")
}
