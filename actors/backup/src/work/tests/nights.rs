//! Many small backups in a row: merges of layers, and the chunk index.

use std::collections::BTreeMap;

use zoneward_sectors::ids::LayerId;

use super::*;
use crate::repack::outlook_without;

fn noise(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

/// A zone with one source of 200 files.
fn with_files(dir: &Path) -> Zone {
    let zone = zone(dir, 1);
    for n in 0..200 {
        // A backup syncs 64 new files that have content. On a busy machine, later layers would list any others again.
        let content = if n < 50 { n.to_string() } else { String::new() };
        fs::write(folder(dir, 0).join(n.to_string()), content).unwrap();
    }
    // The next backup would read fresh files again.
    std::thread::sleep(std::time::Duration::from_millis(50));
    zone
}

fn chain(zone: &Zone) -> Vec<LayerId> {
    zone.state().newest().unwrap().tasks[0].layers.clone()
}

/// Deletes one file, changes another and backs up. The catalog must then list exactly the folder's files.
fn night(zone: &mut Zone, folder: &Path, n: usize) {
    fs::remove_file(folder.join(n.to_string())).unwrap();
    fs::write(folder.join((100 + n % 7).to_string()), "x".repeat(n + 4)).unwrap();
    published(zone, &mut |_| {});
    let live = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let live = BTreeMap::from_iter(live.map(|e| (e.file_name().as_bytes().to_vec(), e.metadata().unwrap().len())));
    let stored = zone.catalogs(&zone.opener()).entries(&chain(zone)).unwrap().skip(1).map(Result::unwrap);
    assert_eq!(BTreeMap::from_iter(stored.map(|e| (e.path, e.meta.size))), live, "night {n}");
}

#[test]
#[ignore = "slow"]
fn the_first_layer_stays_and_its_deleted_files_still_count_as_dead() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = with_files(dir.path());
    let folder = folder(dir.path(), 0);
    fs::write(folder.join("1"), noise(2 << 20)).unwrap();
    published(&mut zone, &mut |_| {});
    let first = chain(&zone)[0];
    for n in 1..=17 {
        night(&mut zone, &folder, n);
    }
    assert_eq!(chain(&zone).len(), 4);
    assert_eq!(chain(&zone)[0], first);
    let merged = &zone.state().layers[&chain(&zone)[1]];
    assert_eq!(merged.parts[0].entries, 1 + 15 + 7, "the root, the deleted files and the changed ones");

    // Backups before and after the merge stay, so their chains fork at the first layer.
    let oldest = zone.state().history().next().unwrap().id;
    assert!(
        outlook_without(&zone, &crate::retention::Selection { checkpoints: vec![oldest], versions: Vec::new() }, 0)
            .unwrap()
            .freed()
            > 1 << 20
    );
}

#[test]
#[ignore = "slow"]
fn a_whole_catalog_lets_go_of_large_deleted_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = with_files(dir.path());
    let folder = folder(dir.path(), 0);
    fs::write(folder.join("film"), noise(2 << 20)).unwrap();
    // Only the film has content in the first sector.
    for name in (0..200).map(|n| n.to_string()).chain(["file".into()]) {
        fs::write(folder.join(name), "").unwrap();
    }
    published(&mut zone, &mut |_| {});
    fs::remove_file(folder.join("film")).unwrap();
    for n in 1..=16 {
        night(&mut zone, &folder, n);
    }
    assert_eq!(chain(&zone).len(), 1);
}

#[test]
fn a_lost_index_learns_all_own_sources_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 2);
    fs::write(folder(dir.path(), 0).join("film"), noise(100_000)).unwrap();
    published(&mut zone, &mut |_| {});
    fs::remove_dir_all(zone.home.index()).unwrap();
    fs::rename(folder(dir.path(), 0).join("film"), folder(dir.path(), 1).join("film")).unwrap();
    assert!(published(&mut zone, &mut |_| {}).sources.iter().all(|r| r.packed.new_bytes == 0));
}
