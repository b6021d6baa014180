//! Prepares a recovered state for the one new node that replaces all lost ones.

use std::collections::BTreeSet;

use zoneward_base::ids::{NodeId, SourceId};

use super::{Head, Source, State};
use crate::commands::Command;
use crate::commands::apply::{StateRow, apply};

/// The state as a new node takes it over when all earlier nodes are lost. Nobody holds work, invites, tokens or
/// mirrors. `head` replaces the state's own head, if given. The records of the targets' heads are out of date, and are
/// cleared: the caller sets those that it has read.
///
/// The new node reads the sources of the node that it `replaces`. Without one, it reads all sources that it can without
/// mixing the files of two nodes.
pub fn taken_over(mut state: State, node: NodeId, replaces: Option<NodeId>, head: Option<Head>) -> State {
    give_up_running(&mut state, node);
    let waiting = leave_with_their_devices(&mut state, replaces);
    state.nodes.clear();
    state.leases.clear();
    state.invites.clear();
    state.tokens.clear();
    state.head = head.or(state.head);
    for s in state.sources.values_mut().chain(state.former.values_mut()) {
        s.grounds.clear();
        *s.mirrors = Default::default();
        if !s.nodes.is_empty() && !waiting.contains(&s.id) {
            s.nodes = vec![node];
        }
    }
    for t in state.targets.values_mut() {
        t.reached_by.clear();
        t.pointer = None;
        t.shown = None;
    }
    for s in state.sectors.select_mut(|s| !s.staged.is_empty() || s.lease.is_some()) {
        s.staged.clear();
        s.lease = None;
    }
    for copy in state.copies.select_mut(|c| c.lease.is_some()) {
        copy.lease = None;
    }
    // Whoever found the old nodes may know the zone's secret.
    if let Some(zone) = &mut state.zone {
        zone.secret_stale = true;
        zone.secret_next = None;
    }
    for mapped in state.policy.names.values_mut() {
        mapped.nodes.clear();
    }
    state.policy.maintenance.clear();
    if let Some(store) = &mut state.policy.store {
        store.drop_engines(|_, _| true);
    }
    state
}

/// Abandons the checkpoints that ran beside the newest one. Nobody knows what became of their sectors since. The files
/// stay until the new node has published a backup, because the old zone may still be alive.
fn give_up_running(state: &mut State, node: NodeId) {
    if !state.is_parallel() {
        return;
    }
    let running: Vec<_> = state.running_all().iter().map(|c| c.id).collect();
    let revision = state.revision;
    let next = state.next_seq.saturating_add(1);
    for checkpoint in running {
        let (_, rows) = apply(state, revision, 0, node, &Command::AbandonCheckpoint { checkpoint });
        for copy in state.copies.select_mut(|c| rows.contains(&StateRow::Copy(c.id))) {
            copy.unneeded = Some(next);
        }
    }
}

/// Finds the sources that the new node does not take, and records the names of their nodes.
fn leave_with_their_devices(state: &mut State, replaces: Option<NodeId>) -> BTreeSet<SourceId> {
    let waits = |s: &&Source| match replaces {
        Some(old) => !s.is_on(old),
        None if state.sources.contains_key(&s.id) => state.sources.values().any(|other| s.clashes(other)),
        None => state.sources_ever().any(|other| s.clashes(other)),
    };
    let waiting: Vec<&Source> = state.sources_ever().filter(waits).collect();
    let devices = waiting.iter().flat_map(|s| &s.nodes);
    let names = devices.filter_map(|id| Some((*id, state.device_name(*id)?.to_owned()))).collect();
    let waiting: BTreeSet<SourceId> = waiting.iter().map(|s| s.id).collect();
    if let Some(zone) = &mut state.zone {
        zone.former_nodes = names;
        if !waiting.is_empty() {
            zone.separate = true;
        }
    }
    waiting
}
