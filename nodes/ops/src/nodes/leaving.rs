//! How a node leaves the zone without taking the quorum or unfinished work with it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_base::message::Text;
use zoneward_model::membership::mandate::behind;
use zoneward_model::records::heads::is_majority;
use zoneward_model::records::{MemberState, State};
use zoneward_restore::recover::pending_items::lost_devices;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::util::clock::now_ms;

use super::quorum::{ZoneVotes, is_reachable};
use super::set_member_state;
use crate::errors::{Failure, table, typed};
use crate::health::status::NodeStatus;
use crate::text::units::show_path;
use crate::{OpContext, Reporter};

/// How long a leaving node may take to finish its work.
const DRAIN: Duration = Duration::from_secs(3600);

/// How often a node is asked before its vote is not counted on. The daemon waits a second each time.
const ASK_TRIES: u32 = 3;

/// The pause between two checks of whether a node has finished its work.
const POLL: Duration = Duration::from_millis(200);

/// This node's daemon, which changes the members of the raft group.
pub trait Membership {
    fn status(&self) -> Result<NodeStatus, Failure>;
    fn change(&self, change: &MemberChange) -> Result<(), Failure>;
    /// Asks these nodes for their mandates for the new voters.
    fn collect_mandates(&self, of: Vec<NodeId>, voters: BTreeSet<NodeId>) -> Result<(), Failure>;
}

/// Counts only nodes that respond now. One that just went off still counts as online, but cannot vote.
pub fn ask_votes(state: &State, client: &dyn Membership) -> Result<ZoneVotes, Failure> {
    let asked_ms = now_ms();
    let mut tries = 1..ASK_TRIES;
    loop {
        let mut status = client.status()?;
        let is_late = status.reports.iter().any(|(id, r)| r.at_ms < asked_ms && is_reachable(&status, *id));
        if !is_late || tries.next().is_none() {
            status.reports.retain(|_, r| r.at_ms >= asked_ms);
            return Ok(ZoneVotes::of(state, &status));
        }
    }
}

/// Prepares steps that the owner does not sign. The reachable nodes give a mandate to the next voters, so that
/// `recover` can distinguish those from a thief. The steps may proceed without that.
pub fn mandate(
    votes: &ZoneVotes,
    reporter: &dyn Reporter,
    client: &dyn Membership,
    zone: &mut Zone,
    steps: &[MemberChange],
) {
    let voters = votes.after(steps);
    if zone.state().roster().is_none() || voters == votes.voters {
        return;
    }
    if let Err(failure) = client.collect_mandates(votes.heard.iter().copied().collect(), voters.clone()) {
        reporter.warn(&failure.what);
    }
    zone.refresh();
    if !is_majority(&votes.voters, &behind(zone.state(), zone.state().mandates(), voters)) {
        reporter.warn(&t!(
            "too few nodes confirmed the new list of voting nodes. Until the owner signs it, a recovery will stop \
             and ask for confirmation"
        ));
    }
}

/// Sends the changes to the daemon, in order.
pub fn walk(client: &dyn Membership, steps: &[MemberChange]) -> Result<(), Failure> {
    for step in steps {
        client.change(step)?;
    }
    Ok(())
}

pub fn stuck(node: &str) -> Failure {
    Failure::new(table::TOO_FEW_VOTERS, t!("without {node}, too few voting nodes are reachable"))
        .why("the remaining nodes would have no quorum (majority); nothing was changed")
        .help(
            "start the other nodes first (zoneward node ls), or remove those that will not return. If more than half \
             of the voting nodes are permanently lost: zoneward zone recover-quorum",
        )
}

pub fn not_this(zone: &Zone, id: NodeId) -> Result<(), Failure> {
    if id == zone.node() {
        return Err(Failure::new(table::NODE_IS_THIS_ONE, "you are running the command on that node")
            .help("run the command on another node"));
    }
    Ok(())
}

/// Waits until a node holds no work.
pub fn ended(zone: &mut Zone, reporter: &dyn Reporter, holds: impl Fn(&State) -> bool) -> Result<(), Failure> {
    zoneward_backup::work::foreground::end_stale_leases(zone)?;
    let until = Instant::now() + DRAIN;
    let stop = crate::process::interrupt::stop();
    let mut said = false;
    while holds(zone.state()) {
        if !said {
            reporter.say(&t!("waiting for the node to finish its work …"));
            said = true;
        }
        if Instant::now() > until || stop.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(Failure::new(table::NODE_HOLDS_WORK, "the node still has unfinished work")
                .help("wait for it, or mark it as faulty: zoneward node mark-faulty NAME"));
        }
        std::thread::sleep(POLL);
        zone.refresh();
    }
    Ok(())
}

