//! `node remove` and `replace`: how a node leaves the zone without taking the quorum or unfinished work with it.
//!
//! First come the reasons to refuse: sources that only this node reads, too few voters left, no majority. A node that
//! is heard is then drained, loses its vote and its links, and is taken off the roster. If the drain fails, a member
//! gets its standing back.
//!
//! A stolen device must be removable at once, so the owner's signature may follow later. The backups of a removed
//! node's sources stay.

use std::borrow::Borrow;
use std::time::{Duration, Instant};

use hyper::Method;
use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_consensus::command::Command;
use zoneward_consensus::heads::is_majority;
use zoneward_consensus::mandate::behind;
use zoneward_consensus::mirrors;
use zoneward_consensus::model::{Source, Standing, State};
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::nodes::roster::LastMomentsPolicy;
use zoneward_ops::nodes::votes::{ZoneVotes, is_heard};
use zoneward_ops::nodes::{self, roster};
use zoneward_ops::sources::hand_over;
use zoneward_ops::troubles;
use zoneward_ops::units::show_path;
use zoneward_restore::recover::not_back::{lost_devices, note_heir, note_loss};
use zoneward_sectors::ids::NodeId;
use zoneward_sources::ReadingDevice;
use zoneward_zone::Zone;
use zoneward_zone::clock::now_ms;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::paths::is_within;

use super::confirm::{complete, owner_if_there};
use super::{LOOK_MS, client_failed, need_daemon, show};
use crate::cli::GlobalArgs;
use crate::commands::keys::UnlockedKeys;
use crate::commands::majority::adopt_before_removal;
use crate::commands::store::free_device;
use crate::commands::{context, node_by_name, open, operate, serving};
use crate::daemon::client::DaemonClient;
use crate::daemon::local::MandatesWanted;
use crate::output::Out;

/// How long a leaving node may take to finish its work.
const DRAIN: Duration = Duration::from_secs(3600);
/// How often a node is asked before its vote is not counted on. The daemon waits a second each time.
const ASK_TRIES: u32 = 3;

pub(super) fn change(client: &DaemonClient, change: &MemberChange) -> Result<(), Failure> {
    client.send(Method::POST, "/local/members", change).map_err(client_failed)?;
    Ok(())
}

/// Counts only nodes that answer now. One that went off a moment ago is still heard, but decides nothing.
pub(super) fn ask_votes(state: &State, client: &DaemonClient) -> Result<ZoneVotes, Failure> {
    let asked_ms = now_ms();
    let mut tries = 1..ASK_TRIES;
    loop {
        let mut status = client.status().map_err(client_failed)?;
        let is_late = status.reports.iter().any(|(id, r)| r.at_ms < asked_ms && is_heard(&status, *id));
        if !is_late || tries.next().is_none() {
            status.reports.retain(|_, r| r.at_ms >= asked_ms);
            return Ok(ZoneVotes::of(state, &status));
        }
    }
}

/// Prepares steps that the owner does not sign. The nodes that are heard give a mandate to the voters after them, so
/// that `recover` can tell those from a thief. The steps may follow without that.
pub(super) fn mandate(votes: &ZoneVotes, out: Out, client: &DaemonClient, zone: &mut Zone, steps: &[MemberChange]) {
    let voters = votes.after(steps);
    if zone.state().roster().is_none() || voters == votes.voters {
        return;
    }
    let wanted = MandatesWanted { of: votes.heard.iter().copied().collect(), voters };
    if let Err(e) = client.send(Method::POST, "/local/mandates", &wanted) {
        out.warn(client_failed(e).what);
    }
    zone.refresh();
    if !is_majority(&votes.voters, &behind(zone.state(), zone.state().mandates(), wanted.voters)) {
        out.warn(
            "too few devices confirmed the new voters, so a recovery will stop and ask until the owner has signed",
        );
    }
}

/// Sends the changes to the daemon, in order.
pub(super) fn walk(client: &DaemonClient, steps: &[MemberChange]) -> Result<(), Failure> {
    for step in steps {
        change(client, step)?;
    }
    Ok(())
}

pub(super) fn stuck(node: &str) -> Failure {
    Failure::new(table::TOO_FEW_VOTERS, format!("without {node}, too few of the devices that vote are heard"))
        .why("the remaining devices would have no majority; nothing was changed")
        .help(
            "start the other devices first (zoneward node ls), or remove those that will not come back. If more \
             than half of the votes are lost for good: zoneward zone recover-quorum",
        )
}

