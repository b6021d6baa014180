//! The description of a disk, which is stored as `about.json` beside its image.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::partitions::PartitionLayout;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskAbout {
    pub time: String,
    pub from: PathBuf,
    pub size: u64,
    pub sector_size: Option<u32>,
    #[serde(flatten)]
    pub layout: PartitionLayout,
}
