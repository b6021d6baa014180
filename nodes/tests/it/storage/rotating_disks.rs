//! Every target stands alone: disks that are used in turns, a disk that went back, and a source whose only copy is
//! lost.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{
    Bench, Disk, Running, copy_all, daemon, files_below, freeze, largest_sector, noise, pointer, sector_files, settled,
    target_server, text, tree, until,
};

const MIB: usize = 1 << 20;

/// A zone with these targets, each named as its folder. They keep the key file, so that each is enough after a
/// disaster.
fn zone(targets: &[&str]) -> Bench {
    let b = Bench::new();
    b.expect(0, &["init", "--target", targets[0], "--sector-min", "1MiB", "--passphrase-on-targets"]);
    b.expect(0, &["target", "set", "first", "--name", targets[0]]);
    targets[1..].iter().for_each(|name| drop(b.expect(0, &["target", "add", name, "--name", name])));
    b
}

fn unplug(b: &Bench, disk: &str) {
    fs::rename(b.path(disk), b.path(&format!("{disk}.away"))).unwrap();
}

fn plug_in(b: &Bench, disk: &str) {
    fs::rename(b.path(&format!("{disk}.away")), b.path(disk)).unwrap();
}

fn swap(b: &Bench, out: &str, back: &str) {
    unplug(b, out);
    plug_in(b, back);
}

fn write(b: &Bench, name: &str, content: &[u8]) {
    b.write(name, content);
    settled(&b.path(name));
}

fn stored(disk: &Path) -> usize {
    sector_files(disk).iter().map(|file| fs::metadata(file).unwrap().len() as usize).sum()
}

fn target(b: &Bench, name: &str) -> Value {
    b.json(&["target", "ls"])["targets"].as_array().unwrap().iter().find(|t| t["name"] == name).unwrap().clone()
}

/// Recovers into an empty state directory from one disk. Returns the exit code, and all that was printed.
fn recover(b: &Bench, disk: &str, to: &str) -> (Option<i32>, String) {
    let home = format!("{to}.home");
    let done = b.run(&["--home", &home, "recover", "--target", disk, "--only-this-target", "--to", to]);
    (done.status.code(), text(&done))
}

/// The disk must bring the source back as it is now, while these others are away.
#[track_caller]
fn restores_alone(b: &Bench, disk: &str, others: &[&str], to: &str) {
    others.iter().for_each(|other| unplug(b, other));
    let (code, said) = recover(b, disk, to);
    assert!(code == Some(0) && tree(&b.restored(to)) == tree(&b.path("src")), "{to}: {code:?} {said}");
    others.iter().for_each(|other| plug_in(b, other));
}

