//! Links that stand for folders: never for one where something else lies that is stored.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::tree::entry::path_cmp;

#[derive(Clone, Debug, PartialEq)]
enum Thing {
    Folder,
    /// It holds its own path.
    File,
    Link(String),
}

type Things = BTreeMap<String, Thing>;

/// The stored entries below a directory.
struct Stored {
    top: PathBuf,
    things: Things,
}

impl StoredPathLookup for Stored {
    fn leave_free(&self, path: &Path, link: Option<&[u8]>, _: &[PathBuf]) -> bool {
        let Ok(rest) = path.strip_prefix(&self.top) else { return !self.top.starts_with(path) };
        let mut at = PathBuf::new();
        for name in rest {
            at.push(name);
            match self.things.get(at.to_str().unwrap()) {
                None => return true,
                Some(Thing::Folder) => {}
                Some(Thing::File) => return false,
                Some(Thing::Link(to)) => return at == rest && link == Some(to.as_bytes()),
            }
        }
        false
    }

    fn is_restored(&self, _: &Path) -> bool {
        false
    }

    fn led_there(&self, _: &[PathBuf], _: &[&Path]) -> bool {
        false
    }
}

/// Restores things as a restore does: folders at once, all else once in a while. Answers what failed.
fn restore(root: &ExtractRoot, things: &Things, cut: usize) -> Vec<String> {
    let mut p = root.worker();
    let mut all: Vec<(&String, &Thing)> = things.iter().collect();
    all.sort_by(|a, b| path_cmp(a.0.as_bytes(), b.0.as_bytes()));
    let (mut failed, mut later) = (Vec::new(), Vec::new());
    for (i, (path, thing)) in all.iter().enumerate() {
        match thing {
            Thing::Folder => failed.extend(p.enter_dir(path.as_bytes(), None).err().map(|_| (*path).clone())),
            _ => later.push((*path, *thing)),
        }
        if i != cut && i + 1 != all.len() {
            continue;
        }
        for (path, thing) in later.drain(..) {
            let done = match thing {
                Thing::Link(to) => p.symlink(path.as_bytes(), to.as_bytes(), &meta(EntryKind::Symlink, 0o777), &none()),
                _ => p.write_small(path.as_bytes(), path.as_bytes(), &meta(EntryKind::File, 0o644), &none()),
            };
            failed.extend(done.err().map(|_| path.clone()));
        }
    }
    failed
}

impl Yard {
    /// A place that keeps what it replaces, and knows what is stored.
    fn knowing(&self, things: &Things) -> ExtractRoot {
        let top = self.dest.canonicalize().unwrap();
        let ways = Arc::new(LinkPolicy::new(Stored { top, things: things.clone() }));
        self.root().with_aside(Arc::new(DisplacedFolders::new("now")), b"").with_link_policy(ways)
    }
}

fn things(all: &[(&str, Thing)]) -> Things {
    all.iter().map(|(path, thing)| ((*path).to_owned(), thing.clone())).collect()
}

/// Two folders with a file each.
fn a_and_b() -> Things {
    things(&[("a", Thing::Folder), ("a/f", Thing::File), ("b", Thing::Folder), ("b/f", Thing::File)])
}

