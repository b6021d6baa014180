//! The mirror of a disk or a machine: one backup's files, with sparse raw images that are updated in place.
//!
//! The folder has its name only while it equals one checkpoint. An update renames it to `next` in the work folder, and
//! logs the bytes that it overwrites. After a failure or a crash, [`MirrorTrees::settle_images`] rolls that log back and
//! returns the name. The logs of finished updates are the older versions.
//!
//! An image is overwritten only while its stamp or its content shows that a checkpoint holds it. Otherwise somebody has
//! written to it, and the folder is put aside as a whole.

mod transfer;
mod undo_log;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, openat};
use zoneward_model::sources::mirrors::MirrorVersion;
use zoneward_model::sources::names::is_name;
use zoneward_sectors::fsx::{self, FileCall, gate};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sectors::tree::extents::Extents;
use zoneward_sources::standby::{LocalDisk, has_users, is_image};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::mirrors::{
    FileStamp, FormerDisk, ImageLog, MirrorContent, MirrorLog, OlderVersion, VerificationLog, VersionStage,
};
use zoneward_zone::util::log::{chain, dropped};

use self::transfer::{Batch, ImageWriter, has_content};
use self::undo_log::{ChangedFile, UndoLog, resize};
use super::compare::SourceCatalogs;
use super::layout::{MirrorPlace, NEXT};
use super::tree::DiskTree;
use super::{Divergence, MirrorError, MirrorTrees, MirrorUpdate, PathSample, UpdateRequest, VersionRetention, failed};

const LOG_PREFIX: &str = "undo-";

/// The files of one version, by name.
type StoredFiles = BTreeMap<String, Extents>;

/// `None` if the zone no longer has the checkpoint.
fn files_of(stored: &SourceCatalogs<'_>, version: MirrorVersion) -> Result<Option<StoredFiles>, MirrorError> {
    let Some(entries) = stored.entries(version)? else { return Ok(None) };
    let mut files = StoredFiles::new();
    for entry in entries {
        let entry = entry?;
        // Another node has chosen the names.
        match String::from_utf8(entry.path) {
            Ok(name) if name.is_empty() => {}
            Ok(name) if entry.meta.kind == EntryKind::File && is_name(name.trim_end_matches(".raw")) => {
                files.insert(name, entry.extents);
            }
            _ => {
                return Err(MirrorError::Unfit(t!(
                    "checkpoint {} is not the backup of a disk or a machine",
                    version.seq
                )));
            }
        }
    }
    Ok(Some(files))
}

fn open_file(folder: &DiskTree, name: &str, more: OFlags) -> Result<File, MirrorError> {
    let root = folder.root()?;
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC | more;
    let opened = gate(FileCall::Open).and_then(|()| Ok(openat(root, name, flags, Mode::RUSR | Mode::WUSR)?));
    Ok(opened.map_err(failed("open", &folder.path_of(name.as_bytes())))?.into())
}

fn names_in(folder: &DiskTree) -> Result<Vec<String>, MirrorError> {
    let names = fsx::list(&folder.path).map_err(failed("list", &folder.path))?;
    Ok(names.iter().map(|name| name.to_string_lossy().into_owned()).collect())
}

/// `None` unless it is a plain file with no other name. Writing to anything else would change other files too.
fn stamp_of(folder: &DiskTree, name: &str) -> Option<FileStamp> {
    let found = folder.status(name.as_bytes())?;
    let is_plain = found.file_type() == FileType::RegularFile && found.nlink == 1;
    is_plain.then_some(FileStamp { len: found.size, mtime: found.mtime, ctime: found.ctime })
}

fn stamps_of<'n>(folder: &DiskTree, names: impl IntoIterator<Item = &'n String>) -> BTreeMap<String, FileStamp> {
    names.into_iter().filter_map(|name| Some((name.clone(), stamp_of(folder, name)?))).collect()
}

pub(super) fn has_stamps(folder: &DiskTree, images: &ImageLog) -> bool {
    stamps_of(folder, images.stamps.keys()) == images.stamps
}

fn raw_disk(folder: &DiskTree, name: &str) -> FormerDisk {
    FormerDisk { path: folder.path_of(name.as_bytes()), format: "raw".into() }
}

/// Names the folder in the error of a file. Other errors keep their own kind.
fn writing(folder: &Path) -> impl FnOnce(io::Error) -> MirrorError {
    move |e| e.downcast::<ZoneError>().map_or_else(failed("update", folder), MirrorError::Zone)
}

