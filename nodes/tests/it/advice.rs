//! Printed advice works as printed: each problem and each common error is brought about, its commands are typed into a
//! shell, and it ends.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use serde_json::Value;

use crate::support::{
    Bench, Disk, Terminal, Zone, admit_ann, as_ann, daemon, give, last_json, program, sector_files, settled,
    target_server, text,
};

/// A source whose name a shell would split.
const SOURCE: &str = "ann's files";

/// Runs a line in a shell, with the environment and the folder of a command.
fn shell(like: &Command, line: &str) -> Output {
    let mut sh = Command::new("sh");
    sh.args(["-c", line]).current_dir(like.get_current_dir().unwrap()).stdin(std::process::Stdio::null());
    for (name, value) in like.get_envs() {
        match value {
            Some(value) => sh.env(name, value),
            None => sh.env_remove(name),
        };
    }
    let programs = program().parent().unwrap().to_owned();
    sh.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap())).output().unwrap()
}

/// Somebody who types what they are told, and fills in the words in capitals.
struct Reader {
    b: Bench,
    /// The 24 words, which work in the place of the passphrase.
    words: String,
    /// The addresses that they take for `URL`, one after another.
    places: Vec<String>,
    ended: BTreeSet<String>,
}

impl Reader {
    fn new(init: &[&str]) -> Self {
        let b = Bench::new();
        fs::create_dir(b.path(SOURCE)).unwrap();
        fs::write(b.path(SOURCE).join("letter"), "dear").unwrap();
        b.expect(0, &[&["init", "--sector-min", "1MiB"], init].concat());
        let places = (1..9).map(|n| b.arg(&format!("place{n}"))).collect();
        Self { words: b.words(), b, places, ended: BTreeSet::new() }
    }

    fn with_backup() -> Self {
        let reader = Self::new(&["--target", "target"]);
        reader.b.expect(0, &["backup", SOURCE]);
        reader
    }

    #[track_caller]
    fn types(&mut self, line: &str) {
        let place = if line.contains("URL") { self.places.remove(0) } else { String::new() };
        let filled = [("URL", &*place), ("PATH", "\"ann's files\""), ("DIR", "back"), ("DATE", "2099-01-01")];
        let line = filled.iter().fold(line.to_owned(), |line, (word, value)| line.replace(word, value));
        let done = shell(self.b.command(&[]).env("ZONEWARD_PASSPHRASE", &self.words), &line);
        // Another problem may keep a command from ending with 0, but nothing is mistyped or refused.
        assert!(matches!(done.status.code(), Some(0 | 3 | 7)), "{line}: {}", text(&done));
    }

    fn trouble(&self, kind: &str) -> Option<Value> {
        let checks = last_json(&self.b.run(&["--json", "doctor"]))["checks"].take();
        checks.as_array().unwrap().iter().map(|check| check["trouble"].clone()).find(|t| t["kind"] == kind)
    }

    /// Types the commands of a problem, or the `way` that they choose of two, and sees it end or become a mere note.
    #[track_caller]
    fn chooses(&mut self, kind: &str, way: Option<usize>, manual: impl FnOnce(&Bench)) {
        let before = self.trouble(kind).unwrap_or_else(|| panic!("no {kind}: {}", self.b.status()["troubles"]));
        manual(&self.b);
        let commands = before["commands"].as_array().unwrap().iter().map(|line| line.as_str().unwrap());
        commands.enumerate().filter(|(n, _)| way.is_none_or(|way| way == *n)).for_each(|(_, line)| self.types(line));
        let after = self.trouble(kind);
        let is_over = after.as_ref().is_none_or(|t| t["severity"] == "info" && before["severity"] != "info");
        assert!(is_over, "{before} is followed by {after:?}");
        self.ended.insert(kind.to_owned());
    }

    #[track_caller]
    fn follows(&mut self, kind: &str) {
        self.chooses(kind, None, |_| ());
    }

