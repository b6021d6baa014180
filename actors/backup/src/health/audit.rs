//! A target may silently lose or change a copy. So daemons *audit* copies: they verify some or all of their bytes, and
//! report to the zone, which rebuilds the bad ones. This module does one batch of [`Work::Audit`], and
//! reports it in one `Audited` command under the audit's lease. If the node dies, the leader ends its lease and another
//! node audits the copies. Nothing of a copy is kept.
//!
//! A target that can compute gets a challenge over the whole copy (`docs/dev/format.md` §3.4), whose answer is known.
//! Each challenge's key is used once. After a wrong answer the whole copy is read at once, which finds the damage or
//! clears the copy. An unresponsive target or an unplugged disk must not make a copy count as damaged.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::health::audits::ledger::{AuditBookmark, SpentBudget};
use zoneward_model::health::audits::{AuditDepth, AuditResult, AuditedCopy, budget, due_on, may_be_away};
use zoneward_model::health::stripes::StripeSet;
use zoneward_model::limits::ISSUE_LEN_MAX;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Copy as BackupCopy, Copy, CopyState, State};
use zoneward_sectors::format::encryption::SectorLayout;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::format::stripes::{PART_WINDOWS, Stripes, answer_of, spans, stripe_key};
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_sectors::system::priority::on_worker;
use zoneward_targets::protocol::Challenge;
use zoneward_targets::{ParityWork, Target};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::archived;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;

use crate::copies::copy_sector::CopyProgress;
use crate::copies::{SAMPLES, any_of};
use crate::heads::freshness::verify_head;
use crate::health::verify_copy::{ExaminedCopy, SegmentBuffers, are_whole_together};
use crate::health::{identify, parity_repair};

/// Segments that are read after the target has proved the whole copy: it must also serve the data.
const SAMPLES_PROVED: u64 = 2;

/// The message for a target that holds an intact copy but fails its challenge.
const MISPROVED: &str = "its target answered an integrity challenge for the entire copy incorrectly, although every byte was correct \
     when read";

pub(crate) struct AuditBatch {
    pub target: TargetId,
    pub copies: Vec<(CopyId, AuditDepth)>,
    /// The target's budget pays for them.
    pub is_budgeted: bool,
}

impl AuditBatch {
    /// The claimed audits that are still due: another node may have used up the budget since they were chosen.
    pub fn claimed(state: &State, target: TargetId, work: &[Work], now_ms: u64) -> Option<Self> {
        let record = state.targets.get(&target)?;
        let mut copies = due_on(state, record, now_ms);
        copies.retain(|&(copy, _)| work.contains(&Work::Audit { target, copy }));
        Some(Self { target, copies, is_budgeted: budget::applies_to(record) })
    }
}

/// Audits a batch of copies, and reports the results to the zone. `doubt` is called for an unresponsive target.
pub(crate) fn audit(
    zone: &mut Zone,
    batch: &AuditBatch,
    say: &mut dyn FnMut(Text),
    progress: &CopyProgress,
    doubt: &dyn Fn(TargetId),
) -> Result<(), ZoneError> {
    let opener = zone.opener();
    let asked = spend_challenge_keys(zone, batch)?;
    let meter = AuditMeter::new(batch);
    let mut auditor = Auditor { opener: &opener, progress, batch, asked, is_mute: false, meter, sets: Vec::new() };
    let mut results = Vec::new();
    let mut stopped = false;
    for &(id, depth) in &batch.copies {
        let Some(copy) = zone.state().copies.get(&id).filter(|copy| copy.is_stored()).cloned() else { continue };
        let target = zone.state().targets.get(&copy.target).map_or("", |t| &t.name);
        say(t!("sector {:.8} on {target}", copy.sector.to_string()));
        let looked = if identify::is_due(zone, &copy) {
            identify::identify(zone, &opener, &copy, progress)
        } else {
            auditor.look(zone, &copy, depth)
        };
        auditor.meter.count(&opener, depth);
        let found = match looked {
            Ok(Some(found)) => found,
            Ok(None) => continue,
            Err(ZoneError::Interrupted) => {
                stopped = true;
                break;
            }
            Err(e) => {
                auditor.meter.record(zone)?;
                return Err(e);
            }
        };
        if matches!(found, AuditResult::Silent { .. }) {
            // A stop aborts the reads that are under way. That is not the target's fault.
            if progress.stop.load(Ordering::Relaxed) {
                stopped = true;
                break;
            }
            doubt(copy.target);
        }
        let Some(found) = spare_if_last(zone, &copy, found, &progress.stop) else {
            stopped = true;
            break;
        };
        results.push(AuditedCopy { copy: id, found });
    }
    auditor.meter.record(zone)?;
    let sets = auditor.sets;
    let mut audited_targets = BTreeSet::new();
    let mut lacking_targets = BTreeSet::new();
    for result in &results {
        let Some(copy) = zone.state().copies.get(&result.copy) else { continue };
        audited_targets.insert(copy.target);
        if matches!(result.found, AuditResult::Gone { .. }) {
            lacking_targets.insert(copy.target);
        }
    }
    if !stopped {
        parity_repair::tend(zone, ParityWork::Rewrite, |id| audited_targets.contains(&id));
    }
    if !results.is_empty() {
        zone.propose(Command::Audited { results })?;
    }
    if !sets.is_empty() {
        zone.propose(Command::SetStripes { sets })?;
    }
    for target in lacking_targets {
        // The target may have lost its head and key files too. Once that is on record, they are written again. After a
        // failure, the next copy that is missing there causes another try.
        if let Err(e) = verify_head(zone, target) {
            zoneward_zone::util::failure_log::failed("rewrite a target's head record and key files", &e);
        }
    }
    if stopped { Err(ZoneError::Interrupted) } else { Ok(()) }
}

