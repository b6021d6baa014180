//! The simulated zone: its nodes, targets and sources.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::crypto::Signer as _;
use zoneward_base::ids::{Digest, NodeId, SourceId, TargetId, ZoneAlias, ZoneId};
use zoneward_model::commands::Command;
use zoneward_model::health::audits::AuditPolicy;
use zoneward_model::records::Source;
use zoneward_model::samples as s;

use super::net::n;

fn id(n: u64) -> [u8; 16] {
    NodeId::from(n).0
}

pub fn create() -> Command {
    Command::CreateZone {
        zone: ZoneId(id(9)),
        name: "home".into(),
        owner_fingerprint: Digest([1; 32]),
        owner_public: "cHVi".into(),
        owner_sign_public: STANDARD.encode(s::owner().public_key()),
        sector_min_log2: 20,
        sector_max_log2: 36,
        zstd_level: 3,
        secret_epoch: 1,
    }
}

pub fn add_node(number: u64) -> Command {
    Command::AddNode {
        node: n(number),
        name: format!("node-{number}"),
        public_key: format!("key-{number}"),
        certificate: "Y2Vy".into(),
    }
}

/// Adds four targets, two of them at one place, and three sources that want three, two and one copies. A calm zone
/// audits less.
pub fn furnish(calm: u64) -> Vec<Command> {
    let target = |n, domain: Option<&str>| Command::AddTarget {
        target: TargetId(id(n)),
        name: format!("t{n}"),
        url: format!("file:///t{n}"),
        alias: ZoneAlias(id(n)),
        domain: domain.map(str::to_owned),
        credentials: None,
    };
    let source = |n, priority| put_source(SourceId(id(n)), format!("/srv/{n}"), priority, Vec::new());
    vec![
        target(1, None),
        target(2, Some("cellar")),
        target(3, Some("cellar")),
        target(4, None),
        source(1, 17),
        source(2, 0),
        source(3, -20),
        Command::SetAudits {
            audits: AuditPolicy {
                every_s: 315 * calm as u32,
                read_s: 630 * calm as u32,
                paid_read_s: 0,
                silence_s: 20,
                ..AuditPolicy::default()
            },
        },
    ]
}

/// The source that only this node reads.
pub fn own_source(node: u64) -> SourceId {
    SourceId(id(100 + node))
}

/// Gives the first nodes a source each. With `same_path` they all have the same path.
pub fn own_sources(nodes: u64, same_path: bool) -> impl Iterator<Item = Command> {
    let path = move |node| if same_path { "/home/ann".to_owned() } else { format!("/home/{node}") };
    let raise = same_path.then(|| Command::SeparateDevices { former_nodes: Vec::new() });
    raise.into_iter().chain((1..=nodes).map(move |node| put_source(own_source(node), path(node), 0, vec![n(node)])))
}

fn put_source(id: SourceId, path: String, priority: i32, nodes: Vec<NodeId>) -> Command {
    Command::PutSource {
        source: Source { priority, exclude_caches: true, ..Source::new(id, path.into_bytes(), nodes) },
    }
}
