//! The kind of source that is a QEMU machine, behind libvirt or a QMP socket.

pub mod boot;
mod definition;
mod machine;
pub mod new_machine;
pub(crate) mod restore;
mod snapshot;
pub mod standby;
mod threads;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::{HomeFile, files, io_at};
use zoneward_zone::util::log::chain;

use crate::consent::admission::AdmissionChecks;
use crate::consent::allowed;
use crate::excludes::left_out;
use crate::facts::{ComparisonKind, SourceFacts, birth_of};
use crate::kind::{Cleaning, CleaningDepth, LeavingSources, SourceKind};
use crate::kinds::qemu::leftover::{TIDY_S, tidy};
pub use crate::kinds::qemu::libvirt::URIS;
use crate::kinds::qemu::monitor::{MachineAccess, Monitor};
use crate::kinds::shapes::images::{Image, ImageHold, Images, OpenedImages, PreviousEntries};
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::about_machine::{Machine, MachineDrive};
use crate::kinds::shared::image::device::BlockDevice;
use crate::kinds::shared::on_behalf;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, WaitLimits, program};
use crate::kinds::shared::workload::{self, ABOUT, GUIDE};
use crate::preparation::begin_workload;
use crate::ready::ReadySource;
use crate::survey::Survey;
use crate::{Pass, PassPurpose};

/// Files near a disk that are checked for an overlay.
const NEIGHBOURS_MAX: usize = 10_000;

pub(crate) struct Vm;

impl AdmissionChecks for Vm {}

impl SourceKind for Vm {
    fn probe(&self, home: &Path, source: &Source, timeouts: &WaitLimits) -> Result<Vec<Text>> {
        program("qemu-img")?;
        let (mut machine, monitor) = describe(source, home, timeouts)?;
        match monitor {
            Some(mut monitor) => machine.warnings.extend(snapshot::probe(&mut monitor, source.id, &machine)?),
            None => machine.disks.iter().try_for_each(|disk| open_unused(disk).map(drop))?,
        }
        machine.files.iter().try_for_each(|file| read(&file.path).map(drop))?;
        Ok(machine.warnings)
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let prepared = begin_workload(pass, source)?;
        let home = pass.zone.home.dir().to_owned();
        let node = pass.zone.node();
        let purpose = pass.purpose;
        let timeouts = WaitLimits::of(source, pass.stop);
        let mirror = if pass.allow_empty { None } else { unread_mirror(source, node) };
        let backup = VmBackup { home, node, purpose, source: source.clone(), timeouts, mirror };
        Ok(Images::ready(source, prepared, pass.allow_empty, Box::new(move |before| backup.open(before))))
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Images
    }

    /// A restored machine has new ids, so only its content identifies it.
    fn stored_facts(&self, _: &Zone, _: &Checkpoint, _: &Source) -> Result<Option<SourceFacts>, ZoneError> {
        Ok(None)
    }

    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    /// The leftovers of its backups are recorded beside the snapshots of folders.
    fn clean_up(&self, cleaning: Cleaning<'_>) -> Vec<ZoneError> {
        if cleaning.depth < CleaningDepth::Servers {
            return Vec::new();
        }
        standby::trial::sweep(cleaning.home)
    }

    fn release(&self, leaving: LeavingSources<'_>) -> Vec<ZoneError> {
        match leaving {
            LeavingSources::Source(here, before)
                if !here.state.sources.contains_key(&before.id) && before.is_on(here.node) =>
            {
                let clear = |is_allowed| if is_allowed { clear(here.home, before) } else { Ok(()) };
                let is_allowed = allowed::has_workload(here.home, before, allowed::WorkloadUse::Read);
                Vec::from_iter(is_allowed.map_err(ZoneError::from).and_then(clear).err())
            }
            LeavingSources::Source(..) => Vec::new(),
            LeavingSources::Device(home, all) => {
                all.iter().filter(|s| s.workload() == Some(Workload::Vm)).filter_map(|s| clear(home, s).err()).collect()
            }
        }
    }
}

/// The folder of a mirror that has become live on this node, if the machine has had no backup here since.
fn unread_mirror(source: &Source, node: NodeId) -> Option<PathBuf> {
    if source.mirrors.moves.last()?.to != node || source.grounds.contains_key(&node) {
        return None;
    }
    Some(OsStr::from_bytes(&source.mirrors.folders.get(&node)?.path).into())
}

/// Removes a source's bitmaps from its machine.
fn clear(home: &Path, source: &Source) -> Result<(), ZoneError> {
    let file = last_seen(home, source);
    fsx::remove_file(file.path()).map_err(io_at("remove", file.path()))?;
    let clear = |mut monitor: Monitor| {
        tidy(&mut monitor, source.id).and_then(|()| snapshot::keep_bitmaps(&mut monitor, source.id, &[]))
    };
    let monitor = Monitor::open(&MachineAccess::of(source), &WaitLimits::unstoppable(TIDY_S));
    monitor.and_then(|monitor| monitor.map(clear).transpose()).map(drop).map_err(|e| e.of(&source.path))
}

