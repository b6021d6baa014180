//! Reads the description of a Compose project that each of its backups stores.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use zoneward_model::records::Source;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::paths::absolute;

use crate::kinds::shared::workload::ABOUT;
use crate::restore_request::StoredFiles;

/// The content of `about.json`, as far as a restore needs it. Release 0.3 stored no files, variables or services.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ProjectAbout {
    pub folder: Option<PathBuf>,
    /// The Compose files, in their order, and the files of `--env-file`.
    pub files: Vec<PathBuf>,
    pub variables: Vec<PathBuf>,
    /// The location of each stored file that was outside the folder.
    pub elsewhere: BTreeMap<String, PathBuf>,
    pub containers: BTreeMap<String, StoredContainer>,
    pub volumes: BTreeMap<String, StoredVolume>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct StoredContainer {
    pub service: Option<String>,
    pub running: bool,
    /// The host ports that were published for it.
    pub ports: Vec<u16>,
    /// The volume or the path at each of its mount points.
    pub mounts: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct StoredVolume {
    options: Option<BTreeMap<String, String>>,
}

impl ProjectAbout {
    pub fn stored(source: &Source, files: &dyn StoredFiles) -> Result<Self, ZoneError> {
        serde_json::from_slice(&files.content(&absolute(&source.path, ABOUT.as_bytes()))?)
            .map_err(|e| WorkloadError::Failed(t!("{ABOUT:t}: {e}")).of(&source.path))
    }

    /// The container and its mount point, if this volume is anonymous.
    pub fn anonymous_at(&self, volume: &str) -> Option<(&str, &str)> {
        let is_made_up = volume.len() == 64 && volume.bytes().all(|b| b.is_ascii_hexdigit());
        if !is_made_up {
            return None;
        }
        let mut mounts = self.containers.iter().flat_map(|(name, it)| it.mounts.iter().map(move |mount| (name, mount)));
        mounts.find(|(_, (_, mounted))| *mounted == volume).map(|(name, (at, _))| (name.as_str(), at.as_str()))
    }
}

impl StoredVolume {
    /// The folder that the volume stands for, if it is only a name for one.
    pub fn bound_to(&self) -> Option<&Path> {
        let options = self.options.as_ref()?;
        let is_bound = options.get("o")?.split(',').any(|option| option == "bind" || option == "rbind");
        if !is_bound {
            return None;
        }
        options.get("device").map(Path::new)
    }
}
