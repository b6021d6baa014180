//! Sources that are in each other: whatever their patterns and the order of backups, every command shows the disk as
//! each path was last read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use zoneward_sectors::scan::glob::Excludes;

use crate::support::{Bench, exits, kept_folders, noise, words_in, write_file};

/// Files by their path below the source around all others.
type Files = BTreeMap<String, String>;

/// Numbers that are the same for the same seed.
struct ThreadRandom(std::vec::IntoIter<u8>);

impl ThreadRandom {
    fn new(seed: u64) -> Self {
        Self(noise(seed, 4096).into_iter())
    }

    fn below(&mut self, n: usize) -> usize {
        usize::from(self.0.next().unwrap()) % n
    }
}

const NAMES: [&str; 3] = ["a", "b", "c"];
const TOPS: [&str; 4] = ["", "a", "a/b", "c"];
const PATTERNS: [&str; 5] = ["b", "a/c", "c/", "a/**", "*.none"];

/// Files below a directory; its folders too, with nothing in them.
fn files(dir: &Path) -> Files {
    let (mut out, mut todo) = (Files::new(), vec![dir.to_owned()]);
    while let Some(at) = todo.pop() {
        for e in fs::read_dir(&at).into_iter().flatten() {
            let path = e.unwrap().path();
            let name = path.strip_prefix(dir).unwrap().to_str().unwrap().to_owned();
            match path.is_dir() {
                true => {
                    out.insert(name, "a folder".into());
                    todo.push(path);
                }
                false => drop(out.insert(name, fs::read_to_string(&path).unwrap())),
            }
        }
    }
    out
}

struct World {
    b: Bench,
    dice: ThreadRandom,
    rules: Vec<Excludes>,
    /// The content that was last read at each path.
    known: Files,
    /// Sources that were read.
    read: BTreeSet<&'static str>,
    made: usize,
}

impl World {
    fn new(seed: u64, with_patterns: bool) -> Self {
        let (b, mut dice) = (Bench::new(), ThreadRandom::new(seed));
        b.init();
        fs::create_dir_all(b.path("src/a/b")).unwrap();
        fs::create_dir(b.path("src/c")).unwrap();
        let mut rules = Vec::new();
        for top in TOPS {
            let mut chosen: Vec<String> = (0..2).map(|_| PATTERNS[dice.below(PATTERNS.len())].to_owned()).collect();
            chosen.truncate(if with_patterns { dice.below(3) } else { 0 });
            let path = b.path("src").join(top);
            let priority = dice.below(5).to_string();
            let mut args = vec!["source", "add", path.to_str().unwrap(), "--priority", &priority];
            chosen.iter().for_each(|p| args.extend(["--exclude", p]));
            b.expect(0, &args);
            rules.push(Excludes::new(&chosen).unwrap());
        }
        Self { b, dice, rules, known: Files::new(), read: BTreeSet::new(), made: 0 }
    }

    fn src(&self) -> PathBuf {
        self.b.path("src")
    }

    /// Writes, replaces or removes something. The roots of the sources stay.
    fn edit(&mut self) {
        let depth = 1 + self.dice.below(3);
        let name = (0..depth).map(|_| NAMES[self.dice.below(3)]).collect::<Vec<_>>().join("/");
        let path = self.src().join(&name);
        if TOPS.iter().any(|t| Path::new(t).starts_with(&name)) {
            return;
        }
        let _ = fs::remove_file(&path);
        let _ = fs::remove_dir_all(&path);
        self.made += 1;
        if self.dice.below(4) > 0 && fs::create_dir_all(path.parent().unwrap()).is_ok() {
            fs::write(&path, format!("{name} {}", self.made)).unwrap();
        }
    }

    fn backup(&mut self) {
        let i = self.dice.below(TOPS.len());
        let top = self.src().join(TOPS[i]);
        self.b.expect(0, &["backup", top.to_str().unwrap(), "--allow-empty"]);
        self.read.insert(TOPS[i]);
        let now = files(&self.src());
        let inside = |p: &str| Path::new(p).starts_with(TOPS[i]) && p != TOPS[i];
        let all: BTreeSet<String> = self.known.keys().chain(now.keys()).filter(|p| inside(p)).cloned().collect();
        for path in all {
            if self.looked(i, &path, &now) {
                self.known.remove(&path);
                self.known.extend(now.get(&path).map(|text| (path.clone(), text.clone())));
            }
        }
        let above = Path::new(TOPS[i]).ancestors().map(|p| p.to_str().unwrap().to_owned()).filter(|p| !p.is_empty());
        self.known.extend(above.map(|p| (p, "a folder".into())));
    }

    /// Whether a source learns how things stand at a path: not behind the first thing that it leaves out.
    fn looked(&self, i: usize, path: &str, now: &Files) -> bool {
        let ends = path.match_indices('/').map(|(n, _)| n).chain([path.len()]);
        for way in ends.map(|n| &path[..n]).filter(|p| p.len() > TOPS[i].len()) {
            let full = self.src().join(way);
            let is_dir = now.get(way).or(self.known.get(way)).is_some_and(|t| t == "a folder");
            let rel = Path::new(way).strip_prefix(TOPS[i]).unwrap().to_str().unwrap();
            match (self.rules[i].matches(rel.as_bytes(), full.to_str().unwrap().as_bytes(), is_dir), now.get(way)) {
                (true, _) => return false,
                (false, Some(text)) if text == "a folder" => {}
                (false, _) => return true,
            }
        }
        true
    }