/// Softens the verdict on a damaged copy if all others of its sector were already abandoned. While the copies together
/// have all the data, this one must still count, so that intact ones are rebuilt from them. It is reported as silent,
/// so it is audited again, and abandoned if it is still there after a day. Any other verdict is returned unchanged.
/// `None`: the audit was stopped.
pub(super) fn spare_if_last(
    zone: &Zone,
    copy: &BackupCopy,
    found: AuditResult,
    stop: &AtomicBool,
) -> Option<AuditResult> {
    let AuditResult::Wrong { why } = found else { return Some(found) };
    let state = zone.state();
    let others = || state.copies.of(copy.sector).filter(|c| c.id != copy.id);
    let has_damaged_peer = others().any(|other| other.state == CopyState::Damaged);
    let has_stored_peer = others().any(BackupCopy::is_stored);
    let wants_more = state.sectors.get(&copy.sector).is_some_and(|sector| sector.copies_wanted > 1);
    let may_be_rebuilt = has_damaged_peer && !has_stored_peer && wants_more;
    if may_be_rebuilt && are_whole_together(zone, copy.sector, stop)? {
        Some(AuditResult::Silent { why })
    } else {
        Some(AuditResult::Wrong { why })
    }
}

/// Whether a target is available and can answer a challenge.
fn can_prove(zone: &Zone, target: TargetId) -> bool {
    zone.target(target).is_some_and(|target| target.capabilities().proves)
}

/// Has the zone record one challenge key as used for each copy that will be challenged. Returns those copies.
fn spend_challenge_keys(zone: &mut Zone, batch: &AuditBatch) -> Result<BTreeSet<CopyId>, ZoneError> {
    let mut copies = BTreeSet::new();
    for &(id, depth) in &batch.copies {
        let Some(copy) = zone.state().copies.get(&id) else { continue };
        let has_key_left = copy.stripes.as_ref().is_some_and(|stripes| stripes.left() > 0);
        if copy.is_stored() && has_key_left && !depth.is_full() && can_prove(zone, batch.target) {
            copies.insert(id);
        }
    }
    if !copies.is_empty() {
        zone.propose(Command::SpendStripes { copies: copies.iter().copied().collect() })?;
    }
    Ok(copies)
}

/// Challenges a copy's target about all of it, with the key that was used up for it. Returns whether the answer is
/// right. `None` if there is no answer: that target is then read like one that cannot compute.
fn send_challenge(target: &dyn Target, copy: &BackupCopy, opener: &SectorOpener) -> Option<bool> {
    let (key_number, right_answer) = copy.stripes.as_ref()?.told()?;
    let reader = opener.records(copy).ok()?;
    let key = stripe_key(reader.audit_root(), key_number);
    let spans = spans(&reader.layout());
    let windows: u64 = spans.iter().map(|s| s.windows()).sum();
    let mut parts = Vec::new();
    while parts.len() as u64 * PART_WINDOWS < windows {
        let first = parts.len() as u64 * PART_WINDOWS;
        let challenge = Challenge::new(&key, &spans, first, PART_WINDOWS.min(windows - first));
        parts.push(target.upkeep().prove(copy.alias, copy.id, &challenge).ok()??);
    }
    Some(answer_of(&key, copy.id, windows, &parts) == right_answer)
}

