//! Space: what a moment costs, how a full target is freed, and what a prune has to leave.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;

use jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{
    Bench, Disk, Running, Zone, daemon, files_below, largest_sector, noise, settled, text, until, until_or_tell,
    write_file,
};

const MIB: usize = 1 << 20;

fn journal_len(place: &Path) -> u64 {
    let journals = files_below(place).into_iter().filter(|file| file.extension().is_some_and(|e| e == "zwj"));
    journals.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

fn await_sending(b: &Bench) {
    let is_sent = || (journal_len(&b.path("target")) == journal_len(&b.path("zone"))).then_some(());
    until_or_tell("the target has all", is_sent, || text(&b.run(&["status"])));
}

fn cat_at(b: &Bench, path: &str, time: &str) -> Vec<u8> {
    b.run(&["cat", "latest", path, "--at", time]).stdout
}

/// Waits for a covered time at which a file is as it is now.
#[track_caller]
fn moment(b: &Bench, path: &str) -> String {
    let content = fs::read(b.path(path)).unwrap();
    let covered = || Some(Timestamp::now().to_string()).filter(|now| cat_at(b, path, now) == content);
    until_or_tell("a moment with the last change", covered, || text(&b.run(&["status"])))
}

#[test]
fn a_write_into_a_patched_file_costs_the_journal_only_its_blocks() {
    let b = Bench::with_zone();
    let path = "src/disk.img";
    let write = |block: u64| {
        let file = fs::OpenOptions::new().write(true).open(b.path(path)).unwrap();
        file.write_all_at(&noise(block, 4096), block * 4096).unwrap();
        settled(&b.path(path));
    };
    b.write(path, noise(1, 10 * MIB));
    b.write("src/brief", noise(2, MIB));
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    fs::remove_file(b.path("src/brief")).unwrap();
    (50..2500).step_by(100).for_each(write);
    b.expect(0, &["backup"]);
    let mut up = daemon(&b);
    write(1000);
    let first = moment(&b, path);
    let then = fs::read(b.path(path)).unwrap();
    write(2000);
    moment(&b, path);
    await_sending(&b);
    let len = journal_len(&b.path("target"));
    assert!(len < 100_000, "two blocks cost {len} bytes");
    kill_process(Pid::from_child(&up), Signal::TERM).unwrap();
    up.wait().unwrap();

    // The base's content moves, and the moments still find their parts of it.
    let before = largest_sector(&b.path("target"));
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    b.expect(0, &["prune", "--max-waste", "0", "--apply", "--owner"]);
    assert!(!before.exists());
    assert!(cat_at(&b, path, &first) == then, "from the journal");
    if b.rescue("target", "rescued") {
        assert!(fs::read(b.restored("rescued").join("disk.img")).unwrap() == fs::read(b.path(path)).unwrap());
    }
    assert!(!b.expect(0, &["backup"]).contains("cannot be kept"));
    assert!(cat_at(&b, path, &first) == then, "from the fold");
}

#[test]
fn the_advice_frees_a_target_that_a_journal_has_filled() {
    let b = Bench::new();
    let Some(_disk) = Disk::small(&b.path("target"), "24m") else { return };
    b.init();
    b.write("src/dump", noise(0, 4 * MIB));
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    let _up = daemon(&b);
    for round in 1..=6 {
        b.write("src/dump", noise(round, 4 * MIB));
        moment(&b, "src/dump");
    }
    until("the journal finds no room", || text(&b.run(&["status"])).contains("is full").then_some(()));

    b.expect(0, &["forget", "--older-half", "--apply", "--now"]);
    b.says(0, &["prune", "--apply", "--owner"], "the next backup discards them");
    b.expect(0, &["backup"]);
    b.write("src/note", "afterwards");
    moment(&b, "src/note");
    await_sending(&b);
    b.restores("back", &[]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn files_that_another_device_reads_outlast_forget_and_prune() {
    let zone = Zone::two("second");
    let file = zone.path("source/image");
    let content = noise(1, 4 * MIB);
    let back_up = |content: &[u8]| {
        write_file(&file, content);
        zone.ok(0, &["backup", zone.path("source").to_str().unwrap()]);
    };
    back_up(&content);
    let sector = largest_sector(&zone.path("target"));
    back_up(b"other");
    zone.catch_up(1, 0);
    // It reads for as long as nobody takes its output.
    let mut cat = zone.command(0, &["cat", "1", file.to_str().unwrap()]);
    let mut reader = Running(cat.stdout(Stdio::piped()).spawn().unwrap());
    let mut output = reader.0.stdout.take().unwrap();
    let mut read = vec![0];
    output.read_exact(&mut read).unwrap();

    zone.ok(1, &["forget", "1", "--apply", "--now"]);
    zone.fails(1, &["prune", "--apply", "--owner"], 0, "is reading a checkpoint");
    // Two more heads, so the publisher has had its turn.
    back_up(b"third");
    back_up(b"fourth");
    assert!(sector.exists());
    output.read_to_end(&mut read).unwrap();
    assert!(reader.wait().unwrap().success() && read == content);
    until("the file is deleted", || (!sector.exists()).then_some(()));
}
