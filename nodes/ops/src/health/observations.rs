//! Current observations of a zone's nodes and targets. Ratings are computed from these and the state.

use std::collections::BTreeMap;

use zoneward_actors::node::{NodeReport, RunningNode};
use zoneward_actors::services::garage::StoreCensus;
use zoneward_model::health::safety_rating::{
    AllFindings, ClusterObservation, DAY_MS, FoundLocation, Observations, PlaceDistance, SILENT_MS, TargetAnswer,
};
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;

use crate::health::status::NodeStatus;

/// The findings of the other nodes, and fresh ones of this node.
pub fn places(known: &Locations, zone: &Zone, status: Option<&NodeStatus>) -> AllFindings {
    let others = status.into_iter().flat_map(|s| &s.reports).filter(|(id, _)| **id != zone.node());
    for (id, report) in others {
        known.hear(*id, report.places.as_ref());
    }
    known.look(zone.state(), zone.node(), |t| zone.target(t).is_some_and(|open| open.connection().through().is_none()));
    // A daemon writes the file itself.
    if !zone.has_workers() {
        known.save(zone.home.dir());
    }
    known.all()
}

/// The observations of this command, and the reports of the other nodes.
pub fn seen(zone: &Zone, status: Option<&NodeStatus>, known: &Locations, now_ms: u64) -> Observations {
    let state = zone.state();
    let answer = |t: &TargetId| {
        let away = status.and_then(|s| s.reports.get(&s.node)).is_some_and(|r| r.away.contains_key(t));
        if (zone.target(*t).is_some() && !away)
            || status.is_some_and(|s| others_say(state, &s.reports, s.node, *t, now_ms))
        {
            return TargetAnswer::Yes;
        }
        let wrong = |e: &TargetError| matches!(e, TargetError::BadMarker { .. } | TargetError::OtherTarget { .. });
        let why = zone.unreachable().iter().find(|u| u.target == *t).map(|u| &u.error);
        if why.is_some_and(wrong) { TargetAnswer::Wrong } else { TargetAnswer::Away }
    };
    let cluster = status.map(|s| ClusterObservation {
        leader: s.leader,
        voters: s.voters.iter().copied().collect(),
        heard_ms: s.reports.iter().map(|(n, r)| (*n, r.at_ms)).collect(),
    });
    Observations {
        me: status.map_or_else(|| zone.node(), |s| s.node),
        cluster,
        targets: state.targets.keys().map(|t| (*t, answer(t))).collect(),
        unsaved: status.map(|s| unsaved(&s.reports, now_ms)).unwrap_or_default(),
        store_copies: status.map_or(0, |s| StoreCensus::of(state, &s.reports, now_ms).copies),
        places: match (places(known, zone, status), status) {
            (found, Some(daemon)) => with_unplaced(state, found, daemon.node),
            (found, None) => found,
        },
    }
}

/// The observations of a running node, for answers that are given without a handle on the targets.
pub fn of_node(node: &RunningNode, state: &State, reports: &BTreeMap<NodeId, NodeReport>, now_ms: u64) -> Observations {
    let m = node.cluster.metrics();
    let answer = |t: &TargetId| {
        let here = node.reaches(*t) || others_say(state, reports, node.id(), *t, now_ms);
        if here { TargetAnswer::Yes } else { TargetAnswer::Away }
    };
    let cluster = ClusterObservation {
        leader: m.leader,
        voters: m.voters.iter().copied().collect(),
        heard_ms: reports.iter().map(|(n, r)| (*n, r.at_ms)).collect(),
    };
    Observations {
        me: node.id(),
        cluster: Some(cluster),
        targets: state.targets.keys().map(|t| (*t, answer(t))).collect(),
        unsaved: unsaved(reports, now_ms),
        store_copies: StoreCensus::of(state, reports, now_ms).copies,
        places: with_unplaced(state, node.places.all(), node.id()),
    }
}

/// A node locates a new source or folder target some seconds later. Until then it may be on any disk of that node. A
/// node of the first release never reports locations, and is left as it is.
fn with_unplaced(state: &State, mut all: AllFindings, me: NodeId) -> AllFindings {
    all.entry(me).or_default();
    let unknown = FoundLocation { distance: PlaceDistance::Device, ..FoundLocation::default() };
    for s in state.sources.values() {
        if all.values().all(|found| !found.sources.contains_key(&s.id)) {
            for (_, found) in all.iter_mut().filter(|(node, _)| state.can_read(**node, s)) {
                found.sources.insert(s.id, unknown.clone());
            }
        }
    }
    for t in state.targets.values().filter(|t| t.url.starts_with("file:") && t.reached_by.len() <= 1) {
        if all.values().all(|found| found.of_target(t).is_none())
            && let Some(found) = all.get_mut(t.reached_by.first().unwrap_or(&me))
        {
            found.targets.insert(t.id, (t.url.clone(), unknown.clone()));
        }
    }
    all
}

/// The unsaved bytes of each source that a node scanned within the last day. A new file without content waits too.
fn unsaved(reports: &BTreeMap<NodeId, NodeReport>, now_ms: u64) -> BTreeMap<SourceId, u64> {
    let found = reports.values().flat_map(|r| &r.backlog);
    let found = found.filter(|b| now_ms.saturating_sub(b.at_ms) < DAY_MS);
    found.filter_map(|b| Some((b.source, b.bytes?.max(u64::from(b.files > 0))))).collect()
}

/// Whether another reachable node that can hold data reports that it can use a target.
fn others_say(
    state: &State,
    reports: &BTreeMap<NodeId, NodeReport>,
    me: NodeId,
    target: TargetId,
    now_ms: u64,
) -> bool {
    let Some(t) = state.targets.get(&target) else { return false };
    reports.values().any(|r| {
        let able =
            state.nodes.get(&r.node).is_some_and(|n| matches!(n.standing, MemberState::Member | MemberState::Draining));
        let fresh = r.node != me && now_ms.saturating_sub(r.at_ms) < SILENT_MS;
        able && fresh && t.reached_by.contains(&r.node) && !r.away.contains_key(&target)
    })
}

#[cfg(test)]
mod tests {
    use zoneward_model::health::safety_rating::{KnownLocation, LocationFindings};

    use super::*;
    use crate::health::issues::fixtures::{House, node};

    #[test]
    fn a_folder_that_its_node_has_not_looked_at_may_lie_on_any_of_its_disks() {
        let state = House::new().state;
        let (usb, photos) = (state.targets.values().next().unwrap(), SourceId([2; 16]));
        let unknown = FoundLocation { distance: PlaceDistance::Device, ..FoundLocation::default() };
        let nothing: AllFindings = [1, 2].map(|n| (node(n), LocationFindings::default())).into();
        let all = with_unplaced(&state, nothing, node(0));
        assert_eq!(
            (all[&node(1)].of_target(usb), all[&node(2)].sources.get(&photos)),
            (Some(&unknown), Some(&unknown))
        );
        assert_eq!(all[&node(0)], LocationFindings::default());

        let mut found = all;
        found.get_mut(&node(2)).unwrap().sources.get_mut(&photos).unwrap().disks.insert("sda".into());
        assert_eq!(with_unplaced(&state, found.clone(), node(2)), found);
        let of_older_nodes = with_unplaced(&state, AllFindings::new(), node(0));
        assert_eq!(
            KnownLocation::found(&state, &of_older_nodes, usb),
            KnownLocation::found(&state, &AllFindings::new(), usb)
        );
        assert_eq!(with_unplaced(&state, AllFindings::new(), node(2))[&node(2)].sources[&photos], unknown);
    }
}
