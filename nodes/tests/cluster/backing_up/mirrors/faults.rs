//! An update is killed, or meets a failing disk, at its file calls.

use std::fs::{self, File};

use super::{ATTIC, House, NAS};
use crate::support::{Seen, copy_all, files_below, noise, text, tree};

/// Runs of each kind of fault, spread over all calls.
const RUNS: u64 = 25;

#[test]
fn the_folder_is_one_whole_backup_after_every_fault_and_no_edit_is_lost() {
    let mut house = House::new(2);
    ["still/a", "changes/b", "goes/c"].iter().for_each(|name| house.write(NAS, name, name));
    house.add(&["--keep", "1"]);
    for round in 0..2 {
        house.write(NAS, "changes/image", noise(round, 100_000));
        house.back_up(NAS, ATTIC);
    }
    // The daemon learns of the next backup, and leaves the update to commands.
    let records = fs::read_dir(house.home(ATTIC).join("mirrors")).unwrap().next().unwrap().unwrap().path();
    let lock = File::open(records.join("files.lock")).unwrap();
    lock.lock().unwrap();
    house.write(NAS, "changes/b", "changed");
    house.write(NAS, "new/d", "new");
    fs::remove_dir_all(house.folder(NAS).join("goes")).unwrap();
    house.ok(NAS, &["backup"]);
    house.catch_up(ATTIC, NAS);
    house.0.kill(ATTIC);
    lock.unlock().unwrap();
    house.write(ATTIC, "changes/mine", "in no backup");
    let (old, new) = (tree(&house.folder(ATTIC)), tree(&house.folder(NAS)));
    let saved = [(house.path("attic"), house.path("saved-disk")), (records, house.path("saved-records"))];
    saved.iter().for_each(|(own, copy)| copy_all(own, copy));

    let update = |variable: &str, value: &str| {
        saved.iter().for_each(|(own, copy)| copy_all(copy, own));
        let first = house.command(ATTIC, &["mirror", "update"]).env(variable, value).output().unwrap();
        let (now, said) = (tree(&house.folder(ATTIC)), text(&first));
        // As in a restore, a time or mode that cannot be set is a warning.
        let is_new = |now: &[Seen]| match said.contains(": cannot set its ") {
            true => now.iter().map(|seen| (&seen.0, &seen.5)).eq(new.iter().map(|seen| (&seen.0, &seen.5))),
            false => now == new,
        };
        assert!(is_new(&now) || (now == old && !first.status.success()), "{value}: {said}");
        house.ok(ATTIC, &["mirror", "update"]);
        assert!(is_new(&tree(&house.folder(ATTIC))), "{value}: {said}");
        let mine: Vec<_> = files_below(&house.work(ATTIC)).into_iter().filter(|file| file.ends_with("mine")).collect();
        assert!(matches!(&mine[..], [one] if one.to_str().unwrap().contains("/aside-")), "{value}: {mine:?}");
        first.status.success()
    };
    let count = house.path("count");
    assert!(update("ZONEWARD_FAULT_COUNT", count.to_str().unwrap()));
    for point in ["before-exchange:1", "after-exchange:1", "after-sorting:1", "after-sorting:2"] {
        assert!(!update("ZONEWARD_POINT", &format!("mirror-{point}")), "{point} was not passed");
    }
    let calls: u64 = fs::read_to_string(count).unwrap().lines().last().unwrap().parse().unwrap();
    for (offset, fault) in [(1, "kill"), (2, "enospc")] {
        // Many calls may fail without harm, such as the reads of parity. So further rounds take the calls between.
        let mut hits = 0;
        let has_enough = (offset..=offset + calls / RUNS).any(|first| {
            let is_hit = |run: &u64| !update("ZONEWARD_FAULT", &format!("{}:{fault}", first + run * calls / RUNS));
            hits += (0..RUNS).filter(is_hit).count();
            hits > 5
        });
        assert!(has_enough, "{fault} hit only {hits} of {calls} calls");
    }
}
