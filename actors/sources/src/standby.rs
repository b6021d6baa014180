//! Stops, starts and fences a disk or a machine that has mirrors.
//!
//! A node has consent to read such a source only from [`activate`] until [`fence`]. So disks that it had earlier cannot
//! become the newest backup, and no other node can make it start or stop a machine that nobody has allowed here.
//!
//! Zoneward drives libvirt itself. For a disk, or a machine behind a QMP socket, the user's commands do that.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustix::fs::OFlags;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::pack::DiskBlocks;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::mirrors::FormerDisk;

use crate::ReadingDevice;
use crate::consent::admission::require_allowed;
use crate::consent::allowed::{self, WorkloadUse};
use crate::kinds::disk;
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::qemu::monitor::{MachineAccess, Monitor};
use crate::kinds::shared::image::RAW;
use crate::kinds::shared::image::device::BlockDevice;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::WaitLimits;
use crate::kinds::vm::standby as machine;
pub use crate::kinds::vm::standby::StandbyMachine;

/// Whether a file of a disk's or a machine's backup is an image. The others are small.
pub fn is_image(name: &str) -> bool {
    name.ends_with(RAW)
}

pub fn is_machine(source: &Source) -> bool {
    source.workload() == Some(Workload::Vm)
}

fn domain_of(source: &Source) -> Option<LibvirtDomain> {
    match MachineAccess::of(source) {
        MachineAccess::Libvirt(domain) if is_machine(source) => Some(domain),
        _ => None,
    }
}

/// Whether Zoneward starts and stops the source without commands of the user.
pub fn is_of_libvirt(source: &Source) -> bool {
    domain_of(source).is_some()
}

/// What the mirror of one checkpoint would hold.
pub struct StandbyPreview<'a> {
    /// The bytes of its files, without their holes.
    pub data_len: u64,
    pub machine: Option<StandbyMachine<'a>>,
}

impl<'a> StandbyPreview<'a> {
    pub fn of(zone: &Zone, checkpoint: &Checkpoint, source: &'a Source, as_stored: bool) -> Result<Self, ZoneError> {
        let stored = StoredImages::open(zone, checkpoint, source)?;
        let data_len = stored.data_len();
        let machine = is_machine(source)
            .then(|| StandbyMachine::new(source, as_stored, Box::new(move |name| stored.bytes(name))));
        Ok(Self { data_len, machine: machine.transpose().map_err(|e| e.of(&source.path))? })
    }
}

/// Makes the files in a mirror's folder this node's disk or machine. The source must have moved here.
pub fn activate(here: ReadingDevice<'_>, source: &Source, folder: &Path, as_stored: bool) -> Result<(), ZoneError> {
    if is_machine(source) {
        let standby = StandbyMachine::in_folder(source, as_stored, folder);
        standby.and_then(|standby| standby.install(here.home, folder)).map_err(|e| e.of(&source.path))?;
    }
    Ok(allowed::allow_workload(here.home, here.node, source)?)
}

pub fn start(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    let Some(domain) = domain_of(source) else { return Ok(()) };
    require_allowed(here, source, WorkloadUse::Read)?;
    machine::start(&domain, source).map_err(|e| e.of(&source.path))
}

pub fn shut_down(here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
    let Some(domain) = domain_of(source) else { return Ok(()) };
    require_allowed(here, source, WorkloadUse::Read)?;
    machine::shut_down(&domain, source).map_err(|e| e.of(&source.path))
}

/// Whether a machine runs, or a disk is in use. A backup could then miss its last writes.
pub fn is_in_use(source: &Source, stop: &Arc<AtomicBool>) -> Result<bool, ZoneError> {
    let found = if is_machine(source) {
        Monitor::open(&MachineAccess::of(source), &WaitLimits::of(source, stop)).map(|monitor| monitor.is_some())
    } else if !disk::path_of(source).exists() {
        // The source's `--before` may create it.
        Ok(false)
    } else {
        BlockDevice::open(disk::path_of(source), OFlags::RDONLY).map(|unused| unused.is_none())
    };
    found.map_err(|e| e.of(&source.path))
}