    /// Meets an error, types the first command of its help that holds `word`, and then succeeds.
    #[track_caller]
    fn meets(&mut self, code: &str, line: &[&str], word: &str) {
        let said = text(&self.b.run(line));
        assert!(said.contains(code), "{line:?}: {said}");
        let commands = said.match_indices("zoneward ").map(|(at, _)| command_at(&said[at..]));
        let advice = commands.into_iter().find(|command| command.contains(word));
        self.types(advice.unwrap_or_else(|| panic!("no advice with {word}: {said}")));
        self.b.expect(0, line);
    }
}

/// A command in a sentence, which goes on after punctuation or with a verb.
fn command_at(text: &str) -> &str {
    let ends = ["\n", ". ", "; ", ", ", " makes ", " deletes ", " brings ", " lists ", " or "];
    text[..ends.iter().filter_map(|end| text.find(end)).min().unwrap_or(text.len())].trim_end_matches('.')
}

fn first_steps() -> BTreeSet<String> {
    let mut r = Reader::new(&[]);
    r.follows("no-targets");
    r.follows("no-sources");
    r.b.expect(0, &["source", "add", "src"]);
    r.follows("never-stored");
    let name = r.b.json(&["target", "ls"])["targets"][0]["name"].as_str().unwrap().to_owned();
    r.b.expect(0, &["target", "pause", &name]);
    r.follows("all-paused");
    r.b.expect(0, &["target", "set", &name, "--paid-until", "2020-01-01"]);
    r.follows("target-expires");
    fs::set_permissions(r.b.path("zone"), fs::Permissions::from_mode(0o755)).unwrap();
    r.follows("home-open");

    // The kit is printed and deleted by hand.
    let kit = r.b.path("zone/recovery-kit.html");
    fs::remove_file(&kit).unwrap();
    r.follows("kit-unproved");
    r.b.expect(0, &["target", "add", "second"]);
    fs::remove_file(&kit).unwrap();
    r.follows("kit-outdated");
    r.ended
}

fn places() -> BTreeSet<String> {
    let mut r = Reader::with_backup();
    let (_server, url, _) = target_server(&r.b);
    r.places.insert(0, format!("'{url}' --name bob --credentials-file credentials"));
    r.follows("same-disk");
    r.follows("disk-unknown");
    r.b.expect(0, &["target", "set", "bob", "--domain", "bob"]);
    r.follows("login-unprinted");
    assert_eq!(r.b.status()["reliability"]["number"], 1);
    r.ended
}

fn sources() -> BTreeSet<String> {
    let mut r = Reader::with_backup();
    r.b.expect(0, &["backup", "src"]);
    fs::rename(r.b.path(SOURCE), r.b.path("away")).unwrap();
    r.b.expect(3, &["backup"]);
    r.chooses("source-refused", None, |b| fs::rename(b.path("away"), b.path(SOURCE)).unwrap());
    fs::rename(r.b.path(SOURCE), r.b.path("away")).unwrap();
    r.chooses("source-unopened", None, |b| fs::rename(b.path("away"), b.path(SOURCE)).unwrap());

    fs::remove_file(r.b.path(SOURCE).join("letter")).unwrap();
    r.b.run(&["backup"]);
    r.chooses("source-refused", Some(1), |_| ());

    r.b.expect(0, &["source", "set", SOURCE, "--after", &format!("test -e {}", r.b.arg("mended"))]);
    r.b.run(&["backup"]);
    r.chooses("command-failed", None, |b| fs::write(b.path("mended"), "").unwrap());

    for round in ["one", "another"] {
        (0..600).for_each(|n| fs::write(r.b.path(&format!("src/{n}")), format!("{round} {n}")).unwrap());
        settled(&r.b.path("src/599"));
        r.b.expect(0, &["backup"]);
    }
    r.follows("sudden-change");

    fs::write(r.b.path(SOURCE).join("letter"), "changed").unwrap();
    r.b.expect(0, &["rollback", "latest", "--apply"]);
    // Its command shows what would be deleted. Its sentence has the one that deletes.
    let told = r.trouble("rollback").unwrap()["text"].take();
    let deletes = command_at(told.as_str().unwrap().split_once("kept: ").unwrap().1);
    r.types(deletes);
    assert!(r.trouble("rollback").is_none() && r.ended.insert("rollback".into()));
    r.ended
}

