//! The shape of disks and machines: images of one point in time, and a few small files. If one fails, none counts.

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::dedup::blocks::dirty_bitmap::GRAIN_LEN;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::{DiskAsFile, DiskBlocks, DiskTally, PackTask};
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange};
use zoneward_sectors::scan::walk::PreviousContent;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, Xattrs, path_cmp};
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use crate::facts::SourceFacts;
use crate::kinds::shared::image::{RAW, Result};
use crate::kinds::shared::workload;
use crate::preparation::{PreparedFolder, end_workload};
use crate::ready::{ReadySource, SourceChanges, SourceShape, SourceVerdict};
use crate::source_path;
use crate::survey::{CompareMode, ScanFindings, Survey, SurveyBase};

const MISSED: &str = "QEMU's dirty bitmap missed some changes. This checkpoint is correct, but those created since \
     the last full read may lack the changes: is another program writing to the disks?";

/// The entries of the last backup, by name.
pub type PreviousEntries = BTreeMap<String, Entry>;

pub struct Image {
    pub name: String,
    pub len: u64,
    /// A dry run has none.
    pub blocks: Option<Box<dyn DiskBlocks>>,
    pub xattrs: Xattrs,
    pub has_bitmap: bool,
    pub is_audited: bool,
}

impl Image {
    pub fn new(name: String, len: u64, blocks: Option<Box<dyn DiskBlocks>>) -> Self {
        Self { name, len, blocks, xattrs: Xattrs::new(), has_bitmap: false, is_audited: false }
    }
}

#[derive(Default)]
pub struct OpenedImages {
    pub images: Vec<Image>,
    pub files: Vec<(String, Vec<u8>)>,
    /// A file that is known only once the images are read. Its name comes after theirs.
    pub report: Option<(String, workload::ContentStream)>,
    pub notes: Vec<Text>,
    pub facts: Option<SourceFacts>,
    pub hold: Option<Box<dyn ImageHold>>,
}

/// Keeps images consistent while they are read. Dropping it cleans up.
pub trait ImageHold: Send {
    /// Fails unless the images have shown one point in time throughout.
    fn check(&mut self) -> Result<()>;

    /// Names what the images lack, once they are read.
    fn lack(&self) -> Option<Text> {
        None
    }
}

type Open = Box<dyn FnMut(&PreviousEntries) -> Result<OpenedImages> + Send>;

pub struct Images {
    source: Source,
    open: Open,
    opened: OpenedImages,
    prepared: PreparedFolder,
    before: PreviousEntries,
    facts: Option<SourceFacts>,
    /// Images without data are refused. It stays set only if the last backup has data.
    needs_data: bool,
    tally: Arc<DiskTally>,
}

impl Images {
    pub fn ready(source: &Source, prepared: PreparedFolder, allow_empty: bool, open: Open) -> ReadySource {
        Box::new(Self {
            source: source.clone(),
            open,
            opened: OpenedImages::default(),
            prepared,
            before: PreviousEntries::new(),
            facts: None,
            needs_data: !allow_empty,
            tally: Arc::default(),
        })
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let images = self.opened.images.iter().map(|image| &*image.name);
        let report = self.opened.report.iter().map(|(name, _)| &**name);
        images.chain(self.opened.files.iter().map(|(name, _)| &**name)).chain(report).chain([""])
    }

    fn gone(&self) -> impl Iterator<Item = &String> {
        self.before.keys().filter(|old| self.names().all(|name| name != *old))
    }
}

impl SourceShape for Images {
    fn note(&mut self, note: &Text) {
        self.prepared.notes.push(note.to_owned());
    }

    fn survey(&mut self, base: SurveyBase, _: usize, _: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        for entry in base.entries {
            if base.compare == CompareMode::All {
                continue;
            }
            let entry = entry.map_err(CatalogsError::from)?;
            self.before.insert(String::from_utf8_lossy(&entry.path).into_owned(), entry);
        }
        self.needs_data &= self.before.iter().any(|(name, e)| name.ends_with(RAW) && e.extents.sums().data_len > 0);
        self.opened = (self.open)(&self.before).map_err(|e| e.of(&self.source.path))?;
        self.facts = self.opened.facts.take();
        let lost = self.gone().filter(|name| name.ends_with(RAW));
        let lost: Vec<_> =
            lost.map(|name| t!("the disk {name} is in the previous checkpoint, but not in this one")).collect();
        self.prepared.notes.extend(self.opened.notes.drain(..).chain(lost));
        let all = self.names().count() as u64;
        let gone = self.gone().count() as u64;
        let changed = self.before.len() as u64 - gone;
        let mut bytes: u64 = self.opened.files.iter().map(|(_, content)| content.len() as u64).sum();
        let mut changed_bytes = bytes;
        for image in &mut self.opened.images {
            changed_bytes += to_read(image).map_err(|e| WorkloadError::from(e).of(&self.source.path))?;
            bytes += image.len;
        }
        let files = all - 1;
        let new = all - changed;
        let changed_data = changed_bytes;
        let counts = DiffCounts {
            files,
            dirs: 1,
            new,
            changed,
            gone,
            bytes,
            changed_bytes,
            changed_data,
            ..DiffCounts::default()
        };
        let relies_on = self.before.values().flat_map(|entry| entry.extents.sectors()).collect();
        let scanned = ScanFindings { counts, ..ScanFindings::default() };
        Ok(Survey { scanned, any_change: true, live: source_path(&self.source), relies_on, ..Survey::default() })
    }