/// Removes a node. A running node finishes its work first.
pub(super) fn remove(
    g: &GlobalArgs,
    out: Out,
    node: &str,
    yes: bool,
    moments: LastMomentsPolicy,
) -> Result<i32, Failure> {
    let zone = take_out(g, out, node, yes, moments, |zone| match owner_if_there(g, out, zone) {
        // A stolen device has to be stopped, whatever is wrong with the passphrase.
        Err(f) if !f.is(table::PROMPT_INTERRUPTED) => {
            out.warn(&f.what);
            Ok(None)
        }
        owner => owner,
    })?;
    Ok(show_rest(g, &zone))
}

/// Cuts a node off. `owner` is asked for the keys that confirm it, once nothing else is in the way.
pub(super) fn take_out<U: Borrow<UnlockedKeys>>(
    g: &GlobalArgs,
    out: Out,
    node: &str,
    yes: bool,
    moments: LastMomentsPolicy,
    owner: impl FnOnce(&Zone) -> Result<Option<U>, Failure>,
) -> Result<Zone, Failure> {
    let client = need_daemon(g)?;
    // If the zone cannot decide now, the checks below say better why.
    let is_searched = adopt_before_removal(out, &client).is_ok();
    let mut zone = open(g)?;
    let id = node_by_name(zone.state(), node)?;
    not_this(&zone, id)?;
    let only_its_sources: Vec<String> = zone
        .state()
        .sources
        .values()
        .filter(|s| s.nodes == [id])
        .map(|s| show_path(&zone.state().full_name(s)))
        .collect();
    if !only_its_sources.is_empty() && !yes {
        return Err(Failure::new(table::NODE_IS_ONLY_READER, format!("only {node} can read some sources"))
            .why(only_its_sources.join(", "))
            .help(
                "give them another device (zoneward source set PATH --node NAME), or add --yes: their backups stay",
            ));
    }
    let status = client.status().map_err(client_failed)?;
    let is_member = status.members.contains_key(&id);
    let votes = ask_votes(zone.state(), &client)?;
    let way = votes.way_out(id, MemberChange::Remove { node: id }).ok_or_else(|| stuck(node))?;
    client.need_majority().map_err(client_failed)?;
    if !is_searched {
        adopt_before_removal(out, &client)?;
        zone.refresh();
    }
    // The removal looks again. This spares a refusal after its vote has gone.
    roster::measure_journals(&mut zone, id, moments)?;
    let owner = owner(&zone)?;
    note_loss(ReadingDevice::of(&zone), id, is_heard(&status, id))?;
    free_device(g, &mut zone, id, yes)?;
    let before = zone.state().nodes.get(&id).map(|n| n.standing).unwrap_or_default();
    let leave = |zone: &mut Zone| {
        if owner.is_none() {
            mandate(&votes, out, &client, zone, &way);
        }
        walk(&client, &way)
    };
    let may_hold_work = matches!(before, Standing::Member | Standing::Draining | Standing::Standby);
    if is_heard(&status, id) && may_hold_work {
        let is_drained_by_us = before == Standing::Member;
        let drained = drain(g, &mut zone, out, id).and_then(|()| leave(&mut zone));
        if let Err(failed) = drained {
            return Err(if is_drained_by_us { taken_back(g, &mut zone, id, node, before, failed) } else { failed });
        }
    } else if is_member {
        // After an interrupted removal, the node may be in the state but no longer a member.
        leave(&mut zone)?;
    }
    let owner = owner.as_ref().map(|unlocked| unlocked.borrow().keys.signing_key());
    if let Some(warning) = roster::remove(&mut zone, id, moments, owner.map(|key| key as _))? {
        out.warn(warning);
    }
    out.say(format!("{node} does not belong to the zone any more: nobody listens to it"));
    match owner {
        Some(owner) => complete(out, &mut zone, owner, Some(&client), &votes.after(&way))?,
        None if !super::confirm::cut_off(zone.state()).is_empty() => {
            out.warn("the owner has to confirm this: zoneward node confirm")
        }
        None => {}
    }
    if before != Standing::Witness {
        tell_secrets(out, zone.state());
    }
    Ok(zone)
}

/// Shows the devices that are left.
pub(super) fn show_rest(g: &GlobalArgs, zone: &Zone) -> i32 {
    show(g.out(), zone, serving(g).and_then(|client| client.status().ok()).as_ref());
    0
}

