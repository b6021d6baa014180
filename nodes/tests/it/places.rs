//! `status` knows which copies share a disk or a device with their source.

use std::fs;

use serde_json::Value;

use crate::support::{Bench, Disk, Zone, target_server, until};

#[track_caller]
fn assert_level(status: &Value, number: u8, words: &str) {
    let level = &status["reliability"];
    assert!(level["number"] == number && level["reason"].as_str().unwrap().contains(words), "{level}");
}

#[test]
fn only_a_copy_on_another_disk_protects_from_a_broken_disk() {
    let b = Bench::new();
    let (Some(_own), Some(_usb)) = (Disk::small(&b.path("own"), "64m"), Disk::small(&b.path("usb"), "64m")) else {
        return;
    };
    fs::create_dir(b.path("own/src")).unwrap();
    fs::write(b.path("own/src/a"), "a").unwrap();
    std::os::unix::fs::symlink(b.path("own"), b.path("usb/link")).unwrap();
    b.expect(0, &["init", "--target", "usb/link/target", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "own/src"]);
    assert_level(&b.status(), 5, "are on the same disk");
    b.expect(0, &["target", "add", "usb/target"]);
    b.expect(0, &["backup"]);
    assert_level(&b.status(), 3, "one device");
    fs::rename(b.path("usb/target"), b.path("usb/unplugged")).unwrap();
    assert_level(&b.status(), 3, "one device");
    fs::write(b.path("zone/places.json"), "{damaged").unwrap();
    assert_level(&b.status(), 3, "one device");
}

#[test]
fn a_server_on_this_device_may_share_the_disk_until_its_domain_says_otherwise() {
    let b = Bench::new();
    fs::write(b.path("src/a"), "a").unwrap();
    let (_server, url, _) = target_server(&b);
    b.expect(0, &["init", "--target", &url, "--credentials-file", "credentials", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src"]);
    assert_level(&b.status(), 5, "may be on the same disk");
    b.expect(0, &["target", "set", "first", "--domain", "site/usb"]);
    assert_level(&b.status(), 3, "one device");
    assert_eq!(b.json(&["target", "ls"])["targets"][0]["place"], "device");
}

#[test]
fn a_node_remembers_the_findings_of_one_that_is_off() {
    let mut zone = Zone::new();
    zone.join(1, "second");
    let source = zone.path("src");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("a"), "a").unwrap();
    zone.ok(1, &["backup", source.to_str().unwrap()]);
    let id = zone.json(1, &["source", "ls"])["sources"][0]["id"].as_str().unwrap().to_owned();
    until("the first node has saved where the source lies", || {
        zone.ok(0, &["status"]);
        fs::read_to_string(zone.home(0).join("places.json")).ok().filter(|text| text.contains(&id))
    });
    zone.kill(1);
    zone.kill(0);
    zone.start(0);
    until("it knows its checkpoint", || (zone.json(0, &["status"])["checkpoints"] != 0).then_some(()));
    assert_level(&zone.json(0, &["status"]), 5, "the same disk");
}
