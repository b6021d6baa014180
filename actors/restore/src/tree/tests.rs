use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, CheckpointKind, CheckpointState, Source, Task, TaskState};
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, Stamp};
use zoneward_sources::excludes::left_out;

use super::*;

fn entry(path: &str, kind: EntryKind, size: u64) -> Entry {
    let (mtime, ctime) = (Stamp::default(), Stamp::default());
    let meta = Meta { kind, mode: 0o644, uid: 1, gid: 1, mtime, ctime, ino: 1, nlink: 1, size, rdev: (0, 0) };
    let (xattrs, link, extents) = Default::default();
    Entry { path: path.into(), meta, xattrs, link, extents, unsteady: false, form: Default::default() }
}

fn source(path: &str, excludes: &[&str]) -> Source {
    Source {
        excludes: excludes.iter().map(|e| (*e).to_owned()).collect(),
        ..Source::new(SourceId::random(), path.into(), vec![NodeId([1; 16])])
    }
}

/// A checkpoint of sources with their catalogs, without a zone around it.
#[derive(Default)]
struct Stored {
    state: State,
    checkpoint: Option<CheckpointId>,
    catalogs: BTreeMap<LayerId, Vec<Entry>>,
}

impl Stored {
    /// Stores what a source is, read at this moment.
    fn put(&mut self, source: &Source, as_of_ms: u64, entries: Vec<Entry>) -> &mut Task {
        let id = *self.checkpoint.get_or_insert_with(CheckpointId::random);
        let (layer, node) = (LayerId::random(), NodeId([1; 16]));
        self.state.sources.insert(source.id, source.clone());
        self.catalogs.insert(layer, entries);
        let first = Checkpoint {
            id,
            seq: 1,
            kind: CheckpointKind::Full,
            state: CheckpointState::Published,
            node,
            started_ms: 1,
            stamped_ms: Default::default(),
            finished_ms: None,
            tasks: Vec::new(),
            refused: Vec::new(),
            allow_empty: false,
            tags: BTreeSet::new(),
            forgotten: None,
            credit_ms: 0,
            rewrite: None,
            interrupted: false,
            forgotten_sources: Default::default(),
            folds: Vec::new(),
            taken_ms: None,
        };
        self.state.checkpoints.insert_new(id, first);
        let c = self.state.checkpoints.get_mut(&id).unwrap();
        c.tasks.retain(|t| t.source != source.id);
        c.tasks.push(Task::new(source.id, TaskState::Done, vec![layer], as_of_ms));
        c.tasks.last_mut().unwrap()
    }

    fn open(&self, layers: &[LayerId]) -> Result<MergedEntries, CatalogError> {
        let lines = |l: &LayerId| self.catalogs[l].clone().into_iter().map(|e| Ok(CatalogLine::Entry(e)));
        MergedEntries::new(layers.iter().map(|l| Box::new(lines(l)) as Box<dyn Iterator<Item = _> + Send>).collect())
    }

    /// All that is told at `top` and below, by full paths.
    fn told(&self, top: &str) -> Vec<Entry> {
        let mut out = Vec::new();
        for branch in tree_of(&self.state, NodeId([1; 16]), self.checkpoint.unwrap()) {
            for told in branch.entries(top.as_bytes(), |l| self.open(l)).unwrap() {
                let mut entry = told.unwrap().entry;
                entry.path = join(top.as_bytes(), &entry.path);
                out.push(entry);
            }
        }
        assert!(out.windows(2).all(|w| path_cmp(&w[0].path, &w[1].path).is_lt()), "each path once, in order");
        out
    }

    fn sizes(&self, top: &str) -> BTreeMap<String, u64> {
        self.told(top).into_iter().map(|e| (String::from_utf8(e.path).unwrap(), e.meta.size)).collect()
    }
}

fn sizes<const N: usize>(all: [(&str, u64); N]) -> BTreeMap<String, u64> {
    all.into_iter().map(|(p, n)| (p.to_owned(), n)).collect()
}

