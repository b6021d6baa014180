//! Existing entries are kept: put aside, entered through trusted links, and told apart by their exact names.

use std::sync::Arc;

use super::*;

impl Yard {
    /// A place that keeps what it replaces.
    fn keeping(&self) -> ExtractRoot {
        self.root().with_aside(Arc::new(DisplacedFolders::new("now")), b"")
    }

    fn kept(&self) -> PathBuf {
        self.dest.join(".zoneward-kept-now")
    }
}

fn mode(path: &std::path::Path) -> u32 {
    fs::symlink_metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn files_put_aside_keep_their_path_and_the_privacy_of_their_folders() {
    let y = yard();
    fs::create_dir_all(y.dest.join("a/private")).unwrap();
    fs::write(y.dest.join("a/private/app.db-wal"), b"log").unwrap();
    fs::set_permissions(y.dest.join("a/private"), fs::Permissions::from_mode(0o750)).unwrap();
    let root = y.keeping();
    let mut p = root.worker();
    assert!(!p.put_aside(b"a/private/nothing").unwrap() && !p.put_aside(b"no/where").unwrap());
    assert!(!y.kept().exists(), "nothing was needed");
    assert!(p.put_aside(b"a/private/app.db-wal").unwrap());
    assert!(!y.dest.join("a/private/app.db-wal").exists());
    assert_eq!(fs::read(y.kept().join("a/private/app.db-wal")).unwrap(), b"log");
    assert_eq!(mode(&y.kept().join("a/private")), 0o750);
    // The same name again, and a directory that holds something.
    fs::write(y.dest.join("a/private/app.db-wal"), b"another").unwrap();
    assert!(p.put_aside(b"a/private/app.db-wal").unwrap() && p.put_aside(b"a").unwrap());
    assert_eq!(fs::read(y.kept().join("a/private/app (2).db-wal")).unwrap(), b"another");
    let told = root.told();
    let to: Vec<String> = told.moved.iter().map(|m| String::from_utf8(m.to.clone()).unwrap()).collect();
    let all = ["a/private/app.db-wal", "a/private/app (2).db-wal", "a (2)"];
    assert_eq!((told.count, to), (3, all.map(|n| format!(".zoneward-kept-now/{n}")).to_vec()));
    assert_eq!(root.told().count, 0, "each is told once");
}

#[test]
fn a_second_restore_on_the_same_day_has_a_folder_of_its_own() {
    let y = yard();
    for content in ["first", "second"] {
        fs::write(y.dest.join("f"), content).unwrap();
        let root = y.keeping();
        clean(root.worker().write_small(b"f", b"stored", &meta(EntryKind::File, 0o644), &none()));
        assert_eq!(root.told().count, 1);
    }
    assert_eq!(fs::read(y.kept().join("f")).unwrap(), b"first");
    assert_eq!(fs::read(y.dest.join(".zoneward-kept-now-2/f")).unwrap(), b"second");
}

#[test]
fn an_incomplete_file_leaves_the_old_one_in_place() {
    let y = yard();
    fs::write(y.dest.join("f"), b"mine").unwrap();
    let root = y.keeping();
    let mut p = root.worker();
    let file = p.create_file(b"f", 100).unwrap();
    file.write_at(b"half", 0).unwrap();
    assert_eq!(fs::read(y.dest.join("f")).unwrap(), b"mine", "until the new one is complete");
    p.give_up(b"f", &file).unwrap();
    // A killed run cannot clean up; the next one takes the place of what it left.
    drop(p.create_file(b"f", 100).unwrap());
    let file = p.create_file(b"f", 4).unwrap();
    file.write_at(b"full", 0).unwrap();
    clean(file.finish(&meta(EntryKind::File, 0o640), &none()));
    p.land_file(b"f", &file).unwrap();
    assert_eq!((fs::read(y.dest.join("f")).unwrap(), mode(&y.dest.join("f"))), (b"full".to_vec(), 0o640));
    assert_eq!(fs::read(y.kept().join("f")).unwrap(), b"mine");
    assert_eq!(fs::read_dir(&y.dest).unwrap().count(), 2, "nothing else is left");
}

#[test]
fn an_old_entry_is_moved_only_when_its_replacement_is_complete() {
    let y = yard();
    fs::write(y.dest.join("app.db"), b"mine").unwrap();
    let root = y.keeping();
    let mut p = root.worker();
    let m = meta(EntryKind::File, 0o644);
    let written = || {
        let all = fs::read_dir(&y.dest).unwrap().map(|e| fs::read(e.unwrap().path()).unwrap());
        all.filter(|content| content == b"stored").count()
    };
    let done = p.write_small_with(b"app.db", b"stored", &m, &none(), |_, old| {
        assert!(old && written() == 1, "the new one is there, and so is the old one");
        Err(ExtractError::InTheWay)
    });
    assert!(matches!(done, Err(ExtractError::InTheWay)));
    assert_eq!((fs::read(y.dest.join("app.db")).unwrap(), fs::read_dir(&y.dest).unwrap().count()), (b"mine".into(), 1));
    clean(p.write_small_with(b"app.db", b"stored", &m, &none(), |p, _| p.put_aside(b"app.db").map(|_| ())));
    assert_eq!(fs::read(y.dest.join("app.db")).unwrap(), b"stored");
    assert_eq!(fs::read(y.kept().join("app.db")).unwrap(), b"mine");
}

#[test]
fn of_two_restores_of_one_file_neither_lands_what_the_other_writes() {
    let y = yard();
    fs::write(y.dest.join("f"), b"mine").unwrap();
    let (one, two) = (y.keeping(), y.keeping());
    let (mut a, mut b) = (one.worker(), two.worker());
    let m = meta(EntryKind::File, 0o644);
    let begun = |p: &mut Extractor<'_>, path: &[u8]| {
        let file = p.create_file(path, 4).unwrap();
        file.write_at(b"half", 0).unwrap();
        file
    };
    let (first, second) = (begun(&mut a, b"f"), begun(&mut b, b"f"));
    clean(first.finish(&m, &none()));
    assert!(matches!(a.land_file(b"f", &first), Err(ExtractError::Raced)));
    a.give_up(b"f", &first).unwrap();
    assert_eq!((fs::read(y.dest.join("f")).unwrap(), one.told().count), (b"mine".to_vec(), 0), "nothing was touched");
    second.write_at(b"full", 0).unwrap();
    clean(second.finish(&m, &none()));
    b.land_file(b"f", &second).unwrap();
    assert_eq!((fs::read(y.dest.join("f")).unwrap(), two.told().count), (b"full".to_vec(), 1));
    // Where nothing stood, what one gives up is not what the other has put there.
    let (first, second) = (begun(&mut a, b"g"), begun(&mut b, b"g"));
    clean(second.finish(&m, &none()));
    b.land_file(b"g", &second).unwrap();
    a.give_up(b"g", &first).unwrap();
    assert_eq!(fs::read(y.dest.join("g")).unwrap(), b"half");
}

