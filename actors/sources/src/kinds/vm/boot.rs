//! Boots a stored machine in a QEMU of its own, without a network and without any device of the host.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde_json::json;
use zoneward_sectors::fsx;
use zoneward_zone::errors::WorkloadError;

use super::Result;
use crate::kinds::qemu::monitor::{MachineAccess, Monitor};
use crate::kinds::shared::image::about_machine::{FIRMWARE, Machine, SWTPM_FILE, TPM};
use crate::kinds::shared::image::started::StartedImages;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::image::window::qcow2;
use crate::kinds::shared::sandbox::unused_id;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, Tool, WaitLimits, program};

/// The usual paths of UEFI's code, by the length of the matching variables.
const UEFI: [(u64, &str); 4] = [
    (540_672, "/usr/share/OVMF/OVMF_CODE_4M.fd"),
    (131_072, "/usr/share/OVMF/OVMF_CODE.fd"),
    (131_072, "/usr/share/edk2/ovmf/OVMF_CODE.fd"),
    (64 << 20, "/usr/share/AAVMF/AAVMF_CODE.fd"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reboot {
    Allowed,
    /// QEMU ends instead, also if the BIOS finds nothing to boot.
    Ends,
}

/// Runs a stored machine, whose writes stay in the folder `dir`.
pub(crate) fn start(stored: StoredImages, dir: &Path, reboot: Reboot, stop: &Arc<AtomicBool>) -> Result<StartedImages> {
    let machine = stored.machine()?;
    let names: Vec<String> = machine.disks.iter().map(|disk| disk.image()).collect();
    StartedImages::start(stored, &names, dir, stop, |copy, timeouts| run(copy, &machine, reboot, timeouts))
}

/// Returns QEMU and its helpers, once QEMU answers.
fn run(copy: &mut StartedImages, machine: &Machine, reboot: Reboot, timeouts: &WaitLimits) -> Result<Vec<Tool>> {
    let mut qemu = program(&format!("qemu-system-{}", machine.arch))?;
    let board = machine.plain_board();
    let top = copy.folder.display();
    let has_kvm = machine.arch == std::env::consts::ARCH && has_kvm();
    let listening = |name: &str| format!("path={top}/{name},server=on,wait=off");
    qemu.args(["-nodefaults", "-no-user-config", "-nic", "none", "-display", "none", "-machine", board, "-cpu", "max"]);
    qemu.args(["-accel", if has_kvm { "kvm" } else { "tcg" }]);
    confine(&mut qemu, timeouts)?;
    qemu.args(["-m", &(machine.memory >> 20).to_string(), "-smp", &machine.cpus.max(1).to_string()]);
    qemu.args(["-chardev", &format!("socket,id=qmp,{}", listening("qmp.sock")), "-mon", "qmp,mode=control"]);
    let serial = format!("socket,id=serial,logfile={top}/console.log,{}", listening("console.sock"));
    qemu.args(["-chardev", &serial, "-serial", "chardev:serial", "-vnc", &format!("unix:{top}/vnc.sock")]);
    qemu.args(["-device", if board == "virt" { "ramfb" } else { "VGA" }]);
    if reboot == Reboot::Ends {
        qemu.args(["-no-reboot", "-boot", "reboot-timeout=0"]);
    }
    if !has_kvm {
        copy.warnings.push(EMULATED.into());
    }
    add_disks(&mut qemu, copy, machine);
    add_firmware(&mut qemu, copy, machine)?;
    let tpm = machine.file(TPM).map(|_| add_tpm(&mut qemu, copy, board, timeouts)).transpose()?;
    (copy.screen, copy.console) = (Some(copy.folder.join("vnc.sock")), Some(copy.folder.join("console.log")));
    copy.socket = copy.folder.join("qmp.sock");
    let access = MachineAccess::Socket(copy.socket.clone());
    // The guest is paused, so that a failure up to here is this node's, and not the backup's.
    let started =
        Tool::run(qemu.arg("-S"), timeouts)?.until(|| matches!(Monitor::open(&access, timeouts), Ok(Some(_))));
    let qemu = started.map_err(|e| if let WorkloadError::Failed(why) = e { WorkloadError::Missing(why) } else { e })?;
    if let Some(mut monitor) = Monitor::open(&access, timeouts)? {
        monitor.call("cont", json!({}))?;
    }
    Ok([qemu].into_iter().chain(tpm).collect())
}

/// Root's QEMU opens its files, and then switches to an unused user. For that it needs the system calls that change
/// users.
fn confine(qemu: &mut Command, timeouts: &WaitLimits) -> Result<()> {
    let Some(id) = unused_id() else {
        qemu.args(["-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny"]);
        return Ok(());
    };
    let help = Tool::run(Command::new(qemu.get_program()).arg("-help"), timeouts)?.text()?;
    // QEMU 9.1 has renamed the option.
    match help.lines().any(|line| line.starts_with("-run-with") && line.contains("user=")) {
        true => qemu.args(["-run-with", &format!("user={id}:{id}")]),
        false => qemu.args(["-runas", &format!("{id}:{id}")]),
    };
    qemu.args(["-sandbox", "on,obsolete=deny,spawn=deny"]);
    Ok(())
}

pub(super) const EMULATED: &str = "this node has no KVM, so the virtual machine is emulated and runs slowly";

pub(super) fn has_kvm() -> bool {
    std::fs::File::options().read(true).write(true).open("/dev/kvm").is_ok()
}

/// Each disk keeps its kind of bus, for which the guest has a driver.
fn add_disks(qemu: &mut Command, copy: &StartedImages, machine: &Machine) {
    for (i, (disk, overlay)) in machine.disks.iter().zip(&copy.overlays).enumerate() {
        let (controller, device) = match &*disk.bus {
            "ide" if machine.plain_board() == "pc" => (None, "ide-hd".into()),
            "ide" | "sata" => (Some("ahci"), format!("ide-hd,bus=bus{i}.0")),
            "scsi" => (Some("virtio-scsi-pci"), format!("scsi-hd,bus=bus{i}.0")),
            "usb" => (Some("qemu-xhci"), format!("usb-storage,bus=bus{i}.0")),
            "nvme" => (None, format!("nvme,serial={i}")),
            _ => (None, "virtio-blk-pci".into()),
        };
        let sectors = disk.odd_sector_size().map(|len| format!(",logical_block_size={len},physical_block_size={len}"));
        let device = device + &sectors.unwrap_or_default();
        let mut node = qcow2(&overlay.path);
        node["node-name"] = format!("disk{i}").into();
        qemu.args(controller.into_iter().flat_map(|model| ["-device".into(), format!("{model},id=bus{i}")]));
        qemu.args([
            "-blockdev",
            &node.to_string(),
            "-device",
            &format!("{device},drive=disk{i},bootindex={}", machine.boot_rank(i)),
        ]);
    }
}

/// QEMU would open the file that a qcow2 header names as its backing or its data.
pub(super) fn require_self_contained(name: &str, bytes: &[u8]) -> Result<()> {
    let names_a_file = bytes.starts_with(b"QFI\xfb")
        && (bytes.get(8..16) != Some(&[0; 8]) || bytes.get(79).is_some_and(|bits| bits & 4 != 0));
    if names_a_file {
        return Err(WorkloadError::Unfit(t!("{name} depends on a file that is not backed up")));
    }
    Ok(())
}

/// Writes a stored file, unless an earlier start has done so.
pub(super) fn put(stored: &StoredImages, name: &str, path: PathBuf) -> Result<PathBuf> {
    if !path.exists() {
        let bytes = stored.bytes(name)?;
        require_self_contained(name, &bytes)?;
        fsx::write_durably(&path, &bytes, 0o600).map_err(WorkloadError::at(&path))?;
    }
    Ok(path)
}

fn add_firmware(qemu: &mut Command, copy: &StartedImages, machine: &Machine) -> Result<()> {
    if machine.file(FIRMWARE[0]).is_none() && machine.file(FIRMWARE[1]).is_some() {
        let len = copy.stored.extents(FIRMWARE[1])?.sums().len;
        let found = UEFI.iter().find(|(fits, path)| *fits == len && Path::new(path).exists());
        let (_, code) = found
            .ok_or_else(|| WorkloadError::Missing(t!("this node has no UEFI firmware: install the package ovmf")))?;
        qemu.args(["-drive", &format!("if=pflash,unit=0,format=raw,readonly=on,file={code}")]);
    }
    for (unit, file) in FIRMWARE.iter().enumerate().filter_map(|(unit, name)| Some((unit, machine.file(name)?))) {
        let path = put(&copy.stored, &file.name, copy.folder.join(&file.name))?;
        let format = if file.format == "qcow2" { "qcow2" } else { "raw" };
        let is_code = if unit == 0 { "on" } else { "off" };
        qemu.args([
            "-drive",
            &format!("if=pflash,unit={unit},format={format},readonly={is_code},file={}", path.display()),
        ]);
    }
    Ok(())
}

fn add_tpm(qemu: &mut Command, copy: &StartedImages, board: &str, timeouts: &WaitLimits) -> Result<Tool> {
    let mut swtpm = program("swtpm")?;
    let socket = copy.folder.join("tpm.sock");
    put(&copy.stored, TPM, copy.folder.join(SWTPM_FILE))?;
    fsx::remove_file(&socket)?;
    swtpm.args(["socket", "--tpm2", "--tpmstate", &format!("dir={}", copy.folder.display())]);
    swtpm.args(["--ctrl", &format!("type=unixio,path={}", socket.display())]);
    qemu.args([
        "-chardev",
        &format!("socket,id=swtpm,path={}", socket.display()),
        "-tpmdev",
        "emulator,id=tpm,chardev=swtpm",
    ]);
    qemu.args(["-device", if board == "virt" { "tpm-tis-device,tpmdev=tpm" } else { "tpm-tis,tpmdev=tpm" }]);
    Tool::run(&mut swtpm, timeouts)?.until(|| socket.exists())
}

/// Fails until an operating system runs: it prompts for a login on the serial console, or writes more than a boot
/// loader does.
pub(crate) fn check_booted(copy: &StartedImages, timeouts: &WaitLimits) -> Result<()> {
    const WRITTEN_MIN: u64 = 256 << 10;
    let console =
        copy.console.iter().flat_map(|path| fsx::read_limited(path, ANSWER_LEN_MAX)).next().unwrap_or_default();
    let monitor = Monitor::open(&MachineAccess::Socket(copy.socket.clone()), timeouts)?;
    let disks = monitor.map(|mut monitor| monitor.list("query-blockstats")).transpose()?.unwrap_or_default();
    let written: u64 = disks.iter().filter_map(|disk| disk["stats"]["wr_bytes"].as_u64()).sum();
    let has_booted = written >= WRITTEN_MIN || String::from_utf8_lossy(&console).contains("login:");
    if !has_booted {
        return Err(WorkloadError::Failed(t!("the guest neither wrote to its disks nor showed a login prompt")));
    }
    Ok(())
}