#[test]
fn the_source_that_looked_last_decides_content_and_deletions() {
    use PathVerdict::{Gone, Holds, Silent};
    for (words, want) in [
        (&[Holds, Holds][..], Some(0)),
        (&[Gone, Holds], None),
        (&[Silent, Holds], Some(1)),
        (&[Silent, Gone, Holds], None),
        (&[Silent, Silent], None),
    ] {
        assert_eq!(speaks_for(words, |_, _| true), want, "{words:?}");
    }
    assert_eq!(speaks_for(&[Gone, Holds], |_, _| false), Some(1), "another disk's word does not count");
}

/// `/x` as it was read at 2, and `/x/in` at 1.
fn nested(outer: Source, inner: Vec<Entry>) -> (Stored, Source) {
    use EntryKind::{Dir, File};
    let mut held = Stored::default();
    let files = vec![entry("", Dir, 0), entry("in", Dir, 0), entry("in/both", File, 2), entry("in/empty", Dir, 0)];
    held.put(&outer, 2, files);
    held.put(&source("/x/in", &[]), 1, [vec![entry("", Dir, 9)], inner].concat());
    (held, outer)
}

#[test]
fn a_source_does_not_decide_paths_that_it_excludes() {
    use EntryKind::{Dir, File};
    let inner =
        vec![entry("a.log", File, 1), entry("both", File, 1), entry("empty", Dir, 1), entry("empty/f", File, 1)];
    let base = [("x", 0), ("x/in", 0), ("x/in/both", 2), ("x/in/empty", 0)];
    let with = |more: &[(&str, u64)]| {
        base.iter().chain(more).map(|(p, n)| ((*p).to_owned(), *n)).collect::<BTreeMap<String, u64>>()
    };
    let told = |change: &dyn Fn(&mut Source), excluded| {
        let mut outer = source("/x", &[]);
        change(&mut outer);
        let (mut held, outer) = nested(outer, inner.clone());
        let tasks = &mut held.state.checkpoints.values_mut().next().unwrap().tasks;
        tasks.iter_mut().find(|t| t.source == outer.id).unwrap().stats.excluded = excluded;
        held.sizes("")
    };
    assert_eq!(told(&|_| {}, 0), with(&[]), "all of it was looked at");
    assert_eq!(told(&|s| s.excludes = vec!["*.log".into()], 1), with(&[("x/in/a.log", 1)]));
    assert_eq!(told(&|s| s.excludes = vec!["*.txt".into()], 1), with(&[]));
    // A disk may have been mounted there.
    assert_eq!(told(&|s| s.one_file_system = true, 1), with(&[("x/in/empty/f", 1)]));
    // Nobody can tell what was left out, or the patterns say nothing.
    let all = with(&[("x/in/a.log", 1), ("x/in/empty/f", 1)]);
    assert_eq!(told(&|_| {}, 1), all);
    assert_eq!(told(&|s| s.excludes = vec!["[".into()], 1), all);
    // Another device's disk is a tree of its own.
    let apart = told(&|s| s.nodes = vec![NodeId([2; 16])], 0);
    assert!(apart.contains_key("x/in/a.log") && apart.keys().any(|path| path.contains("2020202:/x")), "{apart:?}");
}

/// Where a clock was ahead, time stands still until it is reached.
#[test]
fn the_later_checkpoint_wins_if_two_sources_looked_at_the_same_time() {
    let (mut held, outer) = nested(source("/x", &[]), vec![entry("both", EntryKind::File, 1)]);
    let id = held.checkpoint.unwrap();
    let second = held.state.checkpoints.get_mut(&id).unwrap();
    second.seq = 2;
    second.tasks.iter_mut().for_each(|t| t.as_of_ms = 7);
    let mut first = Checkpoint { id: CheckpointId::random(), seq: 1, ..second.clone() };
    assert_eq!(held.sizes("")["x/in/both"], 1, "both were read in one: the deeper one speaks");
    let second = held.state.checkpoints.get_mut(&id).unwrap();
    second.tasks.iter_mut().filter(|t| t.source != outer.id).for_each(|t| t.state = TaskState::Carried);
    first.tasks.retain(|t| t.source != outer.id);
    held.state.checkpoints.insert(first.id, first);
    assert_eq!(held.sizes("")["x/in/both"], 2);
}