pub(super) fn tell_secrets(out: Out, state: &State) {
    out.say("the zone makes a new secret now, which that device never had");
    let known: Vec<&str> = state.targets.values().filter(|t| t.credentials.is_some()).map(|t| &*t.name).collect();
    if !known.is_empty() {
        out.say(format!(
            "it knew the credentials of {}: if somebody else has the device, change them on the target and",
            known.join(", ")
        ));
        out.say("tell the zone: zoneward target credentials NAME --credentials-file FILE");
    }
    if state.bucket_store().is_some_and(|store| !store.buckets.is_empty()) {
        out.say(
            "it knew the keys of the store's buckets: zoneward store bucket key NAME --renew --credentials-file FILE",
        );
    }
}

pub(super) fn not_this(zone: &Zone, id: NodeId) -> Result<(), Failure> {
    if id == zone.node() {
        return Err(Failure::new(table::NODE_IS_THIS_ONE, "this is the device that you are on")
            .help("run the command on another device"));
    }
    Ok(())
}

/// Restores the node's standing after a failed removal. If that fails too, the help names the command for it.
fn taken_back(g: &GlobalArgs, zone: &mut Zone, id: NodeId, node: &str, before: Standing, failed: Failure) -> Failure {
    let back = nodes::set_standing(&context(g, zone), id, before);
    match back {
        Ok(()) => failed.help(format!("{node} stays in the zone, as it was; try again")),
        Err(_) => failed.help(format!(
            "{node} stays in the zone and takes no new work: zoneward node drain {} --undo",
            typed(node)
        )),
    }
}

fn drain(g: &GlobalArgs, zone: &mut Zone, out: Out, id: NodeId) -> Result<(), Failure> {
    let standing = zone.state().nodes.get(&id).map(|n| n.standing);
    if !matches!(standing, Some(Standing::Draining | Standing::Standby)) {
        nodes::set_standing(&context(g, zone), id, Standing::Draining)?;
    }
    ended(zone, out, |s| s.leases.values().any(|l| l.node == id))
}

/// Waits until a node holds no work.
pub(super) fn ended(zone: &mut Zone, out: Out, holds: impl Fn(&State) -> bool) -> Result<(), Failure> {
    zoneward_backup::work::foreground::end_stale_leases(zone)?;
    let until = Instant::now() + DRAIN;
    let stop = zoneward_ops::interrupt::stop();
    let mut said = false;
    while holds(zone.state()) {
        if !said {
            out.say("waiting for the device to finish its work …");
            said = true;
        }
        if Instant::now() > until || stop.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(Failure::new(table::NODE_HOLDS_WORK, "the device still holds work")
                .help("wait for it, or mark it as broken: zoneward node mark-faulty NAME"));
        }
        std::thread::sleep(Duration::from_millis(LOOK_MS));
        zone.refresh();
    }
    Ok(())
}

/// Gives an old node's sources to a new one. The old node is removed, or stays on standby. The command can be run again
/// after any interruption.
pub(super) fn replace(g: &GlobalArgs, out: Out, old: &str, new: &str, keep: bool) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let new_id = node_by_name(zone.state(), new)?;
    let old_id = match former_device(zone.state(), old, new_id) {
        Some(id) => id,
        None => node_by_name(zone.state(), old)?,
    };
    if old_id == new_id {
        return Err(Failure::new(table::NO_SUCH_NODE.with_exit(exit::USAGE), "a device cannot replace itself"));
    }
    let standing = |id| zone.state().nodes.get(&id).map(|n| n.standing);
    if standing(new_id) != Some(Standing::Member) {
        return Err(Failure::new(table::SUCCESSOR_TAKES_NO_WORK, format!("{new} takes no work"))
            .help(format!("let it take work: zoneward node drain {} --undo", typed(new))));
    }
    if keep {
        nodes::refuse_witness(zone.state(), old_id)?;
    }
    note_loss(ReadingDevice::of(&zone), old_id, true)?;
    if !keep {
        free_device(g, &mut zone, old_id, false)?;
    }
    move_sources(g, &mut zone, out, old_id, new_id)?;
    if !zone.state().nodes.contains_key(&old_id) {
        return Ok(show_rest(g, &zone));
    }
    if keep {
        nodes::set_standing(&context(g, &mut zone), old_id, Standing::Standby)?;
        let word = typed(old);
        out.say(format!(
            "{old} is on standby: it takes no work and keeps its data. To undo that: zoneward node standby {word} \
             --undo. To wipe it: zoneward node wipe {word}"
        ));
        let status = need_daemon(g)?.status().map_err(client_failed)?;
        show(out, &zone, Some(&status));
        return Ok(0);
    }
    nodes::set_standing(&context(g, &mut zone), old_id, Standing::Faulty)?;
    drop(zone);
    remove(g, out, old, true, LastMomentsPolicy::Keep)
}

