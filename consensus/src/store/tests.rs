mod age;
mod records;

use std::collections::BTreeMap;

use proptest::prelude::*;
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use zoneward_base::ids::Digest;
use zoneward_model::samples::{self as s, hash};

use super::checksums::seal;
use super::faulty_disk::Trial;
use super::tables::{LOG, META, ROWS, StoreBatch};
use super::*;

fn propose(store: &mut Store, command: &Command) -> Result<CommandOutcome, StoreError> {
    let now = 1000 + store.state().revision;
    store.propose(now, s::node(), command.clone())
}

/// The hash of the state in a disk's bytes. Log and records must belong to the same moment.
fn reopened(image: Vec<u8>) -> Digest {
    let store = Store::open_on(Trial::of(image)).unwrap();
    let read = store.ledger.db.begin_read().unwrap();
    let logged = match read.open_table(LOG) {
        Ok(log) => log.last().unwrap().map_or(0, |(index, _)| index.value()),
        Err(redb::TableError::TableDoesNotExist(_)) => 0,
        Err(e) => panic!("{e}"),
    };
    assert_eq!(logged, store.state().revision, "the log and the records are of different moments");
    if logged > 0 {
        assert_eq!(store.ledger.head.vote, Some(Vote::new_committed(1, s::node())));
    }
    hash(store.state())
}

#[test]
fn a_store_opens_again_with_the_same_state() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zone.redb");
    let mut store = Store::create(&path).unwrap();
    for command in s::story() {
        assert_eq!(propose(&mut store, &command).unwrap(), CommandOutcome::Done);
    }
    let state = store.state().clone();
    drop(store);
    let mut store = Store::open(&path).unwrap();
    assert_eq!(store.state(), &state);
    // A refusal is an error. It leaves the state and the disk as they were.
    assert!(matches!(propose(&mut store, &s::create_zone()), Err(StoreError::Refused(Refusal::ZoneExists))));
    assert_eq!(store.state(), &state);
    drop(store);
    assert_eq!(Store::open(&path).unwrap().state(), &state);
}

#[test]
fn commands_of_one_transaction_are_stored_up_to_the_first_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let mut single = Store::create(&dir.path().join("single.redb")).unwrap();
    for command in s::story() {
        single.propose(1000, s::node(), command).unwrap();
    }
    let path = dir.path().join("zone.redb");
    let mut store = Store::create(&path).unwrap();
    let commands = Vec::from_iter(s::story().into_iter().chain([s::create_zone()]));
    assert!(matches!(store.propose_all(1000, s::node(), &commands), Err(StoreError::Refused(Refusal::ZoneExists))));
    assert_eq!(store.state(), single.state());
    drop(store);
    assert_eq!(Store::open(&path).unwrap().state(), single.state());
}

#[test]
fn missing_existing_busy_and_foreign_files_are_different_errors() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zone.redb");
    assert!(matches!(Store::open(&path), Err(StoreError::Open { .. })));
    assert!(!path.exists(), "opening makes no file");
    let store = Store::create(&path).unwrap();
    assert!(matches!(Store::create(&path), Err(StoreError::Open { .. })));
    assert!(matches!(Store::open(&path), Err(StoreError::Busy)));
    drop(store);
    drop(Store::open(&path).unwrap());
    for foreign in [vec![7u8; 100], vec![0u8; 1 << 16], b"hello".to_vec()] {
        std::fs::write(&path, &foreign).unwrap();
        assert!(matches!(Store::open(&path), Err(StoreError::Damaged(_))), "{} bytes", foreign.len());
    }
}

#[test]
fn other_users_cannot_read_the_state() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zone.redb");
    drop(Store::create(&path).unwrap());
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

/// A disk with the story on it, and its open store.
fn with_story() -> (Trial, Store) {
    let disk = Trial::default();
    let mut store = Store::open_on(disk.clone()).unwrap();
    for command in s::story() {
        propose(&mut store, &command).unwrap();
    }
    (disk, store)
}

/// Opens a disk with the story on it, after a change by hand.
fn tampered(change: impl FnOnce(&redb::WriteTransaction)) -> Result<Store, StoreError> {
    let (disk, store) = with_story();
    let tx = store.ledger.db.begin_write().unwrap();
    change(&tx);
    tx.commit().unwrap();
    drop(store);
    let bytes = disk.disk().live.clone();
    Store::open_on(Trial::of(bytes))
}

