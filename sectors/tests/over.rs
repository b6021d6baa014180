//! Restoring over what is there: nothing that exists only on the disk is lost, and a look beforehand tells what will
//! happen.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod common;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use common::{copy, frame, meta, raw_of};
use proptest::prelude::*;
use zoneward_base::message::Text;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::crypto::keyed_fingerprint;
use zoneward_sectors::extract::{DisplacedFolders, ExtractRoot, Overwrite};
use zoneward_sectors::format::sector_reader::{SectorReadError, SectorReader};
use zoneward_sectors::restore::{
    NewestEntry, NoReadableCopy, OpenSectors, PlannedAction, RestoreError, RestoreProgress, RestoreReport,
    RestoreSettings, WantedEntry, dry_run, restore,
};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, Meta, Stamp, path_cmp};

const KEY: [u8; 32] = [3; 32];
/// Contents that are stored, one each 64 bytes; two have the same length.
const STORED: [&[u8]; 5] =
    [b"stored one", b"stored two", b"stored: the third", b"4", b"stored: a longer one, the fifth"];
/// When stored files were changed last.
const THEN: i64 = 1_600_000_000;

struct One(Arc<SectorReader>);

impl OpenSectors for One {
    fn open(&self, _: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        Ok(self.0.clone())
    }

    fn after_failure(
        &self,
        _: u32,
        _: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        Err(NoReadableCopy {
            why: Text::plain(why.to_string()),
            damage: why.is_damage(),
            owner_only: why.is_owner_only(),
        })
    }
}

fn sectors() -> One {
    let c = copy(1, 2, 20);
    let mut tar = vec![0; 2048];
    for (i, content) in STORED.iter().enumerate() {
        tar[i * 64..i * 64 + content.len()].copy_from_slice(content);
    }
    let (raw, range) = raw_of(&[frame(&tar[..1024]), frame(&tar[1024..])]);
    One(Arc::new(c.open(c.seal(&raw, &c.trailer(&raw, 2048, range, (0, 1)))).unwrap()))
}

fn entry(path: &str, kind: EntryKind, mtime: i64) -> Entry {
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let mode = if kind == EntryKind::Dir { 0o755 } else { 0o644 };
    let m = Meta { mode, uid, gid, nlink: 1, mtime: Stamp { secs: mtime, nanos: 0 }, ..meta(kind) };
    let path = path.as_bytes().to_vec();
    Entry {
        path,
        meta: m,
        xattrs: Vec::new(),
        link: Vec::new(),
        extents: Default::default(),
        unsteady: false,
        form: Default::default(),
    }
}

fn file(path: &str, content: usize, mtime: i64) -> Entry {
    let len = STORED[content].len() as u64;
    let fingerprint = keyed_fingerprint(&KEY, STORED[content]);
    let e = entry(path, EntryKind::File, mtime);
    let extents = vec![Extent::Data { sector: 0, offset: content as u64 * 64, len, fingerprint }];
    Entry { extents: extents.into(), meta: Meta { size: len, ..e.meta }, ..e }
}

fn settings() -> RestoreSettings {
    RestoreSettings { threads: 2, verify: true, fresh: false, fingerprint_key: KEY }
}

fn place(dest: &Path, rule: Overwrite, date: &str) -> ExtractRoot {
    ExtractRoot::open(dest).unwrap().with_overwrite(rule).with_aside(Arc::new(DisplacedFolders::new(date)), b"")
}

fn run(dest: &Path, rule: Overwrite, date: &str, wishes: &[WantedEntry]) -> RestoreReport {
    let all = wishes.iter().cloned().map(Ok::<_, CatalogError>);
    restore(all, b"", &place(dest, rule, date), &sectors(), &settings(), &RestoreProgress::default()).unwrap()
}

fn look(dest: &Path, rule: Overwrite, date: &str, wishes: &[WantedEntry]) -> BTreeMap<Vec<u8>, PlannedAction> {
    let all = wishes.iter().cloned().map(Ok::<_, CatalogError>);
    let (place, mut fates) = (place(dest, rule, date), BTreeMap::new());
    let mut each =
        |path: &[u8], _: Option<&WantedEntry>, planned_action| drop(fates.insert(path.to_vec(), planned_action));
    dry_run(all, b"", Some(&place), &settings(), &RestoreProgress::default(), &mut each).unwrap();
    fates
}

fn set_time(path: &Path, secs: i64) {
    let file = fs::File::open(path).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(secs as u64)).unwrap();
}

/// Kind, inode, time and content of all that is below, by path.
type Picture = BTreeMap<PathBuf, (u32, u64, i64, Vec<u8>)>;

