//! A machine of this node's libvirt, through `virsh`.

use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use zoneward_zone::errors::WorkloadError;

use super::xml::Element;
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::about_machine::{
    FIRMWARE, HostFile, Machine, MachineDrive, NO_KERNEL, NO_TPM, SWTPM_FILE, TPM,
};
use crate::kinds::shared::tool::{Tool, WaitLimits, program};

/// The daemons of this node. Other URIs lead to other hosts, or name a command.
pub const URIS: [&str; 2] = ["qemu:///system", "qemu:///session"];
/// This link exists if the service `libvirt-guests` is enabled.
const GUESTS_SERVICE: &str = "/etc/systemd/system/multi-user.target.wants/libvirt-guests.service";
/// That service's script and its settings, in the order in which they set `ON_BOOT`.
const GUESTS_SETTINGS: [&str; 4] = [
    "/usr/libexec/libvirt-guests.sh",
    "/usr/lib/libvirt/libvirt-guests.sh",
    "/etc/sysconfig/libvirt-guests",
    "/etc/default/libvirt-guests",
];

/// The variables that name a user's folders, with their defaults in the home directory.
const CONFIG: (&str, &str) = ("XDG_CONFIG_HOME", ".config");
const CACHE: (&str, &str) = ("XDG_CACHE_HOME", ".cache");