/// A row as the store would write it.
fn row(table: &str, key: &str, value: &[u8]) -> Vec<u8> {
    seal(checksums::ChecksumMethod::Xxh3, table, key.as_bytes(), value).0
}

#[test]
fn release_0_5_is_refused_by_the_version_once_the_level_has_risen() {
    let mut store = Store::open_on(Trial::default()).unwrap();
    let mut versions = std::collections::BTreeSet::new();
    for command in s::story() {
        drop(propose(&mut store, &command));
        let read = store.ledger.db.begin_read().unwrap();
        let stored = read.open_table(META).unwrap().get("schema").unwrap().unwrap().value().to_vec();
        // From level 6 on, a release reads the zone's level, so the version need not rise any more.
        let level = u64::from(store.state().feature_level()).min(SCHEMA).to_string();
        assert_eq!(checksums::unseal("meta", b"schema", &stored).unwrap().0, level.as_bytes());
        versions.insert(level);
    }
    assert!(versions.contains("6"), "{versions:?}");
}

#[test]
fn other_releases_schemas_are_refused() {
    for (schema, newer) in [(SCHEMA + 1, true), (tables::FIRST_SCHEMA - 1, false)] {
        let store = tampered(|tx| {
            let row = row("meta", "schema", schema.to_string().as_bytes());
            drop(tx.open_table(META).unwrap().insert("schema", &row[..]).unwrap());
        });
        match store {
            Err(StoreError::Newer(n)) => assert!(newer && n == schema),
            Err(StoreError::Older(n)) => assert!(!newer && n == schema),
            other => panic!("{other:?}"),
        }
    }
    // Schema 1 had another form.
    let disk = Trial::default();
    let db = Database::builder().create_with_backend(disk.clone()).unwrap();
    let tx = db.begin_write().unwrap();
    drop(tx.open_table(TableDefinition::<&str, u64>::new("meta")).unwrap().insert("schema", 1).unwrap());
    tx.commit().unwrap();
    drop(db);
    let bytes = disk.disk().live.clone();
    let e = Store::open_on(Trial::of(bytes)).unwrap_err();
    assert!(matches!(e, StoreError::Older(1)), "{e:?}");
    assert!(e.to_string().contains("never released"), "{e}");
}

/// Opens a store with a changed record and a valid tally, as a newer or faulty release might leave it.
fn with_record(key: &str, value: &[u8]) -> Result<Store, StoreError> {
    let (disk, store) = with_story();
    let mut batch = StoreBatch::begin(&store.ledger.db, &store.ledger.head, Durability::Immediate).unwrap();
    batch.put_rows([(key.to_owned(), Some(value.to_vec()))]).unwrap();
    batch.commit().unwrap();
    drop(store);
    let bytes = disk.disk().live.clone();
    Store::open_on(Trial::of(bytes))
}

#[test]
fn a_zone_at_a_higher_level_is_refused() {
    let mut zone = s::state().zone.unwrap();
    zone.feature_level = LEVEL + 1;
    let level = with_record("zone", &serde_json::to_vec(&zone).unwrap());
    assert!(matches!(level, Err(StoreError::Newer(_))));
}

#[test]
fn invalid_rows_are_reported_as_damage() {
    let id = s::copy(1);
    let rows: Vec<(String, Vec<u8>)> = vec![
        (format!("copy/{id}"), b"{".to_vec()),
        (format!("copy/{id}"), serde_json::to_vec(&s::state().copies[&s::copy(2)]).unwrap()),
        ("copy/x".into(), serde_json::to_vec(&s::state().copies[&id]).unwrap()),
        ("wheel/1".into(), b"{}".to_vec()),
    ];
    for (key, value) in rows {
        let store = with_record(&key, &value);
        assert!(matches!(store, Err(StoreError::Damaged(_))), "{key}");
    }
}