fn targets() -> BTreeSet<String> {
    let mut r = Reader::with_backup();
    for kind in ["copies-damaged", "stored-in-part", "not-restorable"] {
        sector_files(&r.b.path("target")).iter().for_each(|file| fs::remove_file(file).unwrap());
        r.b.run(&["check"]);
        r.follows(kind);
    }

    let mut r = Reader { ended: r.ended, ..Reader::with_backup() };
    r.follows("copies-missing");
    for kind in ["target-away", "target-unusable"] {
        fs::rename(r.b.path("target"), r.b.path("unplugged")).unwrap();
        r.chooses(kind, None, |b| fs::rename(b.path("unplugged"), b.path("target")).unwrap());
    }
    r.b.expect(0, &["target", "add", "third", "--name", "old"]);
    r.b.expect(0, &["target", "evacuate", "old"]);
    r.follows("target-leaving");
    fs::remove_file(r.b.path("target/parity/marker")).unwrap();
    fs::write(r.b.path("target/zoneward-target.json"), "another store").unwrap();
    r.follows("target-exchanged");
    r.ended
}

fn after_a_fire() -> BTreeSet<String> {
    let mut r = Reader::with_backup();
    r.b.expect(0, &["target", "add", "far"]);
    r.b.expect(0, &["backup"]);
    ["zone", "target", SOURCE].iter().for_each(|burnt| fs::remove_dir_all(r.b.path(burnt)).unwrap());
    r.types("zoneward recover --target far --state-only");
    r.chooses("recovery-unfinished", Some(0), |_| ());
    r.chooses("target-missing", Some(1), |_| ());
    r.follows("secret-stale");
    r.ended
}

fn with_a_daemon() -> BTreeSet<String> {
    let mut r = Reader::with_backup();
    let _up = daemon(&r.b);
    let name = r.b.json(&["node", "ls"])["nodes"][0]["name"].as_str().unwrap().to_owned();
    for kind in ["nobody-works", "source-waits"] {
        r.b.expect(0, &["node", "drain", &name]);
        r.follows(kind);
    }
    let schedule = r.b.json(&["schedule", "ls"])["schedules"][0]["name"].as_str().unwrap().to_owned();
    r.b.expect(0, &["schedule", "set", &schedule, "--pause"]);
    r.follows("no-schedule");
    r.ended
}