/// A pattern that was taken back had left something out, and nothing says what.
#[test]
fn where_nobody_knows_what_was_left_out_nothing_counts_as_looked_at() {
    let (mut held, outer) = nested(source("/x", &[]), Vec::new());
    let left_out = |held: &Stored| {
        let all = tree_of(&held.state, NodeId([1; 16]), held.checkpoint.unwrap());
        all[0].leaves_out(b"later", false, &|| false)
    };
    assert!(!left_out(&held));
    let tasks = &mut held.state.checkpoints.values_mut().next().unwrap().tasks;
    tasks.iter_mut().find(|t| t.source == outer.id).unwrap().stats.excluded = 1;
    assert!(left_out(&held));
}

#[test]
fn an_unreadable_path_does_not_count_as_deleted() {
    use EntryKind::File;
    for (warning, unread, want) in [
        ("in/a: cannot open it: permission denied", 1, true),
        ("in: cannot list: permission denied", 1, true),
        ("in/ab: cannot open it: permission denied", 1, false),
        ("in/ab: cannot open it: permission denied", 2, true),
    ] {
        let (mut held, outer) = nested(source("/x", &[]), vec![entry("a", File, 1)]);
        let tasks = &mut held.state.checkpoints.values_mut().next().unwrap().tasks;
        let task = tasks.iter_mut().find(|t| t.source == outer.id).unwrap();
        (task.stats.unread, task.warnings) = (unread, [Text::plain(warning)].into());
        assert_eq!(held.sizes("").contains_key("x/in/a"), want, "{warning}, {unread}");
    }
}

#[test]
fn an_unreadable_path_that_is_too_long_for_its_warning_does_not_count_as_deleted() {
    let name = "\u{5907}".repeat(400);
    let (mut held, outer) = nested(source("/x", &[]), vec![entry(&name, EntryKind::File, 1)]);
    let tasks = &mut held.state.checkpoints.values_mut().next().unwrap().tasks;
    let task = tasks.iter_mut().find(|t| t.source == outer.id).unwrap();
    let warning = zoneward_zone::util::path_warnings::told(format!("in/{name}").as_bytes(), "cannot open it");
    (task.stats.unread, task.warnings) = (1, [warning].into());
    assert!(held.sizes("").contains_key(&format!("x/in/{name}")));
}

/// `/x/in` was read by its own source at some time. At 3 the outer one could not read it, and kept what it had seen at
/// 1.
#[test]
fn an_unreadable_path_keeps_the_time_of_its_last_read() {
    let told = |warning: &str, unread, inner_ms, is_known| {
        let dirs = ["", "in", "sub", "in/sub"];
        let all = |paths: &[&str], size| {
            let kind = |p| if dirs.contains(&p) { EntryKind::Dir } else { EntryKind::File };
            paths.iter().map(|p| entry(p, kind(*p), size)).collect()
        };
        let mut held = Stored::default();
        let outer = ["", "in", "in/a", "in/gone", "in/sub", "in/sub/f", "z"];
        let task = held.put(&source("/x", &[]), 3, all(&outer, 3));
        let mut before = task.clone();
        before.as_of_ms = 1;
        (task.stats.unread, task.warnings) = (unread, [Text::plain(warning)].into());
        held.put(&source("/x/in", &[]), inner_ms, all(&["", "a", "new", "sub", "sub/f", "sub/new"], 2));
        let now = held.state.checkpoints.values_mut().next().unwrap();
        now.seq = 2;
        let first = Checkpoint { id: CheckpointId::random(), seq: 1, tasks: vec![before], ..now.clone() };
        if is_known {
            held.state.checkpoints.insert(first.id, first);
        }
        let sizes = held.sizes("");
        let by = |size| {
            let mine = sizes.iter().filter(|(_, n)| **n == size).map(|(p, _)| p.trim_start_matches("x/"));
            mine.collect::<Vec<_>>().join(" ")
        };
        (by(3), by(2))
    };
    let kept = "in: cannot check it for changes: nothing is mounted there now";
    for (warning, unread, inner_ms, is_known, outer, inner) in [
        (kept, 1, 2, true, "x z", "in in/a in/new in/sub in/sub/f in/sub/new"),
        (kept, 1, 0, true, "x in in/a in/gone in/sub in/sub/f z", "in/new in/sub/new"),
        // Nobody can tell when it was seen: what only one holds is shown.
        (kept, 1, 0, false, "x in/gone z", "in in/a in/new in/sub in/sub/f in/sub/new"),
        // The folder itself was seen.
        ("in: cannot list: permission denied", 1, 2, true, "x in z", "in/a in/new in/sub in/sub/f in/sub/new"),
        ("in/a: permission denied (os error 13)", 1, 2, true, "x in in/gone in/sub in/sub/f z", "in/a"),
        ("in/a: changed while it was read", 0, 2, true, "x in in/a in/gone in/sub in/sub/f z", ""),
    ] {
        let want = (outer.to_owned(), inner.to_owned());
        assert_eq!(told(warning, unread, inner_ms, is_known), want, "{warning}, {inner_ms}, {is_known}");
    }
}