    fn facts(&self) -> Option<SourceFacts> {
        self.facts.clone()
    }

    fn scan_again(
        &mut self,
        base: SurveyBase,
        _: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        let mut all: Vec<EntryChange> = Vec::new();
        if base.compare == CompareMode::Changes {
            all.extend(self.gone().map(|name| EntryChange::Gone(name.clone().into())));
        }
        all.push(workload::made("", None));
        let marks: Vec<u64> = self.before.values().map(|entry| entry.extents.mark()).collect();
        for (name, content) in self.opened.files.drain(..) {
            all.push(workload::made(&name, Some(Box::new(Cursor::new(content)))));
        }
        all.extend(self.opened.report.take().map(|(name, content)| workload::made(&name, Some(content))));
        for Image { name, len, blocks, xattrs, has_bitmap, is_audited } in self.opened.images.drain(..) {
            let blocks = blocks.ok_or(ZoneError::State { what: "a backup in progress" })?;
            let extents = self.before.remove(&name).map(|entry| entry.extents).unwrap_or_default();
            let former = PreviousContent { extents, gone: base.gone.clone() };
            let tally = self.tally.clone();
            let meta = Meta { size: len, ..workload::meta_of(EntryKind::File) };
            all.push(EntryChange::Disk(Box::new(DiskAsFile {
                path: name.into(),
                meta,
                xattrs,
                blocks,
                former,
                has_bitmap,
                is_audited,
                tally,
            })));
        }
        all.sort_by(|a, b| path_cmp(a.path(), b.path()));
        let tally = self.tally.clone();
        let mut all = all.into_iter();
        let found = Arc::new(OnceLock::new());
        let failed = found.clone();
        let next = move || {
            if tally.failure.get().is_none() {
                return all.next().map(Ok);
            }
            // The next backup has the same base, and needs its block hashes.
            failed.get_or_init(|| ScanFindings { large_kept: marks.clone(), ..ScanFindings::default() });
            None
        };
        Ok((Box::new(std::iter::from_fn(next)), found))
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        workload::task(source, layer, estimate)
    }

    fn finish(&mut self, has_failed: bool, _: &mut DiffCounts) -> SourceVerdict {
        let was_packed = self.opened.images.is_empty() && !has_failed;
        let DiskTally { data, missed, failure } = &*self.tally;
        if let Some(lack) = self.opened.hold.as_ref().and_then(|hold| hold.lack()) {
            self.prepared.failed += 1;
            self.prepared.notes.push(lack);
        }
        // A hold knows the cause of a failed read better than the reader does.
        let mut verdict = std::mem::take(&mut self.opened).hold.iter_mut().try_for_each(|hold| hold.check());
        if let Some(e) = failure.get() {
            let own = e.get_ref().and_then(|inner| inner.downcast_ref::<WorkloadError>()).cloned();
            verdict = verdict.and(Err(own.unwrap_or_else(|| WorkloadError::Failed(Text::of(e)))));
        }
        if was_packed && self.needs_data && data.load(Relaxed) == 0 {
            verdict =
                verdict.and(Err(WorkloadError::Empty("it previously contained data, but now contains only zeros")));
        }
        if missed.load(Relaxed) > 0 {
            self.prepared.failed += 1;
            self.note(&MISSED.into());
        }
        end_workload(&mut self.prepared, has_failed, verdict.err().map(|e| e.of(&self.source.path)))
    }
}

fn to_read(image: &mut Image) -> io::Result<u64> {
    let Some(blocks) = &mut image.blocks else { return Ok(image.len) };
    let mut at = 0;
    let mut sum = 0;
    while at < image.len {
        let (is_data, end) = blocks.run_at(at)?;
        let end = end.clamp(at + 1, image.len);
        while is_data && at < end {
            let start = if image.is_audited { at } else { blocks.first_change(at..end)? };
            at = end.min(start + GRAIN_LEN);
            sum += at - start;
        }
        at = end;
    }
    Ok(sum)
}
