//! The answers that restores and mounts get by seeking, against those of whole catalogs.

use zoneward_zone::catalogs::seek::Seeker;

use super::*;
use crate::mount::numbered::NumberedBranch;
use crate::planning::filter::WantedEntries;
use crate::tree::{OpenBranch, Subtrees, ancestors};

/// A part without a whole local copy counts as damaged.
fn open(world: &World, branch: &Branch) -> OpenBranch {
    let seeker = Seeker::new(&world.home().into(), &world.table, 1 << 20, Box::new(|| Err(CatalogError::Other)));
    branch.open(&seeker, &world.state).unwrap()
}

/// Replaces each hard link by its file, which must come before it.
fn resolved(entries: Vec<Entry>) -> Vec<Entry> {
    let mut all: Vec<Entry> = Vec::new();
    for mut entry in entries {
        if entry.meta.kind == EntryKind::HardLink {
            entry.take_over(all.iter().find(|file| file.path == entry.link).unwrap().clone());
        }
        all.push(entry);
    }
    all
}

fn restored(open: &OpenBranch, top: &[u8], subtrees: &Subtrees, pattern: fn(&[u8]) -> bool) -> Vec<Entry> {
    let entries = open.select(top, subtrees, pattern).unwrap().map(|told| told.map(|told| told.entry));
    WantedEntries::new(entries, |path, _| subtrees.holds(path) && pattern(path))
        .map(|wish| wish.unwrap().entry)
        .collect()
}

/// Lists a folder of a mount with all below it. Made-up folders are left out.
fn walk(tree: &NumberedBranch, dir: &[u8], all: &mut Vec<Entry>) {
    let mut after = None;
    while let Some(named) = tree.next_in(dir, after).unwrap() {
        let entry = Entry { path: named.place.clone(), ..named.entry };
        assert_eq!(Entry { path: named.place, ..tree.entry(named.number).unwrap() }, entry);
        if entry.meta.uid != 0 {
            all.push(entry.clone());
        }
        if entry.meta.kind == EntryKind::Dir {
            walk(tree, &entry.path, all);
        }
        after = Some(tree.place(named.position).unwrap());
    }
}

pub(super) fn compare(world: &World, paths: &[Vec<u8>]) {
    for branch in world.state.history().flat_map(|c| tree_of(&world.state, ME, c.id)) {
        let whole = branch.entries(&branch.top, |layers| world.open(layers)).unwrap();
        let truth = resolved(whole.map(|told| told.unwrap().entry).collect());
        let open = open(world, &branch);
        let folders = [b"".to_vec(), b"a".to_vec(), b"b".to_vec(), b"a/b".to_vec()];
        for tops in paths.chunks(1).chain(folders.chunks(1)).chain([paths]) {
            let subtrees = Subtrees::new(tops.to_vec());
            let patterns: [fn(&[u8]) -> bool; 2] = [|_| true, |path| !path.ends_with(b"a")];
            for pattern in patterns {
                let wanted = WantedEntries::new(truth.iter().cloned().map(Ok), |p, _| subtrees.holds(p) && pattern(p));
                let wanted = Vec::from_iter(wanted.map(|wish| wish.unwrap().entry));
                assert_eq!(resolved(restored(&open, &branch.top, &subtrees, pattern)), wanted, "{subtrees:?}");
            }
        }
        let is_file =
            |path: &[u8]| !path.is_empty() && truth.iter().any(|e| e.path == path && e.meta.kind == EntryKind::File);
        let has_children = |e: &Entry| truth.iter().any(|other| ancestors(&other.path).any(|dir| dir == e.path));
        let mut expected = Vec::new();
        for entry in &truth {
            let is_replaced = entry.meta.kind == EntryKind::Symlink && has_children(entry);
            if !entry.path.is_empty() && !is_replaced && !ancestors(&entry.path).any(is_file) {
                expected.push(Entry { path: join(&branch.top, &entry.path), ..entry.clone() });
            }
        }
        let mut shown = Vec::new();
        walk(&NumberedBranch::new(open, branch.top.clone(), (0, 0), Box::new(|_| {})), &branch.top, &mut shown);
        assert_eq!(shown, expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, max_shrink_time: 10_000, ..ProptestConfig::default() })]

    #[ignore = "slow"]
    #[test]
    fn seeking_answers_as_whole_catalogs_do(
        rules in prop::array::uniform5(0..8u8),
        acts in vec(act(), 10..60),
        paths in vec(path(), 6),
    ) {
        let mut world = World::new(rules);
        acts.into_iter().for_each(|act| world.act(act));
        compare(&world, &paths);
    }
}

#[test]
fn a_folder_needs_only_the_parts_of_itself_the_root_and_the_first_names_of_its_links() {
    let (mut world, _) = wide();
    for name in ["03/3", "12/1", "12/8"] {
        world.act(Act::Edit(name.into(), Some(Some(1))));
    }
    world.backup(0, true, 7);
    for part in (0..29).filter(|part| ![0, 5, 17, 18].contains(part)) {
        fs::remove_file(world.home().catalog_part(LayerId([2; 16]), part)).unwrap();
    }
    let open = open(&world, &tree_of(&world.state, ME, CheckpointId([2; 16]))[0]);
    let entries = restored(&open, b"x", &Subtrees::new([b"12".to_vec()]), |_| true);
    assert_eq!(entries.len(), 11);
    assert_eq!((entries[3].meta.kind, entries[3].extents.len()), (EntryKind::File, 1));
    assert_eq!((entries[10].meta.kind, &entries[10].link), (EntryKind::HardLink, &entries[3].path));

    let tree = NumberedBranch::new(open, b"x".to_vec(), (0, 0), Box::new(|_| {}));
    let mut shown = Vec::new();
    walk(&tree, b"x/12", &mut shown);
    assert_eq!(shown.len(), 9);
    let number = |place: &str| tree.find(place.into()).unwrap().unwrap().number;
    assert_eq!(number("x/12/8"), number("x/03/3"));
    assert!(tree.find(b"x/08/1".to_vec()).is_err(), "a path in a lost part does not count as missing");
}
