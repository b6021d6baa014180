//! Warnings about a folder that is to become a target. It may pass every test, and yet be on the wrong disk.

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_targets::Url;
use zoneward_zone::home::real;
use zoneward_zone::locations::on_disk_of;

use crate::Reporter;
use crate::text::units::shown;

/// One thing that was found, with the path that it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FolderWarning {
    /// This folder above it is missing too.
    NoParent(String),
    InSource(String),
    DiskOfSource(String),
    DiskOfHome,
    /// Only the folder itself is missing.
    Missing,
}

impl FolderWarning {
    /// Whether a person has to confirm it.
    pub fn is_grave(&self) -> bool {
        *self != Self::Missing
    }

    pub fn text(&self) -> Text {
        match self {
            Self::NoParent(parent) => t!("neither the folder nor its parent {parent} exists: both will be created"),
            Self::InSource(source) => {
                t!("the folder is inside the source {source}: one failure would destroy both")
            }
            Self::DiskOfSource(source) => {
                t!("the folder is on the same disk as the source {source}: one failure would destroy both")
            }
            Self::DiskOfHome => t!("the folder is on the same disk as Zoneward's state directory"),
            Self::Missing => t!("the folder does not exist, and will be created"),
        }
    }
}

/// The warnings about a folder's own location. This may wait for its disk.
pub fn of_place(folder: &Path) -> Vec<FolderWarning> {
    let folder = real(folder);
    let missing = folder.ancestors().take_while(|above| !above.join(".").exists()).last();
    let warning =
        |first: &Path| if first == folder { FolderWarning::Missing } else { FolderWarning::NoParent(shown(first)) };
    missing.map(warning).into_iter().collect()
}

/// All warnings about a folder of the node `me`, the worst first.
pub fn doubts(folder: &Path, home: &Path, state: &State, me: NodeId) -> Vec<FolderWarning> {
    let mut all = of_place(folder);
    let folder = real(folder);
    let sources: Vec<PathBuf> = state.sources.values().filter_map(|s| state.folder_read_by(me, s)).collect();
    let there = folder.ancestors().find(|above| above.exists()).unwrap_or(&folder);
    let near = on_disk_of(there, &sources);
    // Only a source on the folder's own disk is touched: another may be a share that does not answer.
    all.extend(match near.iter().find(|source| folder.starts_with(real(source))) {
        Some(source) => Some(FolderWarning::InSource(shown(source))),
        None if near.is_empty() => on_disk_of(there, &[real(home)]).first().map(|_| FolderWarning::DiskOfHome),
        None => near.first().map(|source| FolderWarning::DiskOfSource(shown(source))),
    });
    all.sort_by_key(|doubt| !doubt.is_grave());
    all
}

/// Reports the serious warnings about a folder that is about to become a target.
pub fn warn_of_doubts(reporter: &dyn Reporter, url: &Url, doubts: &[FolderWarning]) {
    for doubt in doubts.iter().filter(|doubt| doubt.is_grave()) {
        reporter.warn(&t!("target {url}: {}", doubt.text()));
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::SourceId;

    use super::*;
    use crate::health::issues::fixtures::{node, source};

    #[test]
    fn missing_folders_and_shared_disks_are_found_and_nothing_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| real(dir.path()).join(name);
        ["home", "photos", "usb"].iter().for_each(|name| std::fs::create_dir(at(name)).unwrap());
        let mut state = State::default();
        let found = |name, state: &State| doubts(&at(name), &at("home"), state, node(2));
        assert_eq!(found("usb", &state), [FolderWarning::DiskOfHome]);
        assert_eq!(found("usb/backup", &state), [FolderWarning::DiskOfHome, FolderWarning::Missing]);
        assert_eq!(found("ubs/a/b", &state), [FolderWarning::NoParent(shown(&at("ubs"))), FolderWarning::DiskOfHome]);
        assert_eq!(doubts(&at("usb"), Path::new("/proc"), &state, node(2)), []);

        let photos = shown(&at("photos"));
        state.sources.insert(SourceId([2; 16]), source(2, &photos));
        assert_eq!(found("usb", &state), [FolderWarning::DiskOfSource(photos.clone())]);
        assert_eq!(found("photos/backup", &state), [FolderWarning::InSource(photos), FolderWarning::Missing]);
        assert!(!at("ubs").exists() && !at("usb/backup").exists());
    }
}
