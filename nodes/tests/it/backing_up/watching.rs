//! File events: a backup that relies on them stores what a scan would, and a scan reports what they missed.

mod daemons;

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::{Command as Program, Stdio};
use std::sync::Arc;

use rustix::fs::{CWD, FlockOperation, RenameFlags, fcntl_lock, renameat_with};
use zoneward_backup::packing::SourceReport;
use zoneward_backup::work::checkpoint::{BackupRequest, backup};
use zoneward_model::commands::Command;
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::scan::walk::FileClaim;
use zoneward_sources::kinds::folder::watch::{FolderWatches, expect_compaction};
use zoneward_sources::partial_survey::{EventHints, ScanScope};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::support::{Bench, Disk, all_below, files_below, first_line, furnish, noise, settled};

const MISSED: &str = "changes found by this scan that raised no file event: ";
const CACHE_TAG: &str = "Signature: 8a477f597d28d172789f06886806bc55";

/// A zone in this process, which holds its watches as a daemon does.
struct Watched<'b> {
    b: &'b Bench,
    zone: Zone,
    _watches: FolderWatches,
}

impl<'b> Watched<'b> {
    fn new(b: &'b Bench, source: &[&str]) -> Self {
        b.init();
        Self::in_existing_zone(b, source)
    }

    fn in_existing_zone(b: &'b Bench, source: &[&str]) -> Self {
        b.expect(0, &[&["source", "add", "--continuous"], source].concat());
        let (zone, mut watches) = (Zone::open(&b.path("zone")).unwrap(), FolderWatches::default());
        watches.keep(zone.state(), zone.node());
        Self { b, zone, _watches: watches }
    }

    fn source(&self) -> Source {
        self.zone.state().sources.values().next().unwrap().clone()
    }

    fn hints(&self) -> EventHints {
        EventHints::of(&self.zone, &self.source(), &Arc::default()).unwrap()
    }

    fn run(&mut self, dry_run: bool) -> Result<SourceReport, ZoneError> {
        let (sources, kind) = (vec![self.source().id], CheckpointKind::Incremental);
        let request = BackupRequest { sources, kind, dry_run, allow_empty: false, allow_older_home: false, threads: 1 };
        Ok(backup(&mut self.zone, &request, &Arc::default(), &mut |_| ())?.sources.remove(0))
    }

    fn begin(&mut self, is_compaction: bool) {
        let (checkpoint, sources, checkpoint_kind) =
            (CheckpointId::random(), vec![self.source().id], CheckpointKind::Incremental);
        if is_compaction {
            expect_compaction(self.zone.node(), &sources, checkpoint);
        }
        self.zone
            .propose(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false })
            .unwrap();
    }

    /// Waits first: a file that has only just changed would be read by the next backup too, without any event.
    fn back_up(&mut self, is_compaction: bool) -> SourceReport {
        self.b.write("clock", "");
        settled(&self.b.path("clock"));
        self.begin(is_compaction);
        self.run(false).unwrap()
    }
}

/// Makes a file in the source with a second name outside. A write through that name raises no event in the source.
fn silent_file(b: &Bench, name: &str) -> PathBuf {
    b.write(name, "old");
    fs::hard_link(b.path(name), b.path("src").join(name)).unwrap();
    b.path(name)
}

fn changes(r: &SourceReport) -> u64 {
    r.counts.new + r.counts.changed + r.counts.gone
}

fn missed(r: &SourceReport) -> Option<u64> {
    r.notes.iter().find_map(|note| note.english().strip_prefix(MISSED)?.split(' ').next()?.parse().ok())
}

