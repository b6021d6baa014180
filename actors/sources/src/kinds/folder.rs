//! The kind of source that is a folder or a file, named by its path or by a dfs name.

pub mod exclude_rules;
pub mod mounts;
pub mod pattern_check;
mod pattern_sizes;
pub mod permitted;
mod sanity_check;
pub mod scan;
pub mod tree;
mod unknown_paths;
pub mod watch;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

pub use self::sanity_check::require_present;
use self::tree::FolderTree;
use crate::consent::admission::AdmissionChecks;
use crate::facts::{ComparisonKind, SourceFacts};
use crate::kind::{Cleaning, CleaningDepth, LeavingSources, SourceKind};
use crate::lookup::place_of;
use crate::preparation::snapshot;
use crate::ready::ReadySource;
use crate::survey::Survey;
use crate::{Pass, ReadingDevice, link, source_path};

pub(crate) struct Folder;

impl AdmissionChecks for Folder {
    fn check_allowed(&self, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
        permitted::require(here, source)
    }

    /// A missing path passes, because the command before the source may make it.
    fn check(&self, here: ReadingDevice<'_>, source: &Source) -> Result<(), ZoneError> {
        let place = located(here.state, here.node, source)?;
        refuse_mirror(here, source, &place)?;
        exclude_rules::refuse_own(here.home, source, &place)
    }
}

impl SourceKind for Folder {
    fn prepare(&self, pass: Pass<'_>, source: &Source) -> Result<ReadySource, ZoneError> {
        let here = ReadingDevice::of(pass.zone);
        // A link may lead elsewhere since the source was admitted.
        permitted::require(here, source)?;
        FolderTree::open(pass, source, located(here.state, here.node, source)?)
            .map(|tree| Box::new(tree) as ReadySource)
    }

    fn nature(&self, _: &Source) -> ComparisonKind {
        ComparisonKind::Files
    }

    fn stored_facts(&self, _: &Zone, _: &Checkpoint, _: &Source) -> Result<Option<SourceFacts>, ZoneError> {
        Ok(None)
    }

    fn check_place(&self, zone: &Zone, source: &Source, scan: &Survey) -> Result<(), ZoneError> {
        sanity_check::check(zone, source, scan)
    }

    fn clean_up(&self, cleaning: Cleaning<'_>) -> Vec<ZoneError> {
        // These records also have the snapshots of disks, the frozen guests and the commands of all kinds.
        let failed = if cleaning.depth == CleaningDepth::Whole { snapshot::sweep(cleaning.home) } else { Vec::new() };
        failed
            .into_iter()
            .map(|why| WorkloadError::Failed(why).of(cleaning.home.as_os_str().as_encoded_bytes()))
            .collect()
    }

    fn release(&self, _: LeavingSources<'_>) -> Vec<ZoneError> {
        Vec::new()
    }
}

/// Refuses a source in or around a mirror of this node. One around a folder that is apart continues as before.
fn refuse_mirror(here: ReadingDevice<'_>, source: &Source, place: &Path) -> Result<(), ZoneError> {
    let others = here.state.sources.values().filter(|s| !s.is_live_on(here.node));
    for folder in others.filter_map(|s| s.mirrors.folders.get(&here.node)) {
        let mirror = PathBuf::from(OsString::from_vec(folder.path.clone()));
        if place.starts_with(&mirror) || (!folder.is_apart && mirror.starts_with(place)) {
            return Err(ZoneError::InMirror { path: source_path(source), mirror });
        }
    }
    Ok(())
}

/// Why a source at this path would be stored as a name without content.
pub fn not_storable(place: &Path) -> Option<&'static str> {
    let kind = place.metadata().ok()?.file_type();
    if kind.is_block_device() {
        return Some(
            "it is a disk, not a file or folder: mount it and specify its folder, or add the entire disk with \
             zoneward source add disk://NAME --from DEVICE",
        );
    }
    (!kind.is_dir() && !kind.is_file()).then_some(
        "it is a device, pipe or socket, and only files and folders can be backed up: write its content to a file",
    )
}

/// The current path of a source on a node: all links are followed, its own too.
pub fn located(state: &State, node: NodeId, source: &Source) -> Result<PathBuf, ZoneError> {
    Ok(link::follow(&place_of(state, node, source)?)?.path)
}
