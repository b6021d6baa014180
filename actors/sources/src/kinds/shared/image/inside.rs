//! The files in a stored image, as in `vm://web/vda.raw/2/etc/hosts`.
//!
//! An image is a folder of its partitions, and a partition of LVM a folder of its volumes. Programs read the file
//! systems, through an overlay that is thrown away. The host's kernel never parses one.

mod dialogue;
mod ext;
mod guestfs;
pub mod image_cache;
mod ntfs;

use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::catalog::path_is_inside;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::{EntryKind, Meta, Stamp};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use self::ext::Ext;
use self::guestfs::Guestfs;
use self::ntfs::Ntfs;
use super::overlay::ImageOverlay;
use super::partitions::{Partition, PartitionLayout};
use super::stored::StoredImages;
use super::window::{FuseWindow, qcow2};
use super::{RAW, Result};
use crate::kinds::shared::sandbox::Sandbox;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::{WaitLimits, which};
use crate::kinds::shared::workload;

/// The idle timeout of a program. Without KVM, libguestfs needs minutes to start.
const SILENCE: Duration = Duration::from_secs(1200);
/// Links that are followed on the way to a file.
const LINKS_MAX: usize = 40;
/// Names in one folder. They are held in memory.
const NAMES_MAX: usize = 1_000_000;
const LVM: &str = "LVM2_member";

/// The name of a stored image, or of something in one.
#[derive(Clone, Copy, Debug)]
pub struct InnerPath<'a> {
    pub source: &'a [u8],
    pub image: &'a str,
    /// From the partition's number on. It is empty for the image itself.
    pub rest: &'a [u8],
}

impl<'a> InnerPath<'a> {
    pub fn parse(name: &'a [u8]) -> Option<Self> {
        let SourceName::Workload { kind: Workload::Disk | Workload::Vm, rest: all, .. } = SourceName::parse(name)
        else {
            return None;
        };
        let mut parts = all.splitn(3, |b| *b == b'/');
        let source = &name[..name.len() - all.len() + parts.next()?.len()];
        let image = str::from_utf8(parts.next()?).ok().filter(|image| image.ends_with(RAW))?;
        Some(Self { source, image, rest: parts.next().unwrap_or_default() })
    }

    /// Like [`Self::parse`], but not for the image itself.
    pub fn below_image(name: &'a [u8]) -> Option<Self> {
        Self::parse(name).filter(|path| !path.rest.is_empty())
    }
}

/// Identifies an entry within its file system.
#[derive(Clone, Debug, Default)]
struct ImageEntryHandle {
    inode: u64,
    path: PathBuf,
}

/// The reader of one file system. The default handle is that of its root.
trait FileSystem: Send {
    fn names(&mut self, dir: &ImageEntryHandle) -> Result<Vec<(Vec<u8>, ImageEntryHandle)>>;

    /// An entry's metadata, and the target of a link. `None` for a socket.
    fn describe(&mut self, entry: &ImageEntryHandle) -> Result<Option<(Meta, Vec<u8>)>>;

    /// Writes exactly `len` bytes, or fails.
    fn read(&mut self, file: &ImageEntryHandle, len: u64, to: &mut dyn Write) -> Result<()>;
}

/// The index of a partition, and the name of a logical volume in it.
type Volume = (usize, Option<String>);

#[derive(Clone, Debug, Default)]
pub struct Child {
    pub name: Vec<u8>,
    /// `None` for the image.
    volume: Option<Volume>,
    /// `None` for a partition or a volume.
    handle: Option<ImageEntryHandle>,
}

#[derive(Clone, Debug)]
pub struct ImageEntry {
    pub child: Child,
    pub meta: Meta,
    pub link: Vec<u8>,
    /// The type of a partition's content, if it is known.
    pub content: Option<String>,
}

/// An opened image. The fields are dropped in this order, each before what it reads from.
pub struct ImageBrowser {
    open: Option<(Volume, Box<dyn FileSystem>, FuseWindow)>,
    overlay: ImageOverlay,
    _scratch: Scratch,
    stored: StoredImages,
    source: Vec<u8>,
    partitions: Vec<Partition>,
    /// The logical volumes of the partition that was asked last.
    volumes: Option<(usize, Vec<String>)>,
    /// The time of the backup.
    made: Stamp,
    timeouts: WaitLimits,
}

impl ImageBrowser {
    /// `None` if the checkpoint has no such image.
    pub fn open(
        zone: &Zone,
        checkpoint: CheckpointId,
        path: InnerPath<'_>,
        stop: &Arc<AtomicBool>,
    ) -> Result<Option<Self>, ZoneError> {
        let Some(checkpoint) = zone.state().checkpoints.get(&checkpoint) else { return Ok(None) };
        let mut held = checkpoint.tasks.iter().filter_map(|task| Some((task, zone.state().source_ever(task.source)?)));
        let Some((task, source)) = held.find(|(_, source)| source.path == path.source) else { return Ok(None) };
        let stored = StoredImages::open(zone, checkpoint, source)?;
        let made = Stamp { secs: (task.as_of_ms / 1000) as i64, nanos: 0 };
        let timeouts = WaitLimits { silence: SILENCE, stop: stop.clone() };
        stored
            .has(path.image)
            .then(|| Self::of(stored, path, made, timeouts))
            .transpose()
            .map_err(|e| e.of(path.source))
    }