struct Auditor<'a> {
    opener: &'a SectorOpener,
    progress: &'a CopyProgress,
    batch: &'a AuditBatch,
    /// The copies for whose challenge a key was used up.
    asked: BTreeSet<CopyId>,
    /// The target has not answered a challenge. It gets no further one, because each may cost a timeout.
    is_mute: bool,
    meter: AuditMeter,
    /// The answers for future challenges, of the fully read copies.
    sets: Vec<StripeSet>,
}

impl Auditor<'_> {
    /// Audits one copy. `None`: there is nothing to report.
    fn look(
        &mut self,
        zone: &mut Zone,
        copy: &BackupCopy,
        depth: AuditDepth,
    ) -> Result<Option<AuditResult>, ZoneError> {
        if self.progress.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        let Some(target) = zone.state().targets.get(&copy.target) else { return Ok(None) };
        let Some(store) = zone.target(copy.target).cloned() else {
            if may_be_away(target) {
                return Ok(None);
            }
            let why = t!("its target is unreachable from all nodes");
            return Ok(Some(AuditResult::Silent { why }));
        };
        let mut answer_is_right = None;
        if self.asked.contains(&copy.id) && !self.is_mute && !copy.is_keyless() {
            answer_is_right = send_challenge(store.as_ref(), copy, self.opener);
            self.is_mute = answer_is_right.is_none();
        }
        let read = match (depth, answer_is_right) {
            // No budget delays this: it is the first step of a repair.
            (_, Some(false)) => self.read(zone, copy, AuditDepth::WHOLE, SAMPLES),
            (AuditDepth::Header, _) => self.read_header(copy),
            (_, Some(true)) => self.read(zone, copy, depth, SAMPLES_PROVED),
            (_, None) => self.read(zone, copy, depth, SAMPLES),
        };
        Ok(match read {
            Ok(ReadOutcome::Stopped(e)) => return Err(e),
            Ok(ReadOutcome::All) if answer_is_right == Some(false) => {
                Some(AuditResult::Misproved { why: MISPROVED.into() })
            }
            Ok(ReadOutcome::Part) => Some(AuditResult::Whole { all: false }),
            Ok(ReadOutcome::All) => Some(AuditResult::Whole { all: true }),
            // A missing key is this zone's own problem, and says nothing about the copy.
            Err(e @ SectorReadError::Key) => return Err(e.into()),
            Err(e) => judge_failure(zone, copy, &e),
        })
    }

    fn read_header(&self, copy: &BackupCopy) -> Result<ReadOutcome, SectorReadError> {
        let len = self.opener.sealed(copy)?.len()?;
        if len == copy.stored_len { Ok(ReadOutcome::Part) } else { Err(SectorReadError::Length(len)) }
    }

    /// Reads the segments that `depth` names, or `sample_count` random ones.
    fn read(
        &mut self,
        zone: &mut Zone,
        copy: &BackupCopy,
        depth: AuditDepth,
        sample_count: u64,
    ) -> Result<ReadOutcome, SectorReadError> {
        let examined = ExaminedCopy::of(self.opener, copy)?;
        let units = examined.units();
        let chosen: Vec<u64> = match depth {
            AuditDepth::Full { from, to } => (from.min(units.saturating_sub(1))..to.min(units)).collect(),
            // This node has neither its key nor the hashes of its pieces, so its only unit is too large for a sample.
            // The next full reading yields those hashes.
            _ if self.batch.is_budgeted && examined.len(0) > SAMPLES * SEGMENT_LEN as u64 => {
                return Ok(ReadOutcome::Part);
            }
            _ if units <= SAMPLES => (0..units).collect(),
            _ => draw(sample_count, units),
        };
        let is_whole = chosen.len() as u64 == units;
        let ends_reading = is_whole || matches!(depth, AuditDepth::Full { to, .. } if to >= units);
        let next_key = copy.stripes.as_ref().map_or(0, |s| s.next);
        // A full read also computes the answers to future challenges.
        let mut learning = None;
        if is_whole {
            examined.begin_full_read(zone, copy);
            if let Some(reader) = examined.reader()
                && units > SAMPLES
                && can_prove(zone, copy.target)
            {
                let stripes = Stripes::new(reader.audit_root(), copy.id, next_key);
                reader.pass_header(&stripes)?;
                learning = Some((reader, stripes));
            }
        }
        self.progress.total.fetch_add(chosen.iter().map(|unit| examined.len(*unit)).sum(), Ordering::Relaxed);
        let mut buffers = SegmentBuffers::new();
        let ahead = examined.announce(chosen.iter().copied());
        for unit in chosen {
            let stop = &self.progress.stop;
            let Some(len) = on_worker(|| examined.read(unit, &mut buffers, stop))? else {
                return Ok(ReadOutcome::Stopped(ZoneError::Interrupted));
            };
            if let Some((_, stripes)) = &learning {
                stripes.pass(SectorLayout::segment_at(unit), buffers.sealed());
            }
            self.progress.done.fetch_add(len, Ordering::Relaxed);
            self.meter.count(self.opener, depth);
            if depth.is_full()
                && units > SAMPLES
                && let Err(e) = self.meter.advance(zone, copy, unit + 1)
            {
                return Ok(ReadOutcome::Stopped(e));
            }
        }
        drop(ahead);
        if let Some((reader, stripes)) = learning {
            reader.pass_tables(&stripes)?;
            if let Some(answers) = stripes.answers(copy.stored_len) {
                self.sets.push(StripeSet::new(copy.id, next_key, &answers));
            }
        }
        examined.protect(zone, copy);
        Ok(if ends_reading { ReadOutcome::All } else { ReadOutcome::Part })
    }
}

