//! The interface that each kind of source implements, and the requests for cleaning up that a kind gets.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use crate::consent::admission::{AdmissionChecks, Admitted};
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kinds::shared::tool::WaitLimits;
use crate::ready::ReadySource;
use crate::survey::Survey;
use crate::{Pass, ReadingDevice};

pub(crate) trait SourceKind: AdmissionChecks + Sync {
    /// See [`crate::probe`].
    fn probe(&self, _: &Path, _: &Source, _: &WaitLimits) -> Result<Vec<Text>, WorkloadError> {
        Ok(Vec::new())
    }

    /// Makes the members ready to be read. Dropping `ReadySource` cleans up; after a crash, the next start does.
    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError>;

    fn nature(&self, source: &Source) -> ComparisonKind;

    /// The facts of a source in a checkpoint, for a node that does not remember them. The current ones come from its
    /// shape.
    fn stored_facts(
        &self,
        zone: &Zone,
        checkpoint: &Checkpoint,
        source: &Source,
    ) -> Result<Option<SourceFacts>, ZoneError>;

    /// Refuses a source whose location shows what no facts can, such as a disk that is not mounted.
    fn check_place(&self, zone: &Zone, source: &Source, scan: &Survey) -> Result<(), ZoneError>;

    /// See [`crate::clean_up`].
    fn clean_up(&self, cleaning: Cleaning<'_>) -> Vec<ZoneError>;

    /// See [`crate::release`] and [`crate::release_all`].
    fn release(&self, leaving: LeavingSources<'_>) -> Vec<ZoneError>;
}

/// How far a cleanup goes. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CleaningDepth {
    /// Services that were left stopped are resumed. This is cheap, and safe beside any backup.
    Stopped,
    /// Servers drop what they keep for sources that are gone. An unreachable one makes this slow.
    Servers,
    /// Guests are thawed, snapshots and test instances removed, and missed commands run. No other process may be
    /// backing up.
    Whole,
}

#[derive(Clone, Copy, Debug)]
pub struct Cleaning<'a> {
    pub home: &'a Path,
    /// `None` if the zone is not open.
    pub here: Option<ReadingDevice<'a>>,
    pub depth: CleaningDepth,
}

impl<'a> Cleaning<'a> {
    pub fn of(here: ReadingDevice<'a>, depth: CleaningDepth) -> Self {
        Self { home: here.home, here: Some(here), depth }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LeavingSources<'a> {
    /// A source was changed or removed. This is how it was, and the state is the new one.
    Source(ReadingDevice<'a>, &'a Source),
    /// The state directory is wiped. These were its workloads.
    Device(&'a Path, &'a [Admitted]),
}
