//! Restoring over what is there, with the real program: nothing is lost, and only what was asked for is touched.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::support::{
    Bench, Disk, Seen, furnish, furnished, json_lines, kept_folders, noise, replace_by_link, set_mode, text, tree,
    words_in, write_file,
};

fn lines(b: &Bench, args: &[&str]) -> Vec<Value> {
    json_lines(&b.run(&[&["--json"], args].concat()))
}

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn a_restore_puts_a_file_aside_only_if_its_content_is_not_stored() {
    let b = Bench::new();
    let (src, note) = (b.path("src"), b.path("src/d/note"));
    fs::create_dir(src.join("d")).unwrap();
    fs::write(&note, "first").unwrap();
    b.init_and_back_up();
    fs::write(&note, "the second").unwrap();
    b.expect(0, &["backup", "src"]);
    let note_text = note.to_str().unwrap();
    // The newest checkpoint holds what is there.
    let said = lines(&b, &["restore", "1", note_text, "--in-place", "-n"]);
    assert_eq!((&said[0]["action"], &said[0]["kept"]), (&"replaces".into(), &Value::Null), "{said:?}");
    b.expect(0, &["restore", "1", note_text, "--in-place"]);
    assert_eq!((fs::read(&note).unwrap(), kept_folders(&src).len()), (b"first".to_vec(), 0));
    fs::write(&note, "work of today").unwrap();
    b.says(
        0,
        &["restore", "latest", note_text, "--in-place", "-n"],
        "replaces a newer local file, which will be saved as",
    );
    assert_eq!(fs::read(&note).unwrap(), b"work of today");
    let summary = lines(&b, &["restore", "latest", note_text, "--in-place"]).pop().unwrap();
    let to = PathBuf::from(summary["put_aside"][0]["kept"].as_str().unwrap());
    assert_eq!(summary["put_aside"][0]["path"], note_text);
    assert_eq!(
        (to.parent().unwrap().parent().unwrap(), fs::read(&to).unwrap()),
        (&*kept_folders(&src)[0], b"work of today".to_vec())
    );
    assert_eq!(fs::read(&note).unwrap(), b"the second");
    // It is an ordinary folder: the next backup stores it.
    b.expect(0, &["backup", "src"]);
    assert_eq!(b.expect(0, &["cat", "latest", to.to_str().unwrap()]), "work of today");
}

#[test]
fn folders_above_stay_as_they_are_and_missing_ones_come_back_as_they_were() {
    let b = Bench::new();
    let src = b.path("src");
    for d in ["open/private", "gone/private"] {
        fs::create_dir_all(src.join(d)).unwrap();
        fs::write(src.join(d).join("a"), "a").unwrap();
        set_mode(src.join(d), 0o750);
    }
    b.init_and_back_up();
    set_mode(&src, 0o711);
    set_mode(src.join("open/private"), 0o700);
    fs::remove_file(src.join("open/private/a")).unwrap();
    fs::remove_dir_all(src.join("gone")).unwrap();
    for d in ["open", "gone"] {
        b.expect(0, &["restore", "latest", src.join(d).join("private/a").to_str().unwrap(), "--in-place"]);
    }
    assert_eq!((mode(&src), mode(&src.join("open/private")), mode(&src.join("gone/private"))), (0o711, 0o700, 0o750));
    // All of the source, behind a link.
    b.expect(0, &["backup", "src"]);
    let before = tree(&src);
    fs::create_dir(b.path("disk")).unwrap();
    fs::rename(&src, b.path("disk/src")).unwrap();
    symlink("disk/src", &src).unwrap();
    fs::remove_file(b.path("disk/src/open/private/a")).unwrap();
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert!(src.is_symlink());
    assert_eq!(tree(&b.path("disk/src")), before);
}