/// A QMP socket, and the machine that was behind it. A machine that was removed from libvirt has no socket.
fn last_seen(home: &Path, source: &Source) -> HomeFile<(PathBuf, Machine)> {
    HomeFile::at(&files::MACHINES, files::MACHINES.path(home).join(format!("{}.json", source.id)))
}

fn remember(home: &Path, source: &Source, socket: &Path, machine: &Machine) -> Result<()> {
    fsx::create_dir_all(&files::MACHINES.path(home), 0o700)?;
    Ok(last_seen(home, source).store(&(socket.to_owned(), machine.clone())).map_err(std::io::Error::from)?)
}

/// The machine without its excluded disks, and its monitor if it runs.
fn describe(source: &Source, home: &Path, timeouts: &WaitLimits) -> Result<(Machine, Option<Monitor>)> {
    let access = MachineAccess::of(source);
    let mut monitor = Monitor::open(&access, timeouts)?;
    let mut machine = match (access, &mut monitor) {
        (MachineAccess::Libvirt(domain), _) => domain.machine(timeouts)?,
        (MachineAccess::Socket(socket), Some(monitor)) => {
            let machine = as_its_user_may_read(machine::behind(monitor)?, &socket, timeouts)?;
            remember(home, source, &socket, &machine)?;
            machine
        }
        (MachineAccess::Socket(socket), None) => {
            let seen = last_seen(home, source).load_if_readable().filter(|seen| seen.0 == socket);
            let (_, mut machine) =
                seen.ok_or_else(|| WorkloadError::Failed(t!("no virtual machine responds on {}", socket.display())))?;
            machine
                .warnings
                .push(t!("the virtual machine is off, so the disks that it had when it last responded are backed up"));
            machine
        }
    };
    let is_left_out = left_out(source).map_err(|e| WorkloadError::Unfit(chain(&e)))?;
    let names = Vec::from_iter(machine.disks.iter().map(|disk| disk.name.clone()));
    machine.disks.retain(|disk| ![&disk.name, &disk.image()].iter().any(|name| is_left_out(name.as_bytes(), false)));
    if !source.excludes.is_empty() && names.len() == machine.disks.len() {
        machine.warnings.push(t!("--exclude matches none of its disks: {}", Text::join(names.iter(), ", ")));
    }
    // The machine may have lost only its socket, and write to an overlay by now.
    if let (MachineAccess::Socket(socket), None) = (MachineAccess::of(source), &monitor)
        && let Some(used) = machine.disks.iter().flat_map(open_unused).find(|device| device.has_users(true))
    {
        return Err(WorkloadError::Failed(t!(
            "no virtual machine responds on {}, but a QEMU process is using {}",
            socket.display(),
            used.path.display()
        )));
    }
    if let (MachineAccess::Socket(_), None) = (MachineAccess::of(source), &monitor)
        && let Some((disk, overlay)) =
            machine.disks.iter().find_map(|disk| Some((disk, overlay_on(disk.path.as_ref()?)?)))
    {
        return Err(WorkloadError::Failed(t!(
            "the virtual machine is off, and writes to its disk {} have moved to {} since it last responded: start \
             it and run the backup again",
            disk.name,
            overlay.display()
        )));
    }
    machine.check_names()?;
    (machine.time, machine.running) = (format!("{:.0}", jiff::Timestamp::now()), monitor.is_some());
    Ok((machine, monitor))
}

/// A socket's owner controls its responses. A disk whose file they cannot read is read only through their QEMU.
fn as_its_user_may_read(mut machine: Machine, socket: &Path, timeouts: &WaitLimits) -> Result<Machine> {
    let owner = socket.metadata().map_err(WorkloadError::at(socket))?.uid();
    machine.files.iter().try_for_each(|file| on_behalf::require(socket, owner, &file.path, timeouts))?;
    for disk in &mut machine.disks {
        if let Some(path) = &disk.path
            && !on_behalf::may_read(owner, path, timeouts)?
        {
            disk.path = None;
        }
    }
    Ok(machine)
}

