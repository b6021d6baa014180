//! The settings file on one device: `config`, and `up --config`. `deploy/tests/ansible.sh` has three devices.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::support::{Bench, Running, ended_with, files_below, last_json, set_mode, start, text, until};

const SECRET: &str = "42:hunter2";

/// A small file. The tests add to it.
const SMALL: &str = "[zone]\nsector-min = '1MiB'\n[[target]]\nname = 'usb'\nurl = 'usb'\n[[source]]\npath = 'src'\n";

fn bench() -> Bench {
    let b = Bench::new();
    for name in ["src/letter", "private/diary", "share/film"] {
        b.write(name, name);
    }
    b.write("secret", SECRET);
    set_mode(b.path("secret"), 0o600);
    b
}

/// A command with the secrets that `config.toml` names.
fn command(b: &Bench, args: &[&str]) -> Command {
    let mut command = b.command(args);
    command.env("SECRET", SECRET).env("ROBOT", "http://127.0.0.1:1/hunter2").env("CREDENTIALS_DIRECTORY", b.path(""));
    command
}

fn run(b: &Bench, file: impl AsRef<[u8]>, args: &[&str]) -> Output {
    b.write("zone.toml", file);
    let done = command(b, &[&["config"], args, &["zone.toml"]].concat()).output().unwrap();
    assert!(!text(&done).contains("hunter2"), "{}", text(&done));
    done
}

#[track_caller]
fn expect(b: &Bench, code: i32, file: &str, args: &[&str]) -> String {
    ended_with(code, &run(b, file, args))
}

fn export(b: &Bench) -> String {
    b.json(&["config", "export"])["text"].as_str().unwrap().to_owned()
}

/// A zone with nearly every setting, as an export writes it.
fn everything(b: &Bench) -> String {
    include_str!("config.toml").replace("TOP/", &b.arg(""))
}

/// The files of the state directory and the targets. Opening the state rewrites its file, so its settings stand for it.
fn all_stored(b: &Bench) -> (String, Vec<(PathBuf, Vec<u8>)>) {
    let exported = export(b);
    let is_settled = |path: &PathBuf| !path.ends_with("zone.redb") && !path.ends_with("home.lock");
    let folders = ["zone", "usb", "new"].map(|name| b.path(name));
    let files = folders.iter().filter(|folder| folder.exists()).flat_map(|folder| files_below(folder));
    let mut stored = Vec::from_iter(files.filter(is_settled).map(|path| (path.clone(), fs::read(path).unwrap())));
    // A database is allowed while it is tried. That leaves an empty list where there was none.
    stored.retain(|(path, content)| !(path.ends_with("allowed-commands") && content.is_empty()));
    (exported, stored)
}

/// The keys that no export of one device without servers has. Another test names each.
const UNSEEN: &str = "zone.rsa-bits zone.kit target.credentials-file target.in-return target.data \
    dfs.credentials-file store-disk.path store-disk.node store-disk.size store-disk.reserve source.credentials-file \
    mirror.to mirror.adopt mirror.auto mirror.check person.password-file notify.no-test notify.ca-file \
    mirror.owners-by-name";