#[test]
fn folders_above_a_source_come_back_on_a_new_disk_also_after_a_rewrite_and_a_fire() {
    let b = Bench::new();
    let (data, www, site) = (b.path("data"), b.path("data/www"), b.path("data/www/site"));
    write_file(&site.join("page"), "first");
    b.init();
    b.expect(0, &["backup", "data/www/site"]);
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(&www, Some(33), Some(34)).unwrap();
    }
    set_mode(&data, 0o711);
    set_mode(&www, 0o2750);
    fs::write(site.join("page"), "second").unwrap();
    b.expect(0, &["backup"]);
    let seen = || [&data, &www].map(|d| fs::metadata(d).map(|m| (m.mode(), m.uid(), m.gid())).unwrap());
    let before = seen();
    let comes_back = |args: &[&str]| {
        fs::remove_dir_all(&data).unwrap();
        b.expect(0, args);
        assert_eq!(seen(), before, "{args:?}");
    };
    comes_back(&["restore", "latest", "--in-place"]);
    b.expect(0, &["backup", "--synthetic"]);
    comes_back(&["restore", "latest", "--in-place"]);
    b.write("words", words_in(&b.path("zone/recovery-kit.html")));
    set_mode(b.path("words"), 0o600);
    fs::remove_dir_all(b.path("zone")).unwrap();
    comes_back(&["--passphrase-file", "words", "recover", "--target", "target", "--in-place"]);
}

#[test]
fn a_link_to_a_folder_stands_for_it_unless_a_stranger_may_have_made_it() {
    let b = Bench::new();
    let src = b.path("src");
    for d in ["mine", "shared"] {
        fs::create_dir_all(src.join(d).join("photos")).unwrap();
        fs::write(src.join(d).join("photos/1"), "1").unwrap();
        fs::write(src.join(d).join("photos/2"), "2").unwrap();
    }
    set_mode(src.join("shared"), 0o1777);
    b.init_and_back_up();
    for d in ["mine", "shared"] {
        let (at, disk) = (src.join(d).join("photos"), b.path(&format!("disk-{d}")));
        fs::rename(&at, &disk).unwrap();
        symlink(&disk, &at).unwrap();
        fs::remove_file(disk.join("2")).unwrap();
        b.expect(0, &["restore", "latest", at.join("2").to_str().unwrap(), "--in-place"]);
        assert_eq!(fs::read(at.join("2")).unwrap(), b"2");
        assert_eq!((at.is_symlink(), disk.join("2").exists()), (d == "mine", d == "mine"), "{d}");
    }
    assert!(kept_folders(&src)[0].join("shared/photos/1").exists(), "the link itself was kept");
}

#[test]
fn a_link_does_not_lead_one_stored_folder_into_another() {
    let b = Bench::new();
    let src = b.path("src");
    furnish(&src, &["a", "b"]);
    symlink("a", src.join("way")).unwrap();
    b.init_and_back_up();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    let out = b.restored("out");
    for to in ["a", "way", ".."] {
        for (top, place) in [(&src, &["--in-place"][..]), (&out, &["--to", "out"][..])] {
            // All of it, and this folder alone.
            for path in [&src, &src.join("b")] {
                replace_by_link(&top.join("b"), to);
                let args = [&["restore", "latest", path.to_str().unwrap()], place].concat();
                let told = lines(&b, &[&args[..], &["-n"]].concat());
                let told = told.iter().find(|l| l["path"] == src.join("b").to_str().unwrap()).unwrap();
                assert_eq!((&told["action"], told["kept"].is_string()), (&"replaces".into(), true), "{to}: {told}");
                b.expect(0, &args);
                assert_eq!(furnished(top, ["a", "b"]), ["a", "b"], "{to}: {args:?}");
                assert!(!top.join("b").is_symlink());
            }
        }
    }
    // Nor from elsewhere into the source itself.
    fs::write(src.join("b/f"), "of today").unwrap();
    replace_by_link(&out.join("b"), src.join("b"));
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!((furnished(&src, ["b"]), furnished(&out, ["b"])), (["of today".into()], ["b".into()]));
}