    fn of(stored: StoredImages, path: InnerPath<'_>, made: Stamp, timeouts: WaitLimits) -> Result<Self> {
        let _scratch = Scratch::new(stored.node())?;
        let sector_len = stored.sector_len(path.image)?;
        let overlay = ImageOverlay::serve(
            stored.image(path.image)?,
            _scratch.private_folder()?.join("image.qcow2"),
            Duration::ZERO,
        )?;
        overlay.create(&timeouts)?;
        let len = overlay.image.len;
        let (open, partitions, volumes) = Default::default();
        let mut inside =
            Self { open, overlay, _scratch, stored, source: path.source.into(), partitions, volumes, made, timeouts };
        let layout = inside.window(0..len).and_then(|whole| {
            let sandbox = Sandbox::of_window(&whole.path)?;
            PartitionLayout::of(&whole.path, &sandbox, len / 512 * 512, sector_len, &inside.timeouts)
        });
        inside.partitions = inside.judged(layout)?.partitions;
        Ok(inside)
    }

    /// A program may go on after a failed read, and take the disk for an empty one.
    fn judged<T>(&mut self, result: Result<T>) -> Result<T> {
        self.stored.take_failure().map_or(result, |failure| Err(failure.into())).inspect_err(|_| self.open = None)
    }

    fn answer<T>(&mut self, question: impl FnOnce(&mut Self) -> Result<T>) -> Result<T, ZoneError> {
        let result = question(self);
        self.judged(result).map_err(|e| e.of(&self.source))
    }

    /// Only one window at a time can have the overlay.
    fn window(&mut self, range: Range<u64>) -> Result<FuseWindow> {
        self.open = None;
        let path = self.overlay.path.with_file_name(format!("{:.8}", CheckpointId::random().to_string()));
        FuseWindow::open(qcow2(&self.overlay.path), range, true, path, &self.timeouts)
    }

    fn file_system(&mut self, volume: &Volume) -> Result<&mut dyn FileSystem> {
        let open = match self.open.take().filter(|open| open.0 == *volume) {
            Some(open) => open,
            None => {
                let partition = self.partitions[volume.0].clone();
                if matches!(&*partition.content, "" | "swap" | "crypto_LUKS" | "BitLocker") {
                    return Err(WorkloadError::Unfit(t!(
                        "partition {} is encrypted or has no file system: use zoneward start to access it as it is",
                        partition.number
                    )));
                }
                let window = self.window(partition.range())?;
                let has_ntfs_3g = || which("ntfs-3g").is_some() && rustix::process::geteuid().is_root();
                let reader: Box<dyn FileSystem> = match &*partition.content {
                    _ if partition.is_ext() => Box::new(Ext::open(&window.path, &self.timeouts)?),
                    "ntfs" if has_ntfs_3g() => Box::new(Ntfs::open(&window.path, &self.timeouts)?),
                    _ => Box::new(Guestfs::open(&window.path, volume.1.as_deref(), &self.timeouts)?),
                };
                (volume.clone(), reader, window)
            }
        };
        Ok(&mut *self.open.insert(open).1)
    }

