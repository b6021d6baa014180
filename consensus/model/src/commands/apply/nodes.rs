//! Nodes join, fail, and leave. This module keeps their records, and the invites by which they join.
//!
//! A node that is broken, wiped or removed must not block others: its leases end, and the zone stops counting on its
//! staged bytes and on the targets that it could reach. A removed node still knows the zone's secret, unless it was a
//! witness, so the secret is marked for replacement. The last node cannot be removed, and a wipe needs another working
//! member.

use zoneward_base::ids::{Digest, NodeId, TargetId};

use super::{ApplyResult, Refusal, StateChange, StateRow, is_plain_text, leases, name_ok};
use crate::limits::{INVITE_MS_MAX, INVITES_MAX, NAME_LEN_MAX, NODES_MAX};
use crate::membership::roster::RosterRole;
use crate::records::heads::FirstVoterVoucher;
use crate::records::{Invite, MemberState, Node, State, WipeState};

pub fn add(change: &mut StateChange<'_>, id: NodeId, name: &str, public_key: &str, certificate: &str) -> ApplyResult {
    name_ok(name)?;
    if change.state.nodes.contains_key(&id) || change.state.nodes.values().any(|n| n.public_key == public_key) {
        return Err(Refusal::Exists("the node"));
    }
    if change.state.nodes.values().any(|n| n.name == name) {
        return Err(Refusal::Exists("a node with this name"));
    }
    if change.state.nodes.len() >= NODES_MAX {
        return Err(Refusal::Range("the number of nodes"));
    }
    let node = Node {
        id,
        name: name.to_owned(),
        public_key: public_key.to_owned(),
        certificate: certificate.to_owned(),
        joined_ms: change.now,
        incarnation: 0,
        standing: MemberState::Member,
        version: String::new(),
        // A new node takes over the trusted time from the others.
        credit_ms: change.state.credit_ms(),
        is_excused: false,
        wipe: None,
        domain: None,
    };
    change.state.nodes.insert(id, node);
    change.rows.insert(StateRow::Node(id));
    Ok(())
}

/// Refuses a witness, and a node that is not in the zone.
pub(super) fn check_keeps_data(state: &State, id: NodeId) -> ApplyResult {
    match state.nodes.get(&id) {
        Some(node) if node.standing != MemberState::Witness => Ok(()),
        _ => Err(Refusal::Member),
    }
}

pub fn set_domain(change: &mut StateChange<'_>, id: NodeId, domain: Option<&str>) -> ApplyResult {
    if let Some(domain) = domain {
        name_ok(domain)?;
    }
    change.state.nodes.get_mut(&id).ok_or(Refusal::Unknown("the node"))?.domain = domain.map(str::to_owned);
    change.rows.insert(StateRow::Node(id));
    Ok(())
}

/// Records a start of the sender, and ends the leases of its earlier starts.
pub fn start(change: &mut StateChange<'_>, incarnation: u64, version: &str) -> ApplyResult {
    if !is_plain_text(version, NAME_LEN_MAX) {
        return Err(Refusal::Range("the version"));
    }
    let id = change.node;
    let node = change.state.nodes.get_mut(&id).ok_or(Refusal::Unknown("the node"))?;
    if incarnation <= node.incarnation {
        return Err(Refusal::Differs("the node may be running on an old copy of its disk: its start counter"));
    }
    node.incarnation = incarnation;
    node.version = version.to_owned();
    change.rows.insert(StateRow::Node(id));
    leases::end_all(change, |l| l.node == id && l.incarnation < incarnation);
    Ok(())
}