fn unreadable(e: WorkloadError) -> MirrorError {
    MirrorError::Unfit(chain(&e))
}

/// Whether a disk on this node has exactly the content of a stored file.
fn is_stored(
    stored: &SourceCatalogs<'_>,
    disk: &FormerDisk,
    extents: &Extents,
    progress: &RestoreProgress,
) -> Result<bool, MirrorError> {
    let mut local = LocalDisk::open(stored.zone.node(), disk, &progress.stop).map_err(unreadable)?;
    has_content(stored, &mut local, extents).map_err(writing(&disk.path))
}

impl MirrorTrees {
    fn image_log(&mut self) -> &mut ImageLog {
        self.intent_log.images.get_or_insert_default()
    }

    /// Makes a folder the mirror of a disk or a machine. Its first fill copies what it can from the `former` disks.
    pub fn follow_images(&mut self, path: &Path, former: BTreeMap<String, FormerDisk>) -> Result<(), MirrorError> {
        let place = MirrorPlace::make(path)?;
        if self.path() == path {
            self.settle(&place)?;
        } else {
            let images = Some(ImageLog { former, ..ImageLog::default() });
            self.intent_log = MirrorLog { path: path.as_os_str().as_bytes().to_vec(), images, ..MirrorLog::default() };
        }
        self.intent_log.follows = true;
        self.records.set_verifications(&VerificationLog::default())?;
        Ok(self.save()?)
    }

    /// The folder of a mirror of images that has not been live since it was set up.
    pub fn standby_folder(&self) -> Option<&Path> {
        (self.intent_log.follows && self.intent_log.images.is_some()).then(|| self.path())
    }

    /// Whether this is the folder that this node has set up for a disk or a machine.
    pub fn has_images_in(&self, folder: &Path) -> bool {
        self.intent_log.images.is_some() && self.path() == folder
    }

    /// Notes that the images in the live folder are at rest, and in a checkpoint. If nothing writes to them any more,
    /// they rejoin in place.
    pub fn note_backed_up(
        &mut self,
        zone: &Zone,
        version: MirrorVersion,
        progress: &RestoreProgress,
    ) -> Result<(), MirrorError> {
        let opener = zone.opener();
        let stored = SourceCatalogs { zone, opener: &opener, source: self.source, stop: &progress.stop, focus: None };
        let files = files_of(&stored, version)?.unwrap_or_default();
        self.image_log().stamps = stamps_of(&MirrorPlace::open(self.path())?.current()?, files.keys());
        Ok(self.save()?)
    }

    pub(super) fn update_images(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        request: &UpdateRequest,
        progress: &RestoreProgress,
    ) -> Result<MirrorUpdate, MirrorError> {
        let layers = self.layers(stored);
        let mut updated = MirrorUpdate::default();
        let advance = || Ok(self.advance_images(stored, place, request, progress));
        let written = stored.zone.stoppable_read(&progress.stop, advance).map_err(MirrorError::from).flatten();
        let settled = self.settle_images(place, &mut updated.put_aside);
        // The files are unusable if this has failed, which matters more than why the update did.
        settled?;
        updated.written = written.or_else(|e| stored.not_stopped().and(Err(e)))?;
        updated.untidy = self.trim(stored, place, request.keep).err().map(|e| chain(&e));
        for layer in layers.difference(&self.layers(stored)) {
            stored.zone.catalogs(stored.opener).release(*layer);
        }
        Ok(updated)
    }

    /// Returns `None` if nothing had to be written. The folder may be left in the work folder.
    fn advance_images(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        request: &UpdateRequest,
        progress: &RestoreProgress,
    ) -> Result<Option<RestoreReport>, MirrorError> {
        let version = request.version;
        self.check_images(stored, place, progress)?;
        // Whoever lowers `--keep` on a full disk needs the space first.
        self.trim(stored, place, request.keep)?;
        let went_back = self.go_back(stored, place, version)?;
        if let Some(held) = &mut self.intent_log.current
            && held.is_built
            && stored.ends_with(held.version, version.layer)
        {
            if std::mem::replace(&mut held.version, version) != version {
                self.save()?;
            }
            return Ok(went_back.then(RestoreReport::default));
        }
        stored.zone.catalogs(stored.opener).keep(stored.layers(version).unwrap_or_default())?;
        let gone = || MirrorError::Unfit(t!("checkpoint {} no longer exists", version.seq));
        let wanted = files_of(stored, version)?.ok_or_else(gone)?;
        let (report, older) = match self.intent_log.current {
            Some(held) => self.patch(stored, place, held, &wanted, progress)?,
            None => (self.fill(stored, place, &wanted, progress)?, None),
        };
        fsx::point("mirror-before-commit");
        let stamps = stamps_of(&place.next()?, wanted.keys());
        self.intent_log.images = Some(ImageLog { stamps, ..ImageLog::default() });
        self.intent_log.current = Some(MirrorContent { version, is_built: true });
        self.intent_log.older.splice(..0, older);
        self.save()?;
        Ok(Some(RestoreReport { bad_copies: stored.opener.take_reported(), ..report }))
    }