/// One change that five random bytes choose. Many fail, as a move of a folder into itself does.
fn change_something(b: &Bench, dice: &[u8]) -> std::io::Result<()> {
    let all = [all_below(&b.path("src/tree")), all_below(&b.path("src/x.o"))].concat();
    let (folders, files): (Vec<_>, Vec<_>) = all.iter().partition(|path| path.symlink_metadata().unwrap().is_dir());
    let pick = |from: &[&PathBuf], die: u8| {
        from.get(usize::from(die) % from.len().max(1)).map_or(b.path("none"), |path| (*path).clone())
    };
    let inner: Vec<_> = all.iter().filter(|path| path.parent() != Some(&b.path("src"))).collect();
    let names = ["a", "a.b", "a-wal", "b", "c \"d\"", "e.o", "ü", "z"];
    let (folder, any) = (pick(&folders, dice[1]), pick(&inner, dice[3]));
    let new = folder.join(names[usize::from(dice[2]) % names.len()]);
    let is_seen = |path: &PathBuf| {
        path.ancestors().all(|at| at.extension().is_none_or(|end| end != "o") && !at.join("CACHEDIR.TAG").exists())
    };
    // Hard links stay where nothing is left out: a change through such a name raises no event.
    let linked = |die: u8| b.path(&format!("src/links/{}/{}", die % 3, die / 3 % 3));
    match dice[0] % 18 {
        0..=2 => fs::create_dir(&new).and_then(|()| fs::write(new.join("z"), dice)),
        3 => fs::write(new, noise(dice[4].into(), dice[4].into())),
        4 | 5 => fs::File::options().append(true).open(pick(&files, dice[3]))?.write_all(dice),
        6 | 7 => fs::rename(any, new),
        8 => fs::remove_file(&any).or_else(|_| fs::remove_dir_all(any)),
        9 => Ok(renameat_with(CWD, any, CWD, pick(&inner, dice[4]), RenameFlags::EXCHANGE)?),
        10 => fs::set_permissions(any, fs::Permissions::from_mode(0o700 | u32::from(dice[4] & 0o77))),
        11 => symlink("no/where", if dice[4] < 128 { new } else { linked(dice[1]) }),
        12 if is_seen(&folder) && inner.contains(&&folder) => fs::write(folder.join("CACHEDIR.TAG"), CACHE_TAG),
        12 => fs::remove_file(folder.join("CACHEDIR.TAG")),
        13 | 14 => fs::hard_link(linked(dice[1]), linked(dice[2])),
        15 => fs::write(linked(dice[1]), dice),
        16 => fs::rename(linked(dice[1]), linked(dice[2])),
        _ => fs::remove_file(linked(dice[1])),
    }
}

/// True if the test is to be skipped.
fn lacks_python() -> bool {
    let is_missing = Program::new("python3").arg("--version").output().is_err();
    if is_missing {
        zoneward_support::skip("python3 is not installed");
    }
    is_missing
}

#[ignore = "slow"]
#[test]
fn after_random_changes_a_backup_by_events_equals_a_scan() {
    let seed = std::env::var("ZONEWARD_TEST_SEED").map_or(3, |seed| seed.parse::<u64>().unwrap());
    let (b, rounds) = (Bench::of_many_files(), 40);
    furnish(&b.path("src"), &["tree", "x.o", "links/0", "links/1", "links/2"]);
    let silent: Vec<_> = (0..rounds).map(|round| silent_file(&b, &format!("silent-{round}"))).collect();
    let mut w = Watched::new(&b, &["src", "--exclude", "*.o", "--exclude-caches"]);
    w.back_up(false);
    let (mut unheard, mut scans) = (0, 0);
    for (round, dice) in noise(seed, rounds * 60).chunks(60).enumerate() {
        // A name that comes and goes between two backups leaves no trace of its file. So names either come or go.
        let skipped = if round % 2 == 0 { 13..=14 } else { 16..=17 };
        dice.chunks(5)
            .filter(|dice| !skipped.contains(&(dice[0] % 18)))
            .for_each(|dice| drop(change_something(&b, dice)));
        fs::write(&silent[round], "new").unwrap();
        unheard += 1;
        let whole = w.run(true).unwrap();
        let stored = w.back_up(true);
        if let Some(missed) = missed(&stored) {
            assert_eq!(missed, std::mem::take(&mut unheard), "round {round}: {:?}", stored.notes);
            scans += 1;
        }
        let mut expected = whole.counts;
        expected.changed -= unheard;
        expected.changed_bytes -= 3 * unheard;
        expected.changed_data -= 3 * unheard;
        assert_eq!(stored.counts, expected, "round {round}");
        assert_eq!(changes(&w.run(true).unwrap()), unheard, "round {round}");
    }
    assert_eq!(scans, 2, "only a long chain of layers needs a scan");
}

#[ignore = "slow"]
#[test]
fn a_backup_by_events_finds_its_entries_in_a_long_catalog_and_keeps_all_block_hashes() {
    let b = Bench::of_many_files();
    let file = |number: u32| b.path(&format!("src/{number:0>240}"));
    (0..12_000).for_each(|number| fs::write(file(number), "").unwrap());
    let (silent, mut image) = (silent_file(&b, "silent"), noise(1, 9 << 20));
    b.write("src/image", &image);
    let mut w = Watched::new(&b, &["src"]);
    w.back_up(false);
    assert!(w.zone.state().layers.values().any(|layer| layer.parts.len() > 1));
    image[0] ^= 1;
    fs::File::options().write(true).open(b.path("src/image")).unwrap().write_all(&image).unwrap();
    w.back_up(true);
    let hashes = files_below(&b.path("zone/blocks"));
    assert_eq!(hashes.len(), 1);
    fs::write(silent, "new").unwrap();
    fs::write(file(6000), "changed").unwrap();
    fs::remove_file(file(0)).unwrap();
    fs::hard_link(file(11_999), b.path("src/0")).unwrap();
    let stored = w.back_up(true).counts;
    let left = w.run(true).unwrap();
    assert_eq!((stored.files, stored.bytes, changes(&left)), (12_002, left.counts.bytes, 1));
    assert_eq!(files_below(&b.path("zone/blocks")), hashes);
}

