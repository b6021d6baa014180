//! The adapter against a server with object lock, under the policy that we tell people to give a node.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_support::locking_server::Locking;
use zoneward_support::noise;

use super::{parsed, put, read};
use crate::adapters::s3::S3Target;
use crate::conformance::{self, CheckOutcome};
use crate::credentials::Credentials;
use crate::limits::PART_LEN;
use crate::marker::ExistingTargetPolicy;
use crate::target::{ObjectName, Protection, ProtectionReport, Target};
use crate::url::S3Url;

const WEEK: u64 = 7 * 24 * 3600;

fn url(server: &Locking, bucket: &str) -> S3Url {
    parsed(&server.url(bucket))
}

fn credentials(keys: &(String, String)) -> Credentials {
    Credentials::of([("access_key_id", keys.0.as_str()), ("secret_access_key", keys.1.as_str())])
}

fn made(server: &Locking, bucket: &str) -> S3Target {
    made_by(server, bucket, &server.node)
}

fn made_by(server: &Locking, bucket: &str, keys: &(String, String)) -> S3Target {
    S3Target::create(&url(server, bucket), TargetId::random(), ExistingTargetPolicy::Refuse, Some(&credentials(keys)))
        .unwrap()
}

fn again(server: &Locking, bucket: &str) -> S3Target {
    S3Target::open(&url(server, bucket), None, Some(&credentials(&server.node))).unwrap()
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn protect(target: &S3Target, alias: ZoneAlias, living: &[CopyId]) -> ProtectionReport {
    target.versioning().protect(alias, &living.iter().copied().collect::<BTreeSet<_>>(), true).unwrap()
}

#[ignore = "slow"]
#[test]
fn a_bucket_that_locks_passes_the_conformance_suite() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-a", true, true);
    let target = made(&server, "locked-a");
    assert_eq!(
        target.versioning().protection().unwrap(),
        Protection { versions: Some(true), locks: Some(true), kept_days: None }
    );
    let results = conformance::run(&|| {
        let target = again(&server, "locked-a");
        target.versioning().lock_for(WEEK);
        Box::new(target) as Box<dyn Target>
    });
    assert!(results.iter().all(|r| r.outcome == CheckOutcome::Passed), "{}", conformance::report(&results));
}

