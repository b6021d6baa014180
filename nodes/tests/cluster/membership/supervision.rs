//! All lasting work of a daemon comes back after a panic, and sleeps while there is nothing to do.

use std::fs;

use serde_json::Value;

use crate::support::{Zone, first_line, free_address, has_garage, until, until_or_tell};

const ACTORS: &str =
    "adopter driller health-checker packer pruner publisher rebuilder restorer scheduler stager uploader";
const SERVICES: &str = "activity awake chores cleaner cluster-address cluster-known cluster-members cluster-refusals \
                        cluster-search database-finder events garage journaler knocker mirrors notifier watcher";
/// The threads of single sources and targets, each with its service.
const THREADS: [(&str, &str); 4] =
    [("follower", "journaler"), ("sender", "journaler"), ("fold", "journaler"), ("mirror", "mirrors")];

#[test]
fn each_actor_and_service_is_listed_and_works_again_after_a_panic() {
    let mut zone = Zone::new().apart();
    let top = zone.path("").canonicalize().unwrap();
    let [notes, cloud, mirror, planted, disk] =
        ["notes", "cloud", "mirror", "planted", "disk"].map(|name| top.join(name));
    let arg = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    [&notes, &cloud, &planted].iter().for_each(|folder| fs::create_dir(folder).unwrap());
    let write = |text: &str| [&notes, &cloud].iter().for_each(|folder| fs::write(folder.join("a"), text).unwrap());
    write("before");
    zone.kill(0);
    let mut up = zone.command(0, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
    up.args(["--store-listen", &free_address(), "--store-api", &free_address()]);
    zone.up[0] = Some(first_line(up.env("ZONEWARD_PLANTED", format!("PanicIn:{}", arg(&planted)))).0);
    zone.join(1, "other");
    zone.ok(0, &["source", "add", &arg(&notes), "--continuous"]);
    zone.ok(0, &["backup", &arg(&notes)]);
    zone.ok(1, &["backup", &arg(&cloud)]);
    zone.catch_up(0, 1);
    zone.ok(0, &["mirror", "add", &format!("other:{}", arg(&cloud)), "--to", &arg(&mirror)]);
    let has_store = has_garage();
    let store_works =
        || until("a store", || (!has_store || zone.json(0, &["store", "ls"])["settled"] == true).then_some(()));
    if has_store {
        zone.ok(0, &["store", "init", "--copies", "1"]);
        zone.ok(0, &["store", "disk", "add", &arg(&disk), "--size", "64MiB"]);
    }
    store_works();

    let board = |list: &str| zone.json(0, &["status"])["daemon"][list].clone();
    let comes_back = |list: &str, panics: &[&str], names: &[&str]| {
        let count = |board: &Value, name: &str| board[name]["panics"].as_u64().unwrap();
        let before = board(list);
        panics.iter().for_each(|name| fs::write(planted.join(name), "").unwrap());
        let is_back =
            |now: &Value, name: &&str| count(now, name) > count(&before, name) && now[name]["state"] != "waiting";
        let look = || Some(board(list)).filter(|now| names.iter().all(|name| is_back(now, name)));
        until_or_tell(&format!("{panics:?} are back"), look, || board(list).to_string());
    };
    THREADS.iter().for_each(|(thread, service)| comes_back("services", &[thread], &[service]));
    for (list, names) in [("actors", ACTORS), ("services", SERVICES)] {
        let names = Vec::from_iter(names.split(' '));
        assert_eq!(Vec::from_iter(board(list).as_object().unwrap().keys()), names);
        comes_back(list, &names, &names);
    }

    write("after");
    let newest = format!("latest:{}/a", arg(&notes));
    until("a moment with the change", || (zone.run(0, &["cat", &newest]).stdout == b"after").then_some(()));
    zone.ok(1, &["backup", &arg(&cloud)]);
    until("the mirror follows", || (fs::read(mirror.join("a")).ok()? == b"after").then_some(()));
    zone.ok(0, &["backup", &arg(&notes)]);
    store_works();
}

#[test]
fn a_daemon_limits_its_malloc_arenas_unless_a_person_has() {
    let b = crate::support::Bench::with_zone();
    for (given, expected) in [(None, 2..=4), (Some("9"), 9..=9)] {
        let mut up = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
        up.env_remove("MALLOC_ARENA_MAX").envs(given.map(|count| ("MALLOC_ARENA_MAX", count)));
        let mut up = crate::support::start(up).0;
        let variables = std::fs::read_to_string(format!("/proc/{}/environ", up.id())).unwrap();
        up.kill().unwrap();
        up.wait().unwrap();
        let count = variables.split('\0').find_map(|variable| variable.strip_prefix("MALLOC_ARENA_MAX=")?.parse().ok());
        assert!(count.is_some_and(|count: u32| expected.contains(&count)), "{count:?}");
    }
}

/// How often the threads of a process have gone to sleep.
fn wake_ups(pid: u32) -> u64 {
    let mut count = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
        if let Some(figure) = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")) {
            count += figure.trim().parse::<u64>().unwrap();
        }
    }
    count
}

#[test]
fn an_idle_daemon_wakes_at_most_twenty_times_a_second_and_then_works_again() {
    let mut zone = Zone::new().apart();
    let notes = zone.path("").canonicalize().unwrap().join("notes");
    fs::create_dir(&notes).unwrap();
    fs::write(notes.join("a"), "before").unwrap();
    let source = notes.to_str().unwrap();
    zone.kill(0);
    let mut up = zone.command(0, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
    zone.up[0] = Some(first_line(&mut up).0);
    zone.join(1, "other");
    zone.ok(0, &["source", "add", source, "--continuous"]);
    zone.ok(0, &["backup", source]);

    for daemon in zone.up.iter().flatten() {
        let is_quiet = |_| {
            let before = wake_ups(daemon.id());
            std::thread::sleep(std::time::Duration::from_secs(10));
            (before..=before + 200).contains(&wake_ups(daemon.id()))
        };
        assert!((0..36).any(is_quiet), "the daemon never dozes");
    }

    fs::write(notes.join("a"), "after").unwrap();
    let newest = format!("latest:{source}/a");
    until("a moment with the change", || (zone.run(0, &["cat", &newest]).stdout == b"after").then_some(()));
    zone.ok(1, &["backup"]);
}
