//! `node`: who belongs to the zone.

mod compare;
pub(crate) mod confirm;
pub(crate) mod invite;
mod leave;
mod wipe;

use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::records::{MemberState, WipeState};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::nodes::quorum::SILENT_MS;
use zoneward_ops::nodes::roster::LastMomentsPolicy;
use zoneward_ops::nodes::{self, ChangeNode};
use zoneward_ops::process::release::split;
use zoneward_ops::text::units::duration;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::zone_fingerprint;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use self::compare::WordComparison;
use crate::cli::{GlobalArgs, NodeCommand};
use crate::columns::{left, listed};
use crate::commands::daemon;
use crate::commands::{node_by_name, open, operate};
use crate::daemon::client::{ClientError, DaemonClient};
use crate::output::Out;

pub(crate) use self::compare::{has_keyboard, is_at_terminal, is_watched};

/// How often a waiting command asks the daemon again, ms.
pub(crate) const LOOK_MS: u64 = 200;

pub fn node(g: &GlobalArgs, out: Out, command: NodeCommand) -> Result<i32, Failure> {
    match command {
        NodeCommand::Ls => ls(g, out),
        NodeCommand::Invite(a) => invite::invite(g, out, &a, &mut WordComparison::new(out, &a)).map(|()| 0),
        NodeCommand::Confirm => confirm::confirm(g, out),
        NodeCommand::Excuse { node } => excuse(g, out, &node),
        NodeCommand::Rename { node, name } => {
            set(g, out, &node, Some(name.clone()), None, &t!("renamed the node to {name}"))
        }
        NodeCommand::Set { node, domain } => {
            let request = |node| ChangeNode { node, name: None, standing: None, domain: Some(domain), seen: None };
            change(
                g,
                out,
                &node,
                request,
                &t!("saved the node's location: zoneward status shows what would now be lost in a fire"),
            )
        }
        NodeCommand::Drain { node, undo } => {
            let (standing, said) = if undo {
                (MemberState::Member, "the node accepts work again")
            } else {
                (MemberState::Draining, "the node finishes its current work and accepts no new work")
            };
            set(g, out, &node, None, Some(standing), &said.into())
        }
        NodeCommand::MarkFaulty { node, undo } => {
            let (standing, said) = if undo {
                (MemberState::Member, "the node accepts work again")
            } else {
                (
                    MemberState::Faulty,
                    "the other nodes no longer wait for this node; next: zoneward node replace or remove",
                )
            };
            set(g, out, &node, None, Some(standing), &said.into())
        }
        NodeCommand::Standby { node, undo } => {
            let (standing, said) = if undo {
                (MemberState::Member, "the node accepts work again")
            } else {
                (MemberState::Standby, "the node finishes its current work, accepts no new work, and keeps its data")
            };
            set(g, out, &node, None, Some(standing), &said.into())
        }
        NodeCommand::Remove { node, yes, lose_moments } => leave::remove(
            g,
            out,
            &node,
            yes,
            if lose_moments { LastMomentsPolicy::Lose } else { LastMomentsPolicy::Keep },
        ),
        NodeCommand::Replace { old, new, keep } => leave::replace(g, out, &old, &new, keep),
        NodeCommand::Wipe { node, confirm } => wipe::wipe(g, out, &node, confirm.as_deref()),
    }
}

fn set(
    g: &GlobalArgs,
    out: Out,
    node: &str,
    name: Option<String>,
    standing: Option<MemberState>,
    said: &Text,
) -> Result<i32, Failure> {
    change(g, out, node, |node| ChangeNode { node, name, standing, domain: None, seen: None }, said)
}

fn change(
    g: &GlobalArgs,
    out: Out,
    node: &str,
    request: impl FnOnce(NodeId) -> ChangeNode,
    said: &Text,
) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let request = request(node_by_name(zone.state(), node)?);
    operate(g, &mut zone, |cx| nodes::change(cx, request))?;
    out.say(said);
    show(out, &zone, daemon::status_if_answered(g).as_ref());
    Ok(0)
}

fn excuse(g: &GlobalArgs, out: Out, node: &str) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let node = node_by_name(zone.state(), node)?;
    operate(g, &mut zone, |cx| {
        zoneward_ops::retention::excuse(cx, node, &crate::commands::storage::forget::owner_keys(g))
    })?;
    out.say("retention and grace periods continue without this node until it is back online");
    show(out, &zone, daemon::status_if_answered(g).as_ref());
    Ok(0)
}

fn ls(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let zone = open(g)?;
    let status = daemon::status(g)?;
    show(out, &zone, status.as_ref());
    Ok(0)
}

pub(crate) fn client_failed(e: ClientError) -> Failure {
    if matches!(&e, ClientError::Refused(r) if r.lacks_majority() || matches!(r.code, RefusalCode::Member | RefusalCode::Forked | RefusalCode::Upgrade))
        || matches!(e, ClientError::Interrupted)
    {
        return zoneward_zone::errors::ZoneError::from(e).into();
    }
    let failure = Failure::new(table::DAEMON_FAILED, "the request to the daemon failed").why(chain(&e));
    match e {
        ClientError::Gone => failure.help("start the daemon, and unfinished work resumes: zoneward up"),
        ClientError::Late => failure.help(
            "the daemon may be stuck. Restart it: sudo systemctl restart zoneward, or stop its process and run \
                 zoneward up",
        ),
        _ => failure,
    }
}