    /// Fails if a program uses the images. Reads each file that has changed since its stamp, and stops trusting the
    /// folder if an image differs from its checkpoint.
    fn check_images(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        progress: &RestoreProgress,
    ) -> Result<(), MirrorError> {
        let folder = place.current()?;
        let mut names = BTreeSet::from_iter(names_in(&folder)?.into_iter().filter(|name| is_image(name)));
        for name in names.iter().filter(|name| stamp_of(&folder, name).is_some()) {
            let path = folder.path_of(name.as_bytes());
            if has_users(&path).map_err(unreadable)? {
                return Err(MirrorError::Unfit(t!(
                    "a program is using {}, which is a mirror: stop it",
                    path.display()
                )));
            }
        }
        let Some(held) = self.intent_log.current else { return Ok(()) };
        let stamps = self.image_log().stamps.clone();
        names.extend(stamps.keys().cloned());
        let now = stamps_of(&folder, &names);
        names.retain(|name| !now.contains_key(name) || now.get(name) != stamps.get(name));
        if names.is_empty() {
            return Ok(());
        }
        let files = files_of(stored, held.version)?.unwrap_or_default();
        for name in names {
            let is_intact = match files.get(&name) {
                Some(extents) if now.contains_key(&name) => {
                    is_stored(stored, &raw_disk(&folder, &name), extents, progress)?
                }
                _ => false,
            };
            if !is_intact && is_image(&name) {
                self.distrust_images();
                return Ok(self.save()?);
            }
            if !is_intact {
                // The next update repairs a small file in place, but the logs no longer fit it.
                self.intent_log.current = Some(MirrorContent { is_built: false, ..held });
                self.intent_log.older.clear();
            }
        }
        self.image_log().stamps = now;
        Ok(self.save()?)
    }

    pub(super) fn distrust_images(&mut self) {
        self.intent_log.images = Some(ImageLog::default());
        self.intent_log.current = None;
        self.intent_log.older.clear();
    }

