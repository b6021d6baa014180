//! Restores one window: a bounded batch of entries, whose content is read in stored order by several threads.
//!
//! The steps are: compare existing files, create entries without content, write all content, create hard links, and
//! verify if that was asked for. Hard links come late because their targets must exist. If the destination refused a
//! target, its next link takes over the content in another round, even in a later window.
//!
//! A failed entry is reported, and does not stop the others. An interrupted window must never count as done.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use zoneward_base::message::Text;

use super::database::{LogOwners, StoredLogs, refuse_log_of_used};
use super::existing_entries::{DestinationState, EntryComparer, LinkTarget, is_right};
use super::{
    FailureCause, OpenSectors, RestoreError, RestoreProgress, RestoreReport, RestoreSettings, SharedReport,
    WantedEntry, join, link,
};
use crate::extract::{ExtractError, ExtractRoot, Extractor, PlacedFile};
use crate::scan::database;
use crate::tree::entry::{Entry, EntryKind};

mod block_reuse;
mod lanes;
mod reading;
mod writing;

pub(super) use lanes::open_all;
pub(crate) use reading::open_frames;

/// Entries without content that one task creates.
const TASK_SIMPLE: usize = 512;

struct WantedFile {
    wish: WantedEntry,
    at: Vec<u8>,
    /// Stretches not written yet.
    left: AtomicU64,
    failed: AtomicBool,
    /// The existing file is right or must stay, so nothing is written.
    kept: AtomicBool,
    open: Mutex<Option<Arc<PlacedFile>>>,
    /// Its content begins like an SQLite database.
    database: AtomicBool,
    /// It is named like the log of a database that is not restored, and, once its beginning is read, it is a log.
    lone_log: AtomicBool,
}

#[derive(Default)]
pub(super) struct RestoreWindow {
    files: Vec<WantedFile>,
    simple: Vec<(WantedEntry, Vec<u8>)>,
    links: Vec<(WantedEntry, Vec<u8>, Vec<u8>)>,
    extents: usize,
    logs: StoredLogs,
    /// Carried over to the next window.
    owners: LogOwners,
    /// By path: entries with hard links that were not created. Carried over, because the links may come in later
    /// windows.
    unmade: HashMap<Vec<u8>, UncreatedLinkTarget>,
}

/// An entry with hard links that was not created under its first name.
enum UncreatedLinkTarget {
    /// The destination refused this path. The next hard link may take over the content.
    Free(Box<Entry>),
    /// The hard link at this path has taken it over.
    Under(Vec<u8>),
    /// Its content is unreadable, so all its names fail.
    Lost(Text, FailureCause),
}

/// The most failed entries that are remembered for their hard links.
const UNMADE_MAX: usize = 10_000;

impl RestoreWindow {
    pub fn entries(&self) -> usize {
        self.files.len() + self.simple.len() + self.links.len()
    }

    pub fn extents(&self) -> usize {
        self.extents
    }

    pub fn add(&mut self, wish: WantedEntry, at: Vec<u8>, top: &[u8]) {
        self.logs.note(&at);
        let lone_log = AtomicBool::new(self.owners.lacks_owner(&at));
        let entry = &wish.entry;
        match entry.meta.kind {
            EntryKind::File if !entry.extents.is_empty() => {
                self.extents += entry.extents.len();
                let data = entry.extents.sums().data_count;
                self.files.push(WantedFile {
                    wish,
                    at,
                    left: AtomicU64::new(data),
                    failed: AtomicBool::new(false),
                    kept: AtomicBool::new(false),
                    open: Mutex::new(None),
                    database: AtomicBool::new(false),
                    lone_log,
                });
            }
            EntryKind::HardLink => {
                let holder = join(top, &entry.link);
                self.links.push((wish, at, holder));
            }
            _ => self.simple.push((wish, at)),
        }
    }

    /// Records that an entry is skipped, so that its next hard link takes over the content.
    pub fn leave(&mut self, entry: Entry, at: Vec<u8>) {
        if entry.meta.nlink > 1 && self.unmade.len() < UNMADE_MAX {
            self.unmade.insert(at, UncreatedLinkTarget::Free(Box::new(entry)));
        }
    }

    /// Restores everything in the window and empties it.
    pub fn run(
        &mut self,
        root: &ExtractRoot,
        sectors: &dyn OpenSectors,
        settings: &RestoreSettings,
        progress: &RestoreProgress,
        report: &mut RestoreReport,
    ) -> Result<(), RestoreError> {
        loop {
            self.run_once(root, sectors, settings, progress, report)?;
            // Hard links that take over content need another round. Each round uses up at least one, so the loop ends.
            if self.entries() == 0 {
                return Ok(());
            }
        }
    }

