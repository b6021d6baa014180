//! Learns the description of a machine from QEMU alone, where there is no libvirt.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use zoneward_model::sources::names::is_name;

use super::Result;
use crate::kinds::qemu::monitor::{Monitor, text};
use crate::kinds::shared::image::about_machine::{FIRMWARE, HostFile, Machine, MachineDrive, NO_KERNEL, NO_TPM};

/// The id of the device that an entry of `query-block` belongs to, or its path if it has no id.
pub(super) fn device_of(block: &Value) -> &str {
    text(&block["qdev"]).trim_start_matches("/machine/peripheral/").trim_end_matches("/virtio-backend")
}

pub(super) fn behind(monitor: &mut Monitor) -> Result<Machine> {
    let process = monitor.process()?;
    let line = process.as_ref().and_then(|process| std::fs::read(process.join("cmdline")).ok()).unwrap_or_default();
    let mut machine = Machine {
        arch: text(&monitor.call("query-target", json!({}))?["arch"]).into(),
        board: text(&monitor.property("/machine", "type")?).trim_end_matches("-machine").into(),
        memory: monitor.call("query-memory-size-summary", json!({}))?["base-memory"].as_u64().unwrap_or(0),
        cpus: monitor.list("query-cpus-fast")?.len() as u64,
        command_line: String::from_utf8_lossy(&line).split_terminator('\0').map(Into::into).collect(),
        ..Machine::default()
    };
    let mut blocks = monitor.list("query-block")?;
    blocks.sort_by_key(|block| block["removable"] == true);
    for block in blocks {
        let device = device_of(&block);
        let medium = &block["inserted"];
        if device.is_empty() || medium.is_null() || (block["removable"] == true && medium["ro"] == true) {
            continue;
        }
        let path =
            if medium["encrypted"] == true { None } else { opened_as(process.as_deref(), text(&medium["file"])) };
        let format = text(&medium["drv"]).replace("host_device", "raw").replace("file", "raw");
        let model = monitor.property(text(&block["qdev"]), "type")?;
        if text(&model).contains("pflash") {
            let name = FIRMWARE[usize::from(device.ends_with('1'))].to_owned();
            match path {
                Some(path) => machine.files.push(HostFile { name, path, format }),
                None => machine.warnings.push(t!("{name} is not backed up, because its file was not found")),
            }
            continue;
        }
        let names = [text(&block["device"]), device, text(&medium["node-name"])];
        let name = names.into_iter().find(|name| is_name(name)).unwrap_or_default().into();
        let other_bus = if block["removable"] == true { "usb" } else { "ide" };
        let bus = ["virtio", "scsi", "nvme", "usb"]
            .into_iter()
            .find(|bus| text(&model).contains(bus))
            .unwrap_or(other_bus)
            .into();
        // Some devices have no such property.
        let boot_order = monitor.property(text(&block["qdev"]), "bootindex").ok().and_then(|index| index.as_u64());
        let sector_size = monitor.property(text(&block["qdev"]), "logical_block_size").ok();
        let sector_size = sector_size.and_then(|len| len.as_u64()?.try_into().ok()).filter(|len| *len > 0);
        machine.disks.push(MachineDrive { name, bus, boot_order, path, format, sector_size, device: device.into() });
    }
    // QEMU may be built without TPMs.
    if monitor.list("query-tpm").is_ok_and(|all| !all.is_empty()) {
        machine.warnings.push(NO_TPM.into());
    }
    if monitor.property("/machine", "kernel")? != "" {
        machine.warnings.push(NO_KERNEL.into());
    }
    Ok(machine)
}

/// The path of a file that QEMU names. QEMU may have left the folder that the name is relative to.
fn opened_as(process: Option<&Path>, name: &str) -> Option<PathBuf> {
    if name.starts_with('/') {
        return Some(PathBuf::from(name)).filter(|path| path.exists());
    }
    let open = std::fs::read_dir(process?.join("fd")).ok()?.filter_map(|fd| fd.ok()?.path().read_link().ok());
    let mut found: BTreeSet<_> =
        open.filter(|path| path.ends_with(name.trim_start_matches("./").trim_start_matches("../"))).collect();
    if found.len() == 1 { found.pop_first() } else { None }
}
