//! `node wipe`: a node that leaves the zone deletes its keys and the zone's data in its state directory. That cannot be
//! undone, so the node must be on standby or marked as faulty, and its name must be typed a second time.
//!
//! In a zone with a roster, a node wipes its state directory only on the owner's signature, or on a command run on that
//! node. Without the passphrase the node is only marked, and loses all links. It stays in the state, and its daemon
//! waits. After the next signature it is reconnected, receives that signature, and wipes its state directory.

use std::time::{Duration, Instant};

use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_actors::node::wipe;
use zoneward_model::membership::roster::RosterRole;
use zoneward_model::records::{MemberState, Node, State, WipeState};
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::nodes::leaving::{Membership, ask_votes, ended, mandate, not_this, stuck, walk};
use zoneward_ops::nodes::quorum::is_reachable;
use zoneward_ops::nodes::{self, roster};
use zoneward_ops::text::units::plural;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::home::{StateDir, is_being_wiped};

use super::confirm::owner_if_there;
use super::leave::{report_secrets, take_out};
use super::{LOOK_MS, client_failed, need_daemon, show};
use crate::cli::GlobalArgs;
use crate::commands::cluster::majority::adopt_before_removal;
use crate::commands::{context, node_by_name, open};
use crate::daemon::client::DaemonClient;
use crate::output::Out;

/// How long a reachable node may take to wipe its state directory.
const WIPE: Duration = Duration::from_secs(900);
/// How long a node may take to respond when it is reconnected, or to learn of its mark.
const ANSWER: Duration = Duration::from_secs(15);

/// Has a node on standby wipe its state directory, and removes it. An unreachable one is only removed.
pub(super) fn wipe(g: &GlobalArgs, out: Out, node: &str, confirm: Option<&str>) -> Result<i32, Failure> {
    let client = need_daemon(g)?;
    let mut zone = open(g)?;
    let id = node_by_name(zone.state(), node)?;
    if !zone.state().awaits_signature(id) {
        not_this(&zone, id)?;
    }
    let known = confirmed(zone.state(), id, node, confirm)?;
    if id == zone.node() {
        return wipe_here(out, &zone.home);
    }
    let owner = owner_if_there(g, out, &zone)?;
    crate::commands::storage::store::free_device(g, &mut zone, id, false)?;
    let signer = owner.as_ref().map(|unlocked| unlocked.keys.signing_key());
    let status = client.status().map_err(client_failed)?;
    let is_cut_off = known.wipe.is_some() && !status.members.contains_key(&id);
    let was_wiped = known.wipe == Some(WipeState::Done);
    let mut asked = !is_cut_off && !was_wiped && is_reachable(&status, id);
    if asked {
        let votes = ask_votes(zone.state(), &client)?;
        // Without its vote nothing waits for it when it is gone.
        let way = votes.way_out(id, MemberChange::Demote { node: id }).ok_or_else(|| stuck(node))?;
        client.need_majority().map_err(client_failed)?;
        // One that just went off still counts as online. Its offline backups have to come before its mark.
        adopt_before_removal(g)?;
        zone.refresh();
        let may_finish_work = known.standing == MemberState::Standby;
        ended(&mut zone, &out, |state| may_finish_work && holds_work_or_sectors(state, id))?;
        if signer.is_none() {
            mandate(&votes, &out, &client, &mut zone, &way);
        }
        walk(&client, &way)?;
        if let Some(warning) = roster::wipe(&mut zone, &known, signer.map(|key| key as _))? {
            out.warn(warning);
        }
    }
    if zone.state().awaits_signature(id) {
        client.need_majority().map_err(client_failed)?;
        let Some(owner) = signer else { return cut_off(g, out, &client, &mut zone, &known) };
        zone.propose_signed(owner, None)?;
    }
    if is_cut_off && !was_wiped {
        call_back(&client, zone.state())?;
        asked = answers(&client, &mut zone, id)?;
    }
    let done = if asked { wait_for_wipe(out, &client, &mut zone, &known)? } else { was_wiped };
    report_end(out, node, done, asked);
    let zone_after = take_out(g, out, node, true, roster::LastMomentsPolicy::Keep, |_| Ok(owner))?;
    Ok(super::leave::show_rest(g, &zone_after))
}

