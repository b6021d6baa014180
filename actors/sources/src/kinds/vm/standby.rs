//! A machine that has mirrors: whether it could run on a standby node, and the steps that move it there.
//!
//! Its definition comes from another node. So the machine gets no device or file of this host, unless the user has
//! asked for that here with `--as-stored`. It keeps its UUID, its MAC addresses, its firmware and its TPM.

pub(crate) mod retirement;
pub(crate) mod trial;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::names::is_name;
use zoneward_sectors::fsx;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::chain;

use super::definition::Detached;
use super::{Result, definition, last_seen, read, remember};
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::qemu::monitor::MachineAccess;
use crate::kinds::qemu::xml::Element;
use crate::kinds::shared::image::about_machine::{FIRMWARE, Machine, MachineDrive, TPM};
use crate::kinds::shared::tool::{WaitLimits, unexpected};
use crate::kinds::shared::workload::ABOUT;

/// A guest that is still booting ignores the power button, so it is pressed again after this time.
const PRESS_AGAIN: Duration = Duration::from_secs(5);
/// The poll interval while a guest shuts down.
const LOOK: Duration = Duration::from_millis(200);

/// Returns the content of one of the backup's small files.
type SmallFiles<'a> = Box<dyn Fn(&str) -> Result<Vec<u8>> + 'a>;

/// A machine as a checkpoint or a mirror describes it.
pub struct StandbyMachine<'a> {
    source: &'a Source,
    machine: Machine,
    /// Only a machine of libvirt has these.
    libvirt: Option<(LibvirtDomain, Element)>,
    /// The parts of the definition that were removed or replaced, because they belong to the host.
    detached: Detached,
    file: SmallFiles<'a>,
    timeouts: WaitLimits,
}

fn timeouts(source: &Source) -> WaitLimits {
    WaitLimits::unstoppable(source.reading.limit_s.into())
}

/// Points a definition to the disks and the firmware in a folder, where they have the names of their backups.
fn use_files_in(folder: &Path, xml: &mut Element, machine: &Machine) {
    let disks = Vec::from_iter(machine.disks.iter().map(|disk| folder.join(disk.image())));
    definition::set_disks(xml, machine, &disks, "raw");
    for (unit, name) in FIRMWARE.iter().enumerate() {
        if let Some(file) = machine.file(name) {
            definition::set_firmware(xml, unit, &folder.join(name), file.format == "qcow2");
        }
    }
}

/// libvirt gives QEMU's user the disks and the variables, but neither their folder nor the firmware's code.
fn open_to_qemu(folder: &Path, machine: &Machine) -> Result<()> {
    let open = |path: &Path, mode| {
        std::fs::set_permissions(path, Permissions::from_mode(mode)).map_err(WorkloadError::at(path))
    };
    open(folder, 0o711)?;
    if machine.file(FIRMWARE[0]).is_some() {
        open(&folder.join(FIRMWARE[0]), 0o644)?;
    }
    Ok(())
}

/// Gives the machine with this UUID the state of its TPM.
fn put_tpm(domain: &LibvirtDomain, uuid: &str, state: &[u8]) -> Result<()> {
    let path = domain.tpm_state(uuid);
    let made = path.parent().map_or(Ok(()), |above| fsx::create_dir_all(above, 0o711));
    made.and_then(|()| fsx::write_durably(&path, state, 0o600)).map_err(WorkloadError::at(&path))
}

/// Whether any disk of a machine is in a folder.
pub(super) fn runs_from(machine: &Machine, folder: &Path) -> bool {
    let files = machine.disks.iter().filter_map(|disk| disk.path.as_ref()?.canonicalize().ok());
    files.into_iter().any(|file| file.starts_with(folder))
}

impl<'a> StandbyMachine<'a> {
    pub(crate) fn new(source: &'a Source, as_stored: bool, file: SmallFiles<'a>) -> Result<Self> {
        let machine: Machine =
            serde_json::from_slice(&file(ABOUT)?).map_err(|e| WorkloadError::Failed(t!("{ABOUT:t}: {e}")))?;
        machine.check_names()?;
        let mut standby =
            Self { source, machine, libvirt: None, detached: Detached::default(), file, timeouts: timeouts(source) };
        if let MachineAccess::Libvirt(domain) = MachineAccess::of(source) {
            let mut xml = Element::parse(&String::from_utf8_lossy(&(standby.file)(definition::FILE)?))?;
            let has_generation = !xml.all("genid").is_empty();
            if !as_stored {
                standby.detached = definition::detach(&mut xml, &standby.machine);
                standby.detached.removed.retain(|part| !source.excludes.contains(part));
            }
            if has_generation {
                // A new id tells the guest that it may have gone back in time.
                *xml.child("genid") = Element::new("genid", &[]);
            }
            standby.libvirt = Some((domain, xml));
        }
        Ok(standby)
    }

    pub fn in_folder(source: &'a Source, as_stored: bool, folder: &Path) -> Result<Self> {
        let folder = folder.to_owned();
        Self::new(source, as_stored, Box::new(move |name| read(&folder.join(name))))
    }

