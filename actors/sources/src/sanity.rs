//! The sanity checks. A source can be read without an error and still be wrong: its disk is not
//! mounted, its server was reinstalled, or it is not restored on a new node yet. Backups of it would push the good ones
//! out of retention.
//!
//! So each source is compared with its last backup: by [`check_scan`] before anything is written, and, unless it is a
//! folder, by [`judge`] after packing. A large loss refuses the source until the user confirms it with `--allow-empty`.
//! A mass change is only reported. The checks are the same for every kind, and a kind only supplies [`SourceFacts`].

mod takeover;
mod turnover;

use serde::{Deserialize, Serialize};
use zoneward_model::records::{Checkpoint, CheckpointKind, Source, Task};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use self::takeover::{UNRESTORED, is_most_gone, is_new_here, refuse_missing_files, was_mirror};
pub use self::takeover::{backup_in_doubt, may_be_older_copy, note_back, noted_back};
use self::turnover::{Turnover, rewritten_percent};
use crate::Pass;
use crate::dispatch::kind_in;
use crate::facts::{ComparisonKind, SourceFacts, digest};
use crate::survey::Survey;

/// After one mass change, another of the same sort within this time counts as routine, and raises no alarm. This covers
/// a monthly job.
const RECURRENCE_MS: u64 = 35 * 24 * 3_600_000;
/// Bytes below which one edit may change most chunks, and bytes below which shrinking means nothing.
const REWRITTEN_LEN_MIN: u64 = 128 << 10;
const SHRUNK_LEN_MIN: u64 = 4 << 10;

const BLANK: &str = "the server previously had data, but now has none";
const EMPTIED: &str = "most of its tables or volumes previously had data, but are now empty or missing";
const EXCHANGED: &str = "it was replaced or recreated, and most of its backed-up data is missing";
const UNPROVEN: &str =
    "it cannot be compared with its last checkpoint, so it may not have been restored on its new node yet";

/// A node's record of a non-folder source. It is stored as JSON in `Source::grounds`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct SourceBaseline {
    facts: Option<SourceFacts>,
    /// The digest of the source's patterns. Facts that were taken with other patterns cannot be compared.
    excludes: u32,
    /// Whether a backup has ever kept most bytes of the one before.
    was_calm: bool,
    /// When much of the source was last rewritten, and when it last shrank.
    rewritten_ms: u64,
    shrunk_ms: u64,
}

/// The percent of a source that is lost at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MassChange {
    Shrunk(u64),
    /// By its chunks.
    Rewritten(u64),
}

impl SourceBaseline {
    fn of(zone: &Zone, source: &Source) -> Option<Self> {
        serde_json::from_str(source.grounds.get(&zone.node())?.workload_record.as_ref()?).ok()
    }

    /// Notes how a backup differs from the last one. Returns the lost percent, if most is lost and that is unusual for
    /// the source. `sizes` are those before and now.
    fn note(
        &mut self,
        nature: ComparisonKind,
        sizes: Option<(u64, u64)>,
        bytes: Option<Turnover>,
        at_ms: u64,
    ) -> Option<MassChange> {
        let shrunk = self.note_shrinking(sizes, at_ms);
        let rewritten = self.note_rewriting(nature, bytes, at_ms);
        shrunk.or(rewritten)
    }

    fn note_shrinking(&mut self, sizes: Option<(u64, u64)>, at_ms: u64) -> Option<MassChange> {
        let (before, now) = sizes?;
        let percent = lost_percent(before, now);
        if percent < 90 {
            return None;
        }
        let is_recurring = self.shrunk_ms.abs_diff(at_ms) <= RECURRENCE_MS;
        self.shrunk_ms = at_ms;
        if is_recurring { None } else { Some(MassChange::Shrunk(percent)) }
    }