/// Whether a node has a lease, or keeps a sector until other nodes have made its copies.
fn holds_work_or_sectors(state: &State, id: NodeId) -> bool {
    let has_lease = state.leases.values().any(|lease| lease.node == id);
    has_lease || state.sectors.values().any(|sector| sector.staged.contains_key(&id))
}

/// The node's record, if it may be wiped and its name was typed again.
fn confirmed(state: &State, id: NodeId, node: &str, confirm: Option<&str>) -> Result<Node, Failure> {
    let known = state.nodes.get(&id).cloned();
    let known = known.ok_or_else(|| Failure::new(table::NO_SUCH_NODE, t!("there is no node named {node:?}")))?;
    if !matches!(known.standing, MemberState::Standby | MemberState::Faulty) {
        return Err(Failure::new(table::NOT_ON_STANDBY, t!("{node} is not on standby"))
            .help(t!("zoneward node replace {0} NEW --keep, or zoneward node standby {0}", typed(node))));
    }
    if confirm != Some(known.name.as_str()) {
        let only = state.sources.values().filter(|s| s.nodes == [id]).count();
        let sources = plural(only as u64, "source", "sources");
        return Err(Failure::new(table::WIPE_NOT_CONFIRMED, "nothing was wiped")
            .why(t!(
                "{node} would delete its keys and all its zone data, and leave the zone. {sources} that only this \
                 node reads would no longer be backed up. Files in sources and on targets are not deleted"
            ))
            .help(t!("zoneward node wipe {} --confirm {}", typed(node), typed(&known.name))));
    }
    Ok(known)
}

fn report_end(out: Out, node: &str, done: bool, asked: bool) {
    out.say(match (done, asked) {
        (true, _) => t!("{node} deleted the zone's secret and its zone data"),
        (false, true) => {
            t!("{node} was asked to wipe its state directory and no longer responds: check its output. If the wipe \
                 was interrupted, zoneward up with that state directory completes it. Any keys that it still has \
                 cannot decrypt later checkpoints")
        }
        (false, false) => {
            t!("{node} does not respond: its data was not deleted, but its keys cannot decrypt later checkpoints")
        }
    });
}

/// Removes all links of a marked node. It has to learn of its mark first, or its daemon would exit like a removed
/// one's.
fn cut_off(g: &GlobalArgs, out: Out, client: &DaemonClient, zone: &mut Zone, known: &Node) -> Result<i32, Failure> {
    let id = known.id;
    let node = &known.name;
    let revision = zone.state().revision;
    if known.wipe.is_none() {
        within(ANSWER, || {
            let status = client.status().map_err(client_failed)?;
            let knows_its_mark = status.reports.get(&id).is_some_and(|report| report.applied >= revision);
            Ok(knows_its_mark || !is_reachable(&status, id))
        })?;
    }
    if client.status().map_err(client_failed)?.members.contains_key(&id) {
        nodes::set_member_state(&context(g, zone), id, MemberState::Faulty)?;
        client.change(&MemberChange::Remove { node: id })?;
        if zone.state().role(id) == Some(RosterRole::Full) {
            report_secrets(out, zone.state());
        }
    }
    out.warn(t!(
        "{node} is cut off from the zone, but not wiped yet. Leave it running: it wipes its state directory once the \
         owner has signed, with zoneward node confirm. Or run this command on {node} itself"
    ));
    show(out, zone, client.status().ok().as_ref());
    Ok(0)
}

