//! Adds the database servers that run inside folder sources.

use zoneward_sectors::ids::SourceId;
use zoneward_sources::{ReadingDevice, found_databases};

use super::ChangedSource;
use crate::OpContext;
use crate::errors::Failure;

/// Makes a source of each server in these folders that this node can read.
pub fn add_found(cx: &OpContext, folders: &[SourceId]) -> Result<Vec<ChangedSource>, Failure> {
    let state = cx.state();
    let here = ReadingDevice { home: cx.home(), state: &state, node: cx.me() };
    let mut added = Vec::new();
    found_databases::add_each(here, folders, &cx.stop(), |source| -> Result<(), Failure> {
        for command in found_databases::commands(&source) {
            cx.propose(command)?;
        }
        added.push(ChangedSource::added(source));
        Ok(())
    })?;
    Ok(added)
}
