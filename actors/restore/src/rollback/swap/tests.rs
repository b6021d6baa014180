//! Interrupts a rollback at every step, then continues or undoes it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use zoneward_base::message::Text;
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::super::changes::Changes;
use super::super::intent_log::{DirAttributes, HeldDir};
use super::*;

const FOLDER: &str = ".zoneward-rollback-7";

/// Type and mode, time, content or target, by path.
type Tree = BTreeMap<PathBuf, (u32, i64, Vec<u8>)>;

fn tree(dir: &Path) -> Tree {
    let (mut out, mut todo) = (Tree::new(), vec![dir.to_owned()]);
    while let Some(p) = todo.pop() {
        if p.file_name().is_some_and(|n| n.to_string_lossy().starts_with(FOLDER)) {
            continue;
        }
        let m = fs::symlink_metadata(&p).unwrap();
        let content = match m.file_type() {
            t if t.is_file() => fs::read(&p).unwrap(),
            t if t.is_symlink() => fs::read_link(&p).unwrap().into_os_string().into_encoded_bytes(),
            _ => Vec::new(),
        };
        if m.is_dir() {
            todo.extend(fs::read_dir(&p).unwrap().map(|e| e.unwrap().path()));
        }
        // The directory around the sources is nobody's, and a link's time is that of the test.
        let time = if p == dir || m.is_symlink() { 0 } else { m.mtime() };
        out.insert(p.strip_prefix(dir).unwrap().to_owned(), (m.mode(), time, content));
    }
    out
}

fn at(dir: &Path, mtime: i64) {
    let times = fs::FileTimes::new().set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(mtime as u64));
    fs::File::open(dir).unwrap().set_times(times).unwrap();
}

fn mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// A place of work, and what is durable of the intent log.
struct Bench {
    dir: tempfile::TempDir,
    disk: RefCell<RollbackLog>,
}

fn dress(mode: u32, mtime_s: i64) -> Option<DirAttributes> {
    use rustix::process::{getegid, geteuid};
    let (uid, gid) = (geteuid().as_raw(), getegid().as_raw());
    Some(DirAttributes { mode, uid, gid, mtime_s, mtime_ns: 0, xattrs: Vec::new() })
}

impl Bench {
    /// A directory, a file, and a directory that is gone, with what a checkpoint holds of them.
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let d = dir.path().to_owned();
        let file = |p: &str, text: &str| {
            let p = d.join(p);
            fs::create_dir_all(p.parent().unwrap()).unwrap();
            fs::write(&p, text).unwrap();
            at(&p, 1_000_000);
        };
        for (p, text) in [("src/a", "new a"), ("src/d/x", "x"), ("src/only-now", "1"), ("src/cache/c", "c")] {
            file(p, text);
        }
        file("src/d/e/film", "the only copy");
        file("src/closed/x", "x");
        symlink("a", d.join("src/link")).unwrap();
        fs::hard_link(d.join("src/a"), d.join("src/hard")).unwrap();
        file("file", "what is there");
        file("file-not", "it stays");
        let all = format!("src/{FOLDER}");
        for (p, text) in [("a", "old a"), ("d/y", "y"), ("only-then/z", "z")] {
            file(&format!("{all}/new/{p}"), text);
        }
        fs::create_dir(d.join(&all).join(OLD)).unwrap();
        for (id, name) in [(2, "file"), (3, "gone")] {
            let folder = d.join(format!("{FOLDER}-{id}"));
            fs::create_dir_all(folder.join(OLD)).unwrap();
            file(&format!("{FOLDER}-{id}/new/{name}{}", if id == 3 { "/w" } else { "" }), "as it was");
        }
        let mut dirs = vec![d.clone()];
        while let Some(dir) = dirs.pop() {
            dirs.extend(
                fs::read_dir(&dir).unwrap().map(|e| e.unwrap().path()).filter(|p| p.is_dir() && !p.is_symlink()),
            );
            at(&dir, 1_000_000);
        }
        mode(&d.join("src"), 0o750);
        at(&d.join("src"), 2_000_000);
        let held = |path: &str, after: u32| {
            mode(&d.join("src").join(path), 0o755);
            let dir = HeldDir { before: dress(0o755, 1_000_000).unwrap(), after: dress(after, 700_000) };
            (PathBytes(path.into()), dir)
        };
        let swap = |i: u8, sub: &str, only: Option<&str>| Swap {
            source: SourceId([i; 16]),
            path: PathBytes(b"/s".to_vec()),
            dir: PathBytes(d.join(sub).into_os_string().into_encoded_bytes()),
            only: only.map(|n| PathBytes(n.as_bytes().to_vec())),
            logs: Vec::new(),
            stay: if only.is_none() { vec![PathBytes(b"cache".to_vec())] } else { Vec::new() },
            spared: if only.is_none() { [PathBytes(b"d/e/film".to_vec())].into() } else { Default::default() },
            changes: Changes::all(),
            held: if only.is_none() { [held("d", 0o750), held("d/e", 0o755)].into() } else { Default::default() },
            folder: if only.is_none() { FOLDER.into() } else { format!("{FOLDER}-{i}") },
            step: SwapStep::Waiting,
            before: only.is_none().then(|| dress(0o750, 2_000_000)).flatten(),
            after: only.is_none().then(|| dress(0o711, 500_000)).flatten(),
            ajar: None,
            files: 1,
            bytes: 1,
            unchanged_bytes: 0,
        };
        let swaps = vec![swap(1, "src", None), swap(2, "", Some("file")), swap(3, "", Some("gone"))];
        let intent_log = RollbackLog::new(CheckpointId([1; 16]), 7, 1, swaps);
        Self { dir, disk: RefCell::new(intent_log) }
    }

    fn tree(&self) -> Tree {
        tree(self.dir.path())
    }

    fn path(&self, p: &str) -> PathBuf {
        self.dir.path().join(p)
    }

    /// Runs steps on what is durable, until the `cut`-th moment. Answers whether they came to their end, and what was
    /// told.
    fn run(
        &self,
        cut: usize,
        steps: impl Fn(&mut RollbackLog, &mut SwapEffects<'_>) -> Result<(), RollbackError>,
    ) -> Result<Vec<Text>, &'static str> {
        let mut intent_log = self.disk.borrow().clone();
        let (mut passed, mut last) = (0, "");
        let mut save = |j: &RollbackLog| {
            // Read the intent log back, as after a crash.
            *self.disk.borrow_mut() = serde_json::from_slice(&serde_json::to_vec(j).unwrap()).unwrap();
            Ok(())
        };
        let mut pass = |name: &'static str| {
            passed += 1;
            last = name;
            if passed == cut { Err(RollbackError::NoCheckpoint(0)) } else { Ok(()) }
        };
        let mut effects = SwapEffects { save: &mut save, pass: &mut pass, told: Vec::new(), natural: 0 };
        let done = steps(&mut intent_log, &mut effects);
        let told = std::mem::take(&mut effects.told);
        match done {
            Ok(()) => Ok(told),
            Err(RollbackError::NoCheckpoint(_)) => Err(last),
            Err(e) => panic!("after {passed} moments, {last}: {e:?}"),
        }
    }

    fn to_the_end(&self, steps: impl Fn(&mut RollbackLog, &mut SwapEffects<'_>) -> Result<(), RollbackError>) {
        assert_eq!(self.run(usize::MAX, steps), Ok(Vec::new()));
    }
}

