//! Restores a bucket in place. An object that the newest backup lacks is copied aside before it is replaced or deleted.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use zoneward_model::records::CheckpointKind;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::crypto::keyed_fingerprint;
use zoneward_sectors::extract::{DisplacedEntry, Overwrite};
use zoneward_sectors::ids::{LayerId, RestoreId, SourceId};
use zoneward_sectors::restore::{RestoreProgress, RestoreReport, SequentialFileReader};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, path_cmp};
use zoneward_sectors::tree::extents::Extents;
use zoneward_targets::TargetError;
use zoneward_targets::objects::{Object, Objects};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;
use zoneward_zone::util::parallel;
use zoneward_zone::util::paths::absolute;

use crate::kinds::bucket::listing::BucketListing;
use crate::kinds::bucket::members::{has_etag_of, object_of};
use crate::kinds::bucket::{failed, is_down, open};
use crate::kinds::shared::joined::JoinedReader;

const KEPT: &str = ".zoneward-kept-";
/// Short objects share frames of a sector, so they are read together: so many, or so many bytes.
const BATCH_OBJECTS: usize = 256;
const BATCH_LEN: u64 = 16 << 20;
const REQUESTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAction {
    Same,
    Stays,
    New,
    Replaces,
    Deletes,
}

/// Called for each key of a dry run, with its name, its action, its stored size, and where the current object would be
/// kept.
pub type KeyPreview<'a> = &'a (dyn Fn(&[u8], KeyAction, u64, Option<&[u8]>) + Sync);

pub struct BucketRestore<'a> {
    pub source: SourceId,
    pub path: &'a [u8],
    /// The path as this node shows it.
    pub name: &'a [u8],
    pub layers: &'a [LayerId],
    pub wanted: &'a dyn Fn(&[u8], bool) -> bool,
    pub overwrite: Overwrite,
    pub delete: bool,
    pub verify: bool,
}

struct Job {
    key: String,
    /// `None`: the object is to be deleted.
    wanted: Option<Entry>,
    /// The entry of this path in the newest backup.
    newest: Option<Entry>,
}

impl Job {
    fn size(&self) -> u64 {
        self.wanted.as_ref().map_or(0, |entry| entry.meta.size)
    }
}

struct BucketRestoreRun<'a> {
    name: &'a [u8],
    objects: Objects,
    opener: Arc<SectorOpener>,
    fingerprint_key: [u8; 32],
    overwrite: Overwrite,
    verify: bool,
    /// The prefix of the keys that are moved aside.
    aside: String,
    preview: Option<KeyPreview<'a>>,
    progress: &'a RestoreProgress,
    report: Mutex<&'a mut RestoreReport>,
}

/// Adds its results to `report`, also if it fails. With `preview` it changes nothing.
pub fn restore(
    zone: &Zone,
    request: &BucketRestore<'_>,
    preview: Option<KeyPreview<'_>>,
    progress: &RestoreProgress,
    report: &mut RestoreReport,
) -> Result<(), ZoneError> {
    let opener = Arc::new(zone.opener());
    let objects = open(zone, request.path, progress.stop.clone())?;
    // A request for one object does not distinguish a missing bucket from an empty one.
    objects.list(None).wait().map_err(|e| failed(&objects, &e).of(request.path))?;
    let source = if request.delete { zone.state().source_ever(request.source) } else { None };
    let extra =
        source.map(|source| BucketListing::of(&objects, source, zone)).transpose().map_err(|e| e.of(request.path))?;
    let aside = format!("{KEPT}{}-{:.6}/", jiff::ZonedDateTime::now().date(), RestoreId::random().to_string());
    let fingerprint_key = *zone.keys().fingerprint_key();
    let overwrite = request.overwrite;
    let report = Mutex::new(report);
    let run = BucketRestoreRun {
        name: request.name,
        objects,
        opener,
        fingerprint_key,
        overwrite,
        verify: request.verify,
        aside,
        preview,
        progress,
        report,
    };

    let catalogs = zone.catalogs(&run.opener);
    let newest = zone.state().base_chain(request.source, CheckpointKind::Incremental);
    // Without a complete newest backup, everything that is replaced is kept.
    let newest = || {
        let whole = match catalogs.entries(&newest) {
            Ok(entries) if zone.state().gone_under(&newest).is_empty() => Some(entries),
            _ => None,
        };
        whole.into_iter().flatten().map_while(Result::ok)
    };
    let is_wanted = |path: &[u8], is_folder| (request.wanted)(&absolute(request.name, path), is_folder);
    let stored = catalogs.entries(request.layers)?.map(|entry| {
        let entry = entry?;
        let Some(Object { key, .. }) = object_of(&entry) else { return Ok(None) };
        extra.iter().try_for_each(|listing| listing.strike(&key))?;
        Ok(is_wanted(&entry.path, entry.meta.kind == EntryKind::Dir).then(|| (entry.path.clone(), key, Some(entry))))
    });
    run.all(stored.filter_map(Result::transpose), newest())?;
    let unstored = extra.iter().flat_map(BucketListing::rows).map(|row| {
        let row = row?;
        let object = row.object.filter(|object| !object.key.starts_with(KEPT) && is_wanted(&row.path, row.is_folder));
        Ok(object.map(|object| (row.path, object.key, None)))
    });
    run.all(unstored.filter_map(Result::transpose), newest())
}