#[test]
fn sources_that_lay_apart_do_not_become_one() {
    let b = Bench::new();
    let m = b.path("m");
    furnish(&m, &["a", "b", "x/s", "y/s"]);
    b.init();
    b.expect(0, &["backup", "m/a", "m/b", "m/x/s", "m/y/s"]);
    replace_by_link(&m.join("b"), "a");
    replace_by_link(&m.join("y"), "x");
    for name in ["a", "x/s"] {
        fs::write(m.join(name).join("f"), "of today").unwrap();
    }
    // Asked for alone, each leaves the other as it is.
    let (inner, link) = (m.join("y/s"), m.join("y"));
    b.expect(0, &["restore", "latest", m.join("b").to_str().unwrap(), "--in-place"]);
    for more in [&[] as &[&str], &["-n"]] {
        let args = [&["restore", "latest", inner.to_str().unwrap(), "--in-place"], more].concat();
        let told = b.expect(if more.is_empty() { 3 } else { 0 }, &args);
        for path in [&inner, &link, &m.join("x/s")] {
            assert!(told.contains(path.to_str().unwrap()), "{told}");
        }
    }
    assert_eq!(furnished(&m, ["a", "b", "x/s"]), ["of today", "b", "of today"]);
    // The others go back all the same.
    replace_by_link(&m.join("b"), "a");
    b.expect(3, &["restore", "latest", "--in-place", "--delete"]);
    assert_eq!(furnished(&m, ["a", "b", "x/s"]), ["a", "b", "x/s"]);
    // With a folder in the link's place there is space for all.
    fs::remove_file(&link).unwrap();
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert_eq!(furnished(&m, ["a", "b", "x/s", "y/s"]), ["a", "b", "x/s", "y/s"]);
}

#[test]
fn delete_leaves_what_links_lead_to() {
    let b = Bench::new();
    let (src, tail) = (b.path("src"), b.path("tail"));
    furnish(&src, &["photos"]);
    furnish(&tail, &["films"]);
    b.init();
    b.expect(0, &["backup", "src", "tail"]);
    // Both were moved into the first source, and left as links.
    for (top, name, to) in [(&src, "photos", "big/of-src"), (&tail, "films", "larger/of-tail")] {
        fs::create_dir_all(src.join(to)).unwrap();
        fs::rename(top.join(name), src.join(to).join(name)).unwrap();
        symlink(src.join(to).join(name), top.join(name)).unwrap();
        fs::remove_file(top.join(name).join("f")).unwrap();
    }
    fs::write(src.join("stray"), "later").unwrap();
    let args = ["restore", "latest", "--in-place", "--delete"];
    let told = lines(&b, &[&args[..], &["-n"]].concat());
    let goes: Vec<&Value> = told.iter().filter(|l| l["action"] == "goes").map(|l| &l["path"]).collect();
    assert_eq!(goes, [src.join("stray").to_str().unwrap()]);
    b.expect(0, &args);
    assert_eq!((furnished(&src, ["photos"]), furnished(&tail, ["films"])), (["photos".into()], ["films".into()]));
    assert!(src.join("photos").is_symlink() && tail.join("films").is_symlink() && !src.join("stray").exists());
}

