//! `node confirm`, and the owner's signature for nodes that join and leave.
//!
//! A stolen node can change the zone's state. So the roster, which says who belongs to the zone and who is to be wiped,
//! is signed with the owner's key. A signature covers the whole list, so the pending removals and wipes are shown
//! before the passphrase is asked for.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::membership::roster::RosterRole;
use zoneward_model::records::State;
use zoneward_model::records::heads::needs_word;
use zoneward_ops::access::keys::UnlockedKeys;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::i18n::local;
use zoneward_ops::nodes::roster;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;

use super::compare::is_watched;
use super::{client_failed, need_daemon, wipe};
use crate::cli::GlobalArgs;
use crate::columns::left;
use crate::commands::access::keys;
use crate::commands::daemon::serving;
use crate::commands::driver;
use crate::commands::open;
use crate::daemon::client::DaemonClient;
use crate::output::Out;
use crate::passphrase;

/// Shows the zone's nodes, and signs that list.
pub(super) fn confirm(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let mut voters = BTreeSet::from([zone.node()]);
    let client = if zone.state().nodes.len() > 1 { Some(need_daemon(g)?) } else { None };
    if let Some(client) = &client {
        voters = client.status().map_err(client_failed)?.voters.into_iter().collect();
    }
    zone.refresh();
    let shown = zone.state().clone();
    let devices = show(out, &zone, &voters);
    let owner = keys::unlock(g, &zone)?;
    roster::sign(&mut zone, &shown, owner.keys.signing_key())?;
    complete(g, &mut zone, owner.keys.signing_key(), client.as_ref(), &voters)?;
    if let Some(client) = &client {
        wipe::finish_all(out, client, &mut zone, owner.keys.signing_key())?;
    }
    let serial = zone.state().roster().map(|roster| roster.serial);
    out.json(&serde_json::json!({
        "schema": "zoneward.roster/1", "serial": serial, "nodes": devices, "removed": cut_off(&shown),
    }));
    out.say("signed the node list: no node can join, change its role or be wiped without the owner's approval");
    Ok(0)
}

pub(super) fn cut_off(state: &State) -> &[String] {
    state.zone.as_ref().map_or(&[], |zone| &zone.cut_off)
}

/// Prints the list that is to be signed, and returns it as JSON.
fn show(out: Out, zone: &Zone, voters: &BTreeSet<NodeId>) -> Vec<serde_json::Value> {
    let state = zone.state();
    let mut all = Vec::new();
    for n in state.nodes.values() {
        let role = if n.id == zone.node() { RosterRole::Full } else { state.role_by_record(n) };
        let votes = voters.contains(&n.id);
        let word = match role {
            RosterRole::Full => "member",
            RosterRole::Witness => "witness",
            RosterRole::Wipe => "to be wiped",
        };
        let vote = left(&local(if votes { "voter" } else { "learner" }), 8);
        out.say(t!("{} {} {vote} {:.8}", left(&n.name, 14), left(&local(word), 12), n.id.to_string()));
        all.push(serde_json::json!({"id": n.id, "name": n.name, "role": role, "votes": votes}));
    }
    report_cut_off(out, zone);
    all
}

/// Says which removals and wipes the next signature confirms besides its own change. It comes before the passphrase.
pub(crate) fn report_cut_off(out: Out, zone: &Zone) {
    let state = zone.state();
    if !cut_off(state).is_empty() {
        out.say(t!("this also confirms the removal of {}", Text::join(cut_off(state).iter(), ", ")));
    }
    let waiting = state.nodes.values().filter(|n| n.id != zone.node() && state.awaits_signature(n.id));
    let names: Vec<&str> = waiting.map(|n| &*n.name).collect();
    if !names.is_empty() {
        out.warn(t!("this signature also allows these nodes to be wiped: {}", Text::join(names.iter(), ", ")));
    }
}

/// Gives a roster signature its full effect. It names a first voter anew, if those who signed the heads so far cannot
/// hand over to these voters. And it reconnects the nodes that are to be wiped.
pub(super) fn complete(
    g: &GlobalArgs,
    zone: &mut Zone,
    owner: &dyn Signer,
    client: Option<&DaemonClient>,
    voters: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    if let Some(node) = needs_word(zone.state(), voters, zone.node()) {
        zone.vouch_anew(owner, node)?;
        if voters.len() == 1 {
            g.out().say(t!("{} is the only voting node, and signs the zone's state alone", zone.state().label(node)));
        }
        publish(g, zone);
    }
    if let Some(client) = client {
        wipe::call_back(client, zone.state())?;
    }
    Ok(())
}

/// Writes the owner's new signature to the targets, unless a daemon does. `recover` knows nothing of it before.
pub(crate) fn publish(g: &GlobalArgs, zone: &mut Zone) {
    for name in driver::of(g, zone).publish(zone) {
        g.out().warn(t!("this change reaches target {name} only with the next backup to it: zoneward backup"));
    }
}

/// [`complete`] with the current voters, for a command that signed the roster as a side effect. Its own change counts
/// even if this fails.
pub(crate) fn signed(g: &GlobalArgs, out: Out, zone: &mut Zone, owner: &dyn Signer) {
    if zone.state().roster().is_none() {
        return;
    }
    let client = serving(g);
    // Without a daemon, only the node with the only vote can have changed the zone.
    let voters = match &client {
        Some(client) => client.status().map(|status| status.voters.into_iter().collect()).map_err(client_failed),
        None => Ok(BTreeSet::from([zone.node()])),
    };
    if let Err(failure) = voters.and_then(|voters| complete(g, zone, owner, client.as_ref(), &voters)) {
        out.warn(&failure.what);
        out.warn("the owner has to confirm this: zoneward node confirm");
    }
}

/// Admits a node with the owner's signature. A zone of one node gets its roster now, because the owner knows both
/// nodes. Without a roster the daemon admits the node.
pub(super) fn admit(zone: &mut Zone, owner: &dyn Signer, command: Command) -> Result<(), Failure> {
    zone.refresh();
    let gets_first_roster = zone.state().nodes.len() == 1;
    if zone.state().roster().is_some() || gets_first_roster {
        zone.propose_signed(owner, Some(command))?;
    }
    Ok(())
}

/// The owner's keys for a change that works without them too. Only a person who watches is asked, and may skip it.
pub(super) fn owner_if_there(g: &GlobalArgs, out: Out, zone: &Zone) -> Result<Option<UnlockedKeys>, Failure> {
    let is_given = passphrase::is_given(g.passphrase_file.as_deref(), keys::VARIABLE);
    let can_get_passphrase = is_given || is_watched(out);
    if zone.state().roster().is_none() || !can_get_passphrase {
        return Ok(None);
    }
    report_cut_off(out, zone);
    if !is_given {
        out.say("this change needs the owner's signature. To continue without signing, press Enter");
    }
    match keys::unlock(g, zone) {
        Err(f) if f.is(table::PASSPHRASE_EMPTY) => Ok(None),
        unlocked => unlocked.map(Some),
    }
}