impl BucketRestoreRun<'_> {
    /// `keys` has each key with its path and its wanted entry, in the order of paths.
    fn all(
        &self,
        keys: impl Iterator<Item = Result<(Vec<u8>, String, Option<Entry>), CatalogError>>,
        newest: impl Iterator<Item = Entry>,
    ) -> Result<(), ZoneError> {
        let mut newest = newest.peekable();
        let mut batch = Vec::new();
        let mut len = 0;
        for found in keys {
            let (path, key, wanted) = found?;
            while newest.next_if(|entry| path_cmp(&entry.path, &path).is_lt()).is_some() {}
            let job = Job { key, wanted, newest: newest.next_if(|entry| entry.path == path) };
            if batch.len() == BATCH_OBJECTS || len + job.size() > BATCH_LEN {
                self.batch(&std::mem::take(&mut batch))?;
                len = 0;
            }
            len += job.size();
            batch.push(job);
        }
        self.batch(&batch)
    }

    fn batch(&self, jobs: &[Job]) -> Result<(), ZoneError> {
        let next = AtomicUsize::new(0);
        let contents = std::sync::OnceLock::new();
        let work = |_| loop {
            let i = next.fetch_add(1, Ordering::Relaxed);
            let Some(job) = jobs.get(i) else { return Ok(()) };
            let content = |entry: &Entry| -> Box<dyn Read + '_> {
                match contents.get_or_init(|| self.read_together(jobs)) {
                    Some(all) => Box::new(&all[i][..]),
                    None => Box::new(self.read(entry.extents.clone())),
                }
            };
            let Err(e) = self.one(job, content) else { continue };
            if is_down(&self.objects) {
                return Err(failed(&self.objects, &e).of(self.name));
            }
            self.note_failure(job, e);
        };
        parallel::each(0..REQUESTS.min(jobs.len()), work).into_iter().collect()
    }

    fn shown(&self, key: &str) -> Vec<u8> {
        [self.name, b"/", key.as_bytes()].concat()
    }

    fn note_failure(&self, job: &Job, e: TargetError) {
        let name = self.shown(&job.key);
        let why = chain(&e);
        if let TargetError::Io { source, .. } = e
            && let WorkloadError::Stored(lack) = source.into()
        {
            return self.report.lock().leave_unread(&name, lack.why, lack.damage);
        }
        self.report.lock().leave_out(&name, why);
    }

    fn read(&self, extents: Extents) -> impl Read + '_ {
        JoinedReader::new(SequentialFileReader::new(self.opener.clone(), self.fingerprint_key, extents, BATCH_LEN).map(
            |piece| {
                let piece = piece?;
                self.progress.bytes.fetch_add(piece.len() as u64, Ordering::Relaxed);
                Ok(Cursor::new(piece))
            },
        ))
    }

    /// `None` for a single object, and if any is damaged. Then each is read separately.
    fn read_together(&self, jobs: &[Job]) -> Option<Vec<Vec<u8>>> {
        jobs.get(1)?;
        let extents = jobs.iter().flat_map(|job| &job.wanted).flat_map(|entry| entry.extents.iter());
        let mut all = self.read(extents.collect::<io::Result<Vec<Extent>>>().ok()?.into());
        let content = |job: &Job| {
            let mut bytes = vec![0; job.size() as usize];
            all.read_exact(&mut bytes).ok().map(|()| bytes)
        };
        jobs.iter().map(content).collect()
    }

    fn one<R: Read>(&self, job: &Job, content: impl FnOnce(&Entry) -> R) -> Result<(), TargetError> {
        let present = self.objects.head(&job.key)?;
        let wanted = job.wanted.as_ref().and_then(|entry| Some((entry, object_of(entry)?)));
        let action = match (&present, &wanted, self.overwrite) {
            (None, None, _) => return Ok(()),
            (None, ..) => KeyAction::New,
            (_, None, _) => KeyAction::Deletes,
            (Some(present), Some((entry, _)), rule) if rule != Overwrite::Always && self.is_same(present, entry) => {
                KeyAction::Same
            }
            (.., Overwrite::Never) => KeyAction::Stays,
            (Some(present), Some((_, object)), Overwrite::IfNewer)
                if present.modified_ms / 1000 >= object.modified_ms / 1000 =>
            {
                KeyAction::Stays
            }
            _ => KeyAction::Replaces,
        };
        let is_lost =
            action == KeyAction::Deletes || (action == KeyAction::Replaces && self.overwrite != Overwrite::Always);
        let unsaved =
            present.filter(|present| is_lost && !job.newest.as_ref().is_some_and(|entry| self.is_same(present, entry)));
        let name = self.shown(&job.key);
        let kept = format!("{}{}", self.aside, job.key);
        if let Some(preview) = self.preview {
            preview(&name, action, job.size(), unsaved.map(|_| self.shown(&kept)).as_deref());
            return Ok(());
        }
        if let Some(present) = unsaved {
            let download = self.objects.get(&job.key, present.size).wait()?;
            let to = self.shown(&kept);
            self.objects.put(&Object { key: kept, ..download.object.clone() }, download)?;
            self.report.lock().add(&RestoreReport {
                put_aside: vec![DisplacedEntry { from: name, to }],
                put_aside_count: 1,
                ..RestoreReport::default()
            });
        }
        let mut done = RestoreReport::default();
        match (action, wanted) {
            (_, None) => self.objects.delete(&job.key)?,
            (KeyAction::Same, _) => (done.files, done.kept) = (1, 1),
            (KeyAction::Stays, _) => done.stayed = 1,
            (_, Some((entry, object))) => {
                self.objects.put(&object, content(entry))?;
                if self.verify && self.has_content(&object, entry).is_none() {
                    done.leave_out(
                        &self.shown(&job.key),
                        t!("the data that was written failed verification: is the disk failing?"),
                    );
                } else {
                    (done.files, done.bytes) = (1, object.size);
                }
            }
        }
        self.report.lock().add(&done);
        Ok(())
    }

    /// Equal content gets another ETag if it is sent in other parts. So an object is read before it counts as
    /// different.
    fn is_same(&self, present: &Object, entry: &Entry) -> bool {
        object_of(entry).is_some_and(|stored| {
            (&stored.key, stored.size, &stored.headers) == (&present.key, present.size, &present.headers)
        }) && (has_etag_of(present, entry) || self.has_content(present, entry).is_some())
    }

    fn has_content(&self, present: &Object, entry: &Entry) -> Option<()> {
        let mut download = self.objects.get(&present.key, present.size).wait().ok()?;
        let mut space = Vec::new();
        entry.extents.iter().try_for_each(|extent| {
            let Ok(Extent::Data { len, fingerprint, .. }) = extent else { return None };
            space.resize(len as usize, 0);
            download.read_exact(&mut space).ok()?;
            if keyed_fingerprint(&self.fingerprint_key, &space) != fingerprint {
                return None;
            }
            Some(())
        })
    }
}
