//! The table of places: URLs, domains and the findings of nodes, against the reliability.

use super::super::PlaceDistance::{self, Device, Elsewhere, Site, Unknown};
use super::super::{AssumedLoss, FoundLocation, NextStep, TargetAnswer, levels_without};
use super::kind;
use super::zone::{Z, n};
use crate::commands::Command;
use crate::planning::plan::{Work, plan};
use crate::records::{MemberState, Source};
use crate::samples as s;

fn disk(name: &str) -> FoundLocation {
    FoundLocation { distance: Device, disks: [name.to_owned()].into(), ..FoundLocation::default() }
}

pub fn at(distance: PlaceDistance) -> FoundLocation {
    FoundLocation { distance, ..FoundLocation::default() }
}

fn server(address: &str) -> FoundLocation {
    FoundLocation { hosts: [address.to_owned()].into(), ..at(Site) }
}

fn earlier(spot: FoundLocation) -> FoundLocation {
    FoundLocation { remembered: true, ..spot }
}

/// Nodes 1 and 3 on one machine with the address 10.0.0.1, node 2 on another. The source is on disk `a` of node 1.
fn house() -> Z {
    let mut z = Z::new();
    z.three();
    z.source(1, 0, &[1]);
    for (node, machine) in [(1, 1), (2, 2), (3, 1)] {
        let found = z.seen.places.entry(n(node)).or_default();
        found.machine.insert(format!("m{machine}"));
        found.hosts.insert(format!("10.0.0.{machine}"));
    }
    source_at(&mut z, disk("a"));
    z
}

fn source_at(z: &mut Z, spot: FoundLocation) {
    z.seen.places.entry(n(1)).or_default().sources.insert(s::source(1), spot);
}

pub fn add(z: &mut Z, t: u8, url: &str, domain: Option<&str>, found: &[(u8, FoundLocation)]) {
    z.target(t, "file", domain);
    z.state.targets.get_mut(&s::target(t)).unwrap().url = url.into();
    for (node, spot) in found {
        z.seen.places.entry(n(*node)).or_default().targets.insert(s::target(t), (url.into(), spot.clone()));
    }
}

fn level(z: &Z) -> String {
    let level = z.levels().reliability;
    format!("{} {}", level.number, kind(&level.reason))
}

#[test]
fn each_place_of_a_target_gives_the_level_of_the_table() {
    let (folder, named) = ("file:///t", "sftp://store.example.org/t");
    let table = [
        (folder, None, vec![(1, disk("a"))], "5 SameDisk"),
        (folder, Some("site/usb"), vec![(1, disk("a"))], "5 SameDisk"),
        (folder, Some("uncle"), vec![(1, disk("a"))], "5 SameDisk"),
        (folder, Some("uncle"), vec![(1, disk("b"))], "1 AllSurvives"),
        (folder, None, vec![(1, disk("b"))], "3 OneDevice"),
        (folder, None, vec![(3, disk("b"))], "3 OneDevice"),
        (folder, None, vec![(2, disk("b"))], "2 OneSite"),
        (folder, None, vec![(1, earlier(disk("b")))], "3 OneDevice"),
        (folder, None, vec![(1, earlier(disk("b"))), (2, disk("c"))], "2 OneSite"),
        (folder, None, vec![(1, server("10.0.0.9"))], "2 OneSite"),
        (folder, None, vec![(1, disk("b")), (2, server("10.0.0.1"))], "3 OneDevice"),
        (folder, None, vec![(2, server("10.0.0.1"))], "5 DiskUnknown"),
        ("zoneward://localhost/", None, vec![], "5 DiskUnknown"),
        ("zoneward://localhost/", None, vec![(2, at(Device))], "2 OneSite"),
        ("zoneward://10.0.0.1/", None, vec![], "5 DiskUnknown"),
        ("zoneward://10.0.0.2/", None, vec![], "2 OneSite"),
        (named, None, vec![(1, at(Device))], "5 DiskUnknown"),
        (named, Some("site"), vec![(1, at(Device))], "5 DiskUnknown"),
        (named, Some("site/usb"), vec![(1, at(Device))], "3 OneDevice"),
        (named, None, vec![(1, at(Site))], "2 OneSite"),
        (named, None, vec![], "2 PlaceUnknown"),
        (named, None, vec![(1, at(Unknown))], "2 PlaceUnknown"),
        (named, Some("site"), vec![(1, at(Unknown))], "2 OneSite"),
        (named, Some("uncle"), vec![(1, at(Unknown))], "1 AllSurvives"),
        (named, None, vec![(1, at(Elsewhere))], "1 AllSurvives"),
        (named, None, vec![(1, earlier(at(Elsewhere)))], "1 AllSurvives"),
        (named, Some("site/nas"), vec![(1, at(Elsewhere))], "2 OneSite"),
        (named, None, vec![(1, at(Elsewhere)), (2, earlier(at(Site)))], "2 OneSite"),
    ];
    for (url, domain, found, wanted) in table {
        let mut z = house();
        add(&mut z, 1, url, domain, &found);
        z.backup(&[1], &[1]);
        assert_eq!(level(&z), wanted, "{url} {domain:?} {found:?}");
    }
}

