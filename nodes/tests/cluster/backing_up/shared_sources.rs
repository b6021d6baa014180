//! Sources that several daemons can read: commands around them, names that are elsewhere on each node, taking turns.

use std::fs;

use crate::support::{Zone, assert_same, ended_with, fill_round, text, until};

#[test]
fn commands_around_a_source_run_where_it_is_read_and_only_where_they_are_allowed() {
    let mut zone = Zone::three();
    let (source, log) = (zone.path("source"), zone.path("log"));
    fill_round(&source, 1);
    let path = source.to_str().unwrap();
    let (before, after) =
        (format!("echo before >> {}", log.display()), format!("echo after $ZONEWARD_OUTCOME >> {}", log.display()));
    // Set on the second node: no other node runs them.
    zone.ok(1, &["source", "add", path, "--shared", "--copies", "1", "--before", &before, "--after", &after]);
    zone.kill(1);
    let refused = zone.run(0, &["backup"]);
    assert!(!refused.status.success(), "{}", text(&refused));
    assert!(text(&refused).contains("ZW-1412"), "{}", text(&refused));
    assert!(!log.exists(), "nothing ran");
    // A person on the first allows them there.
    zone.ok(0, &["source", "allow", path]);
    zone.backs_up_all(0);
    assert_eq!(fs::read_to_string(&log).unwrap(), "before\nafter read\n");
    zone.catch_up(2, 0);
    zone.restores(2, "latest", "out", &source);
    // A command that fails is told, whoever ran it, and what is stored stays.
    zone.start(1);
    zone.ok(0, &["source", "set", path, "--before", "echo locked >&2; exit 5"]);
    zone.catch_up(2, 0);
    let failed = zone.run(2, &["backup"]);
    assert!(!failed.status.success(), "{}", text(&failed));
    assert!(text(&failed).contains("ZW-1410") || text(&failed).contains("ZW-1412"), "{}", text(&failed));
    zone.restores(2, "2", "out-again", &source);
}

#[test]
fn a_dfs_name_lies_elsewhere_on_each_node_and_any_of_them_goes_on() {
    let mut zone = Zone::three();
    let share = zone.path("share");
    fill_round(&share.join("photos"), 1);
    // The same share, mounted in another place on each node.
    let mounts: Vec<_> = (0..3).map(|i| zone.path(&format!("mnt{i}"))).collect();
    for (i, at) in mounts.iter().enumerate() {
        std::os::unix::fs::symlink(&share, at).unwrap();
        let node = zone.nodes(i).iter().find(|n| n["this"] == true).map(|n| n["name"].clone());
        let name = node.unwrap_or_else(|| panic!("which node is this? {:?}", zone.nodes(i)));
        zone.ok(0, &["dfs", "map", "dfs://media", at.to_str().unwrap(), "--node", name.as_str().unwrap()]);
    }
    zone.ok(0, &["source", "add", "dfs://media/photos", "--copies", "1"]);
    let made = zone.json(0, &["backup"]);
    assert_eq!((made["complete"].as_bool(), made["sources"][0]["files"].as_u64()), (Some(true), Some(40)), "{made}");
    // Each node in its turn is the only one that has the share mounted.
    for reads in 0..3 {
        for (i, at) in mounts.iter().enumerate() {
            let _ = fs::remove_file(at);
            if i == reads {
                std::os::unix::fs::symlink(&share, at).unwrap();
            }
        }
        fs::write(share.join("photos/new"), format!("for node {reads}")).unwrap();
        let listed = |zone: &Zone| {
            let all = zone.json(reads, &["checkpoints"])["checkpoints"].as_array().unwrap().len();
            let text = zone.run(reads, &["cat", "latest", "dfs://media/photos/new"]);
            (all, String::from_utf8_lossy(&text.stdout).into_owned())
        };
        until("a node that has it reads it", || {
            let _ = zone.run((reads + 1) % 3, &["backup"]);
            (listed(&zone).1 == format!("for node {reads}")).then_some(())
        });
    }
    let to = zone.path("out");
    zone.catch_up(1, 2);
    zone.ok(1, &["restore", "latest", "dfs://media/photos", "--to", to.to_str().unwrap()]);
    assert_same(&share.join("photos"), &to.join("dfs:/media/photos"));
    // The one that has it dies: the task says for whom it waits.
    zone.kill(2);
    let o = zone.run(0, &["backup"]);
    assert!(!o.status.success(), "{}", text(&o));
}

#[test]
fn nodes_take_turns_with_a_source_that_none_of_them_can_read_back() {
    let zone = Zone::three();
    let share = zone.path("share");
    fill_round(&share, 1);
    zone.ok(0, &["source", "add", share.to_str().unwrap(), "--shared", "--write-only", "--copies", "1"]);
    // The others rest, so that this node is the one that reads.
    let mut turns = Vec::new();
    for (turn, i) in [0usize, 1, 2, 0].into_iter().enumerate() {
        let names: Vec<String> = zone.nodes(0).iter().map(|n| n["name"].as_str().unwrap().to_owned()).collect();
        let this = zone.nodes(i).iter().find(|n| n["this"] == true).unwrap()["name"].as_str().unwrap().to_owned();
        for name in &names {
            let mut command = vec!["node", "drain", name.as_str()];
            command.extend((*name == this).then_some("--undo"));
            zone.ok(0, &command);
        }
        fs::write(share.join("new"), format!("turn {turn}").repeat(30_000)).unwrap();
        zone.catch_up(i, 0);
        zone.backs_up_all(i);
        turns.push(fs::read(share.join("new")).unwrap());
        let to = zone.path(&format!("out{turn}"));
        let restore = ["restore", "latest", "--to", to.to_str().unwrap(), "--verify"];
        // The key is the owner's on whatever node they sit; without it none of them gives anything back.
        for node in 0..3 {
            zone.catch_up(node, i);
            ended_with(4, &zone.run(node, &restore));
        }
        zone.ok((i + 1) % 3, &[&restore[..], &["--with-owner-key"]].concat());
        assert_same(&share, &to.join(share.strip_prefix("/").unwrap()));
    }
    let file = share.join("new");
    for (turn, was) in turns.iter().enumerate() {
        let cat = ["cat", &format!("{}", turn + 1), file.to_str().unwrap(), "--with-owner-key"];
        assert!(zone.run(2, &cat).stdout == *was, "turn {turn}");
    }
}
