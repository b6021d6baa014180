//! The program with a target in a bucket that locks, under the rights that we tell people to give its key: what
//! somebody with that key can do, and what the zone makes of it.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use zoneward_support::locking_server::Locking;

use crate::support::{Bench, assert_same, last_json, text, write_credentials};

const BUCKET: &str = "locked-zone";

/// A workplace with a source, and with the file `key` for a new bucket that locks.
fn with_bucket(server: &Locking) -> Bench {
    server.bucket(BUCKET, true, true);
    let (b, (id, secret)) = (Bench::new(), &server.node);
    write_credentials(&b.path("key"), &json!({"access_key_id": id, "secret_access_key": secret}));
    for i in 0..20u8 {
        fs::write(b.path(&format!("src/{i}")), vec![i; 10_000]).unwrap();
    }
    b
}

#[test]
fn a_nodes_key_cannot_destroy_backups_in_a_locked_bucket() {
    let Some(server) = Locking::start() else { return };
    let b = with_bucket(&server);
    let url = server.url(BUCKET);
    b.expect(
        0,
        &["init", "--target", &url, "--sector-min", "1MiB", "--passphrase-on-targets", "--credentials-file", "key"],
    );
    b.expect(0, &["backup", "src"]);
    let o = b.run(&["--json", "target", "ls"]);
    assert!(o.status.success(), "{}", text(&o));
    let listed = last_json(&o)["targets"][0]["protection"].clone();
    assert_eq!((&listed["versions"], &listed["locks"]), (&json!(true), &json!(true)), "{listed}");
    b.says(0, &["target", "ls"], "locks its data against deletion");
    b.says(0, &["target", "test", "first"], "locks its data against");
    // Twice the grace period, for all that has to live, and for nothing that is on its way.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let all = server.versions(BUCKET, "");
    let kept: Vec<&Value> = all.iter().filter(|v| v["marker"] == false && v["latest"] == true).collect();
    assert!(kept.len() >= 5, "{all:?}");
    for v in &kept {
        let left = v["until"].as_u64().map(|u| u - now);
        assert!(left.is_some_and(|l| (13 * 86_400..=14 * 86_400).contains(&l)), "{v}");
        assert!(server.remove("node", BUCKET, v["key"].as_str().unwrap(), v["id"].as_str()).is_err());
        assert!(server.remove("owner", BUCKET, v["key"].as_str().unwrap(), v["id"].as_str()).is_err());
    }
    // Everything is hidden: the zone reads on, says it, and has it back.
    assert!(server.hide_all(BUCKET) >= 5);
    b.expect(0, &["restore", "latest", "--to", "one"]);
    assert_same(&b.path("src"), &b.restored("one"));
    let o = b.run(&["check"]);
    let (code, said) = (o.status.code().unwrap(), text(&o));
    assert!(code != 0 && code != 5, "hidden is not damaged: {code} {said}");
    assert!(said.contains("hidden by delete markers and have been restored"), "{said}");
    b.expect(0, &["check", "--read-data"]);
    // Also from nothing but the bucket, with everything hidden again.
    server.hide_all(BUCKET);
    b.expect(0, &["--home", "new", "recover", "--target", &url, "--credentials-file", "key", "--to", "again"]);
    assert_same(&b.path("src"), &b.restored("again"));
    // The next backup finds it too, and what it writes is locked.
    b.write("src/new", "new");
    let said = text(&b.run(&["backup"]));
    assert!(said.contains("someone else is using its credentials"), "{said}");
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
}

#[ignore = "slow"]
#[test]
fn a_locked_bucket_gives_deleted_backups_back() {
    let Some(server) = Locking::start() else { return };
    let b = with_bucket(&server);
    let stored = || json!(server.versions(BUCKET, ""));
    crate::storage::target_server::kept::deleted_backups_come_back(&b, &server.url(BUCKET), "key", stored);
    server.overwrite(BUCKET, "zone-one/zoneward-target.json");
    server.hide_all(BUCKET);
    b.expect(0, &["recover", "--kept", "--checkpoint", "1", "--to", "hidden"]);
    assert_same(&b.path("good"), &b.restored("hidden"));

    server.bucket("locked-not", false, false);
    let plain = ["recover", "--kept", "--target", &server.url("locked-not"), "--credentials-file", "key"];
    b.says(1, &plain, "only a target server or a bucket with versioning");
}

#[test]
fn a_bucket_whose_versioning_is_suspended_gives_its_earlier_versions_back() {
    let Some(server) = Locking::start() else { return };
    let b = with_bucket(&server);
    server.bucket("locked-later", false, true);
    b.expect(0, &["init", "--target", &server.url("locked-later"), "--credentials-file", "key"]);
    b.expect(0, &["backup", "src"]);
    server.hide_all("locked-later");
    server.suspend_versioning("locked-later");
    b.expect(0, &["recover", "--kept", "--checkpoint", "1", "--to", "back"]);
    assert_same(&b.path("src"), &b.restored("back"));
}