#[test]
fn a_zone_is_written_as_it_was_described_and_the_file_has_every_key() {
    let b = bench();
    let file = everything(&b);
    expect(&b, 0, &file, &["apply", "--init"]);
    let exported = export(&b);
    let without_secret = |line: &str| match line.split_once(" = ") {
        Some(("no-test", _)) => String::new(),
        Some((key, value)) if key == "args" || (key.ends_with("-file") && !value.starts_with("\"/")) => {
            format!("# {key} = \"…\"\n")
        }
        _ => format!("{line}\n"),
    };
    assert_eq!(exported, String::from_iter(file.lines().map(without_secret)));

    let before = all_stored(&b);
    for same in [&file, &exported] {
        let answer = last_json(&run(&b, same, &["diff", "--json", "--remove"]));
        assert_eq!([&answer["changes"], &answer["only_in_zone"], &answer["skipped"]], [&json!([]); 3], "{answer}");
    }
    assert!(expect(&b, 0, &file, &["apply"]).contains("no changes were needed"));
    assert!(all_stored(&b) == before);

    let mut seen = BTreeSet::from_iter(UNSEEN.split_whitespace().map(str::to_owned));
    let mut table = "";
    for line in exported.lines().filter(|line| !line.is_empty()) {
        match line.trim_start_matches("# ").split_once(" = ") {
            Some((key, _)) => drop(seen.insert(format!("{table}.{key}"))),
            None => table = line.trim_matches(['[', ']']),
        }
    }
    let schema: Value = serde_json::from_str(&b.expect(0, &["config", "schema"])).unwrap();
    let mut keys = BTreeSet::new();
    for (table, schema) in schema["properties"].as_object().unwrap() {
        let schema = schema.get("items").unwrap_or(schema);
        for kind in schema["oneOf"].as_array().map_or(std::slice::from_ref(schema), Vec::as_slice) {
            keys.extend(kind["properties"].as_object().unwrap().keys().map(|key| format!("{table}.{key}")));
        }
    }
    let forgotten = Vec::from_iter(keys.symmetric_difference(&seen));
    assert!(forgotten.is_empty(), "add {forgotten:?} to its table's record, and to tests/it/config.toml");
}

#[ignore = "slow"]
#[test]
fn a_file_means_the_same_however_it_was_saved_or_spelled() {
    let b = bench();
    let file = everything(&b);
    expect(&b, 0, &file, &["apply", "--init"]);
    let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    let mut respelled =
        file.replace("= true", "= 'Yes'").replace("\"7d\"", "'1 Week'").replace("\"2040-03-01\"", "2040-03-01");
    for word in "nas run auto never full drill command implicit owner member telegram zh 1MiB 4.99EUR/month".split(' ')
    {
        respelled = respelled.replace(&format!("= \"{word}\""), &format!("= \"{}\"", word.to_uppercase()));
    }
    for saved in [windows.into_bytes(), utf16, respelled.into_bytes()] {
        let done = run(&b, &saved, &["diff", "--remove"]);
        assert_eq!(ended_with(0, &done).lines().next(), Some("applying the file would change nothing"));
    }
    assert!(ended_with(2, &run(&b, b"[zone]\nname = 'caf\xe9'", &["diff"])).contains("line 2 is not UTF-8"));
}

