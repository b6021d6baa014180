//! The kind of source that is a disk, a partition, a logical volume or an image file.

mod free;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
pub mod onto;
pub(crate) mod restore;
pub mod salvage;
mod table;

use std::path::Path;

use rustix::fs::OFlags;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;

use self::free::{ExaminedDisk, FreeSpace, UsedBlocks};
use self::salvage::{LostRanges, SalvagingDisk};
use crate::consent::admission::AdmissionChecks;
use crate::facts::{ComparisonKind, SourceFacts, birth_of};
use crate::kind::{Cleaning, LeavingSources, SourceKind};
use crate::kinds::shapes::images::{Image, ImageHold, Images, OpenedImages};
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::about_disk::DiskAbout;
use crate::kinds::shared::image::device::{BlockDevice, is_logical_volume};
use crate::kinds::shared::image::partitions::PartitionLayout;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::image::unreadable::unreadable;
use crate::kinds::shared::image::window::{FuseWindow, served};
use crate::kinds::shared::sandbox::Sandbox;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::{WaitLimits, program};
use crate::kinds::shared::workload::{self, ABOUT, GUIDE};
use crate::preparation::begin_workload;
use crate::preparation::snapshot::{self, TakenSnapshot};
use crate::ready::ReadySource;
use crate::survey::Survey;
use crate::{Pass, PassPurpose};

pub const IMAGE: &str = zoneward_model::sources::mirrors::DISK_IMAGE;
/// Lists the holes of the image that are free space. All other holes are zeros.
const FREE: &str = "free.txt";
/// A file name suffix, its format in QEMU's terms, and its first bytes. The content never chooses the format: a guest
/// could make its raw disk look like one that names a file of the host.
const FORMATS: [(&str, &str, &[u8]); 5] = [
    ("qcow2", "qcow2", b"QFI\xfb"),
    ("vmdk", "vmdk", b"KDMV"),
    ("vhdx", "vhdx", b"vhdxfile"),
    ("vhd", "vpc", b"conectix"),
    ("vdi", "vdi", b"<<<"),
];

pub(crate) struct Disk;

impl AdmissionChecks for Disk {}

impl SourceKind for Disk {
    fn probe(&self, _: &Path, source: &Source, _: &WaitLimits) -> Result<Vec<Text>> {
        let path = path_of(source);
        let mut warnings = Vec::new();
        let mut head = [0; 8];
        match open_unused(path)? {
            Some(_) if format_of(path) != "raw" => drop(program("qemu-nbd")?),
            Some(_) if may_lose(source) => {}
            Some(device) => {
                fsx::read_full_at(&device.file, &mut head, 0).map_err(|e| salvage::refused(&unreadable(0, e)))?;
            }
            None => drop(program("lvcreate")?),
        }
        if let Some((end, ..)) = FORMATS.iter().find(|(.., magic)| head.starts_with(magic)) {
            warnings.push(t!(
                "it is backed up byte for byte. To back up the disk that it contains, specify it through a symlink \
                 that ends in .{end}"
            ));
        }
        if ["/dev/sd", "/dev/nvme"].iter().any(|start| path.to_string_lossy().starts_with(start)) {
            warnings
                .push(t!("this name may refer to a different disk after a reboot: prefer a name in /dev/disk/by-id"));
        }
        Ok(warnings)
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let prepared = begin_workload(pass, source)?;
        let home = pass.zone.home.dir().to_owned();
        let node = pass.zone.node();
        let purpose = pass.purpose;
        let path = path_of(source).to_owned();
        let timeouts = WaitLimits::of(source, pass.stop);
        let may_lose = may_lose(source);
        Ok(Images::ready(
            source,
            prepared,
            pass.allow_empty,
            Box::new(move |_| open(&home, node, &path, purpose, may_lose.then(LostRanges::default), &timeouts)),
        ))
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Images
    }

    fn stored_facts(
        &self,
        zone: &Zone,
        checkpoint: &Checkpoint,
        source: &Source,
    ) -> Result<Option<SourceFacts>, ZoneError> {
        let about: DiskAbout = StoredImages::open(zone, checkpoint, source)?.about().map_err(|e| e.of(&source.path))?;
        Ok(file_systems(&about.layout))
    }

    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    fn clean_up(&self, _: Cleaning<'_>) -> Vec<ZoneError> {
        Vec::new()
    }

    fn release(&self, _: LeavingSources<'_>) -> Vec<ZoneError> {
        Vec::new()
    }
}

/// A disk is known by its file systems, which keep their ids on another disk. `None` if it has none.
fn file_systems(layout: &PartitionLayout) -> Option<SourceFacts> {
    let ids = Vec::from_iter(layout.partitions.iter().map(|partition| &*partition.uuid).filter(|id| !id.is_empty()));
    let mut facts = SourceFacts::of_identity(ids.concat());
    for id in &ids {
        facts.add("", id, None, None);
    }
    (!ids.is_empty()).then_some(facts)
}

pub(crate) fn path_of(source: &Source) -> &Path {
    Path::new(source.reading.from.as_deref().unwrap_or_default())
}

fn may_lose(source: &Source) -> bool {
    source.excludes.iter().any(|pattern| pattern == salvage::PATTERN)
}

