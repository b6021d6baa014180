//! Moments must be recorded even while no target answers. So a daemon first writes them to journals in its state directory, the
//! *spool*, and the senders copy those to the targets. Sources that chose the same targets share the journal that is
//! being written. The spool also tracks how much of each journal each target has confirmed.
//!
//! A record is synced before a sender can see it, so no target has a record that the state directory can lose. All
//! records of a moment lie in one journal. A journal never grows again after a failed write or a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_model::records::State;
use zoneward_model::sources::journals::{JournalRecord, JournalRecords, RunRecord};
use zoneward_model::sources::target_choice::TargetChoice;
use zoneward_sectors::crypto::{Secret32, sha256};
use zoneward_sectors::format::header::Header;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, CopyId, Digest, LayerId, NodeId, SourceId, TargetId};
use zoneward_sectors::journal::{
    CLASS_LOG2, JournalKey, RECORDS_MAX, RecordNote, RecordPlace, RecordSector, RecoveryPoint, body_hash,
};
use zoneward_sectors::limits::HEADER_LEN;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files, io_at};
use zoneward_zone::storage::copy_reader::StagedFile;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use super::files::{JournalKeys, ids_in, path_in};
use super::{HOME, dek_of, is_compacted, is_in_stored_log};
use crate::copies::new_copy::mint_header;

/// With this many bytes of journals, a compaction is due at once.
pub const COMPACT_LEN: u64 = 1 << 30;
/// Bytes of journals in a state directory. Beyond that, nothing is recorded until a compaction frees space.
const SPOOL_LEN_MAX: u64 = 4 << 30;
/// At most this many journals wait for the copies of their compactions.
const CROWDED: usize = 24;
/// Journals leave this many bytes of the state directory's disk free, for the zone's state.
const FREE_MIN: u64 = 128 << 20;

/// A target still counts as having a journal while it lags by less than this. S3 gets one object a minute.
pub(super) const LAG_MS: u64 = 120_000;

/// The part of a run that one journal has.
#[derive(Clone, Copy)]
struct RunPart {
    source: SourceId,
    base: CheckpointId,
    /// The number and time of its last recovery point with changes.
    changed: Option<(u32, u64)>,
}

impl RunPart {
    /// Whether it has changes that neither a compaction nor a database's stored log holds.
    fn waits(&self, run: LayerId, state: &State, folded: &BTreeMap<LayerId, u32>) -> bool {
        let Some((number, at_ms)) = self.changed else { return false };
        if is_compacted(folded, run, number) {
            return false;
        }
        let is_stored = state.bases(self.source).iter().any(|(_, _, base)| is_in_stored_log(base, at_ms));
        !is_stored
    }
}

fn add_to_runs(runs: &mut BTreeMap<LayerId, RunPart>, note: &RecordNote) {
    let Some(moment) = &note.moment else { return };
    let part = runs.entry(moment.run).or_insert(RunPart { source: note.source, base: moment.base, changed: None });
    if !moment.parts.is_empty() {
        part.changed = Some((moment.number, moment.at_ms));
    }
}

/// A record that is on the state directory's disk.
#[derive(Clone, Copy)]
pub(super) struct WrittenRecord {
    pub place: RecordPlace,
    pub source: SourceId,
    pub at_ms: u64,
}

pub(super) struct SpooledJournal {
    pub id: CopyId,
    pub root: Secret32,
    pub key: JournalKey,
    pub file: StagedFile,
    pub records: Mutex<Vec<WrittenRecord>>,
    runs: Mutex<BTreeMap<LayerId, RunPart>>,
    /// The bytes that each target was seen to have. 0 marks a copy that cannot be continued.
    pub sent: Mutex<BTreeMap<TargetId, u64>>,
    writer: Weak<JournalWriter>,
}

impl SpooledJournal {
    pub fn len(&self) -> u64 {
        self.records.lock().last().map_or(HEADER_LEN as u64, |record| record.place.end)
    }

    pub fn sources(&self) -> BTreeSet<SourceId> {
        self.records.lock().iter().map(|record| record.source).collect()
    }

    /// The oldest record that ends beyond the first `len` bytes, and satisfies `fits`.
    fn first_beyond(&self, len: u64, fits: impl Fn(&&WrittenRecord) -> bool) -> Option<WrittenRecord> {
        let records = self.records.lock();
        records[records.partition_point(|record| record.place.end <= len)..].iter().find(fits).copied()
    }