#[test]
fn a_file_with_a_mistake_changes_nothing_and_the_error_has_its_line() {
    let b = bench();
    expect(&b, 0, SMALL, &["apply", "--init"]);
    b.expect(0, &["backup"]);
    b.write("taken/other", "");
    let before = all_stored(&b);
    // A port that is bound, but does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = socket.local_addr().unwrap().to_string();
    // These come first, and would change something.
    let good = format!("{SMALL}before = 'true'\n[[target]]\nname = 'new'\nurl = 'new'\n[[source]]\npath = 'share'\n");
    for (bad, line, code, cause) in [
        ("[[schedule]]\nname = 'a'\ncron = '61 * * * *'", 3, 2, "cron expression"),
        ("[[schedule]]\nname = 'a'\nsource = 'nowhere'", 3, 1, "is not a source"),
        ("[[source]]\npriority = 1\npath = 'nowhere'", 3, 1, "cannot read the source"),
        ("[[source]]\npath = 'private'\ntarget = 'ubs'", 3, 1, "no target named"),
        ("[[source]]\npath = 'private'\ncommand = 'true'", 3, 2, "does not apply"),
        (
            "[[source]]\npath = 'private'\ncontinuous = true\nwrite-only = true",
            3,
            2,
            "cannot be backed up continuously",
        ),
        ("[[source]]\npath = 'private'\nkeep-all = true\nkeep-last = 1", 3, 2, "cannot be combined"),
        ("[[source]]\npath = 'share/'", 1, 2, "an earlier table"),
        ("[[source]]\npath = 'postgres://a'\nfrom = 'CLOSED'", 1, 8, "postgres://a"),
        ("[[target]]\nname = 'inner'\nurl = 'new/inner'", 3, 4, "overlap"),
        ("[[target]]\nname = 'file'\nurl = 'secret/x'", 1, 4, "secret"),
        ("[retention]\ngrace = '1d'", 1, 4, "--owner"),
        ("[[mirror]]\nsource = 'src'\ncheck = 'true'", 3, 2, "only with --auto"),
        ("[[person]]\nname = 'Ann'\nrole = 'owner'\npassword-file = 'env:NONE'", 4, 2, "NONE is not set"),
        ("[[person]]\nname = 'Ann'\nrole = 'owner'\npassword-file = 'secret'", 4, 2, "hard to guess"),
        ("[[notify]]\nkind = 'ping'\nurl = 'http://CLOSED/a'", 1, 7, "was not delivered"),
    ] {
        let said = expect(&b, code, &format!("{good}{bad}").replace("CLOSED", &closed), &["apply"]);
        let place = format!("zone.toml, line {}: ", good.lines().count() + line);
        assert!(said.contains(&place) && said.contains(cause), "{bad}: {said}");
    }
    let foreign = good.replace("[zone]", "[zone]\nname = 'office'");
    assert!(expect(&b, 2, &foreign, &["apply", "--remove"]).contains("line 2: this file is for another zone"));
    expect(&b, 14, &good, &["diff", "--remove"]);
    assert!(all_stored(&b) == before && !b.path("new").exists());

    let empty = bench();
    expect(&empty, 2, &format!("{SMALL}[[schedule]]\ncron = 'daily'"), &["apply", "--init"]);
    assert!(!empty.path("usb").exists() && !empty.path("zone/zone.redb").exists());
}

