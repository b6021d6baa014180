//! Daemons find each other after their addresses have changed. Each test leaves them only one way to do so.

use std::fs;
use std::net::SocketAddr;

use crate::support::{Lan, Running, Zone, files_below, first_line, text, until, until_or_tell};

const MDNS: u16 = 5353;

/// A zone whose node `i` is called `node-{i + 1}` and runs on device `i`.
struct House {
    zone: Zone,
    lan: Lan,
    discovery: bool,
}

#[derive(PartialEq)]
enum Help {
    Nothing,
    Mdns,
    Note,
}

impl House {
    /// The first node is up. The other devices have not joined.
    fn begin(ips: &[&str], help: Help) -> Option<Self> {
        let lan = Lan::new(ips)?;
        let zone = Zone { dir: tempfile::tempdir().unwrap(), up: (0..3).map(|_| None).collect() };
        zone.ok(0, &["init", "--target", zone.path("target").to_str().unwrap(), "--sector-min", "1MiB"]);
        if help != Help::Note {
            fs::rename(zone.path("target"), zone.path("unplugged")).unwrap();
        }
        let mut house = Self { zone, lan, discovery: help == Help::Mdns };
        house.start(0);
        let first = house.zone.nodes(0)[0]["id"].as_str().unwrap().to_owned();
        house.zone.ok(0, &["node", "rename", &first, "node-1"]);
        Some(house)
    }

    fn new(ips: &[&str], help: Help) -> Option<Self> {
        let mut house = Self::begin(ips, help)?;
        for i in 1..ips.len() {
            house.join(i, i);
            house.start(i);
        }
        until("all votes are given", || (ips.len() < 3 || house.zone.voters(0) == 3).then_some(()));
        house.agrees_on(ips);
        Some(house)
    }

    /// Joins with a file that holds all that `node invite` printed.
    fn join(&self, i: usize, device: usize) {
        let file = self.zone.path("invite");
        let mut invite = self.zone.command(0, &["node", "invite", "--name", &format!("node-{}", i + 1)]);
        let mut invite = Running(invite.stdout(fs::File::create(&file).unwrap()).spawn().unwrap());
        until("the invite", || fs::read_to_string(&file).ok().filter(|all| all.contains("Ctrl-C")));
        let join = self.zone.command(i, &["join", "--code-file", file.to_str().unwrap()]);
        let joined = self.lan.devices[device].runs(&join).output().unwrap();
        assert!(joined.status.success(), "{}", text(&joined));
        assert!(invite.wait().unwrap().success());
    }

    fn up(&self, i: usize, device: usize) -> std::process::Command {
        let mut up = self.lan.devices[device].runs(&self.zone.command(i, &["--json", "up", "--api", "off"]));
        up.env("ZONEWARD_NO_DISCOVERY", if self.discovery { "0" } else { "1" });
        up.stderr(fs::File::create(self.zone.path(&format!("log{i}"))).unwrap());
        up
    }

    fn start(&mut self, i: usize) {
        let (up, line) = first_line(&mut self.up(i, i));
        assert!(line.contains("zoneward.up/1"), "{line}{}", self.log(i));
        self.zone.up[i] = Some(up);
    }

    fn log(&self, i: usize) -> String {
        fs::read_to_string(self.zone.path(&format!("log{i}"))).unwrap_or_default()
    }

    fn renumber(&self, ips: &[&str]) {
        self.lan.devices.iter().for_each(|device| device.lose_address());
        self.lan.devices.iter().zip(ips).for_each(|(device, ip)| device.renumber(ip));
    }

    /// The power comes back, and the nodes are up before the router hands out these addresses.
    fn power_cut(&mut self, ips: &[&str]) {
        (0..ips.len()).for_each(|i| self.zone.kill(i));
        self.lan.devices.iter().for_each(|device| device.lose_address());
        (0..ips.len()).for_each(|i| self.start(i));
        self.renumber(ips);
        self.agrees_on(ips);
    }

