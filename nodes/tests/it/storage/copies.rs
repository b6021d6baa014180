//! Copies on several targets: how many a source gets, and how a backup replaces lost ones.

use std::fs;

use crate::support::{Bench, file_of_copy, fill, largest_sector, noise, sector_files, settled, tree};

/// A zone with two targets, `target` and `second`.
fn two() -> Bench {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--target", "second", "--sector-min", "1MiB"]);
    b
}

/// Restores while one target is away, from the other alone.
fn restores_without(b: &Bench, away: &str, to: &str) {
    fs::rename(b.path(away), b.path("away")).unwrap();
    b.expect(0, &["restore", "latest", "--to", to]);
    fs::rename(b.path("away"), b.path(away)).unwrap();
}

#[test]
fn a_source_does_not_share_content_that_has_fewer_copies_than_it_needs() {
    let b = two();
    for dir in ["low", "high"] {
        fs::create_dir(b.path(dir)).unwrap();
        fs::write(b.path(dir).join("a"), noise(1, 1_000_000)).unwrap();
    }
    b.expect(0, &["backup", "low", "--priority", "-50"]);
    b.expect(0, &["backup", "high", "--priority", "50"]);
    for away in ["target", "second"] {
        fs::rename(b.path(away), b.path("away")).unwrap();
        let to = format!("without-{away}");
        b.expect(0, &["restore", "latest", b.path("high").to_str().unwrap(), "--to", &to]);
        fs::rename(b.path("away"), b.path(away)).unwrap();
        let back = b.path(&to).join(b.path("high").strip_prefix("/").unwrap());
        assert_eq!(tree(&back), tree(&b.path("high")));
    }
    // The other way round the same content need not be stored again.
    b.write("lowest/b", noise(1, 1_000_000));
    let said = b.expect(0, &["--json", "backup", "lowest", "--priority", "-50"]);
    let summary: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert_eq!(summary["sources"][0]["new_bytes"], 0, "{said}");
}

#[test]
fn a_source_that_asks_for_more_copies_gets_them_of_what_is_stored() {
    let b = two();
    b.write("src/a", noise(2, 1_000_000));
    b.expect(0, &["backup", "src", "--copies", "1"]);
    b.write("src/b", noise(3, 1_000_000));
    b.expect(0, &["backup"]);
    let few = |b: &Bench| {
        let content = b.sectors().into_iter().filter(|s| s["system"] == false);
        content.filter(|s| s["copies"].as_array().unwrap().len() < 2).count()
    };
    assert!(few(&b) > 0);
    b.expect(0, &["source", "set", "src", "--copies", "2"]);
    b.expect(0, &["backup"]);
    assert_eq!(few(&b), 0, "{:?}", b.sectors());
    restores_without(&b, "target", "one");
    restores_without(&b, "second", "two");
    for to in ["one", "two"] {
        assert_eq!(tree(&b.restored(to)), tree(&b.path("src")));
    }
}