fn picture(top: &Path) -> Picture {
    let (mut all, mut todo) = (Picture::new(), vec![top.to_owned()]);
    while let Some(at) = todo.pop() {
        let s = fs::symlink_metadata(&at).unwrap();
        let content = match s.file_type() {
            t if t.is_dir() => {
                todo.extend(fs::read_dir(&at).unwrap().map(|e| e.unwrap().path()));
                Vec::new()
            }
            t if t.is_symlink() => fs::read_link(&at).unwrap().as_os_str().as_bytes().to_vec(),
            _ => fs::read(&at).unwrap(),
        };
        let mtime = if s.is_dir() { 0 } else { s.mtime() };
        all.insert(at.strip_prefix(top).unwrap().to_owned(), (s.mode(), s.ino(), mtime, content));
    }
    all
}

#[test]
fn each_overwrite_rule_treats_each_existing_entry_as_the_table_says() {
    // Each pair says whether the stored entry is there afterwards, and whether the old one is put aside.
    let (made, made_and_kept, left) = ((true, false), (true, true), (false, false));
    let rules = [Overwrite::IfDifferent, Overwrite::Always, Overwrite::IfChanged, Overwrite::IfNewer, Overwrite::Never];
    let table = [
        ("older", [made_and_kept, made, made_and_kept, made_and_kept, left]),
        ("newer", [made_and_kept, made, made_and_kept, left, left]),
        ("same", [made, made, made, made, made]),
        ("missing", [made, made, made, made, made]),
        // A directory that holds something is kept in any case; it and the link are of today.
        ("folder", [made_and_kept, made_and_kept, made_and_kept, left, left]),
        ("link", [made_and_kept, made, made_and_kept, left, left]),
    ];
    for (what, expected) in table {
        for (rule, (is_made, is_kept)) in rules.into_iter().zip(expected) {
            let dir = tempfile::tempdir().unwrap();
            let at = dir.path().join("x");
            match what {
                "older" | "newer" => {
                    fs::write(&at, "work of somebody").unwrap();
                    set_time(&at, if what == "older" { THEN - 9 } else { THEN + 9 });
                }
                "same" => {
                    fs::write(&at, STORED[0]).unwrap();
                    set_time(&at, THEN);
                }
                "folder" => {
                    fs::create_dir(&at).unwrap();
                    fs::write(at.join("in"), "work of somebody").unwrap();
                }
                "link" => symlink("elsewhere", &at).unwrap(),
                _ => {}
            }
            let wishes = [entry("", EntryKind::Dir, THEN).into(), file("x", 0, THEN).into()];
            let before = picture(dir.path());
            let planned_action = look(dir.path(), rule, "today", &wishes).remove(&b"x"[..]).unwrap();
            assert_eq!(picture(dir.path()), before, "a look changed something");
            let report = run(dir.path(), rule, "today", &wishes);
            let says = format!("{what}, {rule:?}: {planned_action:?} {report:?}");
            assert_eq!((report.failed_count, report.put_aside_count), (0, u64::from(is_kept)), "{says}");
            assert_eq!(at.is_file() && fs::read(&at).unwrap() == STORED[0], is_made, "{says}");
            assert_eq!(dir.path().join(".zoneward-kept-today").exists(), is_kept, "{says}");
            let told = match planned_action {
                PlannedAction::New => what == "missing",
                PlannedAction::Same => what == "same",
                PlannedAction::Replaces { kept } => is_made && what != "same" && kept.is_some() == is_kept,
                PlannedAction::Stays => !is_made || what == "same",
                _ => false,
            };
            assert!(told, "{says}");
        }
    }
}

#[test]
fn nothing_is_made_where_nothing_is_wanted() {
    let dir = tempfile::tempdir().unwrap();
    let wanted = |all: Vec<WantedEntry>| {
        let all = all.into_iter().map(Ok::<_, CatalogError>);
        let place = place(dir.path(), Overwrite::default(), "today");
        restore(all, b"mnt/data/photos", &place, &sectors(), &settings(), &RestoreProgress::default()).unwrap();
        fs::read_dir(dir.path()).unwrap().count()
    };
    assert_eq!(wanted(Vec::new()), 0);
    assert_eq!(wanted(vec![entry("", EntryKind::Dir, THEN).into(), file("x", 0, THEN).into()]), 1);
}

/// Is stopped when the first sector is asked for.
struct Stopped<'a>(&'a RestoreProgress);

