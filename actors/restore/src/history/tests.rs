//! The answers of the index against those of whole catalogs, for random histories in a real home.

mod seek;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{from_value, json};
use zoneward_model::records::{Layer, LayerPart, Source, Task, TaskState};
use zoneward_sectors::catalog::{CatalogError, CatalogLine, CatalogPartWriter, MergedEntries, SectorTable};
use zoneward_sectors::ids::{LayerId, SectorId, SourceId};
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sectors::tree::entry::{Extent, Stamp};
use zoneward_zone::cache::sweep_indexes;
use zoneward_zone::catalogs::local_form;
use zoneward_zone::home::StateDir;

use super::chain::LineStream;
use super::*;
use crate::tree::join;

const ME: NodeId = NodeId([1; 16]);
const SECTOR: SectorId = SectorId([7; 16]);
const NAMES: [&[u8]; 6] = [b"a", b"b", b"A", b"CACHEDIR.TAG", b"a.\xff", b"\xc3\xa9"];
/// Places below `/x`, and their devices.
const SOURCES: [(&str, u8); 5] = [("", 1), ("a", 1), ("a/b", 1), ("b/a", 1), ("", 2)];
const PATTERNS: [&str; 10] = ["a", "b/", "x", "*", "a.?", "*é", "[A-Z]*", "a/b", "/x/a/**", "*C*.T?G"];

/// Folders, and files by a number. Small numbers are inodes with several names.
type Disk = BTreeMap<Vec<u8>, Option<u8>>;

#[derive(Clone, Debug)]
enum Act {
    Edit(Vec<u8>, Option<Option<u8>>),
    Backup {
        source: usize,
        full: bool,
        part_len: usize,
    },
    Forget(usize),
    /// Changes the files of the index: a wrong byte, a cut, or the bytes of another one.
    Spoil(usize),
}

fn path() -> impl Strategy<Value = Vec<u8>> {
    (vec(0..2usize, 0..4), 0..NAMES.len())
        .prop_map(|(dirs, last)| dirs.iter().chain([&last]).map(|i| NAMES[*i]).collect::<Vec<_>>().join(&b'/'))
}

fn act() -> impl Strategy<Value = Act> {
    let what = prop_oneof![1 => Just(None), 1 => Just(Some(None)), 4 => (0..8u8).prop_map(|n| Some(Some(n)))];
    prop_oneof![
        16 => (path(), what).prop_map(|(path, what)| Act::Edit(path, what)),
        6 => (0..SOURCES.len(), prop::bool::weighted(0.2), 2..12usize)
            .prop_map(|(source, full, part_len)| Act::Backup { source, full, part_len }),
        1 => (0..9usize).prop_map(Act::Forget),
        1 => (0..999usize).prop_map(Act::Spoil),
    ]
}

struct World {
    dir: tempfile::TempDir,
    state: State,
    table: SectorTable,
    sources: Vec<Source>,
    disk: Disk,
    tasks: BTreeMap<usize, Task>,
    lines: BTreeMap<LayerId, Vec<CatalogLine>>,
}

