//! Creates a new libvirt machine from a stored one. Copying its disks first could take hours, so the guest runs on
//! overlays at once, while QEMU fills them from the backup.
//!
//! No existing machine or file is replaced. Once started, the guest holds data that no backup has. So a later failure
//! removes nothing: the guest pauses, and the same command resumes.

use std::fs::File;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::fsx;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::boot::{EMULATED, has_kvm, put};
use super::{Result, definition};
use crate::kinds::qemu::leftover::TIDY_S;
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::qemu::monitor::{MachineAccess, Monitor, text};
use crate::kinds::qemu::xml::Element;
use crate::kinds::shared::image::about_machine::{FIRMWARE, Machine, TPM};
use crate::kinds::shared::image::overlay::{GUEST_WAIT, ImageOverlay};
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::tool::{WaitLimits, unexpected};

/// The poll interval while disks are filled.
const LOOK: Duration = Duration::from_millis(500);
/// Attempts per disk. Power-cycling the guest ends one.
const TRIES: usize = 3;

/// A machine whose disks still read from the backup.
pub struct RestoredMachine {
    pub warnings: Vec<Text>,
    /// False if the guest can start only when its disks are filled.
    pub runs: bool,
    domain: LibvirtDomain,
    overlays: Vec<ImageOverlay>,
    stored: StoredImages,
    timeouts: WaitLimits,
    _served: Option<File>,
}

impl RestoredMachine {
    /// Defines and starts the machine `name`, or resumes one whose filling from this backup was interrupted.
    pub(crate) fn start(
        (stored, machine): (StoredImages, Machine),
        source: &Source,
        name: &str,
        as_stored: bool,
        stop: &Arc<AtomicBool>,
    ) -> Result<Self> {
        let domain = LibvirtDomain::at(source.reading.from.as_deref(), name);
        for disk in &machine.disks {
            stored.check_reach(&disk.image())?;
        }
        let timeouts = WaitLimits::of(source, stop);
        let _served = stored.mark_served();
        let mut new =
            Self { warnings: Vec::new(), runs: false, domain, overlays: Vec::new(), stored, timeouts, _served };
        if new.domain.exists(&new.timeouts)? {
            new.take_up(&machine)?;
        } else {
            let mut made = Vec::new();
            if let Err(e) = new.define(&machine, as_stored, &mut made) {
                let cause = new.stored.cause_of(e);
                for path in &made {
                    dropped("remove a test instance or a partly restored file", fsx::remove_file(path));
                }
                return Err(cause);
            }
        }
        match new.boot() {
            Ok(()) => new.runs = true,
            Err(e) => new
                .warnings
                .push(t!("the virtual machine cannot start yet, and will be started again once its disks are fully \
                     restored: {e}")),
        }
        Ok(new)
    }

    fn file_name(&self, part: &str) -> String {
        format!("{}-{part}", self.domain.name)
    }

    /// Serves a stored disk to the user that libvirt runs QEMU as.
    fn serve(&self, image: &str, path: PathBuf) -> Result<ImageOverlay> {
        let overlay = ImageOverlay::serve(self.stored.image(image)?, path, GUEST_WAIT)?;
        let host = Element::parse(&self.domain.ask_host(&["capabilities"], &self.timeouts)?)?;
        let label = host
            .all("host/secmodel")
            .into_iter()
            .find(|model| model.is("model", "dac"))
            .and_then(|dac| dac.get("baselabel"));
        lchown(overlay.socket(), label.and_then(|label| label.split(':').next()?.parse().ok()), None)
            .map_err(WorkloadError::at(overlay.socket()))?;
        Ok(overlay)
    }

