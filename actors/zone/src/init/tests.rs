//! Targets that join a zone get the owner's sealed key, and the others keep theirs.

use std::fs;

use super::*;
use crate::keys::sealed_key::{look, put_back};

const PASSPHRASE: &str = "correct horse battery staple";

fn place(dir: &Path, name: &str) -> TargetAccess {
    TargetAccess { url: Url::from_path(&dir.join(name)).unwrap(), credentials: None }
}

fn zone(dir: &Path, passphrase_on_targets: bool) -> Zone {
    made(dir, passphrase_on_targets).unwrap()
}

fn made(dir: &Path, passphrase_on_targets: bool) -> Result<Zone, ZoneError> {
    let new = NewZone {
        name: "home".into(),
        node_name: "node".into(),
        targets: vec![place(dir, "one")],
        sector_min_log2: 20,
        zstd_level: 3,
        rsa: RsaSize::Rsa3072,
        passphrase_on_targets,
    };
    init(&dir.join("zone"), &new, PASSPHRASE, |_, _| Ok(()))
}

/// Both files on a target.
fn held(zone: &Zone, id: TargetId) -> Vec<Option<Vec<u8>>> {
    let (target, alias) = (zone.target(id).unwrap(), zone.keys().alias(id));
    ObjectName::KEYS.into_iter().map(|name| target.get_object(alias, name, 1 << 16).ok()).collect()
}

/// A target that was added, but for its sealed key: there the process ended.
fn cut(zone: &mut Zone, dir: &Path, name: &str) -> (TargetId, Arc<dyn Target>) {
    let place = place(dir, name);
    let target = create_target(&place, false).unwrap();
    let keys = zone.keys().clone();
    record_target(zone, &keys, name, &place, None, target.clone()).unwrap();
    (target.id(), target)
}

#[test]
fn a_new_target_gets_the_sealed_key_and_the_others_keep_theirs() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), true);
    let one = *zone.targets().keys().next().unwrap();
    let before = held(&zone, one);
    let file = OwnerKeyFile::from_bytes(before[0].as_ref().unwrap()).unwrap();
    assert!(file.has_passphrase());
    let two = add_target(&mut zone, &place(dir.path(), "two"), "two", None, false).unwrap();
    assert!(held(&zone, one) == before && held(&zone, two) == before);
    // This state directory has another file than the one that counts.
    let other = OwnerKeyFile::seal(&file.open_with_passphrase(PASSPHRASE).unwrap(), &Words::generate(), None).unwrap();
    fsx::write_durably(&zone.home.owner_key(), &other.to_bytes(), 0o600).unwrap();
    let three = add_target(&mut zone, &place(dir.path(), "three"), "three", None, false).unwrap();
    assert!(held(&zone, one) == before && held(&zone, three) == before);
}

#[test]
fn a_target_whose_adding_was_cut_gets_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), false);
    let one = *zone.targets().keys().next().unwrap();
    let (two, target) = cut(&mut zone, dir.path(), "two");
    assert_eq!(held(&zone, two), [None, None]);
    // By the hourly look.
    let command = look(zone.state(), two, target.as_ref(), Some(&zone.home), || None).unwrap();
    zone.propose(command).unwrap();
    assert_eq!(held(&zone, two), held(&zone, one));
    assert!(look(zone.state(), two, target.as_ref(), Some(&zone.home), || None).is_none());
    // Before a head is published.
    let (three, target) = cut(&mut zone, dir.path(), "three");
    put_back(&mut zone, three, target.as_ref(), None).unwrap();
    assert_eq!(held(&zone, three), held(&zone, one));
    assert_eq!(zone.state().targets[&three].owner_key_hash, zone.state().targets[&one].owner_key_hash);
}

#[test]
fn the_hourly_look_puts_damaged_key_files_right() {
    let dir = tempfile::tempdir().unwrap();
    let zone = zone(dir.path(), false);
    let (id, target) = zone.targets().iter().next().unwrap();
    let (right, wanted) = (held(&zone, *id), zone.state().targets[id].owner_key_hash);
    for damaged in [&ObjectName::KEYS[..1], &ObjectName::KEYS[1..], &ObjectName::KEYS[..]] {
        damaged.iter().for_each(|name| target.put_object(zone.keys().alias(*id), *name, b"junk").unwrap());
        look(zone.state(), *id, target.as_ref(), Some(&zone.home), || wanted);
        assert_eq!(held(&zone, *id), right, "{damaged:?}");
    }
}

#[test]
fn a_zone_whose_target_refused_its_key_is_made_with_the_next_try() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("one")).unwrap();
    fs::write(dir.path().join("one/zones"), "something else").unwrap();
    assert!(matches!(made(dir.path(), false), Err(ZoneError::Target(_))));
    fs::remove_file(dir.path().join("one/zones")).unwrap();
    let zone = made(dir.path(), false).unwrap();
    let one = *zone.targets().keys().next().unwrap();
    assert!(held(&zone, one).iter().all(Option::is_some));
}
