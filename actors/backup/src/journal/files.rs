//! A journal has copies in the state directory and on several targets, and the state may know none of them. Any copy
//! may lag, be torn by a crash, or be damaged. This module lists all places, takes the notes of each journal from the
//! copy that goes furthest, and reads each record from a copy that has it right (`docs/dev/journal.md`).
//!
//! A torn end is normal, and no damage. A read that may work later must not count as damage either: it leaves a
//! *doubt*, and the targets of that journal do not count as fully listed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::format::header::Header;
use zoneward_sectors::format::sector_reader::{SectorIn, SectorReadError, read_header};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CopyId, NodeId, SourceId, TargetId, ZoneAlias};
use zoneward_sectors::journal::{JournalKey, RecordError, RecordNote, RecordPlace, RecoveryPoint, body_hash};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::limits::HEADER_LEN;
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_sectors::system::{free_space, scratch};
use zoneward_targets::{JournalSupport, Target};
use zoneward_zone::Zone;
use zoneward_zone::home::files;
use zoneward_zone::storage::copy_reader::{StagedFile, to_io};
use zoneward_zone::util::log::chain;

use super::{HOME, dek_of, deleted};
use crate::copies::unwrapped;

/// Bytes that are fetched from a target at once. Most records are far shorter.
const BLOCK_LEN: u64 = 1 << 20;
/// The size of the cache of fetched blocks. A full cache is emptied.
const FETCHED_LEN_MAX: u64 = 1 << 30;
/// The most journals that are read from one target. Seven nodes keep fewer than 200.
const JOURNALS_MAX: usize = 1000;

pub(super) fn path_in(home: &Path, id: CopyId) -> PathBuf {
    files::JOURNAL.path(home).join(format!("{id}.zwj"))
}

pub(super) fn ids_in(home: &Path) -> io::Result<Vec<CopyId>> {
    let names = fsx::list(&files::JOURNAL.path(home))?;
    Ok(names.iter().filter_map(|name| name.file_name()?.to_str()?.strip_suffix(".zwj")?.parse().ok()).collect())
}

/// A temporary file for encrypted bytes: in the state directory, or else in the system's temporary directory.
pub fn temporary(home: &Path) -> io::Result<std::fs::File> {
    let create = |dir: &Path| -> io::Result<std::fs::File> {
        let file = scratch::file(dir)?;
        free_space::DiskSpace::at(dir).check_essential(0, 0)?;
        Ok(file)
    };
    create(&files::INDEX.path(home)).or_else(|first| create(&std::env::temp_dir()).map_err(|_| first))
}

/// The blocks that were fetched from targets, in one temporary file.
#[derive(Default)]
struct BlockCache {
    file: Option<std::fs::File>,
    /// The offset in `file` of each block, by its journal and its start there.
    offsets: BTreeMap<(ZoneAlias, CopyId, u64), u64>,
    len: u64,
}

/// A copy on a target. Its header is fetched alone, so that a file which is no journal costs no more than that.
struct RemoteCopy {
    target: Arc<dyn Target>,
    name: (ZoneAlias, CopyId),
    len: u64,
    home: PathBuf,
    header: OnceLock<Vec<u8>>,
    fetched: Arc<Mutex<BlockCache>>,
}

impl RemoteCopy {
    fn header(&self) -> io::Result<&[u8]> {
        if let Some(known) = self.header.get() {
            return Ok(known);
        }
        let mut header = vec![0; self.len.min(HEADER_LEN as u64) as usize];
        self.target.journals().read(self.name.0, self.name.1, 0, &mut header).map_err(to_io)?;
        Ok(self.header.get_or_init(|| header))
    }
}