#[ignore = "slow"]
#[test]
fn ten_weeks_of_two_disks_with_rules_and_prune() {
    let b = zone(&["a", "b"]);
    let mut image = noise(100, 12 * MIB);
    write(&b, "src/disk.img", &image);
    let mut dump = noise(200, MIB / 8);
    write(&b, "dump", &dump);
    b.expect(0, &["source", "add", "stream://dump", "--command", &format!("cat {}", b.arg("dump"))]);
    b.expect(0, &["source", "add", "src"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["retention", "set", "--keep-last", "1"]);
    ["a", "b"].iter().for_each(|disk| drop(b.expect(0, &["target", "set", disk, "--swap-every", "7d"])));
    unplug(&b, "a");
    for week in 1..=10u8 {
        let (here, away) = if week % 2 == 1 { ("a", "b") } else { ("b", "a") };
        swap(&b, away, here);
        write(&b, &format!("src/week-{week}"), &noise(week.into(), MIB / 2));
        if week > 3 {
            fs::remove_file(b.path(&format!("src/week-{}", week - 3))).unwrap();
        }
        // One block of each chunk changes.
        image.chunks_mut(MIB / 2).for_each(|part| part[usize::from(week) << 15] ^= 1);
        write(&b, "src/disk.img", &image);
        dump.extend(noise(200 + u64::from(week), 1000));
        write(&b, "dump", &dump);
        let before = stored(&b.path(here));
        b.expect(0, &["backup"]);
        assert!(stored(&b.path(here)) < before + 2 * MIB, "week {week} stored more than patches of the image");
        b.expect(0, &["forget", "--keep-last", "1", "--now", "--apply", "--owner"]);
        b.expect(0, &["prune", "--max-waste", "0", "--apply", "--owner"]);
        let (recovered, rescued) = (format!("fire-{week}"), format!("rescue-{week}"));
        let has_dump = |to: &str| fs::read(b.path(to).join("stream:/dump")).unwrap() == dump;
        restores_alone(&b, here, &[], &recovered);
        assert!(has_dump(&recovered), "{recovered}");
        if b.rescue(here, &rescued) {
            assert!(tree(&b.restored(&rescued)) == tree(&b.path("src")) && has_dump(&rescued), "{rescued}");
        }
        let block_hashes = files_below(&b.path("zone/blocks")).into_iter().filter(|file| file.extension().is_none());
        assert!(block_hashes.count() <= 2, "block hashes are kept that no disk needs");

        let status = b.expect(0, &["status"]);
        let line =
            |disk: &str| status.lines().find(|l| l.contains(&format!("checkpoint on target {disk}: "))).expect(&status);
        assert!(line(away).ends_with("the target is offline") && !line(here).contains("offline"), "{status}");
        let issues = b.status()["troubles"].to_string();
        assert!(!issues.contains("target-") && !issues.contains("copies-missing"), "{status}");
    }
    assert!(stored(&b.path("b")) < 36 * MIB, "the disk keeps what was forgotten: {}", stored(&b.path("b")));
}

#[ignore = "slow"]
#[test]
fn a_prune_merges_the_small_sectors_of_one_disk_and_leaves_the_other_whole() {
    let b = zone(&["a", "b"]);
    ["a", "b"].iter().for_each(|disk| drop(b.expect(0, &["target", "set", disk, "--swap-every", "7d"])));
    let day = |n: u64| {
        write(&b, &format!("src/day-{n}"), &noise(n, 20_000));
        b.expect(0, &["backup", "src"]);
    };
    day(0);
    unplug(&b, "b");
    day(1);
    swap(&b, "a", "b");
    (2..20).for_each(day);
    let before = b.data_sectors().len();
    b.says(0, &["prune"], "only merged");
    b.expect(0, &["prune", "--apply", "--owner"]);
    assert!(b.data_sectors().len() < before - 15, "{before} sectors became {}", b.data_sectors().len());
    restores_alone(&b, "b", &[], "fire-b");
    swap(&b, "b", "a");
    b.says(0, &["status"], "checkpoint on target a: 2, from");
    day(20);
    restores_alone(&b, "a", &[], "fire-a");
    assert!(!b.rescue("a", "rescued") || tree(&b.restored("rescued")) == tree(&b.path("src")));
}

#[ignore = "slow"]
#[test]
fn without_a_setting_each_disk_restores_alone_and_stores_each_change_once() {
    for copies in ["1", "2"] {
        let b = zone(&["a", "b"]);
        unplug(&b, "b");
        write(&b, "src/first", &noise(100, 4 * MIB));
        b.expect(3, &["backup", "src", "--copies", copies]);
        for (week, (here, away)) in [("b", "a"), ("a", "b"), ("b", "a")].into_iter().enumerate() {
            swap(&b, away, here);
            write(&b, &format!("src/week-{week}"), &noise(week as u64, MIB));
            b.says(3, &["backup"], &format!("zoneward target set {away} --swap-every 7d"));
            restores_alone(&b, here, &[], &format!("fire-{week}"));
            assert!(stored(&b.path(here)) < (week + 6) * MIB, "{}", stored(&b.path(here)));
        }
        b.says(0, &["forget", "--keep-last", "1"], "last on a target");
    }
}

#[ignore = "slow"]
#[test]
fn disks_in_turns_beside_one_that_stays_get_the_rest_from_it() {
    [&[][..], &["a"], &["a", "b"]].into_iter().for_each(beside_one_that_stays);
}

fn beside_one_that_stays(marked: &[&str]) {
    let b = zone(&["nas", "a", "b"]);
    marked.iter().for_each(|disk| drop(b.expect(0, &["target", "set", disk, "--swap-every", "7d"])));
    let code = |away| if marked.contains(&away) { 0 } else { 3 };
    unplug(&b, "b");
    write(&b, "src/first", &noise(100, MIB));
    b.expect(code("b"), &["backup", "src"]);
    for (week, (here, away)) in [("b", "a"), ("a", "b")].into_iter().enumerate() {
        swap(&b, away, here);
        write(&b, &format!("src/week-{week}"), &noise(week as u64, MIB));
        b.expect(code(away), &["backup"]);
        restores_alone(&b, here, &["nas"], &format!("fire-{week}"));
    }
}

#[ignore = "slow"]
#[test]
fn a_daemon_follows_the_swaps_and_leaves_each_disk_free_to_unmount() {
    let b = Bench::new();
    ["a", "b", "a.away", "b.away"].iter().for_each(|dir| fs::create_dir(b.path(dir)).unwrap());
    let plug = |disk: &str| Disk::bind(&b.path(&format!("{disk}.away")), &b.path(disk));
    let (Some(first), Some(second)) = (plug("a"), plug("b")) else { return };
    b.expect(0, &["init", "--target", "a/z", "--sector-min", "1MiB", "--passphrase-on-targets"]);
    b.expect(0, &["target", "set", "first", "--name", "a", "--swap-every", "7d"]);
    b.expect(0, &["target", "add", "b/z", "--name", "b"]);
    b.expect(0, &["target", "set", "b", "--swap-every", "7d"]);
    b.expect(0, &["source", "add", "src"]);
    let _daemon = daemon(&b);
    let mut mounts = vec![first, second];
    for (week, (here, away)) in [("a", "b"), ("b", "a"), ("a", "b")].into_iter().enumerate() {
        until("the disk to be free", || {
            std::process::Command::new("umount").arg(b.path(away)).output().unwrap().status.success().then_some(())
        });
        mounts.extend((week > 0).then(|| plug(here).unwrap()));
        let id = target(&b, away)["id"].as_str().unwrap().to_owned();
        until("the daemon to notice the swap", || {
            let reports = b.status()["daemon"]["reports"].take();
            let absent = reports.as_object()?.values().next()?["away"].as_object()?.clone();
            (absent.len() == 1 && absent.contains_key(&id)).then_some(())
        });
        write(&b, &format!("src/week-{week}"), &noise(week as u64, MIB));
        b.expect(0, &["backup"]);
        restores_alone(&b, &format!("{here}/z"), &[], &format!("fire-{week}"));
    }
}

#[test]
fn a_disk_without_space_for_all_takes_the_changes_and_says_so() {
    let b = Bench::new();
    fs::create_dir(b.path("small")).unwrap();
    let Some(_disk) = Disk::small(&b.path("small"), "8m") else { return };
    b.init();
    write(&b, "src/large", &noise(1, 12 * MIB));
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["target", "add", "small/z", "--name", "small"]);
    b.expect(0, &["target", "set", "first", "--swap-every", "7d"]);
    unplug(&b, "target");
    write(&b, "src/letter", b"new");
    b.says_all(3, &["backup"], &["not enough space here", "stored only on target first"]);
    assert_eq!(b.expect(0, &["cat", "latest", &b.arg("src/letter")]), "new");
    b.says(0, &["status"], "nothing can be restored from target small without other targets");
}

