//! How nodes leave a zone of real daemons: replaced and kept beside, wiped, killed while they wipe, taken out while
//! others are dead.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Running, Zone, ended_with, fill_round, names, start, text, until};

fn node(zone: &Zone, i: usize, name: &str) -> Option<Value> {
    zone.nodes(i).into_iter().find(|n| n["name"] == name)
}

fn standing(zone: &Zone, name: &str) -> String {
    node(zone, 0, name).unwrap()["standing"].as_str().unwrap().to_owned()
}

/// Runs on node 0 and expects this exit code.
fn expect(zone: &Zone, code: i32, args: &[&str]) -> String {
    ended_with(code, &zone.run(0, args))
}

/// Waits for the end of a daemon, and answers its exit code.
fn ends(zone: &mut Zone, i: usize) -> Option<i32> {
    let mut child = zone.up[i].take().unwrap();
    let status = until("the daemon ends", || child.try_wait().unwrap());
    status.code()
}

/// A file that nobody has wiped before a test ends.
fn endless(path: &Path) {
    fs::File::create(path).unwrap().set_len(64 << 30).unwrap();
}

pub fn epochs(zone: &Zone, i: usize) -> usize {
    let file: Value = serde_json::from_slice(&fs::read(zone.home(i).join("secrets/zone-secret")).unwrap()).unwrap();
    file["epochs"].as_array().map_or(1, Vec::len)
}

#[test]
fn a_node_is_replaced_stays_beside_its_successor_and_is_wiped_on_request() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    zone.ok(1, &["source", "add", source.to_str().unwrap()]);
    zone.backs_up_all(0);

    // Its work and its sources go over; it stays, and can still be asked.
    let said = expect(&zone, 0, &["node", "replace", "second", "third", "--keep"]);
    assert!(said.contains("third backs up ") && said.contains("on standby"), "{said}");
    let third = node(&zone, 0, "third").unwrap()["id"].clone();
    let sources = zone.json(0, &["source", "ls"]);
    assert_eq!(sources["sources"][0]["nodes"], serde_json::json!([third]), "{sources}");
    assert_eq!(standing(&zone, "second"), "standby");
    fill_round(&source, 2);
    zone.backs_up_all(0);
    zone.catch_up(1, 0);
    zone.restores(1, "latest", "from-the-old", &source);
    // Twice is as good as once, and it can be taken back.
    expect(&zone, 0, &["node", "replace", "second", "third", "--keep"]);
    expect(&zone, 0, &["node", "standby", "second", "--undo"]);
    assert_eq!(standing(&zone, "second"), "member");
    expect(&zone, 0, &["node", "rename", "second", "Ann's NAS (old)"]);
    let advice = expect(&zone, 4, &["node", "wipe", "Ann's NAS (old)"]);
    assert!(advice.contains(r"zoneward node standby 'Ann'\''s NAS (old)'"), "{advice}");
    expect(&zone, 0, &["node", "rename", "Ann's NAS (old)", "second"]);
    let refused = expect(&zone, 4, &["node", "wipe", "second", "--confirm", "second"]);
    assert!(refused.contains("ZW-2045"), "{refused}");
    expect(&zone, 0, &["node", "standby", "second"]);

    // Not by a slip.
    for args in [&["node", "wipe", "second"][..], &["node", "wipe", "second", "--confirm", "third"]] {
        let refused = expect(&zone, 4, args);
        assert!(
            refused.contains("ZW-2046") && refused.contains("Files in sources and on targets are not deleted"),
            "{refused}"
        );
    }
    let home = zone.home(1);
    assert!(home.join("secrets/zone-secret").exists());
    fs::write(home.join("letter"), "mine").unwrap();
    let said = expect(&zone, 0, &["node", "wipe", "second", "--confirm", "second"]);
    assert!(said.contains("deleted the zone's secret") && said.contains("was removed from the zone"), "{said}");
    assert_eq!(ends(&mut zone, 1), Some(0));
    assert_eq!(names(&home), ["letter"], "only what is not ours is left");
    assert_eq!(node(&zone, 0, "second"), None);
    until("the zone has a new secret", || (epochs(&zone, 0) == 2 && epochs(&zone, 2) == 2).then_some(()));

    // Nothing else was touched.
    fill_round(&source, 3);
    zone.backs_up_all(0);
    zone.restores(0, "latest", "after", &source);
    expect(&zone, 0, &["check", "--read-data"]);
    // The folder is good for a new node.
    fs::remove_file(home.join("letter")).unwrap();
    zone.join(1, "fourth");
    zone.catch_up(1, 0);
    zone.restores(1, "latest", "from-the-new", &source);
}

