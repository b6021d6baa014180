//! The log of the previous release gives the records that this release made of it. If it did not, an old node and a new
//! one would drift apart without a word. The logs of earlier releases are applied only by a migration, which must keep
//! their checkpoints. `consensus/tests/make_golden_release.sh` makes the files.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::Path;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::Deserialize;
use serde::de::IgnoredAny;
use zoneward_consensus::store::Store;
use zoneward_model::commands::CommandEntry;
use zoneward_model::commands::apply::apply;
use zoneward_model::records::State;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// Bytes of the checksum in front of each row.
const SUM_LEN: usize = 16;

#[derive(Deserialize)]
struct Logged {
    payload: Payload,
}

#[derive(Deserialize)]
enum Payload {
    Blank,
    Membership(IgnoredAny),
    Normal(CommandEntry),
}

/// The state that a file's log gives, from its first entry to `last`, and the kinds of commands in it.
fn replay(file: &Path, last: u64) -> (State, BTreeSet<&'static str>) {
    let db = Database::open(file).unwrap();
    let log = db.begin_read().unwrap().open_table(LOG).unwrap();
    assert_eq!(log.first().unwrap().unwrap().0.value(), 0, "the log has lost its beginning");
    let (mut state, mut kinds) = (State::default(), BTreeSet::new());
    for row in log.range(..=last).unwrap() {
        let (index, bytes) = row.unwrap();
        let logged: Logged = serde_json::from_slice(&bytes.value()[SUM_LEN..]).unwrap();
        if let Payload::Normal(entry) = logged.payload {
            let command = entry.command().unwrap();
            kinds.insert(command.kind());
            apply(&mut state, index.value(), entry.time_ms, entry.node, &command);
        }
        state.revision = index.value();
    }
    (state, kinds)
}

/// The state in a release's file, and the one that its log gives.
fn stored_and_replayed(release: &str) -> (State, State) {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sectors/tests/golden/releases").join(release);
    let work = tempfile::tempdir().unwrap();
    let file = work.path().join("zone.redb");
    std::fs::write(&file, std::fs::read(golden.join("zone.redb")).unwrap()).unwrap();
    let stored = Store::open(&file).unwrap().state().clone();
    let (replayed, kinds) = replay(&file, stored.revision);
    assert!(kinds.len() >= 40, "the log of {release} has only {kinds:?}");
    (stored, replayed)
}

#[test]
fn a_log_from_level_5_on_gives_the_records_of_its_release() {
    for release in ["0.5.0", "0.6.0"] {
        let (stored, replayed) = stored_and_replayed(release);
        let (want, got) = (serde_json::to_value(&stored).unwrap(), serde_json::to_value(&replayed).unwrap());
        for (table, records) in want.as_object().unwrap() {
            assert_eq!(&got[table], records, "{release}: {table}");
        }
    }
}

#[test]
fn the_logs_of_earlier_releases_lose_no_checkpoint_by_the_present_rules() {
    for release in ["0.1.0", "0.3.0", "0.4.0"] {
        let (stored, replayed) = stored_and_replayed(release);
        assert!(!stored.complete().is_empty(), "{release}");
        for checkpoint in stored.complete() {
            let found = replayed.checkpoints.get(&checkpoint.id);
            assert_eq!(found.map(|found| &found.tasks), Some(&checkpoint.tasks), "{release}: {}", checkpoint.seq);
        }
        assert!(stored.sectors.keys().all(|id| replayed.sectors.contains_key(id)), "{release}");
    }
}