impl OpenSectors for Stopped<'_> {
    fn open(&self, sector: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        self.0.stop.store(true, Ordering::SeqCst);
        sectors().open(sector)
    }

    fn after_failure(
        &self,
        _: u32,
        _: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        Err(NoReadableCopy {
            why: Text::plain(why.to_string()),
            damage: why.is_damage(),
            owner_only: why.is_owner_only(),
        })
    }
}

#[test]
fn a_stopped_restore_reports_the_files_it_put_aside() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a"), "work of somebody").unwrap();
    let link = Entry { link: b"to".to_vec(), ..entry("a", EntryKind::Symlink, THEN) };
    let all = [entry("", EntryKind::Dir, THEN), link, file("b", 0, THEN)]
        .map(|e| Ok::<_, CatalogError>(WantedEntry::from(e)));
    let (place, progress) = (place(dir.path(), Overwrite::default(), "today"), RestoreProgress::default());
    let done = restore(all.into_iter(), b"", &place, &Stopped(&progress), &settings(), &progress);
    assert!(matches!(done, Err(RestoreError::Interrupted)), "{done:?}");
    let told = place.told();
    assert_eq!((told.count, &told.moved[0].from[..]), (1, &b"a"[..]));
}

/// A thing in a small tree.
#[derive(Clone, Debug)]
enum Thing {
    Dir,
    /// Content that is stored.
    Stored(usize),
    /// Content that is nowhere else.
    Own(u8),
    Link(u8),
}

fn things(own: bool) -> impl Strategy<Value = BTreeMap<String, (Thing, i64)>> {
    let thing = prop_oneof![
        3 => Just(Thing::Dir),
        3 => (0..STORED.len()).prop_map(Thing::Stored),
        3 => (0u8..20).prop_map(move |n| if own { Thing::Own(n) } else { Thing::Stored(usize::from(n) % STORED.len()) }),
        1 => (0u8..2).prop_map(Thing::Link),
    ];
    let path = proptest::collection::vec(prop_oneof![Just("a"), Just("b"), Just("c")], 1..4).prop_map(|p| p.join("/"));
    proptest::collection::btree_map(path, (thing, -2i64..3), 0..12)
}

/// The wishes for a tree: things below what is no directory are left out.
fn wishes(tree: &BTreeMap<String, (Thing, i64)>) -> Vec<WantedEntry> {
    let mut all: BTreeMap<String, Entry> = BTreeMap::from([(String::new(), entry("", EntryKind::Dir, THEN))]);
    for (path, (thing, late)) in tree {
        let above: Vec<&str> = path.match_indices('/').map(|(i, _)| &path[..i]).collect();
        if above.iter().any(|p| all.get(*p).is_some_and(|e| e.meta.kind != EntryKind::Dir)) {
            continue;
        }
        for p in above {
            all.entry(p.to_owned()).or_insert_with(|| entry(p, EntryKind::Dir, THEN));
        }
        if all.contains_key(path) {
            continue;
        }
        let e = match thing {
            Thing::Dir => entry(path, EntryKind::Dir, THEN + late),
            Thing::Stored(n) => file(path, *n, THEN + late),
            Thing::Own(n) | Thing::Link(n) => {
                Entry { link: format!("to-{n}").into_bytes(), ..entry(path, EntryKind::Symlink, THEN + late) }
            }
        };
        all.insert(path.clone(), e);
    }
    let mut all: Vec<WantedEntry> = all.into_values().map(WantedEntry::from).collect();
    all.sort_by(|a, b| path_cmp(&a.entry.path, &b.entry.path));
    all
}

fn lay_out(dest: &Path, tree: &BTreeMap<String, (Thing, i64)>) {
    for (path, (thing, late)) in tree {
        let at = dest.join(path);
        if fs::create_dir_all(at.parent().unwrap()).is_err() || at.symlink_metadata().is_ok() {
            continue;
        }
        match thing {
            Thing::Dir => fs::create_dir(&at).unwrap(),
            Thing::Stored(n) => fs::write(&at, STORED[*n]).unwrap(),
            Thing::Own(n) => fs::write(&at, format!("only here, {n}, at {path}")).unwrap(),
            Thing::Link(n) => symlink(format!("to-{n}"), &at).unwrap(),
        }
        if matches!(thing, Thing::Stored(_) | Thing::Own(_)) {
            set_time(&at, THEN + late);
        }
    }
}

fn rule() -> impl Strategy<Value = Overwrite> {
    use Overwrite::{IfChanged, IfDifferent, IfNewer, Never};
    prop_oneof![3 => Just(IfDifferent), 1 => Just(IfChanged), 1 => Just(IfNewer), 1 => Just(Never)]
}

