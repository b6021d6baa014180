//! One backup of a remote source: its survey, its rounds, and what it leaves for the next one if it is interrupted.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::catalog::{CatalogError, MergedEntries};
use zoneward_sectors::crypto::hkdf32;
use zoneward_sectors::ids::{Digest, LayerId};
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::{DiffCounts, Differ, EntryChange};
use zoneward_sectors::scan::walk::{ExcludeFilter, LOOK_AT};
use zoneward_sectors::tree::entry::Entry;
use zoneward_targets::remote::RemoteFault;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::path_warnings::told;

use super::connections::RemoteConnections;
use super::containers::file_id;
use super::download::{RemoteDownloads, SPOOLED_LEN_MIN};
use super::fetch::RemoteFetcher;
use super::hidden::{self, HIDES, UnlistedPath};
use super::ledger::{self, RemoteLedger};
use super::listing::{self, ListingKey, Listings, SavedListing};
use super::order::FetchOrder;
use super::spool::RemoteSpool;
use super::walk::RemoteWalk;
use super::{CUT, refusal, seal_text};
use crate::facts::SourceFacts;
use crate::kinds::shared::workload;
use crate::preparation::{PreparedFolder, end_workload};
use crate::ready::{SourceChanges, SourceShape, SourceVerdict};
use crate::survey::{CompareMode, ScanFindings, Survey, SurveyBase};
use crate::{Pass, PassPurpose, source_path};

/// Changes that a survey keeps. With more, each round compares the listing again.
const KEPT_MAX: usize = 50_000;

const OF_A_DATABASE: &str = "this database is in use and is copied as plain files, so its backup may be unusable";
const OF_A_SESSION: &str =
    "it is locked and was skipped, along with similar files: they contain only sign-in sessions, open tabs or copies";
const OF_A_CONTAINER: &str = "it may be an encrypted container, and was transferred in several sessions. If it was \
     used in between, this copy may be unusable: give it the extension .hc";
const LISTING_LOST: &str = "its file list was corrupted on the disk of the state directory";

pub(super) struct RemoteFiles {
    source: Source,
    prepared: PreparedFolder,
    downloads: Arc<RemoteDownloads>,
    excludes: ExcludeFilter,
    /// The source's folder in the state directory. `None` in a dry run, which writes nothing.
    folder: Option<PathBuf>,
    key: ListingKey,
    /// Set if the survey has saved its listing. Without one there is a single round.
    saved: Option<SavedListing>,
    /// The survey has used listings of an earlier backup.
    is_stale: bool,
    order: FetchOrder,
    /// This checkpoint has stored files. A refusal would drop them.
    has_stored: bool,
    /// The changes that the survey has found, if they are few.
    kept: Option<(CompareMode, Vec<EntryChange>)>,
    facts: Option<SourceFacts>,
    /// The paths of the newest backup that the share hides, if that is not the base.
    unlisted: Vec<UnlistedPath>,
}

trait Stored: Iterator<Item = Result<Entry, CatalogError>> {}

impl<T: Iterator<Item = Result<Entry, CatalogError>>> Stored for T {}

fn findings(differ: &mut Differ<RemoteWalk, impl Stored>) -> ScanFindings {
    let troubles = std::mem::take(&mut differ.troubles);
    let unseen = std::mem::take(&mut differ.unseen_paths);
    ScanFindings { counts: differ.counts.clone(), troubles, unseen, large_kept: Vec::new() }
}

fn differ<S: Stored>(
    walk: RemoteWalk,
    entries: S,
    gone: Arc<BTreeSet<u32>>,
    compare: CompareMode,
    completes_forms: bool,
) -> Differ<RemoteWalk, S> {
    Differ::new(walk, entries, compare == CompareMode::All, compare != CompareMode::Changes)
        .without(gone)
        .doubting_sizes()
        .completing_forms(completes_forms)
}