impl SectorIn for RemoteCopy {
    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn read_at(&self, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        if offset.saturating_add(buf.len() as u64) > self.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if offset + buf.len() as u64 <= HEADER_LEN as u64 {
            buf.copy_from_slice(&self.header()?[offset as usize..][..buf.len()]);
            return Ok(());
        }
        let BlockCache { file, offsets, len } = &mut *self.fetched.lock();
        let (alias, id) = self.name;
        let file = match file {
            Some(file) => file,
            None => file.insert(temporary(&self.home)?),
        };
        while !buf.is_empty() {
            let start = offset - offset % BLOCK_LEN;
            let inside = offset % BLOCK_LEN;
            if *len >= FETCHED_LEN_MAX {
                offsets.clear();
                *len = 0;
            }
            let at = match offsets.get(&(alias, id, start)).copied() {
                Some(at) => at,
                None => {
                    let at = *len;
                    let mut block = vec![0; BLOCK_LEN.min(self.len - start) as usize];
                    self.target.journals().read(alias, id, start, &mut block).map_err(to_io)?;
                    free_space::write_at(file, &block, at)?;
                    offsets.insert((alias, id, start), at);
                    *len += block.len() as u64;
                    at
                }
            };
            let (piece, rest) = buf.split_at_mut(buf.len().min((BLOCK_LEN - inside) as usize));
            fsx::read_exact_at(file, piece, at + inside)?;
            offset += piece.len() as u64;
            buf = rest;
        }
        Ok(())
    }
}

/// A copy whose header is valid.
pub(super) struct OpenedJournal {
    pub header: Header,
    /// `None` if the zone has only the key of this copy.
    pub root: Option<Secret32>,
    pub key: JournalKey,
    pub device: NodeId,
    pub public_key: [u8; 32],
}

/// The keys that open the copies of one journal.
pub(super) struct JournalKeys {
    id: CopyId,
    /// The journal's root keys, as the zone's secrets give them.
    roots: Vec<Secret32>,
    /// The keys of single copies whose secret was lost, each with its sealed form.
    deks: Vec<(Secret32, String)>,
    owner: [u8; 32],
}

impl JournalKeys {
    pub fn of(zone: &Zone, id: CopyId) -> Self {
        let sealed = zone.state().journal(id).into_iter().flat_map(|journal| &journal.keys);
        let open = |text: &String| Some((zone.keys().open_dek(id, &STANDARD.decode(text).ok()?).ok()?, text.clone()));
        let deks = sealed.filter_map(open).collect();
        Self { id, roots: zone.keys().record_deks(id), deks, owner: *zone.owner().sign_public() }
    }

    /// Adds the keys of the copies that only the owner opens.
    fn unwrap_for(&mut self, zone: &Zone, copies: &[JournalCopy], owner: &OwnerKeys) {
        for copy in copies {
            let lacks_key = matches!(self.open(&*copy.input), Err(SectorReadError::Key));
            if lacks_key
                && let Ok(header) = read_header(&*copy.input)
                && let Some(dek) = unwrapped(owner, &header)
            {
                let sealed = STANDARD.encode(zone.keys().seal_dek(self.id, &dek));
                self.deks.push((dek, sealed));
            }
        }
    }

    /// Verifies a copy's header, and finds the key that it commits to.
    pub fn open(&self, input: &dyn SectorIn) -> Result<OpenedJournal, SectorReadError> {
        let header = read_header(input)?;
        let signer = header.verify(&self.owner)?;
        let alias = header.core().alias;
        if header.core().copy != self.id {
            return Err(SectorReadError::Other("its header belongs to a different copy"));
        }
        let root = self.roots.iter().find(|root| header.check_commitment(&dek_of(root, alias)).is_ok());
        let dek = match root {
            Some(root) => dek_of(root, alias),
            None => {
                let single = self.deks.iter().find(|(dek, _)| header.check_commitment(dek).is_ok());
                let (dek, _) = single.ok_or(SectorReadError::Key)?;
                Secret32(dek.0)
            }
        };
        let key = JournalKey::new(self.id, dek);
        let root = root.map(|root| Secret32(root.0));
        Ok(OpenedJournal { header, root, key, device: signer.node, public_key: signer.public_key })
    }
}

pub(super) struct JournalCopy {
    /// A target, or [`HOME`].
    pub place: TargetId,
    /// The target's name, or the state directory's path.
    name: String,
    pub len: u64,
    input: Box<dyn SectorIn>,
}

/// One journal, as far as its best copy goes.
pub(crate) struct StoredJournal {
    pub(super) id: CopyId,
    /// `None` if no copy has an intact header.
    pub(super) opened: Option<OpenedJournal>,
    pub(super) notes: Vec<(RecordPlace, RecordNote)>,
    pub(super) copies: Vec<JournalCopy>,
    /// Why a copy that goes further cannot be read.
    pub(super) doubt: Option<NoReadableCopy>,
    /// The locations whose copy may hide further records, or has failed a [check](Self::check), each with the reason.
    pub(super) failures: Vec<(TargetId, NoReadableCopy)>,
    /// The locations whose copy was found damaged.
    pub(super) damaged: BTreeSet<TargetId>,
    /// The records from this one on are damaged in every copy.
    broken_from: usize,
    keys: JournalKeys,
}