#[test]
fn a_missing_copy_that_is_put_back_counts_again() {
    let b = Bench::with_zone();
    b.write("src/a", noise(4, 1_000_000));
    b.expect(0, &["backup", "src"]);
    let largest = largest_sector(&b.path("target"));
    fs::rename(&largest, b.path("taken")).unwrap();
    b.expect(5, &["check"]);
    fs::rename(b.path("taken"), &largest).unwrap();
    b.expect(0, &["check"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_lost_system_sector_fails_no_check_once_it_is_replaced() {
    let b = Bench::with_zone();
    b.write("src/a", noise(5, 1_000_000));
    let of_system = |b: &Bench| -> Vec<String> {
        let all = b.sectors();
        let systems = all.iter().filter(|s| s["system"] == true);
        systems
            .flat_map(|s| s["copies"].as_array().unwrap().clone())
            .map(|c| c["id"].as_str().unwrap().into())
            .collect()
    };
    b.expect(0, &["backup", "src"]);
    let first = of_system(&b);
    assert_eq!(first.len(), 1);
    let at = file_of_copy(&b.path("target"), &first[0]);
    fs::remove_file(at).unwrap();
    b.expect(5, &["check"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["check"]);
}

/// The sectors of a target that hold files, not system data.
fn data_sectors(target: &std::path::Path) -> Vec<std::path::PathBuf> {
    sector_files(target).into_iter().filter(|p| fs::metadata(p).unwrap().len() > 500_000).collect()
}

/// The copy that is read first is damaged, known to be so or not: the others serve, for further copies too.
#[ignore = "slow"]
#[test]
fn one_damaged_copy_holds_up_no_other() {
    for known in [false, true] {
        let b = Bench::new();
        b.expect(0, &["init", "--target", "target", "--target", "second", "--sector-min", "1MiB"]);
        b.write("src/a", noise(1, 600_000));
        b.expect(0, &["backup", "--copies", "2", "src"]);
        for target in ["target", "second"] {
            let sectors = data_sectors(&b.path(target));
            let [sector] = &sectors[..] else { panic!("{sectors:?}") };
            let mut bytes = fs::read(sector).unwrap();
            bytes[50_000] ^= 1;
            let whole = fs::read(sector).unwrap();
            fs::write(sector, &bytes).unwrap();
            if known {
                b.expect(5, &["check", "--read-data"]);
            }
            let name = format!("third-{target}");
            b.expect(0, &["target", "add", &name, "--name", &name]);
            b.expect(0, &["backup", "--copies", "3", "src"]);
            let out = format!("out-{target}");
            b.expect(0, &["restore", "latest", "--to", &out]);
            assert!(fs::read(b.restored(&out).join("a")).unwrap() == noise(1, 600_000));
            // Only one is damaged at a time.
            fs::write(sector, &whole).unwrap();
        }
    }
}

#[test]
fn the_next_backup_stores_content_again_when_its_last_copy_is_lost() {
    let b = Bench::with_zone();
    b.write("src/a", noise(1, 600_000));
    settled(&b.path("src/a"));
    b.expect(0, &["backup", "src"]);
    for sector in data_sectors(&b.path("target")) {
        fs::write(sector, b"").unwrap();
    }
    b.says(5, &["check"], "backs up again the files");
    // The source has it still: it is read again, and that is said.
    let said = b.says_all(0, &["backup"], &["no intact copy left", "stored again"]);
    assert!(said.contains("0 new, 0 changed, 0 deleted"), "the files themselves are as they were: {said}");
    b.says(5, &["check"], "the newest checkpoint is not affected");
    b.expect(0, &["restore", "latest", "--to", "out", "--verify"]);
    assert_eq!(tree(&b.path("src")), tree(&b.restored("out")));
    assert!(!b.expect(0, &["backup"]).contains("no intact copy"));
    b.expect(5, &["restore", "1", "--to", "then"]);
}

#[test]
fn check_ignores_a_lost_copy_once_it_is_replaced() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--target", "second", "--sector-min", "1MiB"]);
    b.write("src/a", noise(1, 600_000));
    b.expect(0, &["backup", "--copies", "2", "src"]);
    let sectors = data_sectors(&b.path("second"));
    fs::remove_file(&sectors[0]).unwrap();
    b.expect(5, &["check"]);
    b.expect(0, &["backup"]);
    assert_eq!(data_sectors(&b.path("second")).len(), 1);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["check", "--read-data-subset", "0.0001%"]);
}

#[test]
fn a_target_that_takes_nothing_gives_way_to_another() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--target", "second", "--sector-min", "1MiB"]);
    b.write("src/a", noise(1, 600_000));
    b.expect(0, &["backup", "src"]);
    // A file in the place of the folder: whoever runs this, nothing can be begun there.
    for (n, target) in ["target", "second"].into_iter().enumerate() {
        let zone = fs::read_dir(b.path(target).join("zones")).unwrap().next().unwrap().unwrap().path();
        let (incoming, aside) = (zone.join("incoming"), zone.join("aside"));
        if incoming.exists() {
            fs::rename(&incoming, &aside).unwrap();
        }
        fs::write(&incoming, b"").unwrap();
        b.write(&format!("src/{n}"), noise(n as u64 + 7, 600_000));
        let said = b.expect(3, &["backup"]);
        assert!(said.contains("still to be created") || said.contains("incoming"), "{said}");
        let o = b.run(&["cat", "latest", b.path(&format!("src/{n}")).to_str().unwrap()]);
        assert!(o.status.success() && o.stdout == noise(n as u64 + 7, 600_000));
        fs::remove_file(&incoming).unwrap();
        if aside.exists() {
            fs::rename(&aside, &incoming).unwrap();
        }
        b.expect(0, &["backup"]);
    }
}

#[test]
fn a_write_that_the_only_target_refuses_is_reported_as_its_error() {
    let b = Bench::with_zone();
    b.write("src/a", b"a");
    b.expect(0, &["backup", "src"]);
    let zone = fs::read_dir(b.path("target/zones")).unwrap().next().unwrap().unwrap().path();
    let _ = fs::remove_dir(zone.join("incoming"));
    fs::write(zone.join("incoming"), b"").unwrap();
    b.write("src/b", b"b");
    b.says(4, &["backup"], "ZW-1315");
}

#[test]
#[ignore = "slow"]
fn copies_lie_on_different_targets_and_stand_in_for_each_other() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init();
    b.expect(0, &["target", "add", "second"]);
    b.expect(0, &["backup", "--copies", "2", "src"]);
    b.expect(0, &["check", "--read-data"]);
    fs::remove_dir_all(b.path("target")).unwrap();
    b.expect(7, &["check", "--read-data"]);
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(tree(&b.restored("out")), tree(&b.path("src")));
    // The lost target is named, and the rest goes on.
    b.write("src/more", b"more");
    b.expect(3, &["backup"]);
    b.expect(0, &["restore", "latest", "--to", "out2"]);
    assert_eq!(tree(&b.restored("out2")), tree(&b.path("src")));
}