#[test]
fn a_finding_does_not_count_for_a_new_url() {
    let mut z = house();
    add(&mut z, 1, "sftp://store.example.org/t", None, &[(1, at(Elsewhere))]);
    z.backup(&[1], &[1]);
    z.state.targets.get_mut(&s::target(1)).unwrap().url = "sftp://nas/t".into();
    assert_eq!(level(&z), "2 PlaceUnknown");
}

#[test]
fn two_targets_on_one_disk_or_server_are_lost_together() {
    for (first, second, domain, wanted) in [
        (disk("b"), disk("b"), None, "5 OneDisk"),
        (disk("b"), disk("c"), None, "3 OneDevice"),
        (server("nas"), server("nas"), None, "5 OneDisk"),
        (server("nas"), server("nas"), Some("site/second"), "3 OneDevice"),
        (server("nas"), disk("b"), None, "2 OneSite"),
    ] {
        let mut z = house();
        add(&mut z, 1, "file:///1", None, &[(2, first)]);
        add(&mut z, 2, "file:///2", domain, &[(2, second)]);
        z.backup(&[1], &[1, 2]);
        z.standing(1, MemberState::Faulty);
        assert_eq!(level(&z), wanted, "{:?}", z.seen.places);
    }
}

#[test]
fn a_source_on_a_share_is_lost_with_its_server() {
    let mut z = house();
    source_at(&mut z, server("nas"));
    add(&mut z, 1, "sftp://nas/t", Some("site/second"), &[(1, at(Site))]);
    z.backup(&[1], &[1]);
    assert_eq!(level(&z), "3 OneDevice");
}

#[test]
fn an_old_backup_and_a_shared_disk_do_not_hide_each_other() {
    let mut z = house();
    add(&mut z, 1, "file:///t", None, &[(1, disk("a"))]);
    z.backup(&[1], &[1]);
    z.later(30);
    assert_eq!(level(&z), "5 SameDisk");
    assert!(z.levels().reliability.also.iter().any(|f| kind(&f.cause) == "Stale"));
}

#[test]
fn further_copies_go_to_the_targets_that_share_least() {
    let urls = ["file:///1", "file:///2", "sftp://nas.local/t", "s3://s3.example.org/a", "s3://s3.example.org/b"];
    let mut z = house();
    (1..).zip(urls).for_each(|(t, url)| add(&mut z, t, url, None, &[]));
    z.wanted = 3;
    z.backup(&[1], &[1]);
    let copies: Vec<Work> = plan(&z.state).into_iter().filter(|w| matches!(w, Work::Copy { .. })).collect();
    assert_eq!(copies, [4, 3].map(|t| Work::Copy { sector: z.sector(0), target: s::target(t) }));
}