impl StoredJournal {
    /// Takes the notes from the copy that has the most. A copy that is no longer than the best so far is not read.
    fn read(state: &State, keys: JournalKeys, copies: Vec<JournalCopy>) -> Self {
        let mut best = None;
        let mut notes = Vec::new();
        let mut end = HEADER_LEN as u64 - 1;
        let mut failed = Vec::new();
        for copy in &copies {
            if copy.len <= end {
                continue;
            }
            let opened = match keys.open(&*copy.input) {
                Ok(opened) => opened,
                Err(e) => {
                    failed.push((copy, copy.unopened(keys.id, &e)));
                    continue;
                }
            };
            let counted_len = state.counted_len(keys.id, opened.device).max(HEADER_LEN as u64);
            let counted = CountedPrefix { input: &*copy.input, len: copy.len.min(counted_len) };
            let (found, ending) = opened.key.notes(&counted, &opened.public_key);
            match ending {
                // A crash leaves a torn record, and the journal ends there.
                None | Some(RecordError::Torn(_)) => {}
                Some(e) => failed.push((copy, copy.failure(keys.id, e))),
            }
            if best.is_none() || found.len() > notes.len() {
                end = found.last().map_or(HEADER_LEN as u64, |(place, _)| place.end);
                best = Some(opened);
                notes = found;
            }
        }
        let damaged = failed.iter().filter(|(_, why)| why.damage).map(|(copy, _)| copy.place).collect();
        // Only a longer copy can hide further records.
        let of_longer_copies = failed.into_iter().filter(|(copy, _)| copy.len > end);
        let failures: Vec<_> = of_longer_copies.map(|(copy, why)| (copy.place, why)).collect();
        let doubt = doubt_of(&failures);
        Self { id: keys.id, opened: best, notes, copies, doubt, failures, damaged, broken_from: usize::MAX, keys }
    }

    /// Continues as if this location had not listed the journal.
    pub(super) fn forget_copy(&mut self, place: TargetId) {
        self.copies.retain(|copy| copy.place != place);
        self.failures.retain(|(failed, _)| *failed != place);
        if self.doubt.is_some() {
            self.doubt = doubt_of(&self.failures);
        }
    }

    /// The node that wrote it. `None` if no copy can be opened.
    pub(super) fn writer(&self) -> Option<NodeId> {
        self.opened.as_ref().map(|opened| opened.device)
    }

    /// Its recovery points in order, each with its source.
    pub(super) fn moments(&self) -> impl Iterator<Item = (SourceId, &RecoveryPoint)> {
        self.notes.iter().filter_map(|(_, note)| Some((note.source, note.moment.as_ref()?)))
    }

    /// Whether it may have further records, which a later read could get.
    pub(super) fn is_cut_off(&self) -> bool {
        self.doubt.as_ref().is_some_and(|doubt| !doubt.damage)
    }

    pub(super) fn len_on(&self, place: TargetId) -> Option<u64> {
        self.copies.iter().find(|copy| copy.place == place).map(|copy| copy.len)
    }

    /// Whether its first `len` bytes have a recovery point after this time, by the writer's clock.
    pub(super) fn has_note_after(&self, at_ms: u64, len: u64) -> bool {
        let within = &self.notes[..self.notes.partition_point(|(place, _)| place.end <= len)];
        let Some(last) = within.iter().rev().find_map(|(_, note)| note.moment.as_ref()) else { return false };
        last.at_ms > at_ms
    }

    /// The sealed keys of the copies that no secret of the zone opens.
    pub(super) fn unwrapped_keys(&self) -> BTreeSet<String> {
        self.keys.deks.iter().map(|(_, sealed)| sealed.clone()).collect()
    }