    /// Decides how to restore a hard link, whose target may not have been created.
    fn inherit(&mut self, mut wish: WantedEntry, at: Vec<u8>, mut holder: Vec<u8>) -> LinkAction {
        while let Some(UncreatedLinkTarget::Under(next)) = self.unmade.get(&holder) {
            holder.clone_from(next);
        }
        // A path that has failed before takes nothing over. So not even a hostile catalog can make a chain circular.
        if self.unmade.contains_key(&at) {
            return LinkAction::Link(wish, at, holder);
        }
        match self.unmade.get_mut(&holder) {
            None => LinkAction::Link(wish, at, holder),
            Some(UncreatedLinkTarget::Lost(why, cause)) => LinkAction::Lost(at, why.clone(), *cause),
            Some(first) => {
                if let UncreatedLinkTarget::Free(it) = std::mem::replace(first, UncreatedLinkTarget::Under(at.clone()))
                {
                    wish.entry.take_over(*it);
                }
                LinkAction::Takes(wish, at)
            }
        }
    }

    fn run_once(
        &mut self,
        root: &ExtractRoot,
        sectors: &dyn OpenSectors,
        settings: &RestoreSettings,
        progress: &RestoreProgress,
        report: &mut RestoreReport,
    ) -> Result<(), RestoreError> {
        let mut window = std::mem::take(self);
        self.owners = std::mem::take(&mut window.owners);
        let links = std::mem::take(&mut window.links);
        let unmade = Mutex::new(std::mem::take(&mut window.unmade));
        let shared = Mutex::new(report);
        let run = WindowRun { window: &window, root, sectors, settings, progress, report: &shared, unmade: &unmade };
        if !settings.fresh {
            run.parallel(window.files.len().div_ceil(64), |extractor, i| {
                for wanted in window.files.iter().skip(i * 64).take(64) {
                    if let Some(existing) = run.is_there(extractor, &wanted.wish, &wanted.at) {
                        wanted.kept.store(true, Ordering::SeqCst);
                        wanted.failed.store(existing == DestinationState::Stays, Ordering::SeqCst);
                    }
                }
            })?;
        }
        run.parallel(window.simple.len().div_ceil(TASK_SIMPLE), |extractor, i| {
            for (wish, at) in window.simple.iter().skip(i * TASK_SIMPLE).take(TASK_SIMPLE) {
                run.simple(extractor, wish, at);
            }
        })?;
        if let Err(e) = run.all_content() {
            run.give_up();
            return Err(e);
        }
        // Files of holes alone have no stretch that would complete them.
        let mut extractor = root.worker();
        for wanted in &window.files {
            if wanted.left.load(Ordering::SeqCst) == 0 && run.is_unwritten_sparse(wanted) {
                run.complete(&mut extractor, wanted);
            }
        }
        self.unmade = std::mem::take(&mut *unmade.lock());
        let mut heirs = HashSet::new();
        for (wish, at, holder) in links {
            match self.inherit(wish, at, holder) {
                // Its target is only created in the next round.
                LinkAction::Link(wish, at, holder) if heirs.contains(&holder) => self.links.push((wish, at, holder)),
                LinkAction::Link(wish, at, holder) => {
                    let done = run.link(&mut extractor, &wish, &at, &holder);
                    run.placed(&wish.entry, &at, done);
                }
                LinkAction::Lost(at, why, cause) => run.fail(&at, why, cause),
                LinkAction::Takes(wish, at) => {
                    heirs.insert(at.clone());
                    self.add(wish, at, b"");
                }
            }
        }
        run.not_stopped()?;
        if settings.verify {
            run.parallel(window.files.len().div_ceil(16), |extractor, i| {
                for wanted in window.files.iter().skip(i * 16).take(16) {
                    run.verify(extractor, wanted);
                }
            })?;
        }
        Ok(())
    }
}

enum LinkAction {
    Link(WantedEntry, Vec<u8>, Vec<u8>),
    Lost(Vec<u8>, Text, FailureCause),
    /// The link takes over its target's content, and is created in the next round.
    Takes(WantedEntry, Vec<u8>),
}

/// The state that the threads of one round share.
struct WindowRun<'a, 'r> {
    window: &'a RestoreWindow,
    root: &'a ExtractRoot,
    sectors: &'a dyn OpenSectors,
    settings: &'a RestoreSettings,
    progress: &'a RestoreProgress,
    report: &'a SharedReport<'r>,
    unmade: &'a Mutex<HashMap<Vec<u8>, UncreatedLinkTarget>>,
}

