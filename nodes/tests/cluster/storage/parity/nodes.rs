//! Names and standings of nodes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zoneward::daemon::client::DaemonClient;
use zoneward_model::commands::Command;
use zoneward_model::records::MemberState;

use super::{Parity, Side};

fn standings(side: &Side) -> Value {
    json!(side.state().nodes.values().map(|n| (n.name.clone(), n.standing)).collect::<BTreeMap<_, _>>())
}

#[test]
fn nodes_are_changed_alike() {
    let p = Parity::new(standings);
    let own = |body| ("PATCH /nodes/{node}", body);
    assert_eq!(p.accepts("node rename {node} desk", own(json!({"name": "desk"}))), json!({"desk": "member"}));
    for (line, standing) in [
        ("node drain desk", "draining"),
        ("node drain desk --undo", "member"),
        ("node standby desk", "standby"),
        ("node standby desk --undo", "member"),
    ] {
        assert_eq!(p.accepts(line, own(json!({"standing": standing})))["desk"], standing);
    }
    for name in ["", "a\tb", &"x".repeat(201)] {
        p.refuses(&format!("node rename desk {name}''"), (4, 1201), own(json!({"name": name})), (422, 1201, ""));
    }
    let nobody = format!("PATCH /nodes/{}", "0".repeat(32));
    p.refuses("node drain nobody", (1, 2001), (&nobody, json!({"standing": "draining"})), (404, 3004, ""));

    let _witnesses = [&p.cli, &p.rest].map(|side| side.daemon.join_with("pi", &["--witness"]));
    let witness = |body| ("PATCH /nodes/{node:pi}", body);
    p.refuses("node rename pi desk", (4, 1201), witness(json!({"name": "desk"})), (409, 1201, ""));
    p.refuses("node drain pi", (4, 2021), witness(json!({"standing": "draining"})), (409, 3006, ""));

    // A wipe that is cut short leaves a witness marked as broken.
    for side in [&p.cli, &p.rest] {
        let node = side.fill("{node:pi}").parse().unwrap();
        let (_, authority) = DaemonClient::connect(&side.daemon.home()).unwrap().authority().unwrap();
        authority.propose(Command::SetNode { node, name: None, standing: Some(MemberState::Faulty) }).unwrap();
    }
    assert_eq!(p.accepts("node mark-faulty pi --undo", witness(json!({"standing": "member"})))["pi"], "witness");
}