    /// Rolls the logs back to a kept version, unless one of them is damaged. Returns whether it did.
    fn go_back(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        to: MirrorVersion,
    ) -> Result<bool, MirrorError> {
        let is_wanted = |older: &OlderVersion| stored.ends_with(older.content.version, to.layer);
        let Some(last) = self.intent_log.older.iter().position(is_wanted) else { return Ok(false) };
        for at in 0..=last {
            if !open_log(place, &self.intent_log.older[at].name)?.is_some_and(|log| log.is_complete) {
                self.intent_log.older.truncate(at);
                self.save()?;
                return Ok(false);
            }
        }
        place.withdraw()?;
        for _ in 0..=last {
            // A crash from here on ends at this version, because its rollback is then resumed.
            let OlderVersion { name, content, .. } = self.intent_log.older.remove(0);
            self.intent_log.current = Some(content);
            self.image_log().undoing = Some(name);
            self.save()?;
            self.roll_back(place)?;
            if self.intent_log.current.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Updates the files in place. Returns the version that its log leads back to, if that is worth keeping.
    fn patch(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        held: MirrorContent,
        wanted: &StoredFiles,
        progress: &RestoreProgress,
    ) -> Result<(RestoreReport, Option<OlderVersion>), MirrorError> {
        let mut known = files_of(stored, held.version)?.unwrap_or_default();
        let ImageLog { stamps, damaged, .. } = &*self.image_log();
        known.retain(|name, _| (held.is_built || is_image(name)) && !damaged.contains(name));
        let change = |name: &String| ChangedFile {
            name: name.clone(),
            before: stamps.get(name).map(|stamp| stamp.len),
            after: wanted.get(name).map(|extents| extents.sums().len),
        };
        let files = Vec::from_iter(BTreeSet::from_iter(stamps.keys().chain(wanted.keys())).into_iter().map(change));
        let name = place.free_name(&format!("{LOG_PREFIX}{}", held.version.seq));
        let file = open_file(place.work(), &name, OFlags::CREATE | OFlags::EXCL)?;
        let mut log = UndoLog::create(file, files.clone()).map_err(writing(self.path()))?;
        place.withdraw()?;
        self.image_log().undoing = Some(name.clone());
        self.save()?;
        let report =
            self.write((stored, place), &files, (wanted, &known), Some(&mut log), BTreeMap::new(), progress)?;
        log.finish().map_err(writing(self.path()))?;
        Ok((report, held.is_built.then_some(OlderVersion { name, content: held, stage: VersionStage::Kept })))
    }

    /// Builds the files in the work folder, where an earlier try may have left some. There is no version to go back to.
    fn fill(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        wanted: &StoredFiles,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, MirrorError> {
        let folder = place.current()?;
        let images = Vec::from_iter(names_in(&folder)?.into_iter().filter(|name| is_image(name)));
        let mut is_reused = !images.is_empty() && !place.has(NEXT);
        for name in &images {
            is_reused = is_reused
                && match (stamp_of(&folder, name), wanted.get(name)) {
                    (Some(stamp), _) if self.image_log().stamps.get(name) == Some(&stamp) => true,
                    (Some(_), Some(extents)) => is_stored(stored, &raw_disk(&folder, name), extents, progress)?,
                    _ => false,
                };
        }
        let mut seeds = self.image_log().former.clone();
        if is_reused {
            place.withdraw()?;
        } else {
            seeds.extend(images.iter().map(|name| (name.clone(), raw_disk(&folder, name))));
        }
        let next = place.next()?;
        let mut names = BTreeSet::from_iter(names_in(&next)?.into_iter().filter(|name| is_image(name)));
        names.extend(wanted.keys().cloned());
        let change = |name: String| {
            let before = stamp_of(&next, &name).map(|stamp| stamp.len);
            ChangedFile { before, after: wanted.get(&name).map(|extents| extents.sums().len), name }
        };
        let files = Vec::from_iter(names.into_iter().map(change));
        self.write((stored, place), &files, (wanted, &StoredFiles::new()), None, seeds, progress)
    }

    /// Gives the files in the work folder the `wanted` content, durably. `known` is what they have now.
    fn write(
        &self,
        (stored, place): (&SourceCatalogs<'_>, &MirrorPlace),
        changes: &[ChangedFile],
        (wanted, known): (&StoredFiles, &StoredFiles),
        log: Option<&mut UndoLog>,
        seeds: BTreeMap<String, FormerDisk>,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, MirrorError> {
        let next = place.next()?;
        let failed = || writing(self.path());
        let mut files = Vec::new();
        for ChangedFile { name, before, after } in changes {
            if before.is_none() {
                next.remove(name.as_bytes())?;
            }
            let file = open_file(&next, name, OFlags::CREATE)?;
            if after > before {
                resize(&file, after.unwrap_or(0)).map_err(failed())?;
            }
            files.push(Some(file));
        }
        let mut writer = ImageWriter { stored, progress, files: &files, log, batch: Batch::default() };
        let mut report = RestoreReport::default();
        let nothing = Extents::default();
        for (number, ChangedFile { name, before, after }) in changes.iter().enumerate() {
            let seed = seeds.get(name).map(|disk| LocalDisk::open(stored.zone.node(), disk, &progress.stop));
            let seed = seed.and_then(|opened| opened.map_err(|e| dropped::<(), _>("read a former disk", Err(e))).ok());
            let known = known.get(name).filter(|extents| Some(extents.sums().len) == *before).unwrap_or(&nothing);
            writer.write_file(number, wanted.get(name).unwrap_or(&nothing), known, seed).map_err(failed())?;
            // A tail that goes must be in the log too.
            writer.clear(number, after.unwrap_or(0)..before.unwrap_or(0)).map_err(failed())?;
            report.files += u64::from(writer.batch.changed_len > report.bytes);
            report.bytes = writer.batch.changed_len;
        }
        writer.flush().map_err(failed())?;
        for (ChangedFile { name, before, after }, file) in changes.iter().zip(files.iter().flatten()) {
            match after {
                None => next.remove(name.as_bytes())?,
                Some(len) if after < before => resize(file, *len).map_err(failed())?,
                Some(_) => {}
            }
            fsx::sync(file).map_err(failed())?;
        }
        fsx::sync_names(&next.root()?.into()).map_err(failed())?;
        Ok(report)
    }

    /// Undoes an unfinished update, and gives a folder that equals a checkpoint its name back. It needs no target.
    pub(super) fn settle_images(&mut self, place: &MirrorPlace, aside: &mut PathSample) -> Result<(), MirrorError> {
        // After a failed write of the intent log, only the disk tells what counts.
        self.intent_log = self.records.intent_log()?;
        self.roll_back(place)?;
        if self.intent_log.current.is_some() {
            place.publish(aside)?;
        }
        Ok(())
    }

    fn roll_back(&mut self, place: &MirrorPlace) -> Result<(), MirrorError> {
        let Some(name) = self.image_log().undoing.clone() else { return Ok(()) };
        place.withdraw()?;
        let next = place.next()?;
        let is_lost =
            |file: &ChangedFile| file.before.is_some() && file.after.is_some() && stamp_of(&next, &file.name).is_none();
        let Some(log) = open_log(place, &name)?.filter(|log| !log.files.iter().any(is_lost)) else {
            // The next update fills the torn images again, and uses what it can verify of them.
            self.distrust_images();
            return Ok(self.save()?);
        };
        let failed = || writing(self.path());
        let mut files = Vec::new();
        let mut names = Vec::new();
        for ChangedFile { name, before, .. } in &log.files {
            let Some(len) = before else {
                next.remove(name.as_bytes())?;
                files.push(None);
                continue;
            };
            let file = open_file(&next, name, OFlags::CREATE)?;
            resize(&file, *len).and_then(|()| fsx::sync(&file)).map_err(failed())?;
            files.push(Some(file));
            names.push(name.clone());
        }
        fsx::sync_names(&next.root()?.into()).and_then(|()| log.roll_back(&files)).map_err(failed())?;
        let damaged = std::mem::take(&mut self.image_log().damaged);
        self.intent_log.images = Some(ImageLog { stamps: stamps_of(&next, &names), damaged, ..ImageLog::default() });
        Ok(self.save()?)
    }

    /// Deletes the logs of the versions that are not kept. A version needs the logs of all newer ones.
    fn trim(
        &mut self,
        stored: &SourceCatalogs<'_>,
        place: &MirrorPlace,
        keep: VersionRetention,
    ) -> Result<(), MirrorError> {
        let stays = |(newer, older): (usize, &OlderVersion)| {
            keep.keeps(older, newer, keep.good.is_some_and(|layer| stored.ends_with(older.content.version, layer)))
        };
        let count = self.intent_log.older.iter().enumerate().rposition(stays).map_or(0, |last| last + 1);
        if count < self.intent_log.older.len() {
            self.intent_log.older.truncate(count);
            self.save()?;
        }
        self.delete_unused_logs(place)
    }

    /// No update may be unfinished.
    pub(super) fn delete_unused_logs(&self, place: &MirrorPlace) -> Result<(), MirrorError> {
        for name in names_in(place.work())? {
            if name.starts_with(LOG_PREFIX) && self.intent_log.older.iter().all(|older| older.name != name) {
                place.remove(&name)?;
            }
        }
        Ok(())
    }
}

/// `None` if it is missing or damaged.
fn open_log(place: &MirrorPlace, name: &str) -> Result<Option<UndoLog>, MirrorError> {
    if !place.has(name) {
        return Ok(None);
    }
    UndoLog::open(open_file(place.work(), name, OFlags::empty())?)
        .map_err(failed("read", &place.work().path_of(name.as_bytes())))
}

/// Compares the disks that a node had with the backup that its successor began with, and that with the newest one.
/// Changes nothing.
pub fn image_divergence(
    zone: &Zone,
    source: SourceId,
    former: &BTreeMap<String, FormerDisk>,
    (last, newest): (MirrorVersion, MirrorVersion),
    progress: &RestoreProgress,
) -> Result<Divergence, MirrorError> {
    let opener = zone.opener();
    let stored = SourceCatalogs { zone, opener: &opener, source, stop: &progress.stop, focus: None };
    let newest = files_of(&stored, newest)?.unwrap_or_default();
    let mut found = Divergence::default();
    for (name, extents) in files_of(&stored, last)?.unwrap_or_default() {
        let Some(disk) = former.get(&name).filter(|disk| disk.path.exists()) else { continue };
        let is_same_there = newest.get(&name).is_some_and(|now| now.has_content_of(&extents));
        let list = match (is_stored(&stored, disk, &extents, progress)?, is_same_there) {
            (true, true) => continue,
            (true, false) => &mut found.there,
            (false, true) => &mut found.here,
            (false, false) => &mut found.both,
        };
        list.add(disk.path.as_os_str().as_bytes());
    }
    Ok(found)
}