/// Kinds that this test does not bring about or end, and why. The unit tests parse their commands.
const LEFT_OUT: &[(&str, &str)] = &[
    ("`recover/older_copies.rs` has the fire that this needs, and types its advice", "maybe-older"),
    ("`fire.rs` has the zones that this needs, and types its advice", "not-back"),
    (
        "`store.rs` has the engines that these need, and types the advice of those that a command mends",
        "store-objects-lost bucket-emptied store-lacks-disks store-full store-disk-missing store-device-silent \
         store-engine-fails store-engine-apart garage-unfit store-copy-incomplete store-unchecked \
         store-few-copies store-empty bucket-unsaved",
    ),
    (
        "`moments.rs` has the continuous sources that these need",
        "moments-need-daemon source-unfollowed moments-stopped moments-unsent source-polled changes-missed files-late",
    ),
    ("`gate.rs` has the daemons that these need, and types their advice", "transfers-paused work-held"),
    ("it needs weeks or years to pass", "deleting-waits state-large handovers-many token-expires source-unscheduled"),
    ("`every_target.rs` has the targets that these need", "third-copies-announced third-copies-lack-space"),
    ("`mirrors/ruin.rs` types its command", "takeover-waits"),
    ("`mirrors.rs` has the devices that these need", "mirror-behind mirror-apart mirror-put-aside program-failed"),
    ("`standby.sh` has the machine that this needs", "mirror-cannot-start"),
    (
        "the tests in `workloads/` have the servers that these need",
        "log-unsafe load-cut drill-failed drill-not-run drill-late database-in-folder database-uncovered \
         project-uncovered machine-uncovered file-stuck patterns-wide mount-unsaved",
    ),
    (
        "`retention.rs` has the zones that these need, and types their advice",
        "no-room rules-wait backups-pushed-out prune-due prune-waits replaced-data-kept target-full",
    ),
    ("`cluster/frozen.rs` and the unit tests have the zones that these need", "upgrade-needed upgrade-blocked"),
    (
        "the commands only show more, or time ends the trouble",
        "actor-waits chore-fails searching release-older target-rolled-back target-server-older backlog-grows \
         source-passed older-damaged electing source-lost all-lost original-gone one-disk rollback-unreadable \
         channels-unreadable zone-unopened home-unchecked account-silent target-mended source-empty unrestricted-copies",
    ),
    (
        "a person mends the machine: its clock, disk, firewall or packages, or prints the kit",
        "clock-wrong dates-ahead state-repaired nobody-heard address-foreign snapshot-tool-missing home-full home-unfit \
         kit-in-home kit-unconfirmed target-fails port-taken target-archived disk-failing disks-unwatched",
    ),
    (
        "it needs systemd, which deploy/tests/systemd.sh has",
        "no-service service-stopped service-needs-login port-shared daemon-differs daemon-silent no-daemon",
    ),
    (
        "it needs a further device, place or mail server",
        "one-node few-nodes one-way one-device one-site place-unknown device-silent device-removed no-majority nothing-works \
         roster-missing removal-unconfirmed wipe-unconfirmed voters-unconfirmed nobody-told notice-undelivered zone-forked \
         device-doubled side-backups",
    ),
    (
        "it needs days to pass, and its advice is a plain backup or check",
        "backup-stale backup-late source-late source-unfed backlog copies-unaudited",
    ),
    (
        "it needs a kill, a race or another user",
        "backup-cut backup-failed files-unsteady files-unread maintenance prune-cut rollback-unreported \
         backup-in-parts snapshot-needs-root",
    ),
];

#[ignore = "slow"]
#[test]
fn the_advice_of_each_issue_ends_it() {
    let stories = [first_steps, places, sources, targets, after_a_fire, with_a_daemon];
    // Each story has a thread, so that one that fails hides no other.
    let told = stories.map(std::thread::spawn).map(std::thread::JoinHandle::join);
    let mut known: BTreeSet<String> = told.into_iter().flat_map(Result::unwrap).collect();
    for kind in LEFT_OUT.iter().flat_map(|(_, kinds)| kinds.split_whitespace()) {
        assert!(known.insert(kind.to_owned()), "{kind} is tried and left out");
    }
    let rows = include_str!("../../../docs/dev/troubles.md").split_once("## Kinds").unwrap().1.lines();
    let kinds: BTreeSet<_> =
        rows.filter_map(|row| Some(row.strip_prefix("| `")?.split_once('`')?.0.to_owned())).collect();
    assert!(known == kinds, "no story has {:?}; no trouble is {:?}", &kinds - &known, &known - &kinds);
}

#[ignore = "slow"]
#[test]
fn the_advice_of_common_errors_ends_them() {
    let mut r = Reader::new(&[]);
    fs::remove_dir_all(r.b.path("zone")).unwrap();
    r.meets("ZW-1001", &["status"], "init");

    let mut r = Reader::new(&[]);
    r.meets("ZW-1302", &["backup", "src"], "target add");

    let mut r = Reader::new(&["--target", "target"]);
    r.meets("ZW-1407", &["backup"], "backup");
    fs::remove_file(r.b.path(SOURCE).join("letter")).unwrap();
    r.meets("ZW-1401", &["backup"], "--allow-empty");

    let mut r = Reader::with_backup();
    fs::remove_dir_all(r.b.path("zone")).unwrap();
    r.types("zoneward recover --target target --state-only");
    r.meets("ZW-1612", &["backup"], "--finish");
}