impl RemoteFiles {
    pub fn new(
        pass: Pass<'_>,
        source: &Source,
        prepared: PreparedFolder,
        line: RemoteConnections,
        excludes: ExcludeFilter,
    ) -> Self {
        let state = pass.zone.state();
        let running = state.reading(source.id).map(|checkpoint| checkpoint.id);
        let mut layers = state.layers.values().filter(|layer| layer.source == source.id);
        let whole = state.readings_back(source.id).find(|(_, task)| task.stats.is_whole());
        let folder = ledger::folder_of(pass.zone.home.dir(), source.id);
        let secret = hkdf32(pass.zone.keys().fingerprint_key(), source.id.to_string().as_bytes(), &[b"fetch-spool"]);
        let spool = Arc::new(RemoteSpool::new(folder.clone(), secret));
        let ledger = Mutex::new(RemoteLedger::load(&folder));
        Self {
            source: source.clone(),
            prepared,
            downloads: Arc::new(RemoteDownloads { line, spool, ledger, tally: Mutex::default() }),
            excludes,
            folder: if pass.purpose == PassPurpose::Backup { Some(folder) } else { None },
            key: ListingKey { address: seal_text(source), after: whole.map(|(checkpoint, _)| checkpoint.id) },
            saved: None,
            is_stale: false,
            order: FetchOrder::default(),
            has_stored: layers.any(|layer| Some(layer.checkpoint) == running && !layer.parts.is_empty()),
            kept: None,
            facts: None,
            unlisted: Vec::new(),
        }
    }

    fn walk(&self, listings: Arc<Mutex<Listings>>) -> RemoteWalk {
        RemoteWalk::new(self.downloads.line.clone(), self.excludes.clone(), listings)
    }

    /// Makes a comparison keep what the share hides.
    fn minding_hidden<S: Stored>(&self, mut differ: Differ<RemoteWalk, S>) -> Differ<RemoteWalk, S> {
        for (path, why) in &self.unlisted {
            differ.keep(path, LOOK_AT, why);
        }
        differ.with_why_unlisted(hidden::why_unlisted(&self.downloads.line, &self.excludes))
    }

    fn is_cut(&self) -> bool {
        self.downloads.line.seen().silence.is_some()
    }

    /// Keeps the survey's listing for the rounds. `earlier` is the one that it could use.
    fn save_listing(&mut self, listings: &mut Listings, earlier: Option<SavedListing>) {
        self.is_stale = listings.is_stale;
        self.saved = None;
        if self.folder.is_none() {
            return;
        }
        if self.downloads.line.seen().top.is_some() {
            // The computer is offline, so the earlier one stays.
            self.downloads.ledger.lock().listing = earlier;
            return;
        }
        if let Err(e) = listings.commit() {
            self.note(&t!(
                "its files are fetched in name order, because the file list cannot be saved in the state directory: \
                 {e}"
            ));
            return;
        }
        let fresh = SavedListing { key: self.key.clone(), listed_ms: now_ms(), entries: 0, fetched_len: 0 };
        let saved = match earlier {
            Some(earlier) if self.is_stale => earlier,
            _ => fresh,
        };
        self.saved = Some(SavedListing { entries: listings.entries, ..saved });
    }

    /// Only a backup that was interrupted leaves its listing to the next one.
    fn store_ledger(&self) {
        let Some(folder) = &self.folder else { return };
        let mut ledger = self.downloads.ledger.lock();
        if let Some(saved) = &self.saved
            && self.is_cut()
        {
            let fetched_len = saved.fetched_len.saturating_add(self.downloads.tally.lock().fetched_len);
            ledger.listing = Some(SavedListing { fetched_len, ..saved.clone() });
        }
        dropped("record the download progress of a source", ledger.store(folder));
    }