#[ignore = "slow"]
#[test]
fn objects_are_locked_and_the_nodes_keys_cannot_delete_them_for_good() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-a", true, true);
    let target = made(&server, "locked-a");
    target.versioning().lock_for(WEEK);
    let alias = ZoneAlias::random();
    let copies = [CopyId::random(), CopyId::random()];
    // One in a single request, one in parts.
    let data = [noise(1, 1000), noise(2, (2 * PART_LEN + 99) as usize)];
    for (copy, data) in copies.iter().zip(&data) {
        put(&target, alias, *copy, data).unwrap();
    }
    target.put_object(alias, ObjectName::Pointer, b"head").unwrap();
    for name in [&copies[0].to_string()[..], &copies[1].to_string(), "pointer.json"] {
        let kept = server.versions("locked-a", name);
        let kept: Vec<_> = kept.iter().filter(|v| !v["key"].as_str().unwrap().contains("incoming")).collect();
        assert_eq!(kept.len(), 1, "{name}: {kept:?}");
        let left = kept[0]["until"].as_u64().unwrap() - now_s();
        assert!(kept[0]["mode"] == "COMPLIANCE" && (WEEK - 600..=WEEK).contains(&left), "{name}: {kept:?}");
        // Whoever asks.
        for by in ["node", "owner"] {
            let key = kept[0]["key"].as_str().unwrap();
            let refused = server.remove(by, "locked-a", key, kept[0]["id"].as_str());
            assert_eq!(refused, Err("AccessDenied".to_owned()), "{name} {by}");
        }
    }
    // A mark before everything hides all of it from a listing, and nothing from a reader.
    assert!(server.hide_all("locked-a") >= 4);
    let other = again(&server, "locked-a");
    other.versioning().lock_for(WEEK);
    assert_eq!((other.id(), other.list(alias).unwrap().sectors.len()), (target.id(), 0));
    assert_eq!(other.list_zones().unwrap(), [alias]);
    assert_eq!(other.get_object(alias, ObjectName::Pointer, 100).unwrap(), b"head");
    for (copy, data) in copies.iter().zip(&data) {
        assert_eq!(&read(&other, alias, *copy), data);
    }
    // With the node's rights the marks cannot go; the store copies what is behind them.
    let mut found = protect(&other, alias, &copies);
    found.brought_back.sort_unstable();
    let mut all = copies.to_vec();
    all.sort_unstable();
    assert_eq!((found.brought_back, found.hidden, found.unlocked), (all, vec![], 0));
    assert_eq!(other.list(alias).unwrap().sectors.len(), 2);
    for (copy, data) in copies.iter().zip(&data) {
        assert_eq!(&read(&again(&server, "locked-a"), alias, *copy), data);
    }
    assert_eq!(protect(&other, alias, &copies).brought_back, []);
    // With the rights to remove marks, they go.
    server.hide_all("locked-a");
    let with = S3Target::open(&url(&server, "locked-a"), None, Some(&credentials(&server.owner))).unwrap();
    with.versioning().lock_for(WEEK);
    let before = server.versions("locked-a", &copies[0].to_string()).len();
    assert_eq!(protect(&with, alias, &copies).brought_back.len(), 2);
    assert!(server.versions("locked-a", &copies[0].to_string()).len() < before);
    assert_eq!(with.list(alias).unwrap().sectors.len(), 2);
}

#[ignore = "slow"]
#[test]
fn locks_get_longer_and_never_shorter_and_what_the_zone_removed_goes_when_they_end() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-a", true, true);
    let target = made_by(&server, "locked-a", &server.owner);
    let (alias, copy, gone) = (ZoneAlias::random(), CopyId::random(), CopyId::random());
    let until = |copy: CopyId| {
        let all = server.versions("locked-a", &format!("sectors/{}/{copy}", &copy.to_string()[..2]));
        all.iter().find_map(|v| v["until"].as_u64())
    };
    // From before there were locks.
    put(&target, alias, copy, b"content").unwrap();
    assert_eq!(until(copy), None);
    target.versioning().lock_for(WEEK);
    assert!(protect(&target, alias, &[copy]).extended >= 1);
    let first = until(copy).unwrap();
    assert!(first > now_s() + WEEK - 600);
    assert_eq!(protect(&target, alias, &[copy]).extended, 0);
    target.versioning().lock_for(WEEK / 2);
    assert_eq!((protect(&target, alias, &[copy]).extended, until(copy)), (0, Some(first)));
    target.versioning().lock_for(2 * WEEK);
    assert!(protect(&target, alias, &[copy]).extended >= 1);
    assert!(until(copy).unwrap() > first);
    // A removed sector stays until its lock ends.
    target.versioning().lock_for(4);
    put(&target, alias, gone, b"gone").unwrap();
    target.remove(alias, gone).unwrap();
    assert_eq!(target.len(alias, gone).unwrap(), None);
    let ends = until(gone).unwrap();
    let began = Instant::now();
    loop {
        let found = protect(&target, alias, &[copy]);
        assert!(found.brought_back.is_empty() && found.hidden.is_empty(), "{found:?}");
        if found.purged > 0 {
            assert!(now_s() >= ends, "it went before its lock ended");
            break;
        }
        assert_eq!(found.kept, 1);
        assert!(began.elapsed() < Duration::from_secs(60), "it never goes");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(
        server
            .versions("locked-a", &gone.to_string())
            .iter()
            .filter(|v| v["key"].as_str().unwrap().contains("sectors"))
            .count(),
        0
    );
    assert_eq!(read(&target, alias, copy), b"content");
}