#[test]
fn a_target_that_the_zone_has_is_not_asked_for_again() {
    let mut z = house();
    add(&mut z, 1, "file:///t", None, &[(1, disk("a"))]);
    z.wanted = 1;
    z.backup(&[1], &[1]);
    assert_eq!(z.levels().reliability.reason.next(), NextStep::AddTargetOnOtherDisk);
    add(&mut z, 2, "file:///usb", None, &[(2, disk("b"))]);
    assert_eq!((level(&z), z.levels().reliability.reason.next()), ("5 SameDisk".into(), NextStep::FillTarget));
    z.kind = crate::records::CheckpointKind::Full;
    z.backup(&[1], &[1, 2]);
    add(&mut z, 3, "s3://s3.example.org/a", None, &[(1, at(Elsewhere))]);
    assert!(matches!(z.levels().reliability.reason.next(), NextStep::RaiseCopies { copies: 3, .. }));
}

#[test]
fn a_fire_is_survived_only_if_a_kit_has_the_login_of_today() {
    let mut z = house();
    add(&mut z, 1, "s3://s3.example.org/a", None, &[(1, at(Elsewhere))]);
    z.backup(&[1], &[1]);
    for credentials in ["Zmlyc3Q=", "c2Vjb25k"] {
        let target = z.state.targets.get_mut(&s::target(1)).unwrap();
        target.credentials = Some(credentials.into());
        let login = target.login();
        assert_eq!(level(&z), "2 LoginUnprinted");
        z.seen.places.entry(n(2)).or_default().logins.extend(login);
        assert_eq!(level(&z), "1 AllSurvives");
    }
}

#[test]
fn an_unconfirmed_kit_on_a_node_is_lost_with_the_nodes() {
    let mut z = house();
    add(&mut z, 1, "s3://s3.example.org/a", None, &[(1, at(Elsewhere))]);
    z.backup(&[1], &[1]);
    z.seen.places.entry(n(1)).or_default().holds_kit = true;
    assert_eq!(level(&z), "2 KitUnconfirmed");
    z.seen.places.entry(n(2)).or_default().confirmed_key_file = Some(Default::default());
    assert_eq!(level(&z), "1 AllSurvives");
    // New words need a new confirmation.
    z.state.zone.as_mut().unwrap().owner_files.push(zoneward_base::ids::Digest([7; 32]));
    assert_eq!(level(&z), "2 KitUnconfirmed");
}

#[test]
fn a_target_that_may_have_burnt_counts_again_when_it_answers() {
    let recovered = |z: &mut Z| {
        z.state.zone.as_mut().unwrap().generation = 1;
        z.state.targets.values_mut().for_each(|t| (t.pointer, t.reached_by) = Default::default());
    };
    let with_its_device = |z: &mut Z| z.standing(2, MemberState::Faulty);
    let long_unseen = |z: &mut Z| {
        z.later(31 * 24);
        z.state.checkpoints.values_mut().flat_map(|c| &mut c.tasks).for_each(|t| t.as_of_ms = z.now);
    };
    for lose in [recovered, with_its_device, long_unseen] {
        let mut z = house();
        add(&mut z, 1, "file:///usb", None, &[(1, disk("b"))]);
        add(&mut z, 2, "file:///far", Some("uncle"), &[(2, disk("c"))]);
        z.backup(&[1], &[1, 2]);
        z.seen.targets.insert(s::target(2), TargetAnswer::Away);
        assert_eq!(level(&z), "1 AllSurvives");
        lose(&mut z);
        assert_eq!(level(&z), "3 OneDevice");
        assert!(z.levels().reliability.also.iter().any(|f| kind(&f.cause) == "TargetMissing"));
        z.seen.targets.insert(s::target(2), TargetAnswer::Yes);
        assert_eq!(level(&z), "1 AllSurvives");
    }
}

