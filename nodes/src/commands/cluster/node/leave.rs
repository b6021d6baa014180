//! `node remove` and `replace`.
//!
//! First come the reasons to refuse: sources that only this node reads, too few voters left, no quorum. A reachable
//! node is then drained, loses its vote and its links, and is taken off the roster. If the drain fails, a member gets
//! its former state back.
//!
//! A stolen node must be removable at once, so the owner's signature may follow later. The backups of a removed node's
//! sources stay.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use hyper::Method;
use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{MemberState, Source, State};
use zoneward_model::sources::mirrors;
use zoneward_ops::access::keys::UnlockedKeys;
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::health::issues;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::nodes::leaving::{self, Departure, Membership, ask_votes, former_device, not_this, stuck};
use zoneward_ops::nodes::quorum::is_reachable;
use zoneward_ops::nodes::roster::LastMomentsPolicy;
use zoneward_ops::nodes::{self, roster};
use zoneward_ops::sources::hand_over;
use zoneward_ops::text::units::show_path;
use zoneward_restore::recover::pending_items::{note_incoming_successor, note_loss, note_successor};
use zoneward_sectors::ids::NodeId;
use zoneward_sources::ReadingDevice;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::paths::is_within;

use super::confirm::{complete, owner_if_there};
use super::{client_failed, need_daemon, show};
use crate::cli::GlobalArgs;
use crate::commands::cluster::majority::adopt_before_removal;
use crate::commands::daemon;
use crate::commands::storage::store::free_device;
use crate::commands::{context, node_by_name, open, operate};
use crate::daemon::client::DaemonClient;
use crate::daemon::local::MandatesWanted;
use crate::output::Out;
impl Membership for DaemonClient {
    fn status(&self) -> Result<NodeStatus, Failure> {
        Self::status(self).map_err(client_failed)
    }

    fn change(&self, change: &MemberChange) -> Result<(), Failure> {
        self.send(Method::POST, "/local/members", change).map(drop).map_err(client_failed)
    }

    fn collect_mandates(&self, of: Vec<NodeId>, voters: BTreeSet<NodeId>) -> Result<(), Failure> {
        self.send(Method::POST, "/local/mandates", &MandatesWanted { of, voters }).map(drop).map_err(client_failed)
    }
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
        // A stolen node has to be stopped, whatever is wrong with the passphrase.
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
    // If the zone has no quorum now, the checks below explain it better.
    let is_searched = adopt_before_removal(g).is_ok();
    let mut zone = open(g)?;
    let id = node_by_name(zone.state(), node)?;
    not_this(&zone, id)?;
    if !yes {
        leaving::refuse_only_reader(zone.state(), id, node)?;
    }
    let status = client.status().map_err(client_failed)?;
    let votes = ask_votes(zone.state(), &client)?;
    let way = votes.way_out(id, MemberChange::Remove { node: id }).ok_or_else(|| stuck(node))?;
    client.need_majority().map_err(client_failed)?;
    if !is_searched {
        adopt_before_removal(g)?;
        zone.refresh();
    }
    // The removal checks again. This avoids a refusal after the node has lost its vote.
    roster::measure_journals(&mut zone, id, moments)?;
    let owner = owner(&zone)?;
    note_loss(ReadingDevice::of(&zone), id, is_reachable(&status, id))?;
    free_device(g, &mut zone, id, yes)?;
    let was_witness = zone.state().nodes.get(&id).is_some_and(|n| n.standing == MemberState::Witness);
    let departure = Departure { id, name: node, status: &status, votes: &votes, way: &way, is_signed: owner.is_some() };
    departure.carry_out(&out, &client, &mut zone)?;
    let owner = owner.as_ref().map(|unlocked| unlocked.borrow().keys.signing_key());
    if let Some(warning) = roster::remove(&mut zone, id, moments, owner.map(|key| key as _))? {
        out.warn(warning);
    }
    out.say(t!("{node} was removed from the zone: the other nodes now ignore it"));
    match owner {
        Some(owner) => complete(g, &mut zone, owner, Some(&client), &votes.after(&way))?,
        None if !super::confirm::cut_off(zone.state()).is_empty() => {
            out.warn("the owner has to confirm this: zoneward node confirm")
        }
        None => {}
    }
    if !was_witness {
        report_secrets(out, zone.state());
    }
    Ok(zone)
}

/// Shows the remaining nodes.
pub(super) fn show_rest(g: &GlobalArgs, zone: &Zone) -> i32 {
    show(g.out(), zone, daemon::status_if_answered(g).as_ref());
    0
}