impl World {
    /// The bits of each rule switch on a pattern, caches, and one file system.
    fn new(rules: [u8; 5]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("catalogs")).unwrap();
        fs::write(dir.path().join("zone.redb"), "").unwrap();
        let source = |(((at, node), rule), i): ((&(&str, u8), u8), u8)| {
            from_value(json!({
                "id": SourceId([i; 16]), "path": format!("/x/{at}").trim_end_matches('/'), "priority": rule,
                "excludes": if rule & 1 == 0 { vec![] } else { vec!["b"] }, "exclude_caches": rule & 2 != 0,
                "one_file_system": rule & 4 != 0, "added_ms": 0, "last_entries": 0, "nodes": [NodeId([*node; 16])],
            }))
        };
        let sources: Vec<Source> = SOURCES.iter().zip(rules).zip(0..).map(|s| source(s).unwrap()).collect();
        let state = State { sources: sources.iter().map(|s| (s.id, s.clone())).collect(), ..State::default() };
        let (table, tasks, lines) = Default::default();
        Self { dir, state, table, sources, disk: [(Vec::new(), None)].into(), tasks, lines }
    }

    fn home(&self) -> StateDir {
        StateDir::guest(self.dir.path())
    }

    fn history(&self) -> History {
        sweep_indexes(&self.home(), &self.state, ME);
        let no_target = Box::new(|| Err(ZoneError::Unfinished));
        let parts =
            IndexedParts::new(self.home().into(), self.state.clone().into(), self.table.clone(), false, no_target);
        History { parts: Arc::new(parts), me: ME, last: Mutex::default(), moments: None, lost: Arc::default() }
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.home().catalogs()).unwrap().map(|file| file.unwrap().path());
        let mut all: Vec<_> = all.filter(|path| path.extension().unwrap() == extension).collect();
        all.sort();
        all
    }

    fn scan(&self, top: &[u8]) -> Vec<Entry> {
        let mut found: Vec<_> = self.disk.iter().filter(|(path, _)| is_at_or_below(path, top)).collect();
        found.sort_by(|a, b| path_cmp(a.0, b.0));
        let mut holders = BTreeMap::new();
        let entry = |(path, what): (&Vec<u8>, &Option<u8>)| {
            let (path, n) = (below(path, top).to_vec(), what.unwrap_or(9));
            let holder = (n < 2).then(|| holders.entry(n).or_insert(path.clone()).clone()).filter(|h| *h != path);
            let (kind, size, link) = match (n, holder) {
                (9, _) => (EntryKind::Dir, 0, Vec::new()),
                (7, _) => (EntryKind::Symlink, 0, b"\xfe".to_vec()),
                (_, Some(holder)) => (EntryKind::HardLink, 5, holder),
                _ => (EntryKind::File, 5, Vec::new()),
            };
            let (mtime, ctime) = (Stamp { secs: -i64::from(n), nanos: 1 }, Stamp { secs: i64::MAX, nanos: n.into() });
            let (ino, nlink) = (u64::from(n) << 60, if n < 2 { 2 } else { 1 });
            let meta = Meta { kind, mode: 0o640, uid: u32::MAX, gid: 3, mtime, ctime, ino, nlink, size, rdev: (0, 0) };
            let data = Extent::Data { sector: self.table.number(SECTOR), offset: 0, len: 5, fingerprint: [n / 2; 32] };
            let extents = if kind == EntryKind::File { vec![data] } else { Vec::new() };
            let xattrs = if n == 3 { vec![(b"user.a".to_vec(), vec![0, 255])] } else { Vec::new() };
            Entry { path, meta, xattrs, link, extents: extents.into(), unsteady: n == 4, form: Default::default() }
        };
        found.into_iter().map(entry).collect()
    }

    fn backup(&mut self, i: usize, full: bool, part_len: usize) {
        let now = self.scan(SOURCES[i].0.as_bytes());
        if now.is_empty() {
            return;
        }
        let mut layers = self.tasks.get(&i).filter(|_| !full).map_or(Vec::new(), |t| t.layers.clone());
        let before: Vec<Entry> = self.open(&layers).unwrap().map(Result::unwrap).collect();
        let gone = before.iter().filter(|old| now.iter().all(|e| e.path != old.path));
        let mut lines: Vec<CatalogLine> = gone.map(|old| CatalogLine::Gone(old.path.clone())).collect();
        lines.extend(now.into_iter().filter(|e| !before.contains(e)).map(CatalogLine::Entry));
        lines.sort_by(|a, b| path_cmp(a.path(), b.path()));
        let seq = self.lines.len() as u8 + 1;
        let (id, checkpoint, source) = (LayerId([seq; 16]), CheckpointId([seq; 16]), self.sources[i].id);
        let parts = lines.chunks(part_len).zip(0..).map(|(lines, n)| self.write(source, id, n, lines)).collect();
        self.state.layers.insert(id, Layer { id, source, checkpoint, full: layers.is_empty(), parts, refs: None });
        self.lines.insert(id, lines);
        layers.push(id);
        self.tasks.values_mut().for_each(|t| t.state = TaskState::Carried);
        let task = json!({
            "source": source, "state": TaskState::Done, "layers": layers, "as_of_ms": seq, "stats": {}, "warnings": [],
        });
        self.tasks.insert(i, from_value(task).unwrap());
        let record = json!({
            "id": checkpoint, "seq": seq, "kind": "full", "state": "published", "node": ME, "started_ms": seq,
            "tasks": self.tasks.values().collect::<Vec<_>>(),
        });
        self.state.checkpoints.insert(checkpoint, from_value(record).unwrap());
    }

    fn write(&self, source: SourceId, layer: LayerId, part: u32, lines: &[CatalogLine]) -> LayerPart {
        let mut writer = CatalogPartWriter::new(&self.table, SECTOR, source, layer, part);
        for line in lines {
            match line {
                CatalogLine::Entry(entry) => writer.push(entry).unwrap(),
                CatalogLine::Gone(path) => writer.push_gone(path),
            }
        }
        let (bytes, entries) = writer.finish();
        let frames = zstd::bulk::compress(&bytes, 1).unwrap();
        fs::write(self.home().catalog_part(layer, part), local_form(&frames)).unwrap();
        LayerPart { sector: SECTOR, part, offset: 0, length: bytes.len() as u64, entries }
    }

    fn act(&mut self, act: Act) {
        match act {
            Act::Edit(path, what) => {
                self.disk.retain(|p, _| !is_at_or_below(p, &path));
                self.disk.extend((0..path.len()).filter(|i| path[*i] == b'/').map(|i| (path[..i].to_vec(), None)));
                self.disk.extend(what.map(|what| (path, what)));
            }
            Act::Backup { source, full, part_len } => self.backup(source, full, part_len),
            Act::Forget(n) => {
                let id = self.state.complete().iter().rev().nth(n + 1).map(|c| c.id);
                let State { checkpoints, layers, .. } = &mut self.state;
                checkpoints.retain(|other, _| Some(*other) != id);
                layers.retain(|l, _| checkpoints.values().flat_map(|c| &c.tasks).any(|t| t.layers.contains(l)));
            }
            Act::Spoil(n) => {
                self.state.complete().last().map(|c| self.list(c.id, b"/"));
                let files = self.files("idx");
                for (i, file) in files.iter().enumerate() {
                    let mut bytes = fs::read(file).unwrap();
                    let at = n % bytes.len().max(1);
                    match (n + i) % 3 {
                        0 if !bytes.is_empty() => bytes[at] ^= 1,
                        1 => bytes = fs::read(&files[(i + 1) % files.len()]).unwrap(),
                        _ => bytes.truncate(at),
                    }
                    fs::remove_file(file).and_then(|()| fs::write(file, bytes)).unwrap();
                }
            }
        }
    }

    fn list(&self, checkpoint: CheckpointId, name: &[u8]) -> Vec<HistoryItem> {
        self.history().list(checkpoint, &[name.to_vec()], SourceOrder::ByPriority).map(Result::unwrap).collect()
    }

    fn open(&self, layers: &[LayerId]) -> Result<MergedEntries, CatalogError> {
        MergedEntries::new(
            layers.iter().map(|l| Box::new(self.lines[l].clone().into_iter().map(Ok)) as LineStream).collect(),
        )
    }

    /// All items of a checkpoint, from whole catalogs.
    fn truth(&self, checkpoint: CheckpointId) -> Vec<HistoryItem> {
        let mut all = Vec::new();
        for branch in tree_of(&self.state, ME, checkpoint) {
            let told = branch.entries(&branch.top, |l| self.open(l)).unwrap().map(Result::unwrap);
            all.extend(told.map(|t| HistoryItem { content: t.entry.extents.mark(), ..HistoryItem::of(&branch, t) }));
        }
        all
    }

    /// The entry that a restore of this one name gets, from whole catalogs.
    fn true_entry(&self, checkpoint: CheckpointId, name: &[u8]) -> Option<Entry> {
        let at = names::inside(name);
        let branch = tree_of(&self.state, ME, checkpoint).into_iter().find(|b| b.holds(&at))?;
        let first = branch.entries(&at, |l| self.open(l)).unwrap().next()?.unwrap();
        Some(first.entry).filter(|entry| entry.path.is_empty())
    }
}

