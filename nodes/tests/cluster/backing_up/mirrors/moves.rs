//! Switches and takeovers, with a program that notes its starts and stops, and writes a last line while it stops.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use super::{ATTIC, House, NAMES, NAS};
use crate::support::{LIMIT, Running, first_line, names, tree, until, until_or_tell};

impl House {
    /// The `--start` or `--stop` of a device. It fails while the file `WHAT-DEVICE-fails` exists.
    fn script(&self, what: &str, i: usize) -> String {
        let (top, name) = (self.path(""), NAMES[i]);
        let last = if what == "stop" { format!("echo last-of-{name} >>$ZONEWARD_SOURCE/book") } else { ":".into() };
        format!("cd {}; test ! -e {what}-{name}-fails || exit 3; {last}; echo {what}-{name} >>events", top.display())
    }

    fn with_program(self, more: &[&str]) -> Self {
        let both = |i| [self.script("start", i), self.script("stop", i)];
        let [start, stop] = both(ATTIC);
        self.add(&[&["--start", &start, "--stop", &stop], more].concat());
        let [start, stop] = both(NAS);
        self.mirror(NAS, &[&["set", &self.arg(NAS), "--start", &start, "--stop", &stop], more].concat());
        self
    }

    /// Waits for exactly these events, and forgets them.
    #[track_caller]
    fn sees(&self, wanted: &str) {
        let events = || {
            fs::read_to_string(self.path("events")).unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let seen = until_or_tell(wanted, || Some(events()).filter(|seen| seen.len() >= wanted.len()), events);
        assert_eq!(seen, wanted);
        fs::remove_file(self.path("events")).unwrap();
    }

    fn switch(&self, from: usize, to: usize) -> [String; 5] {
        ["mirror", "switch", &self.arg(from), "--to", NAMES[to]].map(str::to_owned)
    }
}

fn words(all: &[String]) -> Vec<&str> {
    all.iter().map(String::as_str).collect()
}

#[test]
fn a_switch_moves_every_write_or_nothing() {
    let house = House::new(2).with_program(&[]);
    let (there, back) = (house.switch(NAS, ATTIC), house.switch(ATTIC, NAS));
    house.fails(ATTIC, &["mirror", "takeover", &house.arg(ATTIC), "--apply"], 4, "mirror switch");
    house.fails(ATTIC, &words(&back), 4, "is not live on this node");

    fs::write(house.path("stop-nas-fails"), "").unwrap();
    house.fails(NAS, &words(&there), 8, "exited with code 3");
    house.sees("start-nas");
    fs::remove_file(house.path("stop-nas-fails")).unwrap();

    // The command dies while the program is stopped.
    let slow = format!("{}; kill -9 $PPID", house.script("stop", NAS));
    house.mirror(NAS, &["set", &house.arg(NAS), "--stop", &slow]);
    assert_eq!(house.run(NAS, &words(&there)).status.code(), None);
    house.sees("stop-nas start-nas");
    house.mirror(NAS, &["set", &house.arg(NAS), "--stop", &house.script("stop", NAS)]);

    house.ok(NAS, &["source", "set", &house.arg(NAS), "--exclude", "*.tmp"]);
    house.write(NAS, "own.tmp", "excluded");
    house.write(ATTIC, "stray", "saved into the mirror");
    let moved = house.mirror(NAS, &words(&there)[1..]);
    house.sees("stop-nas start-attic");
    assert_eq!(
        (&moved["device"], house.read(ATTIC, "book")),
        (&"attic".into(), "first\nlast-of-nas\nlast-of-nas\n".into())
    );
    assert_eq!(names(&house.folder(ATTIC)), ["book"]);
    until("the older versions are gone", || (names(&house.work(ATTIC)).len() == 1).then_some(()));
    house.write(ATTIC, "work", "on attic");
    house.back_up(ATTIC, NAS);
    house.are_equal();
    assert_eq!([house.aside(NAS), house.aside(ATTIC)], [["excluded"], ["saved into the mirror"]]);

    // The source moves although its program does not start, and the daemon tries again.
    fs::write(house.path("start-nas-fails"), "").unwrap();
    house.fails(ATTIC, &words(&back), 8, "the source has moved");
    assert!(house.trouble(NAS, "program-failed").is_some());
    fs::remove_file(house.path("start-nas-fails")).unwrap();
    house.sees("stop-attic start-nas");
    until("the trouble ends", || house.trouble(NAS, "program-failed").is_none().then_some(()));
    assert!(house.read(NAS, "book").ends_with("last-of-attic\n") && house.read(NAS, "work") == "on attic");
    assert_eq!(house.mirror(NAS, &["ls"])["moves"].as_array().unwrap().len(), 2);
}

/// The blocks of commands on a page, without their comments.
fn blocks(page: &str) -> Vec<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page)).unwrap();
    let bare =
        |block: &str| block.lines().map(|line| line.split(" #").next().unwrap().trim().to_owned() + "\n").collect();
    page.split("```sh\n").skip(1).map(|rest| bare(rest.split_once("```").unwrap().0)).collect()
}