/// The verdict on a copy that could not be read. `None`: the failure says nothing about the copy.
pub(super) fn judge_failure(zone: &Zone, copy: &BackupCopy, e: &SectorReadError) -> Option<AuditResult> {
    let target = zone.state().targets.get(&copy.target)?;
    let why = in_short(&chain(e));
    match e {
        // The zone can neither open this copy nor compare its bytes.
        SectorReadError::Key | SectorReadError::OwnerOnly => None,
        SectorReadError::Io(io) if io.kind() == io::ErrorKind::NotFound => {
            // A disk that is not mounted behind a server has no sector and no marker either: that is no loss.
            let Some(store) = zone.target(copy.target) else { return Some(AuditResult::Gone { why: why.into() }) };
            match store.upkeep().repair() {
                Ok(_) => Some(AuditResult::Gone { why: why.into() }),
                Err(_) if may_be_away(target) => None,
                Err(e) => Some(AuditResult::Silent { why: in_short(&chain(&e)) }),
            }
        }
        e if archived::is_cause(e) => Some(archived::found()),
        e if e.is_damage() => Some(AuditResult::Wrong { why }),
        // A disk that was unplugged meanwhile is checked when it is back.
        _ if may_be_away(target) => None,
        _ => Some(AuditResult::Silent { why }),
    }
}

enum ReadOutcome {
    Part,
    All,
    Stopped(ZoneError),
}

/// `sample_count` different numbers below `units`, in order.
fn draw(sample_count: u64, units: u64) -> Vec<u64> {
    let mut drawn = BTreeSet::new();
    while (drawn.len() as u64) < sample_count {
        drawn.insert(any_of(units));
    }
    drawn.into_iter().collect()
}

/// One line of bounded length.
fn in_short(text: &Text) -> Text {
    text.map_plain(&|plain| plain.replace(char::is_control, " ")).shortened(ISSUE_LEN_MAX - '…'.len_utf8())
}

// Reading from a target may cost money, so audits have a budget. This module counts the bytes that they read, and
// records them in the target's ledger, also after a failure or a stop. The ledger also gets a bookmark, from which a
// long read resumes.

/// If its node dies, at most this many bytes of a full read are missing from the ledger. They are read again.
const UNRECORDED_MAX: u64 = 128 << 20;

struct AuditMeter {
    target: TargetId,
    is_budgeted: bool,
    unrecorded: SpentBudget,
    bookmark: Option<AuditBookmark>,
}

impl AuditMeter {
    pub fn new(batch: &AuditBatch) -> Self {
        Self {
            target: batch.target,
            is_budgeted: batch.is_budgeted,
            unrecorded: SpentBudget::default(),
            bookmark: None,
        }
    }

    /// Charges the opener's latest bytes to audits of this depth.
    pub fn count(&mut self, opener: &SectorOpener, depth: AuditDepth) {
        let counter = if depth.is_full() { &mut self.unrecorded.readings } else { &mut self.unrecorded.samples };
        *counter += opener.take_read_bytes();
    }

    /// Notes that a full read has verified everything before this segment.
    pub fn advance(&mut self, zone: &mut Zone, copy: &Copy, segment: u64) -> Result<(), ZoneError> {
        self.bookmark = Some(AuditBookmark { copy: copy.id, segment, after_ms: copy.read_or_written_ms() });
        if self.unrecorded.total() < UNRECORDED_MAX { Ok(()) } else { self.record(zone) }
    }

    pub fn record(&mut self, zone: &mut Zone) -> Result<(), ZoneError> {
        let spent = std::mem::take(&mut self.unrecorded);
        if self.is_budgeted && spent.total() > 0 {
            zone.propose(Command::CountAudits { target: self.target, spent, bookmark: self.bookmark.take() })?;
        }
        Ok(())
    }
}