fn children(history: &History, checkpoint: CheckpointId, name: &[u8]) -> Vec<Vec<u8>> {
    let first = history.folder(checkpoint, name, None, 2).unwrap();
    let next = |page: &FolderPage| Some(history.folder(checkpoint, name, Some(page.next.as_ref()?), 2).unwrap());
    std::iter::successors(Some(first), next).flat_map(|page| page.items).map(|item| item.name).collect()
}

/// A folder's entries that are gone are those that an earlier checkpoint shows, each with the last such checkpoint.
fn compare_gone(world: &World, history: &History, checkpoint: CheckpointId, name: &[u8]) {
    let mut last = BTreeMap::new();
    for at in history.back_from(checkpoint).iter().rev() {
        let all = world.truth(at.checkpoint).into_iter().map(|item| item.name);
        let direct = all.filter(|n| n != name && is_within(n, name) && !below(n, name).contains(&b'/'));
        last.extend(direct.map(|n| (n, at.checkpoint)));
    }
    let first = history.folder_ever(checkpoint, name, None, 2).unwrap();
    let next = |page: &FolderPage| Some(history.folder_ever(checkpoint, name, Some(page.next.as_ref()?), 2).unwrap());
    let mut told = BTreeMap::new();
    for page in std::iter::successors(Some(first), next) {
        last.retain(|n, _| !page.ways.contains(n));
        told.extend(page.items.into_iter().map(|item| (item.name, checkpoint)));
        told.extend(page.gone.into_iter().filter(|g| g.item.is_some()).map(|g| (g.name, g.last.checkpoint)));
    }
    assert_eq!(told, last, "{}", show_path(name));
}