    /// Resumes an existing machine, if its disks are overlays that still need this backup. Fails for any other.
    fn take_up(&mut self, machine: &Machine) -> Result<()> {
        let known = self.domain.machine(&self.timeouts)?;
        let exists = WorkloadError::Exists(format!("vm://{}", self.domain.name));
        for disk in &machine.disks {
            let name = self.file_name(&format!("{}.qcow2", disk.name));
            let path = known.disks.iter().filter_map(|disk| disk.path.clone()).find(|path| path.ends_with(&name));
            let overlay = self.serve(&disk.image(), path.ok_or_else(|| exists.clone())?)?;
            if overlay.needs_backup(&self.timeouts)? {
                self.overlays.push(overlay);
            }
        }
        if self.overlays.is_empty() { Err(exists) } else { Ok(()) }
    }

    /// The folder of a disk's former file if this node has it, or else that of the default pool.
    fn folder(&self, former: Option<&Path>) -> Result<PathBuf> {
        let pool = || {
            Element::parse(&self.domain.ask_host(&["pool-dumpxml", "default"], &self.timeouts).ok()?)
                .ok()?
                .get("target/path")
        };
        let former =
            former.and_then(Path::parent).filter(|dir| dir.is_absolute() && dir.is_dir() && !dir.starts_with("/dev"));
        let folder = former
            .map(Path::to_owned)
            .or_else(|| pool().map(Into::into))
            .unwrap_or_else(|| "/var/lib/libvirt/images".into());
        folder.metadata().map_err(WorkloadError::at(&folder))?;
        Ok(folder)
    }

    /// `made` gets the files that are new.
    fn define(&mut self, machine: &Machine, as_stored: bool, made: &mut Vec<PathBuf>) -> Result<()> {
        let mut domain = self.definition(machine, as_stored)?;
        for disk in &machine.disks {
            let path = self.folder(disk.path.as_deref())?.join(self.file_name(&format!("{}.qcow2", disk.name)));
            let overlay = self.serve(&disk.image(), path.clone())?;
            overlay.create(&self.timeouts)?;
            made.push(path);
            overlay.mark_holes(&self.timeouts)?;
            self.overlays.push(overlay);
        }
        let overlays = Vec::from_iter(self.overlays.iter().map(|overlay| overlay.path.clone()));
        definition::set_disks(&mut domain, machine, &overlays, "qcow2");
        let beside = made.first().cloned().unwrap_or_default();
        let mut put_new = |name: &str, path: PathBuf| -> Result<PathBuf> {
            if path.exists() {
                return Err(WorkloadError::Exists(path.display().to_string()));
            }
            let path = put(&self.stored, name, path)?;
            made.push(path.clone());
            Ok(path)
        };
        for (unit, file) in FIRMWARE.iter().enumerate().filter_map(|(unit, name)| Some((unit, machine.file(name)?))) {
            let path = put_new(&file.name, beside.with_file_name(self.file_name(&file.name)))?;
            if unit == 0 {
                // libvirt hands QEMU the variables, but expects the code to be public.
                std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
            }
            definition::set_firmware(&mut domain, unit, &path, file.format == "qcow2");
        }
        if machine.file(TPM).is_some() {
            let uuid = domain
                .get("uuid")
                .filter(|uuid| zoneward_model::sources::names::is_name(uuid))
                .ok_or_else(|| unexpected("virsh"))?;
            let path = self.domain.tpm_state(&uuid);
            if let Some(folder) = path.parent() {
                fsx::create_dir_all(folder, 0o711).map_err(WorkloadError::at(&path))?;
            }
            put_new(TPM, path)?;
        }
        self.send("define", &domain)
    }

    fn definition(&mut self, machine: &Machine, as_stored: bool) -> Result<Element> {
        let mut domain = if self.stored.has(definition::FILE) {
            Element::parse(&String::from_utf8_lossy(&self.stored.bytes(definition::FILE)?))?
        } else {
            self.warnings.push(t!(
                "the backed-up virtual machine was not managed by libvirt, so the new one has no network yet"
            ));
            definition::plain(machine)
        };
        if !as_stored {
            self.warnings.extend(definition::detach(&mut domain, machine).warnings());
            definition::renew_identity(&mut domain, &std::fs::read_to_string("/proc/sys/kernel/random/uuid")?);
        }
        if domain.is("@type", "kvm") && !has_kvm() {
            self.warnings.push(EMULATED.into());
            definition::emulate(&mut domain);
        }
        *domain.child("name") = Element::new("name", &[]).with_text(&self.domain.name);
        Ok(domain)
    }