    fn note_rewriting(&mut self, nature: ComparisonKind, bytes: Option<Turnover>, at_ms: u64) -> Option<MassChange> {
        let bytes = bytes?;
        let has_stable_bytes = matches!(nature, ComparisonKind::Images | ComparisonKind::Dump);
        if !has_stable_bytes || bytes.before < REWRITTEN_LEN_MIN {
            return None;
        }
        let percent = lost_percent(bytes.before, bytes.kept?);
        if percent <= 25 {
            self.was_calm = true;
            return None;
        }
        let is_recurring = self.rewritten_ms.abs_diff(at_ms) <= RECURRENCE_MS;
        self.rewritten_ms = at_ms;
        // Many dumps change completely each time, so one must have been stable before.
        let is_usually_calm = self.was_calm || nature == ComparisonKind::Images;
        if percent > 50 && is_usually_calm && !is_recurring { Some(MassChange::Rewritten(percent)) } else { None }
    }
}

/// `before` must not be 0.
fn lost_percent(before: u64, now: u64) -> u64 {
    100 - now.min(before).saturating_mul(100) / before
}

fn refusal(source: &Source, why: &'static str) -> ZoneError {
    WorkloadError::Empty(why).of(&source.path)
}

fn excludes_of(source: &Source) -> u32 {
    digest(source.excludes.join("\0"))
}

/// The newest checkpoint that has content of a source, and the source's task in it.
fn last_backup<'a>(zone: &'a Zone, source: &Source) -> Option<(&'a Checkpoint, &'a Task)> {
    for checkpoint in zone.state().history().rev() {
        if let Some(task) = checkpoint.tasks.iter().find(|task| task.source == source.id && !task.layers.is_empty()) {
            return Some((checkpoint, task));
        }
    }
    None
}

/// The facts of the last backup: as this node remembers them, or else as they are stored.
fn facts_before(zone: &Zone, source: &Source) -> Result<Option<SourceFacts>, ZoneError> {
    let Some((last, _)) = last_backup(zone, source) else { return Ok(None) };
    if let Some(record) = SourceBaseline::of(zone, source) {
        let has_same_patterns = record.excludes == excludes_of(source);
        return Ok(if has_same_patterns { record.facts } else { None });
    }
    match kind_in(zone.state(), source).stored_facts(zone, last, source) {
        Err(ZoneError::Interrupted) => Err(ZoneError::Interrupted),
        Err(_) if is_new_here(zone, source) && !source.write_only => Err(refusal(source, UNPROVEN)),
        Err(e) => {
            dropped::<(), _>("read the summary of a checkpoint", Err(e));
            Ok(None)
        }
        stored => stored,
    }
}

fn refuse_lost(zone: &Zone, source: &Source, before: &SourceFacts, now: &SourceFacts) -> Result<(), ZoneError> {
    match loss_by_facts(before, now, is_new_here(zone, source), source.is_database()) {
        Some(why) => Err(refusal(source, why)),
        None => Ok(()),
    }
}

/// The reason to refuse a source by its facts, if there is one. On a new node, any missing data is enough.
fn loss_by_facts(
    before: &SourceFacts,
    now: &SourceFacts,
    is_new_here: bool,
    is_database: bool,
) -> Option<&'static str> {
    if is_new_here && before.is_missing(now) {
        return Some(UNRESTORED);
    }
    let is_emptied = before.is_emptied(now);
    if is_emptied && is_database && now.is_blank() {
        return Some(BLANK);
    }
    if before.is_exchanged(now) {
        return Some(EXCHANGED);
    }
    if is_emptied { Some(EMPTIED) } else { None }
}

/// Refuses a source by its survey, unless the pass allows that. Nothing is written yet.
pub fn check_scan(pass: Pass<'_>, source: &Source, scan: &Survey) -> Result<(), ZoneError> {
    if pass.allow_empty {
        return Ok(());
    }
    let zone = pass.zone;
    let kind = kind_in(zone.state(), source);
    let has_files = kind.nature(source) == ComparisonKind::Files;
    let place = kind.check_place(zone, source, scan);
    // On a new node, an empty folder is one that is not restored yet.
    if has_files && matches!(place, Ok(()) | Err(ZoneError::SourceEmpty { .. })) {
        refuse_missing_files(zone, source, scan)?;
    }
    place?;
    let Some(now) = &scan.facts else { return Ok(()) };
    let Some(before) = facts_before(zone, source)? else { return Ok(()) };
    if has_files && before.has_other_identity(now) && is_most_gone(zone, source, scan) {
        return Err(refusal(source, EXCHANGED));
    }
    refuse_lost(zone, source, &before, now)
}