/// Fences a machine that has moved to another node: it is powered off, and cannot be backed up here any more.
pub fn fence(home: &Path, source: &Source) -> Result<(), ZoneError> {
    // A disk's consent names its path, which the move has changed.
    if !is_machine(source) || !allowed::has_workload(home, source, WorkloadUse::Read)? {
        return Ok(());
    }
    if let Some(domain) = domain_of(source) {
        machine::retirement::power_off(home, &domain, source).map_err(|e| e.of(&source.path))?;
    }
    Ok(allowed::withdraw_reading(home, source)?)
}

/// Fences a machine that has moved to another node, and removes it from libvirt. All its files are kept.
pub fn retire(home: &Path, source: &Source) -> Result<(), ZoneError> {
    fence(home, source)?;
    machine::retirement::undefine(home, source).map_err(|e| e.of(&source.path))
}

/// Whether the node to which a source has last moved reports that it has started it.
pub fn has_started(source: &Source) -> bool {
    let live = source.live_device().and_then(|node| source.mirrors.folders.get(&node));
    source.mirrors.is_started && live.is_some_and(|folder| folder.report.failure.is_none())
}

/// Makes the next look at a mirror's machine try to start it, even if it has passed that trial before.
pub fn forget_trial(home: &Path, source: &Source) -> Result<(), ZoneError> {
    machine::trial::forget(home, source).map_err(|e| e.of(&source.path))
}

/// The disks that a source had on this node before it moved away, by the name of their image. `folder` is the node's
/// entry among the source's folders.
pub fn former_disks(home: &Path, source: &Source, folder: &[u8]) -> BTreeMap<String, FormerDisk> {
    if is_machine(source) {
        let disks = machine::last_disks(home, source).into_iter();
        return disks
            .filter_map(|disk| Some((disk.image(), FormerDisk { path: disk.path?, format: disk.format })))
            .collect();
    }
    let place = Path::new(OsStr::from_bytes(folder));
    let path = if place.is_dir() { place.join(disk::IMAGE) } else { place.to_owned() };
    BTreeMap::from([(disk::IMAGE.to_owned(), FormerDisk { format: disk::format_of(&path).into(), path })])
}

/// Whether a program such as QEMU reads or writes an image.
pub fn has_users(path: &Path) -> Result<bool, WorkloadError> {
    Ok(BlockDevice::open(path, OFlags::RDONLY)?.is_none_or(|device| device.has_users(true)))
}

/// A disk of this node in any format, open for reading.
pub struct LocalDisk {
    pub len: u64,
    blocks: Box<dyn DiskBlocks>,
    _device: BlockDevice,
    _scratch: Option<Scratch>,
}

impl LocalDisk {
    pub fn open(node: NodeId, disk: &FormerDisk, stop: &Arc<AtomicBool>) -> Result<Self, WorkloadError> {
        let in_use = || WorkloadError::Failed(t!("{} is mounted or in use", disk.path.display()));
        let mut device = BlockDevice::open(&disk.path, OFlags::RDONLY)?.ok_or_else(in_use)?;
        // Only other formats need a server, and a folder for its socket.
        let scratch = (disk.format != "raw").then(|| Scratch::new(node)).transpose()?;
        let folder = scratch.as_ref().map(Scratch::private_folder).transpose()?.unwrap_or_default();
        let (len, blocks) = device.blocks(&disk.format, &folder.join("nbd.sock"), &WaitLimits::long(stop))?;
        Ok(Self { len, blocks, _device: device, _scratch: scratch })
    }

    pub fn read(&mut self, at: u64, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        self.blocks.read_at(&mut bytes, at)?;
        Ok(bytes)
    }

    /// Whether there may be data at an offset, and a later offset up to which the same holds.
    pub fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)> {
        self.blocks.run_at(at)
    }
}