/// A search with deleted files gives each name with the last checkpoint that holds it.
fn compare_first(world: &World, history: &History, checkpoint: CheckpointId) {
    let (past, mut last) = (history.back_from(checkpoint), BTreeMap::new());
    for at in past.iter().rev() {
        let fitting = world.truth(at.checkpoint).into_iter().filter(|item| item.name.ends_with(b"/b"));
        last.extend(fitting.map(|item| (item.name, at.seq)));
    }
    let found = history.search(SearchTerms::words("b"), 1).first(&past, 999).unwrap();
    assert_eq!(found.into_iter().map(|(at, item)| (item.name, at.seq)).collect::<BTreeMap<_, _>>(), last);
}

fn compare(world: &World, paths: &[Vec<u8>]) {
    let history = world.history();
    let patterns = PATTERNS.map(|p| Excludes::new(&[p.to_owned()]).unwrap());
    let searches = patterns.clone().map(|p| history.search(p, 1));
    for search in &searches {
        let mut in_a_row = Vec::new();
        let ids = world.state.complete().into_iter().map(|c| c.id);
        search.each(ids, |item| item, |seq, item| in_a_row.push((seq, item.clone()))).unwrap();
        let alone = world.state.history().flat_map(|c| search.within(c.id).map(move |item| (c.seq, item.unwrap())));
        assert_eq!(in_a_row, Vec::from_iter(alone));
    }
    for c in world.state.complete() {
        let truth = world.truth(c.id);
        let such =
            |is: &dyn Fn(&HistoryItem) -> bool| truth.iter().filter(|item| is(item)).cloned().collect::<Vec<_>>();
        for (pattern, search) in patterns.iter().zip(&searches) {
            let found: Vec<HistoryItem> = search.within(c.id).map(Result::unwrap).collect();
            assert_eq!(
                found,
                such(&|item| search::matches(pattern, &item.name, item.meta.kind)),
                "{pattern:?} in {}",
                c.seq
            );
        }
        let tag = "CACHEDIR.TAG";
        for (text, parts) in [("E\u{301}", &["é", tag][..]), (" à TAG ", &[tag]), ("\u{301}", &[])] {
            let found =
                history.search(SearchTerms::words(text), 1).within(c.id).map(Result::unwrap).collect::<Vec<_>>();
            assert_eq!(
                found,
                such(&|item| parts.iter().any(|p| item.name.ends_with(p.as_bytes()))),
                "{text} in {}",
                c.seq
            );
        }
        let found = history
            .search(SearchTerms::any_case("/X/**/Ç*.T?g").unwrap(), 1)
            .within(c.id)
            .map(Result::unwrap)
            .collect::<Vec<_>>();
        assert_eq!(found, such(&|item| item.name.ends_with(b"TAG")), "any case in {}", c.seq);
        compare_first(world, &history, c.id);
        let places = paths.iter().map(Vec::as_slice).chain([&b""[..], b"a", b"b", b"a/b", b"b/a"]);
        for name in places.flat_map(|path| history.on_each_device(c.id, &join(b"/x", path))) {
            let case = format!("{} in {}", show_path(&name), c.seq);
            let listed = history.list(c.id, std::slice::from_ref(&name), SourceOrder::ByPriority);
            let listed: Vec<HistoryItem> = listed.map(Result::unwrap).collect();
            assert_eq!(listed, such(&|item| is_within(&item.name, &name)), "{case}");
            assert_eq!(history.lacks(c.id, &name).unwrap(), listed.is_empty(), "{case}");
            let direct = listed.into_iter().map(|i| i.name).filter(|n| *n != name && !below(n, &name).contains(&b'/'));
            let mut direct: Vec<_> = direct.collect();
            direct.sort_by(|a, b| path_cmp(a, b));
            assert_eq!(children(&history, c.id, &name), direct, "{case}");
            compare_gone(world, &history, c.id, &name);
            let entry = history.entry(c.id, &name).unwrap().map(|entry| Entry { path: Vec::new(), ..entry });
            assert_eq!(entry, world.true_entry(c.id, &name), "{case}");
        }
    }
    let names: Vec<_> = paths.iter().map(|path| join(b"/x", path)).collect();
    for (name, past) in names.iter().cloned().zip(history.pasts(&names, u64::MAX).unwrap()) {
        let content = |id| world.true_entry(id, &name).map(|e| (e.meta.kind, e.extents.mark()));
        let each = world.state.complete().into_iter().map(|c| (c.seq, content(c.id)));
        let each: Vec<_> = each.skip_while(|(_, content)| content.is_none()).collect();
        let runs: Vec<_> = each.chunk_by(|a, b| a.1 == b.1).map(|r| (r[0].0, r[r.len() - 1].0, r[0].1)).collect();
        assert_eq!(past.versions, runs.iter().filter(|run| run.2.is_some()).count());
        let told = |v: PathVersion| (v.first.seq, v.last.seq, v.item.map(|item| (item.meta.kind, item.content)));
        assert_eq!(history.versions(&name).unwrap().all.into_iter().map(told).collect::<Vec<_>>(), runs);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, max_shrink_time: 10_000, ..ProptestConfig::default() })]

    #[ignore = "slow"]
    #[test]
    fn the_index_answers_as_whole_catalogs_do(
        rules in prop::array::uniform5(0..8u8),
        acts in vec(act(), 10..60),
        paths in vec(path(), 6),
    ) {
        let mut world = World::new(rules);
        acts.into_iter().for_each(|act| world.act(act));
        compare(&world, &paths);
    }
}