/// A packed source, with the facts that are known only after reading.
#[derive(Clone, Copy, Debug)]
pub struct PackedSource<'a> {
    pub checkpoint: &'a Checkpoint,
    pub source: &'a Source,
    pub facts: Option<&'a SourceFacts>,
    pub bytes: u64,
    /// Unchanged content was reused from the base, and not stored again.
    pub has_base: bool,
}

#[derive(Debug)]
pub struct Judgement {
    /// This node's new record of the source, for `Source::grounds`.
    pub record: String,
    /// The percent of its data that has suddenly changed or gone.
    pub mass_change_percent: Option<u64>,
}

/// Refuses a non-folder source by what was packed of it, or reports a mass change.
pub fn judge(zone: &Zone, reading: PackedSource<'_>) -> Result<Judgement, ZoneError> {
    let PackedSource { checkpoint, source, facts, .. } = reading;
    let nature = kind_in(zone.state(), source).nature(source);
    let known = SourceBaseline::of(zone, source);
    let has_other_patterns = known.as_ref().is_some_and(|record| record.excludes != excludes_of(source));
    let mut record = known.unwrap_or_default();
    let mut mass_change_percent = None;
    let is_comparable = !has_other_patterns && !checkpoint.allow_empty;
    if is_comparable && let Some((_, last)) = last_backup(zone, source) {
        mass_change_percent = compare_with_last(zone, nature, last, reading, &mut record)?;
    } else {
        record.facts = None;
    }
    if let Some(facts) = facts {
        record.facts = Some(facts.largest());
    }
    record.excludes = excludes_of(source);
    // The record has only numeric keys, so serialization cannot fail.
    Ok(Judgement { record: serde_json::to_string(&record).unwrap_or_default(), mass_change_percent })
}

/// Refuses a source that lacks the data of its `last` backup. Otherwise notes the change in `record`, and returns the
/// percent that has suddenly changed or gone.
fn compare_with_last(
    zone: &Zone,
    nature: ComparisonKind,
    last: &Task,
    reading: PackedSource<'_>,
    record: &mut SourceBaseline,
) -> Result<Option<u64>, ZoneError> {
    let source = reading.source;
    let before = facts_before(zone, source)?;
    let facts = before.as_ref().zip(reading.facts);
    if let Some((before, now)) = facts {
        refuse_lost(zone, source, before, now)?;
    }
    let bytes = turnover(zone, nature, last, reading);
    // Whoever pipes a stream in, or takes over with an older version, has chosen the content.
    let is_new = is_new_here(zone, source) && !source.is_piped() && !was_mirror(zone, source);
    if let Some(why) = loss_by_bytes(nature, is_new, facts, bytes) {
        return Err(refusal(source, why));
    }
    let sizes = sizes_to_compare(nature, facts, bytes);
    Ok(match record.note(nature, sizes, bytes, now_ms()) {
        Some(MassChange::Rewritten(percent)) if nature == ComparisonKind::Dump => {
            confirm_by_content(zone, last, reading, percent)
        }
        Some(MassChange::Rewritten(percent) | MassChange::Shrunk(percent)) => Some(percent),
        None => None,
    })
}

/// The size of a source before and now: by its facts, or else by its bytes. `facts` are those before and now.
fn sizes_to_compare(
    nature: ComparisonKind,
    facts: Option<(&SourceFacts, &SourceFacts)>,
    bytes: Option<Turnover>,
) -> Option<(u64, u64)> {
    if nature == ComparisonKind::Files {
        return None;
    }
    if nature != ComparisonKind::Images
        && let Some((before, now)) = facts
    {
        return before.totals(now);
    }
    let bytes = bytes?;
    if bytes.before >= SHRUNK_LEN_MIN { Some((bytes.before, bytes.now)) } else { None }
}