#[test]
fn the_pages_lead_through_a_death_and_back() {
    let mut house = House::new(3);
    let typed = |house: &House, i: usize, block: &str| {
        let block =
            block.replace("add /srv/cloud", &format!("add {}", house.arg(NAS))).replace("/srv/cloud", &house.arg(i));
        let block = block.replace("systemctl start cloud", &house.script("start", i));
        house.types(
            i,
            &block.replace("systemctl stop cloud", &house.script("stop", i)).replace("*/5 * * * *", "0 0 1 1 *"),
        );
    };
    let [add, set, switch, auto] = &blocks("recovery/mirrors.md")[..] else {
        panic!("recovery/mirrors.md has other blocks")
    };
    let [takeover, rejoin, back] = &blocks("recovery/failover.md")[..] else {
        panic!("recovery/failover.md has other blocks")
    };
    assert_eq!(blocks("recovery/failover.md"), blocks("recovery/failover.zh.md"));
    ["both", "there", "here"].iter().for_each(|name| house.write(NAS, name, "stored"));
    house.ok(NAS, &["backup"]);
    house.catch_up(ATTIC, NAS);
    typed(&house, ATTIC, add);
    typed(&house, NAS, set);
    ["both", "here", "new"].iter().for_each(|name| house.write(NAS, name, format!("{name} of nas")));
    house.0.kill(NAS);
    let preview = ["--json", "mirror", "takeover", &house.arg(ATTIC)];
    until("nas counts as dead", || house.run(ATTIC, &preview).status.success().then_some(()));
    assert_eq!(house.mirror(ATTIC, &preview[2..])["applied"], false);
    typed(&house, ATTIC, takeover);
    house.sees("start-attic");
    ["both", "there"].iter().for_each(|name| house.write(ATTIC, name, "of attic"));
    house.ok(ATTIC, &["backup", &house.arg(ATTIC)]);
    let new = tree(&house.folder(ATTIC));

    house.0.start(NAS);
    house.sees("stop-nas");
    house.becomes(NAS, "apart");
    house.catch_up(NAS, ATTIC);
    house.fails(NAS, &["backup", &house.arg(NAS)], 4, "ZW-1440");
    let advice = house.trouble(NAS, "mirror-apart").unwrap()["commands"][0].clone();
    house.types(NAS, advice.as_str().unwrap());
    let sides = house.mirror(NAS, &["rejoin", &house.arg(NAS)]);
    let sides = ["here", "there", "both"].map(|side| sides[side]["paths"].to_string());
    assert_eq!(sides, [r#"["book","here","new"]"#, r#"["there"]"#, r#"["both"]"#]);
    assert!(house.read(NAS, "both") == "both of nas" && tree(&house.folder(ATTIC)) == new);
    typed(&house, NAS, rejoin);
    house.are_equal();
    assert_eq!(house.aside(NAS), ["both of nas", "first\nlast-of-nas\n", "here of nas", "new of nas"]);
    typed(&house, ATTIC, back);
    house.sees("stop-attic start-nas");
    typed(&house, NAS, switch);
    house.sees("stop-nas start-attic");
    typed(&house, NAS, auto);
}

#[test]
fn a_daemon_that_ends_right_after_its_first_mirror_stops_the_program() {
    let mut house = House::new(3);
    let live = house.arg(NAS);
    house.ok(ATTIC, &["mirror", "add", &live, "--to", &house.arg(ATTIC), "--stop", ":", "--auto", "600"]);
    house.ok(NAS, &["mirror", "set", &live, "--stop", &house.script("stop", NAS), "--auto", "600"]);
    let mut nas = house.0.up[NAS].take().unwrap();
    rustix::process::kill_process(rustix::process::Pid::from_child(&nas), rustix::process::Signal::TERM).unwrap();
    assert!(nas.wait().unwrap().success());
    let events = fs::read_to_string(house.path("events")).unwrap_or_default();
    assert_eq!(events.split_whitespace().last(), Some("stop-nas"));
}

#[test]
fn a_daemon_that_ends_stops_a_program_whose_record_is_damaged() {
    let mut house = House::new(3);
    let live = house.arg(NAS);
    house.ok(ATTIC, &["mirror", "add", &live, "--to", &house.arg(ATTIC), "--stop", ":", "--auto", "600"]);
    house.ok(NAS, &["mirror", "set", &live, "--stop", &house.script("stop", NAS), "--auto", "600"]);
    let records = fs::read_dir(house.home(NAS).join("mirrors")).unwrap().next().unwrap().unwrap().path();
    fs::write(records.join("program.json"), "damaged").unwrap();
    let mut nas = house.0.up[NAS].take().unwrap();
    rustix::process::kill_process(rustix::process::Pid::from_child(&nas), rustix::process::Signal::TERM).unwrap();
    assert!(nas.wait().unwrap().success());
    let events = fs::read_to_string(house.path("events")).unwrap_or_default();
    assert_eq!(events.split_whitespace().last(), Some("stop-nas"));
}

#[test]
fn without_a_person_the_program_moves_and_never_runs_twice() {
    // The time is long enough for an election on a busy machine.
    let mut house = House::new(3).with_program(&["--auto", "30"]);
    // Alone, the live device cannot know whether another has taken over.
    [ATTIC, 2].into_iter().for_each(|i| house.0.kill(i));
    house.sees("stop-nas");
    [ATTIC, 2].into_iter().for_each(|i| house.0.start(i));
    house.sees("start-nas");

    let check = format!("test ! -e {}", house.path("sick").display());
    house.mirror(NAS, &["set", &house.arg(NAS), "--check", &check]);
    fs::write(house.path("sick"), "").unwrap();
    house.sees("stop-nas start-attic");
    house.becomes(NAS, "current");

    // A daemon that is told to end takes the program with it.
    let mut attic = house.0.up[ATTIC].take().unwrap();
    rustix::process::kill_process(rustix::process::Pid::from_child(&attic), rustix::process::Signal::TERM).unwrap();
    fs::remove_file(house.path("sick")).unwrap();
    assert!(attic.wait().unwrap().success());
    house.sees("stop-attic start-nas");
    let hows = house.mirror(NAS, &["ls"])["moves"]
        .as_array()
        .unwrap()
        .iter()
        .map(|m| m["how"].to_string())
        .collect::<String>();
    assert_eq!(hows, r#""auto""check""#);

    let watchdog = UnixDatagram::bind(house.path("systemd")).unwrap();
    watchdog.set_read_timeout(Some(LIMIT)).unwrap();
    let mut up = house.command(ATTIC, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let _up: Running = first_line(up.env("NOTIFY_SOCKET", house.path("systemd")).env("WATCHDOG_USEC", "15000000")).0;
    house.becomes(ATTIC, "apart");
    assert!(!house.path("events").exists());
    let mut said = [0; 100];
    until("a sign of life", || watchdog.recv(&mut said).ok().filter(|len| said[..*len] == *b"WATCHDOG=1\n"));
}

/// Lets `nas` die after changes that only its journal has.
fn death_after_a_moment(more: &[&str]) -> House {
    let mut house = House::new(3).with_program(more);
    house.ok(NAS, &["source", "set", &house.arg(NAS), "--continuous"]);
    ["draft", "stays"].iter().for_each(|name| house.write(NAS, name, "stored"));
    house.back_up(NAS, ATTIC);
    fs::remove_file(house.folder(NAS).join("draft")).unwrap();
    house.write(NAS, "book", "rewritten");
    house.write(NAS, "invoice", "paid");
    let invoice = format!("nas:{}/invoice", house.arg(NAS));
    until("the target has it", || (house.run(ATTIC, &["cat", "latest", &invoice]).stdout == b"paid").then_some(()));
    house.0.kill(NAS);
    // With `--auto`, nas has rightly stopped and started its program if the zone was slow to answer.
    fs::write(house.path("events"), "").unwrap();
    house
}

#[track_caller]
fn has_the_moment(house: &House) {
    house.sees("start-attic");
    assert_eq!(names(&house.folder(ATTIC)), ["book", "invoice", "stays"]);
    assert_eq!([house.read(ATTIC, "book"), house.read(ATTIC, "invoice")], ["rewritten", "paid"]);
    until("the older versions are gone", || names(&house.work(ATTIC)).is_empty().then_some(()));
}

#[test]
fn a_takeover_goes_on_from_the_last_moment() {
    let house = death_after_a_moment(&[]);
    let takeover = ["mirror", "takeover", &house.arg(ATTIC), "--apply"];
    until("nas counts as dead", || house.run(ATTIC, &takeover[..3]).status.success().then_some(()));
    house.mirror(ATTIC, &takeover[1..]);
    has_the_moment(&house);
}

#[test]
fn a_takeover_without_a_person_goes_on_from_the_last_moment() {
    has_the_moment(&death_after_a_moment(&["--auto", "30"]));
}

#[test]
fn a_takeover_without_a_target_tells_that_the_mirror_has_lost_a_file() {
    let mut house = House::new(3).with_program(&[]);
    house.write(NAS, "rows", "needed");
    house.back_up(NAS, ATTIC);
    house.0.kill(NAS);
    fs::remove_dir_all(house.path("target")).unwrap();
    // The tree to build in shares the file, so a mere removal would be repaired from there.
    house.write(ATTIC, "rows", "");
    let takeover = ["mirror", "takeover", &house.arg(ATTIC), "--apply"];
    until("nas counts as dead", || house.run(ATTIC, &takeover[..3]).status.success().then_some(()));
    house.fails(ATTIC, &takeover, 0, "differs from its checkpoint");
}

#[test]
fn a_takeover_with_an_older_backup_becomes_the_newest_and_the_later_work_is_put_aside() {
    let mut house = House::new(3).with_program(&[]);
    house.write(NAS, "late", "backed up, and turned down");
    house.back_up(NAS, ATTIC);
    // A command that fails is no sign of death.
    house.ok(NAS, &["source", "set", &house.arg(NAS), "--before", "false"]);
    assert!(!house.run(NAS, &["backup"]).status.success());
    house.catch_up(ATTIC, NAS);
    let takeover = ["takeover", &house.arg(ATTIC), "--checkpoint", "1", "--apply"];
    house.fails(ATTIC, &[&["mirror"], &takeover[..]].concat(), 4, "still answers");
    house.ok(NAS, &["source", "set", &house.arg(NAS), "--before", ""]);
    house.catch_up(ATTIC, NAS);

    house.0.kill(NAS);
    let preview = ["mirror", "takeover", &house.arg(ATTIC)];
    until("nas counts as dead", || house.run(ATTIC, &preview).status.success().then_some(()));
    house.mirror(ATTIC, &takeover);
    house.sees("start-attic");
    house.0.start(NAS);
    house.sees("stop-nas");
    house.becomes(NAS, "apart");
    house.catch_up(NAS, ATTIC);
    house.mirror(NAS, &["rejoin", &house.arg(NAS), "--apply"]);
    assert_eq!(names(&house.folder(NAS)), ["book"]);
    assert_eq!(house.aside(NAS), ["backed up, and turned down", "first\nlast-of-nas\n"]);

    // After a boot, the disk is not mounted.
    house.0.kill(ATTIC);
    let records = fs::read_dir(house.home(ATTIC).join("mirrors")).unwrap().next().unwrap().unwrap().path();
    fs::remove_file(records.join("program.json")).unwrap();
    fs::rename(house.path("attic"), house.path("unmounted")).unwrap();
    house.0.start(ATTIC);
    until("the trouble", || house.row(ATTIC)["why"].as_str().filter(|why| why.contains("is missing")).map(drop));
    assert!(!house.path("events").exists());
    fs::rename(house.path("unmounted"), house.path("attic")).unwrap();
    house.sees("start-attic");
}
