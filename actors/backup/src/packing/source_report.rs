//! The result of one source in a backup: the figures and warnings that the user sees, and that the zone keeps.
//!
//! The scan, the packer and the source's kind each contribute. Alarms are raised from these figures, so they must count
//! only files that the checkpoint really holds. The warnings go into the replicated state, so their number and length
//! are bounded.

use std::collections::BTreeMap;
use std::path::PathBuf;

use zoneward_base::message::{Text, in_full};
use zoneward_model::limits;
use zoneward_model::records::{SourceMounts, TaskStats};
use zoneward_model::retention::alarms::AlarmFinding;
use zoneward_model::sources::continuous::ContinuousStep;
use zoneward_model::sources::partial_backups::RemainingFiles;
use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::pack::PackReport;
use zoneward_sectors::scan::diff::{CatalogDifference, DiffCounts, UnreadablePath};
use zoneward_sectors::scan::walk::ScanScope;
use zoneward_sources::facts::SourceFacts;
use zoneward_sources::kinds::folder::watch::round::WatchRound;
use zoneward_sources::ready::SourceVerdict;
use zoneward_sources::source_path;
use zoneward_sources::survey::{CompareMode, LeftOut};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::path_warnings::told;

use super::compaction::LayerMerge;
use super::plan_source::PlannedSource;

/// Notes that a checkpoint keeps of one source.
const NOTES_MAX: usize = 100;

/// The warning for a torn file.
const CHANGED: &str = "changed while it was read";

/// The path in a stored warning about a torn file, as it is shown. `None` for any other warning.
pub(crate) fn torn_path(warning: &str) -> Option<&str> {
    match warning.strip_suffix(CHANGED) {
        Some(start) => start.strip_suffix(": "),
        None => warning.split_once(": this database is in use").map(|(path, _)| path),
    }
}

#[derive(Debug)]
pub struct SourceReport {
    pub source: SourceId,
    pub path: PathBuf,
    /// Its file systems at the time of the scan.
    pub ground: SourceMounts,
    /// Its path on this node.
    pub live: PathBuf,
    pub counts: DiffCounts,
    /// The changes of the whole checkpoint, if an earlier run stored a part of them. `counts` has those of this run.
    pub(super) whole: Option<CatalogDifference>,
    pub troubles: Vec<UnreadablePath>,
    /// The amount that each pattern excludes, for a dry run.
    pub left_out: Vec<LeftOut>,
    pub packed: PackReport,
    /// Databases in use that were read as plain files: their path in the source, and the reason.
    pub doubtful: BTreeMap<Vec<u8>, Text>,
    /// Notes from its commands and its snapshot.
    pub notes: Vec<Text>,
    /// The number of notes that report a failure.
    pub hooks_failed: u64,
    /// Its computer stopped responding.
    pub(super) is_cut: bool,
    /// Set if this is a part of a long backup. `counts` include the rest.
    pub rest: Option<RemainingFiles>,
    /// It expects new or changed files, and had one.
    pub(super) is_fed: bool,
    pub(super) finding: Option<AlarmFinding>,
    /// Its identity and sizes, once it was read.
    pub(super) facts: Option<SourceFacts>,
    /// Whether all unchanged content was taken over from the base.
    pub(super) has_base: bool,
    /// Why the packed files do not count.
    pub(super) refusal: Option<ZoneError>,
    /// Set if recovery points can build on this read.
    pub(super) read: Option<ContinuousStep>,
    pub(super) round: Option<WatchRound>,
    pub(super) merge: Option<LayerMerge>,
}

impl SourceReport {
    /// Paths that could not be read, by the scan or by the packing.
    pub fn unread(&self) -> u64 {
        self.counts.unread + self.packed.unread_count
    }

    /// The paths that could not be read. It is the whole source if the report does not name them all.
    pub(super) fn unread_scope(&self) -> ScanScope {
        let unseen = self.troubles.iter().filter(|t| !t.vanished).map(|t| &t.path);
        let named: Vec<_> = unseen.chain(self.packed.unread.iter().map(|(path, _)| path)).collect();
        let mut scope = if (named.len() as u64) < self.unread() { ScanScope::all() } else { ScanScope::default() };
        for path in named {
            scope.add_below(path);
        }
        scope
    }

    pub fn stats(&self) -> TaskStats {
        stats_of(self)
    }

    /// Warnings about single paths.
    pub fn warnings(&self) -> Vec<Text> {
        warnings_of(self)
    }
}

/// The reports of a dry run, the most important source first.
pub(crate) fn unpacked(mut planned: Vec<PlannedSource>) -> Vec<SourceReport> {
    planned.sort_by_key(|p| std::cmp::Reverse(p.source.priority));
    planned.into_iter().map(|p| report_of(p, PackReport::default(), false)).collect()
}

