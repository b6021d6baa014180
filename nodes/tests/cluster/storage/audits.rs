//! Copies that heal by themselves: real daemons, a real target server, bytes that are flipped, files that are gone, a
//! server that falls silent.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Bench, Running, daemon, file_of_copy, files_below, flip, noise, target_server, until};

/// How many copies in this state a target has.
fn count(b: &Bench, target: &str, state: &str) -> usize {
    let all = b.data_sectors();
    let copies = all.iter().flat_map(|s| s["copies"].as_array().unwrap().clone());
    copies.filter(|c| c["target"] == target && c["state"] == state).count()
}

fn trouble(b: &Bench, target: &str) -> Vec<String> {
    let all = b.data_sectors();
    let copies = all.iter().flat_map(|s| s["copies"].as_array().unwrap().clone());
    copies.filter(|c| c["target"] == target).filter_map(|c| c["trouble"].as_str().map(str::to_owned)).collect()
}

/// The file of a sector's copy on a directory target.
fn file_of(dir: &Path, sector: &Value, target: &str) -> PathBuf {
    let mut copies = sector["copies"].as_array().unwrap().iter();
    let copy = copies.find(|c| c["target"] == target).unwrap()["id"].as_str().unwrap().to_owned();
    file_of_copy(dir, &copy)
}

/// A source of more than one sector.
fn fill_sectors(b: &Bench) {
    for i in 0..6 {
        b.write(&format!("src/{i}"), noise(i, 400_000));
    }
}

#[test]
fn audits_find_damaged_and_lost_copies_and_the_daemon_replaces_them() {
    let b = Bench::new();
    fill_sectors(&b);
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src", "--copies", "2"]);
    let n = b.data_sectors().len();
    assert!(n >= 2);
    let _up = daemon(&b);
    let said = b.expect(0, &["schedule", "audits", "--every", "2s", "--read-all", "never", "--read-all-s3", "never"]);
    assert!(said.contains("each copy is spot-checked every 2.0 s"), "{said}");
    let (one, two) = ("first".to_owned(), "target-2".to_owned());
    // One byte is flipped in a sector of the first target, another sector of the second is gone.
    let all = b.data_sectors();
    flip(&file_of(&b.path("one"), &all[0], &one));
    fs::remove_file(file_of(&b.path("two"), &all[1], &two)).unwrap();
    until("the flipped byte is found", || (count(&b, &one, "damaged") == 1).then_some(()));
    until("the gone file is found", || (count(&b, &two, "lost") == 1).then_some(()));
    assert!(trouble(&b, &one)[0].contains("damaged"), "{:?}", trouble(&b, &one));
    until("both are made anew", || (count(&b, &one, "stored") == n && count(&b, &two, "stored") == n).then_some(()));
    b.expect(0, &["check", "--read-data"]);
    for (away, to) in [("one", "from-two"), ("two", "from-one")] {
        fs::rename(b.path(away), b.path("drawer")).unwrap();
        b.restores(to, &[]);
        fs::rename(b.path("drawer"), b.path(away)).unwrap();
    }
    // A disk in a drawer is not accused of anything.
    fs::rename(b.path("one"), b.path("drawer")).unwrap();
    b.expect(0, &["schedule", "audits", "--silence", "1s"]);
    let before = b.data_sectors();
    let proved = |all: &[Value], t: &str| -> Vec<String> {
        let copies = all.iter().flat_map(|s| s["copies"].as_array().unwrap().clone());
        copies.filter(|c| c["target"] == t && c["state"] == "stored").map(|c| c["audited"].to_string()).collect()
    };
    let later = until("the other disk is looked at again", || {
        let now = b.data_sectors();
        let again = proved(&now, &two).iter().zip(proved(&before, &two)).all(|(n, b)| *n != b);
        again.then_some(now)
    });
    assert_eq!(proved(&later, &one).len(), n);
}