pub fn set(change: &mut StateChange<'_>, id: NodeId, name: Option<&str>, standing: Option<MemberState>) -> ApplyResult {
    let known = change.state.nodes.get(&id).ok_or(Refusal::Unknown("the node"))?;
    // A node that is to be wiped can only be renamed, or marked as broken.
    if known.wipe.is_some() && !matches!(standing, None | Some(MemberState::Faulty)) {
        return Err(Refusal::State("the node, which is to be wiped,"));
    }
    if let Some(name) = name {
        name_ok(name)?;
        if change.state.nodes.values().any(|n| n.id != id && n.name == name) {
            return Err(Refusal::Exists("a node with this name"));
        }
    }
    if let Some(node) = change.state.nodes.get_mut(&id) {
        if let Some(name) = name {
            node.name = name.to_owned();
        }
        node.standing = standing.unwrap_or(node.standing);
        change.rows.insert(StateRow::Node(id));
    }
    if matches!(standing, Some(MemberState::Faulty | MemberState::Witness)) {
        leases::end_all(change, |lease| lease.node == id);
        forget(change, id);
        // The node is cut off with the secret, and nobody knows when the owner will sign.
        if change.state.awaits_signature(id) && change.state.role(id) == Some(RosterRole::Full) {
            super::secrets::renew(change);
        }
    }
    Ok(())
}

/// Cancels a wipe of the sender that only a member asked for. Runs when the owner signs on the sender.
pub fn spare_sender(change: &mut StateChange<'_>) {
    if change.state.awaits_signature(change.node)
        && let Some(node) = change.state.nodes.get_mut(&change.node)
    {
        node.wipe = None;
        change.rows.insert(StateRow::Node(change.node));
        crate::commands::apply::sources::journals::resume(change);
    }
}

/// Asks a node to delete all that it has of the zone.
pub fn wipe(change: &mut StateChange<'_>, id: NodeId) -> ApplyResult {
    let node = change.state.nodes.get(&id).ok_or(Refusal::Unknown("the node"))?;
    if node.wipe.is_some() {
        return Ok(());
    }
    let has_lease = change.state.leases.values().any(|lease| lease.node == id);
    let holds_work = has_lease || change.state.sectors.values().any(|sector| sector.staged.contains_key(&id));
    may_wipe(node.standing, holds_work)?;
    if !change.state.nodes.values().any(|n| n.id != id && n.standing == MemberState::Member) {
        return Err(Refusal::Range("the number of nodes"));
    }
    if let Some(node) = change.state.nodes.get_mut(&id) {
        node.wipe = Some(WipeState::Asked);
        change.rows.insert(StateRow::Node(id));
    }
    crate::commands::apply::sources::journals::end(change, id);
    Ok(())
}

/// Only a node that nobody waits for may be wiped. Unless it is broken, it must first end its work and hand over the
/// staged bytes of sectors that still lack copies.
fn may_wipe(standing: MemberState, holds_work: bool) -> ApplyResult {
    match standing {
        MemberState::Standby if holds_work => Err(Refusal::State("the node, which still has unfinished work,")),
        MemberState::Standby | MemberState::Faulty => Ok(()),
        MemberState::Member | MemberState::Draining | MemberState::Witness => {
            Err(Refusal::State("the node, which is not on standby,"))
        }
    }
}

pub fn wiped(change: &mut StateChange<'_>) -> ApplyResult {
    let id = change.node;
    match change.state.nodes.get_mut(&id) {
        Some(node) if node.wipe.is_some() => node.wipe = Some(WipeState::Done),
        _ => return Err(Refusal::State("the node, for which no wipe was requested,")),
    }
    change.rows.insert(StateRow::Node(id));
    leases::end_all(change, |lease| lease.node == id);
    forget(change, id);
    Ok(())
}

/// Records the targets that the sender can use. It cannot use those that it does not list.
pub fn reach(change: &mut StateChange<'_>, targets: &[TargetId]) -> ApplyResult {
    let id = change.node;
    if !change.state.nodes.contains_key(&id) {
        return Err(Refusal::Unknown("the node"));
    }
    for target in change.state.targets.values_mut() {
        let changed =
            if targets.contains(&target.id) { target.reached_by.insert(id) } else { target.reached_by.remove(&id) };
        if changed {
            change.rows.insert(StateRow::Target(target.id));
        }
    }
    Ok(())
}

/// Stops counting on the targets that a node could reach, and on the bytes that it has staged.
fn forget(change: &mut StateChange<'_>, id: NodeId) {
    for target in change.state.targets.values_mut().filter(|target| target.reached_by.contains(&id)) {
        target.reached_by.remove(&id);
        change.rows.insert(StateRow::Target(target.id));
    }
    for sector in change.state.sectors.select_mut(|sector| sector.staged.contains_key(&id)) {
        sector.staged.remove(&id);
        change.rows.insert(StateRow::Sector(sector.id));
    }
}

