//! Which cached catalogs stay in a state directory, and which leave.

use zoneward_sectors::ids::LayerId;
use zoneward_zone::cache::{TrimEffort, trim};
use zoneward_zone::home::files;

use super::*;

/// Makes a full backup of the only source, and returns the local copy of its catalog.
fn full_backup(zone: &mut Zone) -> PathBuf {
    let request = BackupRequest {
        sources: zone.state().sources.keys().copied().collect(),
        kind: CheckpointKind::Full,
        dry_run: false,
        allow_empty: false,
        allow_older_home: false,
        threads: 1,
    };
    backup(zone, &request, &Arc::default(), &mut |_| {}).unwrap();
    zone.home.catalog_part(zone.state().newest().unwrap().tasks[0].layers[0], 0)
}

#[test]
fn only_old_parts_that_a_target_can_give_back_are_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let old = full_backup(&mut zone);
    let newest = full_backup(&mut zone);
    assert!(old.exists(), "it is within the budget");

    let home = zone.home.dir().to_owned();
    drop(zone);
    for name in ["one", "two"] {
        fs::rename(dir.path().join(name), dir.path().join(name).with_extension("away")).unwrap();
    }
    trim(&Zone::open(&home).unwrap(), TrimEffort::All);
    assert!(old.exists(), "its targets are away");

    for name in ["one", "two"] {
        fs::rename(dir.path().join(name).with_extension("away"), dir.path().join(name)).unwrap();
    }
    let mut zone = Zone::open(&home).unwrap();
    trim(&zone, TrimEffort::All);
    assert!(!old.exists() && newest.exists());

    let source = *zone.state().sources.keys().next().unwrap();
    zone.propose(Command::SetWriteOnly { source, write_only: true, older: false }).unwrap();
    let write_only = full_backup(&mut zone);
    full_backup(&mut zone);
    trim(&zone, TrimEffort::All);
    assert!(write_only.exists());
}

#[test]
fn a_backup_keeps_the_base_that_it_has_fetched() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let part = full_backup(&mut zone);
    fs::remove_dir_all(zone.home.catalogs()).unwrap();
    published(&mut zone, &mut |_| {});
    let fetched = fs::read(&part).unwrap();
    fs::write(&part, "damage").unwrap();
    published(&mut zone, &mut |_| {});
    assert_eq!(fs::read(&part).unwrap(), fetched);
}

#[test]
fn a_long_folder_is_not_listed_for_a_backup_and_offline_backups_keep_their_parts() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let unknown: Vec<_> = (0..1100).map(|_| zone.home.catalog_part(LayerId::random(), 0)).collect();
    for path in &unknown {
        fs::write(path, "").unwrap();
    }
    let side = files::OFFLINE_STATE.path(zone.home.dir());
    fs::write(&side, "").unwrap();
    trim(&zone, TrimEffort::Now);
    fs::remove_file(side).unwrap();
    full_backup(&mut zone);
    assert!(!trim(&zone, TrimEffort::IfDue));
    assert!(unknown.iter().all(|path| path.exists()));

    // Each prune ends with this.
    foreground::settle(&mut zone, 1, &Arc::default()).unwrap();
    assert!(!unknown.iter().any(|path| path.exists()));
}