    /// The files that `ls` lists, each as `cat` prints it.
    fn listed(&self) -> Files {
        let src = self.src();
        let mut out = Files::new();
        for line in self.b.expect(0, &["ls", "latest"]).lines() {
            let Ok(name) = Path::new(line).strip_prefix(&src) else { continue };
            let name = name.to_str().unwrap().to_owned();
            let o = self.b.run(&["cat", "latest", line]);
            let text = if o.status.success() { String::from_utf8(o.stdout).unwrap() } else { "a folder".into() };
            assert_eq!(out.insert(name, text), None, "{line} is listed twice");
        }
        out.remove("");
        out
    }
}

#[ignore = "slow"]
#[test]
fn every_command_shows_the_disk_as_each_path_was_last_read() {
    for seed in 1..=6 {
        let mut w = World::new(seed, seed % 2 == 0);
        for _ in 0..6 {
            (0..8).for_each(|_| w.edit());
            w.backup();
        }
        let want = w.known.clone();
        assert_eq!(w.listed(), want, "seed {seed}: ls and cat");
        w.b.expect(0, &["restore", "latest", "--to", "out"]);
        assert_eq!(files(&w.b.restored("out")), want, "seed {seed}: restore --to");
        if w.b.rescue("target", "rescued") {
            assert_eq!(files(&w.b.restored("rescued")), want, "seed {seed}: rescue.py");
        }
        // Nothing differs from itself, however it is divided among sources.
        w.b.says(0, &["diff", "latest", "latest"], "0 new, 0 changed, 0 removed");
        (0..5).for_each(|_| w.edit());
        if seed % 2 == 1 {
            // Without patterns nothing stays behind.
            w.b.expect(0, &["rollback", "latest", "--apply"]);
            let mut now = files(&w.src());
            // Ignore paths outside the sources that were read.
            let known = |p: &str| w.read.iter().any(|t| Path::new(p).starts_with(t) || Path::new(t).starts_with(p));
            now.retain(|p, _| !p.contains(".zoneward-rollback-") && known(p));
            assert_eq!(now, want, "seed {seed}: rollback");
        } else {
            w.b.run(&["restore", "latest", "--in-place"]);
            let now = files(&w.src());
            let other: Vec<_> = want.iter().filter(|(p, text)| now.get(*p) != Some(text)).collect();
            // A folder that holds something newer is in nobody's way but a file's.
            assert!(other.iter().all(|(p, _)| now.get(*p).is_some_and(|t| t == "a folder")), "seed {seed}: {other:?}");
        }
    }
}

/// The folder that leads to the inner source came to be after the outer one was read: nothing that is stored tells of
/// it.
#[test]
fn delete_spares_an_inner_source_and_puts_its_changed_files_aside_in_it() {
    let b = Bench::with_zone();
    let (src, inner) = (b.path("src"), b.path("src/later/inner"));
    fs::write(src.join("f"), "f").unwrap();
    b.expect(0, &["backup", "src"]);
    write_file(&inner.join("g"), "g");
    b.expect(0, &["backup", inner.to_str().unwrap()]);
    fs::write(inner.join("g"), "of today").unwrap();
    fs::write(src.join("stray"), "later").unwrap();
    b.expect(0, &["restore", "latest", "--in-place", "--delete"]);
    assert_eq!((fs::read(inner.join("g")).unwrap(), src.join("stray").exists()), (b"g".to_vec(), false));
    let kept = |dir: &Path, name: &str| fs::read_to_string(kept_folders(dir)[0].join(name)).unwrap();
    assert_eq!((kept(&inner, "g"), kept(&src, "stray")), ("of today".into(), "later".into()));
}

#[test]
fn an_inner_source_behind_a_link_comes_back_with_the_folders_that_lead_to_it() {
    let b = Bench::with_zone();
    let (src, inner) = (b.path("src"), b.path("src/docs/thesis"));
    fs::create_dir_all(&inner).unwrap();
    fs::write(src.join("f"), "f").unwrap();
    for source in [&src, &inner] {
        b.expect(0, &["source", "add", source.to_str().unwrap()]);
    }
    fs::rename(src.join("docs"), b.path("disk")).unwrap();
    std::os::unix::fs::symlink(b.path("disk"), src.join("docs")).unwrap();
    fs::write(inner.join("t"), "t").unwrap();
    b.expect(0, &["backup"]);
    // There only one of the two can be: nothing is left out unsaid.
    b.says(3, &["restore", "latest", "--to", "out"], "src/docs: at this path the checkpoint has both a link");
    let want = [("docs", "a folder"), ("docs/thesis", "a folder"), ("docs/thesis/t", "t"), ("f", "f")];
    assert_eq!(files(&b.restored("out")), want.map(|(p, text)| (p.into(), text.into())).into());
    // In place there is space for both.
    fs::write(inner.join("t"), "of today").unwrap();
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert_eq!((fs::read(inner.join("t")).unwrap(), src.join("docs").is_symlink()), (b"t".to_vec(), true));
    for (name, text) in [("docs/thesis/t", "of today"), ("f", "of today")] {
        fs::write(src.join(name), text).unwrap();
    }
    b.expect(0, &["rollback", "latest", "--apply"]);
    let now = (fs::read(inner.join("t")).unwrap(), fs::read(src.join("f")).unwrap(), src.join("docs").is_symlink());
    assert_eq!(now, (b"t".to_vec(), b"f".to_vec(), true));
}