    /// False if a [check](Self::check) found the recovery point, or an earlier record, damaged in every copy.
    pub(super) fn is_readable(&self, moment: &RecoveryPoint) -> bool {
        let mut broken = self.notes.iter().skip(self.broken_from).filter_map(|(_, note)| note.moment.as_ref());
        !broken.any(|other| other.id == moment.id)
    }

    fn body_in(
        &self,
        copy: &JournalCopy,
        key: &JournalKey,
        (place, note): &(RecordPlace, RecordNote),
    ) -> Result<Vec<u8>, NoReadableCopy> {
        let (_, body) = key.read(&*copy.input, *place).map_err(|e| copy.failure(self.id, e))?;
        if body_hash(&body) == note.body {
            Ok(body)
        } else {
            Err(copy.failure(self.id, RecordError::Changed(place.number)))
        }
    }

    fn key_of(&self, copy: &JournalCopy) -> Result<JournalKey, NoReadableCopy> {
        self.keys.open(&*copy.input).map(|opened| opened.key).map_err(|e| copy.unopened(self.id, &e))
    }

    /// The body of a record, from the first copy that has it intact.
    pub(super) fn body(&self, record: &(RecordPlace, RecordNote)) -> Result<Vec<u8>, NoReadableCopy> {
        let mut failures = Vec::new();
        for copy in self.copies.iter().filter(|copy| copy.place == HOME || copy.len >= record.0.end) {
            match self.key_of(copy).and_then(|key| self.body_in(copy, &key, record)) {
                Ok(body) => return Ok(body),
                Err(e) => failures.push(e),
            }
        }
        let why = Text::join(failures.iter().map(|e| &e.why), "; ");
        Err(NoReadableCopy { why, damage: failures.iter().any(|e| e.damage), owner_only: false })
    }

    /// Reads all of each copy, and adds the first failure of each to [`Self::failures`].
    pub(super) fn check(&mut self) {
        let mut failures = Vec::new();
        let mut most_whole = 0;
        for copy in self.copies.iter().filter(|copy| copy.len >= HEADER_LEN as u64) {
            let (whole, failure) = self.check_copy(copy);
            most_whole = most_whole.max(whole);
            if let Some(why) = failure {
                if !why.damage {
                    // The rest of this copy may be intact.
                    most_whole = usize::MAX;
                }
                failures.push((copy.place, why));
            }
        }
        self.broken_from = most_whole;
        self.damaged.extend(failures.iter().filter(|(_, why)| why.damage).map(|(place, _)| *place));
        self.failures.extend(failures);
    }

    /// Reads the records of one copy up to its first failure. Returns how many were intact, and that failure.
    fn check_copy(&self, copy: &JournalCopy) -> (usize, Option<NoReadableCopy>) {
        let key = match self.key_of(copy) {
            Ok(key) => key,
            Err(why) => return (0, Some(why)),
        };
        let mut whole = 0;
        for record in self.notes.iter().take_while(|(place, _)| place.end <= copy.len) {
            if let Err(why) = self.body_in(copy, &key, record) {
                return (whole, Some(why));
            }
            whole += 1;
        }
        (whole, None)
    }
}

/// A possibly transient failure outranks damage.
fn doubt_of(failures: &[(TargetId, NoReadableCopy)]) -> Option<NoReadableCopy> {
    failures.iter().map(|(_, why)| why).min_by_key(|why| why.damage).cloned()
}

/// The part of a copy that counts. Whatever a node wrote after it left the zone is ignored.
struct CountedPrefix<'a> {
    input: &'a dyn SectorIn,
    len: u64,
}

impl SectorIn for CountedPrefix<'_> {
    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.input.read_at(buf, offset)
    }
}

impl JournalCopy {
    fn problem(&self, id: CopyId, why: &Text, damage: bool) -> NoReadableCopy {
        NoReadableCopy { why: t!("journal {id} on {}: {why}", self.name), damage, owner_only: false }
    }

    fn failure(&self, id: CopyId, e: RecordError) -> NoReadableCopy {
        self.problem(id, &chain(&e), !matches!(e, RecordError::Io(_)))
    }

    fn unopened(&self, id: CopyId, e: &SectorReadError) -> NoReadableCopy {
        self.problem(id, &chain(e), !matches!(e, SectorReadError::Io(_) | SectorReadError::Key))
    }
}