    /// Waits until each node has these addresses in its membership. That takes a leader that reaches all.
    #[track_caller]
    fn agrees_on(&self, ips: &[&str]) {
        let want: Vec<_> = ips.iter().map(|ip| SocketAddr::new(ip.parse().unwrap(), 7441).to_string()).collect();
        self.shows(&want);
    }

    #[track_caller]
    fn shows(&self, want: &[String]) {
        let knows = |i| self.zone.nodes(i).iter().map(|n| &n["address"]).eq(want);
        let logs = || (0..want.len()).map(|i| self.zone.ok(i, &["node", "ls"]) + &self.log(i)).collect();
        until_or_tell(&format!("{want:?}"), || (0..want.len()).all(knows).then_some(()), logs);
    }
}

#[test]
fn a_running_node_with_a_new_address_is_called_back_there() {
    let Some(house) = House::new(&["10.9.0.1", "10.9.0.2"], Help::Nothing) else { return };
    house.lan.devices[1].renumber("10.9.0.92");
    house.agrees_on(&["10.9.0.1", "10.9.0.92"]);
    assert!(!house.lan.devices.iter().any(|device| device.listens_on(MDNS)));
}

#[test]
fn three_nodes_find_each_other_after_a_new_router_a_swap_and_with_ipv6_only() {
    let Some(mut house) = House::new(&["10.9.0.1", "10.9.0.2", "10.9.0.3"], Help::Mdns) else { return };
    let new = ["10.7.0.1", "10.7.0.2", "10.7.0.3"];
    house.renumber(&new);
    house.agrees_on(&new);
    house.power_cut(&["10.7.0.2", "10.7.0.3", "10.7.0.1"]);
    if fs::exists("/proc/net/if_inet6").unwrap() {
        house.power_cut(&["fd09::1", "fd09::2", "fd09::3"]);
    }
}

#[test]
fn two_nodes_that_have_each_others_address_find_each_other() {
    let Some(mut house) = House::new(&["10.9.0.1", "10.9.0.2"], Help::Mdns) else { return };
    house.power_cut(&["10.9.0.2", "10.9.0.1"]);
}

#[test]
fn nodes_without_mdns_find_each_other_by_the_note_on_their_target() {
    let Some(mut house) = House::new(&["10.9.0.1", "10.9.0.2"], Help::Note) else { return };
    house.power_cut(&["10.7.0.1", "10.7.0.2"]);
    let files = files_below(&house.zone.path("target"));
    let note = files.iter().find(|file| file.ends_with("where.json") && !file.ends_with("incoming/where.json"));
    assert!(!fs::read_to_string(note.unwrap()).unwrap().contains("10.7."));
    assert!(!house.zone.ok(0, &["check", "--read-data"]).contains("where.json"));
}

#[test]
fn mdns_starts_only_when_a_member_is_on_another_machine() {
    let Some(house) = House::begin(&["10.9.0.1", "10.9.0.2"], Help::Mdns) else { return };
    house.join(1, 0);
    let _beside = first_line(house.up(1, 0).args(["--listen", "0.0.0.0:7442"]));
    house.shows(&["10.9.0.1:7441".into(), "10.9.0.1:7442".into()]);
    assert!(!house.lan.devices[0].listens_on(MDNS));
    assert!(!(house.log(0) + &house.log(1)).contains("mDNS"));
    house.join(2, 1);
    until("mDNS starts", || (house.lan.devices[0].listens_on(MDNS) && house.log(0).contains("mDNS")).then_some(()));
}

#[test]
fn a_new_node_that_reaches_nobody_says_where_it_looks() {
    let Some(mut house) = House::begin(&["10.9.0.1", "10.9.0.2"], Help::Nothing) else { return };
    house.join(1, 1);
    house.zone.kill(0);
    let _waits = Running(house.up(1, 1).spawn().unwrap());
    let says = |line: &str| line.contains("looking for a node") && line.contains("10.9.0.1:7441");
    until_or_tell("a word", || house.log(1).lines().any(says).then_some(()), || house.log(1));
}