#[ignore = "slow"]
#[test]
fn protection_is_reported_for_buckets_with_only_versions_or_hidden_settings() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-v", false, true);
    let target = made(&server, "locked-v");
    target.versioning().lock_for(WEEK);
    assert_eq!(
        target.versioning().protection().unwrap(),
        Protection { versions: Some(true), locks: Some(false), kept_days: None }
    );
    let (alias, copy) = (ZoneAlias::random(), CopyId::random());
    put(&target, alias, copy, b"content").unwrap();
    server.hide_all("locked-v");
    assert_eq!(target.len(alias, copy).unwrap(), None);
    assert_eq!(protect(&target, alias, &[copy]).brought_back, [copy]);
    assert_eq!(read(&target, alias, copy), b"content");
    server.bucket("locked-p", false, false);
    let target = made(&server, "locked-p");
    assert_eq!(target.versioning().protection().unwrap(), Protection::default());
    put(&target, alias, copy, b"content").unwrap();
    server.hide_all("locked-p");
    // Nothing is kept there.
    assert_eq!(protect(&target, alias, &[copy]), ProtectionReport::default());
    assert!(target.reader(alias, copy).err().unwrap().is_not_found());
}

#[ignore = "slow"]
#[test]
fn the_pieces_of_a_removed_journal_are_purged_unless_they_are_locked() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-a", true, true);
    let (node, alias) = (made(&server, "locked-a"), ZoneAlias::random());
    let [living, free, locked] = [1, 2, 3].map(|n| CopyId([n; 16]));
    for (id, lock_s) in [(living, 0), (free, 0), (locked, WEEK)] {
        node.versioning().lock_for(lock_s);
        [0, 3].into_iter().for_each(|at| node.journals().append(alias, id, at, b"abc").unwrap());
    }
    [free, locked].into_iter().for_each(|id| node.journals().delete(alias, id).unwrap());
    let owner = S3Target::open(&url(&server, "locked-a"), None, Some(&credentials(&server.owner))).unwrap();
    let found = protect(&owner, alias, &[]);
    assert_eq!((found.purged, found.kept, node.journals().lengths(alias).unwrap()), (2, 2, vec![(living, 6)]));
    assert!(server.versions("locked-a", &free.to_string()).is_empty());
}

#[ignore = "slow"]
#[test]
fn a_journal_that_is_hidden_with_its_zone_is_read_and_brought_back() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-a", true, true);
    let (node, alias, id) = (made(&server, "locked-a"), ZoneAlias::random(), CopyId::random());
    let owner = S3Target::open(&url(&server, "locked-a"), None, Some(&credentials(&server.owner))).unwrap();
    node.put_object(alias, ObjectName::OwnerKey, b"key").unwrap();
    node.journals().append(alias, id, 0, b"abc").unwrap();
    let mut whole = b"abc".to_vec();
    // The owner's credentials remove the markers, and would purge. The node's have the bucket copy.
    for repairer in [&owner, &node] {
        server.hide_all("locked-a");
        node.journals().append(alias, id, whole.len() as u64, b"more").unwrap();
        whole.extend(b"more");
        let comes_back = || {
            let mut found = vec![0; whole.len()];
            node.journals().read(alias, id, 0, &mut found).unwrap();
            assert_eq!((node.journals().lengths(alias).unwrap(), &found), (vec![(id, whole.len() as u64)], &whole));
        };
        comes_back();
        assert_eq!(protect(repairer, alias, &[]), ProtectionReport { rounds: 1, ..ProtectionReport::default() });
        assert!(!server.versions("locked-a", "").iter().any(|v| v["latest"] == true && v["marker"] == true));
        comes_back();
    }
    node.journals().delete(alias, id).unwrap();
    assert_eq!(node.journals().lengths(alias).unwrap(), []);
}