fn in_home(home: &Path) -> io::Result<Vec<(CopyId, JournalCopy)>> {
    let mut all = Vec::new();
    for id in ids_in(home)? {
        let input = match fsx::open_read(&path_in(home, id)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            file => Box::new(StagedFile(file?)),
        };
        all.push((id, JournalCopy { place: HOME, name: home.display().to_string(), len: input.len()?, input }));
    }
    Ok(all)
}

#[derive(Default)]
pub(super) struct JournalSearch<'a> {
    /// These are left out.
    pub passed: BTreeSet<CopyId>,
    pub owner: Option<&'a OwnerKeys>,
}

/// All reachable journals, why some locations could not be listed, and the targets that were.
pub(super) fn gather(
    zone: &Zone,
    search: &JournalSearch<'_>,
) -> (Vec<StoredJournal>, Vec<NoReadableCopy>, BTreeSet<TargetId>) {
    let (copies, doubts, mut fully_listed) = list_copies(zone, search);
    let journals = read_copies(zone, search, copies);
    // A copy that did not answer may be longer than it seems.
    for copy in journals.iter().filter(|journal| journal.is_cut_off()).flat_map(|journal| &journal.copies) {
        fully_listed.remove(&copy.place);
    }
    (journals, doubts, fully_listed)
}

type CopiesByJournal = BTreeMap<CopyId, Vec<JournalCopy>>;

pub(super) fn list_copies(
    zone: &Zone,
    search: &JournalSearch<'_>,
) -> (CopiesByJournal, Vec<NoReadableCopy>, BTreeSet<TargetId>) {
    let home = zone.home.dir();
    let fetched = Arc::<Mutex<BlockCache>>::default();
    let targets = zone.state().targets.values().filter_map(|t| Some((t, zone.target(t.id)?)));
    let on_targets = zoneward_zone::util::parallel::each(targets, |(known, target)| {
        let copy = |(id, len)| {
            let target = target.clone();
            let home = home.to_owned();
            let fetched = fetched.clone();
            let input =
                Box::new(RemoteCopy { target, name: (known.alias, id), len, home, header: OnceLock::new(), fetched });
            (id, JournalCopy { place: known.id, name: known.name.clone(), len, input })
        };
        let listed = if target.journals().support() == JournalSupport::None {
            Ok(Vec::new())
        } else {
            target.journals().lengths(known.alias)
        };
        (known.id, known.name.clone(), listed.map(|all| all.into_iter().map(copy).collect::<Vec<_>>()).map_err(to_io))
    });
    // The state directory is listed last, so that no target seems to be ahead of it.
    let mut copies = CopiesByJournal::new();
    let mut doubts = Vec::new();
    let mut fully_listed = BTreeSet::new();
    for (place, name, listed) in [(HOME, home.display().to_string(), in_home(home))].into_iter().chain(on_targets) {
        let mut found = match listed {
            Ok(found) => found,
            Err(e) => {
                let why = t!("cannot list the journals on {name}: {}", chain(&e));
                doubts.push(NoReadableCopy { why, damage: false, owner_only: false });
                continue;
            }
        };
        found.retain(|(id, _)| !search.passed.contains(id));
        if found.len() > JOURNALS_MAX {
            let why = t!("{name} has {} journals, and only {JOURNALS_MAX} are read", found.len());
            doubts.push(NoReadableCopy { why, damage: false, owner_only: false });
            // Those that another location has too are surely the zone's, so they come first.
            found.sort_by_key(|(id, _)| !copies.contains_key(id));
            found.truncate(JOURNALS_MAX);
        } else if place != HOME {
            fully_listed.insert(place);
        }
        for (id, copy) in found {
            copies.entry(id).or_default().push(copy);
        }
    }
    (copies, doubts, fully_listed)
}

pub(super) fn read_copies(zone: &Zone, search: &JournalSearch<'_>, copies: CopiesByJournal) -> Vec<StoredJournal> {
    let mut journals = Vec::new();
    for (id, of_journal) in copies {
        let mut keys = JournalKeys::of(zone, id);
        if let Some(owner) = search.owner {
            keys.unwrap_for(zone, &of_journal, owner);
        }
        journals.push(StoredJournal::read(zone.state(), keys, of_journal));
    }
    deleted::forget_copies(zone, &mut journals);
    journals.retain(|journal| !journal.copies.is_empty());
    journals
}