/// The tree before, and the tree when all has changed places.
fn both() -> (Tree, Tree) {
    let b = Bench::new();
    let before = b.tree();
    b.to_the_end(forward);
    assert_eq!(b.disk.borrow().phase, RollbackPhase::Swapped);
    (before, b.tree())
}

#[test]
fn a_rollback_swaps_all_entries_except_those_that_stay() {
    let (before, after) = both();
    let b = Bench::new();
    b.to_the_end(forward);
    let names: Vec<String> = after.keys().map(|p| p.display().to_string()).filter(|p| p.starts_with("src")).collect();
    let wanted = [
        "src",
        "src/a",
        "src/cache",
        "src/cache/c",
        "src/d",
        "src/d/e",
        "src/d/e/film",
        "src/d/y",
        "src/only-then",
        "src/only-then/z",
    ];
    assert_eq!(names, wanted);
    let src = &after[Path::new("src")];
    assert_eq!((src.0 & 0o7777, src.1), (0o711, 500_000));
    assert_eq!(after[Path::new("src/d")].0 & 0o7777, 0o750);
    assert_eq!(after[Path::new("src/a")].2, b"old a");
    assert_eq!(after[Path::new("file")].2, b"as it was");
    assert_eq!(after[Path::new("file-not")], before[Path::new("file-not")]);
    assert!(after.contains_key(Path::new("gone/w")) && !before.contains_key(Path::new("gone")));
    let kept = b.path(&format!("src/{FOLDER}/old"));
    let same = |p: &str| fs::metadata(kept.join(p)).unwrap().ino();
    assert_eq!(same("a"), same("hard"), "names of one file stay names of one file");
    b.to_the_end(back);
    assert_eq!(b.tree(), before);
    assert_eq!(b.disk.borrow().phase, RollbackPhase::Undone);
    assert!(b.path(&format!("src/{FOLDER}/new/only-then/z")).exists(), "what had stood there is kept too");
}