fn contents(dest: &Path) -> BTreeSet<Vec<u8>> {
    picture(dest).into_values().map(|(.., content)| content).collect()
}

/// Describes the present files as a backup would, as far as their content is stored.
fn newest(dest: &Path, wishes: &mut [WantedEntry]) {
    for w in wishes {
        let at = dest.join(std::ffi::OsStr::from_bytes(&w.entry.path));
        let Ok(content) = fs::read(&at) else { continue };
        let Some(n) = STORED.iter().position(|s| **s == content) else { continue };
        let now = zoneward_sectors::tree::attrs::meta_of(fs::File::open(&at).unwrap()).unwrap();
        let held = Entry { meta: now, ..file("", n, 0) };
        w.held = NewestEntry::Other(Box::new(Entry { path: w.entry.path.clone(), ..held }));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn restores_lose_no_content_that_is_not_stored(
        disk in things(true), one in things(false), two in things(false), rules in (rule(), rule()), backed_up: bool,
    ) {
        let dir = tempfile::tempdir().unwrap();
        lay_out(dir.path(), &disk);
        let before = contents(dir.path());
        for (tree, rule) in [(&one, rules.0), (&two, rules.1)] {
            let mut wishes = wishes(tree);
            if backed_up {
                newest(dir.path(), &mut wishes);
            }
            // The same date: the second does not disturb what the first has put aside.
            run(dir.path(), rule, "today", &wishes);
        }
        let after = contents(dir.path());
        let lost: Vec<_> = before.difference(&after).filter(|c| !STORED.contains(&&c[..])).collect();
        prop_assert!(lost.is_empty(), "{lost:?}");
    }

    #[test]
    fn a_dry_run_predicts_exactly_what_the_restore_does(
        disk in things(true), stored in things(false), rule in prop_oneof![rule(), Just(Overwrite::Always)], backed_up: bool,
    ) {
        let dir = tempfile::tempdir().unwrap();
        lay_out(dir.path(), &disk);
        let mut wishes = wishes(&stored);
        if backed_up {
            newest(dir.path(), &mut wishes);
        }
        let before = picture(dir.path());
        let fates = look(dir.path(), rule, "today", &wishes);
        prop_assert_eq!(&picture(dir.path()), &before);
        let report = run(dir.path(), rule, "today", &wishes);
        let after = picture(dir.path());
        let (mut kept, mut mistaken) = (BTreeSet::new(), 0);
        for w in &wishes {
            let path = Path::new(std::ffi::OsStr::from_bytes(&w.entry.path));
            let (was, is) = (before.get(path), after.get(path));
            let is_stored = is.is_some_and(|(.., content)| match w.entry.extents.as_slice().unwrap() {
                [Extent::Data { offset, .. }] => *content == STORED[*offset as usize / 64],
                _ => *content == w.entry.link,
            });
            let planned_action = &fates[&w.entry.path];
            let right = match planned_action {
                PlannedAction::New => is_stored,
                // This rule compares only size and time. Other content stays, and reading it back names it.
                PlannedAction::Same if matches!(rule, Overwrite::IfChanged) && !is_stored => {
                    mistaken += 1;
                    let facts = (w.entry.meta.size, w.entry.meta.mtime.secs);
                    was.is_some_and(|was| (was.3.len() as u64, was.2) == facts)
                        && was.map(|w| (w.1, &w.3)) == is.map(|i| (i.1, &i.3))
                        && report.failed.iter().any(|(p, _)| *p == w.entry.path)
                }
                // Links are short, and always made anew.
                PlannedAction::Same => is_stored && (w.entry.meta.kind == EntryKind::Symlink || was.map(|w| w.1) == is.map(|i| i.1)),
                PlannedAction::Stays => was.is_some() && was.map(|w| (w.1, &w.3)) == is.map(|i| (i.1, &i.3)),
                PlannedAction::Replaces { kept: to } => {
                    kept.extend(to.clone().map(|to| (w.entry.path.clone(), to)));
                    is_stored && was.is_some()
                }
                PlannedAction::Cannot(_) => report.failed.iter().any(|(p, _)| *p == w.entry.path),
                PlannedAction::Goes { .. } => false,
            };
            prop_assert!(right, "{}: {planned_action:?}, {was:?} became {is:?}", path.display());
        }
        let told: BTreeSet<_> = report.put_aside.iter().map(|m| (m.from.clone(), m.to.clone())).collect();
        prop_assert_eq!(kept, told);
        let cannot = fates.values().filter(|f| matches!(f, PlannedAction::Cannot(_))).count() as u64;
        prop_assert_eq!(report.failed_count, cannot + mistaken);
    }
}
