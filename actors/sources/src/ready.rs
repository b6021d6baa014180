//! The packer must read folders, dumps and disk images without knowing the kinds of sources.
//!
//! So a prepared source is a [`SourceShape`], and several kinds may share one. The packer surveys it, reads its changes
//! in path order, and then calls [`SourceShape::finish`]. The [`SourceVerdict`] comes last, because a source may turn
//! out bad only after it was read. A shape that is dropped before that must clean up, too.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::catalog::{CatalogError, MergedEntries};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange};
use zoneward_zone::errors::ZoneError;

use crate::facts::SourceFacts;
use crate::survey::{ScanFindings, Survey, SurveyBase};

/// The changed members of a source, in path order.
pub type SourceChanges = Box<dyn Iterator<Item = Result<EntryChange, CatalogError>> + Send>;

/// A source that is ready to be read. Dropping it counts as a failure, and cleans up.
pub type ReadySource = Box<dyn SourceShape>;

/// A kind's report on a source that is no longer read.
#[derive(Debug, Default)]
pub struct SourceVerdict {
    /// Why the packed members are rejected. The source keeps its last backup.
    pub refusal: Option<ZoneError>,
    pub notes: Vec<Text>,
    /// The number of notes that report a failed command or a snapshot that is left.
    pub failures: u64,
    /// The note that names the files that were excluded as Zoneward's own.
    pub own_files: Option<Text>,
    /// Members that may not be consistent: their path in the source, and the reason.
    pub doubtful: BTreeMap<Vec<u8>, Text>,
    /// The source's computer stopped responding. The rest counts as unread.
    pub is_cut: bool,
    /// The times that the stored log of a continuous database covers.
    pub log: Option<zoneward_model::sources::continuous::TimeSpan>,
}

/// The members of a prepared source: a folder, the output of programs, disk images, or a listing of remote files.
pub trait SourceShape: Any + Send {
    fn note(&mut self, note: &Text);

    /// Gives the entries of the newest backup before the survey, if this one does not build on it. Only remote sources
    /// get them.
    fn recall_newest(&mut self, _entries: MergedEntries) {}

    /// Compares the members with the base.
    fn survey(&mut self, base: SurveyBase, threads: usize, stop: &Arc<AtomicBool>) -> Result<Survey, ZoneError>;

    /// The source's identity and sizes, as far as they are known by now. It is asked after the survey, and after
    /// `finish`.
    fn facts(&self) -> Option<SourceFacts>;

    /// Compares them again, if the survey's changes cannot be used. The findings are set after the last change.
    fn scan_again(
        &mut self,
        base: SurveyBase,
        threads: usize,
    ) -> Result<(SourceChanges, Arc<OnceLock<ScanFindings>>), ZoneError>;

    /// The rounds in which changes are packed after those of `scan_again`. No path is in two rounds.
    fn later_rounds(&self) -> usize {
        0
    }

    /// The changes of such a round, counted from 1.
    fn scan_later_round(&mut self, _round: usize, _: SurveyBase) -> SourceChanges {
        Box::new(std::iter::empty())
    }

    /// The packer's instructions for reading the changed members, which have about `estimate` bytes.
    fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> PackTask;

    /// Whether the last survey was only a first pass. Then another one follows, with the packed result as its base.
    fn needs_second_pass(&self) -> bool {
        false
    }

    /// Cleans up. `counts` are those of the last scan, and get the figures that are known only after reading.
    fn finish(&mut self, has_failed: bool, counts: &mut DiffCounts) -> SourceVerdict;
}