#[test]
fn a_rollback_interrupted_anywhere_can_be_continued_or_undone() {
    let (before, after) = both();
    let mut names = std::collections::BTreeSet::new();
    for cut in 1.. {
        let b = Bench::new();
        let Err(name) = b.run(cut, forward) else {
            assert!(cut > 30, "{cut}");
            break;
        };
        names.insert(name);
        // Nothing was moved before it was announced.
        let phase = b.disk.borrow().phase;
        assert!(phase != RollbackPhase::Staging || b.tree() == before, "{cut}");
        if phase != RollbackPhase::Swapped {
            match phase {
                RollbackPhase::Staging | RollbackPhase::Swapping => b.to_the_end(forward),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(b.tree(), after, "cut at {cut}, {name}");

        let b = Bench::new();
        assert!(b.run(cut, forward).is_err());
        if b.disk.borrow().phase != RollbackPhase::Staging {
            b.to_the_end(back);
            assert_eq!(b.tree(), before, "undone after {cut}, {name}");
        }
    }
    assert_eq!(
        names.into_iter().collect::<Vec<_>>(),
        ["rollback-journal:after", "rollback-journal:before", "rollback-move:after", "rollback-move:before"]
    );
}

#[test]
fn an_undo_interrupted_anywhere_can_be_continued() {
    let (before, _) = both();
    // Of a rollback that was done, and of one that was cut half way.
    for forward_cut in [usize::MAX, 14, 20] {
        for cut in 1.. {
            let b = Bench::new();
            let _ = b.run(forward_cut, forward);
            if b.run(cut, back).is_ok() {
                assert!(cut > 5);
                break;
            }
            if b.disk.borrow().phase != RollbackPhase::Undone {
                b.to_the_end(back);
            }
            assert_eq!(b.tree(), before, "cut at {forward_cut} and at {cut}");
        }
    }
}

#[test]
fn files_created_during_a_rollback_are_kept_and_reported() {
    let (_, after) = both();
    // The third moment of moving: `a` has gone aside.
    let b = Bench::new();
    let cut = (1..).find(|cut| {
        let b = Bench::new();
        b.run(*cut, forward).is_err() && !b.path("src/a").exists()
    });
    assert!(b.run(cut.unwrap(), forward).is_err());
    fs::write(b.path("src/a"), "written meanwhile").unwrap();
    let told = b.run(usize::MAX, forward).unwrap();
    assert!(told.len() == 1 && told[0].english().contains("src/a was recreated"), "{told:?}");
    assert_eq!(b.tree(), after);
    let late = b.path(&format!("src/{FOLDER}/{LATE}/0/a"));
    assert_eq!(fs::read(late).unwrap(), b"written meanwhile");
    assert_eq!(fs::read(b.path(&format!("src/{FOLDER}/old/a"))).unwrap(), b"new a");
    assert!(has_late(&b.disk.borrow().swaps[0]));
}

#[test]
fn a_directory_that_is_closed_to_its_owner_is_closed_again_wherever_the_move_was_cut() {
    let closed = |b: &Bench| {
        mode(&b.path("src/closed"), 0o500);
        b.disk.borrow_mut().phase = RollbackPhase::Swapping;
        b.disk.borrow_mut().swaps[0].step = SwapStep::Aside;
    };
    // Root may move it as it is, so the way that others need is gone by hand.
    let move_d = |intent_log: &mut RollbackLog, effects: &mut SwapEffects<'_>| {
        let sides = SwapDirs::open(&intent_log.swaps[0])?;
        assert!(is_closed(sides.fd(SwapSide::Place), c"closed") && !is_closed(sides.fd(SwapSide::Place), c"a"));
        carry_closed(intent_log, 0, &sides, c"closed", (SwapSide::Place, SwapSide::Old), effects)
    };
    let mode_of = |p: PathBuf| fs::metadata(p).unwrap().mode() & 0o7777;
    for cut in 1..=4 {
        let b = Bench::new();
        closed(&b);
        let end = b.run(cut, move_d);
        assert_eq!(end.is_ok(), cut == 4, "{end:?}");
        if cut == 3 {
            assert_eq!((end, mode_of(b.path("src/closed"))), (Err("rollback-ajar"), 0o700));
        }
        b.to_the_end(forward);
        assert_eq!(mode_of(b.path(&format!("src/{FOLDER}/old/closed"))), 0o500, "{cut}");
        b.to_the_end(back);
        assert_eq!(mode_of(b.path("src/closed")), 0o500, "{cut}");
    }
}

#[test]
fn a_disk_that_is_not_there_is_no_empty_folder() {
    let b = Bench::new();
    fs::rename(b.path(&format!("src/{FOLDER}")), b.path("away")).unwrap();
    let mut intent_log = b.disk.borrow().clone();
    let mut effects = SwapEffects { save: &mut |_| Ok(()), pass: &mut |_| Ok(()), told: Vec::new(), natural: 0 };
    assert!(matches!(forward(&mut intent_log, &mut effects), Err(RollbackError::Gone { .. })));
    assert!(b.path("src/a").exists());
}

#[test]
fn steps_that_do_not_follow_each_other_are_refused() {
    let b = Bench::new();
    b.to_the_end(forward);
    let refused = |steps: fn(&mut RollbackLog, &mut SwapEffects<'_>) -> Result<(), RollbackError>| {
        let mut intent_log = b.disk.borrow().clone();
        let mut effects = SwapEffects { save: &mut |_| Ok(()), pass: &mut |_| Ok(()), told: Vec::new(), natural: 0 };
        matches!(steps(&mut intent_log, &mut effects), Err(RollbackError::WrongStep))
    };
    assert!(refused(forward), "it is done already");
    b.to_the_end(back);
    assert!(refused(back) && refused(forward), "it is undone");
}