pub(super) fn report_secrets(out: Out, state: &State) {
    out.say("the zone is now generating a new secret, which the removed node does not have");
    let known: Vec<&str> = state.targets.values().filter(|t| t.credentials.is_some()).map(|t| &*t.name).collect();
    if !known.is_empty() {
        out.say(t!(
            "that node had the credentials of {}: if somebody else has the computer, change them on the target and",
            Text::join(known.iter(), ", ")
        ));
        out.say("update them in the zone: zoneward target credentials NAME --credentials-file FILE");
    }
    if state.bucket_store().is_some_and(|store| !store.buckets.is_empty()) {
        out.say(
            "that node had the keys of the store's buckets. To renew them: zoneward store bucket key NAME --renew \
             --credentials-file FILE",
        );
    }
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
        return Err(Failure::new(table::NO_SUCH_NODE.with_exit(exit::USAGE), "a node cannot replace itself"));
    }
    let standing = |id| zone.state().nodes.get(&id).map(|n| n.standing);
    if standing(new_id) != Some(MemberState::Member) {
        return Err(Failure::new(table::SUCCESSOR_TAKES_NO_WORK, t!("{new} does not accept work"))
            .help(t!("to let it accept work: zoneward node drain {} --undo", typed(new))));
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
        nodes::set_member_state(&context(g, &mut zone), old_id, MemberState::Standby)?;
        let word = typed(old);
        out.say(t!(
            "{old} is on standby: it accepts no work and keeps its data. To undo that: zoneward node standby {word} \
             --undo. To wipe it: zoneward node wipe {word}"
        ));
        let status = need_daemon(g)?.status().map_err(client_failed)?;
        show(out, &zone, Some(&status));
        return Ok(0);
    }
    nodes::set_member_state(&context(g, &mut zone), old_id, MemberState::Faulty)?;
    drop(zone);
    remove(g, out, old, true, LastMomentsPolicy::Keep)
}

/// Gives a node's sources to another one. Where that has a source of its own, the old one's stay under its name.
pub(super) fn move_sources(g: &GlobalArgs, zone: &mut Zone, out: Out, old: NodeId, new: NodeId) -> Result<(), Failure> {
    let sources: Vec<Source> = zone.state().sources.values().filter(|s| s.nodes.contains(&old)).cloned().collect();
    let own: Vec<Source> = zone.state().sources.values().filter(|s| s.is_on(new)).cloned().collect();
    let label = zone.state().label(new);
    note_loss(ReadingDevice::of(zone), old, true)?;
    note_incoming_successor(zone.home.dir(), old, new)?;
    // The leader would otherwise begin a missed backup of each source as soon as it has moved.
    dropped("send the node records to the other nodes", daemon::post(g, "/local/records", &()));
    let names = DeviceRecords::read(zone.home.dir()).loss(old).map(|loss| loss.names.clone()).unwrap_or_default();
    for (name, path) in names {
        if let Some(mapping) = zone.state().policy.names.get(&name)
            && mapping.at(new).is_none()
        {
            let path = operate(g, zone, |cx| zoneward_ops::paths::dfs::map(cx, &name, Some(new), path.as_ref()))?;
            out.say(t!("dfs://{name} is now also mapped to {path} on {label}"));
        }
    }
    for source in &sources {
        if source.is_live_on(old) && source.mirrors.folders.keys().any(|id| *id != old) {
            out.say(t!("{} was not moved, because it has a mirror that can take over", show_path(&source.path)));
            continue;
        }
        // Nested sources move together, or stay together.
        let mut around = sources.iter().filter(|s| is_within(&source.path, &s.path));
        if let Some(other) = around.find_map(|s| own.iter().find(|other| s.clashes(other))) {
            let name = show_path(&zone.state().full_name(source));
            let other = show_path(&other.path);
            out.warn(t!(
                "{name} was not moved, because {label} already has {other}. Its checkpoints are kept. If you need no \
                 new ones: zoneward source remove {}",
                zoneward_ops::i18n::next_commands::path(&zone.state().full_name(source))
            ));
            continue;
        }
        if source.mirrors.folders.contains_key(&old) {
            zone.propose(Command::Mirror { source: source.id, change: mirrors::MirrorChange::Remove { node: old } })?;
        }
        let before = source;
        let source = operate(g, zone, |cx| hand_over(cx, source.id, old, new))?;
        out.say(t!("{label} backs up {} from now on", show_path(&source.path)));
        crate::commands::source::report_readers(zone, out, &source, Some(before));
    }
    note_successor(zone.home.dir(), old, new)?;
    if issues::not_back_rows(zone).iter().any(|row| row.device == Some(new)) {
        out.say(t!("next, on {label}, unless it has joined with --restore: zoneward recover --rest").elsewhere());
    }
    Ok(())
}
