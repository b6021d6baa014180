//! A machine that has mirrors: whether it could run on a standby node, and the steps that move it there.
//!
//! Its definition comes from another node. So the machine gets no device or file of this host, unless the user has
//! asked for that here with `--as-stored`. It keeps its UUID, its MAC addresses, its firmware and its TPM.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::names::is_name;
use zoneward_sectors::fsx;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::home::mirrors::MirrorRecords;
use zoneward_zone::util::log::chain;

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

/// A machine as a checkpoint or a mirror describes it.
pub struct StandbyMachine<'a> {
    source: &'a Source,
    machine: Machine,
    /// Only a machine of libvirt has these.
    libvirt: Option<(LibvirtDomain, Element)>,
    /// The parts of the definition that were removed, because they belong to the host.
    detached: Vec<String>,
    timeouts: WaitLimits,
}

fn timeouts(source: &Source) -> WaitLimits {
    WaitLimits::unstoppable(source.reading.limit_s.into())
}

/// Whether any disk of a machine is in a folder.
pub(super) fn runs_from(machine: &Machine, folder: &Path) -> bool {
    let files = machine.disks.iter().filter_map(|disk| disk.path.as_ref()?.canonicalize().ok());
    files.into_iter().any(|file| file.starts_with(folder))
}

impl<'a> StandbyMachine<'a> {
    /// `file` returns the content of one of the backup's small files.
    pub(crate) fn new(source: &'a Source, as_stored: bool, file: impl Fn(&str) -> Result<Vec<u8>>) -> Result<Self> {
        let machine: Machine =
            serde_json::from_slice(&file(ABOUT)?).map_err(|e| WorkloadError::Failed(t!("{ABOUT:t}: {e}")))?;
        machine.check_names()?;
        let mut standby = Self { source, machine, libvirt: None, detached: Vec::new(), timeouts: timeouts(source) };
        if let MachineAccess::Libvirt(domain) = MachineAccess::of(source) {
            let mut xml = Element::parse(&String::from_utf8_lossy(&file(definition::FILE)?))?;
            let has_generation = !xml.all("genid").is_empty();
            if !as_stored {
                standby.detached = definition::detach(&mut xml, &standby.machine);
                standby.detached.retain(|part| !source.excludes.contains(part));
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
        Self::new(source, as_stored, |name| read(&folder.join(name)))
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
        if !self.detached.is_empty() {
            let gone = self.detached.join(", ");
            all.push(t!("these components depend on the host and are kept only with --as-stored: {gone}"));
        }
        all
    }

    /// Why the machine could not be started on this node, from this folder.
    pub fn obstacles(&self, folder: &Path) -> Vec<Text> {
        let Some((domain, xml)) = &self.libvirt else { return Vec::new() };
        let mut all = Vec::new();
        if let Err(e) = self.find_obstacles(domain, xml, folder, &mut all) {
            all.push(chain(&e));
        }
        all
    }

    fn find_obstacles(&self, domain: &LibvirtDomain, xml: &Element, folder: &Path, all: &mut Vec<Text>) -> Result<()> {
        if let Some(taken) = self.taken_name(domain, xml)? {
            all.push(t!("libvirt already has a virtual machine {taken}"));
        }
        let networks = domain.ask_host(&["net-list", "--name"], &self.timeouts)?;
        let links = std::fs::read_to_string("/proc/self/net/dev")?;
        for interface in xml.all("devices/interface") {
            if let Some(network) = interface.get("source@network") {
                if !networks.lines().any(|line| line.trim() == network) {
                    all.push(t!("libvirt has no active network {network}"));
                }
            } else if let Some(link) = interface.get("source@bridge").or(interface.get("source@dev"))
                && !links.lines().filter_map(|line| line.split_once(':')).any(|(name, _)| name.trim() == link)
            {
                all.push(t!("the bridge or network interface {link} does not exist"));
            }
        }
        let is_closed =
            |above: &&Path| above.metadata().is_ok_and(|found| found.uid() == 0 && found.mode() & 0o011 == 0);
        if !domain.is_session
            && let Some(closed) = folder.ancestors().skip(1).find(is_closed)
        {
            all.push(t!("QEMU does not run as root, and cannot enter {}", closed.display()));
        }
        // This fails without KVM, or if this host's QEMU is too old for the machine type.
        let mut query = vec!["domcapabilities".to_owned()];
        for (option, path) in [("virttype", "@type"), ("arch", "os/type@arch"), ("machine", "os/type@machine")] {
            query.extend(xml.get(path).map(|value| format!("--{option}={value}")));
        }
        domain.ask_host(&Vec::from_iter(query.iter().map(String::as_str)), &self.timeouts).map(drop)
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
        let open = |path: &Path, mode| {
            std::fs::set_permissions(path, Permissions::from_mode(mode)).map_err(WorkloadError::at(path))
        };
        let is_defined = domain.exists(&self.timeouts)? && runs_from(&domain.machine(&self.timeouts)?, folder);
        if !is_defined {
            if let Some(taken) = self.taken_name(&domain, &xml)? {
                return Err(WorkloadError::Exists(format!("vm://{taken}")));
            }
            // libvirt gives QEMU's user the disks and the variables, but neither their folder nor the firmware's code.
            open(folder, 0o711)?;
            let disks = Vec::from_iter(self.machine.disks.iter().filter_map(|disk| disk.path.clone()));
            definition::set_disks(&mut xml, &self.machine, &disks, "raw");
            for (unit, name) in FIRMWARE.iter().enumerate() {
                let Some(file) = self.machine.file(name) else { continue };
                if unit == 0 {
                    open(&file.path, 0o644)?;
                }
                definition::set_firmware(&mut xml, unit, &file.path, file.format == "qcow2");
            }
            domain.send("define", &xml, &self.timeouts)?;
        }
        if let Some(stored) = self.machine.file(TPM)
            && !domain.runs(&self.timeouts)?
        {
            let uuid = xml.get("uuid").filter(|uuid| is_name(uuid)).ok_or_else(|| unexpected("virsh"))?;
            let path = domain.tpm_state(&uuid);
            let state = read(&stored.path)?;
            let made = path.parent().map_or(Ok(()), |above| fsx::create_dir_all(above, 0o711));
            made.and_then(|()| fsx::write_durably(&path, &state, 0o600)).map_err(WorkloadError::at(&path))?;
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

/// Powers off a machine that has moved to another node, and removes it from libvirt. Its disks and its firmware's
/// variables stay. Its definition and its TPM are saved in the state directory.
pub(crate) fn retire(home: &Path, domain: &LibvirtDomain, source: &Source) -> Result<()> {
    let timeouts = &timeouts(source);
    if !domain.exists(timeouts)? {
        return Ok(());
    }
    // A transient machine vanishes when it is powered off, and nothing may delay that.
    let described = domain.machine(timeouts);
    if domain.runs(timeouts)? {
        domain.ask("destroy", &[], timeouts)?;
    }
    let machine = described?;
    remember(home, source, Path::new(""), &machine)?;
    let records = MirrorRecords::of(home, source.id);
    // A later definition may lack devices that only this host has, so none replaces an earlier one.
    let seq = source.mirrors.moves.last().map_or(0, |last| last.seq);
    let save =
        |name, content: &[u8]| records.save_former(&format!("{seq}-{name}"), content).map_err(std::io::Error::from);
    save(definition::FILE, machine.definition.as_deref().unwrap_or_default().as_bytes())?;
    if domain.exists(timeouts)? {
        if let Some(tpm) = machine.file(TPM) {
            save(TPM, &read(&tpm.path)?)?;
        }
        let options = ["--keep-nvram", "--managed-save", "--snapshots-metadata", "--checkpoints-metadata"];
        domain.ask("undefine", &options, timeouts)?;
    }
    Ok(())
}

/// The disks that the machine last had on this node.
pub(crate) fn last_disks(home: &Path, source: &Source) -> Vec<MachineDrive> {
    last_seen(home, source).load_if_readable().map(|(_, machine)| machine.disks).unwrap_or_default()
}
