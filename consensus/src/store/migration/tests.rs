use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::commands::{BASE_LEVEL, Command, CommandEntry};
use zoneward_model::samples as s;

use super::*;
use crate::raft_types::{LogEntry, Peer};
use crate::store::faulty_disk::Trial;

const OTHER: NodeId = NodeId([9; 16]);

fn rename(name: &str) -> Command {
    Command::SetZone { name: Some(name.into()), sector_min_log2: None, zstd_level: None }
}

fn name(store: &Store) -> &str {
    &store.state().zone.as_ref().unwrap().name
}

/// The file of a killed node at level 1, with these voters. The zone's new name is only in its log.
fn killed(voters: &[NodeId]) -> Vec<u8> {
    let mut state = s::state();
    let zone = state.zone.as_mut().unwrap();
    zone.feature_level = 1;
    zone.parallel = false;
    let disk = Trial::default();
    let mut store = Store::open_on(disk.clone()).unwrap().seeded(state, s::node(), BTreeMap::new()).unwrap();
    let last = store.ledger.head.last.unwrap();
    let entry = CommandEntry::new(store.state().last_time_ms, s::node(), &rename("logged")).unwrap();
    let entry = LogEntry { log_id: LogId::new(last.leader_id, last.index + 1), payload: EntryPayload::Normal(entry) };
    let peers = BTreeMap::from_iter(voters.iter().map(|id| (*id, Peer::default())));
    let members = openraft::Membership::new(vec![BTreeSet::from_iter(voters.iter().copied())], peers);
    let written = store.ledger.write(Durability::Immediate, |batch| {
        batch.head.membership = Membership::new(Some(last), members);
        batch.append([&entry])
    });
    written.unwrap();
    disk.disk().live.clone()
}

/// The level of the records in a file, and its header.
fn stored(disk: &Trial) -> (u32, tables::StoreHeader) {
    let db = redb::Database::builder().create_with_backend(Trial::of(disk.disk().live.clone())).unwrap();
    let LoadedStore { head, state, .. } = tables::load(&db).unwrap().unwrap();
    (state.feature_level(), head)
}

#[test]
fn an_old_store_of_one_node_is_converted_in_memory_until_its_first_write() {
    let disk = Trial::of(killed(&[s::node()]));
    let before = stored(&disk);
    let mut store = Store::open_on(disk.clone()).unwrap();
    assert_eq!((store.state().feature_level(), name(&store)), (BASE_LEVEL, "logged"));
    assert!(store.state().is_parallel() && !store.state().awaits_upgrade());
    assert_eq!(stored(&disk), before);

    store.propose(0, s::node(), rename("new")).unwrap();
    let (level, head) = stored(&disk);
    assert_eq!(level, BASE_LEVEL);
    assert!(head.purged > before.1.last, "a node that joins must not get the old log");
    assert_eq!(Store::open_on(Trial::of(disk.disk().live.clone())).unwrap().state(), store.state());
}

#[test]
fn a_migration_that_is_interrupted_at_any_call_loses_nothing() {
    let file = killed(&[s::node()]);
    let expected = Store::open_on(Trial::of(file.clone())).unwrap().view();
    let mut levels = BTreeSet::new();
    for n in 1.. {
        let disk = Trial::of(file.clone());
        let mut store = Store::open_on(disk.clone()).unwrap();
        let calls = disk.disk().calls;
        disk.disk().fail_at = Some(calls + n);
        disk.disk().record = true;
        let is_done = store.migrate_alone().is_ok();
        let mut images = std::mem::take(&mut disk.disk().images);
        images.push(disk.disk().live.clone());
        for image in images {
            let image = Trial::of(image);
            levels.insert(stored(&image).0);
            let found = Store::open_on(image).unwrap();
            assert_eq!(State { revision: expected.revision, ..found.state().clone() }, *expected, "call {n}");
        }
        if is_done {
            break;
        }
    }
    assert_eq!(levels, BTreeSet::from([1, BASE_LEVEL]));
}

#[test]
fn an_old_store_of_several_nodes_changes_only_by_the_upgrade_which_keeps_its_whole_log() {
    let disk = Trial::of(killed(&[s::node(), OTHER]));
    let before = stored(&disk);
    let mut store = Store::open_on(disk.clone()).unwrap();
    assert!(store.state().awaits_upgrade());
    assert_ne!(name(&store), "logged", "that entry is not known to be committed");
    assert!(matches!(store.propose(0, s::node(), rename("new")), Err(StoreError::AwaitsUpgrade)));
    assert_eq!(stored(&disk), before);

    store.migrate(7).unwrap();
    let store = Store::open_on(Trial::of(disk.disk().live.clone())).unwrap();
    assert!(!store.state().awaits_upgrade());
    assert_eq!((name(&store), store.membership().voter_ids().count()), ("logged", 2));
    assert_eq!(store.ledger.head.last.unwrap().leader_id.term, 8);
}

#[test]
fn an_old_document_is_converted_when_it_is_read() {
    let mut state = s::state();
    state.zone.as_mut().unwrap().feature_level = 1;
    state.zone.as_mut().unwrap().parallel = false;
    let mut json = Vec::new();
    zoneward_model::records::export::export_state(&state, &mut json).unwrap();
    let read = zoneward_model::records::export::import_state(&json).unwrap();
    assert_eq!((read.feature_level(), read.is_parallel()), (BASE_LEVEL, true));
    assert_eq!(read.complete(), state.complete());
}

#[test]
fn a_snapshot_shows_in_its_first_piece_whether_it_is_old() {
    use crate::store::snapshot::{Snapshots, is_old};
    let dir = tempfile::tempdir().unwrap();
    let snapshots = Snapshots::open(dir.path(), None).unwrap();
    let first_piece = |store: &Store, n| snapshots.piece(&snapshots.build(&store.ledger.db, n).unwrap(), 0).unwrap();
    let mut store = Store::open_on(Trial::of(killed(&[s::node()]))).unwrap();
    assert!(is_old(&first_piece(&store, 0)));
    store.migrate_alone().unwrap();
    assert!(!is_old(&first_piece(&store, 1)));
}
