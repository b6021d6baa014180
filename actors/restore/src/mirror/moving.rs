//! A source that moves to its mirror's node may lose something: commands that are not allowed there, a kind of
//! snapshot, special rights, or subvolumes. This file gathers those facts before the move. It changes nothing.

use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sectors::restore::PrivilegeFilter;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::consent::allowed;
use zoneward_sources::preparation::own_kind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::StateDirError;
use zoneward_zone::home::mirrors::MirrorRecords;

use super::PathSample;

/// The top of each btrfs subvolume has this inode.
const SUBVOLUME_INODE: u64 = 256;

/// How far a node is prepared for its mirror to become live.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readiness {
    pub allows_commands: bool,
    /// Its file system makes the kind of snapshot that the source demands.
    pub has_snapshots: bool,
    pub starts: bool,
    pub as_stored: bool,
    /// `--auto` has left the takeover to the user, because the newest files are suspect.
    #[serde(default)]
    pub waits: bool,
}

impl Readiness {
    pub fn of(home: &Path, source: &Source, folder: &Path) -> Result<Self, StateDirError> {
        let records = MirrorRecords::of(home, source.id);
        let settings = records.settings()?;
        let allows_commands = allowed::first_not_allowed(home, source.id, &source.reading)?.is_none();
        let has_snapshots = match source.reading.snapshot {
            demanded @ (SnapshotKind::Btrfs | SnapshotKind::Zfs) => own_kind(folder) == Some(demanded),
            _ => true,
        };
        Ok(Self {
            allows_commands,
            has_snapshots,
            starts: settings.start.is_some(),
            as_stored: settings.as_stored,
            waits: source.mirrors.is_challenged && records.intent_log()?.waits_in_turn == Some(source.mirrors.turn),
        })
    }
}

/// The things in a source's newest backup that a mirror may not get.
#[derive(Debug, Default)]
pub struct MirrorExtras {
    /// Entries with special rights, and devices.
    pub with_rights: PathSample,
    /// These mean subvolumes only if the source is on btrfs.
    pub subvolumes: PathSample,
}

impl MirrorExtras {
    pub fn of(zone: &Zone, source: &Source) -> Result<Self, ZoneError> {
        let mut extras = Self::default();
        let mut filter = PrivilegeFilter::default();
        let opener = zone.opener();
        for entry in zone.catalogs(&opener).entries(&zone.state().base_chain(source.id, CheckpointKind::Incremental))? {
            let mut entry = entry?;
            let name = if entry.path.is_empty() { b".".to_vec() } else { entry.path.clone() };
            // SELinux gives each file a label, and the new node has its own.
            entry.xattrs.retain(|(name, _)| name != b"security.selinux");
            let before = (entry.meta.mode, entry.xattrs.len());
            if !filter.pass(b"", &mut entry) || before != (entry.meta.mode, entry.xattrs.len()) {
                extras.with_rights.add(&name);
            }
            if entry.meta.kind == EntryKind::Dir && entry.meta.ino == SUBVOLUME_INODE {
                extras.subvolumes.add(&name);
            }
        }
        Ok(extras)
    }
}

/// Whether a folder is the top of a btrfs subvolume. A fresh one has no inode in a catalog.
pub fn is_subvolume(folder: &Path) -> bool {
    is_on_btrfs(folder) && rustix::fs::stat(folder).is_ok_and(|found| found.st_ino == SUBVOLUME_INODE)
}

pub fn is_on_btrfs(folder: &Path) -> bool {
    own_kind(folder) == Some(SnapshotKind::Btrfs)
}
