//! The part of a check that reads the copies of sectors. It opens each copy, which verifies its header and tables, and
//! then reads all segments or a random share of them on several threads.
//!
//! Copies are taken a few sectors at a time, which bounds memory and open files. All copies of a sector are in the same
//! batch, because only together do they show which content is lost. A target that keeps failing to respond is skipped.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::Copy as BackupCopy;
use zoneward_sectors::format::frames::SeekTable;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::{SectorId, TargetId};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::archived;
use zoneward_zone::util::log::chain;

use super::lost::{self, LostParts};
use super::{CheckDepth, CheckFinding, Checker};
use crate::copies::any_of;
use crate::health::verify_copy::{ExaminedCopy, SegmentBuffers};

/// Sectors whose copies are open at once. Each copy holds a file and its tables.
const OPEN_MAX: usize = if cfg!(test) { 2 } else { 64 };

/// The most time spent on one target's reads that get no response.
const SILENCE_MAX: Duration = Duration::from_secs(60);

type OpenCopy<'c> = (&'c BackupCopy, ExaminedCopy<'c>);

/// The time lost on each target that does not answer. Beyond a limit the target is skipped, or a check would wait for
/// one timeout for each copy.
#[derive(Default)]
pub(super) struct TargetTimeouts(Mutex<HashMap<TargetId, Duration>>);

impl TargetTimeouts {
    fn spent(&self) -> parking_lot::MutexGuard<'_, HashMap<TargetId, Duration>> {
        self.0.lock()
    }

    fn is_too_long(&self, target: TargetId) -> bool {
        self.spent().get(&target).is_some_and(|t| *t > SILENCE_MAX)
    }

    /// Does something at a target, and notes how long it took to fail.
    fn note<T>(
        &self,
        target: TargetId,
        read: impl FnOnce() -> Result<T, SectorReadError>,
    ) -> Result<T, SectorReadError> {
        if self.is_too_long(target) {
            return Err(std::io::Error::other(t!("its target did not respond earlier and was not tried again")).into());
        }
        let begun = Instant::now();
        let done = read();
        if let Err(e) = &done
            && !e.is_damage()
            && !archived::is_cause(e)
        {
            *self.spent().entry(target).or_default() += begun.elapsed();
        }
        done
    }
}

