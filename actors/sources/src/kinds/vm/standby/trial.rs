//! The trial start: libvirt itself shows whether it can run a mirror's machine on this node.
//!
//! The machine is started paused, under another name and UUID, on empty disks and on copies of its firmware and TPM.
//! Those files are in a folder beside the mirror, where QEMU meets the same file system and permissions. The machine
//! is transient, and libvirt destroys it when `virsh` ends, even by a kill. The files are recorded before they are
//! made, so that [`sweep`] finds those of a killed trial.
//!
//! A trial that has passed is repeated for another definition, in another turn, and after a day.

use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use zoneward_model::records::Source;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_sectors::ids::Digest;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use super::{LOOK, StandbyMachine, open_to_qemu, put_tpm, use_files_in};
use crate::kinds::qemu::leftover::TIDY_S;
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::qemu::xml::Element;
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::about_machine::{FIRMWARE, Machine, TPM};
use crate::kinds::shared::tool::WaitLimits;
use crate::kinds::vm::boot::require_self_contained;
use crate::kinds::vm::definition;

/// The beginning of a trial machine's name.
pub(crate) const NAME_PREFIX: &str = "zoneward-trial-";
/// The extension of the record of a trial that has files.
const UNFINISHED: &str = "trial";
const DISK_LEN: u64 = 1 << 20;
const VALID_MS: u64 = 24 * 3600 * 1000;

/// The places at which a trial has files.
#[derive(Serialize, Deserialize)]
struct Trial {
    domain: LibvirtDomain,
    uuid: String,
    folder: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct PassedTrial {
    /// The hash of the definition that the machine would get.
    definition: Digest,
    turn: u64,
    at_ms: u64,
}

fn record_path(home: &Path, source: &Source, extension: &str) -> PathBuf {
    files::MACHINES.path(home).join(format!("{}.{extension}", source.id))
}

fn passed(home: &Path, source: &Source) -> HomeFile<PassedTrial> {
    HomeFile::at(&files::MACHINES, record_path(home, source, "passed"))
}

/// The file whose lock is held by whoever works on the trial of this record.
fn lock_file(record: &Path) -> std::io::Result<std::fs::File> {
    fsx::open_rw(&record.with_extension("lock"), 0o600)
}

pub(crate) fn forget(home: &Path, source: &Source) -> Result<()> {
    let record = passed(home, source);
    if record.path().exists() {
        fsx::remove_file(record.path()).map_err(WorkloadError::at(record.path()))?;
    }
    Ok(())
}

/// Fails with libvirt's reason if it cannot start the machine of the mirror in `mirror`.
pub(super) fn run_unless_passed(
    standby: &StandbyMachine<'_>,
    (domain, xml): (&LibvirtDomain, &Element),
    home: &Path,
    mirror: &Path,
) -> Result<()> {
    let source = standby.source;
    fsx::create_dir_all(&files::MACHINES.path(home), 0o700)?;
    let record = HomeFile::at(&files::MACHINES, record_path(home, source, UNFINISHED));
    let _lock = LockedFile::wait(lock_file(record.path())?)?;
    discard(&record)?;

    let mut real = xml.clone();
    use_files_in(mirror, &mut real, &standby.machine);
    let this =
        PassedTrial { definition: sha256(&[real.to_string().as_bytes()]), turn: source.mirrors.turn, at_ms: now_ms() };
    if let Some(last) = passed(home, source).load_if_readable()
        && last.definition == this.definition
        && last.turn == this.turn
        && last.at_ms.abs_diff(this.at_ms) < VALID_MS
    {
        return Ok(());
    }
    forget(home, source)?;

    let trial = Trial::new(domain, source, mirror);
    if trial.folder.symlink_metadata().is_ok() {
        return Err(WorkloadError::Exists(trial.folder.display().to_string()));
    }
    record.store(&trial).map_err(std::io::Error::from)?;
    let started = trial.start(standby, xml.clone());
    let discarded = discard(&record);
    started.and(discarded)?;
    Ok(passed(home, source).store(&this).map_err(std::io::Error::from)?)
}

/// Removes the files of killed trials.
pub(crate) fn sweep(home: &Path) -> Vec<ZoneError> {
    let folder = files::MACHINES.path(home);
    let sweep_one = |path: &Path| -> Result<()> {
        let Some(_lock) = LockedFile::take(lock_file(path)?)? else { return Ok(()) };
        discard(&HomeFile::at(&files::MACHINES, path.to_owned()))
    };
    let all = folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let records = all.filter(|path| path.extension().is_some_and(|extension| extension == UNFINISHED));
    records.filter_map(|path| sweep_one(&path).err().map(|e| e.of(path.as_os_str().as_bytes()))).collect()
}

/// Ends the recorded trial, if there is one, and removes its files. The caller holds its lock.
fn discard(record: &HomeFile<Trial>) -> Result<()> {
    let Some(Trial { domain, uuid, folder }) = record.load_if_readable() else { return Ok(()) };
    let timeouts = &WaitLimits::unstoppable(TIDY_S);
    let since = Instant::now();
    // libvirt is destroying it by itself, and still writes its files.
    while domain.exists(timeouts)? {
        timeouts.check("libvirt", since)?;
        std::thread::sleep(LOOK / 4);
    }
    for path in [folder, domain.tpm_folder(&uuid)] {
        match std::fs::remove_dir_all(&path) {
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            removed => removed.map_err(WorkloadError::at(&path))?,
        }
    }
    // Only root may remove the logs of the system's libvirt.
    for log in domain.logs() {
        dropped("remove the log of a trial start", fsx::remove_file(&log));
    }
    fsx::remove_file(record.path()).map_err(WorkloadError::at(record.path()))
}

impl Trial {
    fn new(real: &LibvirtDomain, source: &Source, mirror: &Path) -> Self {
        let hash = sha256(&[NAME_PREFIX.as_bytes(), &source.id.0, mirror.as_os_str().as_bytes()]);
        let hex = |from: usize, to: usize| String::from_iter(hash.0[from..to].iter().map(|byte| format!("{byte:02x}")));
        Self {
            domain: LibvirtDomain { name: format!("{NAME_PREFIX}{}", hex(0, 4)), ..*real },
            uuid: [hex(0, 4), hex(4, 6), hex(6, 8), hex(8, 10), hex(10, 16)].join("-"),
            folder: mirror.with_added_extension("zoneward-trial"),
        }
    }