    /// Forgets the unfinished files that are stored, gone or excluded by now.
    fn forget(&self, ids: &BTreeSet<Digest>) {
        for id in ids {
            self.downloads.spool.remove(*id);
            self.downloads.ledger.lock().unfinished.remove(id);
        }
    }

    /// The changes of one round, with their content. `found` gets the findings if the listing is compared again.
    fn round(&mut self, round: usize, base: SurveyBase, found: Arc<OnceLock<ScanFindings>>) -> SourceChanges {
        let order = self.order.clone();
        let changes: SourceChanges = match &mut self.kept {
            Some((compare, kept)) if *compare == base.compare => {
                let own = Vec::from_iter(kept.extract_if(.., |change| order.round_of(change) == round));
                Box::new(own.into_iter().map(Ok))
            }
            _ => {
                let listings = match (&self.folder, &self.saved) {
                    (Some(folder), Some(_)) => Listings::for_replay(folder),
                    _ => Listings::default(),
                };
                let mut containers = self.downloads.ledger.lock().containers.clone();
                let entries = base.entries.map(move |stored| stored.map(|stored| containers.marked(stored)));
                let mut differ = differ(
                    self.walk(Arc::new(listings.into())),
                    entries,
                    base.gone,
                    base.compare,
                    base.completes_forms,
                );
                // Only the first round reports what is gone.
                if round == 0 {
                    differ = self.minding_hidden(differ);
                }
                Box::new(std::iter::from_fn(move || {
                    let next = differ.find(|change| !matches!(change, Ok(change) if order.round_of(change) != round));
                    if next.is_none() {
                        found.get_or_init(|| findings(&mut differ));
                    }
                    next
                }))
            }
        };
        Box::new(RemoteFetcher::new(changes, self.downloads.clone()))
    }
}

impl SourceShape for RemoteFiles {
    fn note(&mut self, note: &Text) {
        // A second pass finds the same again.
        if !self.prepared.notes.iter().any(|known| known == note) {
            self.prepared.notes.push(note.to_owned());
        }
    }

    fn recall_newest(&mut self, entries: MergedEntries) {
        self.unlisted = hidden::unlisted_of(entries, &self.downloads.line, &self.excludes);
    }

    fn survey(&mut self, base: SurveyBase, _: usize, _: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        let downloads = self.downloads.clone();
        let mut ledger = downloads.ledger.lock();
        let earlier = ledger.listing.take().filter(|saved| saved.is_worth_using(&self.key, now_ms()));
        let mut listings = Listings::default();
        let mut unwanted = BTreeSet::new();
        if let Some(folder) = &self.folder {
            listings = Listings::for_survey(folder, earlier.is_some());
            unwanted.extend(downloads.spool.ids().iter().chain(ledger.unfinished.keys()).copied());
            ledger.containers.begin(self.source.added_ms, now_ms());
        }
        let listings = Arc::new(Mutex::new(listings));
        *downloads.tally.lock() = Default::default();
        let mut order = FetchOrder::new(&ledger);
        let mut relies_on = BTreeSet::new();
        let entries = base.entries.map(|stored| stored.map(|stored| ledger.containers.marked(stored)));
        let entries = entries.inspect(|old| relies_on.extend(old.iter().flat_map(|old| old.extents.sectors())));
        let mut differ = self.minding_hidden(differ(
            self.walk(listings.clone()),
            entries,
            base.gone,
            base.compare,
            base.completes_forms,
        ));
        let mut changes = Some(Vec::new());
        let mut any_change = false;
        for change in differ.by_ref() {
            let change = change?;
            any_change = true;
            order.count(&change);
            if matches!(&change, EntryChange::Put(seen) if seen.len_to_read() >= SPOOLED_LEN_MIN) {
                unwanted.remove(&file_id(change.path()));
            }
            changes.take_if(|all| all.len() >= KEPT_MAX);
            if let Some(all) = &mut changes {
                all.push(change);
            }
        }
        let scanned = findings(&mut differ);
        let newly_out = differ.newly_out.take();
        drop(differ);
        drop(ledger);
        if downloads.line.is_stopped() {
            return Err(ZoneError::Interrupted);
        }
        self.save_listing(&mut listings.lock(), earlier);
        let seen = downloads.line.seen();
        let fault = seen.silence.or(seen.top);
        if fault.is_none() {
            self.forget(&unwanted);
        }
        self.store_ledger();
        match fault {
            Some(RemoteFault::Silent(_)) if self.has_stored => {}
            Some(fault) => return Err(refusal(&downloads.line, fault).of(&self.source.path)),
            None => {}
        }
        if let Some(path) = seen.database {
            self.note(&told(&path, OF_A_DATABASE));
        }
        if hidden::hides(&downloads.line) {
            self.note(&HIDES.into());
        }
        // The files of a folder that cannot be listed are not counted, and are not gone.
        if self.unlisted.is_empty() && scanned.unseen.iter().all(|unseen| !unseen.only_below) {
            let facts = self.facts.insert(SourceFacts::of_identity(seal_text(&self.source)));
            facts.add("", "", Some(scanned.counts.files + scanned.counts.unread), None);
        }
        // Rounds that listed by themselves could disagree, and miss a file.
        self.order = if self.saved.is_some() { order } else { FetchOrder::default() };
        self.kept = changes.map(|changes| (base.compare, changes));
        let live = source_path(&self.source);
        Ok(Survey { scanned, any_change, newly_out, live, relies_on, ..Survey::default() })
    }