#[test]
fn nobody_knows_what_lies_below_a_folder_that_could_not_be_read() {
    let mut held = Stored::default();
    let all = ["", "in", "in/sub", "other"].map(|p| entry(p, EntryKind::Dir, 0));
    let task = held.put(&source("/x", &[]), 1, all.to_vec());
    (task.stats.unread, task.warnings) = (1, ["in: cannot list: permission denied".into()].into());
    let branch = tree_of(&held.state, NodeId([1; 16]), held.checkpoint.unwrap()).remove(0);
    let left_out = |path: &str| branch.leaves_out(path.as_bytes(), false, &|| false);
    assert_eq!(["in/x", "in/sub/x", "other/x"].map(left_out), [true, true, false]);
}

#[test]
fn a_cache_says_nothing_of_what_lies_in_it() {
    use EntryKind::{Dir, File};
    let mut outer = source("/x", &[]);
    outer.exclude_caches = true;
    let mut held = Stored::default();
    let tag = "in/CACHEDIR.TAG";
    held.put(&outer, 2, vec![entry("", Dir, 0), entry("in", Dir, 0), entry(tag, File, 2), entry("z", File, 2)]);
    let inner = ["", "A", "CACHEDIR.TAG", "f"].map(|p| entry(p, if p.is_empty() { Dir } else { File }, 1));
    held.put(&source("/x/in", &[]), 1, inner.to_vec());
    let want = [("x", 0), ("x/in", 0), ("x/in/A", 1), ("x/in/CACHEDIR.TAG", 2), ("x/in/f", 1), ("x/z", 2)];
    assert_eq!(held.sizes(""), sizes(want));
}

#[test]
fn a_hard_link_keeps_its_own_content() {
    use EntryKind::{Dir, File, HardLink};
    let mut file = entry("a", File, 7);
    file.meta.nlink = 3;
    let link = |path| Entry { link: b"a".to_vec(), ..entry(path, HardLink, 7) };
    let (held, _) = nested(source("/x", &["*.log"]), vec![file, link("b.log"), link("c.log")]);
    let all = held.told("x/in");
    let of = |path: &[u8]| all.iter().find(|e| e.path == path).map(|e| (e.meta.kind, e.meta.size, e.link.clone()));
    assert_eq!(of(b"x/in/a"), None, "the outer source found it gone");
    assert_eq!(of(b"x/in/b.log"), Some((File, 7, Vec::new())));
    assert_eq!(of(b"x/in/c.log"), Some((HardLink, 7, b"b.log".to_vec())));
    assert_eq!(of(b"x/in").map(|e| e.0), Some(Dir));
}

#[test]
fn hard_links_stay_linked_where_sources_overlap() {
    use EntryKind::{Dir, File, HardLink};
    let with = |kind, path: &str, link: &str| {
        let mut e = Entry { link: link.into(), ..entry(path, kind, 7) };
        (e.meta.ino, e.meta.nlink) = (9, 3);
        e
    };
    let mut held = Stored::default();
    let outer = vec![entry("", Dir, 0), with(File, "a", ""), entry("in", Dir, 0), with(HardLink, "in/b", "a")];
    held.put(&source("/x", &[]), 1, [outer, vec![with(HardLink, "z", "a")]].concat());
    held.put(&source("/x/in", &[]), 1, vec![entry("", Dir, 0), with(File, "b", "")]);
    let all: Vec<_> = held.told("x").into_iter().filter(|e| e.meta.kind != Dir).collect();
    let all: Vec<_> = all.iter().map(|e| (&e.path[..], e.meta.kind, &e.link[..])).collect();
    let want: [(&[u8], EntryKind, &[u8]); 3] =
        [(b"x/a", File, b""), (b"x/in/b", HardLink, b"a"), (b"x/z", HardLink, b"a")];
    assert_eq!(all, want);
}