/// A device that has left the zone and still has sources. Its successor may have its name.
fn former_device(state: &State, text: &str, successor: NodeId) -> Option<NodeId> {
    let called = state.device_called(text)?;
    if called != successor {
        return if state.nodes.contains_key(&called) { None } else { Some(called) };
    }
    let has_sources = |id: &NodeId| *id != successor && state.sources.values().any(|s| s.nodes.contains(id));
    let mut all = state.devices().into_iter().filter(|id| has_sources(id) && state.device_name(*id) == Some(text));
    let first = all.next()?;
    if all.next().is_none() { Some(first) } else { None }
}

/// The device of this name that has left the zone, and the name that it had.
pub(super) fn lost_device(zone: &Zone, name: &str) -> Result<(NodeId, String), Failure> {
    let state = zone.state();
    let mut lost = lost_devices(state, &DeviceRecords::read(zone.home.dir())).into_iter();
    if let Some((id, label)) = lost.find(|(_, label)| label == name) {
        return Ok((id, state.device_name(id).map_or(label, str::to_owned)));
    }
    let failure = Failure::new(table::NO_SUCH_NODE, format!("no lost device is called {name:?}"));
    if state.nodes.values().any(|n| n.name == name) {
        let name = typed(name);
        return Err(failure
            .help(format!("it is still in the zone. Invite without --as, then: zoneward node replace {name} NEW")));
    }
    Err(failure
        .help("zoneward status lists the devices that are not back yet. For a further one: zoneward node invite"))
}

/// Gives a device's sources to another one. Where that has a source of its own, the old one's stay under its name.
pub(super) fn move_sources(g: &GlobalArgs, zone: &mut Zone, out: Out, old: NodeId, new: NodeId) -> Result<(), Failure> {
    let sources: Vec<Source> = zone.state().sources.values().filter(|s| s.nodes.contains(&old)).cloned().collect();
    let own: Vec<Source> = zone.state().sources.values().filter(|s| s.is_on(new)).cloned().collect();
    let label = zone.state().label(new);
    note_loss(ReadingDevice::of(zone), old, true)?;
    let names = DeviceRecords::read(zone.home.dir()).loss(old).map(|loss| loss.names.clone()).unwrap_or_default();
    for (name, path) in names {
        if let Some(mapping) = zone.state().policy.names.get(&name)
            && mapping.at(new).is_none()
        {
            let path = operate(g, zone, |cx| zoneward_ops::dfs::map(cx, &name, Some(new), path.as_ref()))?;
            out.say(format!("dfs://{name} lies at {path} on {label} too"));
        }
    }
    for source in &sources {
        if source.is_live_on(old) && source.mirrors.folders.keys().any(|id| *id != old) {
            out.say(format!("{} does not move, because it has a mirror that can take over", show_path(&source.path)));
            continue;
        }
        // Nested sources move together, or stay together.
        let mut around = sources.iter().filter(|s| is_within(&source.path, &s.path));
        if let Some(other) = around.find_map(|s| own.iter().find(|other| s.clashes(other))) {
            let name = show_path(&zone.state().full_name(source));
            let other = show_path(&other.path);
            out.warn(format!(
                "{name} does not move, because {label} has {other} itself. Its backups stay. If nobody needs new \
                 ones: zoneward source remove {}",
                zoneward_ops::words::next::path(&zone.state().full_name(source))
            ));
            continue;
        }
        if source.mirrors.folders.contains_key(&old) {
            zone.propose(Command::Mirror { source: source.id, change: mirrors::MirrorChange::Remove { node: old } })?;
        }
        let before = source;
        let source = operate(g, zone, |cx| hand_over(cx, source.id, old, new))?;
        out.say(format!("{} is read by {label} from now on", show_path(&source.path)));
        crate::commands::source::tell_readers(zone, out, &source, Some(before));
    }
    note_heir(zone.home.dir(), old, new)?;
    if troubles::not_back_rows(zone).iter().any(|row| row.device == Some(new)) {
        out.say_elsewhere(format!("next, on {label}, unless it has joined with --restore: zoneward recover --rest"));
    }
    Ok(())
}
