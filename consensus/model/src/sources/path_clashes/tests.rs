use crate::records::takeover::taken_over;
use proptest::prelude::*;

use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::records::CheckpointKind;
use crate::records::export::{export_state, import_state};
use crate::samples as s;

const NAS: u8 = 0xa0;
const LAPTOP: u8 = 0xa1;
const DESK: u8 = 0xa2;

fn n(i: u8) -> NodeId {
    NodeId([i; 16])
}

fn say(state: &mut State, command: &Command) -> bool {
    let index = state.revision + 1;
    apply(state, index, 1, n(NAS), command).0 == CommandOutcome::Done
}

fn join(i: u8, name: &str) -> Command {
    Command::AddNode { node: n(i), name: name.into(), public_key: i.to_string(), certificate: "Y2Vy".into() }
}

fn put(id: u8, path: &str, nodes: &[u8]) -> Command {
    let Command::PutSource { source } = s::put_source(id, path.as_bytes(), 0) else { unreachable!() };
    Command::PutSource { source: Source { nodes: nodes.iter().copied().map(n).collect(), ..source } }
}

fn separate() -> Command {
    Command::SeparateDevices { former_nodes: Vec::new() }
}

fn zone(more: &[Command]) -> State {
    let mut state = State::default();
    for command in [s::create_zone(), join(NAS, "nas"), join(LAPTOP, "laptop"), join(DESK, "desk")].iter().chain(more) {
        assert!(say(&mut state, command), "{command:?}");
    }
    state
}

fn twins() -> State {
    zone(&[separate(), put(1, "/ann", &[NAS]), put(2, "/ann", &[LAPTOP]), put(3, "/etc", &[LAPTOP])])
}

fn text(names: impl IntoIterator<Item = Vec<u8>>) -> String {
    names.into_iter().map(|name| String::from_utf8(name).unwrap()).collect::<Vec<_>>().join(" ")
}

fn shown(state: &State, me: u8) -> String {
    text(state.sources_ever().map(|s| state.name_on(n(me), s)))
}

#[test]
fn a_zone_that_does_not_separate_devices_refuses_a_second_source_of_a_path() {
    let mut state = zone(&[put(1, "/ann", &[LAPTOP])]);
    assert!(!say(&mut state, &put(2, "/ann", &[NAS])));
    assert!(say(&mut state, &Command::RemoveNode { node: n(LAPTOP) }));
    assert!(!serde_json::to_string(&state).unwrap().contains("former_nodes"));
    assert!(say(&mut state, &separate()) && say(&mut state, &put(2, "/ann", &[NAS])));
    assert_eq!(shown(&state, NAS), "a1a1a1a1:/ann /ann");
    let mut exported = Vec::new();
    export_state(&state, &mut exported).unwrap();
    assert_eq!(import_state(&exported[..]).unwrap(), state);
}

#[test]
fn a_source_has_a_label_only_where_another_device_has_its_place() {
    assert_eq!(shown(&twins(), NAS), "/ann laptop:/ann /etc");
    assert_eq!(shown(&twins(), DESK), "nas:/ann laptop:/ann /etc");
    let nested = zone(&[put(1, "/", &[LAPTOP]), put(2, "/b", &[LAPTOP]), put(3, "/a", &[NAS]), put(4, "/s", &[])]);
    assert_eq!(shown(&nested, NAS), "laptop: laptop:/b /a /s");
    assert_eq!(shown(&zone(&[put(1, "/ann", &[NAS]), put(2, "/anna", &[LAPTOP])]), DESK), "/ann /anna");
    for (name, path) in [("laptop:", "/"), ("a:b:/c:/d", "/c:/d"), ("/a:/b", "/a:/b"), ("dfs://a", "dfs://a")] {
        assert_eq!(bare(name.as_bytes()), path.as_bytes());
    }
}

