//! The backup of a continuous database. It adds the new log to the last backup's files, and at times a new base.

use std::iter::once_with;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange};
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::LOOK_EVERY;
use zoneward_zone::util::clock::now_ms;

use super::layout::{BASE, BaseName, LOG, LogLayout, MARKS, WHOLE, belongs_to};
use super::log_buffer::{LogBuffer, StoredLogEnd};
use super::mark::{LogMark, LogPosition};
use super::receiver::{FULL, IfFull, LogReceiver, ReceiverAccess};
use super::{DatabaseAbout, Result, describe, engine_of, unfit};
use crate::facts::SourceFacts;
use crate::kinds::database::{DatabaseEngine, SETTINGS, await_start, sizes, tables_member};
use crate::kinds::shapes::dump::{DumpMember, DumpTally};
use crate::kinds::shared::tool::WaitLimits;
use crate::kinds::shared::workload::{self, ABOUT, GUIDE};
use crate::preparation::{PreparedFolder, end_workload};
use crate::ready::{ReadySource, SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{CompareMode, ScanFindings, Survey, SurveyBase};
use crate::{Pass, PassPurpose, ReadingDevice, source_path};

/// A new base is due at this age, or once the log exceeds both the base and this many bytes.
const BASE_AGE_MS: u64 = 7 * 24 * 3600 * 1000;
const LOG_LEN_MIN: u64 = 4 << 20;

type Members = Box<dyn Iterator<Item = Result<DumpMember>> + Send>;

struct Backup {
    source: Source,
    prepared: PreparedFolder,
    /// `None` once it is read, and in a dry run.
    reading: Option<Reading>,
    /// The last backup's entries, and the base among them that stays.
    old: Vec<Entry>,
    kept: Option<BaseName>,
    base_len: u64,
    facts: Option<SourceFacts>,
    counts: Arc<Mutex<DiffCounts>>,
    tally: Arc<Mutex<DumpTally>>,
    span: Arc<OnceLock<TimeSpan>>,
    /// Those that arise while a base is read.
    warnings: Arc<Mutex<Vec<Text>>>,
}

struct Reading {
    engine: &'static dyn DatabaseEngine,
    access: ReceiverAccess,
    about: DatabaseAbout,
    buffer: LogBuffer,
    /// The end of the log to store.
    mark: LogMark,
    joint: Option<StoredLogEnd>,
    needs_base: bool,
    /// The time of the last drill, if that failed.
    disproven_ms: Option<u64>,
    /// The files whose paths follow those of the log.
    last: Vec<DumpMember>,
    span: Arc<OnceLock<TimeSpan>>,
    /// Those that arise while a base is read.
    warnings: Arc<Mutex<Vec<Text>>>,
}

pub(in crate::kinds::database) fn prepare(
    pass: Pass<'_>,
    source: &Source,
    prepared: PreparedFolder,
) -> Result<ReadySource> {
    let zone = pass.zone;
    let timeouts = WaitLimits::of(source, pass.stop);
    let access = ReceiverAccess::of(ReadingDevice::of(zone), source, &timeouts)?;
    let (server, mut about) = describe(source, &access.slot.name, &timeouts)?;
    // Without a readable catalog, this backup counts as the first.
    let stored =
        LogLayout::read(zone, &zone.state().base_chain(source.id, CheckpointKind::Incremental)).unwrap_or_default();
    let tables = tables_member(engine_of(source)?, &server, &about)?;
    let measured = sizes::measure(engine_of(source)?, &server, &mut about)?;
    let mut backup = Backup {
        source: source.clone(),
        prepared,
        reading: None,
        old: Vec::new(),
        kept: None,
        base_len: stored.bases.last_key_value().map_or(0, |(_, len)| *len),
        facts: measured.get().cloned(),
        counts: Arc::default(),
        tally: Arc::default(),
        span: Arc::default(),
        warnings: Arc::default(),
    };
    for warning in &about.warnings {
        backup.note(warning);
    }
    if pass.purpose == PassPurpose::Backup {
        // The follower builds on the zone's last backup, not on an offline backup.
        if !zone.is_offline() {
            LogBuffer::trim_to(zone.home.dir(), source, &stored);
        }
        let (buffer, mark) =
            access.open()?.catch_up(now_ms(), IfFull::BeginAnew)?.ok_or_else(|| unfit(&FULL.into()))?;
        if !stored.bases.is_empty() && buffer.joint(&stored).is_none() {
            let why = buffer.why_apart();
            backup.note(&t!("the log has a gap, so a new history starts here: {why}"));
        }
        let settings = DumpMember::text(SETTINGS, access.log.settings(&server)?);
        let last = [settings, sizes::member(&measured)].into_iter().chain(tables).collect();
        let span = backup.span.clone();
        let warnings = backup.warnings.clone();
        let disproven_ms = source.drill.as_ref().filter(|drill| drill.failure.is_some()).map(|drill| drill.at_ms);
        backup.reading = Some(Reading {
            engine: engine_of(source)?,
            access,
            about,
            buffer,
            mark,
            joint: None,
            needs_base: true,
            disproven_ms,
            last,
            span,
            warnings,
        });
    }
    Ok(Box::new(backup))
}

impl Reading {
    /// Decides whether a stored history continues, and whether it gets a new base. Returns the bytes of its new log.
    fn build_on(&mut self, stored: &LogLayout) -> Result<u64> {
        self.joint = self.buffer.joint(stored).filter(|joint| joint.whole.seen_ms <= self.mark.sure_ms);
        let Some(StoredLogEnd { base, whole, end }) = &self.joint else { return Ok(0) };
        let new_len: u64 = self.buffer.pieces(end..&self.mark.end)?.iter().map(|piece| piece.len).sum();
        let log_len = new_len + stored.pieces.range(&whole.end..).map(|(_, piece)| piece.len).sum::<u64>();
        self.needs_base = log_len > stored.bases[base].max(LOG_LEN_MIN)
            || self.mark.sure_ms - whole.seen_ms >= BASE_AGE_MS
            || self.disproven_ms.is_some_and(|at_ms| at_ms > whole.seen_ms)
            // A log that cannot be checked is no reason to stop the backup.
            || self.access.log.may_replay_otherwise(&self.buffer, end..&self.mark.end).unwrap_or(true);
        Ok(new_len)
    }

    /// All new files. Those after a base are known only when it has been read.
    fn members(self) -> Members {
        let guide = DumpMember::text(GUIDE, self.access.log.guide().into());
        let first = vec![
            DumpMember::folder(""),
            guide,
            DumpMember::text(ABOUT, workload::json(&self.about)),
            DumpMember::folder(BASE),
        ];
        followed_by(first, move || match &self.joint {
            Some(joint) if !self.needs_base => {
                let start = joint.end.clone();
                let from_ms = joint.whole.seen_ms;
                self.log(&start, from_ms)
            }
            _ => self.base(),
        })
    }

    fn base(mut self) -> Result<Members> {
        await_start(self.engine, &self.access.server)?;
        let ReceiverAccess { log, server, .. } = self.access.clone();
        let mut log_receiver = self.access.open()?;
        log.rotate(&server)?;
        let (before, _) = log_receiver.mark()?;
        let name = before.end.file.at(before.seen_ms);
        let pump = LogReceiverThread::start(log_receiver)?;
        let about = self.about.clone();
        let folder = format!("{BASE}/{name}");
        let warnings = self.warnings.clone();
        let read = move || log.base(&server, &about, &|warning| warnings.lock().push(warning));
        let data = DumpMember::file(&format!("{folder}/{}", log.base_file()), read);
        Ok(followed_by(vec![DumpMember::folder(&folder), data], move || {
            let mut log_receiver = pump.end()?;
            let (whole, _) = log_receiver.mark()?;
            let (buffer, mark) =
                log_receiver.catch_up(whole.seen_ms, IfFull::Stop)?.ok_or_else(|| unfit(&FULL.into()))?;
            if buffer != self.buffer {
                return Err(unfit(&t!(
                    "its log stream was interrupted during the backup: {}",
                    buffer.label.why.unwrap_or_default()
                )));
            }
            log.check_base(&self.about, &buffer, &before.end..&whole.end)?;
            buffer.note_base(&name, &whole)?;
            self.mark = mark;
            // The base before it stays for this one backup, which so covers the time between the two.
            let (start, from_ms) =
                self.joint.take().map_or((name.file.at(0), whole.seen_ms), |old| (old.end, old.whole.seen_ms));
            Ok(followed_by(vec![DumpMember::text(&format!("{folder}/{WHOLE}"), whole.line())], move || {
                self.log(&start, from_ms)
            }))
        }))
    }

    fn log(self, start: &LogPosition, from_ms: u64) -> Result<Members> {
        let mut all =
            self.buffer.members(&self.buffer.pieces(start..&self.mark.end)?, &self.buffer.marks(start, &self.mark)?);
        all.extend([LOG, MARKS].map(DumpMember::folder).into_iter().chain(self.last));
        all.sort_by(|a, b| path_cmp(a.path.as_bytes(), b.path.as_bytes()));
        self.span.get_or_init(|| TimeSpan { from_ms, until_ms: self.mark.sure_ms });
        Ok(Box::new(all.into_iter().map(Ok)))
    }
}

fn followed_by(first: Vec<DumpMember>, later: impl FnOnce() -> Result<Members> + Send + 'static) -> Members {
    let later = once_with(later).flat_map(|members| members.unwrap_or_else(|e| Box::new([Err(e)].into_iter())));
    Box::new(first.into_iter().map(Ok).chain(later))
}

/// Keeps a log receiver flowing while a base is read, so that the server need not keep that time's log.
struct LogReceiverThread(Sender<()>, JoinHandle<Result<LogReceiver>>);

impl LogReceiverThread {
    fn start(mut log_receiver: LogReceiver) -> Result<Self> {
        let (running, ended) = channel();
        let run = move || {
            loop {
                log_receiver.catch_up(0, IfFull::Stop)?.ok_or_else(|| unfit(&FULL.into()))?;
                if ended.recv_timeout(LOOK_EVERY) != Err(RecvTimeoutError::Timeout) {
                    return Ok(log_receiver);
                }
            }
        };
        Ok(Self(running, std::thread::Builder::new().name("log".into()).spawn(run)?))
    }

    fn end(self) -> Result<LogReceiver> {
        drop(self.0);
        self.1.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl SourceShape for Backup {
    fn note(&mut self, note: &Text) {
        self.prepared.notes.push(note.to_owned());
    }

    fn survey(&mut self, base: SurveyBase, _: usize, _: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        self.old = base.entries.collect::<Result<_, _>>()?;
        let mut stored = LogLayout::default();
        let mut len = self.base_len;
        for entry in &self.old {
            stored.see(entry);
        }
        let newest = stored.bases.last_key_value().map(|(name, _)| name);
        let needed = self.old.iter().filter(|entry| newest.is_some_and(|name| belongs_to(&entry.path, name)));
        let mut relies_on = needed.flat_map(|entry| entry.extents.sectors()).collect();
        let is_sound =
            base.compare != CompareMode::All && base.gone.is_disjoint(&relies_on) && stored.check(&self.source).is_ok();
        if is_sound && let Some(reading) = &mut self.reading {
            let log_len = reading.build_on(&stored).map_err(|e| e.of(&self.source.path))?;
            len = log_len + if reading.needs_base { len } else { 0 };
            self.kept = reading.joint.as_ref().map(|joint| joint.base.clone());
        }
        relies_on.retain(|_| self.kept.is_some());
        let counts = DiffCounts { changed: 1, changed_bytes: len, changed_data: len, ..DiffCounts::default() };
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
        let mut new = self.reading.take().into_iter().flat_map(Reading::members).peekable();
        let mut old = std::mem::take(&mut self.old).into_iter().peekable();
        let is_whole = base.compare != CompareMode::Changes;
        let kept = self.kept.take();
        let counts = self.counts.clone();
        let tally = self.tally.clone();
        let next = move || {
            if tally.lock().failure.is_some() {
                return None;
            }
            let path = new.peek().map(|next| next.as_ref().map_or(&b""[..], |m| m.path.as_bytes()));
            let mut counts = counts.lock();
            if let Some(entry) = old.next_if(|entry| path.is_none_or(|path| path_cmp(&entry.path, path).is_lt())) {
                if !kept.as_ref().is_some_and(|base| belongs_to(&entry.path, base)) {
                    counts.gone += 1;
                    return Some((!is_whole).then_some(EntryChange::Gone(entry.path)));
                }
                *(if entry.meta.kind == EntryKind::Dir { &mut counts.dirs } else { &mut counts.files }) += 1;
                counts.bytes += entry.meta.size;
                return Some(is_whole.then_some(EntryChange::Keep(entry)));
            }
            let member = new.next()?.map_err(|e| tally.lock().failure = Some(e)).ok()?;
            member.count(old.next_if(|entry| entry.path == member.path.as_bytes()).is_some(), &mut counts);
            member.change(&tally).map(Some)
        };
        Ok((Box::new(std::iter::from_fn(next).flatten().map(Ok)), Arc::default()))
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        workload::task(source, layer, estimate)
    }

    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict {
        // Both locks are held at once, so that the figures fit together.
        let mut tally = self.tally.lock();
        let DumpTally { bytes, failure } = std::mem::take(&mut *tally);
        let seen = self.counts.lock().clone();
        drop(tally);
        *counts = DiffCounts { bytes: seen.bytes + bytes, changed_bytes: bytes, ..seen };
        self.prepared.notes.append(&mut self.warnings.lock());
        let verdict = end_workload(&mut self.prepared, has_failed, failure.map(|e| e.of(&self.source.path)));
        SourceVerdict { log: self.span.get().copied(), ..verdict }
    }
}