    /// Why the live node would start the machine at boot, even after a takeover.
    pub fn fencing_gap(&self) -> Option<Text> {
        let (domain, _) = self.libvirt.as_ref()?;
        if self.machine.autostart {
            return Some(t!(
                "libvirt's autostart would start it on its old node after a takeover. Run there: virsh autostart \
                 --disable {0} && zoneward backup vm://{0}",
                domain.name
            ));
        }
        self.machine.resumes_at_boot.then(|| {
            t!("the service libvirt-guests would start it on its old node after a takeover. Set ON_BOOT=ignore in the \
                 settings of that service, and run a backup")
        })
    }

    /// What the machine has on its live node, and will lack after a move.
    pub fn losses(&self) -> Vec<Text> {
        let mut all = self.machine.warnings.clone();
        if !self.source.excludes.is_empty() {
            all.push(t!("excluded disks are not in the mirror: {}", self.source.excludes.join(", ")));
        }
        all.extend(self.detached.warnings());
        all
    }

    /// Why the machine could not be started on this node, from this folder. A trial start decides that.
    pub fn obstacle(&self, home: &Path, folder: &Path) -> Option<Text> {
        let (domain, xml) = self.libvirt.as_ref()?;
        // The trial has a name and a UUID of its own.
        let failure = match self.taken_name(domain, xml) {
            Ok(Some(taken)) => return Some(t!("libvirt already has a virtual machine {taken}")),
            Ok(None) => trial::run_unless_passed(self, (domain, xml), home, folder).err()?,
            Err(e) => e,
        };
        Some(chain(&failure))
    }

    /// The machine's name or UUID, if libvirt has it already. Defining the machine would replace that other one.
    fn taken_name(&self, domain: &LibvirtDomain, xml: &Element) -> Result<Option<String>> {
        let names = Vec::from_iter(xml.get("name").into_iter().chain(xml.get("uuid")));
        if !names.contains(&domain.name) {
            return Err(unexpected("virsh"));
        }
        for name in names {
            if (LibvirtDomain { name: name.clone(), ..*domain }).exists(&self.timeouts)? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Makes the files in a mirror's folder this node's machine. It can be repeated until the machine has started.
    pub(crate) fn install(mut self, home: &Path, folder: &Path) -> Result<()> {
        for disk in &mut self.machine.disks {
            *disk = MachineDrive { path: Some(folder.join(disk.image())), format: "raw".into(), ..disk.clone() };
        }
        self.machine.files.retain(|file| FIRMWARE.contains(&&*file.name) || file.name == TPM);
        for file in &mut self.machine.files {
            file.path = folder.join(&file.name);
        }
        let Some((domain, mut xml)) = self.libvirt.take() else {
            // While the machine is off, a backup reads the disks that are noted here.
            return remember(
                home,
                self.source,
                self.source.reading.from.as_deref().unwrap_or_default().as_ref(),
                &self.machine,
            );
        };
        let is_defined = domain.exists(&self.timeouts)? && runs_from(&domain.machine(&self.timeouts)?, folder);
        if !is_defined {
            if let Some(taken) = self.taken_name(&domain, &xml)? {
                return Err(WorkloadError::Exists(format!("vm://{taken}")));
            }
            open_to_qemu(folder, &self.machine)?;
            use_files_in(folder, &mut xml, &self.machine);
            domain.send(&["define"], &xml, &self.timeouts)?;
        }
        if let Some(stored) = self.machine.file(TPM)
            && !domain.runs(&self.timeouts)?
        {
            let uuid = xml.get("uuid").filter(|uuid| is_name(uuid)).ok_or_else(|| unexpected("virsh"))?;
            put_tpm(&domain, &uuid, &read(&stored.path)?)?;
        }
        Ok(())
    }
}

pub(crate) fn start(domain: &LibvirtDomain, source: &Source) -> Result<()> {
    let timeouts = &timeouts(source);
    if !domain.runs(timeouts)? {
        domain.ask("start", &[], timeouts)?;
    }
    Ok(())
}

/// Asks the guest to shut down, and waits for that. It is never forced, because it would lose writes.
pub(crate) fn shut_down(domain: &LibvirtDomain, source: &Source) -> Result<()> {
    let timeouts = &timeouts(source);
    if domain.is_listed("--with-managed-save", timeouts)? {
        return Err(WorkloadError::Failed(t!(
            "its memory is in a managed save, which no backup holds: start it first"
        )));
    }
    if domain.is_listed("--transient", timeouts)? {
        return Err(WorkloadError::Failed(t!("libvirt would forget it when it shuts down: define it first")));
    }
    if domain.is_listed("--state-paused", timeouts)? {
        domain.ask("resume", &[], timeouts)?;
    }
    let since = Instant::now();
    let mut press_at = since;
    while domain.runs(timeouts)? {
        if since.elapsed() > timeouts.silence {
            return Err(WorkloadError::Failed(t!(
                "the guest did not shut down within {} s",
                timeouts.silence.as_secs()
            )));
        }
        if Instant::now() >= press_at {
            press_at = Instant::now() + PRESS_AGAIN;
            // It may have gone off since it was listed.
            if let Err(e) = domain.ask("shutdown", &[], timeouts)
                && domain.runs(timeouts)?
            {
                return Err(e);
            }
        }
        std::thread::sleep(LOOK);
    }
    Ok(())
}

/// The disks that the machine last had on this node.
pub(crate) fn last_disks(home: &Path, source: &Source) -> Vec<MachineDrive> {
    last_seen(home, source).load_if_readable().map(|(_, machine)| machine.disks).unwrap_or_default()
}