#[test]
fn half_written_files_of_an_interrupted_restore_are_not_put_aside() {
    let y = yard();
    let root = y.keeping().with_overwrite(Overwrite::Never);
    let mut p = root.worker();
    drop(p.create_file(b"f", 100).unwrap());
    assert_eq!(mode(&y.dest.join("f")), 0o1600, "so it is known");
    clean(p.write_small(b"f", b"all", &meta(EntryKind::File, 0o644), &none()));
    assert_eq!(fs::read(y.dest.join("f")).unwrap(), b"all");
    assert_eq!(root.told().count, 0);
    // The same for folders: they get their mode, though those that are there are left alone.
    assert_eq!(p.enter_dir(b"d", None).unwrap(), EnteredFolder::Made);
    assert_eq!(p.enter_dir(b"d", None).unwrap(), EnteredFolder::Made);
    clean(p.finish_dir(b"d", &meta(EntryKind::Dir, 0o755), &none()));
    assert!(matches!(p.enter_dir(b"d", None).unwrap(), EnteredFolder::There { .. }));
}

#[test]
fn stored_files_are_replaced_and_files_changed_since_are_kept() {
    let y = yard();
    let root = y.keeping();
    let mut p = root.worker();
    for (name, changed) in [("as-stored", false), ("changed", true)] {
        let at = y.dest.join(name);
        fs::write(&at, b"before").unwrap();
        let seen = p.seen(name.as_bytes()).unwrap().unwrap().unwrap();
        root.note_stored(name.as_bytes().to_vec(), seen);
        if changed {
            fs::write(&at, b"after!").unwrap();
            fs::File::open(&at).unwrap().set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        }
        clean(p.write_small(name.as_bytes(), b"new", &meta(EntryKind::File, 0o644), &none()));
        assert_eq!(fs::read(&at).unwrap(), b"new");
    }
    let told = root.told();
    assert_eq!((told.count, &told.moved[0].from[..]), (1, &b"changed"[..]));
}

#[test]
fn a_link_stands_for_its_folder_unless_others_could_have_put_it_there() {
    let y = yard();
    fs::write(y.outside.join("there"), b"1").unwrap();
    let root = y.keeping();
    let mut p = root.worker();
    for (dir, open) in [("mine", 0o755), ("everybodys", 0o1777)] {
        fs::create_dir(y.dest.join(dir)).unwrap();
        fs::set_permissions(y.dest.join(dir), fs::Permissions::from_mode(open)).unwrap();
        let link = y.dest.join(dir).join("link");
        symlink(&y.outside, &link).unwrap();
        let path = format!("{dir}/link");
        p.enter_dir(path.as_bytes(), None).unwrap();
        clean(p.write_small(format!("{path}/new").as_bytes(), b"2", &meta(EntryKind::File, 0o644), &none()));
        let followed = open == 0o755;
        assert_eq!(link.is_symlink(), followed, "{dir}");
        assert_eq!(y.outside.join("new").exists(), followed, "{dir}");
        assert_eq!(fs::read(link.join("new")).unwrap(), b"2");
        let _ = fs::remove_file(y.outside.join("new"));
    }
    assert!(y.kept().join("everybodys/link").is_symlink());
    // Nothing inside is followed either that a stranger may have put there.
    fs::set_permissions(&y.outside, fs::Permissions::from_mode(0o777)).unwrap();
    symlink(y.dir.path(), y.outside.join("deeper")).unwrap();
    p.enter_dir(b"mine/link/deeper", None).unwrap();
    assert!(!y.outside.join("deeper").is_symlink());
}