    /// Whether a target counts as having this journal. `sent_len` is what this daemon has seen there.
    fn keeps_up(&self, state: &State, target: TargetId, sent_len: Option<u64>) -> bool {
        match sent_len {
            Some(0) => false,
            Some(len) => {
                let Some(oldest_unsent) = self.first_beyond(len, |_| true) else { return true };
                now_ms().abs_diff(oldest_unsent.at_ms) < LAG_MS
            }
            // This daemon has not seen that target yet. The zone's record still holds if the journal cannot grow.
            None => !self.is_open() && state.journal(self.id).is_some_and(|known| known.on.contains(&target)),
        }
    }

    /// The zone's record of this journal, as it should be.
    fn record(&self, state: &State, node: NodeId, folded: &BTreeMap<LayerId, u32>) -> JournalRecord {
        let sent = self.sent.lock().clone();
        let targets = state.targets.keys().copied();
        let on: BTreeSet<TargetId> = targets.filter(|id| self.keeps_up(state, *id, sent.get(id).copied())).collect();
        let known_len = state.journal(self.id).map_or(0, |known| known.len);
        // If all targets have less than this, a check reports a loss.
        let len = on.iter().map(|id| sent.get(id).copied().unwrap_or(known_len)).max().unwrap_or_else(|| self.len());
        let mut record = JournalRecord { node, len, on, ..JournalRecord::default() };
        for (run, part) in self.runs.lock().clone() {
            record.add(RunRecord { source: part.source, base: part.base, waits: part.waits(run, state, folded) });
        }
        record
    }

    pub fn is_open(&self) -> bool {
        self.writer.strong_count() > 0
    }
}

/// The right to append to a journal. A recovery point holds it until its last record, so none spans two journals.
pub struct JournalWriter {
    journal: Arc<SpooledJournal>,
    pub header: Header,
    /// The epoch of the zone's secret, and the owner's key, that open it.
    keys: (u32, Digest),
    /// The hash of the last note. `None` after a write has failed.
    after: Mutex<Option<Digest>>,
}

impl JournalWriter {
    pub fn id(&self) -> CopyId {
        self.journal.id
    }

    /// Whether another recovery point may begin here: the zone still has these `keys`, no write has failed, and at
    /// least half of the journal's records are free.
    fn takes_more(&self, keys: (u32, Digest)) -> bool {
        self.keys == keys && self.after.lock().is_some() && self.journal.records.lock().len() < RECORDS_MAX / 2
    }

    /// Whether a source in this journal now chooses other targets than those that it was begun for.
    fn has_source_outside(&self, state: &State, choice: &TargetChoice) -> bool {
        let ids = self.journal.sources();
        let mut sources = ids.iter().filter_map(|id| state.source_ever(*id));
        sources.any(|source| source.targets != *choice)
    }

    /// Appends a record durably. So no target ever has a record that the state directory can lose.
    pub fn append(
        &self,
        zone: &Zone,
        source: SourceId,
        sector: Option<RecordSector>,
        moment: Option<RecoveryPoint>,
    ) -> Result<(), ZoneError> {
        let (sector, body) = match sector {
            Some(raw) => (Some(raw.trailer), raw.bytes),
            None => (None, Vec::new()),
        };
        let journal = &self.journal;
        let mut after = self.after.lock();
        let write = || -> io::Result<()> {
            let previous = after.take().ok_or_else(|| io::Error::other(t!("an earlier write failed")))?;
            let note = RecordNote { after: previous, source, body: body_hash(&body), sector, moment };
            let signed = note.signed(journal.id, zone.signer())?;
            let number = journal.records.lock().len() as u32;
            let start = journal.len();
            let sealed = journal.key.seal(number, &signed, &body);
            fsx::write_all_at(&journal.file.0, &sealed, start)?;
            fsx::sync(&journal.file.0)?;
            let place = RecordPlace { number, start, end: start + sealed.len() as u64 };
            journal.records.lock().push(WrittenRecord { place, source, at_ms: now_ms() });
            add_to_runs(&mut journal.runs.lock(), &note);
            *after = Some(sha256(&[&signed]));
            Ok(())
        };
        Ok(write().map_err(io_at("write", &path_in(zone.home.dir(), journal.id)))?)
    }
}

/// For each journal of a state directory: the bytes that each target has confirmed.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SentLengths(pub BTreeMap<CopyId, BTreeMap<TargetId, u64>>);

impl SentLengths {
    fn file(home: &Path) -> HomeFile<Self> {
        HomeFile::of(&files::JOURNALS_SENT, home)
    }

    pub fn load(home: &Path) -> Self {
        Self::file(home).load_if_readable().unwrap_or_default()
    }
}