/// The rewritten percent of a dump, if its content confirms that of its chunks. If the content cannot be read, as for a
/// write-only source, the chunks decide.
fn confirm_by_content(zone: &Zone, last: &Task, reading: PackedSource<'_>, of_chunks: u64) -> Option<u64> {
    let task = reading.checkpoint.tasks.iter().find(|task| task.source == reading.source.id)?;
    let percent = match rewritten_percent(zone, last, task) {
        Ok(of_content) => of_content,
        Err(e) => {
            dropped::<(), _>("compare the content of changed files", Err(e));
            of_chunks
        }
    };
    if percent > 50 { Some(percent) } else { None }
}

/// Compares the stored bytes with those of the `last` backup. `None` if the bytes of such a source say nothing.
fn turnover(zone: &Zone, nature: ComparisonKind, last: &Task, reading: PackedSource<'_>) -> Option<Turnover> {
    if matches!(nature, ComparisonKind::Files | ComparisonKind::Log) {
        return None;
    }
    let task = reading.checkpoint.tasks.iter().find(|task| task.source == reading.source.id)?;
    let builds_on_last = reading.has_base && reading.checkpoint.kind == CheckpointKind::Incremental;
    Some(match Turnover::between(zone, last, task) {
        // An image that is stored again gets other chunk boundaries, so its chunks say nothing.
        Ok(bytes) if nature == ComparisonKind::Images && !builds_on_last => Turnover { kept: None, ..bytes },
        Ok(bytes) => bytes,
        Err(e) => {
            dropped::<(), _>("compare two catalogs", Err(e));
            Turnover { before: last.stats.bytes, now: reading.bytes, kept: None }
        }
    })
}

