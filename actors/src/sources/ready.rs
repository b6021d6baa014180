//! A prepared source: its members in one of the shapes that the packer reads. Several kinds may share a shape.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use zoneward_consensus::model::Source;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::diff::{Change, Counts};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::Task;

use super::folder::tree::Tree;
use super::survey::{Base, Scanned, Survey};
use crate::zone::errors::ZoneError;

/// The changed members of a source, in path order.
pub(crate) type Changes = Box<dyn Iterator<Item = Result<Change, CatalogError>> + Send>;

/// A source that is ready to be read. Dropping it counts as a failure, and cleans up.
#[derive(Debug)]
pub(crate) enum Ready {
    Folder(Tree),
}

/// A kind's report on a source that is no longer read.
#[derive(Debug)]
pub(crate) struct Verdict {
    pub notes: Vec<String>,
    /// The number of notes that report a failed command or a snapshot that is left.
    pub failures: u64,
    /// The note that names the files that were excluded as Zoneward's own.
    pub own_files: Option<String>,
    /// Members that may not be consistent: their path in the source, and the reason.
    pub doubtful: BTreeMap<Vec<u8>, String>,
}

impl Ready {
    /// Adds a note to the verdict.
    pub fn note(&mut self, note: &str) {
        match self {
            Self::Folder(tree) => tree.note(note),
        }
    }

    /// Compares the members with the base.
    pub fn survey(&mut self, base: Base, threads: usize, stop: &Arc<AtomicBool>) -> Result<Survey, ZoneError> {
        match self {
            Self::Folder(tree) => tree.survey(base, threads, stop),
        }
    }

    /// Compares them again, if the survey's changes cannot be used. The findings are set after the last change.
    pub fn scan_again(&self, base: Base, threads: usize) -> Result<(Changes, Arc<OnceLock<Scanned>>), ZoneError> {
        match self {
            Self::Folder(tree) => tree.scan_again(base, threads),
        }
    }

    /// The packer's instructions for reading the changed members, which have about `estimate` bytes.
    pub fn task(&mut self, source: &Source, layer: LayerId, estimate: u64) -> Task {
        match self {
            Self::Folder(tree) => tree.task(source, layer, estimate),
        }
    }

    /// Cleans up. `counts` are those of the last scan.
    pub fn finish(self, has_failed: bool, counts: &Counts) -> Verdict {
        match self {
            Self::Folder(tree) => tree.finish(has_failed, counts),
        }
    }
}