impl Checker<'_> {
    /// Checks every copy that still matters, on the available targets.
    pub(super) fn copies(&mut self) -> Result<(), ZoneError> {
        let state = self.zone.state();
        let stored = state.copies.values().filter(|copy| copy.is_stored());
        let in_place: BTreeSet<_> = stored.map(|copy| (copy.sector, copy.target)).collect();
        let replaced = state.replaced_systems();
        self.report.replaced = replaced.len() as u64;
        let matters = |copy: &&BackupCopy| {
            if copy.is_open() || replaced.contains(&copy.sector) {
                return false;
            }
            if copy.is_stored() {
                return true;
            }
            // A damaged or lost copy matters until its target has a new one, or the zone has forgotten its key and can
            // never count it again.
            let is_rebuilt = in_place.contains(&(copy.sector, copy.target));
            !is_rebuilt && !copy.is_unverifiable()
        };
        let mut all: Vec<&BackupCopy> = state.copies.grouped().filter(matters).collect();
        self.report.sectors = all.chunk_by(|a, b| a.sector == b.sector).count() as u64;
        // An offline target was already reported.
        all.retain(|c| self.zone.target(c.target).is_some());
        self.progress.total.store(self.estimate(&all), Ordering::Relaxed);
        let by_sector = Vec::from_iter(all.chunk_by(|a, b| a.sector == b.sector));
        for batch in by_sector.chunks(OPEN_MAX) {
            if self.progress.stop.load(Ordering::Relaxed) {
                return Err(ZoneError::Interrupted);
            }
            self.sectors(&batch.concat())?;
        }
        Ok(())
    }

    /// The bytes that will be read of these copies. The exact figure replaces it once they are open.
    fn estimate(&self, copies: &[&BackupCopy]) -> u64 {
        let len = |c: &&BackupCopy| match self.depth {
            CheckDepth::Metadata => 0,
            CheckDepth::Part(percent) => (c.stored_len as f64 * percent / 100.0) as u64,
            CheckDepth::Everything => c.stored_len,
        };
        copies.iter().map(len).sum()
    }

    fn sectors(&mut self, copies: &[&BackupCopy]) -> Result<(), ZoneError> {
        let opener = self.opener;
        let mut opened: Vec<OpenCopy<'_>> = Vec::new();
        for &copy in copies {
            self.report.copies += 1;
            if copy.is_keyless() && !opener.has_owner() {
                self.report.keyless += 1;
            }
            self.progress.current.tell(self.label(copy).english().as_bytes());
            match self.silence.note(copy.target, || ExaminedCopy::of(opener, copy)) {
                Ok(examined) => {
                    if self.unlisted.contains(&copy.id) {
                        let what =
                            "it exists, but its target does not list it correctly: disaster recovery would not find it";
                        self.find(Some(copy.target), Some(copy.sector), None, Text::from(what), true);
                    }
                    opened.push((copy, examined));
                }
                Err(e) => {
                    self.report_unopened(copy, &e);
                    // Its intact parts may still fill gaps of another copy.
                    let may_have_intact_parts = e.is_damage() && !is_missing(&e);
                    if self.depth != CheckDepth::Metadata
                        && may_have_intact_parts
                        && let Ok(rest) = ExaminedCopy::rest(opener, copy)
                    {
                        self.lost.insert(copy.id, LostParts::of(&e));
                        opened.push((copy, rest));
                    } else {
                        self.lost.insert(copy.id, LostParts::All);
                    }
                }
            }
        }
        self.progress.total.fetch_sub(self.estimate(copies), Ordering::Relaxed);
        self.read(&opened)?;
        for (copy, examined) in &opened {
            if self.progress.stop.load(Ordering::Relaxed) {
                break;
            }
            examined.protect(self.zone, copy);
        }
        self.report.whole.extend(copies.iter().map(|copy| copy.id).filter(|id| !self.lost.contains_key(id)));
        self.combine_damage(copies, &opened);
        Ok(())
    }

    fn report_unopened(&mut self, copy: &BackupCopy, e: &SectorReadError) {
        if archived::is_cause(e) {
            self.report.archived.push(copy.id);
        }
        let missing = is_missing(e);
        self.report.findings.push(CheckFinding {
            target: Some(copy.target),
            sector: Some(copy.sector),
            copy: Some(copy.id),
            what: chain(e),
            damage: e.is_damage() || missing,
            missing,
            warning: false,
        });
    }

    /// Finds out which content of each sector is wrong in some copy, and which in all.
    fn combine_damage(&mut self, copies: &[&BackupCopy], opened: &[OpenCopy<'_>]) {
        let state = self.zone.state();
        let damaged = lost::by_sector(copies, &self.lost);
        let of_damaged = opened.iter().filter(|(copy, _)| damaged.contains_key(&copy.sector));
        let tables: HashMap<SectorId, &SeekTable> =
            of_damaged.filter_map(|(copy, examined)| Some((copy.sector, examined.reader()?.table()))).collect();
        for (sector, of_sector) in damaged {
            let number = self.zone.table().number(sector);
            let combined = of_sector.together();
            let known_table = tables.get(&sector).copied();
            let lacks_table = combined.needs_table() && known_table.is_none();
            // If no copy has an intact seek table, it is found by reading, as in a restore.
            let reach = if lacks_table
                && self.depth == CheckDepth::Everything
                && let Ok(reader) = self.opener.sector(number)
            {
                combined.reach(Some(reader.table()))
            } else {
                combined.reach(known_table)
            };
            self.reach.insert(number, reach);
            let copies_wanted = state.sectors.get(&sector).map_or(0, |known| known.copies_wanted);
            if let Some(copy) = of_sector.standing(copies_wanted) {
                self.report.standing.insert(copy);
            }
        }
    }

    fn label(&self, copy: &BackupCopy) -> Text {
        let target = self.zone.state().targets.get(&copy.target).map_or("", |t| &t.name);
        t!("{target}: sector {}", copy.sector)
    }

    /// Chooses each unit with this probability. Returns them in order, each after the position of its copy. A copy of
    /// which all are chosen is prepared for a full read.
    fn choose_units(&self, opened: &[OpenCopy<'_>], percent: f64) -> Vec<(usize, u64)> {
        let mut jobs: Vec<(usize, u64)> = Vec::new();
        for (at, (copy, examined)) in opened.iter().enumerate() {
            let units = examined.units();
            let before = jobs.len();
            for unit in 0..units {
                if percent >= 100.0 || chosen(percent) {
                    jobs.push((at, unit));
                }
            }
            // Read at least one segment, even of a small sector.
            if jobs.len() == before && percent > 0.0 && units > 0 {
                jobs.push((at, any_of(units)));
            }
            let goes_on = !self.progress.stop.load(Ordering::Relaxed) && !self.silence.is_too_long(copy.target);
            let has_all_units = (jobs.len() - before) as u64 == units;
            if goes_on && has_all_units {
                examined.begin_full_read(self.zone, copy);
            }
        }
        jobs
    }

    /// Reads segments, each checked by its tag and by its leaf hash.
    fn read(&mut self, opened: &[OpenCopy<'_>]) -> Result<(), ZoneError> {
        let percent = match self.depth {
            CheckDepth::Metadata => return Ok(()),
            CheckDepth::Part(percent) => percent,
            CheckDepth::Everything => 100.0,
        };
        let jobs = self.choose_units(opened, percent);
        let total_len: u64 = jobs.iter().map(|(at, unit)| opened[*at].1.len(*unit)).sum();
        self.progress.total.fetch_add(total_len, Ordering::Relaxed);
        let bytes_read = AtomicU64::new(0);
        let failures = self.read_units(opened, &jobs, &bytes_read);
        if self.progress.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        self.report.segments_read += jobs.len() as u64;
        self.report.bytes_read += bytes_read.into_inner();
        let mut by_copy: BTreeMap<usize, Vec<(u64, SectorReadError)>> = BTreeMap::new();
        for (at, unit, e) in failures {
            by_copy.entry(at).or_default().push((unit, e));
        }
        for (at, errors) in by_copy {
            self.report_bad_units(&opened[at], errors);
        }
        Ok(())
    }

    /// Does these jobs on all threads, until they are done or stopped. Returns those that failed.
    fn read_units(
        &self,
        opened: &[OpenCopy<'_>],
        jobs: &[(usize, u64)],
        bytes_read: &AtomicU64,
    ) -> Vec<(usize, u64, SectorReadError)> {
        let progress = self.progress;
        let silence = &self.silence;
        let labels: Vec<Text> = opened.iter().map(|(copy, _)| self.label(copy)).collect();
        // A copy is read ahead from its first job until its last one is done.
        let queue = Mutex::new(jobs.chunk_by(|a, b| a.0 == b.0).flat_map(|of_copy| {
            let (copy, examined) = &opened[of_copy[0].0];
            let units = of_copy.iter().map(|(_, unit)| *unit).take_while(|_| !silence.is_too_long(copy.target));
            let ahead = std::sync::Arc::new(examined.announce(units));
            of_copy.iter().map(move |job| (job, copy, examined, ahead.clone()))
        }));
        let failures: Mutex<Vec<(usize, u64, SectorReadError)>> = Mutex::default();
        let work = || {
            let mut buffers = SegmentBuffers::new();
            while !progress.stop.load(Ordering::Relaxed) {
                let Some(((at, unit), copy, examined, _ahead)) = queue.lock().next() else { return };
                progress.current.tell(labels[*at].english().as_bytes());
                let read = silence.note(copy.target, || examined.read(*unit, &mut buffers, &progress.stop));
                let len = examined.len(*unit);
                bytes_read.fetch_add(len, Ordering::Relaxed);
                progress.done.fetch_add(len, Ordering::Relaxed);
                if let Err(e) = read {
                    failures.lock().push((*at, *unit, e));
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..self.threads.max(1) {
                scope.spawn(work);
            }
            work();
        });
        failures.into_inner()
    }

    /// Notes the failed units of one copy as lost, and reports them as one finding.
    fn report_bad_units(&mut self, (copy, examined): &OpenCopy<'_>, mut errors: Vec<(u64, SectorReadError)>) {
        errors.sort_by_key(|(unit, _)| *unit);
        let lost = self.lost.entry(copy.id).or_default();
        lost.add(errors.iter().flat_map(|(unit, _)| examined.segments(*unit)));
        if examined.is_torn() {
            // It was reported when it was opened.
            return;
        }
        let first = errors.first().map(|(_, e)| chain(e)).unwrap_or_default();
        let what = match errors.len() {
            1 => first,
            n => t!("{first}, and {} more segments", n - 1),
        };
        let damage = errors.iter().any(|(_, e)| e.is_damage());
        self.find(Some(copy.target), Some(copy.sector), Some(copy.id), what, damage);
    }
}

/// A copy that its target no longer has is damage of its own kind.
fn is_missing(e: &SectorReadError) -> bool {
    matches!(e, SectorReadError::Io(e) if e.kind() == std::io::ErrorKind::NotFound)
}

/// True with the given probability, in percent.
fn chosen(percent: f64) -> bool {
    let mut b = [0u8; 4];
    zoneward_sectors::crypto::fill_random(&mut b);
    f64::from(u32::from_le_bytes(b)) < percent / 100.0 * f64::from(u32::MAX)
}