pub(crate) struct NodeRow {
    pub name: String,
    pub standing: &'static str,
    /// Whether a wipe of its state directory was asked for, or is done.
    pub wipe: Option<WipeState>,
    pub is_excused: bool,
    pub role: String,
    pub version: String,
    /// Seconds since it was last seen; `None`: never, or no daemon runs here.
    pub heard_s: Option<u64>,
    /// Seconds since this node's daemon started.
    pub started_s: Option<u64>,
    pub address: String,
    pub domain: Option<String>,
}

pub(crate) fn standing(s: MemberState) -> &'static str {
    match s {
        MemberState::Member => "member",
        MemberState::Draining => "draining",
        MemberState::Faulty => "faulty",
        MemberState::Witness => "witness",
        MemberState::Standby => "standby",
    }
}

/// The nodes of a zone, by name.
pub(crate) fn known(zone: &Zone, status: Option<&NodeStatus>) -> Vec<(NodeId, NodeRow)> {
    let mut all: Vec<_> = zone
        .state()
        .nodes
        .values()
        .map(|n| {
            let report = status.and_then(|s| s.reports.get(&n.id));
            let heard_s = report.map(|r| now_ms().saturating_sub(r.at_ms) / 1000);
            let mine = status.and_then(|s| s.reports.get(&s.node));
            let started_s = mine.map(|r| now_ms().saturating_sub(r.started_ms) / 1000);
            let voter = status.map(|s| s.voters.contains(&n.id));
            let leads = status.is_some_and(|s| s.leader == Some(n.id));
            let role = match (leads, voter) {
                (true, _) => "leader",
                (_, Some(true)) => "voter",
                (_, Some(false)) => "learner",
                (_, None) => "alone",
            };
            let address = status.and_then(|s| s.members.get(&n.id)).map_or_else(String::new, |p| p.address.clone());
            let name = n.name.clone();
            let standing = standing(n.standing);
            let version = n.version.clone();
            (
                n.id,
                NodeRow {
                    name,
                    standing,
                    wipe: n.wipe,
                    is_excused: n.is_excused,
                    role: role.to_owned(),
                    version,
                    heard_s,
                    address,
                    started_s,
                    domain: n.domain.clone(),
                },
            )
        })
        .collect();
    all.sort_by(|a, b| a.1.name.cmp(&b.1.name));
    all
}

pub(crate) fn show(out: Out, zone: &Zone, status: Option<&NodeStatus>) {
    let all = known(zone, status);
    let fingerprint = zone_fingerprint(zone.owner().sign_public());
    out.json(&serde_json::json!({"schema": "zoneward.nodes/1", "fingerprint": fingerprint, "nodes": all.iter().map(|(id, n)| serde_json::json!({
        "id": id, "name": n.name, "standing": n.standing, "wipe": n.wipe, "role": n.role,
        "version": split(&n.version).0, "commit": split(&n.version).1, "heard_seconds": n.heard_s,
        "address": n.address, "domain": n.domain, "this": *id == zone.node(),
    })).collect::<Vec<_>>()}));
    for (id, n) in &all {
        out.answer(line(*id, n, zone.node(), listed).english());
    }
    out.row(t!("zone fingerprint: {fingerprint} (a joining node shows the same fingerprint)"));
    if status.is_none() && all.len() > 1 {
        out.row("the daemon is not running on this node: zoneward up");
    }
}

/// One node as a line, with its words translated by `shown`.
pub(crate) fn line(id: NodeId, n: &NodeRow, me: NodeId, shown: fn(Text) -> String) -> Text {
    let heard = match n.heard_s {
        _ if id == me => t!("this node"),
        Some(s) if s * 1000 < SILENT_MS => t!("seen just now"),
        Some(s) => t!("NOT RESPONDING for {}", duration(s as f64)),
        // A node does not remember which nodes it saw before its start.
        None => match n.started_s {
            Some(s) => t!("NOT SEEN since this node started {} ago", duration(s as f64)),
            None => t!("unknown, because the daemon is not running here"),
        },
    };
    let heard = match n.wipe {
        None if n.is_excused => t!("excused until it is back online; {heard}"),
        None => heard,
        Some(WipeState::Asked) => t!("to be wiped; {heard}"),
        Some(WipeState::Done) => t!("wiped: zoneward node wipe removes it from the zone"),
    };
    let heard = n.domain.iter().fold(heard, |heard, house| t!("{heard}; location: {house}"));
    let version = if n.version.is_empty() { t!("not started yet") } else { Text::plain(&n.version) };
    let cell = |word, width| left(&shown(word), width);
    let cells = [cell(n.standing.into(), 9), cell(Text::words(&n.role), 8), cell(version, 15)].join(" ");
    t!("{} {cells} {:<22} {}", left(&n.name, 14), n.address, shown(heard))
}

pub(crate) fn need_daemon(g: &GlobalArgs) -> Result<DaemonClient, Failure> {
    daemon::required(g, "nodes communicate through their daemons")
}