pub(crate) fn format_of(path: &Path) -> &'static str {
    let is_device = path.metadata().is_ok_and(|m| !m.is_file());
    if is_device {
        return "raw";
    }
    let end = path.extension().unwrap_or_default();
    FORMATS.iter().find(|(known, ..)| end.eq_ignore_ascii_case(known)).map_or("raw", |(_, format, _)| format)
}

fn in_use(path: &Path) -> WorkloadError {
    WorkloadError::Failed(t!(
        "{} is mounted or in use, so its image would be inconsistent: unmount it, back up its files instead, or add \
         its virtual machine as vm://NAME",
        path.display()
    ))
}

/// `None` for a logical volume in use, which needs a snapshot.
fn open_unused(path: &Path) -> Result<Option<BlockDevice>> {
    match BlockDevice::open(path, OFlags::RDONLY)? {
        None if !is_logical_volume(path) => Err(in_use(path)),
        Some(device) if device.len == 0 => Err(WorkloadError::Failed(t!("{} has a size of zero", path.display()))),
        device => Ok(device),
    }
}

/// A disk that is being read. The device closes before its snapshot goes.
struct Reading {
    device: BlockDevice,
    _snapshot: Option<TakenSnapshot>,
    _scratch: Scratch,
    lost: Option<LostRanges>,
    layout: PartitionLayout,
}

impl ImageHold for Reading {
    fn check(&mut self) -> Result<()> {
        self.device.check()
    }

    fn lack(&self) -> Option<Text> {
        self.lost.as_ref()?.warning(&self.layout.partitions)
    }
}

fn open(
    home: &Path,
    node: NodeId,
    path: &Path,
    purpose: PassPurpose,
    lost: Option<LostRanges>,
    timeouts: &WaitLimits,
) -> Result<OpenedImages> {
    let (snapshot, mut device) = match open_unused(path)? {
        Some(device) => (None, device),
        None if purpose != PassPurpose::Backup => {
            let size = std::io::Seek::seek(&mut std::fs::File::open(path)?, std::io::SeekFrom::End(0))?;
            let images = vec![Image::new(IMAGE.into(), size, None)];
            let files = files(&DiskAbout::default(), &FreeSpace::default());
            return Ok(OpenedImages { images, files, ..OpenedImages::default() });
        }
        None => {
            let taken = snapshot::take_volume(home, path).map_err(|e| WorkloadError::Failed(chain(&e)))?;
            let device = BlockDevice::open(&taken.read, OFlags::RDONLY)?.ok_or_else(|| in_use(&taken.read))?;
            (Some(taken), device)
        }
    };
    let is_base = device.has_users(true);
    let scratch = Scratch::new(node)?;
    let format = format_of(path);
    let folder = scratch.private_folder()?;
    let socket = folder.join("nbd.sock");
    let (size, blocks) = device.blocks(format, &socket, timeouts)?;
    let time = format!("{:.0}", jiff::Timestamp::now());
    let mut about =
        DiskAbout { time, from: path.to_owned(), size, sector_size: device.sector_len(), ..DiskAbout::default() };
    let mut free = FreeSpace::default();
    let mut notes = Vec::new();
    if is_base {
        notes.push(t!("a QEMU process is reading this image: if its virtual machine writes to an overlay, those \
             writes are not backed up"));
    }
    let mut look = || -> Result<()> {
        let window = || FuseWindow::open(served(&socket, ""), 0..size, false, socket.with_file_name(IMAGE), timeouts);
        let window = (format != "raw").then(window).transpose()?;
        let raw = window.as_ref().map_or(&device.path, |window| &window.path);
        let sandbox = Sandbox::of_disk(raw, size, &folder)?;
        about.layout = PartitionLayout::of(raw, &sandbox, size, about.sector_size, timeouts)?;
        let disk = ExaminedDisk { path: raw, sandbox: &sandbox, folder: &folder, timeouts };
        for partition in about.layout.partitions.iter().filter(|partition| about.layout.is_apart(partition)) {
            if let Err(e) = free.add(disk, partition) {
                notes.push(t!("the free space of partition {} is backed up too: {e}", partition.number));
            }
        }
        Ok(())
    };
    if let Err(e) = look() {
        notes.push(t!("its free space is backed up too: {e}"));
    }
    let of_device = || SourceFacts::of_identity(format!("{size}/{:?}", birth_of(path)));
    let was_examined = !about.layout.partitions.is_empty();
    let facts = was_examined.then(|| file_systems(&about.layout).unwrap_or_else(of_device));
    let files = files(&about, &free);
    let blocks = Box::new(SalvagingDisk { blocks, lost: lost.clone() });
    let images = vec![Image::new(IMAGE.into(), size, Some(Box::new(UsedBlocks { blocks, free })))];
    let report = lost.clone().map(|lost| (salvage::LIST.into(), lost.list()));
    let hold = Reading { device, _snapshot: snapshot, _scratch: scratch, lost, layout: about.layout };
    Ok(OpenedImages { images, files, report, notes, facts, hold: Some(Box::new(hold)) })
}

fn files(about: &DiskAbout, free: &FreeSpace) -> Vec<(String, Vec<u8>)> {
    let all = [(GUIDE, include_str!("disk/RESTORE.txt").into()), (ABOUT, workload::json(about)), (FREE, free.text())];
    all.map(|(name, text)| (name.into(), text.into())).into()
}