#[test]
fn a_removed_device_keeps_a_label_of_its_own() {
    let mut state = twins();
    assert!(say(&mut state, &Command::RemoveNode { node: n(LAPTOP) }));
    assert_eq!(shown(&state, NAS), "/ann laptop:/ann /etc");
    for command in [join(7, "laptop"), put(4, "/ann", &[7]), join(8, "../x"), put(5, "/ann", &[8])] {
        assert!(say(&mut state, &command));
    }
    assert_eq!(shown(&state, NAS), "/ann laptop~a1a1a1a1:/ann /etc laptop:/ann .._x~08080808:/ann");
    assert_eq!(state.device_called("laptop~a1a1a1a1"), Some(n(LAPTOP)));
}

#[test]
fn a_removed_source_stays_apart_from_one_that_moves_to_its_device() {
    for readers in [&[NAS][..], &[]] {
        let mut state = twins();
        let open = s::open_checkpoint(1, CheckpointKind::Full, &[1, 2]);
        for command in [open, Command::RemoveSource { source: s::source(1) }, put(2, "/ann", readers)] {
            assert!(say(&mut state, &command));
        }
        assert!(shown(&state, NAS).starts_with("/ann /etc nas~"), "{}", shown(&state, NAS));
    }
}

#[test]
fn a_typed_path_means_this_device_or_the_only_other() {
    let state = twins();
    let meant = |me, held: &[u8], device: Option<u8>, path: &str| {
        let held: Vec<&Source> = held.iter().map(|i| &state.sources[&s::source(*i)]).collect();
        state.names_of(n(me), &held, device.map(n), path.as_bytes()).map(text).map_err(|e| text(e.0))
    };
    for (me, held, device, path, names) in [
        (NAS, &[1, 2, 3][..], None, "/ann/f", "/ann/f"),
        (NAS, &[2, 3], None, "/ann/f", "/ann/f"),
        (DESK, &[2, 3], None, "/ann/f", "laptop:/ann/f"),
        (NAS, &[1, 2, 3], Some(NAS), "/ann/f", "/ann/f"),
        (NAS, &[1, 2, 3], Some(LAPTOP), "/", "laptop:/ann /etc"),
        (NAS, &[1, 2, 3], Some(NAS), "/etc", "nas:/etc"),
    ] {
        assert_eq!(meant(me, held, device, path).unwrap(), names);
    }
    assert_eq!(meant(DESK, &[1, 2], None, "/ann/f").unwrap_err(), "laptop:/ann/f nas:/ann/f");
}

fn any_command() -> impl Strategy<Value = Command> {
    let paths = ["/a", "/a", "/a", "/a/b", "/a/b", "/", "dfs://x", "dfs://x"];
    let readers = prop::sample::subsequence(vec![NAS, LAPTOP, DESK], 0..=2);
    prop_oneof![
        12 => (0..8u8, readers).prop_map(move |(id, nodes)| put(id, paths[usize::from(id)], &nodes)),
        2 => (0..8u8).prop_map(|id| Command::RemoveSource { source: s::source(id) }),
        2 => Just(separate()),
        1 => (NAS..=DESK).prop_map(|i| Command::RemoveNode { node: n(i) }),
        1 => (NAS..=DESK).prop_map(|i| Command::SetNode { node: n(i), name: Some("laptop".into()), standing: None }),
    ]
}

fn assert_apart(state: &State) {
    for (a, b) in state.sources.values().flat_map(|a| state.sources.values().map(move |b| (a, b))) {
        let is_twin = a.id != b.id && a.path == b.path;
        assert!(!is_twin || state.separates_devices());
        for me in [NAS, LAPTOP, DESK, 9].map(n) {
            assert!(!(is_twin && a.is_on(me) && b.is_on(me)));
            assert!(!((is_twin || a.clashes(b)) && meet(&state.name_on(me, a), &state.name_on(me, b))));
        }
    }
}

proptest! {
    #[test]
    fn no_device_reads_or_shows_two_sources_as_one_path(
        commands in prop::collection::vec(any_command(), 0..40),
        replaces in prop::option::of(NAS..=DESK),
    ) {
        let mut state = zone(&[]);
        for command in &commands {
            say(&mut state, command);
            assert_apart(&state);
        }
        assert_apart(&taken_over(state, n(9), replaces.map(n), None));
    }
}