#[ignore = "slow"]
#[test]
fn no_backup_builds_on_copies_that_an_older_target_lacks() {
    for with_daemon in [false, true] {
        let b = zone(&["a"]);
        write(&b, "src/old", b"old");
        b.expect(0, &["backup", "src"]);
        copy_all(&b.path("a"), &b.path("older"));
        write(&b, "src/new", &noise(1, MIB));
        b.expect(0, &["backup"]);
        let _daemon = with_daemon.then(|| daemon(&b));
        if with_daemon {
            // Its first check lists the target. The next one is an hour later.
            until("the first check", || {
                (b.status()["daemon"]["actors"]["health-checker"]["done"].as_u64()? > 0).then_some(())
            });
        }
        unplug(&b, "a");
        fs::rename(b.path("older"), b.path("a")).unwrap();
        b.expect(if with_daemon { 0 } else { 3 }, &["backup"]);
        assert!(target(&b, "a")["misshown"].is_object());
        restores_alone(&b, "a", &[], "fire");
    }
}

/// Documents on both disks, and in them videos on the disk `lost` alone. The letter changed in backup 3.
fn videos_on_a_lost_disk() -> Bench {
    let b = zone(&["lost"]);
    fs::create_dir(b.path("src/videos")).unwrap();
    write(&b, "src/videos/film", &noise(1, MIB));
    write(&b, "src/letter", b"old");
    b.expect(0, &["backup", "src/videos", "--copies", "1", "--priority", "5"]);
    b.expect(0, &["target", "add", "left", "--name", "left"]);
    b.expect(0, &["backup", "src", "--exclude", "videos"]);
    write(&b, "src/letter", b"new");
    b.expect(0, &["backup", "src"]);
    unplug(&b, "lost");
    b
}