    fn start(&self, standby: &StandbyMachine<'_>, mut xml: Element) -> Result<()> {
        let machine = &standby.machine;
        self.make_files(standby)?;
        use_files_in(&self.folder, &mut xml, machine);
        *xml.child("name") = Element::new("name", &[]).with_text(&self.domain.name);
        definition::renew_identity(&mut xml, &self.uuid);
        isolate(&mut xml, machine, &self.folder)?;
        self.domain.send(&["create", "--paused", "--autodestroy"], &xml, &standby.timeouts)
    }

    fn make_files(&self, standby: &StandbyMachine<'_>) -> Result<()> {
        let machine = &standby.machine;
        fsx::create_dir_all(&self.folder, 0o700).map_err(WorkloadError::at(&self.folder))?;
        for disk in &machine.disks {
            let path = self.folder.join(disk.image());
            fsx::create_new(&path, 0o600).and_then(|file| file.set_len(DISK_LEN)).map_err(WorkloadError::at(&path))?;
        }
        for name in FIRMWARE.into_iter().filter(|name| machine.file(name).is_some()) {
            let content = (standby.file)(name)?;
            require_self_contained(name, &content)?;
            let path = self.folder.join(name);
            let written = fsx::create_new(&path, 0o600).and_then(|file| fsx::write_all_at(&file, &content, 0));
            written.map_err(WorkloadError::at(&path))?;
        }
        if machine.file(TPM).is_some() {
            put_tpm(&self.domain, &self.uuid, &(standby.file)(TPM)?)?;
        }
        open_to_qemu(&self.folder, machine)
    }
}

/// Keeps the trial from opening anything that the real machine writes, or that the host uses. Apart from the firmware's
/// variables and the TPM, only a definition that is used `--as-stored` has such parts.
fn isolate(xml: &mut Element, machine: &Machine, folder: &Path) -> Result<()> {
    // QEMU's own arguments may name any file.
    xml.remove(&["qemu:commandline"]);
    // libvirt demands that this UUID is the machine's.
    let tables = xml.children.iter_mut().filter(|e| e.name == "sysinfo").flat_map(|info| &mut info.children);
    for table in tables {
        table.children.retain(|entry| !entry.is("@name", "uuid"));
    }
    let has_variables =
        !xml.all("os/nvram").is_empty() || xml.is("os@firmware", "efi") || xml.is("os/loader@type", "pflash");
    if has_variables && machine.file(FIRMWARE[1]).is_none() && !xml.is("os/loader@stateless", "yes") {
        // libvirt fills the file from its template.
        let variables = xml.child("os").child("nvram");
        variables.unset("type");
        variables.remove(&["source"]);
        *variables = variables.clone().with_text(&folder.join(FIRMWARE[1]).to_string_lossy());
    }
    let devices = xml.child("devices");
    for mut device in std::mem::take(&mut devices.children) {
        if isolate_device(&mut device, folder)? {
            devices.children.push(device);
        }
    }
    Ok(())
}

/// Returns whether the device takes part. What it would need of the host must exist, even if the trial does not open it.
fn isolate_device(device: &mut Element, folder: &Path) -> Result<bool> {
    let kind = device.get("@type").unwrap_or_default();
    match &*device.name.clone() {
        "emulator" => return Ok(true),
        "rng" if device.is("backend@model", "random") => return Ok(true),
        "disk" if device.get("source@file").is_some_and(|file| Path::new(&file).starts_with(folder)) => {
            return Ok(true);
        }
        "tpm" if device.is("backend@type", "emulator") => {
            let backend = device.child("backend");
            backend.unset("persistent_state");
            backend.remove(&["source"]);
            return Ok(true);
        }
        "interface" if ["network", "bridge", "direct", "user"].contains(&&*kind) => return Ok(!device.names_a_path()),
        "graphics" if ["vnc", "spice"].contains(&&*kind) && device.get("listen@socket").is_some() => {
            *device = definition::screen(&kind);
            return Ok(true);
        }
        "graphics" => return Ok(true),
        "serial" | "console" | "parallel" | "channel" => {
            // QEMU creates these files, and empties a log.
            for path in ["source@path", "log@file"].into_iter().filter_map(|path| device.get(path)) {
                let path = Path::new(&path);
                // libvirt makes its own folders when it starts the machine.
                if !path.iter().any(|folder| folder == "libvirt") {
                    require_present(if kind == "dev" { path } else { path.parent().unwrap_or(path) })?;
                }
            }
            device.remove(&["log"]);
            let listens = kind == "tcp" && device.is("source@mode", "bind");
            if !listens && !device.all("source").is_empty() {
                definition::connect_to_pty(device);
            }
            return Ok(true);
        }
        _ => {}
    }
    if !device.is("source@startupPolicy", "optional") {
        let named = ["source@file", "source@dev", "source@dir", "backend/device@path"].map(|path| device.get(path));
        for path in named.into_iter().flatten().chain(pci_device(device)).filter(|path| path.starts_with('/')) {
            require_present(Path::new(&path))?;
        }
    }
    Ok(device.all("source").is_empty() && device.all("backend/source").is_empty() && !device.names_a_path())
}

/// The host's PCI device that is passed through, as a path in `/sys`.
fn pci_device(device: &Element) -> Option<String> {
    let number =
        |key: &str| u32::from_str_radix(device.get(&format!("source/address@{key}"))?.strip_prefix("0x")?, 16).ok();
    let [domain, bus, slot, function] = ["domain", "bus", "slot", "function"].map(number);
    Some(format!("/sys/bus/pci/devices/{:04x}:{:02x}:{:02x}.{:x}", domain?, bus?, slot?, function?))
}

fn require_present(path: &Path) -> Result<()> {
    path.metadata().map(drop).map_err(WorkloadError::at(path))
}