/// Rows with a valid checksum of their own that do not belong where they are.
#[test]
fn missing_outdated_and_moved_rows_are_reported_as_damage() {
    let key = format!("copy/{}", s::copy(1));
    let state = tampered(|_| ()).unwrap().state;
    let old = serde_json::to_vec(&state.copies[&s::copy(1)]).unwrap();
    let other = serde_json::to_vec(&state.copies[&s::copy(2)]).unwrap();
    let mut copy = state.copies[&s::copy(1)].clone();
    copy.read_ms = None;
    let older = serde_json::to_vec(&copy).unwrap();
    assert_ne!(older, old);
    let put = |bytes: Vec<u8>| {
        let key = key.clone();
        move |tx: &redb::WriteTransaction| drop(tx.open_table(ROWS).unwrap().insert(&key[..], &bytes[..]).unwrap())
    };
    let gone = tampered(|tx| drop(tx.open_table(ROWS).unwrap().remove(&key[..]).unwrap()));
    let log_gone = tampered(|tx| drop(tx.open_table(LOG).unwrap().pop_last().unwrap()));
    let log_gap = tampered(|tx| drop(tx.open_table(LOG).unwrap().remove(5).unwrap()));
    let no_head = tampered(|tx| drop(tx.open_table(META).unwrap().remove("head").unwrap()));
    let opened = [
        tampered(put(row("rows", &key, &older))),
        tampered(put(row("rows", &format!("copy/{}", s::copy(2)), &other))),
        tampered(put(row("log", &key, &old))),
        tampered(put(b"short".to_vec())),
        gone,
        log_gone,
        log_gap,
        no_head,
    ];
    for (i, store) in opened.into_iter().enumerate() {
        assert!(matches!(store, Err(StoreError::Damaged(_))), "{i}: {store:?}");
    }
    // Writing the same bytes again is no damage.
    tampered(put(row("rows", &key, &old))).unwrap();
}

/// Only one place in this many is tried in each run. A run over all 125,313 places found 20,629 cases of damage, and
/// none that passed unnoticed.
const FLIPS_EVERY: usize = 5;

/// A single changed bit in a file is either reported as damage or has no effect. It never opens as another state, and
/// never ends the process. redb may still assert later on damage that it did not notice, so this holds for opening
/// only.
#[ignore = "slow"]
#[test]
fn a_file_with_a_changed_bit_never_opens_as_another_state_and_a_cut_one_never_opens() {
    let (disk, store) = with_story();
    let whole = (store.ledger.head.clone(), store.state.clone());
    drop(store);
    let bytes = disk.disk().live.clone();
    let (mut damaged, mut same, mut silent) = (0, 0, Vec::new());
    let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0 || at % 509 == 0).collect();
    for (i, at) in places.into_iter().enumerate().filter(|(i, _)| i % FLIPS_EVERY == 0) {
        let mut image = bytes.clone();
        image[at] ^= 1 << (i % 8);
        match Store::open_on(Trial::of(image)) {
            Ok(store) => {
                let found = (&store.ledger.head, &store.state) == (&whole.0, &whole.1);
                if found {
                    same += 1
                } else {
                    silent.push(at)
                }
                drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(store))));
            }
            Err(StoreError::Damaged(_)) => damaged += 1,
            Err(e) => panic!("byte {at}: {e:?}"),
        }
    }
    println!(
        "{} bytes: {damaged} flips are damage, {same} do not matter, {} silent: {silent:?}",
        bytes.len(),
        silent.len()
    );
    assert!(damaged > 50, "{damaged}");
    assert!(silent.is_empty(), "flips that open as another state, at bytes {silent:?}");
    for cut in (1..bytes.len()).step_by(4096) {
        let opened = Store::open_on(Trial::of(bytes[..cut].to_vec()));
        assert!(matches!(opened, Err(StoreError::Damaged(_))), "cut at {cut}: {opened:?}");
    }
}

#[test]
fn the_log_has_the_last_applied_entries() {
    let mut store = Store::open_on(Trial::default()).unwrap();
    propose(&mut store, &s::create_zone()).unwrap();
    // Pretends that most of the log has been written: one entry in, one out.
    let id = LogId::new(CommittedLeaderId::new(1, s::node()), LOG_KEPT_ALONE - 1);
    (store.ledger.head.last, store.ledger.head.applied) = (Some(id), Some(id));
    for _ in 0..3 {
        propose(&mut store, &Command::Verified { copies: Vec::new(), read: false, sampled: false }).unwrap();
    }
    let kept = store.ledger.entries(.., usize::MAX).unwrap();
    let indexes: Vec<u64> = kept.iter().map(|e| e.log_id.index).collect();
    assert_eq!(indexes, [LOG_KEPT_ALONE, LOG_KEPT_ALONE + 1, LOG_KEPT_ALONE + 2], "entries 0 and 1 are gone");
    assert_eq!(store.ledger.head.purged.map(|id| id.index), Some(1));
    let EntryPayload::Normal(entry) = &kept[2].payload else { panic!("{:?}", kept[2]) };
    assert_eq!(entry.command().unwrap(), Command::Verified { copies: Vec::new(), read: false, sampled: false });
}