    fn send(&self, verb: &str, domain: &Element) -> Result<()> {
        self.domain.send(&[verb], domain, &WaitLimits::unstoppable(TIDY_S))
    }

    fn ask(&self, verb: &str, args: &[&str]) -> Result<String> {
        self.domain.ask(verb, args, &self.timeouts)
    }

    fn boot(&self) -> Result<()> {
        if !self.domain.runs(&self.timeouts)? {
            let mut domain = Element::parse(&self.ask("dumpxml", &["--inactive", "--security-info"])?)?;
            definition::pause_on_errors(&mut domain);
            self.send("create", &domain)?;
        } else if self.ask("domstate", &[])? == "paused" {
            self.ask("resume", &[])?;
        }
        Ok(())
    }

    /// Fills all disks, and returns their files. `done` counts the bytes.
    pub fn fill(&self, done: &AtomicU64) -> Result<Vec<PathBuf>> {
        if let Err(e) = self.overlays.iter().try_for_each(|overlay| self.fill_one(overlay, done)) {
            // A guest that is off cannot be paused.
            let _ = self.domain.ask("suspend", &[], &WaitLimits::unstoppable(TIDY_S));
            return Err(self.stored.cause_of(e));
        }
        Ok(self.overlays.iter().map(|overlay| overlay.path.clone()).collect())
    }

    /// Starts a guest that had to wait for its disks, or that a failed read has paused.
    pub fn finish(self) -> Result<()> {
        match self.runs {
            false => self.ask("start", &[]).map(drop),
            true if self.ask("domstate", &["--reason"])?.contains("I/O") => self.ask("resume", &[]).map(drop),
            true => Ok(()),
        }
    }

    fn fill_one(&self, overlay: &ImageOverlay, done: &AtomicU64) -> Result<()> {
        let before = done.load(Ordering::Relaxed);
        let mut tried = Ok(());
        for _ in 0..TRIES {
            tried = match self.domain.runs(&self.timeouts)? {
                true => self.pull(&overlay.path.to_string_lossy(), |len| done.store(before + len, Ordering::Relaxed)),
                false => overlay.fill(&self.timeouts),
            };
            if !overlay.needs_backup(&self.timeouts)? {
                return Ok(());
            }
        }
        tried.and(Err(WorkloadError::Failed(t!(
            "QEMU could not write all data to {}: is its disk full?",
            overlay.path.display()
        ))))
    }

    fn pull(&self, path: &str, tell: impl Fn(u64)) -> Result<()> {
        let position = || -> Result<Option<u64>> {
            let job = self.ask("blockjob", &["--path", path, "--raw"])?;
            Ok(job.split_whitespace().find_map(|fact| fact.strip_prefix("cur=")?.parse().ok()))
        };
        if position()?.is_none() {
            self.ask("blockpull", &["--path", path])?;
        }
        while let Some(len) = position()? {
            tell(len);
            std::thread::sleep(LOOK);
        }
        self.flush(path)
    }

    /// QEMU releases the backup while the file's tables are still in its memory.
    fn flush(&self, path: &str) -> Result<()> {
        let access = MachineAccess::Libvirt(self.domain.clone());
        // A QEMU that has ended holds no tables.
        let Some(mut monitor) = Monitor::open(&access, &WaitLimits::unstoppable(TIDY_S))? else { return Ok(()) };
        for block in monitor.list("query-block")?.iter().filter(|block| text(&block["inserted"]["file"]).contains(path))
        {
            let line = format!(r"qemu-io {} flush", text(&block["inserted"]["node-name"]));
            monitor.call("human-monitor-command", serde_json::json!({"command-line": line}))?;
        }
        Ok(())
    }
}