#[test]
fn a_node_that_is_killed_while_it_wipes_goes_on_with_that_and_nothing_else() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    zone.ok(0, &["source", "add", source.to_str().unwrap(), "--shared"]);
    zone.backs_up_all(0);
    let home = zone.home(1);
    // It is killed in the middle, however fast it is.
    let long = home.join("catalogs/long");
    endless(&long);
    expect(&zone, 0, &["node", "standby", "second"]);
    let mut wipe = zone.command(0, &["node", "wipe", "second", "--confirm", "second"]);
    let wipe = Running(wipe.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let secret = home.join("secrets/zone-secret");
    until("the secret goes first", || (!secret.exists()).then_some(()));
    zone.kill(1);
    let left = names(&home);
    assert!(left.contains(&"wipe-begun".to_owned()) && left.contains(&"zone.redb".to_owned()), "{left:?}");
    // Whoever asked is told the truth.
    let said = text(&wipe.wait_with_output());
    assert!(
        said.contains("second was asked to wipe its state directory and no longer responds")
            && said.contains("was removed from the zone"),
        "{said}"
    );
    // It is no node any more, and no new one yet.
    for args in [&["status"][..], &["restore", "latest", "--to", "x"]] {
        zone.fails(1, args, 4, "ZW-2042");
    }
    // Killed again, and again.
    for _ in 0..3 {
        endless(&long);
        let mut up = zone.command(1, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
        let up = Running(up.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        until("it goes on wiping", || {
            let mut begin = [0; 16];
            fs::File::open(&long).unwrap().read_exact(&mut begin).unwrap();
            (begin != [0; 16]).then_some(())
        });
        drop(up);
    }
    fs::write(&long, "short").unwrap();
    let o = zone.run(1, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
    assert!(o.status.success() && text(&o).contains("this state directory was wiped"), "{}", text(&o));
    assert_eq!(names(&home), Vec::<String>::new());
    until("the zone has a new secret", || (epochs(&zone, 0) == 2).then_some(()));
    zone.restores(0, "latest", "after", &source);
}

#[test]
fn a_node_is_taken_out_while_another_voter_is_dead() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    zone.ok(0, &["source", "add", source.to_str().unwrap(), "--shared"]);
    zone.kill(2);
    until("the third is missed", || {
        node(&zone, 0, "third").filter(|n| n["heard_seconds"].as_u64().is_some_and(|s| s > 5)).map(drop)
    });
    let said = expect(&zone, 0, &["node", "remove", "second"]);
    assert!(said.contains("second was removed from the zone"), "{said}");
    assert_eq!(node(&zone, 0, "second"), None);
    assert_eq!((zone.nodes(0).len(), standing(&zone, "third")), (2, "member".into()));
    // It decides alone, and the dead one comes back to it.
    zone.backs_up_all(0);
    zone.start(2);
    until("the third is heard", || {
        node(&zone, 2, "third").filter(|_| zone.run(2, &["status"]).status.success()).map(drop)
    });
    zone.backs_up_all(0);
    // A dead one on standby is only taken out.
    zone.kill(2);
    expect(&zone, 0, &["node", "standby", "third"]);
    until("the third is missed again", || {
        node(&zone, 0, "third").filter(|n| n["heard_seconds"].as_u64().is_none_or(|s| s > 5)).map(drop)
    });
    let said = expect(&zone, 0, &["node", "wipe", "third", "--confirm", "third"]);
    assert!(said.contains("its data was not deleted"), "{said}");
    assert_eq!(zone.nodes(0).len(), 1);
    assert!(zone.home(2).join("secrets/zone-secret").exists(), "nothing was done behind its back");
}

#[test]
fn node_ls_tells_silent_from_never_heard_nodes_and_shows_the_fingerprint() {
    let mut zone = Zone::new();
    let (code, mut stays) = zone.invite(0, "second", &[]);
    zone.ok(1, &["join", &code]);
    assert!(stays.wait().unwrap().success());
    zone.start(1);
    until("it is heard", || node(&zone, 0, "second").filter(|n| n["heard_seconds"].is_u64()).map(drop));
    let listed = zone.json(0, &["node", "ls"]);
    let fingerprint = listed["fingerprint"].as_str().unwrap().to_owned();
    assert!(fingerprint.len() >= 32, "{listed}");
    assert!(zone.ok(0, &["node", "ls"]).contains(&fingerprint) && zone.ok(1, &["status"]).contains(&fingerprint));
    let (_, invite) = start(zone.command(0, &["--json", "node", "invite", "--name", "x"]));
    assert_eq!(invite["fingerprint"].as_str(), Some(&*fingerprint), "who joins compares it with this");
    zone.kill(1);
    until("its silence is timed", || zone.ok(0, &["node", "ls"]).contains("NOT RESPONDING for").then_some(()));
    zone.kill(0);
    zone.start(0);
    let said = zone.ok(0, &["node", "ls"]);
    assert!(said.contains("NOT SEEN since this node started"), "{said}");
}