#[ignore = "slow"]
#[test]
fn a_backup_scans_whenever_the_events_are_in_doubt() {
    let b = Bench::new();
    let silent = silent_file(&b, "silent");
    let before = format!("test ! -e {}", b.arg("fail"));
    let mut w = Watched::new(&b, &["src", "--before", &before]);
    w.back_up(false);
    let unheard = |w: &mut Watched<'_>| {
        fs::write(&silent, "new").unwrap();
        assert_eq!(changes(&w.back_up(true)), 0);
    };

    unheard(&mut w);
    b.write("fail", "");
    w.begin(true);
    assert!(matches!(w.run(false), Err(ZoneError::Hook { .. })));
    fs::remove_file(b.path("fail")).unwrap();
    settled(&silent);
    assert_eq!(changes(&w.run(false).unwrap()), 1, "after a failed backup");

    unheard(&mut w);
    w.zone.propose(Command::PutSource { source: Source { priority: 1, ..w.source() } }).unwrap();
    assert_eq!(changes(&w.back_up(true)), 1, "with other settings");

    unheard(&mut w);
    // No watch takes part in this backup, as in that of another device.
    assert_eq!(changes(&w.run(false).unwrap()), 1);
    fs::write(&silent, "newer").unwrap();
    assert_eq!(changes(&w.back_up(true)), 1, "on another base");

    unheard(&mut w);
    assert_eq!(missed(&w.back_up(false)), Some(1), "for a person");
    fs::write(&silent, "again").unwrap();
    assert_eq!(changes(&w.back_up(true)), 1, "a file that was missed once is looked at from then on");

    fs::remove_file(b.path("src/silent")).unwrap();
    w.begin(true);
    assert!(matches!(w.run(false), Err(ZoneError::SourceEmpty { .. })));
}

#[test]
fn a_backup_by_events_has_the_output_of_its_command_and_the_writes_through_a_map() {
    if lacks_python() {
        return;
    }
    let b = Bench::new();
    let silent = silent_file(&b, "silent");
    b.write("src/mapped", "old");
    let script = "import mmap\nf = open('src/mapped', 'r+b')\nm = mmap.mmap(f.fileno(), 0)\nm[:] = b'new'\nprint(flush=True)\ninput()";
    let mut w = Watched::new(&b, &["src", "--before", &format!("echo line >> {}", b.arg("src/dump"))]);
    w.back_up(false);
    fs::write(silent, "new").unwrap();
    let _writer =
        first_line(Program::new("python3").args(["-c", script]).current_dir(b.path("")).stdin(Stdio::piped()));
    assert_eq!(changes(&w.back_up(true)), 2);
    assert_eq!(changes(&w.run(true).unwrap()), 1);
}

#[test]
fn a_change_just_after_a_snapshot_is_in_the_next_backup() {
    let b = Bench::new();
    let Some(_disk) = Disk::image("btrfs", &b.path("disk")) else { return };
    furnish(&b.path("disk"), &["data"]);
    fs::hard_link(b.path("disk/data/f"), b.path("disk/silent")).unwrap();
    let after = format!("mktemp -p {}", b.arg("disk/data"));
    let mut w = Watched::new(&b, &["disk/data", "--snapshot", "btrfs", "--after", &after]);
    w.back_up(false);
    b.write("disk/silent", "");
    for files in [2, 3] {
        let stored = w.back_up(true).counts;
        assert_eq!((stored.files, stored.new, stored.bytes), (files, 1, 4));
    }
}

#[test]
fn our_own_work_in_a_source_raises_no_hints() {
    let b = Bench::new();
    let database = rusqlite::Connection::open(b.path("src/db")).unwrap();
    database.execute_batch("PRAGMA journal_mode=wal; CREATE TABLE t(x)").unwrap();
    // The source holds the state directory and the target.
    let mut w = Watched::new(&b, &["."]);
    w.back_up(false);
    let mut hints = w.hints();
    w.begin(true);
    assert!(w.run(false).unwrap().counts.changed_bytes > 0);
    assert_eq!(hints.take(), ScanScope::default());
    database.execute_batch("INSERT INTO t VALUES (1)").unwrap();
    assert_eq!([(); 3].map(|()| hints.take().holds(b"src/db")), [true, true, false]);
}

