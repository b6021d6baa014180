//! The rows that follow from a state and the records of devices.

use serde_json::{Value, json};
use zoneward_model::sources::mirrors::MirrorFolder;
use zoneward_sectors::ids::{CheckpointId, LayerId, ZoneAlias};

use super::*;

const NAS: NodeId = NodeId([1; 16]);
const LAPTOP: NodeId = NodeId([2; 16]);
const HEIR: NodeId = NodeId([3; 16]);
const USB: TargetId = TargetId([1; 16]);
const PHOTOS: SourceId = SourceId([0; 16]);
const DATABASE: SourceId = SourceId([1; 16]);

fn record<T: serde::de::DeserializeOwned>(fields: Value) -> T {
    serde_json::from_value(fields).unwrap()
}

fn join(state: &mut State, id: NodeId, name: &str) {
    let node = json!({"id": id, "name": name, "public_key": "", "certificate": "", "joined_ms": id.0[0]});
    state.nodes.insert(id, record(node));
}

/// A NAS with a folder and a database that have a backup, and a laptop with a mirror of that folder.
fn house() -> State {
    let mut state = State { revision: 1, ..State::default() };
    join(&mut state, NAS, "nas");
    join(&mut state, LAPTOP, "laptop");
    let mut tasks = Vec::new();
    for (id, path) in [(PHOTOS, "/photos"), (DATABASE, "postgres://main")] {
        let source = json!({
            "id": id, "path": path, "priority": 0, "excludes": [], "exclude_caches": false, "one_file_system": false,
            "added_ms": 0, "last_entries": 0, "nodes": [NAS],
        });
        state.sources.insert(id, record(source));
        let layers = [LayerId(id.0)];
        tasks
            .push(json!({"source": id, "state": "done", "layers": layers, "as_of_ms": 0, "stats": {}, "warnings": []}));
    }
    let id = CheckpointId([1; 16]);
    let backup =
        json!({"id": id, "seq": 1, "kind": "full", "state": "published", "node": NAS, "started_ms": 0, "tasks": tasks});
    state.checkpoints.insert(id, record(backup));
    let usb = json!({"id": USB, "name": "usb", "url": "file:///usb", "alias": ZoneAlias([1; 16]), "added_ms": 0, "paused": false});
    state.targets.insert(USB, record(usb));
    for (node, path) in [(NAS, "/photos"), (LAPTOP, "/copy")] {
        let folder = MirrorFolder { path: path.into(), ..MirrorFolder::default() };
        state.sources.get_mut(&PHOTOS).unwrap().mirrors.folders.insert(node, folder);
    }
    state
}

/// The house after a recovery as the NAS, without the disk.
fn after_fire() -> (State, DeviceRecords) {
    let mut state = house();
    let mut records = DeviceRecords::default();
    for (id, loss) in after_recovery((&state, &records.clone()), (HEIR, Some(NAS)), &BTreeSet::new(), &BTreeSet::new())
    {
        records.loss_mut(id).merge(loss);
    }
    state.nodes.clear();
    join(&mut state, HEIR, "nas");
    state.sources.values_mut().for_each(|source| (source.nodes, source.mirrors) = (vec![HEIR], Box::default()));
    (state, records)
}

/// The NAS had signed its sources and the program of its folder, and the laptop its mirror.
fn signed() -> SignedSettings {
    let state = house();
    let mut all = SignedSettings::default();
    let nas = all.0.entry(NAS).or_default();
    nas.permits.extend(state.sources.values().map(|source| allowed::permit(&state, NAS, source)));
    nas.mirrors.insert(PHOTOS);
    all.0.entry(LAPTOP).or_default().permits.insert(allowed::mirror_permit(PHOTOS, b"/copy"));
    all
}

fn listed_by(state: &State, records: &DeviceRecords, signatures: &SignedSettings) -> Vec<String> {
    let rows = rows_of(state, records, signatures);
    rows.iter().map(|row| format!("{:?} {}", row.part, String::from_utf8_lossy(&row.name))).collect()
}

fn listed(state: &State, records: &DeviceRecords) -> Vec<String> {
    listed_by(state, records, &signed())
}

#[test]
fn a_fire_lists_all_but_the_folders_and_a_row_ends_once_it_is_settled() {
    let (state, mut records) = after_fire();
    records.settle(&LostItem::Consent(PHOTOS), |_, _| true);
    assert_eq!(
        listed(&state, &records),
        ["Database postgres://main", "Program /photos", "Device laptop", "Target usb"]
    );
    for row in rows_of(&state, &records, &signed()) {
        records.settle(&row.item, |id, _| id == row.lost);
    }
    assert_eq!(listed(&state, &records), ["Consent postgres://main"]);
}