#[test]
fn under_sudo_every_command_is_printed_with_sudo() {
    if !rustix::process::geteuid().is_root() {
        return zoneward_support::skip("only root is under sudo");
    }
    let r = Reader::with_backup();
    for line in [&["status", "--all"][..], &["doctor"], &["--lang", "zh", "status"], &["restore", "9", "--to", "x"]] {
        let said = text(&r.b.command(line).env("SUDO_USER", "ann").output().unwrap());
        assert!(said.contains("sudo zoneward ") && !said.contains("sudo sudo"), "{said}");
        let bare = said.replace("sudo zoneward ", "").replace("--now zoneward", "").replace("/zoneward", "");
        assert!(![" zoneward ", "：zoneward "].iter().any(|command| bare.contains(command)), "{said}");
    }
    let json = text(&r.b.command(&["--json", "status"]).env("SUDO_USER", "ann").output().unwrap());
    assert!(!json.contains("sudo zoneward"), "{json}");
}

#[test]
fn a_terminal_gets_commands_with_the_home_that_was_named() {
    let zone = Zone::new();
    let mut terminal = Terminal::start(zone.command(0, &["status"]));
    assert_eq!(terminal.between("zoneward --home ", " backup"), zone.home(0).to_str().unwrap());
}

#[test]
fn a_terminal_gets_a_short_status_and_a_pipe_gets_all() {
    let b = Bench::with_zone();
    ["a/file", "b/file", "c/file"].iter().for_each(|file| b.write(file, "text"));
    b.expect(0, &["backup", "a"]);
    let shown = |args: &[&str]| Terminal::run(b.command(args)).1;
    let short = shown(&["status"]);
    assert!(short.lines().count() <= 12 && short.contains("  backed up ") && short.contains("status --all"), "{short}");
    for detail in ["\nhead record ", "\nsafety rating ", "backup sector"] {
        assert!(!short.contains(detail), "{short}");
        assert!(shown(&["status", "--all"]).contains(detail) && b.expect(0, &["status"]).contains(detail), "{detail}");
    }
    b.expect(0, &["source", "add", "b"]);
    b.expect(0, &["source", "add", "c"]);
    assert!(shown(&["status"]).contains("ago, but not all its sources"));
    assert!(shown(&["--lang", "zh", "status"]).contains("前备份过，但有的备份源还没有备份"));
}

#[test]
fn without_sudo_nobody_is_led_to_a_second_zone_unawares() {
    let b = Bench::new();
    let (Some(()), Some(_lib)) = (admit_ann(&b), Disk::small(&b.path("lib"), "1m")) else { return };
    fs::create_dir(b.path("lib/zoneward")).unwrap();
    fs::set_permissions(b.path("lib/zoneward"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::create_dir(b.path("ann")).unwrap();
    give(&b.path("ann"), crate::support::ANN);
    for line in ["ui", "node invite", "up --api off", "status", "init"] {
        let mut like = as_ann(&b, &[]);
        like.env_remove("ZONEWARD_HOME").env("HOME", b.path("ann"));
        let ann = "setpriv --reuid 65534 --regid 65534 --clear-groups";
        let said =
            text(&shell(&like, &format!("unshare -m sh -c 'mount --bind lib /var/lib && {ann} ./zoneward {line}'")));
        assert!(said.contains("run the command with sudo"), "{line}: {said}");
    }
}

#[test]
fn names_in_advice_stay_one_word() {
    const NAME: &str = "Ann's NAS (old)";
    let b = Bench::with_zone();
    b.write(&format!("{NAME}/letter"), "dear");
    b.expect(0, &["backup", NAME]);
    let path = b.arg(NAME);
    let _daemon = daemon(&b);
    for (line, advice, name) in [
        (&["source", "set", NAME, "--write-only"][..], "zoneward source forget-keys ", path.clone()),
        (&["mount", &format!("{path}/none")], "mkdir ", format!("{path}/none")),
    ] {
        let said = text(&b.run(line));
        let (_, rest) = said.split_once(advice).unwrap_or_else(|| panic!("{line:?}: {said}"));
        let first_word = shell(&b.command(&[]), &format!("set -- {}; printf %s \"$1\"", rest.lines().next().unwrap()));
        assert_eq!(text(&first_word), name, "{said}");
    }
}