#[test]
fn a_server_answers_for_all_of_a_large_copy_and_cannot_for_one_that_lacks_a_segment() {
    let b = Bench::new();
    b.write("src/much", noise(9, 36 << 20));
    let (_server, url, _) = target_server(&b);
    // The first copy is packed for the server, the second is transcoded from it.
    b.expect(0, &["init", "--target", "disk", "--sector-min", "1MiB"]);
    b.expect(0, &["target", "add", &url, "--credentials-file", "credentials", "--name", "server"]);
    b.expect(0, &["backup", "src", "--copies", "2"]);
    let large = |all: Vec<Value>| all.into_iter().find(|s| s["raw_bytes"].as_u64().unwrap() > 16 << 20).unwrap();
    let copies = |target: &str| -> Vec<Value> {
        let all = large(b.data_sectors())["copies"].as_array().unwrap().clone();
        all.into_iter().filter(|c| c["target"] == target).collect()
    };
    let copy = |target: &str| copies(target).remove(0);
    let challenges = || (copy("server")["challenges"]["told"].as_u64(), copy("server")["challenges"]["left"].as_u64());
    assert_eq!(challenges(), (Some(0), Some(64)), "known from the writing of it");
    assert!(copy("first")["challenges"].is_null(), "a directory answers nothing");
    let _up = daemon(&b);
    b.expect(0, &["schedule", "audits", "--every", "2s", "--read-all", "never", "--read-all-s3", "never"]);
    until("two answers were taken", || (challenges().0 > Some(2)).then_some(()));
    let now = copy("server");
    assert!(now["trouble"].is_null() && now["read"].is_null() && !now["audited"].is_null(), "{now}");
    // A reading of everything gives new answers; no key is told twice.
    b.expect(0, &["schedule", "audits", "--read-all", "2s"]);
    until("all of it was read", || (!copy("server")["read"].is_null() && challenges().1 == Some(64)).then_some(()));
    let told = challenges().0;
    assert!(told > Some(2));
    b.expect(0, &["schedule", "audits", "--read-all", "never"]);
    until("another answer was taken", || (challenges().0 > told.map(|n| n + 1)).then_some(()));
    // A segment is gone: zeros stand there.
    let file = file_of(&b.path("server"), &large(b.data_sectors()), "server");
    crate::support::drop_parity(&file);
    let file = fs::File::options().write(true).open(file).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &vec![0; 1 << 20], 9 << 20).unwrap();
    // Another one may have taken its place by then.
    let bad = until("it is found", || copies("server").into_iter().find(|c| c["state"] == "damaged"));
    assert!(bad["trouble"].as_str().unwrap().contains("segment"), "where it is wrong is named: {bad}");
    until("it is made anew", || copies("server").iter().any(|c| c["state"] == "stored").then_some(()));
}

#[test]
fn copies_on_a_silent_server_are_made_again_on_another_target() {
    let b = Bench::new();
    fill_sectors(&b);
    let (server, url, _) = target_server(&b);
    b.expect(0, &["init", "--target", "disk", "--sector-min", "1MiB"]);
    b.expect(0, &["target", "add", &url, "--credentials-file", "credentials", "--name", "server"]);
    b.expect(0, &["backup", "src", "--copies", "2"]);
    let n = b.data_sectors().len();
    assert_eq!(count(&b, "server", "stored"), n);
    b.expect(0, &["target", "add", "spare", "--name", "spare"]);
    let _up = daemon(&b);
    b.expect(
        0,
        &["schedule", "audits", "--every", "2s", "--read-all", "never", "--read-all-s3", "never", "--silence", "4s"],
    );
    drop(server);
    until("what it held is made anew", || (count(&b, "spare", "stored") == n).then_some(()));
    assert_eq!(count(&b, "server", "lost"), n);
    assert_eq!(trouble(&b, "server").len(), n);
    fs::rename(b.path("disk"), b.path("drawer")).unwrap();
    b.restores("from-spare", &[]);
}

