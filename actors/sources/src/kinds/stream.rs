//! The kind of source that is one file: the output of a command, or standard input.

pub mod input;

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use crate::Pass;
use crate::consent::admission::AdmissionChecks;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, LeavingSources, SourceKind};
use crate::kinds::shapes::dump::{CheckedStream, Dump, DumpMember};
use crate::kinds::shared::tool::{Tool, WaitLimits};
use crate::kinds::shared::workload::{ContentStream, strict_shell};
use crate::preparation::begin_workload;
use crate::ready::ReadySource;
use crate::survey::Survey;

pub(crate) struct Stream;

impl AdmissionChecks for Stream {}

impl SourceKind for Stream {
    fn probe(&self, _: &Path, source: &Source, timeouts: &WaitLimits) -> Result<Vec<Text>, WorkloadError> {
        if let Some(text) = &source.reading.command {
            Tool::start_personal("--command", strict_shell().args(["-n", "-c", text]), timeouts)?.text()?;
        }
        Ok(Vec::new())
    }

    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let prepared = begin_workload(pass, source)?;
        let home = pass.zone.home.dir().to_owned();
        let timeouts = WaitLimits::of(source, pass.stop);
        let id = source.id;
        let command = source.reading.command.clone();
        let allow_empty = pass.allow_empty;
        let file = DumpMember::file("", move || {
            let content: ContentStream = match command {
                Some(text) => {
                    Box::new(Tool::start_personal("--command", strict_shell().args(["-c", &text]), &timeouts)?)
                }
                None => Box::new(input::take(&home, id, timeouts)?),
            };
            Ok(CheckedStream::new(content, move |tail: &[u8]| match tail.is_empty() && !allow_empty {
                true => Err(WorkloadError::Empty("the stream is empty")),
                false => Ok(()),
            }))
        });
        Ok(Box::new(Dump::new(pass, source, prepared, vec![file])))
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Dump
    }

    /// A stream has only its bytes.
    fn stored_facts(&self, _: &Zone, _: &Checkpoint, _: &Source) -> Result<Option<SourceFacts>, ZoneError> {
        Ok(None)
    }

    fn check_place(&self, _: &Zone, _: &Source, _: &Survey) -> Result<(), ZoneError> {
        Ok(())
    }

    fn clean_up(&self, _: Cleaning<'_>) -> Vec<ZoneError> {
        Vec::new()
    }

    fn release(&self, _: LeavingSources<'_>) -> Vec<ZoneError> {
        Vec::new()
    }
}
