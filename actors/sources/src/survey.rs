//! The types of a survey: the comparison of a source with its last backup, before anything is written.
//!
//! A backup must know the changes and their size first. It plans its sectors by them, and the sanity checks can refuse
//! an emptied source while that costs nothing. Every kind gets a [`SurveyBase`], and answers with a [`Survey`].

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use zoneward_model::records::SourceMounts;
use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::scan::diff::{DiffCounts, EntryChange, GoneFiles, RelatedFiles, UnreadablePath, UnseenPath};

use crate::facts::SourceFacts;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareMode {
    /// Only differences count.
    Changes,
    /// Everything is stored again.
    All,
    /// Only differences are read, but the catalog is written in full.
    WholeCatalog,
}

/// The earlier backup that a source is compared with.
pub struct SurveyBase {
    pub entries: MergedEntries,
    /// Numbers of the sectors that have no copy left. Their content is read again.
    pub gone: Arc<BTreeSet<u32>>,
    pub compare: CompareMode,
    /// Whether unchanged files that were stored without their form get it now. The ransomware check needs it.
    pub completes_forms: bool,
}

impl SurveyBase {
    /// A base for a comparison that is not packed into a backup.
    pub fn for_comparison(entries: MergedEntries, compare: CompareMode) -> Self {
        Self { entries, gone: Arc::default(), compare, completes_forms: false }
    }
}

/// The findings of a scan, besides changes.
#[derive(Debug, Default)]
pub struct ScanFindings {
    pub counts: DiffCounts,
    pub troubles: Vec<UnreadablePath>,
    /// All paths that could not be examined.
    pub unseen: Vec<UnseenPath>,
    /// The marks of the large files that stay as the base has them. Their block hashes are still needed.
    pub large_kept: Vec<u64>,
}

/// The entries that a pattern excludes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut {
    pub pattern: String,
    /// Files, folders and other entries, with all their content.
    pub entries: u64,
    pub bytes: u64,
    /// The first paths that the pattern matches, relative to the source.
    pub paths: Vec<Vec<u8>>,
    /// The pattern matches only inside folders that other patterns exclude.
    pub inside_others: bool,
}

#[derive(Debug, Default)]
pub struct Survey {
    pub scanned: ScanFindings,
    /// All changes, if they are few enough to keep.
    pub changes: Option<Vec<EntryChange>>,
    pub any_change: bool,
    /// The files that are gone. Only the scan of a folder reports them.
    pub gone_files: GoneFiles,
    /// The stored files that new ones may have come from. Only the scan of a folder reports them.
    pub related: RelatedFiles,
    /// The source's path on this node, with links followed.
    pub live: PathBuf,
    /// The source's file systems.
    pub ground: SourceMounts,
    /// The source's identity and sizes, as its shape knows them after the survey.
    pub facts: Option<SourceFacts>,
    /// Numbers of the sectors that hold the base's content.
    pub relies_on: BTreeSet<u32>,
    /// The first stored path that still exists and is now excluded.
    pub newly_out: Option<Vec<u8>>,
    /// The amount that each pattern excludes, in a dry run.
    pub left_out: Vec<LeftOut>,
}