/// Whether the outer source found a file gone depends here on the file's neighbours.
#[test]
fn caches_and_empty_folders_of_an_outer_source_count_as_in_whole_catalogs() {
    let paths: Vec<_> = NAMES[..4].iter().map(|name| join(b"a/a", name)).collect();
    for gone in 0..16 {
        let mut world = World::new([6, 0, 0, 0, 0]);
        paths.iter().for_each(|path| world.act(Act::Edit(path.clone(), Some(Some(5)))));
        world.backup(1, true, 4);
        (0..4).filter(|i| gone & (1 << i) != 0).for_each(|i| world.act(Act::Edit(paths[i].clone(), None)));
        world.backup(0, true, 4);
        compare(&world, &paths);
        seek::compare(&world, &paths);
    }
}

/// One checkpoint of 20 folders with 9 files each, in 29 parts.
fn wide() -> (World, CheckpointId) {
    let mut world = World::new([0; 5]);
    (0..180).for_each(|i| world.act(Act::Edit(format!("{:02}/{}", i / 9, i % 9).into(), Some(Some(5)))));
    world.backup(0, true, 7);
    (world, CheckpointId([1; 16]))
}

#[test]
fn the_first_look_at_a_folder_indexes_only_its_parts() {
    let (world, checkpoint) = wide();
    assert_eq!(world.list(checkpoint, b"/x/12").len(), 10);
    assert_eq!((world.files("zst").len(), world.files("idx").len()), (29, 2));
    assert_eq!(world.history().folder(checkpoint, b"/", None, 9).unwrap().items[0].name, b"/x");
}