fn text(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn no_link_stands_for_a_folder_that_is_stored_itself_or_lies_around_one() {
    for to in ["a", "a/.", "../dest/a", ".", "..", "../..", "a/sub/.."] {
        let y = yard();
        fs::create_dir_all(y.dest.join("a/sub")).unwrap();
        symlink(to, y.dest.join("b")).unwrap();
        assert_eq!(restore(&y.knowing(&a_and_b()), &a_and_b(), 9), [""; 0], "{to}");
        assert_eq!((text(y.dest.join("a/f")), text(y.dest.join("b/f"))), ("a/f".into(), "b/f".into()), "{to}");
        assert!(!y.dest.join("b").is_symlink() && y.dest.join(".zoneward-kept-now/b").is_symlink(), "{to}");
    }
}

#[test]
fn stored_folders_count_even_if_they_are_not_restored_now() {
    let y = yard();
    fs::create_dir(y.dest.join("a")).unwrap();
    fs::write(y.dest.join("a/f"), "of today").unwrap();
    symlink("a", y.dest.join("b")).unwrap();
    let only_b = things(&[("b", Thing::Folder), ("b/f", Thing::File)]);
    assert_eq!(restore(&y.knowing(&a_and_b()), &only_b, 9), [""; 0]);
    assert_eq!((text(y.dest.join("a/f")), text(y.dest.join("b/f"))), ("of today".into(), "b/f".into()));
}

#[test]
fn of_two_links_into_one_folder_the_first_stands_for_it() {
    for (first, second) in [("", ""), ("in", ""), ("", "in")] {
        let y = yard();
        fs::create_dir(y.outside.join("in")).unwrap();
        symlink(y.outside.join(first), y.dest.join("a")).unwrap();
        symlink(y.outside.join(second), y.dest.join("b")).unwrap();
        // A folder inside the first one's is another, as long as nothing is stored there.
        let inside = (first, second) == ("", "in");
        assert_eq!(restore(&y.knowing(&a_and_b()), &a_and_b(), 9), [""; 0]);
        assert_eq!((text(y.dest.join("a/f")), text(y.dest.join("b/f"))), ("a/f".into(), "b/f".into()));
        assert_eq!((y.dest.join("a").is_symlink(), y.dest.join("b").is_symlink()), (true, inside));
        let more = things(&[("a/in", Thing::Folder), ("a/in/f", Thing::File)]);
        let more: Things = more.into_iter().chain(a_and_b()).collect();
        let again = yard();
        fs::create_dir(again.outside.join("in")).unwrap();
        symlink(again.outside.join(first), again.dest.join("a")).unwrap();
        symlink(again.outside.join(second), again.dest.join("b")).unwrap();
        assert_eq!(restore(&again.knowing(&more), &more, 9), [""; 0]);
        assert_eq!(text(again.dest.join("a/in/f")), "a/in/f");
        assert!(!again.dest.join("b").is_symlink());
    }
}

#[test]
fn a_link_through_another_one_is_followed_if_that_one_stays() {
    let (link, other) = (|to: &str| Thing::Link(to.into()), "../outside/in");
    // As the way is stored, and whether the link may be followed then.
    for (way, follows) in [
        (None, true),
        (Some(link("../outside")), true),
        (Some(link(other)), false),
        (Some(Thing::Folder), false),
        (Some(Thing::File), false),
    ] {
        let y = yard();
        fs::create_dir(y.outside.join("in")).unwrap();
        symlink("../outside", y.dest.join("way")).unwrap();
        symlink("way/in", y.dest.join("a")).unwrap();
        let all: Things = a_and_b().into_iter().chain(way.clone().map(|way| ("way".to_owned(), way))).collect();
        assert_eq!(restore(&y.knowing(&all), &all, 9), [""; 0], "{way:?}");
        assert_eq!((text(y.dest.join("a/f")), y.dest.join("a").is_symlink()), ("a/f".into(), follows), "{way:?}");
    }
}

#[test]
fn a_link_is_not_followed_if_a_stranger_controls_part_of_its_path() {
    let y = yard();
    let open = y.dir.path().join("open");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
    symlink(&y.outside, open.join("way")).unwrap();
    symlink(open.join("way"), y.dest.join("a")).unwrap();
    assert_eq!(restore(&y.knowing(&a_and_b()), &a_and_b(), 9), [""; 0]);
    assert!(!y.dest.join("a").is_symlink() && fs::read_dir(&y.outside).unwrap().next().is_none());
}

#[test]
fn the_destination_of_a_followed_link_is_not_moved() {
    let y = yard();
    fs::create_dir_all(y.dest.join("big/a")).unwrap();
    symlink("big", y.dest.join("way")).unwrap();
    symlink("way/a", y.dest.join("a")).unwrap();
    let root = y.knowing(&a_and_b());
    assert_eq!(restore(&root, &a_and_b(), 9), [""; 0]);
    let mut p = root.worker();
    let led = ["big", "big/a", "way", "a", "b", "big/a/f", "no/where"].map(|path| p.is_led_to(path.as_bytes()));
    assert_eq!(led, [true, true, true, true, false, false, false]);
    assert!(matches!(p.put_aside(b"big"), Err(ExtractError::LedTo(_))));
    assert_eq!(text(y.dest.join("a/f")), "a/f");
}

#[test]
fn places_of_one_restore_share_what_links_lead_to() {
    let y = yard();
    for name in ["one", "two"] {
        symlink(&y.outside, y.dest.join(name)).unwrap();
    }
    let ways = Arc::new(LinkPolicy::default());
    let aside = Arc::new(DisplacedFolders::new("now"));
    for name in ["one", "two", "one"] {
        let root = y.root().with_aside(aside.clone(), b"").with_link_policy(ways.clone());
        root.worker().make_parent(name.as_bytes()).unwrap();
        clean(root.worker().write_small(format!("{name}/f").as_bytes(), b"x", &meta(EntryKind::File, 0o644), &none()));
    }
    assert_eq!(["one", "two"].map(|name| y.dest.join(name).is_symlink()), [true, false]);
}

/// A path of up to three names, so that many meet.
fn path() -> impl Strategy<Value = String> {
    proptest::collection::vec(prop_oneof![Just("a"), Just("b"), Just("c")], 1..4).prop_map(|names| names.join("/"))
}

/// A link's target. `OUT` and `TOP` stand for the two directories.
fn target() -> impl Strategy<Value = String> {
    let odd = prop_oneof![Just("."), Just(".."), Just("../.."), Just("OUT"), Just("TOP")].prop_map(String::from);
    let up = (0usize..2, path()).prop_map(|(up, path)| format!("{}{path}", "../".repeat(up)));
    let out = path().prop_map(|path| format!("OUT/{path}"));
    let top = path().prop_map(|path| format!("TOP/{path}"));
    prop_oneof![1 => odd, 3 => up, 4 => out, 1 => top]
}

fn thing(links: u32) -> impl Strategy<Value = Thing> {
    prop_oneof![3 => Just(Thing::Folder), 3 => Just(Thing::File), links => target().prop_map(Thing::Link)]
}

/// Things with all folders above them; nothing is below a file.
fn tree(links: u32) -> impl Strategy<Value = Things> {
    proptest::collection::vec((path(), thing(links)), 1..14).prop_map(|all| {
        let mut out = Things::new();
        for (path, thing) in all {
            let above: Vec<&str> = path.match_indices('/').map(|(i, _)| &path[..i]).collect();
            if out.contains_key(&path) || above.iter().any(|dir| out.get(*dir).is_some_and(|t| *t != Thing::Folder)) {
                continue;
            }
            out.extend(above.into_iter().map(|dir| (dir.to_owned(), Thing::Folder)));
            out.insert(path, thing);
        }
        out
    })
}

/// Makes things below a directory, as they were before a restore.
fn lay(top: &Path, things: &Things) {
    // In the order of their names folders come before what they hold.
    for (path, thing) in things {
        let at = top.join(path);
        match thing {
            Thing::Folder => fs::create_dir(at).unwrap(),
            Thing::File => fs::write(at, "of today").unwrap(),
            Thing::Link(to) => symlink(to, at).unwrap(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    /// Whatever links lie where something is restored to, each file is there afterwards under its own name.
    #[test]
    #[ignore = "slow"]
    fn each_file_ends_as_one_of_its_own(stored in tree(1), before in tree(9), around in tree(3), cut in 0usize..20) {
        let y = yard();
        let (top, out) = (y.dest.canonicalize().unwrap(), y.outside.canonicalize().unwrap());
        let real = |things: Things| -> Things {
            let to = |to: String| to.replace("OUT", out.to_str().unwrap()).replace("TOP", top.to_str().unwrap());
            let all = things.into_iter().map(|(path, thing)| match thing {
                Thing::Link(it) => (path, Thing::Link(to(it))),
                thing => (path, thing),
            });
            all.collect()
        };
        let stored = real(stored);
        lay(&top, &real(before));
        lay(&out, &real(around));
        let failed = restore(&y.knowing(&stored), &stored, cut);
        for (path, _) in stored.iter().filter(|(path, thing)| **thing == Thing::File && !failed.contains(path)) {
            prop_assert_eq!(fs::read_to_string(top.join(path)).ok(), Some(path.clone()), "{}", path);
        }
    }
}