pub fn remove(change: &mut StateChange<'_>, id: NodeId) -> ApplyResult {
    if !change.state.nodes.contains_key(&id) {
        return Err(Refusal::Unknown("the node"));
    }
    if change.state.nodes.len() == 1 {
        return Err(Refusal::Range("the number of nodes"));
    }
    // The owner's signature for a wipe covers the removal after it.
    let is_unsigned = change.state.role(id).is_some_and(|role| role != RosterRole::Wipe);
    let gone = change.state.nodes.remove(&id).ok_or(Refusal::Unknown("the node"))?;
    change.rows.insert(StateRow::Node(id));
    crate::commands::apply::sources::path_clashes::keep_name(change, id, gone.name.clone());
    if is_unsigned && let Some(zone) = &mut change.state.zone {
        zone.cut_off.push(gone.name);
        change.rows.insert(StateRow::Zone);
    }
    if gone.standing != MemberState::Witness {
        super::secrets::renew(change);
    }
    leases::end_all(change, |lease| lease.node == id);
    forget(change, id);
    crate::commands::apply::sources::journals::end(change, id);
    super::policy::forget_node(change, id);
    crate::commands::apply::sources::mirrors::forget_node(change, id);
    super::bucket_store::forget_node(change, id);
    Ok(())
}

pub fn open_invite(
    change: &mut StateChange<'_>,
    token: Digest,
    expires_ms: u64,
    witness: bool,
    name: Option<&str>,
) -> ApplyResult {
    if change.state.invites.contains_key(&token) {
        return Err(Refusal::Exists("the invite"));
    }
    if expires_ms <= change.now || expires_ms - change.now > INVITE_MS_MAX {
        return Err(Refusal::Range("the invite's expiry time"));
    }
    if let Some(name) = name {
        name_ok(name)?;
        if change.state.nodes.values().any(|n| n.name == name) {
            return Err(Refusal::Exists("a node with this name"));
        }
    }
    let live = change.state.invites.values().filter(|i| i.expires_ms > change.now).count();
    if live >= INVITES_MAX {
        return Err(Refusal::Range("the number of invites"));
    }
    // Expired invites are removed when a new one is opened. Until then, a late joiner is told that its invite has
    // expired.
    let expired: Vec<Digest> =
        change.state.invites.values().filter(|i| i.expires_ms <= change.now).map(|i| i.token).collect();
    for old in expired {
        change.state.invites.remove(&old);
        change.rows.insert(StateRow::Invite(old));
    }
    let name = name.map(str::to_owned);
    let invite = Invite { token, expires_ms, witness, name, by: change.node, used_by: None };
    change.state.invites.insert(token, invite);
    change.rows.insert(StateRow::Invite(token));
    Ok(())
}

pub fn close_invite(change: &mut StateChange<'_>, token: Digest) -> ApplyResult {
    change.state.invites.remove(&token).ok_or(Refusal::Unknown("the invite"))?;
    change.rows.insert(StateRow::Invite(token));
    Ok(())
}

pub fn use_invite(
    change: &mut StateChange<'_>,
    token: Digest,
    node: NodeId,
    public_key: &str,
    certificate: &str,
) -> ApplyResult {
    let invite = change.state.invites.get(&token).ok_or(Refusal::Unknown("the invite"))?.clone();
    if let Some(used_by) = invite.used_by {
        // The joiner comes back if its connection broke.
        let has_same_key = change.state.nodes.get(&node).is_some_and(|known| known.public_key == public_key);
        if used_by == node && has_same_key {
            return Ok(());
        }
        return Err(Refusal::State("the invite, which was already used,"));
    }
    if invite.expires_ms <= change.now {
        return Err(Refusal::Range("the invite has expired: the current time"));
    }
    let free_name = (2..).map(|i| format!("node-{i}")).find(|n| change.state.nodes.values().all(|x| x.name != *n));
    let name = invite.name.or(free_name).unwrap_or_else(|| node.to_string());
    add(change, node, &name, public_key, certificate)?;
    if invite.witness
        && let Some(record) = change.state.nodes.get_mut(&node)
    {
        record.standing = MemberState::Witness;
    }
    if let Some(record) = change.state.invites.get_mut(&token) {
        record.used_by = Some(node);
        change.rows.insert(StateRow::Invite(token));
    }
    Ok(())
}