#[test]
fn sectors_lost_on_all_targets_during_an_upload_are_stored_again() {
    let b = Bench::new();
    for i in 0..5 {
        fill_sectors(&b);
        fs::create_dir(b.path(&format!("src/{i}-dir"))).unwrap();
        for n in 0..6 {
            let mut bytes = fs::read(b.path(&format!("src/{n}"))).unwrap();
            bytes.iter_mut().for_each(|x| *x = x.wrapping_mul(2 * i + 3).wrapping_add(i));
            b.write(&format!("src/{i}-dir/{n}"), bytes);
        }
    }
    let (server, url, _) = target_server(&b);
    b.expect(0, &["init", "--target", "disk", "--sector-min", "1MiB"]);
    b.expect(0, &["target", "add", &url, "--credentials-file", "credentials", "--name", "server"]);
    b.expect(0, &["source", "add", "src", "--copies", "2"]);
    // Slowly, so that there is a middle.
    b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "1MiB"]);
    let up = daemon(&b);
    b.expect(0, &["schedule", "audits", "--every", "2s", "--read-all", "never", "--read-all-s3", "never"]);
    let mut backup = Running(b.command(&["backup"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until("one sector is stored and another is under way", || {
        let stored = count(&b, "first", "stored") + count(&b, "server", "stored");
        (stored >= 1 && b.data_sectors().len() >= 2).then_some(())
    });
    assert!(backup.try_wait().unwrap().is_none(), "there was no middle");
    // Both targets lose all sectors they hold, sealed or under way, at once.
    let gone: Vec<PathBuf> = ["disk", "server"].iter().flat_map(|t| files_below(&b.path(t))).collect();
    let gone: Vec<&PathBuf> = gone.iter().filter(|p| p.components().any(|c| c.as_os_str() == "zones")).collect();
    let gone: Vec<&&PathBuf> = gone.iter().filter(|p| !p.ends_with("account.json")).collect();
    assert!(gone.len() >= 3, "{gone:?}");
    for path in gone {
        match fs::remove_file(path) {
            // It was sealed at this very moment, and has another name.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            done => done.unwrap(),
        }
    }
    b.expect(0, &["schedule", "limit", "--clear"]);
    let code = until("the backup ends", || backup.try_wait().unwrap()).code();
    assert!(matches!(code, Some(0 | 3)), "{code:?}");
    // The zone finds out, and stores anew from the source what nothing is left of.
    until("all that the newest checkpoint needs is there twice", || {
        // It looks at what is really there, and what it finds lost no longer counts. The first checkpoint stays
        // damaged.
        let _ = b.run(&["check", "--read-data"]);
        let status = b.status();
        let twice = b.data_sectors().iter().all(|s| {
            let stored = s["copies"].as_array().unwrap().iter().filter(|c| c["state"] == "stored").count();
            stored == 2 || s["copies"].as_array().unwrap().iter().all(|c| c["state"] != "stored")
        });
        // This is the worst finding only if a whole checkpoint exists.
        let whole = status["reliability"]["reason"].as_str().is_some_and(|r| r.contains("the same disk"));
        (twice && whole && b.run(&["restore", "latest", "--to", "daily", "--verify"]).status.success()).then_some(())
    });
    drop(up);
    fs::rename(b.path("disk"), b.path("drawer")).unwrap();
    b.restores("from-server", &[]);
    fs::rename(b.path("drawer"), b.path("disk")).unwrap();
    drop(server);
    b.restores("from-disk", &[]);
}

#[test]
fn a_copy_beyond_the_budget_is_read_over_two_months_and_repairs_and_restores_do_not_wait() {
    let b = Bench::new();
    b.write("src/much", noise(9, 50 << 20));
    let (_server, url, _) = target_server(&b);
    b.expect(0, &["init", "--target", "disk"]);
    b.expect(0, &["target", "add", &url, "--credentials-file", "credentials", "--name", "server"]);
    b.expect(0, &["backup", "src", "--copies", "2"]);
    b.expect(0, &["schedule", "conditions", "--battery", "run", "--metered", "run"]);
    b.says(0, &["target", "ls"], "audits read 0 B in the last 31 days; the budget is 1.00 GiB");
    b.expect(0, &["target", "set", "server", "--audit-budget", "64MiB"]);
    let one_of =
        |all: &Value, key: &str| all.as_array().unwrap().iter().find(|it| it[key] == "server").unwrap().clone();
    let copy = || one_of(&b.data_sectors()[0]["copies"], "target");
    let spent_mib =
        || one_of(&b.json(&["target", "ls"])["targets"], "name")["audits"]["month_bytes"].as_u64().unwrap() >> 20;
    let file = file_of(&b.path("disk"), &b.data_sectors()[0], "first");
    fs::remove_file(file).unwrap();

    let Some(up) = crate::backing_up::continuous::daemon_ahead(&b, "+32d") else { return };
    until("a piece is read", || copy()["audited"].is_string().then_some(()));
    until("the disk's copy is missed", || (count(&b, "first", "lost") == 1).then_some(()));
    until("it is made from the server's", || (count(&b, "first", "stored") == 1).then_some(()));
    fs::rename(b.path("disk"), b.path("drawer")).unwrap();
    b.restores("out", &[]);
    assert!(copy()["read"].is_null() && (27..32).contains(&spent_mib()), "{} MiB: {}", spent_mib(), copy());
    drop(up);

    let _up = crate::backing_up::continuous::daemon_ahead(&b, "+64d");
    until("the rest is read", || copy()["read"].is_string().then_some(()));
    assert!((23..27).contains(&spent_mib()), "{} MiB", spent_mib());
}

#[test]
fn looks_at_a_disk_leave_no_time_of_access_to_be_written() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "disk"]);
    let looked_at = [b.path("disk/zoneward-target.json"), b.path("disk/zones")];
    for path in &looked_at {
        fs::File::open(path).unwrap().set_times(fs::FileTimes::new().set_accessed(std::time::UNIX_EPOCH)).unwrap();
    }
    let disk = zoneward_targets::DirectoryTarget::open(&b.path("disk"), None).unwrap();
    zoneward_targets::Target::list_zones(&disk).unwrap();
    for path in &looked_at {
        assert_eq!(fs::metadata(path).unwrap().accessed().unwrap(), std::time::UNIX_EPOCH, "{path:?}");
    }
}