#[test]
fn fresh_hard_links_stay_linked_unless_a_later_backup_saw_other_content() {
    use EntryKind::{Dir, File, HardLink};
    let data =
        |byte| zoneward_sectors::tree::entry::Extent::Data { sector: 0, offset: 0, len: 7, fingerprint: [byte; 32] };
    let file = |path: &str, ino, byte| {
        let mut e = Entry { extents: vec![data(byte)].into(), ..entry(path, File, 7) };
        (e.meta.ino, e.meta.nlink) = (ino, 2);
        e
    };
    for (outer_ino, inner_ino) in [(0, 0), (9, 0), (0, 9)] {
        for (inner_ms, byte, second_name) in [(1, 1, HardLink), (2, 1, HardLink), (2, 2, File)] {
            let mut held = Stored::default();
            let link = Entry { link: b"in/a".to_vec(), ..entry("z", HardLink, 7) };
            let outer = vec![entry("", Dir, 0), entry("in", Dir, 0), file("in/a", outer_ino, 1), link];
            held.put(&source("/x", &[]), 1, outer);
            held.put(&source("/x/in", &[]), inner_ms, vec![entry("", Dir, 0), file("a", inner_ino, byte)]);
            let all: Vec<_> = held.told("x").into_iter().filter(|e| e.meta.kind != Dir).collect();
            let case = format!("inodes {outer_ino} and {inner_ino}, content {byte} at {inner_ms}");
            assert_eq!(
                (all[0].extents.as_slice().unwrap(), all[1].meta.kind),
                (&[data(byte)][..], second_name),
                "{case}"
            );
        }
    }
}

#[test]
fn a_mute_source_decides_paths_but_yields_no_entries() {
    use EntryKind::File;
    let (held, outer) = nested(source("/x", &["*.log"]), vec![entry("a.log", File, 1), entry("both", File, 1)]);
    let all = held_by(&held.state, NodeId([1; 16]), held.checkpoint.unwrap()).into_iter();
    let all = all.map(|h| PlacedSource { mute: h.source == outer.id, ..PlacedSource::by_name(h) }).collect();
    let branch = branches(&held.state, held.checkpoint.unwrap(), all).remove(0);
    let told =
        branch.entries(b"x", |l| held.open(l)).unwrap().map(|t| String::from_utf8(t.unwrap().entry.path).unwrap());
    assert_eq!(told.collect::<Vec<_>>(), ["", "in", "in/a.log"], "only with the directories above it");
}

/// Names at three depths: enough for every way to be in each other.
const NAMES: [&str; 3] = ["a", "b", "c"];

fn universe() -> Vec<String> {
    let mut all: Vec<String> = NAMES.map(String::from).to_vec();
    for depth in [0, 1] {
        let upper: Vec<String> = all.iter().filter(|p| p.matches('/').count() == depth).cloned().collect();
        all.extend(upper.iter().flat_map(|p| NAMES.map(|n| format!("{p}/{n}"))));
    }
    all
}

/// A disk: files with what is in them, and directories.
type Disk = BTreeMap<String, Option<u64>>;

fn above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(i, _)| &path[..i])
}

/// Puts something at a path, as `rm -rf` and then a program would.
fn edit(disk: &mut Disk, path: &str, what: Option<Option<u64>>) {
    disk.retain(|p, _| p != path && !p.starts_with(&format!("{path}/")));
    let Some(what) = what else { return };
    for dir in above(path) {
        if disk.get(dir).is_some_and(Option::is_some) {
            return;
        }
        disk.insert(dir.to_owned(), None);
    }
    disk.insert(path.to_owned(), what);
}