#[test]
fn paths_that_the_zone_uses_are_never_moved() {
    let y = yard();
    let dest = y.dest.canonicalize().unwrap();
    fs::create_dir_all(dest.join("bk/target/zones")).unwrap();
    fs::write(dest.join("bk/target/pointer"), b"newest").unwrap();
    fs::write(dest.join("bk/other"), b"mine").unwrap();
    for rule in [Overwrite::IfDifferent, Overwrite::Always] {
        let root = y.keeping().with_overwrite(rule).with_needed(vec![dest.join("bk/target")]);
        let mut p = root.worker();
        let m = meta(EntryKind::File, 0o644);
        let all = [
            p.symlink(b"bk", b"elsewhere", &meta(EntryKind::Symlink, 0o777), &none()).map(|_| ()),
            p.write_small(b"bk/target", b"stored", &m, &none()).map(|_| ()),
            p.write_small(b"bk/target/pointer", b"stored", &m, &none()).map(|_| ()),
            p.put_aside(b"bk").map(|_| ()),
            p.may_touch(b"bk/target/zones"),
        ];
        assert!(all.iter().all(|r| matches!(r, Err(ExtractError::Needed(_)))), "{all:?}");
        assert_eq!(fs::read(dest.join("bk/target/pointer")).unwrap(), b"newest");
        p.may_touch(b"bk/other").unwrap();
        clean(p.write_small(b"bk/other", b"stored", &m, &none()));
    }
}

#[test]
fn a_home_behind_a_link_is_recognised() {
    let y = yard();
    for mark in crate::scan::state_dirs::MARKS {
        fs::write(y.outside.join(std::ffi::OsStr::from_bytes(mark)), b"").unwrap();
    }
    fs::create_dir(y.outside.join("secrets")).unwrap();
    fs::create_dir(y.dest.join("plain")).unwrap();
    for (name, to) in [("home", y.outside.clone()), ("in", y.outside.join("secrets")), ("no", y.dest.join("plain"))] {
        symlink(to, y.dest.join(name)).unwrap();
    }
    let root = y.keeping();
    let mut p = root.worker();
    let all = ["home", "in", "no", "plain", "nothing", ""].map(|name| p.is_home(name.as_bytes()));
    assert_eq!(all, [true, true, false, false, false, false]);
    // One that is not followed is in nobody's way: it is put aside.
    assert!(!y.root().worker().is_home(b"home"));
}

#[test]
fn folders_above_stay_as_they_are_and_get_their_mode_back_if_they_had_to_be_opened() {
    let y = yard();
    fs::create_dir(y.dest.join("d")).unwrap();
    fs::set_permissions(y.dest.join("d"), fs::Permissions::from_mode(0o555)).unwrap();
    let root = y.keeping();
    let mut p = root.worker();
    let EnteredFolder::There { opened, .. } = p.enter_dir(b"d", None).unwrap() else { panic!("it was there") };
    clean(p.write_small(b"d/f", b"x", &meta(EntryKind::File, 0o644), &none()));
    assert_eq!(opened, (!is_root()).then_some(0o555));
    if let Some(mode) = opened {
        p.leave_dir(b"d", mode).unwrap();
    }
    assert_eq!(mode(&y.dest.join("d")), 0o555);
}

#[test]
fn a_name_that_is_there_by_its_exact_bytes_is_its_own() {
    let y = yard();
    let root = y.keeping();
    let mut p = root.worker();
    // Two names of one file look as two that the disk cannot tell apart: only a list of names shows that they are.
    fs::write(y.dest.join("readme"), b"1").unwrap();
    fs::hard_link(y.dest.join("readme"), y.dest.join("README")).unwrap();
    fs::write(y.dest.join("é"), b"1").unwrap();
    for name in ["readme", "README", "é", "e\u{301}"] {
        clean(p.write_small(name.as_bytes(), name.as_bytes(), &meta(EntryKind::File, 0o644), &none()));
    }
    assert!(root.other_names().is_empty());
    for name in ["readme", "README", "é", "e\u{301}"] {
        assert_eq!(fs::read(y.dest.join(name)).unwrap(), name.as_bytes());
    }
}