#[test]
fn a_backup_indexes_the_local_parts_only_if_much_lacks_an_index() {
    let (world, _) = wide();
    let stopped = world.history();
    stopped.parts.watch.stop.store(true, std::sync::atomic::Ordering::Relaxed);
    stopped.index_ahead(3);
    assert_eq!(world.files("idx").len(), 0);
    // One part is damaged and one is missing, and no target has them.
    fs::write(&world.files("zst")[0], "").unwrap();
    fs::remove_file(&world.files("zst")[9]).unwrap();
    world.history().index_ahead(1);
    assert_eq!(world.files("idx").len(), 27);
    fs::remove_file(&world.files("idx")[5]).unwrap();
    world.history().index_ahead(3);
    assert_eq!(world.files("idx").len(), 26);
}

#[test]
fn local_copies_with_wrong_first_paths_do_not_change_the_answer() {
    let (world, checkpoint) = wide();
    let all = world.list(checkpoint, b"/");
    for wrong in ["0", "z"] {
        for part in 0..29 {
            world.write(world.sources[0].id, LayerId([1; 16]), part, &[CatalogLine::Gone(wrong.into())]);
        }
        assert_eq!(world.list(checkpoint, b"/x/12"), all[121..131]);
    }
}

#[test]
fn indexes_leave_with_their_layer_and_when_their_source_becomes_write_only() {
    let (mut world, checkpoint) = wide();
    let history = world.history();
    assert_eq!(history.search(Excludes::new(&["8".into()]).unwrap(), 4).within(checkpoint).count(), 20);
    world.files("zst").iter().skip(5).for_each(|file| fs::remove_file(file).unwrap());
    assert_eq!(world.list(checkpoint, b"/").len(), 201, "the index alone answers");
    world.state.sources.values_mut().for_each(|s| s.write_only = true);
    sweep_indexes(&world.home(), &world.state, ME);
    assert_eq!(world.files("idx").len(), 5, "the home has these names anyway");
    world.state.layers.clear();
    sweep_indexes(&world.home(), &world.state, ME);
    assert_eq!(world.files("idx").len(), 0);
}

#[test]
fn a_look_saves_nothing_in_a_home_that_is_being_wiped() {
    let (world, checkpoint) = wide();
    fs::write(world.dir.path().join(zoneward_zone::home::files::WIPE_MARK.name()), "").unwrap();
    assert_eq!((world.list(checkpoint, b"/").len(), world.files("idx").len()), (201, 0));
}
