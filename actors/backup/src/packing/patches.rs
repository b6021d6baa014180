//! A large file that changes in a few blocks, such as a disk image, should cost only those blocks. So the state
//! directory caches the block hashes of such files, and a backup stores the changed blocks as *patches*.
//!
//! This file is the garbage collection of that cache.
//! Hashes that are deleted too early cost space in the next backup, but no data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use zoneward_model::planning::rotation::WholeBackupFinder;
use zoneward_sectors::dedup::blocks;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::scan::diff::may_have_hashes;
use zoneward_zone::Zone;
use zoneward_zone::home::{StateDir, files};

/// The sources that have block hashes in this state directory. A cache that cannot be read has none.
pub fn tracked(home: &StateDir) -> BTreeSet<SourceId> {
    let all = files::BLOCKS.path(home.dir());
    let has_hashes = |name: &std::path::PathBuf| match fsx::list(&all.join(name)) {
        Ok(files) => !files.is_empty(),
        Err(_) => false,
    };
    fsx::list(&all)
        .unwrap_or_default()
        .into_iter()
        .filter(has_hashes)
        .filter_map(|name| name.to_str()?.parse().ok())
        .collect()
}

/// The marks of a source's large files in the last complete backups on offline disks. After a swap, a backup builds on
/// those.
fn marks_for_absent(zone: &Zone, source: SourceId) -> Vec<u64> {
    let state = zone.state();
    let absent = zone.absent();
    let mut marks = Vec::new();
    for disk in state.targets.values().filter(|t| t.is_disk() && absent.contains(&t.id)) {
        let Some((_, task)) = WholeBackupFinder::target(state, disk.id).last(&state.complete(), source) else {
            continue;
        };
        let opener = zone.opener();
        // Without the catalog, the next backup to that disk stores whole chunks.
        let entries = zone.catalogs(&opener).entries(&task.layers).into_iter().flatten().map_while(Result::ok);
        marks.extend(entries.filter(may_have_hashes).map(|e| e.extents.mark()));
    }
    marks
}

/// Deletes the hashes of these sources, except those with the given marks and those that offline disks need. Also
/// deletes all hashes of removed sources.
pub(super) fn keep_only(zone: &Zone, mut marks: BTreeMap<SourceId, Vec<u64>>) -> io::Result<()> {
    let all = files::BLOCKS.path(zone.home.dir());
    let tracked = tracked(&zone.home);
    for (source, marks) in &mut marks {
        if tracked.contains(source) {
            marks.extend(marks_for_absent(zone, *source));
        }
    }
    for name in fsx::list(&all)? {
        let source = zone.state().sources.keys().find(|id| name.as_os_str() == id.to_string().as_str());
        let Some(source) = source else {
            std::fs::remove_dir_all(all.join(name))?;
            continue;
        };
        // A source that this run has not packed keeps all its hashes.
        if let Some(marks) = marks.get(source) {
            blocks::keep_only(&all.join(name), marks.iter().copied())?;
        }
    }
    Ok(())
}