#[test]
fn files_outside_the_checkpoint_stay_until_delete_puts_them_aside() {
    let b = Bench::new();
    let src = b.path("src");
    write_file(&src.join("d/stored"), "stored");
    b.init();
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    fs::write(src.join("d/later"), "later").unwrap();
    fs::write(src.join("d/x.tmp"), "never stored").unwrap();
    fs::write(src.join("top"), "later too").unwrap();
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert!(src.join("d/later").exists() && src.join("top").exists() && kept_folders(&src).is_empty());
    let d = src.join("d");
    let args = ["restore", "latest", d.to_str().unwrap(), "--in-place", "--delete"];
    let goes: Vec<Value> =
        lines(&b, &[&args[..], &["-n"]].concat()).into_iter().filter(|l| l["action"] == "goes").collect();
    assert_eq!((goes.len(), &goes[0]["path"]), (1, &src.join("d/later").to_str().unwrap().into()), "{goes:?}");
    b.expect(0, &args);
    assert!(!src.join("d/later").exists() && src.join("d/x.tmp").exists() && src.join("top").exists());
    // The folder is named after the minute, and that may have ended since the dry run.
    let (above, rest) = goes[0]["kept"].as_str().unwrap().split_once(".zoneward-kept-").unwrap();
    let kept = kept_folders(Path::new(above))[0].join(rest.split_once('/').unwrap().1);
    assert_eq!(fs::read(kept).unwrap(), b"later");
    // Again: what was put aside is no stray.
    b.expect(0, &["restore", "latest", "--in-place", "--delete"]);
    assert_eq!(kept_folders(&src).iter().filter(|k| k.join("d/later").exists()).count(), 1);
}

#[test]
fn delete_leaves_what_no_backup_would_have_read() {
    let b = Bench::new();
    let src = b.path("src");
    for d in ["cache", "home-to-be", "target-to-be"] {
        fs::create_dir_all(src.join(d)).unwrap();
        fs::write(src.join(d).join("stored"), "stored").unwrap();
    }
    fs::write(src.join("cache/CACHEDIR.TAG"), "Signature: 8a477f597d28d172789f06886806bc55").unwrap();
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB", "--kit", "src/kit.html"]);
    b.expect(0, &["backup", "src", "--exclude-caches"]);
    // An ordinary folder may have become a state directory or a target since the backup.
    for own in ["home-to-be/home.lock", "home-to-be/zone.redb", "home-to-be/secret", "target-to-be/sector"] {
        fs::write(src.join(own), "own").unwrap();
    }
    b.expect(0, &["target", "add", src.join("target-to-be").to_str().unwrap()]);
    fs::write(src.join("new.log"), "later").unwrap();
    fs::write(src.join("new"), "later").unwrap();
    let before = tree(&src);
    let args = ["restore", "latest", "--in-place", "--delete", "--exclude", "*.log"];
    let all = lines(&b, &[&args[..], &["-n"]].concat());
    let goes: Vec<&Value> = all.iter().filter(|l| l["action"] == "goes").map(|l| &l["path"]).collect();
    assert_eq!(goes, [src.join("new").to_str().unwrap()]);
    b.expect(0, &args);
    let after: Vec<_> = tree(&src).into_iter().filter(|e| !e.0.to_string_lossy().contains(".zoneward-kept-")).collect();
    let names = |all: &[Seen]| all.iter().map(|e| e.0.clone()).collect::<Vec<_>>();
    let rest: Vec<PathBuf> = names(&before).into_iter().filter(|p| !p.ends_with("new")).collect();
    assert_eq!(names(&after), rest);
}

/// A source that only the owner can read is not restored, so `--delete` leaves all of its files.
#[test]
fn delete_leaves_all_that_lies_in_a_source_that_does_not_go_back() {
    let b = Bench::with_zone();
    let (src, docs) = (b.path("src"), b.path("src/docs"));
    fs::create_dir(&docs).unwrap();
    fs::write(src.join("secret"), noise(1, 5000)).unwrap();
    fs::write(docs.join("open"), noise(2, 5000)).unwrap();
    let to_source = ["source", "add", src.to_str().unwrap(), "--write-only", "--copies", "1", "--exclude", "docs/"];
    b.expect(0, &to_source);
    b.expect(0, &["source", "add", docs.to_str().unwrap()]);
    b.expect(0, &["backup"]);
    fs::write(src.join("later"), "later").unwrap();
    fs::remove_file(docs.join("open")).unwrap();
    let args = ["restore", "latest", "--in-place", "--delete"];
    let all = lines(&b, &[&args[..], &["-n"]].concat());
    assert!(all.iter().all(|l| l["action"] != "goes"), "{all:?}");
    b.expect(3, &args);
    assert!(src.join("secret").exists() && src.join("later").exists() && docs.join("open").exists());
    assert!(kept_folders(&src).is_empty());
}