/// Wipes the state directory of this node, which waits for the owner's signature. Its daemon sees the note, and does
/// the work.
fn wipe_here(out: Out, home: &StateDir) -> Result<i32, Failure> {
    wipe::begin(home)?;
    if !within(WIPE, || Ok(!is_being_wiped(home.dir())))? {
        return Err(pending().help("if its daemon has stopped, zoneward up finishes the wipe"));
    }
    let left = zoneward_sectors::fsx::list(home.dir()).unwrap_or_default();
    crate::commands::cluster::up::wiped(
        out,
        false,
        &left.into_iter().map(|name| home.dir().join(name)).collect::<Vec<_>>(),
    )
}

/// Gives their links back to the nodes whose wipe the owner has signed.
pub(super) fn call_back(client: &DaemonClient, state: &State) -> Result<(), Failure> {
    for node in state.nodes.values() {
        if node.wipe == Some(WipeState::Asked) && state.must_wipe(node.id) {
            client.change(&MemberChange::Add { node: node.id, public_key: node.public_key.clone() })?;
        }
    }
    Ok(())
}

/// Waits for the wipes that the owner has signed, and takes their nodes out. One that is off wipes its state directory
/// later.
pub(super) fn finish_all(out: Out, client: &DaemonClient, zone: &mut Zone, owner: &dyn Signer) -> Result<(), Failure> {
    let signed: Vec<Node> = zone.state().nodes.values().filter(|n| zone.state().must_wipe(n.id)).cloned().collect();
    for known in signed {
        let id = known.id;
        let node = &known.name;
        let is_done = answers(client, zone, id)? && wait_for_wipe(out, client, zone, &known)?;
        if !is_done {
            out.warn(t!(
                "{node} does not respond, and will wipe its state directory when it is back online. If it will not \
                 come back: zoneward node remove {}",
                typed(node)
            ));
            continue;
        }
        report_end(out, node, true, true);
        client.change(&MemberChange::Remove { node: id })?;
        if let Some(warning) = roster::remove(zone, id, roster::LastMomentsPolicy::Keep, Some(owner))? {
            out.warn(warning);
        }
    }
    Ok(())
}

fn is_wiped(zone: &mut Zone, id: NodeId) -> bool {
    zone.refresh();
    match zone.state().nodes.get(&id) {
        Some(node) => node.wipe == Some(WipeState::Done),
        None => true,
    }
}

/// Waits briefly for a node that was reconnected.
fn answers(client: &DaemonClient, zone: &mut Zone, id: NodeId) -> Result<bool, Failure> {
    let called_ms = zoneward_zone::util::clock::now_ms();
    within(ANSWER, || {
        if is_wiped(zone, id) {
            return Ok(true);
        }
        let status = client.status().map_err(client_failed)?;
        Ok(status.reports.get(&id).is_some_and(|report| report.at_ms >= called_ms))
    })
}

/// Returns `true` when the node reports the wipe, and `false` when it falls silent.
fn wait_for_wipe(out: Out, client: &DaemonClient, zone: &mut Zone, known: &Node) -> Result<bool, Failure> {
    let id = known.id;
    let node = &known.name;
    out.say(t!("{node} is wiping its state directory …"));
    if !within(WIPE, || Ok(is_wiped(zone, id) || !is_reachable(&client.status().map_err(client_failed)?, id)))? {
        return Err(pending()
            .help("the wipe continues automatically; run the same command again to wait for it and remove the node"));
    }
    Ok(is_wiped(zone, id))
}

fn pending() -> Failure {
    Failure::new(table::WIPE_PENDING, "the node has not yet reported that the wipe is complete")
}

/// Waits until a condition holds. `false` on a timeout, or if the user interrupts.
fn within(time: Duration, mut is_so: impl FnMut() -> Result<bool, Failure>) -> Result<bool, Failure> {
    let until = Instant::now() + time;
    let stop = zoneward_ops::process::interrupt::stop();
    while !is_so()? {
        if stop.load(std::sync::atomic::Ordering::Relaxed) || Instant::now() > until {
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(LOOK_MS));
    }
    Ok(true)
}