pub struct JournalSpool {
    home: PathBuf,
    /// Held while [`SentLengths`] is written.
    noting: Mutex<()>,
    /// The oldest first.
    journals: Mutex<Vec<Arc<SpooledJournal>>>,
    writers: Mutex<BTreeMap<TargetChoice, Arc<JournalWriter>>>,
    /// A generation number. It rises when all runs have to begin again.
    era: AtomicU64,
    /// The highest rank of a run in the state directory.
    rank: Mutex<u64>,
}

impl JournalSpool {
    pub fn exists(home: &Path) -> bool {
        ids_in(home).is_ok_and(|ids| !ids.is_empty())
    }

    /// Takes over the journals of earlier starts. They are sent to their ends, and never grow again.
    pub fn open(zone: &Zone) -> Result<Self, ZoneError> {
        let home = zone.home.dir();
        let mut journals = Vec::new();
        let mut rank = 0;
        for id in ids_in(home).map_err(io_at("read", &files::JOURNAL.path(home)))? {
            let path = path_in(home, id);
            let file = StagedFile(fsx::open_read(&path).map_err(io_at("read", &path))?);
            // Readers and `check` report a damaged one.
            let Ok(opened) = JournalKeys::of(zone, id).open(&file) else { continue };
            let Some(root) = opened.root else { continue };
            let written = |(place, note): (RecordPlace, RecordNote)| {
                let at_ms = note.sector.map(|s| s.created_ms).or(note.moment.map(|m| m.at_ms)).unwrap_or(0);
                WrittenRecord { place, source: note.source, at_ms }
            };
            let notes = opened.key.notes(&file, &opened.public_key).0;
            rank = notes.iter().filter_map(|(_, note)| note.moment.as_ref()).map(|m| m.rank).fold(rank, u64::max);
            let mut runs = BTreeMap::new();
            for (_, note) in &notes {
                add_to_runs(&mut runs, note);
            }
            let records = Mutex::new(notes.into_iter().map(written).collect());
            let runs = Mutex::new(runs);
            let sent = Mutex::default();
            journals.push(Arc::new(SpooledJournal {
                id,
                root,
                key: opened.key,
                file,
                records,
                runs,
                sent,
                writer: Weak::new(),
            }));
        }
        journals.sort_by_cached_key(|journal| journal.records.lock().first().map(|record| record.at_ms));
        Ok(Self {
            home: home.to_owned(),
            noting: Mutex::default(),
            journals: Mutex::new(journals),
            writers: Mutex::default(),
            era: AtomicU64::new(0),
            rank: Mutex::new(rank),
        })
    }

    /// The journal for a source's recovery points.
    pub fn writer(&self, zone: &Zone, source: SourceId) -> Result<Arc<JournalWriter>, ZoneError> {
        let choice = &zone.state().source_ever(source).map(|source| source.targets.clone()).unwrap_or_default();
        let mut writers = self.writers.lock();
        let keys = (zone.keys().epoch(), zone.owner().fingerprint());
        if let Some(writer) = writers.get(choice)
            && writer.takes_more(keys)
        {
            return Ok(writer.clone());
        }
        let id = CopyId::random();
        let folder = files::JOURNAL.path(&self.home);
        let root =
            zone.keys().record_deks(id).into_iter().next().ok_or(ZoneError::State { what: "the zone secret" })?;
        let dek = dek_of(&root, zone.keys().alias(HOME));
        let path = path_in(&self.home, id);
        let header = mint_header(zone, (HOME, id), CLASS_LOG2, &dek);
        let create = || {
            fsx::create_dir_all(&folder, 0o700)?;
            fsx::write_durably(&path, header.bytes(), 0o600)?;
            fsx::open_rw(&path, 0o600)
        };
        let file = create().inspect_err(|_| dropped("remove a journal", fsx::remove_file(&path)));
        let file = StagedFile(file.map_err(io_at("write", &path))?);
        let key = JournalKey::new(id, dek);
        let writer = Arc::new_cyclic(|writer| {
            let journal = Arc::new(SpooledJournal {
                id,
                root,
                key,
                file,
                records: Mutex::default(),
                runs: Mutex::default(),
                sent: Mutex::default(),
                writer: writer.clone(),
            });
            JournalWriter { journal, header, keys, after: Mutex::new(Some(Digest([0; 32]))) }
        });
        self.journals.lock().push(writer.journal.clone());
        writers.insert(choice.clone(), writer.clone());
        Ok(writer)
    }

    /// Later recovery points go into new journals.
    pub fn close(&self) {
        self.writers.lock().clear();
    }

