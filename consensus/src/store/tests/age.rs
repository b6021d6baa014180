//! Long histories: in the store, in system data, and on the socket.

use zoneward_base::message::Text;
use zoneward_model::records::export::{export_difference, export_state, import_difference, import_state};
use zoneward_model::records::{CheckpointKind, Task, TaskState};

use super::*;

/// A zone whose backups read its sources in turn.
fn aged(disk: &Trial, sources: u8, backups: u8) -> Store {
    let mut commands = s::begin();
    commands.extend((3..=sources).map(|n| s::put_source(n, format!("/{n}").as_bytes(), 0)));
    commands
        .extend((1..=backups).flat_map(|n| s::backup(n, CheckpointKind::Incremental, n % sources + 1, n <= sources)));
    Store::open_on(disk.clone()).unwrap().seeded(s::state_after(&commands), s::node(), BTreeMap::new()).unwrap()
}

fn open_again(disk: &Trial) -> Store {
    Store::open_on(Trial::of(disk.disk().live.clone())).unwrap()
}

fn sent(known: &State, state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    transfer::send(known, state, &mut bytes).unwrap();
    bytes
}

fn received(known: &State, bytes: &[u8]) -> std::io::Result<State> {
    let mut receiver = transfer::StateReceiver::new(known.clone());
    bytes.chunks(333).try_for_each(|piece| receiver.feed(piece))?;
    receiver.finish()
}

#[test]
fn a_stored_checkpoint_does_not_grow_with_the_sources_that_it_carries() {
    let row_len = |sources| {
        let store = aged(&Trial::default(), sources, 24);
        let table = store.ledger.db.begin_read().unwrap().open_table(ROWS).unwrap();
        table.get(&*rows::key(&StateRow::Checkpoint(s::checkpoint(24)))).unwrap().unwrap().value().len()
    };
    assert!(row_len(20) <= row_len(2));
}

#[test]
fn carried_tasks_share_their_memory_also_after_a_restart() {
    let contents = |store: &Store| {
        let tasks = store.state().history().flat_map(|c| &c.tasks);
        BTreeSet::from_iter(tasks.map(|task| Arc::as_ptr(&task.content))).len()
    };
    let disk = Trial::default();
    let store = aged(&disk, 6, 20);
    assert_eq!([contents(&store), contents(&open_again(&disk))], [20, 20]);
}

#[test]
fn a_checkpoint_without_the_one_that_it_builds_on_is_damage() {
    let disk = Trial::default();
    let mut store = aged(&disk, 2, 4);
    let key = rows::key(&StateRow::Checkpoint(s::checkpoint(2)));
    store.ledger.write(Durability::Immediate, |batch| batch.put_rows([(key, None)])).unwrap();
    let opened = Store::open_on(Trial::of(disk.disk().live.clone()));
    assert!(opened.unwrap_err().to_string().contains("checkpoint 3 is inconsistent"));
}

#[test]
fn a_transfer_has_only_the_changed_rows_and_is_refused_without_its_end() {
    let old = aged(&Trial::default(), 4, 40).view();
    let mut new = State::clone(&old);
    s::all_done(&mut new, &s::backup(41, CheckpointKind::Incremental, 1, false));
    let changes = sent(&old, &new);
    assert!(changes.len() * 10 < sent(&State::default(), &new).len());
    assert_eq!(received(&old, &changes).unwrap(), new);
    assert!(received(&old, &changes[..changes.len() - 1]).is_err());
}

/// Changes an old checkpoint in one of the ways in which commands do, or worse.
fn edit(state: &mut State, kind: u8, checkpoint: u8, n: u8) {
    let id = s::checkpoint(checkpoint);
    let Some(c) = state.checkpoints.get_mut(&id) else { return };
    match (kind, c.tasks.get_mut(usize::from(n % 4))) {
        (0, _) => _ = state.checkpoints.remove(&id),
        (1, _) => c.seq = n.into(),
        (2, _) => c.tasks.retain(|task| task.source != s::source(n % 5)),
        (3, _) => c.tasks.push(Task::new(s::source(n), TaskState::Carried, vec![s::layer(n)], 7)),
        (4, Some(task)) => task.layers.insert(0, s::layer(n)),
        (5, Some(task)) => _ = task.layers.pop(),
        (6, Some(task)) => task.warnings = [Text::plain(n.to_string())].into(),
        (7, Some(task)) => task.stats.unread += 1,
        _ => c.state = zoneward_model::records::CheckpointState::Abandoned,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn each_written_form_follows_any_edit_of_the_history(edits in prop::collection::vec((0..9u8, 1..11u8, 0..12u8), 1..12)) {
        let disk = Trial::default();
        let mut store = aged(&disk, 4, 10);
        let first = store.state().clone();
        let mut state = first.clone();
        for (kind, checkpoint, n) in edits {
            let before = state.clone();
            edit(&mut state, kind, checkpoint, n);
            let changed = [rows::between(&before, &state), rows::followers(&before.checkpoints, &state)].concat();
            store.ledger.write(Durability::Immediate, |batch| batch.put_records(&state, changed)).unwrap();
            prop_assert_eq!(&*open_again(&disk).view(), &state);
        }
        prop_assert_eq!(&received(&first, &sent(&first, &state)).unwrap(), &state);
        let mut json = Vec::new();
        export_state(&state, &mut json).unwrap();
        prop_assert_eq!(&import_state(&json).unwrap().checkpoints, &state.checkpoints);
        json.clear();
        export_difference(&state, &BTreeSet::from_iter(rows::between(&first, &state)), &mut json).unwrap();
        prop_assert!(import_state(&json).is_err() && import_difference(State::default(), &json).is_err());
        prop_assert_eq!(import_difference(first, &json).unwrap().checkpoints, state.checkpoints);
    }

    #[test]
    fn store_and_transfers_follow_any_commands_after_the_first(story in s::any_story()) {
        let disk = Trial::default();
        let mut store = Store::open_on(disk.clone()).unwrap();
        let mut guest = State::default();
        for command in [s::create_zone()].iter().chain(&story) {
            let before = store.view();
            if propose(&mut store, command).is_ok() {
                guest = received(&guest, &sent(&before, store.state())).unwrap();
            }
        }
        prop_assert_eq!(&guest, store.state());
        prop_assert_eq!(&*open_again(&disk).view(), store.state());
    }
}