    /// The names in a folder, in the order of their bytes.
    pub fn names(&mut self, dir: &ImageEntry) -> Result<Vec<Child>, ZoneError> {
        let mut all = self.answer(|inside| inside.children(&dir.child))?;
        // A damaged file system may have any name.
        all.retain(|child| !child.name.is_empty() && !child.name.contains(&b'/') && path_is_inside(&child.name));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);
        Ok(all)
    }

    fn children(&mut self, dir: &Child) -> Result<Vec<Child>> {
        let top = |name: &str, volume| Child { name: name.into(), volume: Some(volume), handle: None };
        match &dir.volume {
            None => {
                Ok(self.partitions.iter().enumerate().map(|(i, p)| top(&p.number.to_string(), (i, None))).collect())
            }
            &Some((i, None)) if self.partitions[i].content == LVM => {
                let all = match self.volumes.take().filter(|known| known.0 == i) {
                    Some((_, all)) => all,
                    None => guestfs::logical_volumes(&self.window(self.partitions[i].range())?.path, &self.timeouts)?,
                };
                let child =
                    |device: &String| top(device.rsplit('/').next().unwrap_or_default(), (i, Some(device.clone())));
                Ok(self.volumes.insert((i, all)).1.iter().map(child).collect())
            }
            Some(volume) => {
                let all = self.file_system(volume)?.names(&dir.handle.clone().unwrap_or_default())?;
                Ok(all
                    .into_iter()
                    .map(|(name, handle)| Child { name, volume: dir.volume.clone(), handle: Some(handle) })
                    .collect())
            }
        }
    }

    /// `None` for a socket.
    pub fn describe(&mut self, child: Child) -> Result<Option<ImageEntry>, ZoneError> {
        if let Some((volume, handle)) = child.volume.as_ref().zip(child.handle.as_ref()) {
            let found = self.answer(|inside| inside.file_system(volume)?.describe(handle))?;
            return Ok(found.map(|(meta, link)| ImageEntry { child, meta, link, content: None }));
        }
        let partition =
            child.volume.as_ref().filter(|volume| volume.1.is_none()).map(|volume| &self.partitions[volume.0]);
        let meta =
            Meta { size: partition.map_or(0, |p| p.size), mtime: self.made, ..workload::meta_of(EntryKind::Dir) };
        let content = partition.map(|p| p.content.clone()).filter(|content| !content.is_empty());
        Ok(Some(ImageEntry { child, meta, link: Vec::new(), content }))
    }

    /// Like [`Self::describe`], for a listing. An entry that only its own system can read appears as an empty file, and
    /// reading it reports why.
    pub fn listed(&mut self, child: Child) -> Result<Option<ImageEntry>, ZoneError> {
        match self.describe(child.clone()) {
            Err(ZoneError::Workload { source: WorkloadError::Unfit(_), .. }) => {
                let meta = Meta { mtime: self.made, ..workload::meta_of(EntryKind::File) };
                Ok(Some(ImageEntry { child, meta, link: Vec::new(), content: None }))
            }
            described => described,
        }
    }

    /// The entry at the `rest` of an [`InnerPath`]. Links on the way are followed, within their file system.
    pub fn find(&mut self, path: &[u8]) -> Result<Option<ImageEntry>, ZoneError> {
        Ok(self.way_to(path)?.pop())
    }

    /// The folders above an entry, without the image and its partitions, which have no stored modes.
    pub fn folders_above(&mut self, path: &[u8]) -> Result<Vec<ParentFolder>, ZoneError> {
        let mut way = self.way_to(path)?;
        way.pop();
        way.retain(|dir| dir.child.handle.is_some());
        Ok(way.iter().map(|dir| ParentFolder { mode: dir.meta.mode, uid: dir.meta.uid, gid: dir.meta.gid }).collect())
    }

    /// An entry after the folders above it. Empty if there is no such entry.
    fn way_to(&mut self, path: &[u8]) -> Result<Vec<ImageEntry>, ZoneError> {
        let reversed = |path: &[u8]| {
            Vec::from_iter(path.rsplit(|b| *b == b'/').filter(|name| !matches!(*name, [] | b".")).map(<[u8]>::to_vec))
        };
        let mut way = Vec::from_iter(self.describe(Child::default())?);
        let mut left = reversed(path);
        let mut links = 0;
        while let Some(name) = left.pop() {
            if name == b".." {
                way.pop_if(|dir| dir.child.handle.is_some());
                continue;
            }
            let Some(dir) = way.last().filter(|dir| dir.meta.kind == EntryKind::Dir && links <= LINKS_MAX) else {
                return Ok(Vec::new());
            };
            let child = self.names(dir)?.into_iter().find(|child| child.name == name);
            match child.map(|child| self.describe(child)).transpose()?.flatten() {
                None => return Ok(Vec::new()),
                Some(found) if found.meta.kind == EntryKind::Symlink && !left.is_empty() => {
                    way.retain(|dir| dir.child.handle.is_none() || !found.link.starts_with(b"/"));
                    left.extend(reversed(&found.link));
                    links += 1;
                }
                Some(found) => way.push(found),
            }
        }
        Ok(way)
    }

    pub fn read(&mut self, file: &ImageEntry, to: &mut dyn Write) -> Result<(), ZoneError> {
        let place = if file.meta.kind == EntryKind::File {
            file.child.volume.as_ref().zip(file.child.handle.as_ref())
        } else {
            None
        };
        self.answer(|inside| {
            let (volume, handle) = place.ok_or(std::io::Error::from(std::io::ErrorKind::InvalidInput))?;
            inside.file_system(volume)?.read(handle, file.meta.size, to)
        })
    }
}

fn too_many_names() -> WorkloadError {
    WorkloadError::Unfit(t!("the folder has more than {NAMES_MAX} entries: use zoneward start to access the disk"))
}

/// `None` for a socket. Only a file has a size.
fn meta_of(mode: u32, (uid, gid): (u32, u32), size: u64, mtime: Stamp, ino: u64) -> Option<Meta> {
    use rustix::fs::FileType;
    let kind = match FileType::from_raw_mode(mode) {
        FileType::RegularFile => EntryKind::File,
        FileType::Directory => EntryKind::Dir,
        FileType::Symlink => EntryKind::Symlink,
        FileType::Fifo => EntryKind::Fifo,
        FileType::CharacterDevice => EntryKind::CharDevice,
        FileType::BlockDevice => EntryKind::BlockDevice,
        FileType::Socket | FileType::Unknown => return None,
    };
    let size = if kind == EntryKind::File { size } else { 0 };
    Some(Meta { kind, mode: mode & 0o7777, uid, gid, mtime, ctime: mtime, ino, nlink: 1, size, rdev: (0, 0) })
}