#[test]
fn a_backup_leaves_the_locks_of_a_followers_copy_alone() {
    if lacks_python() {
        return;
    }
    let b = Bench::new();
    b.write("src/db", "pages");
    let mut w = Watched::new(&b, &["src"]);
    let file = fs::File::open(b.path("src/db")).unwrap();
    let key = file.metadata().map(|meta| (meta.dev(), meta.ino())).unwrap();
    let script = "import fcntl; fcntl.lockf(open('src/db', 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)";
    let is_free =
        || Program::new("python3").args(["-c", script]).current_dir(b.path("")).output().unwrap().status.success();
    let claim = FileClaim::try_take(key).unwrap();
    fcntl_lock(&file, FlockOperation::LockShared).unwrap();
    w.back_up(false);
    assert!(!is_free() && FileClaim::try_take(key).is_none());
    drop(claim);
    assert!(is_free(), "the backup's handle is closed now");
}

#[test]
fn a_source_that_is_one_file_is_heard_with_its_log() {
    let b = Bench::new();
    b.write("src/db", "");
    let w = Watched::new(&b, &["src/db"]);
    let mut hints = w.hints();
    b.write("src/next", "");
    assert!(hints.take().is_empty());
    fs::rename(b.path("src/next"), b.path("src/db")).unwrap();
    assert!(hints.take().holds(b""));
    for name in ["src/db", "src/db-wal"] {
        b.write(name, "more");
        assert!(hints.take().holds(b""), "{name}");
    }
}

#[test]
fn another_folder_or_mount_hints_at_everything_and_is_watched_from_then_on() {
    let b = Bench::new();
    furnish(&b.path(""), &["one/inner", "two/inner"]);
    symlink("one", b.path("link")).unwrap();
    let w = Watched::new(&b, &["link"]);
    let mut hints = w.hints();
    let mut begins_anew = |why: &str| {
        assert!(hints.take().is_all(), "{why}");
        b.write("link/inner/note", why);
        let heard = hints.take();
        assert!(heard.holds(b"inner/note") && !heard.holds(b"inner/other") && hints.blind().is_none(), "{why}");
    };
    fs::rename(b.path("one"), b.path("old")).unwrap();
    furnish(&b.path(""), &["one/inner"]);
    begins_anew("a replaced root");
    fs::remove_file(b.path("link")).unwrap();
    symlink("two", b.path("link")).unwrap();
    begins_anew("a link that leads elsewhere");
    let Some(disk) = Disk::small(&b.path("two/inner"), "1m") else { return };
    begins_anew("a new mount");
    drop(disk);
    begins_anew("a mount that has gone");
    let Some(_share) = Disk::share(&b.path("old"), &b.path("two/share")) else { return };
    assert!(hints.take().is_all() && hints.take().is_all());
    assert!(hints.blind().unwrap().english().contains("can change without notifying"));
}

#[test]
fn the_first_backup_after_an_upgrade_records_the_forms_of_files_without_events() {
    let b = Bench::without_forms();
    b.write("src/mail", "Subject: the roof");
    settled(&b.path("src/mail"));
    b.init();
    b.expect(0, &["backup", "src"]);
    let mut watched = Watched::in_existing_zone(&b, &["src"]);
    let first = watched.back_up(true);
    assert_eq!((first.counts.again, changes(&first), missed(&first)), (1, 0, None));
    assert_eq!(watched.back_up(false).counts.again, 0);
}

#[test]
fn a_backup_by_events_follows_markers_ignore_files_and_sizes() {
    let b = Bench::new();
    for name in ["src/p/deep/a.o", "src/p/deep/f", "src/q/deep/f", "src/log"] {
        b.write(name, "old");
    }
    let filters = ["src", "--exclude-if-present", ".no", "--ignore-file-name", ".ignore", "--exclude-larger-than", "9"];
    let mut w = Watched::new(&b, &filters);
    w.back_up(false);
    let mut files_after = |change: &dyn Fn()| {
        change();
        let stored = w.back_up(true);
        assert_eq!(missed(&stored), None);
        assert_eq!(changes(&w.run(true).unwrap()), 0);
        stored.counts.files
    };
    assert_eq!(files_after(&|| b.write("src/p/.ignore", "*.o")), 4);
    assert_eq!(files_after(&|| b.write("src/p/.ignore", "deep")), 3);
    assert_eq!(files_after(&|| b.write("src/q/.no", "")), 3);
    assert_eq!(files_after(&|| b.write("src/log", "a longer line")), 2);
    assert_eq!(files_after(&|| b.write("src/p/.ignore", "")), 4);
    assert_eq!(files_after(&|| fs::remove_file(b.path("src/q/.no")).unwrap()), 4);
    assert_eq!(files_after(&|| b.write("src/q/deep/new", "new")), 5);
}