/// The folder that holds the inner source was moved to another disk: what both hold goes there, through its link.
#[test]
fn an_inner_source_goes_through_the_link_that_its_folder_is_now() {
    let b = Bench::with_zone();
    let (src, docs, inner) = (b.path("src"), b.path("src/docs"), b.path("src/docs/thesis"));
    fs::create_dir_all(&inner).unwrap();
    let write = |text: [&str; 2]| {
        for (name, text) in ["note", "thesis/t"].into_iter().zip(text) {
            fs::write(docs.join(name), text).unwrap();
        }
    };
    write(["note", "t"]);
    for source in [&src, &inner] {
        b.expect(0, &["source", "add", source.to_str().unwrap()]);
    }
    b.expect(0, &["backup"]);
    fs::rename(&docs, b.path("disk")).unwrap();
    std::os::unix::fs::symlink(b.path("disk"), &docs).unwrap();
    for path in [&src, &inner] {
        write(["of today", "of today"]);
        b.expect(0, &["restore", "latest", path.to_str().unwrap(), "--in-place"]);
        let now = ["note", "thesis/t"].map(|name| fs::read_to_string(b.path("disk").join(name)).unwrap());
        let note = if path == &src { "note" } else { "of today" };
        assert!(docs.is_symlink() && now == [note, "t"], "{now:?}");
    }
}

/// An export holds the files that every command shows, though the user's source was read before another one.
#[test]
fn an_export_holds_the_newest_state_of_a_users_source() {
    let b = Bench::with_zone();
    fs::create_dir(b.path("src/ann")).unwrap();
    let (src, ann) = (b.path("src"), b.path("src/ann"));
    let (src, ann) = (src.to_str().unwrap(), ann.to_str().unwrap());
    b.write("src/ann/thesis", "old");
    b.write("src/ann/gone", "old");
    b.expect(0, &["backup", ann]);
    b.write("src/ann/thesis", "newer");
    fs::remove_file(b.path("src/ann/gone")).unwrap();
    b.expect(0, &["backup", src]);
    b.expect(0, &["user", "add", "ann", "--source", ann]);
    b.expect(0, &["user", "key", "ann", "--kit", "ann.html"]);
    b.expect(0, &["user", "export", "ann", "--to", "taken"]);

    let mut c = b.command(&["--home", "hers", "recover", "--target", "taken", "--to", "out"]);
    c.env("ZONEWARD_PASSPHRASE", words_in(&b.path("ann.html")));
    exits(0, &mut c);
    let out = b.restored("out").join("ann");
    assert_eq!(files(&out), Files::from([("thesis".into(), "newer".into())]));
}

#[test]
fn a_source_keeps_what_a_refused_one_inside_it_holds() {
    let b = Bench::with_zone();
    let (src, inner) = (b.path("src"), b.path("src/disk/photos"));
    fs::create_dir_all(&inner).unwrap();
    for file in [src.join("f"), inner.join("a"), inner.join("b")] {
        fs::write(file, "text").unwrap();
    }
    let listed = || b.expect(0, &["ls", "latest"]).lines().filter(|l| l.contains("/photos/")).count();
    b.expect(0, &["backup", "src", inner.to_str().unwrap()]);
    assert_eq!(listed(), 2);
    // Its disk is not mounted: the folder is empty, or gone too.
    let away = b.path("away");
    fs::rename(&inner, &away).unwrap();
    fs::create_dir(&inner).unwrap();
    fs::write(src.join("f"), "of today").unwrap();
    for args in [&["backup"][..], &["backup", "--full"]] {
        b.says_all(4, args, &["ZW-1401", "disk/photos: cannot check it for changes"]);
        assert_eq!(listed(), 2, "{args:?}");
    }
    fs::remove_dir(&inner).unwrap();
    b.expect(3, &["backup", "src"]);
    assert_eq!(listed(), 2);
    let f = b.expect(0, &["cat", "latest", src.join("f").to_str().unwrap()]);
    assert_eq!(f, "of today", "the rest goes on");
    // It is back; and then a person says that it is gone.
    fs::rename(&away, &inner).unwrap();
    b.expect(0, &["backup"]);
    fs::remove_file(inner.join("a")).unwrap();
    fs::remove_file(inner.join("b")).unwrap();
    b.expect(0, &["backup", "--allow-empty"]);
    assert_eq!(listed(), 0);
}