    /// Whether a recovery point is still being written to a closed journal.
    pub fn is_closing(&self) -> bool {
        let writers = self.writers.lock();
        self.journals().iter().filter(|journal| journal.is_open()).count() > writers.len()
    }

    /// Like [`Self::close`], and later recovery points need none of the earlier ones.
    pub fn begin_again(&self) {
        self.close();
        self.era.fetch_add(1, Ordering::SeqCst);
    }

    /// The current generation of runs. A journal goes only to targets that all its sources choose, so the era also ends
    /// when one of them changes its choice.
    pub fn era(&self, state: &State) -> u64 {
        let is_over = self.writers.lock().iter().any(|(choice, writer)| writer.has_source_outside(state, choice));
        if is_over {
            self.begin_again();
        }
        self.era.load(Ordering::SeqCst)
    }

    /// The rank of a new run. It is at least the time, so it also exceeds runs that only targets have because the state
    /// directory was rolled back.
    pub fn next_rank(&self) -> u64 {
        let mut rank = self.rank.lock();
        *rank = rank.saturating_add(1).max(now_ms());
        *rank
    }

    pub(super) fn journals(&self) -> Vec<Arc<SpooledJournal>> {
        self.journals.lock().clone()
    }

    /// The journals that are open, including one that is just being made.
    pub(super) fn may_grow(&self) -> BTreeSet<CopyId> {
        let _making = self.writers.lock();
        self.journals().iter().filter(|journal| journal.is_open()).map(|journal| journal.id).collect()
    }

    /// Saves how much each target has confirmed, so that a check can tell a truncated copy from one that lags.
    pub(super) fn note_sent(&self) {
        let _writing = self.noting.lock();
        let mut all = SentLengths::load(&self.home);
        let journals = self.journals();
        all.0.retain(|id, _| journals.iter().any(|journal| journal.id == *id));
        for journal in journals {
            all.0.entry(journal.id).or_default().extend(journal.sent.lock().clone());
        }
        dropped("record which journal data the targets have", SentLengths::file(&self.home).store(&all));
    }

    pub(super) fn remove(&self, id: CopyId) -> io::Result<()> {
        self.journals.lock().retain(|journal| journal.id != id);
        fsx::remove_file(&path_in(&self.home, id))
    }

    /// Forgets the journals of these sources, and returns their ids. Their files stay. All runs begin again.
    pub fn give_up(&self, sources: &BTreeSet<SourceId>) -> Vec<CopyId> {
        self.begin_again();
        // A follower may have begun another one just before the era ended.
        self.close();
        let mut journals = self.journals.lock();
        journals.extract_if(.., |journal| !journal.sources().is_disjoint(sources)).map(|journal| journal.id).collect()
    }

    pub fn bytes(&self) -> u64 {
        self.journals().iter().map(|journal| journal.len()).sum()
    }

    /// Whether obsolete journals must go, although some target lacks their compaction. It may be permanently full.
    pub fn is_crowded(&self) -> bool {
        self.bytes() >= SPOOL_LEN_MAX / 2 || self.journals().len() >= CROWDED
    }

    /// The bytes of the journals that are being written.
    pub fn open_len(&self) -> u64 {
        self.writers.lock().values().map(|writer| writer.journal.len()).sum()
    }

    /// The bytes that may still be recorded.
    pub fn room(&self) -> u64 {
        let free = match rustix::fs::statvfs(&self.home) {
            Ok(fs) => fs.f_bavail.saturating_mul(fs.f_frsize),
            Err(_) => u64::MAX,
        };
        SPOOL_LEN_MAX.saturating_sub(self.bytes()).min(free.saturating_sub(FREE_MIN))
    }

    /// The time of a source's oldest record that no target has. A damaged or truncated copy has none.
    pub fn unsent_since_ms(&self, state: &State, source: SourceId) -> Option<u64> {
        for journal in self.journals() {
            let mut sent = journal.sent.lock().clone();
            if let Some(known) = state.journal(journal.id)
                && state.waiting_in(known).next().is_some()
            {
                sent.retain(|target, _| !known.damaged.contains(target));
            }
            let longest_copy = sent.into_values().max().unwrap_or(0);
            if let Some(unsent) = journal.first_beyond(longest_copy, |record| record.source == source) {
                return Some(unsent.at_ms);
            }
        }
        None
    }

    /// The zone's records of these journals, as they should be.
    pub fn records(&self, state: &State, me: NodeId) -> JournalRecords {
        let folded = state.folded();
        let records = self.journals().into_iter().map(|journal| (journal.id, journal.record(state, me, &folded)));
        records.filter(|(_, record)| !record.runs.is_empty()).collect()
    }
}
