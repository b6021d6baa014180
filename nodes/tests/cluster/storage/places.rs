//! `status` knows which copies share a disk or a device with their source.

use std::fs;

use serde_json::Value;

use crate::support::{Bench, Disk, Lan, Zone, first_line, target_server, text, until, write_file};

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
    b.write("own/src/a", "a");
    std::os::unix::fs::symlink(b.path("own"), b.path("usb/link")).unwrap();
    b.expect(0, &["init", "--target", "usb/link/target", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "own/src"]);
    assert_level(&b.status(), 5, "are on the same disk");
    b.expect(0, &["target", "add", "usb/target"]);
    b.expect(0, &["backup"]);
    assert_level(&b.status(), 3, "one node");
    fs::rename(b.path("usb/target"), b.path("usb/unplugged")).unwrap();
    assert_level(&b.status(), 3, "one node");
    b.write("zone/places.json", "{damaged");
    assert_level(&b.status(), 3, "one node");
}

#[test]
fn a_server_on_this_device_may_share_the_disk_until_its_domain_says_otherwise() {
    let b = Bench::new();
    b.write("src/a", "a");
    let (_server, url, _) = target_server(&b);
    b.expect(0, &["init", "--target", &url, "--credentials-file", "credentials", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src"]);
    assert_level(&b.status(), 5, "may be on the same disk");
    b.expect(0, &["target", "set", "first", "--domain", "site/usb"]);
    assert_level(&b.status(), 3, "one node");
    assert_eq!(b.json(&["target", "ls"])["targets"][0]["place"], "device");
}

#[test]
fn a_node_remembers_the_findings_of_one_that_is_off() {
    let mut zone = Zone::two("second");
    let source = zone.path("src");
    write_file(&source.join("a"), "a");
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

#[test]
fn a_public_address_is_not_elsewhere_if_it_is_close_or_a_nodes_own() {
    let ips = ["10.9.0.1", "10.9.0.2", "10.9.0.3", "10.9.0.4", "10.9.0.5", "10.9.0.6"];
    let Some(lan) = Lan::new(&ips) else { return };
    let (desktop, server, public) = (&lan.devices[0], &lan.devices[5], "203.0.113.9");
    lan.devices[1..5].iter().for_each(|router| router.forward());
    server.ip(&format!("addr add {public}/32 dev eth0"));
    for (routers, wanted) in [(1, "unknown"), (3, "unknown"), (4, "elsewhere")] {
        for (device, next) in lan.devices.iter().zip(ips[1..=routers].iter().chain(&ips[5..])) {
            device.ip(&format!("route replace {public} via {next}"));
        }
        let b = Bench::new();
        // This leaves the server's folder and the credentials.
        drop(target_server(&b));
        let serve = ["--json", "target", "serve", "--data", "server", "--listen", "0.0.0.0:0", "--host", public];
        let (_server, told) = first_line(server.runs(&b.command(&serve)).current_dir(b.path("")));
        let told: Value = serde_json::from_str(&told).unwrap();
        let run = |args: &[&str]| {
            let o = desktop.runs(&b.command(args)).current_dir(b.path("")).output().unwrap();
            assert!(o.status.success(), "{}", text(&o));
            o.stdout
        };
        run(&["init", "--target", told["url"].as_str().unwrap(), "--credentials-file", "credentials"]);
        let place = || {
            serde_json::from_slice::<Value>(&run(&["--json", "target", "ls"])).unwrap()["targets"][0]["place"].take()
        };
        assert_eq!(place(), wanted, "behind {routers} routers");
        if wanted == "elsewhere" {
            let up = ["--json", "up", "--api", "off", "--address", &format!("{public}:7441")];
            let _up = first_line(&mut desktop.runs(&b.command(&up)));
            until("the node knows the address as its own", || (place() == "unknown").then_some(()));
        }
    }
}

#[test]
fn a_folder_of_this_device_that_is_declared_elsewhere_gets_the_same_warning_from_add_and_set() {
    let b = Bench::with_zone();
    for line in ["target add second --domain office", "target set first --domain office"] {
        b.says(0, &line.split(' ').collect::<Vec<_>>(), "counts as off-site only because of its configured location");
    }
}