/// The owner continues with one node. The others count as broken: their work is free, and they can be replaced or
/// removed.
pub fn recover_quorum(change: &mut StateChange<'_>, generation: u32, signature: &str) -> ApplyResult {
    let me = change.node;
    let sender = change.state.nodes.get(&me).ok_or(Refusal::Unknown("the node"))?;
    if sender.standing == MemberState::Witness {
        return Err(Refusal::State("a witness, which has no data,"));
    }
    if let Some(role) = change.state.role(me)
        && role != RosterRole::Full
    {
        return Err(Refusal::Member);
    }
    crate::records::heads::vouch_anew(
        change,
        &FirstVoterVoucher { generation, node: me, signature: signature.to_owned() },
    )?;
    spare_sender(change);
    leases::end_all(change, |_| true);
    let others: Vec<NodeId> = change.state.nodes.keys().copied().filter(|id| *id != me).collect();
    for id in others {
        if let Some(node) = change.state.nodes.get_mut(&id) {
            node.standing = MemberState::Faulty;
            change.rows.insert(StateRow::Node(id));
        }
        forget(change, id);
    }
    if let Some(node) = change.state.nodes.get_mut(&me) {
        node.standing = MemberState::Member;
        change.rows.insert(StateRow::Node(me));
    }
    // Somebody else may have the code of an earlier invite by now.
    let invites: Vec<Digest> = change.state.invites.keys().copied().collect();
    for token in invites {
        change.state.invites.remove(&token);
        change.rows.insert(StateRow::Invite(token));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::samples as s;

    fn try_at(state: &mut State, now: u64, command: Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, now, s::node(), &command).0
    }

    fn join(node: u8, key: &str) -> Command {
        let (node, public_key) = (NodeId([node; 16]), key.to_owned());
        Command::UseInvite { token: Digest([1; 32]), node, public_key, certificate: "Y2Vy".into() }
    }

    #[test]
    fn an_invite_admits_one_node_before_it_expires() {
        let mut state = s::state_after(&s::begin());
        let open = |expires_ms, name: Option<&str>| Command::OpenInvite {
            token: Digest([1; 32]),
            expires_ms,
            witness: false,
            name: name.map(str::to_owned),
        };
        assert!(matches!(try_at(&mut state, 5_000, join(7, "a")), CommandOutcome::Refused(Refusal::Unknown(_))));
        assert!(matches!(try_at(&mut state, 5_000, open(5_000, None)), CommandOutcome::Refused(Refusal::Range(_))));
        let far = 5_001 + INVITE_MS_MAX;
        assert!(matches!(try_at(&mut state, 5_000, open(far, None)), CommandOutcome::Refused(Refusal::Range(_))));
        assert!(matches!(
            try_at(&mut state, 5_000, open(9_000, Some("node"))),
            CommandOutcome::Refused(Refusal::Exists(_))
        ));
        assert_eq!(try_at(&mut state, 5_000, open(9_000, Some("nas"))), CommandOutcome::Done);
        let mut late = state.clone();
        assert!(matches!(try_at(&mut late, 9_000, join(7, "a")), CommandOutcome::Refused(Refusal::Range(_))));
        assert_eq!(try_at(&mut state, 6_000, join(7, "a")), CommandOutcome::Done);
        assert_eq!(state.nodes[&NodeId([7; 16])].name, "nas");
        assert_eq!(
            try_at(&mut state, 6_000, join(7, "a")),
            CommandOutcome::Done,
            "it comes back after a broken connection"
        );
        assert!(matches!(try_at(&mut state, 6_000, join(7, "b")), CommandOutcome::Refused(Refusal::State(_))));
        assert!(matches!(try_at(&mut state, 6_000, join(8, "b")), CommandOutcome::Refused(Refusal::State(_))));
        // Setting the clock back does not make an expired invite valid again.
        assert_eq!(
            try_at(&mut late, 6_000, join(7, "a")),
            CommandOutcome::Refused(Refusal::Range("the invite has expired: the current time"))
        );
    }

    #[test]
    fn only_a_standby_node_without_staged_bytes_can_be_wiped_and_that_is_final() {
        let mut state = s::state_after(&s::begin());
        let me = s::node();
        let stand = |node, standing| Command::SetNode { node, name: None, standing: Some(standing) };
        let wipe = |node| Command::WipeNode { node };
        assert!(matches!(try_at(&mut state, 1, wipe(me)), CommandOutcome::Refused(Refusal::State(_))), "it is at work");
        assert_eq!(try_at(&mut state, 1, stand(me, MemberState::Standby)), CommandOutcome::Done);
        assert!(
            matches!(try_at(&mut state, 1, wipe(me)), CommandOutcome::Refused(Refusal::Range(_))),
            "nobody else works"
        );
        let open = Command::OpenInvite { token: Digest([1; 32]), expires_ms: 9_000, witness: false, name: None };
        s::all_done(&mut state, &[open]);
        assert_eq!(try_at(&mut state, 1, join(7, "a")), CommandOutcome::Done);
        assert!(
            matches!(try_at(&mut state, 1, Command::Wiped {}), CommandOutcome::Refused(Refusal::State(_))),
            "nobody asked"
        );
        let sector = state.sectors.keys().next().copied();
        if let Some(s) = sector.and_then(|id| state.sectors.get_mut(&id)) {
            s.staged.insert(me, Default::default());
            let mut held = state.clone();
            assert!(
                matches!(try_at(&mut held, 1, wipe(me)), CommandOutcome::Refused(Refusal::State(_))),
                "it holds bytes"
            );
            assert_eq!(try_at(&mut held, 1, stand(me, MemberState::Faulty)), CommandOutcome::Done);
            assert_eq!(try_at(&mut held, 1, wipe(me)), CommandOutcome::Done, "a broken one is not waited for");
            state.sectors.values_mut().for_each(|s| s.staged.clear());
        }
        assert_eq!(try_at(&mut state, 1, wipe(me)), CommandOutcome::Done);
        assert_eq!(try_at(&mut state, 1, wipe(me)), CommandOutcome::Done, "said again");
        for back in [MemberState::Member, MemberState::Draining, MemberState::Standby] {
            assert!(
                matches!(try_at(&mut state, 1, stand(me, back)), CommandOutcome::Refused(Refusal::State(_))),
                "{back:?}"
            );
        }
        let done = |state: &State, command| crate::commands::idempotency::took_effect(state, me, &command);
        assert!(done(&state, wipe(me)) && !done(&state, Command::Wiped {}));
        assert_eq!(try_at(&mut state, 1, Command::Wiped {}), CommandOutcome::Done);
        assert!(done(&state, Command::Wiped {}));
        assert_eq!(state.nodes[&me].wipe, Some(WipeState::Done));
        let text = serde_json::to_string(&state.nodes[&me]).unwrap();
        assert!(text.contains(r#""wipe":"done""#), "{text}");
    }

    #[test]
    fn only_a_broken_node_or_an_idle_standby_may_be_wiped() {
        for (standing, while_idle, with_work) in [
            (MemberState::Member, false, false),
            (MemberState::Draining, false, false),
            (MemberState::Witness, false, false),
            (MemberState::Standby, true, false),
            (MemberState::Faulty, true, true),
        ] {
            assert_eq!(may_wipe(standing, false).is_ok(), while_idle, "{standing:?}");
            assert_eq!(may_wipe(standing, true).is_ok(), with_work, "{standing:?}");
        }
    }

    #[test]
    fn an_old_start_and_removing_the_last_node_are_refused() {
        let mut state = s::state_after(&s::begin());
        let start = |incarnation| Command::StartNode { incarnation, version: "1".into() };
        assert_eq!(try_at(&mut state, 1, start(3)), CommandOutcome::Done);
        for old in [3, 2, 0] {
            assert!(matches!(try_at(&mut state, 1, start(old)), CommandOutcome::Refused(Refusal::Differs(_))), "{old}");
        }
        assert!(matches!(
            try_at(&mut state, 1, Command::RemoveNode { node: s::node() }),
            CommandOutcome::Refused(Refusal::Range(_))
        ));
    }
}