#[test]
fn later_changes_show_and_go_only_when_asked_and_no_backup_goes() {
    let b = bench();
    let file = format!("{SMALL}priority = 5\n[retention]\nkeep-last = 1");
    expect(&b, 0, SMALL, &["apply", "--init"]);
    b.expect(0, &["source", "set", "src", "--copies", "1", "--exclude", "*.tmp", "--before", "true"]);
    b.expect(0, &["backup", "share"]);
    b.expect(0, &["backup"]);

    let answer = last_json(&run(&b, &file, &["diff", "--json"]));
    assert_eq!(answer["changed"], true);
    assert_eq!(answer["changes"][0]["keys"], json!([{"key": "priority", "from": "0", "to": "5"}]));
    assert_eq!(last_json(&run(&b, &file, &["apply", "--json"]))["changes"], answer["changes"]);
    let said = expect(&b, 0, &file, &["diff"]);
    assert!(
        said.contains("exclude: [\"*.tmp\"]") && said.contains(&format!("? source {}\n", b.arg("share"))),
        "{said}"
    );

    expect(&b, 14, &file, &["diff", "--remove"]);
    expect(&b, 0, &file, &["apply", "--remove"]);
    assert_eq!(expect(&b, 0, &file, &["diff", "--remove"]).trim(), "applying the file would change nothing");
    let exported = export(&b);
    assert!(["share", "copies", "exclude", "before"].iter().all(|gone| !exported.contains(gone)));
    assert!(exported.contains("daily"), "a file without schedules has ended the nightly backup");
    // The passphrase is at hand, but the file has not used it to shorten the rules.
    b.expect(0, &["backup"]);
    assert_eq!(b.json(&["retention", "show"])["forgotten"], json!([]));

    let moved = file.replace("usb", "new");
    assert!(expect(&b, 0, &moved, &["apply", "--remove"]).contains("evacuated first"));
    b.expect(0, &["backup"]);
    expect(&b, 0, &moved, &["apply", "--remove"]);
    assert!(!export(&b).contains("usb"));
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_sources_shorter_policy_waits_unless_the_owner_applies_it() {
    let b = bench();
    expect(&b, 0, &format!("{SMALL}keep-all = true"), &["apply", "--init"]);
    b.expect(0, &["backup"]);
    let own = || b.json(&["source", "history", "src"])["retention"].clone();
    let waits = || b.expect(0, &["retention", "show"]).contains("previous policy also applies");
    expect(&b, 0, SMALL, &["apply"]);
    assert_eq!(own(), "keep_all");

    expect(&b, 0, &format!("{SMALL}keep-last = 5"), &["apply"]);
    assert!(waits());
    expect(&b, 0, &format!("{SMALL}keep-daily = 7"), &["apply"]);
    assert_eq!([&own()["rules"]["last"], &own()["rules"]["daily"]], [5, 7]);
    expect(&b, 0, &format!("{SMALL}keep-last = 2"), &["apply", "--owner"]);
    assert!(!waits());
    expect(&b, 0, SMALL, &["apply", "--remove"]);
    assert_eq!(own(), "inherit");
}

#[test]
fn a_changed_path_advises_source_move_which_keeps_the_source() {
    let b = bench();
    expect(&b, 0, SMALL, &["apply", "--init"]);
    assert!(!expect(&b, 14, &SMALL.replace("'src'", "'share'"), &["diff"]).contains("source move"));
    fs::rename(b.path("src"), b.path("moved")).unwrap();
    let file = SMALL.replace("'src'", "'moved'");
    let advice = format!("source move {} {}", b.arg("src"), b.arg("moved"));
    assert!(expect(&b, 14, &file, &["diff"]).contains(&advice));
    b.expect(0, &["source", "move", "src", "moved"]);
    expect(&b, 0, &file, &["diff", "--remove"]);
}

#[test]
fn a_device_allows_only_what_the_file_says() {
    let b = bench();
    let with_command = format!("{SMALL}before = 'true'");
    expect(&b, 0, &with_command, &["apply", "--init"]);
    // As if another device had added the source and its command.
    fs::remove_file(b.path("zone/allowed-commands")).unwrap();
    b.expect(0, &["source", "disallow", "src"]);
    assert!(expect(&b, 0, SMALL, &["apply"]).contains("a command or a location for it that is not in the file"));
    b.says(0, &["config", "export"], "is not allowed on this node");
    b.expect(4, &["backup"]);
    assert!(expect(&b, 14, &with_command, &["diff"]).contains("allowed-here: false -> true"));
    b.expect(4, &["backup"]);
    expect(&b, 0, &with_command, &["apply"]);
    b.expect(0, &["backup"]);
}

#[test]
fn a_misspelt_device_costs_no_source_and_the_last_schedule_stays() {
    let b = bench();
    expect(&b, 0, &format!("{SMALL}[[schedule]]\nname = 'weekly'\ncron = '0 2 * * 0'"), &["apply", "--init"]);
    let before = export(&b);
    let said = expect(&b, 0, &format!("{SMALL}node = 'misspelt'"), &["apply", "--remove"]);
    assert!(said.contains("no node named") && said.contains("? schedule weekly"), "{said}");
    assert_eq!(export(&b), before);
}

#[test]
fn a_secret_of_a_channel_is_never_shown_and_follows_it_to_no_other_server() {
    let b = bench();
    let channel = |kind: &str, keys: &str| format!("{SMALL}[[notify]]\nkind = '{kind}'\nno-test = true\n{keys}\n");
    let both = "url-file = 'env:ROBOT'\ntoken-file = 'secret'";
    expect(&b, 0, &channel("gotify", both), &["apply", "--init"]);
    let exported = export(&b);
    assert!(!exported.contains("hunter2"), "{exported}");
    expect(&b, 0, &exported, &["diff"]);
    let moved = channel("gotify", "url = 'https://other.example'");
    assert!(expect(&b, 2, &moved, &["diff"]).contains("needs the key token-file"));

    expect(&b, 0, &channel("ntfy", both), &["apply"]);
    assert!(!expect(&b, 14, &channel("ntfy", "url = 'http://127.0.0.1:1/new'"), &["diff"]).contains("token-file"));
    let moved = channel("ntfy", "url = 'https://other.example/new'");
    assert!(expect(&b, 14, &moved, &["diff"]).contains("token-file: \"…\" -> -"));

    let pasted = channel("slack", "url-file = 'https://chat.example/hunter2'");
    assert!(expect(&b, 2, &pasted, &["diff"]).contains("takes a file name, not a URL"));
}

#[test]
fn no_second_zone_is_made_under_another_host_name_or_beside_a_kit() {
    let b = bench();
    let file = SMALL.replace("[zone]", "[zone]\nkit = 'old-kit.html'");
    expect(&b, 0, &file, &["apply", "--init"]);
    fs::remove_dir_all(b.path("zone")).unwrap();
    let renamed = SMALL.replace("url = 'usb'", "url = 'usb'\nnode = 'former-name'");
    assert!(expect(&b, 4, &renamed, &["apply", "--init"]).contains("already contains a zone"));
    fs::rename(b.path("usb"), b.path("unmounted")).unwrap();
    assert!(expect(&b, 4, &file, &["apply", "--init"]).contains("may have been lost"));
    assert!(!b.path("zone/zone.redb").exists());
}

/// `up`, as in a container: it has the file in a variable, and no passphrase.
fn container(b: &Bench, file: &str) -> Command {
    let mut up = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off", "--no-discovery"]);
    up.env("ZONEWARD_CONFIG", "env:ZONE").env("ZONE", file).env_remove("ZONEWARD_PASSPHRASE");
    up
}

fn started(b: &Bench, file: &str) -> Running {
    start(container(b, file)).0
}

#[ignore = "slow"]
#[test]
fn a_daemon_makes_its_zone_once_and_applies_only_edits() {
    let b = bench();
    let file = format!("{SMALL}priority = 5\n");
    let refused = |file: &str, code| ended_with(code, &container(&b, file).output().unwrap());
    assert!(
        refused(&file.replace("[zone]", "[zone]\nnode = 'elsewhere'"), 10).contains("only elsewhere creates the zone")
    );
    let daemon = started(&b, &file);
    b.expect(0, &["source", "set", "src", "--priority", "7"]);
    // Another file must not make the next start forget which tables it has applied.
    expect(&b, 0, "[conditions]\nbattery = 'run'", &["apply"]);
    drop(daemon);

    let edited = format!("{file}[[person]]\nname = 'Ann'\nrole = 'owner'\n");
    let daemon = started(&b, &edited);
    until("the new table", || export(&b).contains("Ann").then_some(()));
    assert!(export(&b).contains("priority = 7"));
    drop(daemon);
    fs::rename(b.path("zone"), b.path("away")).unwrap();
    assert!(refused(&file, 4).contains("that zone has no checkpoints"));
    fs::rename(b.path("away"), b.path("zone")).unwrap();

    let daemon = started(&b, "a mistake must not stop the backups");
    b.expect(0, &["backup"]);
    drop(daemon);
    let words = b.words();
    fs::remove_dir_all(b.path("zone")).unwrap();
    let advice = format!("zoneward recover --target file://{}", b.arg("usb"));
    assert!(refused(&file, 4).contains(&advice) && !b.path("zone").exists());
    let mut recover = b.command(&["recover", "--target", "usb", "--state-only"]);
    ended_with(0, &recover.env("ZONEWARD_PASSPHRASE", words).output().unwrap());
    b.expect(0, &["recover", "--finish"]);
    let _daemon = started(&b, &file);
    b.expect(0, &["backup"]);
}

/// Starts a daemon from a file, and returns its log up to the line that says whether the file is applied.
fn restart(b: &Bench, file: &str) -> String {
    let log = b.path("log");
    let mut up =
        b.command(&["up", "--listen", "127.0.0.1:0", "--api", "off", "--no-discovery", "--config", "zone.toml"]);
    b.write("zone.toml", file);
    let to = fs::File::create(&log).unwrap();
    let _daemon = Running(up.stdout(to.try_clone().unwrap()).stderr(to).spawn().unwrap());
    let ends = |said: &String| said.contains("applied the file") || said.contains("was not applied");
    until("the file is read", || fs::read_to_string(&log).ok().filter(ends))
}

#[test]
fn a_start_resets_what_is_gone_from_its_file_and_nothing_else() {
    let b = bench();
    let file = format!(
        "{SMALL}exclude = ['Videos']\npriority = 5\ncopies = 1\n[[source]]\npath = 'share'\n[[schedule]]\nname = 'often'\n\
         cron = '0 0 1 1 *'\n[[limit]]\nwindow = '08:00-18:00'\nupload = '1MiB'\n[[person]]\nname = 'Ann'\nrole = 'owner'\n\
         [audits]\nevery = '3d'\n[retention]\nkeep-last = 3\nprune = 'auto'\n"
    );
    expect(&b, 0, &file, &["apply", "--init"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["source", "set", "src", "--priority", "7", "--exclude-caches"]);
    b.expect(0, &["schedule", "audits", "--read-all", "50d"]);
    b.expect(0, &["source", "add", "private"]);
    let before = export(&b);
    for empty in ["", "# nothing\n", "[zone]\nsector-min = '1MiB'\n", "[[source"] {
        restart(&b, empty);
        assert_eq!(export(&b), before, "{empty}");
    }

    let log = restart(&b, SMALL);
    let after = export(&b);
    for gone in ["Videos", "copies", "share", "often", "upload", "Ann", "3d", "keep-last", "prune"] {
        assert!(before.contains(gone) && !after.contains(gone), "{gone}: {after}{log}");
    }
    for stays in ["priority = 7", "exclude-caches", "50d", "private", "daily"] {
        assert!(after.contains(stays), "{stays}: {after}");
    }
    assert!(b.expect(0, &["cat", "1", &b.arg("share/film")]).contains("film"));

    // A typed `apply` resets nothing, and does not keep the next start from doing so.
    expect(&b, 0, &format!("{SMALL}copies = 1\n[[schedule]]\ncron = '0 0 2 2 *'"), &["apply"]);
    let edited = format!("{SMALL}[[schedule]]\n");
    expect(&b, 0, &edited, &["apply"]);
    assert_ne!(export(&b), after);
    restart(&b, &edited);
    assert_eq!(export(&b), after);
}

#[test]
fn a_start_resets_nothing_that_protects_backups() {
    let b = bench();
    b.write("src/secret/diary", "dear");
    let file = format!(
        "{SMALL}[[source]]\npath = 'src/secret'\nwrite-only = true\n[[source]]\npath = 'private'\nwrite-only = true\n\
         target = 'usb'\nkeep-yearly = 10\n[[target]]\nname = 'new'\nurl = 'new'\n\
         [retention]\nkeep-last = 1\nkeep-monthly = 12\ngrace = '30d'\nkeep-moments = '30d'\n"
    );
    expect(&b, 0, &file, &["apply", "--init"]);
    let before = export(&b);
    let log = restart(&b, &format!("{SMALL}[[source]]\npath = 'private'\n[retention]\nkeep-last = 1\n"));
    assert_eq!(export(&b), before);
    let keys = [": write-only", ": target", "keep-yearly", "keep-monthly", "grace", "keep-moments"];
    for named in keys.into_iter().chain(["src/secret", "[[target]] new"]) {
        assert!(log.contains(&format!("{named} is no longer in the settings file")), "{named}: {log}");
    }
}

#[test]
fn a_drill_in_the_file_leaves_the_nightly_backup() {
    let b = bench();
    let unnamed = format!("{SMALL}[[schedule]]\nkind = 'drill'\ncron = '0 4 * * 0'\n");
    assert!(expect(&b, 2, &unnamed, &["apply", "--init"]).contains("would replace the nightly backup"));
    let file = format!("{unnamed}name = 'test'\n");
    for args in [["apply", "--init"], ["apply", "--remove"]] {
        expect(&b, 0, &file, &args);
        assert!(export(&b).contains("name = \"daily\"\ncron = \"0 1 * * *\""), "{}", export(&b));
    }
}

#[test]
fn paths_in_the_file_pass_the_checks_of_the_command_line() {
    let b = bench();
    for path in ["~/backup", "$HOME/backup", r"\\nas.invalid\backup", r"D:\backup", " usb"] {
        for file in [
            SMALL.replace("url = 'usb'", &format!("url = '{path}'")),
            SMALL.replace("[zone]", &format!("[zone]\nkit = '{path}'")),
            format!("{SMALL}[[source]]\nnode = 'laptop'\npath = '{path}'"),
            format!("{SMALL}[[dfs]]\nname = 'share'\npath = '{path}'"),
        ] {
            assert!(expect(&b, 2, &file, &["apply", "--init"]).contains("this path cannot be used"), "{file}");
        }
    }
    // A colon does not make a path count from the current directory.
    b.write("etc/zone.toml", "[[target]]\nname = 'usb'\nurl = './a:b'\n");
    b.expect(0, &["config", "apply", "--init", "etc/zone.toml"]);
    assert!(b.path("etc/a:b").exists());
}

#[test]
fn a_limit_in_bits_is_refused_in_the_file_and_on_the_command_line() {
    let b = Bench::with_zone();
    b.says(2, &["schedule", "limit", "--window", "08:00-18:00", "--upload", "20Mb/s"], "bits per second");
    assert!(
        expect(&b, 2, "[[limit]]\nwindow = '08:00-18:00'\nupload = '20Mb/s'", &["apply"]).contains("bits per second")
    );
}

#[test]
fn file_calls_grow_linearly_with_the_number_of_sources() {
    let [few, many] = [10, 40].map(|sources| {
        let b = Bench::with_zone();
        let mut file = String::new();
        for n in 0..sources {
            b.write(&format!("service{n}/file"), "content");
            file += &format!("[[source]]\npath = 'service{n}'\n");
        }
        b.write("zone.toml", file);
        let applied =
            b.command(&["config", "apply", "zone.toml"]).env("ZONEWARD_FAULT_COUNT", b.path("calls")).output();
        ended_with(0, &applied.unwrap());
        fs::read_to_string(b.path("calls")).unwrap().trim().parse::<u64>().unwrap()
    });
    assert!(many < 5 * few, "{few} calls for 10 sources, {many} for 40");
}

#[test]
fn the_compression_level_can_be_changed_after_init() {
    let b = Bench::with_zone();
    let words =
        Vec::from_iter(crate::support::noise(1, 150_000).iter().map(|n| format!("word{} ", u32::from(*n) * 7919)));
    let total = || b.data_sectors().iter().map(|sector| sector["raw_bytes"].as_u64().unwrap()).sum::<u64>();
    let stored_len = |name: &str| {
        let before = total();
        b.write(&format!("{name}/text"), words.concat().replace("word", name));
        b.expect(0, &["backup", name]);
        total() - before
    };
    b.says(2, &["zone", "set", "--compression", "20"], "19");
    b.expect(0, &["zone", "set", "--compression", "1"]);
    assert!(export(&b).contains("compression = 1\n"));
    let fast = stored_len("fast");
    expect(&b, 0, "[zone]\ncompression = 19\n", &["apply"]);
    assert!(export(&b).contains("compression = 19\n"));
    let best = stored_len("best");
    assert!(best < fast / 10 * 9, "{best} {fast}");
}