#[test]
fn each_house_may_burn_with_its_devices_and_their_targets() {
    let (folder, named) = ("file:///t", "sftp://store.example.org/t");
    for (moved, url, domain, found, wanted) in [
        (&[2][..], folder, None, vec![(2, disk("b"))], "1 AllSurvives"),
        (&[1, 3], folder, None, vec![(2, disk("b"))], "1 AllSurvives"),
        (&[1, 2, 3], folder, None, vec![(2, disk("b"))], "2 OneSite"),
        // One machine is not in two houses, whatever a person says.
        (&[3], folder, None, vec![(3, disk("b"))], "3 OneDevice"),
        (&[2], folder, Some("site"), vec![(2, disk("b"))], "2 OneSite"),
        (&[2], "zoneward://10.0.0.2/", None, vec![], "1 AllSurvives"),
        (&[2], named, None, vec![(1, at(Unknown)), (2, at(Site))], "1 AllSurvives"),
        (&[2], named, None, vec![(1, at(Site)), (2, at(Site))], "2 OneSite"),
        (&[1, 3], named, None, vec![(2, at(Unknown))], "2 PlaceUnknown"),
        (&[1, 3], named, Some("parents"), vec![], "2 OneSite"),
        (&[1, 3], named, Some("site"), vec![], "1 AllSurvives"),
    ] {
        let mut z = house();
        moved.iter().for_each(|node| z.send(Command::SetNodeDomain { node: n(*node), domain: Some("parents".into()) }));
        add(&mut z, 1, url, domain, &found);
        z.backup(&[1], &[1]);
        assert_eq!(level(&z), wanted, "{moved:?} {url} {domain:?} {found:?}");
    }
}

#[test]
fn the_second_copy_goes_to_the_other_house() {
    let mut z = house();
    for t in 1..=3 {
        add(&mut z, t, &format!("file:///{t}"), None, &[]);
        z.reach(t, &[t]);
    }
    z.backup(&[1], &[1]);
    let goes_to = |z: &Z, t| plan(&z.state).contains(&Work::Copy { sector: z.sector(0), target: s::target(t) });
    assert!(goes_to(&z, 2));
    z.send(Command::SetNodeDomain { node: n(3), domain: Some("parents".into()) });
    assert!(goes_to(&z, 3) && !goes_to(&z, 2));
}

#[test]
fn a_target_that_a_source_has_not_chosen_is_no_spare() {
    let mut z = house();
    add(&mut z, 1, "file:///usb", None, &[(2, disk("b"))]);
    add(&mut z, 2, "s3://s3.example.org/a", None, &[(1, at(Elsewhere))]);
    z.backup(&[1], &[1]);
    let source = Source { targets: [s::target(1)].into(), ..z.state.sources[&s::source(1)].clone() };
    z.send(Command::PutSource { source });
    let level = z.levels().reliability;
    assert!(matches!(level.reason.next(), NextStep::ChooseTargets { .. }) && level.also.is_empty(), "{level:?}");
}

#[test]
fn a_lost_device_takes_its_sources_its_vote_and_its_targets_with_it() {
    let mut z = house();
    add(&mut z, 1, "file:///usb", None, &[(2, disk("b"))]);
    add(&mut z, 2, "s3://s3.example.org/a", None, &[(1, at(Elsewhere))]);
    z.backup(&[1], &[1, 2]);
    let without = |nodes: &[u8], targets: &[u8]| {
        let named = AssumedLoss {
            nodes: nodes.iter().map(|i| n(*i)).collect(),
            targets: targets.iter().map(|t| s::target(*t)).collect(),
        };
        let (after, lost) = levels_without(&z.state, &z.seen, named, z.now);
        (after.reliability.number, after.availability.number, lost.targets.len())
    };
    assert_eq!(without(&[], &[]), (1, 1, 0));
    assert_eq!(without(&[], &[2]), (2, 2, 1));
    assert_eq!(without(&[2], &[]), (1, 3, 1));
    assert_eq!(without(&[1, 2], &[]), (5, 5, 1));
    assert_eq!(without(&[1, 2], &[2]), (7, 7, 2));
}