fn drain(zone: &mut Zone, reporter: &dyn Reporter, id: NodeId) -> Result<(), Failure> {
    let standing = zone.state().nodes.get(&id).map(|n| n.standing);
    if !matches!(standing, Some(MemberState::Draining | MemberState::Standby)) {
        set_member_state(&OpContext::of_zone(zone, || None), id, MemberState::Draining)?;
    }
    ended(zone, reporter, |s| s.leases.values().any(|l| l.node == id))
}

/// Restores the node's member state after a failed removal. If that fails too, the help names the command for it.
fn taken_back(zone: &mut Zone, id: NodeId, node: &str, before: MemberState, failed: Failure) -> Failure {
    let back = set_member_state(&OpContext::of_zone(zone, || None), id, before);
    match back {
        Ok(()) => failed.help(t!("{node} remains in the zone, unchanged; try again")),
        Err(_) => failed
            .help(t!("{node} remains in the zone but accepts no new work: zoneward node drain {} --undo", typed(node))),
    }
}

/// Refuses to remove a node that is the only reader of some sources.
pub fn refuse_only_reader(state: &State, id: NodeId, node: &str) -> Result<(), Failure> {
    let only_its_sources: Vec<String> =
        state.sources.values().filter(|s| s.nodes == [id]).map(|s| show_path(&state.full_name(s))).collect();
    if !only_its_sources.is_empty() {
        return Err(Failure::new(table::NODE_IS_ONLY_READER, t!("some sources can be read only by {node}"))
            .why(Text::join(only_its_sources.iter(), ", "))
            .help(
                "assign them to another node (zoneward source set PATH --node NAME), or add --yes: their backups are \
                 kept",
            ));
    }
    Ok(())
}

/// A node that is to leave the raft group, and the steps that take it out.
pub struct Departure<'a> {
    pub id: NodeId,
    pub name: &'a str,
    pub status: &'a NodeStatus,
    pub votes: &'a ZoneVotes,
    pub way: &'a [MemberChange],
    /// Whether the owner signs the removal.
    pub is_signed: bool,
}

impl Departure<'_> {
    /// Drains a reachable node, and removes its vote and its links. If that fails, a member gets its former state back.
    pub fn carry_out(&self, reporter: &dyn Reporter, client: &dyn Membership, zone: &mut Zone) -> Result<(), Failure> {
        let before = zone.state().nodes.get(&self.id).map(|n| n.standing).unwrap_or_default();
        let leave = |zone: &mut Zone| {
            if !self.is_signed {
                mandate(self.votes, reporter, client, zone, self.way);
            }
            walk(client, self.way)
        };
        let may_hold_work = matches!(before, MemberState::Member | MemberState::Draining | MemberState::Standby);
        if is_reachable(self.status, self.id) && may_hold_work {
            return match drain(zone, reporter, self.id).and_then(|()| leave(zone)) {
                Err(failed) if before == MemberState::Member => {
                    Err(taken_back(zone, self.id, self.name, before, failed))
                }
                drained => drained,
            };
        }
        // After an interrupted removal, the node may be in the state but no longer a member.
        if self.status.members.contains_key(&self.id) { leave(zone) } else { Ok(()) }
    }
}

/// A node that has left the zone and still has sources. Its successor may have its name.
pub fn former_device(state: &State, text: &str, successor: NodeId) -> Option<NodeId> {
    let called = state.device_called(text)?;
    if called != successor {
        return if state.nodes.contains_key(&called) { None } else { Some(called) };
    }
    let has_sources = |id: &NodeId| *id != successor && state.sources.values().any(|s| s.nodes.contains(id));
    let mut all = state.devices().into_iter().filter(|id| has_sources(id) && state.device_name(*id) == Some(text));
    let first = all.next()?;
    if all.next().is_none() { Some(first) } else { None }
}

/// The node of this name that has left the zone, and the name that it had.
pub fn lost_device(zone: &Zone, name: &str) -> Result<(NodeId, String), Failure> {
    let state = zone.state();
    let mut lost = lost_devices(state, &DeviceRecords::read(zone.home.dir())).into_iter();
    if let Some((id, label)) = lost.find(|(_, label)| label == name) {
        return Ok((id, state.device_name(id).map_or(label, str::to_owned)));
    }
    let failure = Failure::new(table::NO_SUCH_NODE, t!("there is no lost node named {name:?}"));
    if state.nodes.values().any(|n| n.name == name) {
        let name = typed(name);
        return Err(
            failure.help(t!("it is still in the zone. Invite without --as, then: zoneward node replace {name} NEW"))
        );
    }
    Err(failure
        .help("zoneward status lists the nodes that are not yet restored. To add a new node: zoneward node invite"))
}
