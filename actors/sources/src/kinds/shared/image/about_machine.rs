//! The description of a machine, which is stored as `about.json` beside its images.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::sources::names::is_name;
use zoneward_zone::errors::WorkloadError;

use super::{RAW, Result};

/// The stored names of the firmware's code and variables, and of the TPM's state.
pub const FIRMWARE: [&str; 2] = ["firmware.fd", "firmware-vars.fd"];
pub const TPM: &str = "tpm.state";
/// The name of that state for `swtpm`.
pub const SWTPM_FILE: &str = "tpm2-00.permall";
pub(crate) const NO_TPM: &str = "its TPM state is not backed up: keep the guest's recovery key";
pub(crate) const NO_KERNEL: &str = "it boots from a kernel on the host, which is not backed up";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    pub time: String,
    pub running: bool,
    /// The guest's agent had frozen its file systems.
    pub frozen: bool,
    pub arch: String,
    /// QEMU's machine type.
    pub board: String,
    /// Bytes.
    pub memory: u64,
    pub cpus: u64,
    /// In the order of their buses.
    pub disks: Vec<MachineDrive>,
    pub files: Vec<HostFile>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command_line: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Text>,
    /// libvirt starts it when the host boots.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub autostart: bool,
    /// The service `libvirt-guests` starts it at boot, if it was running when the host shut down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resumes_at_boot: bool,
    #[serde(skip)]
    pub definition: Option<String>,
    #[serde(skip)]
    pub has_agent: bool,
    /// It boots by UEFI, and libvirt is to choose the firmware.
    #[serde(skip)]
    pub wants_uefi: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineDrive {
    pub name: String,
    /// `virtio`, `scsi`, `sata`, `ide`, `nvme` or `usb`.
    pub bus: String,
    pub boot_order: Option<u64>,
    /// `None` for a disk on a network, or an encrypted one.
    pub path: Option<PathBuf>,
    pub format: String,
    /// Bytes of a logical sector, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sector_size: Option<u32>,
    /// The id or the path of its device in the running QEMU.
    #[serde(skip)]
    pub device: String,
}

impl MachineDrive {
    pub fn image(&self) -> String {
        format!("{}{RAW}", self.name)
    }

    /// Its sector size, if a new machine must be configured with it. With another, the guest would not find its
    /// partitions.
    pub(crate) fn odd_sector_size(&self) -> Option<u32> {
        self.sector_size.filter(|len| *len != 512)
    }
}

/// A small file of the host that belongs to the machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostFile {
    pub name: String,
    pub path: PathBuf,
    pub format: String,
}

impl Machine {
    /// These names become parts of paths, of programs' names and of their options.
    pub(crate) fn check_names(&self) -> Result<()> {
        let names = BTreeSet::from_iter(self.disks.iter().map(|disk| &disk.name));
        if names.is_empty() {
            return Err(WorkloadError::Failed(t!("the virtual machine has no disks to back up")));
        }
        match names.len() == self.disks.len() && names.into_iter().chain([&self.arch]).all(|name| is_name(name)) {
            true => Ok(()),
            false => Err(WorkloadError::Failed(t!("each disk of the virtual machine needs a simple, unique id"))),
        }
    }

    pub(crate) fn file(&self, name: &str) -> Option<&HostFile> {
        self.files.iter().find(|file| file.name == name)
    }

    /// The machine type without its version, which this host's QEMU may not know.
    pub(crate) fn plain_board(&self) -> &'static str {
        ["q35", "pc"].into_iter().find(|family| self.board.contains(family)).unwrap_or("virt")
    }

    /// The position of a disk in the boot order, from 1.
    pub(crate) fn boot_rank(&self, disk: usize) -> usize {
        let key = |i: usize| (self.disks[i].boot_order.unwrap_or(u64::MAX), i);
        (0..self.disks.len()).filter(|other| key(*other) <= key(disk)).count()
    }
}