    fn facts(&self) -> Option<SourceFacts> {
        self.facts.clone()
    }

    fn scan_again(
        &mut self,
        base: SurveyBase,
        _: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError> {
        let found = Arc::new(OnceLock::new());
        Ok((self.round(0, base, found.clone()), found))
    }

    fn later_rounds(&self) -> usize {
        self.order.last_round()
    }

    fn scan_later_round(&mut self, round: usize, base: SurveyBase) -> SourceChanges {
        self.round(round, base, Arc::default())
    }

    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask {
        self.has_stored = true;
        workload::task(source, layer, estimate)
    }

    fn needs_second_pass(&self) -> bool {
        self.is_stale && !self.is_cut()
    }

    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict {
        let is_cut = self.is_cut();
        let mut refusal = None;
        if self.downloads.line.is_stopped() {
            refusal = Some(ZoneError::Interrupted);
        } else if self.downloads.line.seen().is_listing_lost {
            refusal = Some(WorkloadError::Failed(LISTING_LOST.into()).of(&self.source.path));
        }
        if !has_failed && refusal.is_none() {
            self.store_ledger();
            let packed = BTreeSet::from_iter(std::mem::take(&mut self.downloads.tally.lock().packed));
            self.forget(&packed);
        }
        if let Some(folder) = &self.folder
            && !is_cut
        {
            dropped("remove a listing", listing::remove(folder));
        }
        let passed = std::mem::take(&mut self.downloads.tally.lock().passed);
        counts.excluded += passed.new + passed.changed;
        counts.changed = counts.changed.saturating_sub(passed.changed);
        counts.new = counts.new.saturating_sub(passed.new);
        counts.files = counts.files.saturating_sub(passed.new);
        counts.bytes = counts.bytes.saturating_sub(passed.new_len);
        self.prepared.notes.extend(passed.first.map(|path| told(&path, OF_A_SESSION)));
        for path in std::mem::take(&mut self.downloads.tally.lock().maybe_mixed) {
            self.prepared.notes.push(told(&path, OF_A_CONTAINER));
        }
        let mut verdict = end_workload(&mut self.prepared, has_failed || is_cut, refusal);
        if is_cut {
            verdict.notes.push(CUT.into());
        }
        SourceVerdict { is_cut, own_files: crate::excludes::own::line(counts.own, &counts.own_paths), ..verdict }
    }
}
