use std::path::Path;

use serde_json::{from_value, json};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, Task, TaskState};
use zoneward_model::sources::continuous::RecoveryPointBase;
use zoneward_model::sources::journals::{JournalRecord, RunRecord};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::keys::owner::RsaSize;
use zoneward_targets::Url;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::init::{NewZone, TargetAccess, init};

use super::*;
use crate::journal::files::{JournalSearch, ids_in, list_copies, path_in, read_copies};
use crate::journal::sender::JournalSender;
use crate::journal::spool::JournalSpool;
use crate::journal::timeline::Timeline;

const SOURCE: SourceId = SourceId([1; 16]);
const BASE: CheckpointId = CheckpointId([2; 16]);

/// A zone with one target, and a source that has a base.
fn zone_with_base(dir: &Path) -> Zone {
    let new = NewZone {
        name: "home".into(),
        node_name: "node".into(),
        targets: vec![TargetAccess { url: Url::from_path(&dir.join("target")).unwrap(), credentials: None }],
        sector_min_log2: 20,
        zstd_level: 3,
        rsa: RsaSize::Rsa3072,
        passphrase_on_targets: false,
    };
    let zone = init(&dir.join("zone"), &new, "correct horse battery staple", |_, _| Ok::<_, ZoneError>(())).unwrap();
    let mut task = Task::new(SOURCE, TaskState::Done, Vec::new(), 1000);
    task.base =
        Some(Box::new(RecoveryPointBase { id: BASE, node: zone.node(), read_ms: 1000, log: None, taken: None }));
    let record = json!({
        "id": BASE, "seq": 1, "kind": "full", "state": "published", "node": zone.node(),
        "started_ms": 1000, "tasks": [],
    });
    let mut checkpoint: Checkpoint = from_value(record).unwrap();
    checkpoint.tasks.push(task);
    let mut state = zone.state().clone();
    state.sources.insert(SOURCE, Source::new(SOURCE, b"/notes".to_vec(), vec![zone.node()]));
    state.checkpoints.insert(BASE, checkpoint);
    zone.showing(state)
}

fn only_target(zone: &Zone) -> TargetId {
    *zone.state().targets.keys().next().unwrap()
}

/// Records a moment in a new journal, and sends that to the target.
fn send_journal(zone: &Zone) -> CopyId {
    let spool = Arc::new(JournalSpool::open(zone).unwrap());
    let moment = RecoveryPoint { base: BASE, ..RecoveryPoint::default() };
    spool.writer(zone, SOURCE).unwrap().append(zone, SOURCE, None, Some(moment)).unwrap();
    let target = zone.target(only_target(zone)).unwrap();
    JournalSender::new(spool, only_target(zone)).send(zone, target.as_ref()).unwrap();
    ids_in(zone.home.dir()).unwrap()[0]
}

fn delete_in_home(zone: &Zone, id: CopyId) {
    std::fs::remove_file(path_in(zone.home.dir(), id)).unwrap();
}

fn delete_on_target(zone: &Zone, id: CopyId) {
    let place = only_target(zone);
    zone.target(place).unwrap().journals().delete(zone.state().targets[&place].alias, id).unwrap();
}

/// The doubts of a reader that has listed the target's copy just before it goes.
fn doubts_after_deletion(zone: &Zone, id: CopyId) -> Vec<Text> {
    delete_in_home(zone, id);
    let search = JournalSearch::default();
    let (copies, _, _) = list_copies(zone, &search);
    assert_eq!(copies[&id].len(), 1);
    delete_on_target(zone, id);
    read_copies(zone, &search, copies).into_iter().filter_map(|journal| journal.doubt).map(|doubt| doubt.why).collect()
}

#[test]
fn a_copy_that_goes_after_its_listing_is_a_failure_only_while_its_changes_wait() {
    let dir = tempfile::tempdir().unwrap();
    let zone = zone_with_base(dir.path());
    let id = send_journal(&zone);
    assert_eq!(doubts_after_deletion(&zone, id), [""; 0]);

    let id = send_journal(&zone);
    let mut timeline = Timeline::read(&zone);
    assert_eq!(timeline.journals[0].copies.len(), 2);
    delete_in_home(&zone, id);
    delete_on_target(&zone, id);
    timeline.check(&zone);
    assert_eq!(timeline.failures(), []);

    let id = send_journal(&zone);
    let record = JournalRecord {
        node: zone.node(),
        len: 0,
        on: BTreeSet::from([only_target(&zone)]),
        damaged: BTreeSet::new(),
        runs: BTreeSet::from([RunRecord { source: SOURCE, base: BASE, waits: true }]),
        keys: BTreeSet::new(),
    };
    let mut state = zone.state().clone();
    state.zone.as_mut().unwrap().journals.records.insert(id, record);
    let doubts = doubts_after_deletion(&zone.showing(state), id);
    assert!(matches!(&doubts[..], [why] if why.english().contains("it is not on the target")), "{doubts:?}");
}