/// Finishes the reading of a source, and makes its report.
pub(super) fn report_of(mut planned: PlannedSource, packed: PackReport, has_failed: bool) -> SourceReport {
    let SourceVerdict { mut notes, failures, own_files, doubtful, refusal, is_cut, log } =
        planned.ready.finish(has_failed, &mut planned.survey.scanned.counts);
    notes.extend(super::dropped_files::notes(planned.files_before, &planned.survey.scanned.counts));
    notes.extend(own_files);
    if let Some(e) = &packed.untracked_why {
        notes.push(told(
            &planned.source.path,
            &t!("changes to its large files use more space, because their block hashes cannot be saved in the state \
                 directory: {e}"),
        ));
    }
    for untold in &packed.untold {
        let more = if untold.count > 1 { t!(", as were {} more", untold.count - 1) } else { Text::default() };
        let first = if untold.first.is_empty() { &planned.source.path } else { &untold.first };
        notes.push(told(first, &t!("stored without {:t}{more}: {}", untold.what, untold.why)));
    }
    let rest = RemainingFiles { unread_bytes: packed.absent_bytes, ..*planned.rest.lock() };
    let is_part = rest.files > 0;
    let can_have_moments = planned.source.continuous && !is_part;
    let has_base = planned.compare != CompareMode::All && planned.gone.is_empty() && !planned.base.is_empty();
    SourceReport {
        rest: if is_part { Some(rest) } else { None },
        source: planned.source.id,
        path: source_path(&planned.source),
        ground: planned.survey.ground,
        live: planned.survey.live,
        counts: planned.survey.scanned.counts,
        whole: None,
        troubles: planned.survey.scanned.troubles,
        left_out: planned.survey.left_out,
        packed,
        doubtful,
        notes,
        hooks_failed: failures,
        is_cut,
        is_fed: false,
        finding: None,
        read: if can_have_moments { Some(ContinuousStep::Read { read_ms: planned.begun_ms, log }) } else { None },
        facts: planned.ready.facts(),
        has_base,
        refusal,
        // Deferred files raise no event, so the next part must scan.
        round: if is_part { None } else { planned.round },
        merge: planned.merge,
    }
}

/// Compares a packed source with the checkpoint's base. A resumed scan treats what was stored before the interruption
/// as unchanged, and would hide a mass change.
pub(super) fn recount(zone: &Zone, checkpoint: CheckpointId, source: SourceId) -> Result<CatalogDifference, ZoneError> {
    let (then, now) = base_and_result(zone, checkpoint, source)?;
    Ok(CatalogDifference::between(then, now).map_err(CatalogsError::from)?)
}

/// The catalog that a packed source builds on, and its new one.
pub(super) fn base_and_result(
    zone: &Zone,
    checkpoint: CheckpointId,
    source: SourceId,
) -> Result<(MergedEntries, MergedEntries), ZoneError> {
    let state = zone.state();
    let opener = zone.opener();
    let known = state.checkpoints.get(&checkpoint);
    let known = known.and_then(|c| Some((c.kind, c.tasks.iter().find(|t| t.source == source)?)));
    let (kind, task) = known.ok_or(ZoneError::State { what: "a backup in progress" })?;
    let catalogs = zone.catalogs(&opener);
    Ok((catalogs.entries(&state.base_chain(source, kind))?, catalogs.entries(&task.layers)?))
}

fn stats_of(report: &SourceReport) -> TaskStats {
    let counts = &report.counts;
    let packed = &report.packed;
    let rest = report.rest.unwrap_or_default();
    let absent = packed.absent + rest.files;
    let seen = CatalogDifference { new: counts.new.saturating_sub(absent), changed: counts.changed, gone: counts.gone };
    let difference = report.whole.unwrap_or(seen);
    TaskStats {
        files: counts.files.saturating_sub(absent),
        dirs: counts.dirs,
        others: counts.others,
        bytes: counts.bytes.saturating_sub(packed.absent_bytes + rest.bytes),
        new_files: difference.new,
        changed_files: difference.changed,
        removed: difference.gone,
        new_bytes: packed.new_bytes,
        unread: counts.unread + packed.unread_count,
        sockets: counts.sockets,
        excluded: counts.excluded + counts.restricted + counts.caches + counts.other_file_systems + counts.kernel,
        unsteady: packed.unsteady_count,
        vanished: counts.vanished + packed.vanished,
        hooks_failed: report.hooks_failed,
        is_cut: report.is_cut,
        is_fed: report.is_fed,
        rest: report.rest.map(Box::new),
        finding: report.finding.map(Box::new),
    }
}

fn warnings_of(report: &SourceReport) -> Vec<Text> {
    let seen = report.troubles.iter().filter(|t| !t.vanished);
    let scan = seen.map(|t| told(&t.path, &t!("cannot {:t}: {}", t.what, t.error)));
    let unread = report.packed.unread.iter().map(|(p, why)| told(p, why));
    let unsteady = report.packed.unsteady.iter().map(|p| match report.doubtful.get(p) {
        Some(why) => told(p, &t!("this database is in use, so its backup may be unusable: {why}")),
        None => told(p, CHANGED),
    });
    // The notes get their space first: they are few, and none is counted elsewhere.
    let mut space = limits::WARNINGS_LEN_MAX;
    let notes = fitting(report.notes.iter().take(NOTES_MAX).cloned(), &mut space);
    // Warnings about single paths come first, because the first one is shown as an example.
    let paths = scan.chain(unread).chain(unsteady).take(limits::WARNINGS_MAX - notes.len());
    [fitting(paths, &mut space), notes].concat()
}

/// Shortens warnings, and takes them until one does not fit into `room`, which counts bytes of JSON.
fn fitting(warnings: impl Iterator<Item = Text>, space: &mut usize) -> Vec<Text> {
    let mut taken = Vec::new();
    for warning in warnings {
        let warning = warning.shortened(limits::WARNING_LEN_MAX);
        let Ok(json) = in_full(|| serde_json::to_string(&warning)) else { break };
        if json.len() > *space {
            break;
        }
        *space -= json.len();
        taken.push(warning);
    }
    taken
}