#[test]
fn a_recovery_brings_all_that_it_can_and_names_the_source_that_it_cannot() {
    let b = videos_on_a_lost_disk();
    let (code, said) = recover(&b, "left", "fire");
    assert_eq!(fs::read(b.restored("fire").join("letter")).expect(&said), b"new");
    assert!(code == Some(7) && said.contains("videos is incomplete without the target lost"), "{code:?} {said}");
    assert!(!said.contains("--checkpoint"), "{said}");
}

#[test]
fn a_source_whose_catalog_cannot_be_read_stops_no_other() {
    let b = videos_on_a_lost_disk();
    plug_in(&b, "lost");
    fs::write(largest_sector(&b.path("lost")), b"").unwrap();
    files_below(&b.path("zone/catalogs")).iter().for_each(|part| fs::remove_file(part).unwrap());
    write(&b, "src/letter", b"newest");
    let unreadable = format!("cannot read the last checkpoint of {}", b.arg("src/videos"));
    b.says_all(5, &["backup"], &[&unreadable, "zoneward backup --full"]);
    assert_eq!(b.expect(0, &["cat", "latest", &b.arg("src/letter")]), "newest");
    b.expect(0, &["backup", "--full", "src/videos"]);
    b.restores("back", &[]);
}

#[ignore = "slow"]
#[test]
fn a_server_that_hangs_holds_up_no_disk() {
    let b = zone(&["a", "b"]);
    let (server, url, _) = target_server(&b);
    b.expect(0, &["target", "add", &url, "--name", "server", "--credentials-file", "credentials"]);
    write(&b, "src/old", b"old");
    b.expect(0, &["backup", "src", "--copies", "3"]);
    // New settings get a head too, which names the old backup.
    let named = |head: &[u8]| {
        let head: serde_json::Value = serde_json::from_slice(head).unwrap();
        serde_json::from_str::<serde_json::Value>(head["payload"].as_str().unwrap()).unwrap()["checkpoint"].take()
    };
    let heads = || ["a", "b"].map(|disk| named(&fs::read(pointer(&b.path(disk))).unwrap()));
    let (before, _daemon) = (heads(), daemon(&b));
    until("the first check", || (b.status()["daemon"]["actors"]["health-checker"]["done"].as_u64()? > 0).then_some(()));
    write(&b, "src/new", &noise(1, 4 * MIB));
    freeze(&server);
    let _backup = Running(b.command(&["--quiet", "backup"]).spawn().unwrap());
    until("both disks to have the new head", || heads().iter().zip(&before).all(|(now, old)| now != old).then_some(()));
    drop(server);
    restores_alone(&b, "b", &["a"], "fire");
}

