//! A node as clients see it.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::records::Node;
use zoneward_ops::text::units::utc_time;
use zoneward_sectors::ids::NodeId;

use super::word;
use crate::api::{Api, NodeReports};

/// A node.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Node)]
pub struct NodeView {
    pub id: String,
    pub name: String,
    /// `member`, `draining`, `faulty`, `witness` or `standby`.
    pub standing: String,
    /// `asked`: its state directory is to be wiped; `done`: it is.
    pub wipe: Option<String>,
    #[schema(format = DateTime)]
    pub joined: String,
    /// The release it runs; empty before its first start.
    pub version: String,
    /// The commit that its program was built from; `null` for release 0.1.0.
    pub commit: Option<String>,
    /// Where other nodes reach it.
    pub address: Option<String>,
    /// Its failure domain; `null`: the zone's site.
    pub domain: Option<String>,
    pub voter: bool,
    pub leader: bool,
    /// The node that answers.
    pub this: bool,
    /// It responded within the last five seconds.
    pub up: bool,
    /// When the answering node last reached it; `null` while it is up, or if it was not reached since that node
    /// started.
    #[schema(format = DateTime)]
    pub silent_since: Option<String>,
    /// Free on the disk of its state directory. This and the next three are as last reported; `null` if they were not.
    pub free_bytes: Option<u64>,
    pub on_battery: Option<bool>,
    /// It is often off, as a laptop is.
    pub sleeps: Option<bool>,
    /// How far its clock is ahead of the zone's time; below zero if it is behind.
    pub clock_ahead_seconds: Option<i64>,
    /// The version of its settings, for a form. REST has it in the ETag.
    #[serde(skip)]
    pub seen: String,
}

impl NodeView {
    pub fn of(api: &Api, n: &Node, reports: &NodeReports) -> Self {
        let m = api.node.cluster.metrics();
        let this = n.id == api.node.id();
        let report = reports.get(&n.id);
        let up = this || is_up(reports, n.id);
        Self {
            id: n.id.to_string(),
            name: n.name.clone(),
            standing: word(n.standing),
            wipe: n.wipe.map(word),
            joined: utc_time(n.joined_ms),
            version: zoneward_ops::process::release::split(&n.version).0.to_owned(),
            commit: zoneward_ops::process::release::split(&n.version).1.map(str::to_owned),
            address: api.node.cluster.members().get(&n.id).map(|p| p.address.clone()).filter(|a| !a.is_empty()),
            domain: n.domain.clone(),
            voter: m.voters.contains(&n.id),
            leader: m.leader == Some(n.id),
            this,
            up,
            silent_since: if up { None } else { report.map(|r| utc_time(r.at_ms)) },
            free_bytes: report.and_then(|r| r.free_bytes),
            on_battery: report.and_then(|r| r.machine_load.on_battery),
            sleeps: report.and_then(|r| r.habit).map(|habit| habit == UptimeClass::Sleeps),
            clock_ahead_seconds: report.map(|r| r.clock_ahead_ms / 1000),
            seen: edit_conflicts::of_node(n).to_string(),
        }
    }
}

/// Whether a node responded just now.
pub fn is_up(reports: &NodeReports, id: NodeId) -> bool {
    let now = zoneward_zone::util::clock::now_ms();
    reports.get(&id).is_some_and(|r| now.saturating_sub(r.at_ms) < SILENT_MS)
}