#[derive(Clone, Debug)]
enum Act {
    Edit(usize, Option<Option<u64>>),
    Backup(usize),
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let what = prop_oneof![1 => Just(None), 1 => Just(Some(None)), 4 => (1u64..1000).prop_map(|n| Some(Some(n)))];
    let edit = (0usize..39, what).prop_map(|(i, what)| Act::Edit(i, what));
    proptest::collection::vec(prop_oneof![3 => edit, 1 => (0usize..4).prop_map(Act::Backup)], 1..60)
}

/// Whether a scan learns how things stand at the end of a way: it ends at the first thing that is left out.
fn looks<'p>(disk: &Disk, way: impl Iterator<Item = &'p str>, out: impl Fn(&str) -> bool) -> bool {
    for p in way {
        match (out(p), disk.get(p)) {
            (true, _) => return false,
            // Nothing is there, or a file: nothing is below it.
            (false, None | Some(Some(_))) => return true,
            (false, Some(None)) => {}
        }
    }
    true
}

/// A source's last reading: its time, and the state of each path that it looked at.
type Reading = (usize, BTreeMap<String, Option<Option<u64>>>);

proptest! {
    /// Sources in each other, with their own patterns, are read in any order while the disk changes. What a source says
    /// is what its last reading found: a path that it looked at before, and leaves out now, it says nothing of.
    #[test]
    fn a_tree_is_the_disk_as_each_path_was_last_read(
        acts in acts(),
        patterns in proptest::collection::vec(proptest::sample::subsequence(vec!["a", "b/c", "/a/b", "/b/**", "c/*/a"], 0..3), 4),
    ) {
        let all = universe();
        let tops = ["", "a", "a/b", "b"];
        let sources: Vec<Source> =
            tops.iter().zip(&patterns).map(|(top, p)| source(&format!("/{top}"), p)).collect();
        let (mut disk, mut held) = (Disk::new(), Stored::default());
        let mut readings: [Option<Reading>; 4] = Default::default();
        for (now, act) in acts.into_iter().enumerate() {
            let i = match act {
                Act::Edit(i, what) => {
                    edit(&mut disk, &all[i], what);
                    continue;
                }
                Act::Backup(i) => i,
            };
            let (top, source) = (tops[i], &sources[i]);
            if !top.is_empty() && disk.get(top) != Some(&None) {
                continue;
            }
            let out = left_out(source).unwrap();
            let rest = |p: &str| p.strip_prefix(top).unwrap().trim_start_matches('/').to_owned();
            let mut found = vec![entry("", EntryKind::Dir, 0)];
            let mut seen: BTreeMap<String, Option<Option<u64>>> = BTreeMap::from([(top.to_owned(), Some(None))]);
            for path in all.iter().filter(|p| is_at_or_below(p.as_bytes(), top.as_bytes()) && *p != top) {
                let way = above(path).chain([&path[..]]).filter(|p| p.len() > top.len());
                if !looks(&disk, way, |p| out(rest(p).as_bytes(), true)) {
                    continue;
                }
                let what = disk.get(path).copied();
                seen.insert(path.clone(), what);
                if let Some(what) = what {
                    found.push(entry(&rest(path), if what.is_some() { EntryKind::File } else { EntryKind::Dir }, what.unwrap_or(0)));
                }
            }
            readings[i] = Some((now, seen));
            found.sort_by(|a, b| path_cmp(&a.path, &b.path));
            held.put(source, now as u64 + 1, found);
        }
        prop_assume!(held.checkpoint.is_some());
        let mut readings: Vec<Reading> = readings.into_iter().flatten().collect();
        readings.sort_by_key(|(when, _)| std::cmp::Reverse(*when));
        let last = |path: &String| readings.iter().find_map(|(_, seen)| seen.get(path)).copied().flatten();
        let known: Disk = all.iter().filter_map(|path| Some((path.clone(), last(path)?))).collect();
        for top in tops {
            let want: BTreeMap<String, u64> = known.iter().filter(|(p, _)| is_at_or_below(p.as_bytes(), top.as_bytes()))
                .map(|(p, what)| (p.clone(), what.unwrap_or(0))).collect();
            let mut told = held.sizes(top);
            told.remove("");
            prop_assert_eq!(told, want, "from {:?} on", top);
        }
    }
}