impl WindowRun<'_, '_> {
    fn with_report(&self, update: impl FnOnce(&mut RestoreReport)) {
        update(&mut self.report.lock());
    }

    fn fail(&self, path: &[u8], why: Text, cause: FailureCause) {
        self.with_report(|r| r.fail(path, why, cause));
    }

    /// Reports a failed entry, and remembers it for its hard links.
    fn fail_entry(&self, entry: &Entry, at: &[u8], why: Text, cause: FailureCause) {
        self.remember(entry, at, &why, cause);
        self.fail(at, why, cause);
    }

    /// Counts an entry that the overwrite rule skips. Its hard links still get the content.
    fn stays(&self, entry: &Entry, at: &[u8]) {
        self.remember(entry, at, &t!(""), FailureCause::Destination);
        self.with_report(|r| r.stayed += 1);
    }

    fn remember(&self, entry: &Entry, at: &[u8], why: &Text, cause: FailureCause) {
        if entry.meta.nlink > 1 {
            let mut unmade = self.unmade.lock();
            if unmade.len() < UNMADE_MAX {
                let what = match cause {
                    FailureCause::Destination => UncreatedLinkTarget::Free(Box::new(entry.clone())),
                    _ => UncreatedLinkTarget::Lost(why.to_owned(), cause),
                };
                unmade.insert(at.to_vec(), what);
            }
        }
    }

    fn count(&self, entry: &Entry) {
        self.progress.entries.fetch_add(1, Ordering::Relaxed);
        self.with_report(|r| match entry.meta.kind {
            EntryKind::File | EntryKind::HardLink => r.files += 1,
            _ => r.others += 1,
        });
    }

    /// Runs `n` numbered jobs on the configured threads, each with its own extractor. Each thread begins with its own
    /// range of jobs, and then steals from the others. Neighbouring jobs write to one file or directory, where two
    /// threads would wait for each other.
    fn parallel(&self, n: usize, job: impl Fn(&mut Extractor<'_>, usize) + Sync) -> Result<(), RestoreError> {
        let threads = self.settings.threads.clamp(1, n.max(1));
        let bound = |t: usize| n * t / threads;
        let next: Vec<AtomicUsize> = (0..threads).map(|t| AtomicUsize::new(bound(t))).collect();
        let work = |me: usize| {
            let mut extractor = self.root.worker();
            for t in (0..threads).map(|k| (me + k) % threads) {
                loop {
                    let i = next[t].fetch_add(1, Ordering::SeqCst);
                    if i >= bound(t + 1) || self.progress.stop.load(Ordering::Relaxed) {
                        break;
                    }
                    job(&mut extractor, i);
                }
            }
        };
        if threads == 1 {
            work(0);
            return self.not_stopped();
        }
        std::thread::scope(|scope| -> Result<(), RestoreError> {
            let mut handles = Vec::new();
            for i in 0..threads {
                let t = std::thread::Builder::new().name(format!("restore-{i}"));
                let work = &work;
                handles.push(t.spawn_scoped(scope, move || work(i)).map_err(RestoreError::Resources)?);
            }
            for handle in handles {
                handle.join().map_err(|_| RestoreError::Threads)?;
            }
            Ok(())
        })?;
        self.not_stopped()
    }

    /// Fails if the restore was stopped, so that half-done work never counts as done.
    fn not_stopped(&self) -> Result<(), RestoreError> {
        if self.progress.stop.load(Ordering::Relaxed) { Err(RestoreError::Interrupted) } else { Ok(()) }
    }

    fn link(
        &self,
        extractor: &mut Extractor<'_>,
        wish: &WantedEntry,
        at: &[u8],
        holder: &[u8],
    ) -> crate::extract::ExtractResult {
        let mut existing = DestinationState::Nothing;
        if !self.settings.fresh {
            existing = self.judge().hard_link(extractor, wish, at, LinkTarget::At(holder))?;
            match existing {
                DestinationState::Stays => return Err(ExtractError::Exists),
                DestinationState::Other { stored: true } => self.note_stored(extractor, at),
                _ => {}
            }
        }
        let verify = self.settings.verify;
        let stop = &self.progress.stop;
        link::name(extractor, &wish.entry, (at, holder), existing, verify, stop)
    }

    fn judge(&self) -> EntryComparer<'_> {
        EntryComparer { root: self.root, key: &self.settings.fingerprint_key, by_time: false }
    }