/// The zone's own folders are not moved, whatever was once in their place.
#[test]
fn a_folder_that_holds_the_home_is_not_put_aside_for_a_link() {
    let b = Bench::with_zone();
    let bk = b.path("src/bk");
    symlink("../elsewhere", &bk).unwrap();
    b.expect(0, &["backup", "src"]);
    fs::remove_file(&bk).unwrap();
    fs::create_dir(&bk).unwrap();
    fs::rename(b.path("zone"), bk.join("zone")).unwrap();
    let run = |more: &[&str]| {
        let args = [&["restore", "latest", "--in-place"], more].concat();
        let o = b.command(&args).env("ZONEWARD_HOME", bk.join("zone")).output().unwrap();
        (o.status.code(), text(&o))
    };
    let (code, said) = run(&["-n"]);
    assert!(code == Some(0) && said.contains("src/bk: cannot: it was not moved"), "{said}");
    let (code, said) = run(&[]);
    assert!(code == Some(3) && said.contains("src/bk: it was not moved"), "{said}");
    assert!(bk.join("zone/zone.redb").exists() && kept_folders(&b.path("src")).is_empty());
}

#[test]
fn one_file_comes_back_though_the_catalog_of_another_source_cannot_be_read() {
    let b = Bench::with_zone();
    let (closed, secret, file) = (b.path("closed"), b.path("closed/secret"), b.path("src/a"));
    fs::create_dir(&closed).unwrap();
    fs::write(&secret, noise(1, 5000)).unwrap();
    fs::write(&file, noise(2, 5000)).unwrap();
    b.expect(0, &["source", "add", closed.to_str().unwrap(), "--write-only", "--copies", "1"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["backup", "src"]);
    // Names can be looked at as long as they are kept here.
    let args = ["restore", "latest", secret.to_str().unwrap(), "--to", "out"];
    b.says_all(0, &[&args[..], &["-n"]].concat(), &["closed/secret: cannot: ", "1 entry, 4.88 KiB in total"]);
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    fs::create_dir(b.path("zone/catalogs")).unwrap();
    fs::remove_file(&file).unwrap();
    b.expect(0, &["restore", "latest", file.to_str().unwrap(), "--in-place"]);
    assert_eq!(fs::read(&file).unwrap(), noise(2, 5000));
    b.expect(0, &["cat", "latest", file.to_str().unwrap()]);
    b.says(4, &args, "ZW-1691");
    assert!(!b.path("out").exists(), "nothing was restored, and nothing made");
}

#[test]
fn a_stored_folder_is_known_where_it_is_mounted_too() {
    let b = Bench::new();
    let (src, again) = (b.path("src"), b.path("again"));
    furnish(&src, &["a", "b"]);
    b.init_and_back_up();
    let Some(_mounted) = Disk::bind(&src.join("a"), &again) else { return };
    replace_by_link(&src.join("b"), &again);
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert_eq!(furnished(&src, ["a", "b"]), ["a", "b"]);
}

#[test]
fn a_restore_in_place_is_refused_while_the_sources_disk_is_not_mounted() {
    let b = Bench::new();
    let (disk, photos, stick) = (b.path("disk"), b.path("disk/photos"), b.path("src/stick"));
    let Some(first) = Disk::named("/one", &disk) else { return };
    let inner = Disk::named("/stick", &stick).unwrap();
    b.init();
    fs::create_dir(&photos).unwrap();
    for path in [photos.join("a"), stick.join("b"), b.path("src/c")] {
        fs::write(path, "stored").unwrap();
    }
    b.expect(0, &["backup", photos.to_str().unwrap(), "src"]);
    drop((first, inner));
    let restore = |code, path: &Path, more: &[&str]| {
        b.expect(code, &[&["restore", "latest", path.to_str().unwrap(), "--in-place"], more].concat())
    };
    for path in [&photos, &stick, &b.path("src")] {
        for more in [&[] as &[&str], &["-n"]] {
            let said = restore(4, path, more);
            assert!(said.contains("ZW-1402") && said.contains("--allow-other-disk"), "{said}");
        }
    }
    let count = |dir: &Path| fs::read_dir(dir).unwrap().count();
    assert_eq!((count(&disk), count(&stick)), (0, 0));
    fs::remove_file(b.path("src/c")).unwrap();
    restore(0, &b.path("src/c"), &[]);
    // A new disk in the old place is as good.
    let second = Disk::named("/two", &disk).unwrap();
    restore(0, &photos, &[]);
    assert!(photos.join("a").exists());
    drop(second);
    assert_eq!(count(&disk), 0);
    restore(0, &photos, &["--allow-other-disk"]);
    assert!(photos.join("a").exists());
}

#[test]
fn a_restore_that_cannot_read_what_is_stored_leaves_what_is_there() {
    let b = Bench::new();
    let (large, small) = (b.path("src/large"), b.path("src/small"));
    fs::write(&large, noise(1, 3_000_000)).unwrap();
    fs::write(&small, "small").unwrap();
    b.init_and_back_up();
    fs::write(&large, "another large one").unwrap();
    b.damage_largest_sector();
    b.expect(5, &["restore", "latest", large.to_str().unwrap(), "--in-place"]);
    assert_eq!(fs::read(&large).unwrap(), b"another large one");
    let names: Vec<_> = fs::read_dir(b.path("src")).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(names.len(), 2, "{names:?}");
}

#[test]
fn further_names_of_a_file_outside_keep_their_mode() {
    let b = Bench::with_zone();
    b.write("src/a", b"content");
    set_mode(b.path("src/a"), 0o600);
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["restore", "latest", "--to", "out"]);
    let (inside, outside) = (b.restored("out").join("a"), b.path("elsewhere"));
    fs::hard_link(&inside, &outside).unwrap();
    set_mode(&outside, 0o644);
    b.expect(0, &["restore", "latest", "--to", "out"]);
    let (i, o) = (fs::metadata(&inside).unwrap(), fs::metadata(&outside).unwrap());
    assert_eq!((i.mode() & 0o777, o.mode() & 0o777), (0o600, 0o644));
    assert_ne!(i.ino(), o.ino());
}

#[test]
fn nothing_is_restored_into_a_folder_that_has_become_a_target() {
    let b = Bench::with_zone();
    for name in ["src/letter", "src/old/diary", "src/old/deep/photo", "disk/thesis"] {
        b.write(name, name);
    }
    b.expect(0, &["backup", "src", "disk"]);
    b.expect(0, &["source", "remove", "disk"]);
    fs::remove_file(b.path("src/letter")).unwrap();
    for folder in ["src/old", "disk"] {
        fs::remove_dir_all(b.path(folder)).unwrap();
        b.expect(0, &["target", "add", &b.arg(folder)]);
    }

    for dry_run in [&["-n"][..], &[]] {
        b.says(4, &[&["restore", "1", &b.arg("disk"), "--in-place"], dry_run].concat(), "anyone with access to");
        let said = text(&b.run(&[&["restore", "1", &b.arg("src"), "--in-place"], dry_run].concat()));
        assert!(said.contains("anyone with access to"), "{said}");
    }
    assert!(!b.run(&["restore", "1", &b.arg("src"), "--in-place"]).status.success());
    assert!(b.path("src/letter").exists());
    assert!(["src/old/diary", "src/old/deep", "disk/thesis"].iter().all(|name| !b.path(name).exists()));
}
