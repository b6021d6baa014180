//! The restorer, as the kinds of sources that store folders use it.

use std::path::PathBuf;

use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::{Progress, RestoreReport};
use zoneward_sources::revival::StoredFiles;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::paths::is_within;

use super::history::{History, content};
use super::{Options, RestoreRequest, restore_checkpoint};

pub struct CheckpointFiles<'a> {
    pub zone: &'a Zone,
    pub checkpoint: CheckpointId,
    pub threads: usize,
}

impl StoredFiles for CheckpointFiles<'_> {
    fn holds(&self, name: &[u8]) -> Result<bool, ZoneError> {
        Ok(History::new(self.zone).item(self.checkpoint, name)?.is_some())
    }

    fn content(&self, name: &[u8]) -> Result<Vec<u8>, ZoneError> {
        let mut all = Vec::new();
        let file = History::new(self.zone).entry(self.checkpoint, name)?;
        for piece in file.into_iter().flat_map(|file| content(self.zone, file, 0)) {
            all.extend_from_slice(&piece?);
        }
        Ok(all)
    }

    fn restore(
        &self,
        name: &[u8],
        to: PathBuf,
        as_stored: bool,
        progress: &Progress,
    ) -> Result<RestoreReport, ZoneError> {
        let request = RestoreRequest {
            checkpoint: self.checkpoint,
            to: Some(to),
            base: Some(name),
            within: &[name.to_vec()],
            wanted: &|path, _| is_within(path, name),
            options: Options { as_stored, ..Options::default() },
            threads: self.threads,
        };
        let mut total = RestoreReport::default();
        restore_checkpoint(self.zone, &request, progress, &mut |report| total.add(report)).map(|()| total)
    }
}
