//! Keeps a restore in place from writing to the system's disk because a source's own disk is not mounted.
//!
//! An unmounted disk leaves an empty folder or nothing. Files written there fill the system's disk, and the next mount
//! hides them. So the file systems that the last backup recorded are compared with those that are there now. A
//! replacement disk must pass, and so must a new machine.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::{InnerMount, Source, SourceMounts};
use zoneward_sectors::ids::SourceId;
use zoneward_sources::files_of;
use zoneward_sources::kinds::folder::located;
use zoneward_sources::kinds::folder::mounts::{away, in_words, is_blind, is_same_disk, memory_at, mounts_of_path};
use zoneward_zone::Zone;
use zoneward_zone::home::real;
use zoneward_zone::mounts::mounts;

/// The root, and the mount points for temporary files. A file system at one of these is no replacement disk.
const SYSTEMS: [&str; 4] = ["/", "/run", "/dev/shm", "/tmp"];

/// A disk that held a source, or a part of it, and is not there.
#[derive(Debug)]
pub(crate) struct MissingDisk {
    pub at: PathBuf,
    /// The path in the source that was on this disk; empty for the whole source.
    pub inside: Vec<u8>,
    pub was: Text,
    pub now: Text,
}

/// Whether every process can learn the identity of such a file system. Some kinds need a list of disks, which services
/// may not see.
fn is_always_known(identity: &str) -> bool {
    let (kind, id) = identity.split_once(' ').unwrap_or((identity, ""));
    matches!(kind, "ext2" | "ext3" | "ext4" | "btrfs") || !id.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-')
}

/// Whether the file system that is `now` at a source's location differs from the one its backup read.
fn is_other(was: &SourceMounts, now: &SourceMounts, place_exists: bool) -> bool {
    if let Some(same) = is_same_disk(was, now) {
        return !same;
    }
    match (was.identity(), now.identity()) {
        _ if is_blind(was) => false,
        // An unplugged USB drive's folder disappears with it.
        (Some(_), None) if !place_exists => true,
        (Some(known), None) if is_always_known(known) => true,
        // Older releases recorded no identity for a file system in memory.
        (None, Some(known)) if is_always_known(known) && memory_at(now).is_none() => true,
        // Without identities, only a mount point that has gone shows a change.
        _ => {
            let is_still_mount_point = place_exists && now.is_mount_point();
            was.is_mount_point() && !is_still_mount_point
        }
    }
}

/// Whether the source was on an in-memory file system, and nothing is mounted at that mount point now.
fn is_memory_unmounted(was: &SourceMounts) -> bool {
    let Some(at) = memory_at(was) else { return false };
    let Ok(all) = mounts() else { return false };
    all.iter().all(|mount| mount.point != at)
}

/// Whether `folder`, which is on the file system `now`, shares its disk with the system or the zone's state directory.
fn is_on_system_disk(folder: &Path, now: &SourceMounts, home: &Path) -> bool {
    let device = |path: &Path| std::fs::metadata(path).ok().map(|meta| meta.dev());
    for system in SYSTEMS.map(Path::new).into_iter().chain([home]) {
        if device(system) == device(folder) {
            return true;
        }
        // One disk may show several devices: subvolumes of a btrfs do.
        if let Ok(of_system) = mounts_of_path(system, true)
            && is_same_disk(&of_system, now) == Some(true)
        {
            return true;
        }
    }
    false
}

/// Whether the source shared a disk with the zone's state directory. Then both have moved to the new disk together.
fn has_moved_with_home(zone: &Zone, source: SourceId, was: &SourceMounts, home: &Path) -> bool {
    let state = zone.state();
    let holds_home = |other: &Source| located(state, zone.node(), other).is_ok_and(|at| home.starts_with(real(&at)));
    for other in state.sources.values() {
        if !holds_home(other) {
            continue;
        }
        if other.id == source {
            return true;
        }
        if let Some(of_other) = other.grounds.get(&zone.node())
            && is_same_disk(of_other, was) == Some(true)
        {
            return true;
        }
    }
    false
}

