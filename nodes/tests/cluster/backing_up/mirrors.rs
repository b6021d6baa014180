//! Mirrors on real daemons: `nas` has the source, and `attic` its mirror.

mod faults;
mod focus;
mod moves;
mod ruin;
mod safeguards;
mod verification;

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::json::schema::Schemas;
use crate::support::{
    Disk, Zone, assert_same, copy_env, files_below, first_line, json_lines, names, noise, rest, set_mode, text, tree,
    until, until_or_tell,
};

const NAS: usize = 0;
const ATTIC: usize = 1;
const NAMES: [&str; 3] = ["nas", "attic", "desk"];

struct House(Zone);

impl std::ops::Deref for House {
    type Target = Zone;

    fn deref(&self) -> &Zone {
        &self.0
    }
}

impl House {
    /// So many devices, and a source on `nas` with one backup.
    fn new(devices: usize) -> Self {
        let mut zone = Zone::new().apart();
        zone.ok(NAS, &["node", "rename", zone.nodes(NAS)[0]["id"].as_str().unwrap(), "nas"]);
        (1..devices).for_each(|i| drop(zone.join(i, NAMES[i])));
        until("all votes", || (devices < 3 || zone.voters(NAS) == 3).then_some(()));
        let house = Self(zone);
        fs::create_dir_all(house.folder(NAS)).unwrap();
        fs::create_dir_all(house.folder(ATTIC).parent().unwrap()).unwrap();
        house.write(NAS, "book", "first\n");
        house.ok(NAS, &["backup", &house.arg(NAS)]);
        house.catch_up(ATTIC, NAS);
        house
    }

    fn folder(&self, i: usize) -> PathBuf {
        self.path("").canonicalize().unwrap().join(NAMES[i]).join("cloud")
    }

    fn work(&self, i: usize) -> PathBuf {
        self.folder(i).with_extension("zoneward")
    }

    fn arg(&self, i: usize) -> String {
        self.folder(i).to_str().unwrap().to_owned()
    }