/// The reason to refuse a source by its bytes, if there is one. They decide where the facts cannot tell whether a
/// source is the stored one. `is_new`: this is its first backup on this node. `facts` are those before and now.
fn loss_by_bytes(
    nature: ComparisonKind,
    is_new: bool,
    facts: Option<(&SourceFacts, &SourceFacts)>,
    bytes: Option<Turnover>,
) -> Option<&'static str> {
    let Some(bytes) = bytes else {
        let is_unproven = nature == ComparisonKind::Log && is_new && facts.is_none();
        return if is_unproven { Some(UNPROVEN) } else { None };
    };
    if nature == ComparisonKind::Images
        && let Some(kept) = bytes.kept
    {
        if kept >= bytes.before / 3 {
            return None;
        }
        if is_new {
            return Some(UNRESTORED);
        }
        let (before, now) = facts?;
        return if before.has_other_identity(now) { Some(EXCHANGED) } else { None };
    }
    let facts_have_judged = match facts {
        Some((before, _)) => !before.lacks_sizes(),
        None => false,
    };
    let has_lost_half = bytes.now < bytes.before / 2;
    if is_new && has_lost_half && !facts_have_judged { Some(UNRESTORED) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The alarms of daily backups, each with the percent of the bytes that it keeps, and the percent that it has.
    fn alarms(nature: ComparisonKind, days: &[(u64, u64)]) -> Vec<Option<u64>> {
        let mut record = SourceBaseline::default();
        let backup = |(day, (kept, now)): (u64, &(u64, u64))| {
            let bytes = Turnover { before: 100 << 20, now: *now << 20, kept: Some(*kept << 20) };
            let sudden = record.note(nature, Some((bytes.before, bytes.now)), Some(bytes), day * 24 * 3_600_000);
            sudden.map(|(MassChange::Shrunk(percent) | MassChange::Rewritten(percent))| percent)
        };
        (20_000..).zip(days).map(backup).collect()
    }

    #[test]
    fn only_a_change_that_does_not_recur_is_a_mass_change() {
        assert_eq!(alarms(ComparisonKind::Dump, &[(99, 100), (10, 100), (10, 100)]), [None, Some(90), None]);
        assert_eq!(alarms(ComparisonKind::Dump, &[(0, 100), (99, 100), (0, 100)]), [None; 3]);
        assert_eq!(alarms(ComparisonKind::Dump, &[(99, 900), (60, 100), (40, 100)]), [None; 3]);
        assert_eq!(alarms(ComparisonKind::Images, &[(40, 100)]), [Some(60)]);
        assert_eq!(
            alarms(ComparisonKind::UnorderedDump, &[(99, 100), (0, 100), (0, 5), (0, 5)]),
            [None, None, Some(95), None]
        );
        let recurrence_ends = [vec![(0, 100)], vec![(100, 100); 35], vec![(0, 100)]].concat();
        assert_eq!(alarms(ComparisonKind::Dump, &recurrence_ends).pop(), Some(Some(100)));
    }

    /// A source with one table.
    fn table(size: Option<u64>, birth: &str) -> SourceFacts {
        let mut facts = SourceFacts::default();
        facts.add("shop", "orders", size, Some(birth));
        facts
    }

    #[test]
    fn facts_refuse_with_the_reason_that_fits_best() {
        let before = table(Some(1000), "old");
        // The table's size and birth now, whether the source is new here, and whether it is a database.
        for (size, birth, is_new, is_database, wanted) in [
            (1000, "old", true, true, None),
            (1000, "new", false, true, None),
            (100, "old", false, true, None),
            (100, "old", true, true, Some(UNRESTORED)),
            (100, "new", false, true, Some(EXCHANGED)),
            (0, "new", true, true, Some(UNRESTORED)),
            (0, "new", false, true, Some(BLANK)),
            (0, "new", false, false, Some(EXCHANGED)),
            (0, "old", false, false, Some(EMPTIED)),
        ] {
            let found = loss_by_facts(&before, &table(Some(size), birth), is_new, is_database);
            assert_eq!(found, wanted, "{size} {birth} {is_new} {is_database}");
        }
    }

    #[test]
    fn bytes_refuse_only_a_source_that_may_be_another_one() {
        let disk = SourceFacts::of_identity("one");
        let other_disk = SourceFacts::of_identity("two");
        let counted = table(Some(1000), "old");
        let uncounted = table(None, "old");
        let bytes = |now: u64, kept: Option<u64>| Some(Turnover { before: 900, now, kept });
        for (nature, is_new, facts, bytes, wanted) in [
            (ComparisonKind::Images, false, Some((&disk, &other_disk)), bytes(900, Some(299)), Some(EXCHANGED)),
            (ComparisonKind::Images, false, Some((&disk, &other_disk)), bytes(900, Some(300)), None),
            (ComparisonKind::Images, false, Some((&disk, &disk)), bytes(900, Some(0)), None),
            (ComparisonKind::Images, false, None, bytes(900, Some(0)), None),
            (ComparisonKind::Images, true, None, bytes(900, Some(299)), Some(UNRESTORED)),
            (ComparisonKind::Images, true, None, bytes(449, None), Some(UNRESTORED)),
            (ComparisonKind::Dump, true, None, bytes(449, Some(449)), Some(UNRESTORED)),
            (ComparisonKind::Dump, true, None, bytes(450, Some(0)), None),
            (ComparisonKind::Dump, false, None, bytes(0, Some(0)), None),
            (ComparisonKind::Dump, true, Some((&counted, &counted)), bytes(0, Some(0)), None),
            (ComparisonKind::Dump, true, Some((&uncounted, &counted)), bytes(0, Some(0)), Some(UNRESTORED)),
            (ComparisonKind::Log, true, None, None, Some(UNPROVEN)),
            (ComparisonKind::Log, true, Some((&counted, &counted)), None, None),
            (ComparisonKind::Log, false, None, None, None),
            (ComparisonKind::Files, true, None, None, None),
        ] {
            assert_eq!(loss_by_bytes(nature, is_new, facts, bytes), wanted, "{nature:?} {is_new} {facts:?} {bytes:?}");
        }
    }
}