/// A qcow2 file backed by an image, in the image's folder or one below. A snapshot creates such a file.
fn overlay_on(image: &Path) -> Option<PathBuf> {
    let image = image.canonicalize().ok().filter(|image| image.is_file())?;
    let inside =
        |folder: &Path| Vec::from_iter(folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
    let beside = inside(image.parent()?);
    let below = beside.iter().flat_map(|folder| inside(folder));
    let base_of = |path: &PathBuf| {
        if !path.is_file() {
            return None;
        }
        let file = std::fs::File::open(path).ok()?;
        let mut head = [0; 20];
        fsx::read_exact_at(&file, &mut head, 0).ok()?;
        if !head.starts_with(b"QFI\xfb") {
            return None;
        }
        // The header has the offset and the length of the name, which has at most 1,023 bytes.
        let mut name = vec![0; u32::from_be_bytes(*head.last_chunk()?).min(1023) as usize];
        fsx::read_exact_at(&file, &mut name, u64::from_be_bytes(*head[8..].first_chunk()?)).ok()?;
        path.parent()?.join(OsStr::from_bytes(&name)).canonicalize().ok()
    };
    beside.iter().cloned().chain(below).take(NEIGHBOURS_MAX).find(|path| base_of(path).as_ref() == Some(&image))
}

fn read(path: &Path) -> Result<Vec<u8>> {
    on_behalf::read(path, ANSWER_LEN_MAX).map_err(WorkloadError::at(path))
}

fn open_unused(disk: &MachineDrive) -> Result<BlockDevice> {
    let no_file = || {
        WorkloadError::Failed(t!(
            "disk {} is not a regular file or block device, and can be read only while the virtual machine is running",
            disk.name
        ))
    };
    let path = disk.path.as_ref().ok_or_else(no_file)?;
    BlockDevice::open(path, OFlags::RDONLY)?
        .ok_or_else(|| WorkloadError::Failed(t!("{} is mounted or in use", path.display())))
}

struct VmBackup {
    home: PathBuf,
    node: NodeId,
    purpose: PassPurpose,
    source: Source,
    timeouts: WaitLimits,
    /// The machine must run from this folder.
    mirror: Option<PathBuf>,
}

impl VmBackup {
    /// Keeps a machine that has mirrors from running twice, and its outdated disks out of the backups.
    fn fence(&self, machine: &mut Machine) -> Result<()> {
        if let Some(folder) = &self.mirror
            && !standby::runs_from(machine, folder)
        {
            return Err(WorkloadError::Failed(t!(
                "the virtual machine has moved to {}, but uses other disks, which may be outdated",
                folder.display()
            )));
        }
        if let MachineAccess::Libvirt(domain) = MachineAccess::of(&self.source)
            && machine.autostart
            && !self.source.mirrors.is_empty()
            && self.purpose == PassPurpose::Backup
        {
            domain.ask("autostart", &["--disable"], &self.timeouts)?;
            machine.autostart = false;
            machine.warnings.push(t!("libvirt's autostart was turned off: Zoneward starts a machine that has mirrors"));
        }
        Ok(())
    }

    fn open(&self, before: &PreviousEntries) -> Result<OpenedImages> {
        let (mut machine, mut monitor) = describe(&self.source, &self.home, &self.timeouts)?;
        self.fence(&mut machine)?;
        // Another machine can take this one's place only with another process, or with other files.
        let process = monitor.as_mut().map(Monitor::process).transpose()?;
        let births = Vec::from_iter(machine.disks.iter().map(|disk| disk.path.as_deref().and_then(birth_of)));
        machine.has_agent &= self.source.reading.snapshot != SnapshotKind::Off;
        let mut opened = match monitor {
            Some(monitor) => snapshot::take(self, monitor, &mut machine, before)?,
            None => self.of_stopped(&machine)?,
        };
        for file in &machine.files {
            opened.files.push((file.name.clone(), read(&file.path)?));
        }
        let texts = [(GUIDE, include_str!("vm/RESTORE.txt").into()), (ABOUT, workload::json(&machine))];
        let definition = machine.definition.map(|text| (definition::FILE, text));
        opened.files.extend(texts.into_iter().chain(definition).map(|(name, text)| (name.into(), text.into())));
        opened.notes.extend(machine.warnings);
        opened.facts = Some(SourceFacts::of_identity(format!("{process:?}{births:?}")));
        Ok(opened)
    }

    fn of_stopped(&self, machine: &Machine) -> Result<OpenedImages> {
        let mut stopped = OfflineDisks { disks: Vec::new(), scratch: Scratch::new(self.node)? };
        let mut images = Vec::new();
        let folder = stopped.scratch.private_folder()?;
        for (i, disk) in machine.disks.iter().enumerate() {
            let mut device = open_unused(disk)?;
            let (len, blocks) = device.blocks(&disk.format, &folder.join(format!("{i}.sock")), &self.timeouts)?;
            images.push(Image::new(disk.image(), len, Some(blocks)));
            stopped.disks.push(device);
        }
        Ok(OpenedImages { images, hold: Some(Box::new(stopped)), ..OpenedImages::default() })
    }
}

/// The disks of a machine that is off.
struct OfflineDisks {
    disks: Vec<BlockDevice>,
    scratch: Scratch,
}

impl ImageHold for OfflineDisks {
    fn check(&mut self) -> Result<()> {
        self.disks.iter_mut().try_for_each(BlockDevice::check)
    }
}