#[test]
fn the_heir_of_a_device_without_sources_gets_its_mirror_and_hands_it_on_when_lost_in_turn() {
    let ((mut state, mut records), [second, third]) = (after_fire(), [NodeId([4; 16]), NodeId([5; 16])]);
    let mirror = |state: &State, records: &DeviceRecords| {
        let all = rows_of(state, records, &signed());
        assert!(all.iter().all(|row| row.part != PendingItemKind::Device), "{all:?}");
        all.into_iter().find(|row| row.part == PendingItemKind::Mirror).map(|row| (row.name, row.device))
    };
    assert_eq!(lost_devices(&state, &records)[&LAPTOP], "laptop");
    join(&mut state, second, "laptop");
    records.loss_mut(LAPTOP).heir = Some(second);
    assert_eq!(mirror(&state, &records), Some((b"/copy".into(), Some(second))));
    state.nodes.remove(&second);
    join(&mut state, third, "laptop");
    records.loss_mut(second).heir = Some(third);
    assert_eq!(mirror(&state, &records), Some((b"/copy".into(), Some(third))));
}

#[test]
fn a_broken_device_is_listed_and_its_mirror_is_to_take_over() {
    let mut state = house();
    assert!(listed(&state, &DeviceRecords::default()).is_empty());
    state.nodes.get_mut(&NAS).unwrap().standing = MemberState::Faulty;
    assert_eq!(listed(&state, &DeviceRecords::default()), ["Takeover /copy", "Device nas"]);
}

#[test]
fn a_source_that_another_device_still_reads_is_never_restored_over() {
    let (mut state, records) = after_fire();
    join(&mut state, NodeId([4; 16]), "desk");
    state.sources.get_mut(&DATABASE).unwrap().nodes.push(NodeId([4; 16]));
    assert!(rows_of(&state, &records, &signed()).iter().all(|row| row.item != LostItem::Content(DATABASE)));
}

#[test]
fn a_source_comes_with_the_rest_only_as_the_lost_device_signed_it_or_the_heir_allows_it() {
    let (mut state, records) = after_fire();
    let unsigned = "UnsignedSource postgres://main".to_owned();
    assert!(listed_by(&state, &records, &SignedSettings::default()).contains(&unsigned));
    state.sources.get_mut(&DATABASE).unwrap().reading.from = Some("elsewhere:5432".into());
    assert!(listed(&state, &records).contains(&unsigned));
    let mut signatures = signed();
    signatures.0.entry(HEIR).or_default().permits.insert(allowed::permit(&state, HEIR, &state.sources[&DATABASE]));
    assert!(listed_by(&state, &records, &signatures).contains(&"Database postgres://main".to_owned()));
}

#[test]
fn the_word_of_the_first_device_outlasts_a_second_fire_unless_its_heir_had_decided() {
    let (mut state, mut records) = after_fire();
    // Its id sorts before that of the first heir's predecessor.
    let second = NodeId([0; 16]);
    let none = &BTreeSet::new();
    for (id, loss) in after_recovery((&state, &records.clone()), (second, Some(HEIR)), &[USB].into(), none) {
        *records.loss_mut(id) = loss;
    }
    state.nodes.clear();
    join(&mut state, second, "nas");
    state.sources.values_mut().for_each(|source| source.nodes = vec![second]);
    let of_database = |records: &DeviceRecords| {
        Vec::from_iter(listed(&state, records).into_iter().filter(|row| row.ends_with("postgres://main")))
    };
    assert_eq!(of_database(&records), ["Database postgres://main"]);
    records.settle(&LostItem::Consent(DATABASE), |id, _| id == NAS);
    assert_eq!(of_database(&records), ["UnsignedSource postgres://main"]);
}

#[test]
fn a_mirror_needs_its_path_signed_by_a_device_that_has_left() {
    let (mut state, mut records) = after_fire();
    let second = NodeId([4; 16]);
    join(&mut state, second, "desk");
    records.loss_mut(LAPTOP).heir = Some(second);
    assert!(listed(&state, &records).contains(&"Mirror /copy".to_owned()));

    let mut with_laptop = state.clone();
    join(&mut with_laptop, LAPTOP, "laptop");
    assert!(listed(&with_laptop, &records).contains(&"UnsignedMirror /copy".to_owned()));

    records.loss_mut(LAPTOP).mirrors.get_mut(&PHOTOS).unwrap().path = "/etc".into();
    assert!(listed(&state, &records).contains(&"UnsignedMirror /etc".to_owned()));
}

#[test]
fn a_source_is_unrestored_from_its_move_until_it_is_settled_or_backed_up() {
    let mut state = house();
    let mut records = DeviceRecords::default();
    *records.loss_mut(NAS) = DeviceLoss { incoming_heir: Some(HEIR), ..DeviceLoss::of(&state, NAS) };
    join(&mut state, HEIR, "new");
    assert_eq!(unrestored_by(&state, &records), [].into());
    state.sources.values_mut().for_each(|source| source.nodes = vec![HEIR]);
    assert_eq!(unrestored_by(&state, &records), [DATABASE].into(), "the folder comes from its mirror");

    let mut backed_up = state.clone();
    backed_up.sources.get_mut(&DATABASE).unwrap().grounds.insert(HEIR, Default::default());
    assert_eq!(unrestored_by(&backed_up, &records), [].into());
    records.settle(&LostItem::Content(DATABASE), |_, _| true);
    assert_eq!(unrestored_by(&state, &records), [].into());

    let (state, records) = after_fire();
    assert_eq!(unrestored_by(&state, &records), [DATABASE].into(), "the recovery itself restores the folder");
}