/// Whether the host's boot starts the machines that were running when it shut down.
fn host_resumes_guests() -> bool {
    let settings: Vec<String> = GUESTS_SETTINGS.iter().flat_map(std::fs::read_to_string).collect();
    let last =
        settings.iter().flat_map(|text| text.lines()).rev().find_map(|line| line.trim().strip_prefix("ON_BOOT="));
    Path::new(GUESTS_SERVICE).exists()
        && last.is_some_and(|value| value.trim_start_matches(['"', '\'']).starts_with("start"))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LibvirtDomain {
    pub is_session: bool,
    pub name: String,
}

impl LibvirtDomain {
    pub fn at(uri: Option<&str>, name: &str) -> Self {
        Self { is_session: uri == Some(URIS[1]), name: name.into() }
    }

    pub fn uri(&self) -> &'static str {
        URIS[usize::from(self.is_session)]
    }

    pub fn command(&self, args: &[&str]) -> Result<Command> {
        let mut virsh = program("virsh")?;
        virsh.args(["--quiet", "--connect", self.uri()]).args(args);
        Ok(virsh)
    }

    pub fn ask_host(&self, args: &[&str], timeouts: &WaitLimits) -> Result<String> {
        Ok(Tool::run(&mut self.command(args)?, timeouts)?.text()?.trim().to_owned())
    }

    pub fn ask(&self, verb: &str, args: &[&str], timeouts: &WaitLimits) -> Result<String> {
        self.ask_host(&[&[verb, "--domain", &self.word(timeouts)?], args].concat(), timeouts)
    }

    /// The machine as an argument of `virsh`, which takes a number for the id of whichever machine currently has it.
    pub(crate) fn word(&self, timeouts: &WaitLimits) -> Result<String> {
        if self.name.parse::<i32>().is_err() {
            return Ok(self.name.clone());
        }
        let none = || WorkloadError::Failed(t!("libvirt has no virtual machine named {}", self.name));
        self.listed_uuid(&["--all"], timeouts)?.ok_or_else(none)
    }

    fn listed_uuid(&self, options: &[&str], timeouts: &WaitLimits) -> Result<Option<String>> {
        let all = self.ask_host(&[&["list", "--uuid", "--name"], options].concat(), timeouts)?;
        let mut all = all.lines().filter_map(|line| line.split_once(' '));
        Ok(all.find(|(uuid, name)| [uuid, name.trim()].contains(&&*self.name)).map(|(uuid, _)| uuid.into()))
    }

    pub fn exists(&self, timeouts: &WaitLimits) -> Result<bool> {
        Ok(self.listed_uuid(&["--all"], timeouts)?.is_some())
    }

    /// Whether `virsh list` has it with this filter, such as `--autostart`.
    pub fn is_listed(&self, filter: &str, timeouts: &WaitLimits) -> Result<bool> {
        Ok(self.listed_uuid(&["--all", filter], timeouts)?.is_some())
    }

    /// Runs `define` or `create`. A definition may hold passwords, so it is in no argument and no file.
    pub fn send(&self, words: &[&str], definition: &Element, timeouts: &WaitLimits) -> Result<()> {
        let virsh = Tool::start("virsh", &mut self.command(&[words, &["/dev/stdin"]].concat())?, timeouts)?;
        virsh.feed(Cursor::new(definition.to_string())).map(drop)
    }

    /// Whether its QEMU runs. The guest may be paused.
    pub fn runs(&self, timeouts: &WaitLimits) -> Result<bool> {
        Ok(self.running_uuid(timeouts)?.is_some())
    }

    /// `None` if it is off.
    pub fn running_uuid(&self, timeouts: &WaitLimits) -> Result<Option<String>> {
        self.listed_uuid(&[], timeouts)
    }

    /// A folder of libvirt: `system`, or for a session the folder `own` in the one that a variable names.
    fn folder(&self, system: &str, (variable, default): (&str, &str), own: &str) -> PathBuf {
        let top = std::env::var_os(variable).map(PathBuf::from).or(std::env::home_dir().map(|home| home.join(default)));
        match top {
            Some(top) if self.is_session => top.join(own),
            _ => system.into(),
        }
    }

    /// The folder with the firmware variables, snapshots and saved memory of all machines.
    pub fn state_folder(&self) -> PathBuf {
        self.folder("/var/lib/libvirt/qemu", CONFIG, "libvirt/qemu")
    }

    /// The folder in which libvirt keeps the TPM of the machine with this UUID.
    pub fn tpm_folder(&self, uuid: &str) -> PathBuf {
        self.folder("/var/lib/libvirt/swtpm", CONFIG, "libvirt/qemu/swtpm").join(uuid)
    }

    /// The file of a TPM 2.0 in that folder.
    pub fn tpm_state(&self, uuid: &str) -> PathBuf {
        self.tpm_folder(uuid).join("tpm2").join(SWTPM_FILE)
    }

    /// The logs of its QEMU and its TPM.
    pub fn logs(&self) -> [PathBuf; 2] {
        [("/var/log/libvirt/qemu", ".log"), ("/var/log/swtpm/libvirt/qemu", "-swtpm.log")]
            .map(|(system, end)| self.folder(system, CACHE, "libvirt/qemu/log").join(format!("{}{end}", self.name)))
    }

    pub(crate) fn machine(&self, timeouts: &WaitLimits) -> Result<Machine> {
        let now = Element::parse(&self.ask("dumpxml", &[], timeouts)?)?;
        let number = |path| now.get(path).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
        let is_agent = |port: &&Element| port.is("@name", "org.qemu.guest_agent.0") && port.is("@state", "connected");
        let disks = now.all("devices/disk").into_iter().filter(|disk| disk.is("@device", "disk"));
        let mut machine = Machine {
            arch: now.get("os/type@arch").unwrap_or_default().replace("i686", "i386"),
            board: now.get("os/type@machine").unwrap_or_default(),
            memory: number("memory") << 10,
            cpus: number("vcpu"),
            disks: disks.map(|disk| self.drive(disk, timeouts)).collect::<Result<_>>()?,
            definition: Some(self.ask("dumpxml", &["--inactive", "--security-info"], timeouts)? + "\n"),
            has_agent: now.all("devices/channel/target").iter().any(is_agent),
            autostart: self.is_listed("--autostart", timeouts)?,
            resumes_at_boot: !self.is_session && host_resumes_guests(),
            ..Machine::default()
        };
        // libvirt boots from the first bus that it meets, and there from the first name.
        let buses: Vec<String> = machine.disks.iter().map(|disk| disk.bus.clone()).collect();
        machine
            .disks
            .sort_by_key(|disk| (buses.iter().position(|bus| *bus == disk.bus), disk.name.len(), disk.name.clone()));
        let uuid = now.get("uuid").unwrap_or_default();
        let tpm = now.all("devices/tpm/backend/encryption").is_empty().then(|| self.tpm_state(&uuid));
        let code = if now.is("os/loader@type", "pflash") { now.get("os/loader").map(PathBuf::from) } else { None };
        let variables = now.get("os/nvram").or(now.get("os/nvram/source@file")).map(PathBuf::from);
        // Some releases name the variables only while the machine runs, if they chose the firmware themselves.
        let usual = || Some(self.state_folder().join("nvram").join(format!("{}_VARS.fd", now.get("name")?)));
        let variables = if variables.is_none() && now.is("os@firmware", "efi") { usual() } else { variables };
        let format = now.get("os/loader@format").unwrap_or_else(|| "raw".into());
        for (name, path, format) in
            [(FIRMWARE[0], code, &*format), (FIRMWARE[1], variables, &format), (TPM, tpm, "raw")]
        {
            // A machine that never ran has no state yet. A file out of this user's reach fails when it is read.
            let path = path.filter(|path| {
                !matches!(path.try_exists(), Ok(false)) && (name != TPM || !now.all("devices/tpm").is_empty())
            });
            machine.files.extend(path.map(|path| HostFile { name: name.into(), path, format: format.into() }));
        }
        let has_lun = now.all("devices/disk").iter().any(|disk| disk.is("@device", "lun"));
        let lacks = [
            (!now.all("devices/tpm").is_empty() && machine.file(TPM).is_none(), NO_TPM),
            (now.get("os/kernel").is_some(), NO_KERNEL),
            (
                has_lun || !now.all("devices/filesystem").is_empty(),
                "folders and LUNs passed through from the host are not backed up",
            ),
        ];
        machine.warnings.extend(lacks.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.into()));
        Ok(machine)
    }

    fn drive(&self, disk: &Element, timeouts: &WaitLimits) -> Result<MachineDrive> {
        let volume = disk.get("source@pool").zip(disk.get("source@volume"));
        let in_pool =
            volume.map(|(pool, name)| self.ask_host(&["vol-path", "--pool", &pool, "--vol", &name], timeouts));
        let path = in_pool.transpose()?.or(disk.get("source@file")).or(disk.get("source@dev"));
        let is_plain =
            ["encryption", "source/encryption", "source/slices"].iter().all(|part| disk.all(part).is_empty());
        Ok(MachineDrive {
            name: disk.get("target@dev").unwrap_or_default(),
            bus: disk.get("target@bus").unwrap_or_default(),
            boot_order: disk.get("boot@order").and_then(|order| order.parse().ok()),
            path: path.map(PathBuf::from).filter(|path| is_plain && path.is_absolute()),
            format: disk.get("driver@type").unwrap_or_else(|| "raw".into()),
            sector_size: disk.get("blockio@logical_block_size").and_then(|len| len.parse().ok()),
            device: disk.get("alias@name").unwrap_or_default(),
        })
    }
}
