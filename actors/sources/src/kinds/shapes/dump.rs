//! The shape of streams and databases: files that programs print, one after another. If one fails, none counts.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange};
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use crate::facts::SourceFacts;
use crate::kinds::shared::workload::{self, ContentStream};
use crate::preparation::{PreparedFolder, end_workload};
use crate::ready::{SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{ScanFindings, Survey, SurveyBase};
use crate::{Pass, source_path};

type Open = Box<dyn FnOnce() -> Result<ContentStream, WorkloadError> + Send>;

/// The facts of a dump. Some are known only once it is read.
pub(crate) type DumpFacts = Arc<OnceLock<SourceFacts>>;

pub(crate) struct DumpMember {
    pub path: String,
    open: Option<Open>,
}

impl DumpMember {
    pub fn folder(path: &str) -> Self {
        Self { path: path.into(), open: None }
    }

    /// A file whose program starts when its turn has come.
    pub fn file<R: Read + Send + 'static>(
        path: &str,
        open: impl FnOnce() -> Result<R, WorkloadError> + Send + 'static,
    ) -> Self {
        Self { path: path.into(), open: Some(Box::new(|| Ok(Box::new(open()?)))) }
    }

    pub fn text(path: &str, text: String) -> Self {
        Self::file(path, || Ok(Cursor::new(text)))
    }

    /// The same member, which takes a step before its program starts.
    pub fn after(self, step: impl FnOnce() -> Result<(), WorkloadError> + Send + 'static) -> Self {
        let open = self.open.map(|open| Box::new(|| step().and_then(|()| open())) as Open);
        Self { path: self.path, open }
    }

    /// `None` for a folder.
    pub fn content(self) -> Result<Option<ContentStream>, WorkloadError> {
        self.open.map(|open| open()).transpose()
    }

    pub fn count(&self, is_known: bool, counts: &mut DiffCounts) {
        *(if self.open.is_some() { &mut counts.files } else { &mut counts.dirs }) += 1;
        *(if is_known { &mut counts.changed } else { &mut counts.new }) += 1;
    }

    /// Opens it for the packer. `None` once any member has failed.
    pub fn change(self, tally: &Arc<Mutex<DumpTally>>) -> Option<EntryChange> {
        if tally.lock().failure.is_some() {
            return None;
        }
        let path = self.path.clone();
        let opened = match self.content() {
            Ok(opened) => opened,
            Err(e) => {
                tally.lock().failure = Some(e);
                return None;
            }
        };
        Some(workload::made(
            &path,
            opened.map(|content| Box::new(Counted { content, tally: tally.clone() }) as ContentStream),
        ))
    }
}

#[derive(Default)]
pub(crate) struct DumpTally {
    pub bytes: u64,
    pub failure: Option<WorkloadError>,
}

pub(crate) struct Dump {
    source: Source,
    prepared: PreparedFolder,
    members: Vec<DumpMember>,
    /// The paths and the size of the last backup.
    before: BTreeSet<String>,
    estimate: u64,
    pub facts: DumpFacts,
    tally: Arc<Mutex<DumpTally>>,
}

impl Dump {
    pub fn new(pass: Pass<'_>, source: &Source, prepared: PreparedFolder, mut members: Vec<DumpMember>) -> Self {
        members.sort_by(|a, b| path_cmp(a.path.as_bytes(), b.path.as_bytes()));
        let opener = pass.zone.opener();
        let chain = pass.zone.state().base_chain(source.id, CheckpointKind::Incremental);
        let mut before = BTreeSet::new();
        let mut estimate = 0;
        // A dump needs no base. Without a readable one, it counts as the first.
        for entry in pass.zone.catalogs(&opener).entries(&chain).into_iter().flatten().map_while(Result::ok) {
            estimate += entry.meta.size;
            before.insert(String::from_utf8_lossy(&entry.path).into_owned());
        }
        Self {
            source: source.clone(),
            prepared,
            members,
            before,
            estimate,
            facts: Arc::default(),
            tally: Arc::default(),
        }
    }

    /// The paths that only the last backup has.
    fn gone(&self) -> impl Iterator<Item = &String> {
        self.before.iter().filter(|path| !self.members.iter().any(|member| member.path == **path))
    }
}

impl SourceShape for Dump {
    fn note(&mut self, note: &Text) {
        self.prepared.notes.push(note.to_owned());
    }

    fn survey(&mut self, _: SurveyBase, _: usize, _: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        let gone = self.gone().count() as u64;
        let changed_bytes = self.estimate;
        let mut counts = DiffCounts { gone, changed_bytes, changed_data: changed_bytes, ..DiffCounts::default() };
        for member in &self.members {
            member.count(self.before.contains(&member.path), &mut counts);
        }
        let scanned = ScanFindings { counts, ..ScanFindings::default() };
        Ok(Survey { scanned, any_change: true, live: source_path(&self.source), ..Survey::default() })
    }

    fn facts(&self) -> Option<SourceFacts> {
        self.facts.get().cloned()
    }

    fn scan_again(
        &mut self,
        _: SurveyBase,
        _: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        let tally = self.tally.clone();
        let change = move |member: DumpMember| member.change(&tally).map(Ok);
        Ok((Box::new(std::mem::take(&mut self.members).into_iter().map_while(change)), Arc::default()))
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        workload::task(source, layer, estimate)
    }

    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict {
        let DumpTally { bytes, failure } = std::mem::take(&mut *self.tally.lock());
        (counts.bytes, counts.changed_bytes) = (bytes, bytes);
        end_workload(&mut self.prepared, has_failed, failure.map(|e| e.of(&self.source.path)))
    }
}

struct Counted {
    content: ContentStream,
    tally: Arc<Mutex<DumpTally>>,
}

impl Read for Counted {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.content.read(buf).map_err(|e| self.tally.lock().failure.insert(e.into()).clone())?;
        self.tally.lock().bytes += len as u64;
        Ok(len)
    }
}

/// Checks whether a stream is complete.
pub(crate) trait EndCheck: Send {
    /// Takes all bytes but the last [`TAIL_LEN`].
    fn pass(&mut self, _: &[u8]) {}

    fn judge(&mut self, tail: &[u8]) -> Result<(), WorkloadError>;
}

impl<F: FnMut(&[u8]) -> Result<(), WorkloadError> + Send> EndCheck for F {
    fn judge(&mut self, tail: &[u8]) -> Result<(), WorkloadError> {
        self(tail)
    }
}

const TAIL_LEN: usize = 256;

/// A stream that fails at its end unless the end check passes.
pub(crate) struct CheckedStream<R, E> {
    content: R,
    ending: E,
    tail: Vec<u8>,
}

impl<R: Read, E: EndCheck> CheckedStream<R, E> {
    pub fn new(content: R, ending: E) -> Self {
        Self { content, ending, tail: Vec::new() }
    }
}

impl<R: Read, E: EndCheck> Read for CheckedStream<R, E> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.content.read(buf)?;
        if len == 0 && !buf.is_empty() {
            self.ending.judge(&self.tail)?;
        }
        let (early, late) = buf[..len].split_at(len.saturating_sub(TAIL_LEN));
        self.ending.pass(self.tail.drain(..(self.tail.len() + late.len()).saturating_sub(TAIL_LEN)).as_slice());
        self.ending.pass(early);
        self.tail.extend_from_slice(late);
        Ok(len)
    }
}