fn has_entries(folder: &Path) -> bool {
    std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}

/// Disks that held a source at its last backup here and are not there now. `place` is the source's destination.
pub(crate) fn missing(zone: &Zone, source: SourceId, place: &Path) -> Vec<MissingDisk> {
    let state = zone.state();
    let home = real(zone.home.dir());
    let Some(record) = state.source_ever(source) else { return Vec::new() };
    // A new machine has no record, and nothing to compare.
    let Some(was) = record.grounds.get(&zone.node()) else { return Vec::new() };
    // A missing path is created on the file system of its nearest ancestor.
    let Some(nearest) = place.ancestors().find(|p| p.exists()) else { return Vec::new() };
    let Ok(now) = mounts_of_path(nearest, false) else { return Vec::new() };
    let place_exists = nearest == place;

    if is_other(was, &now, place_exists) {
        let is_no_replacement = is_memory_unmounted(was) || is_on_system_disk(nearest, &now, &home);
        if is_no_replacement && !has_moved_with_home(zone, source, was, &home) {
            let (was, now) = in_words(was, &now);
            return vec![MissingDisk { at: place.to_owned(), inside: Vec::new(), was, now }];
        }
    }

    // The disk may be there without the subvolume that was mounted here.
    let root_only = was.keeping(|_| false);
    if place_exists
        && is_same_disk(&root_only, &now) == Some(true)
        && let Some((at, was, now)) = away(place, &root_only, &now, files_of(state, source))
    {
        return vec![MissingDisk { at, inside: Vec::new(), was, now }];
    }

    let mut unmounted = Vec::new();
    for InnerMount { path: folder, is_persistent } in &was.below {
        let at = place.join(folder);
        // If the folder has content, somebody has put it there.
        if (place_exists && now.is_mounted(folder)) || has_entries(&at) {
            continue;
        }
        // A temporary mount whose mount point is gone too does not count as missing.
        if *is_persistent || at.is_dir() {
            unmounted.push(MissingDisk {
                at,
                inside: folder.as_bytes().to_vec(),
                was: t!("a mounted file system"),
                now: "none".into(),
            });
        }
    }
    unmounted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_disk_is_told_by_its_identity_or_by_its_edge() {
        let (ext, other) = ("a plain directory (ext4 a8416ee729cedba3)", "a plain directory (ext4 00000105cdef0123)");
        let (xfs, mounted) = ("a plain directory (xfs 0b1c-22)", "a mounted file system");
        let cases = [
            (ext, other, true, true),
            (ext, ext, true, false),
            // Its disk is one that nothing tells from others, such as one in memory; the system's is known.
            ("a plain directory", ext, false, true),
            (ext, "a plain directory", true, true),
            ("a plain directory", "a plain directory", true, false),
            ("a plain directory (vfat 1A2B-3C4D)", "a plain directory", false, true),
            // Seen by a service, and by a person.
            (xfs, "a plain directory", true, false),
            ("a plain directory", xfs, true, false),
            // A mount point without its mount, one that has gone too, and a new disk there.
            (mounted, "a plain directory", true, true),
            (mounted, mounted, false, true),
            (mounted, mounted, true, false),
            ("a plain directory (nfs4 box:/photos)", ext, true, true),
            // In memory: the mount above it is gone, on a disk that has no identity too; and as older releases knew it.
            ("a plain directory (tmpfs at /dev/shm/disk)", "a plain directory (tmpfs at /dev/shm)", true, true),
            ("a plain directory (tmpfs at /w/disk)", "a plain directory", true, true),
            ("a plain directory", "a plain directory (tmpfs at /dev/shm)", true, false),
        ];
        for (was, now, there, want) in cases {
            let ground = |mount: &str| serde_json::from_value(serde_json::json!({"mount": mount})).unwrap();
            assert_eq!(is_other(&ground(was), &ground(now), there), want, "{was} → {now}, {there}");
        }
    }
}