    fn write(&self, i: usize, name: &str, content: impl AsRef<[u8]>) {
        let path = self.folder(i).join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn read(&self, i: usize, name: &str) -> String {
        fs::read_to_string(self.folder(i).join(name)).unwrap()
    }

    /// Runs `mirror …`, and checks its JSON against the schema.
    #[track_caller]
    fn mirror(&self, i: usize, args: &[&str]) -> Value {
        let done = self.run(i, &[&["--json", "mirror"], args].concat());
        assert!(done.status.success(), "{args:?}: {}", text(&done));
        let (mut lines, mut schemas) = (json_lines(&done), Schemas::read());
        assert_eq!(schemas.check(&lines), [""; 0], "docs/dev/json.md says how to extend the schema");
        schemas.keep();
        lines.pop().unwrap()
    }

    fn add(&self, more: &[&str]) {
        self.mirror(ATTIC, &[&["add", &self.arg(NAS), "--to", &self.arg(ATTIC)], more].concat());
        self.mirror(ATTIC, &["update"]);
    }

    /// Backs the live folder up, and waits for the mirror.
    fn back_up(&self, live: usize, mirror: usize) {
        self.ok(live, &["backup"]);
        self.catch_up(mirror, live);
        self.mirror(mirror, &["update"]);
    }

    /// Backs `nas` up, while there is no mirror to wait for.
    fn back_up_alone(&self) {
        self.ok(NAS, &["backup"]);
        self.catch_up(ATTIC, NAS);
    }

    fn row(&self, i: usize) -> Value {
        let all = self.mirror(i, &["ls"])["mirrors"].as_array().unwrap().clone();
        all.into_iter().find(|row| row["device"] == NAMES[i]).unwrap()
    }

    #[track_caller]
    fn becomes(&self, i: usize, state: &str) {
        until_or_tell(state, || (self.row(i)["state"] == state).then_some(()), || self.row(i).to_string());
    }

    fn trouble(&self, i: usize, kind: &str) -> Option<Value> {
        self.json(i, &["status"])["troubles"].as_array().unwrap().iter().find(|t| t["kind"] == kind).cloned()
    }

    /// The content of all files that were put aside on a device, sorted.
    fn aside(&self, i: usize) -> Vec<String> {
        let folders = self.row(i)["put_aside"].as_array().unwrap().clone();
        let files = folders.iter().flat_map(|folder| files_below(Path::new(folder.as_str().unwrap())));
        let mut all: Vec<String> = files.filter_map(|file| fs::read_to_string(file).ok()).collect();
        all.sort();
        all
    }

    /// Types lines into a shell on a device.
    #[track_caller]
    fn types(&self, i: usize, lines: &str) {
        let (like, mut bash) = (self.command(i, &[]), std::process::Command::new("bash"));
        copy_env(&like, &mut bash);
        let own = Path::new(like.get_program()).parent().unwrap().display();
        bash.args(["-ec", &format!("PATH='{own}':$PATH; sudo() {{ \"$@\"; }}\n{lines}")])
            .env("ZONEWARD_HOME", self.home(i));
        let done = bash.output().unwrap();
        assert!(done.status.success(), "{lines}\n{}", text(&done));
    }

    #[track_caller]
    fn are_equal(&self) {
        assert!(tree(&self.folder(NAS)) == tree(&self.folder(ATTIC)), "{:?}", names(&self.folder(ATTIC)));
    }
}

#[test]
fn a_mirror_follows_every_kind_of_change_and_keeps_its_older_versions_as_they_were() {
    let house = House::new(2);
    let (live, mirror) = (house.folder(NAS), house.folder(ATTIC));
    house.write(NAS, "still/image", noise(1, 3_000_000));
    house.add(&[]);
    let inode = |path: &str| mirror.join(path).symlink_metadata().unwrap().ino();
    let outside = house.path("outside");
    fs::create_dir(&outside).unwrap();
    let mode = |name: &str, mode| set_mode(live.join(name), mode);
    let changes: [&dyn Fn(); 6] = [
        &|| ["turns/a", "turns/b/c", "one", "gone/d"].iter().for_each(|name| house.write(NAS, name, name)),
        &|| {
            fs::hard_link(live.join("one"), live.join("two")).unwrap();
            fs::remove_dir_all(live.join("turns")).unwrap();
            symlink(&outside, live.join("turns")).unwrap();
        },
        &|| {
            house.write(NAS, "one", "changed under both names");
            fs::remove_dir_all(live.join("gone")).unwrap();
            mode("book", 0o600);
        },
        &|| {
            fs::remove_file(live.join("turns")).unwrap();
            house.write(NAS, "turns/a", "a folder again");
            fs::remove_file(live.join("two")).unwrap();
            house.write(NAS, "two", "a file of its own");
        },
        &|| {
            fs::remove_dir_all(live.join("turns")).unwrap();
            house.write(NAS, "turns", "a file");
            mode("still", 0o750);
        },
        &|| fs::rename(live.join("one"), live.join("renamed")).unwrap(),
    ];
    let (mut versions, mut image) = (Vec::new(), None);
    for change in changes {
        change();
        house.back_up(NAS, ATTIC);
        house.are_equal();
        assert_eq!(
            *image.get_or_insert(inode("still/image")),
            inode("still/image"),
            "an unchanged file is not written"
        );
        let kept = house.row(ATTIC)["kept"].as_array().unwrap().clone();
        for (kept, was) in kept.iter().zip(versions.iter().rev()) {
            assert!(tree(Path::new(kept["path"].as_str().unwrap())) == *was, "{kept}");
        }
        versions.push(tree(&live));
        assert_eq!(kept.len(), versions.len().min(2));
        assert!(!(2..=5).contains(&versions.len()) || (inode("one") == inode("two")) == (versions.len() < 4));
    }
    let before = house.row(ATTIC);
    house.back_up(NAS, ATTIC);
    let after = house.row(ATTIC);
    assert!(
        after["kept"] == before["kept"] && after["seq"] != before["seq"],
        "a backup without changes makes no version"
    );
    assert!(house.aside(ATTIC).is_empty() && names(&outside).is_empty());
    assert_eq!(names(&house.work(ATTIC)).len(), 3, "two versions, and the next");

    mode("book", 0o4755);
    house.back_up(NAS, ATTIC);
    assert_eq!(mirror.join("book").metadata().unwrap().mode() & 0o7777, 0o755);
    house.mirror(ATTIC, &["set", &house.arg(ATTIC), "--as-stored", "--keep", "0"]);
    house.mirror(ATTIC, &["update"]);
    house.are_equal();
    assert_eq!(names(&house.work(ATTIC)), ["next"]);
    assert_eq!(house.mirror(ATTIC, &["remove", &house.arg(ATTIC)])["mirrors"].as_array().unwrap().len(), 1);
    house.are_equal();
}

#[test]
fn only_a_folder_of_its_own_becomes_a_mirror_and_edits_there_are_put_aside() {
    let mut house = House::new(2);
    let (live, mirror) = (house.arg(NAS), house.arg(ATTIC));
    house.write(NAS, "same", "in the backup");
    house.ok(NAS, &["backup"]);
    house.catch_up(ATTIC, NAS);
    house.write(ATTIC, "same", "in the backup");
    house.write(ATTIC, "old/own", "adopted");
    let inside = |name: &str| house.path(name).join("inside").to_str().unwrap().to_owned();
    for (to, why) in
        [(inside("target"), "the target"), (inside("home1"), "the state directory"), (mirror.clone(), "--adopt")]
    {
        house.fails(ATTIC, &["mirror", "add", &live, "--to", &to], 4, why);
    }
    house.fails(NAS, &["mirror", "add", &live, "--to", &inside("nas")], 4, "is live on this node");
    house.fails(ATTIC, &["mirror", "add", &live, "--to", &mirror, "--adopt", "--auto", "60"], 2, "--stop");
    house.fails(
        ATTIC,
        &["mirror", "add", &live, "--to", &mirror, "--adopt", "--auto", "60", "--stop", ":"],
        4,
        "three",
    );
    assert_eq!(names(&house.path("attic")), ["cloud"], "a refusal makes nothing");
    house.add(&["--adopt"]);
    house.are_equal();
    assert_eq!(house.aside(ATTIC), ["adopted"]);
    for path in [&mirror, house.path("attic").to_str().unwrap()] {
        house.fails(ATTIC, &["backup", path], 4, "ZW-1440");
    }

    // The edit shows in the kept version too, which shares the file.
    house.write(NAS, "news", "0");
    house.back_up(NAS, ATTIC);
    house.write(ATTIC, "same", "edited in place");
    fs::remove_file(house.folder(ATTIC).join("book")).unwrap();
    for round in 1..=3 {
        house.write(NAS, "news", "0".repeat(round + 1));
        house.back_up(NAS, ATTIC);
        house.are_equal();
    }
    assert_eq!(house.aside(ATTIC), ["adopted", "edited in place"]);
    while let Some(trouble) = house.trouble(ATTIC, "mirror-put-aside") {
        house.types(ATTIC, &format!("yes | {}", trouble["commands"][1].as_str().unwrap()));
    }

    // Its disk is not mounted.
    fs::rename(house.path("attic"), house.path("unmounted")).unwrap();
    fs::create_dir(house.path("attic")).unwrap();
    house.fails(ATTIC, &["mirror", "update"], 4, "is the right disk mounted?");
    assert!(house.row(ATTIC)["state"] == "behind" && names(&house.path("attic")).is_empty());
    fs::rename(house.path("unmounted"), house.path("attic")).unwrap();
    house.becomes(ATTIC, "current");

    let token = house.json(NAS, &["token", "create", "--label", "all", "--scope", "admin"])["token"].clone();
    house.0.kill(ATTIC);
    let up = &mut house.command(ATTIC, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
    let (_up, line) = first_line(up);
    let api = serde_json::from_str::<Value>(&line).unwrap()["api"].clone();
    let get = |path| {
        until(path, || Some(rest(api.as_str().unwrap(), token.as_str().unwrap(), path, "")).filter(|a| a.0 == 200)).1
    };
    assert!(get("GET /api/v1/sources").contains(&format!(r#""device":"attic","path":"{mirror}","state":"current""#)));
    assert!(get("GET /metrics").contains(r#"zoneward_mirror_info{source="cloud",node="attic",state="current"} 1"#));
    assert!(house.ok(ATTIC, &["status"]).contains(&format!("the mirror of {live} on attic is current")));
    assert_same(&house.folder(NAS), &house.folder(ATTIC));
}

#[test]
fn names_that_part_get_files_of_their_own() {
    let house = House::new(2);
    let (live, mirror) = (house.folder(NAS), house.folder(ATTIC));
    let inodes = |names: [&str; 2]| names.map(|name| mirror.join(name).metadata().unwrap().ino());
    let twin = |name: &str| house.types(NAS, &format!("cd {}; cp -p book new; mv new {name}", live.display()));
    twin("copy");
    house.back_up_alone();
    house.types(ATTIC, &format!("mkdir {1}; cd {1}; cp -p {0}/book .; ln book copy", live.display(), mirror.display()));
    house.add(&["--adopt"]);
    assert!(matches!(inodes(["book", "copy"]), [a, b] if a != b));
    fs::hard_link(live.join("book"), live.join("link")).unwrap();
    house.back_up(NAS, ATTIC);
    assert!(matches!(inodes(["book", "link"]), [a, b] if a == b));
    twin("link");
    house.back_up(NAS, ATTIC);
    assert!(matches!(inodes(["book", "link"]), [a, b] if a != b));
    house.are_equal();
    assert_eq!(house.aside(ATTIC), [""; 0]);
}

#[test]
fn a_file_saved_by_a_program_that_still_stands_in_a_replaced_folder_is_put_aside() {
    let house = House::new(2);
    house.add(&["--keep", "0"]);
    let standing = fs::File::open(house.folder(ATTIC)).unwrap();
    let there = PathBuf::from(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&standing)));
    house.write(NAS, "book", "second");
    house.back_up(NAS, ATTIC);
    assert_eq!(there.read_link().unwrap(), house.work(ATTIC).join("next"));
    fs::write(there.join("notes"), "precious").unwrap();
    house.write(NAS, "book", "third one");
    house.back_up(NAS, ATTIC);
    house.are_equal();
    assert_eq!(house.aside(ATTIC), ["precious"]);
    house.types(
        ATTIC,
        &format!("cd {}; touch -r book ../time; echo -n same size >book; touch -r ../time book", house.arg(ATTIC)),
    );
    house.write(NAS, "book", "fourth");
    house.back_up(NAS, ATTIC);
    assert_eq!(house.aside(ATTIC), ["precious", "same size"]);
    for folder in [house.folder(ATTIC), house.work(ATTIC)] {
        house.fails(ATTIC, &["target", "add", folder.join("disk").to_str().unwrap()], 4, "overlaps the mirror");
    }
}

#[test]
fn with_clones_a_changed_file_takes_only_the_space_of_its_change() {
    use std::os::unix::fs::FileExt;
    const MIB: u64 = 1 << 20;
    let house = House::new(2);
    let Some(disk) = Disk::image("xfs", house.folder(ATTIC).parent().unwrap()) else { return };
    let free = || rustix::fs::statvfs(disk.path()).map(|fs| fs.f_bfree * fs.f_frsize).unwrap();
    let first = noise(1, (32 << 20) + 100);
    house.write(NAS, "image", &first);
    house.back_up_alone();
    house.add(&[]);
    let (image, before) = (fs::File::options().write(true).open(house.folder(NAS).join("image")).unwrap(), free());
    image.write_all_at(&noise(2, 5000), 3 * MIB + 7).unwrap();
    image.write_all_at(&[0; 200_000], 9 * MIB).unwrap();
    let punch = rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&image, punch, 16 * MIB, 2 * MIB).unwrap();
    for len in [30 * MIB + 5, 40 * MIB] {
        image.set_len(len).unwrap();
        house.back_up(NAS, ATTIC);
        assert_same(&house.folder(NAS), &house.folder(ATTIC));
    }
    assert!(before.saturating_sub(free()) < 4 * MIB, "{before} {}", free());
    let kept = house.row(ATTIC)["kept"][1]["path"].as_str().map(PathBuf::from).unwrap();
    assert!(fs::read(kept.join("image")).unwrap() == first);
}

#[test]
fn an_update_reads_nothing_of_the_backups_that_the_mirror_has() {
    let house = House::new(2);
    (0..50).for_each(|n| house.write(NAS, &format!("letter {n}"), noise(n, 100_000)));
    house.back_up_alone();
    house.add(&[]);
    let is_large_sector = |file: &PathBuf| {
        file.extension().is_some_and(|end| end == "zws") && fs::metadata(file).is_ok_and(|meta| meta.len() > 1 << 20)
    };
    let sectors = files_below(&house.path("")).into_iter().filter(is_large_sector);
    assert!(sectors.inspect(|file| fs::write(file, "").unwrap()).count() > 0);
    house.write(NAS, "book", "second\n");
    house.back_up(NAS, ATTIC);
    assert_same(&house.folder(NAS), &house.folder(ATTIC));
}