    fn simple(&self, extractor: &mut Extractor<'_>, wish: &WantedEntry, at: &[u8]) {
        let entry = &wish.entry;
        if !self.settings.fresh && self.is_there(extractor, wish, at).is_some() {
            return;
        }
        let done = match entry.meta.kind {
            EntryKind::File => self.empty_file(extractor, entry, at),
            EntryKind::Symlink => extractor.symlink(at, &entry.link, &entry.meta, &entry.xattrs),
            EntryKind::Fifo => extractor.fifo(at, &entry.meta, &entry.xattrs),
            _ => extractor.device(at, &entry.meta, &entry.xattrs),
        };
        self.placed(entry, at, done);
    }

    fn empty_file(&self, extractor: &mut Extractor<'_>, entry: &Entry, at: &[u8]) -> crate::extract::ExtractResult {
        if !self.settings.fresh {
            // It may be the empty log of a database.
            refuse_log_of_used(extractor, at)?;
        }
        extractor.write_small(at, b"", &entry.meta, &entry.xattrs)
    }

    /// Adds the result of creating an entry to the report.
    fn placed(&self, entry: &Entry, at: &[u8], done: crate::extract::ExtractResult) {
        match done {
            Ok(warnings) => {
                self.count(entry);
                let bytes = entry.extents.sums().data_len;
                self.with_report(|r| r.bytes += bytes);
                if !warnings.is_empty() {
                    self.with_report(|r| r.lacks(at, false, &warnings));
                }
            }
            Err(ExtractError::Exists) => self.stays(entry, at),
            Err(err) => {
                if matches!(&err, ExtractError::Io { source, .. } if source.kind() == std::io::ErrorKind::StorageFull) {
                    self.with_report(|r| r.no_room = true);
                }
                self.fail_entry(entry, at, Text::of(&err), FailureCause::Destination);
            }
        }
    }

    /// Whether a file that is right already is a database with a log from another state. Then both are put aside as a
    /// pair, and the database is written again.
    fn has_other_log(&self, extractor: &mut Extractor<'_>, entry: &Entry, at: &[u8]) -> bool {
        // Databases consist of pages, and checking the size costs nothing.
        let may_be_database = entry.meta.size > 0 && entry.meta.size.is_multiple_of(512);
        if !may_be_database || !self.window.logs.has_other(extractor, at).unwrap_or(false) {
            return false;
        }
        let Ok(Some((_, file))) = extractor.existing(at) else { return false };
        database::is_one(&file).unwrap_or(false)
    }

    /// Judges the existing entry, and corrects the metadata of a file that is right. Returns `None` if the entry must
    /// still be created.
    fn is_there(&self, extractor: &mut Extractor<'_>, wish: &WantedEntry, at: &[u8]) -> Option<DestinationState> {
        // If the inspection fails, creating the entry reports the error.
        let existing = self.judge().at(extractor, wish, at).ok()?;
        match existing {
            DestinationState::Nothing | DestinationState::Other { stored: false } => None,
            DestinationState::Stays => {
                self.stays(&wish.entry, at);
                Some(existing)
            }
            DestinationState::Same
                if wish.entry.meta.kind == EntryKind::File && !self.has_other_log(extractor, &wish.entry, at) =>
            {
                // If this fails, the file is written again, and that reports any error.
                let Ok(warnings) = extractor.touch_up(at, &wish.entry.meta, &wish.entry.xattrs) else {
                    self.note_stored(extractor, at);
                    return None;
                };
                self.count(&wish.entry);
                self.with_report(|r| {
                    r.kept += 1;
                    r.lacks(at, false, &warnings);
                });
                Some(existing)
            }
            // The entry is created again, and the existing one need not be kept.
            DestinationState::Same | DestinationState::Shared | DestinationState::Other { stored: true } => {
                self.note_stored(extractor, at);
                None
            }
        }
    }

    fn note_stored(&self, extractor: &mut Extractor<'_>, at: &[u8]) {
        if let Ok(Some(Some(now))) = extractor.seen(at) {
            self.root.note_stored(at.to_vec(), now);
        }
    }

    fn verify(&self, extractor: &mut Extractor<'_>, wanted: &WantedFile) {
        let key = &self.settings.fingerprint_key;
        if !wanted.failed.load(Ordering::SeqCst) && !is_right(extractor, &wanted.at, &wanted.wish.entry, key) {
            let why = "the data that was written failed verification: is the disk failing?";
            self.fail(&wanted.at, why.into(), FailureCause::Destination);
        }
    }
}
