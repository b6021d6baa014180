//! The survey of a source of any kind: its changes and their size, before anything is written.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use zoneward_consensus::model::SourceMounts;
use zoneward_sectors::catalog::Merge;
use zoneward_sectors::diff::{Change, Counts, GoneFiles, Trouble, Unseen};

use crate::facts::Facts;

/// How a source is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compare {
    /// Only differences count.
    Changes,
    /// Everything is stored anew.
    All,
    /// Only differences are read, but the catalog is written whole.
    WholeCatalog,
}

/// The earlier backup that a source is compared with.
pub struct Base {
    pub entries: Merge,
    /// Numbers of the sectors that have no copy left. Their content is read again.
    pub gone: Arc<BTreeSet<u32>>,
    pub compare: Compare,
}

/// The findings of a scan, besides changes.
#[derive(Debug, Default)]
pub struct Scanned {
    pub counts: Counts,
    pub troubles: Vec<Trouble>,
    /// All paths that could not be examined.
    pub unseen: Vec<Unseen>,
    /// The marks of the large files that stay as the base has them.
    pub large_kept: Vec<u64>,
}

/// The entries that a pattern excludes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut {
    pub pattern: String,
    /// Files, folders and all else, with what lies in them.
    pub entries: u64,
    pub bytes: u64,
    /// The first paths that it fits, inside the source.
    pub paths: Vec<Vec<u8>>,
    /// It fits only what lies in what others leave out.
    pub inside_others: bool,
}

/// The result of a survey.
#[derive(Debug, Default)]
pub struct Survey {
    pub scanned: Scanned,
    /// All changes, if they are few enough to keep.
    pub changes: Option<Vec<Change>>,
    pub any_change: bool,
    /// Only a folder tells them.
    pub gone_files: GoneFiles,
    /// The source's path on this node, with links followed.
    pub live: PathBuf,
    /// The source's file systems.
    pub ground: SourceMounts,
    /// Those of its shape, after the survey.
    pub facts: Option<Facts>,
    /// Numbers of the sectors that hold the base's content.
    pub relies_on: BTreeSet<u32>,
    /// The first stored path that still exists and is now excluded.
    pub newly_out: Option<Vec<u8>>,
    /// The amount that each pattern excludes, in a dry run.
    pub left_out: Vec<LeftOut>,
}