#[ignore = "slow"]
#[test]
fn a_share_that_hangs_stops_no_restore_from_the_disk() {
    let b = zone(&["a"]);
    fs::create_dir_all(b.path("server/docs")).unwrap();
    let Some(share) = Disk::share(&b.path("server"), &b.path("share")) else { return };
    write(&b, "src/letter", b"local");
    write(&b, "share/docs/plan", b"shared");
    std::os::unix::fs::symlink("share", b.path("link")).unwrap();
    b.expect(0, &["target", "add", "link/z", "--name", "share"]);
    b.expect(0, &["backup", "src", "share/docs"]);
    fs::remove_file(b.path("src/letter")).unwrap();
    freeze(&share.0);

    // Each waits for the share for a while, so they run together.
    let recover = |home, place: &[&'static str]| [&["--home", home, "recover", "--target", "a"], place].concat();
    let all =
        [vec!["restore", "latest", "--to", "out"], recover("one", &["--to", "fire"]), recover("two", &["--in-place"])];
    let all = all.map(|args| Running(b.command(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()));
    let [restored, recovered, in_place] = all.map(|mut running| {
        until("the restore ends", || running.try_wait().unwrap());
        running.wait_with_output()
    });
    for (done, to) in [(restored, "out"), (recovered, "fire")] {
        assert!(done.status.success(), "{}", text(&done));
        assert_eq!(fs::read(b.restored(to).with_file_name("share/docs/plan")).unwrap(), b"shared");
    }
    let said = text(&in_place);
    assert!(in_place.status.code() == Some(3) && said.contains("share/docs does not respond"), "{said}");
    assert_eq!(fs::read(b.path("src/letter")).unwrap(), b"local");
}

#[test]
#[ignore = "slow"]
fn each_disk_has_its_date_and_each_backup_names_its_disk() {
    let b = zone(&["a", "b"]);
    ["a", "b"].iter().for_each(|disk| drop(b.expect(0, &["target", "set", disk, "--swap-every", "7d"])));
    fs::create_dir(b.path("other")).unwrap();
    write(&b, "src/first", &noise(0, MIB / 4));
    write(&b, "src/deleted", &noise(2, MIB / 4));
    b.expect(0, &["backup", "src"]);
    unplug(&b, "b");
    write(&b, "other/file", &noise(1, MIB / 4));
    assert!(!b.expect(0, &["backup", "other"]).contains("warning: target b"));
    swap(&b, "a", "b");
    write(&b, "src/second", b"only on b");
    b.expect(0, &["backup", "src"]);
    let listed = b.expect(0, &["checkpoints"]);
    let needs: Vec<_> = listed.lines().filter_map(|line| Some(line.split_once("needs the ")?.1)).collect();
    assert!(matches!(needs[..], ["disk a / b" | "disk b / a", "disk a", "disks a + b" | "disks b + a"]), "{listed}");

    let said = b.run(&["target", "add", "a", "--name", "c"]);
    assert!(text(&said).contains("use a different folder name"), "{}", text(&said));

    // A prune takes no backup from the absent disk.
    plug_in(&b, "a");
    b.expect(0, &["target", "add", "nas", "--name", "nas"]);
    fs::remove_file(b.path("src/deleted")).unwrap();
    b.expect(0, &["backup"]);
    unplug(&b, "a");
    b.expect(0, &["forget", "--keep-last", "1", "--now", "--apply", "--owner"]);
    b.expect(0, &["prune", "--max-waste", "0", "--apply", "--owner"]);
    b.says(0, &["status"], "checkpoint on target a: 4, from");
}

#[test]
fn a_prune_leaves_the_sectors_that_an_absent_disk_restores_from() {
    let b = zone(&["a", "b"]);
    fs::create_dir(b.path("other")).unwrap();
    for (name, seed) in [("src/kept", 1), ("src/deleted", 2), ("other/file", 3)] {
        write(&b, name, &noise(seed, MIB / 4));
    }
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/deleted")).unwrap();
    b.expect(0, &["backup", "src", "other"]);
    unplug(&b, "a");
    b.expect(0, &["forget", "--keep-last", "1", "--now", "--apply", "--owner"]);
    b.expect(3, &["prune", "--max-waste", "0", "--apply", "--owner"]);
    swap(&b, "b", "a");
    b.expect(3, &["backup", "other"]);
    restores_alone(&b, "a", &[], "fire");
}

#[test]
fn a_recovery_from_the_older_disk_never_writes_over_the_newer_one() {
    let b = zone(&["a", "b"]);
    write(&b, "src/old", b"old");
    b.expect(0, &["backup", "src"]);
    unplug(&b, "a");
    write(&b, "src/new", b"only b has it");
    b.expect(3, &["backup"]);
    swap(&b, "b", "a");
    fs::remove_dir_all(b.path("zone")).unwrap();
    b.expect(0, &["recover", "--target", "a", "--state-only"]);
    b.expect(0, &["recover", "--finish"]);
    b.says(0, &["status"], "checkpoint on target a: 1, from");
    (0..3).for_each(|_| drop(b.expect(3, &["backup"])));
    swap(&b, "a", "b");
    let head = fs::read(pointer(&b.path("b"))).unwrap();
    assert!(text(&b.run(&["backup"])).contains("ZW-1206"));
    assert_eq!(fs::read(pointer(&b.path("b"))).unwrap(), head);
}

#[test]
fn a_home_that_was_put_back_never_writes_over_the_disk_that_was_away() {
    let b = zone(&["a", "b"]);
    write(&b, "src/old", b"old");
    b.expect(0, &["backup", "src"]);
    copy_all(&b.path("zone"), &b.path("image"));
    unplug(&b, "a");
    write(&b, "src/precious", b"only b has it");
    b.expect(3, &["backup"]);
    swap(&b, "b", "a");
    copy_all(&b.path("image"), &b.path("zone"));
    fs::remove_file(b.path("src/precious")).unwrap();
    // The old state directory passes the number of the head on b.
    for _ in 0..3 {
        b.expect(3, &["backup"]);
    }
    plug_in(&b, "b");
    let head = fs::read(pointer(&b.path("b"))).unwrap();
    b.says(4, &["backup"], "ZW-1206");
    assert_eq!(fs::read(pointer(&b.path("b"))).unwrap(), head);

    // Both ways of the advice lead on.
    for name in ["zone", "a", "b"] {
        copy_all(&b.path(name), &b.path(&format!("{name}.refused")));
    }
    b.expect(0, &["backup", "--allow-older-home"]);
    b.expect(0, &["backup"]);
    for name in ["zone", "a", "b"] {
        copy_all(&b.path(&format!("{name}.refused")), &b.path(name));
    }
    b.expect(0, &["zone", "reunite", "--apply"]);
    b.expect(0, &["backup"]);
    b.says(0, &["find", "precious"], "precious");
    b.expect(0, &["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn keys_are_rotated_while_a_disk_is_away_and_each_disk_recovers_alone() {
    let b = zone(&["a", "b"]);
    let recovers = |disk: &str, words: &str, to: &str| {
        let home = format!("{to}.home");
        let mut recover = b.command(&["--home", &home, "recover", "--target", disk, "--only-this-target", "--to", to]);
        let done = recover.env("ZONEWARD_PASSPHRASE", words).output().unwrap();
        done.status.success() && tree(&b.restored(to)) == tree(&b.path("src"))
    };
    write(&b, "src/before", b"the old key");
    b.expect(0, &["backup", "src"]);
    let old = b.words();
    unplug(&b, "b");
    let refused = b.run(&["key", "rotate"]);
    assert!(!refused.status.success() && text(&refused).contains("target set b --swap-every"), "{}", text(&refused));
    ["a", "b"].iter().for_each(|disk| drop(b.expect(0, &["target", "set", disk, "--swap-every", "7d"])));
    let waits = "target b will get the owner's new keys";
    b.says_all(0, &["key", "rotate"], &[waits, "Do not destroy the older kit"]);
    let new = b.words();
    b.expect(0, &["backup"]);
    b.says(0, &["status"], waits);
    assert!(recovers("a", &new, "a-new"));

    swap(&b, "a", "b");
    assert!(recovers("b", &old, "b-before"));
    write(&b, "src/after", b"the new key");
    b.expect(0, &["backup"]);
    assert!(!b.expect(0, &["status"]).contains("new keys"));
    assert!(recovers("b", &new, "b-new") && !recovers("b", &old, "b-old"));
    plug_in(&b, "a");
    b.expect(0, &["check"]);
}