/// Cuts the power at every sync of the story, in several ways. The store must open with the state of the last
/// acknowledged command, or of the one that was being written.
#[ignore = "slow"]
#[test]
fn every_crash_image_opens_as_the_state_before_or_after_the_command_under_way() {
    let disk = Trial::default();
    let mut store = Store::open_on(disk.clone()).unwrap();
    disk.disk().record = true;
    let (mut images, mut olds, mut news) = (0, 0, 0);
    for command in s::story() {
        let before = hash(store.state());
        propose(&mut store, &command).unwrap();
        let after = hash(store.state());
        let taken = std::mem::take(&mut disk.disk().images);
        assert!(!taken.is_empty(), "{command:?} was acknowledged without a sync");
        for image in taken {
            let found = reopened(image);
            assert!(found == before || found == after, "{command:?} left a third state");
            images += 1;
            olds += u32::from(found == before);
            news += u32::from(found == after);
        }
        let durable = disk.disk().durable.clone();
        assert_eq!(reopened(durable), after, "{command:?} was acknowledged and is not durable");
    }
    assert!(images >= 200 && olds > 0 && news > 0, "{images} images, {olds} before, {news} after");
}

/// Fails the first call, then the second, and so on, until a run ends before the failure.
#[test]
fn a_failed_call_poisons_the_store_and_loses_nothing_that_was_acknowledged() {
    let story: Vec<Command> = s::story().into_iter().take(12).collect();
    let (mut failed_open, mut failed_write) = (0, 0);
    for n in 1.. {
        let disk = Trial::default();
        disk.disk().fail_at = Some(n);
        let mut store = match Store::open_on(disk.clone()) {
            Ok(store) => store,
            Err(e) => {
                assert!(matches!(e, StoreError::Read(_)), "call {n}: {e:?}");
                failed_open += 1;
                continue;
            }
        };
        let mut failed = false;
        for command in &story {
            let before = hash(store.state());
            if let Err(e) = propose(&mut store, command) {
                assert!(matches!(e, StoreError::Write(_)), "call {n}: {e:?}");
                let again = propose(&mut store, command);
                assert!(matches!(again, Err(StoreError::Poisoned)), "call {n}: {again:?}");
                let mut whole = State::default();
                for c in &story[..=story.iter().position(|c| c == command).unwrap()] {
                    let index = whole.revision + 1;
                    let time = 1000 + whole.revision;
                    apply(&mut whole, index, time, s::node(), c);
                }
                let images = {
                    let d = disk.disk();
                    [d.live.clone(), d.durable.clone()]
                };
                for image in images {
                    let found = reopened(image);
                    assert!(found == before || found == hash(&whole), "call {n}: {command:?} left a third state");
                }
                (failed, failed_write) = (true, failed_write + 1);
                break;
            }
        }
        if !failed && disk.disk().calls < n {
            break;
        }
    }
    assert!(failed_open > 5 && failed_write > 12, "{failed_open} while opening, {failed_write} while writing");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// `apply` reports every row that it changes. So a store made of these rows alone has the whole state.
    #[test]
    fn the_rows_that_apply_reports_are_all_that_changed(story in s::any_story()) {
        let mut state = State::default();
        let mut table: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for command in &story {
            let index = state.revision + 1;
            let (_, rows) = apply(&mut state, index, 1000, s::node(), command);
            for row in rows {
                match rows::value(&state, &row).unwrap() {
                    Some(v) => table.insert(rows::key(&row), v),
                    None => table.remove(&rows::key(&row)),
                };
            }
        }
        let mut loader = rows::StateLoader::default();
        for (key, value) in &table {
            prop_assert_eq!(loader.put(key, Some(value)), Ok(()));
        }
        let loaded = State {
            revision: state.revision,
            next_seq: state.next_seq,
            last_time_ms: state.last_time_ms,
            ..loader.finish().unwrap()
        };
        prop_assert_eq!(hash(&loaded), hash(&state));
    }
}
