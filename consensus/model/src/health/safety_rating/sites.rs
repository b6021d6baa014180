//! A zone may span several sites, and a fire destroys all that is at one of them. This module says which sites a source
//! or a target is at. In doubt it counts as being at each possible site, so that no rating is too good.

use std::collections::BTreeSet;

use zoneward_base::ids::NodeId;

use super::places::{AllFindings, KnownLocation, PlaceDistance};
use crate::planning::failure_domains::is_site_domain;
use crate::records::{Source, State, TargetRecord};

/// The domain of some nodes; `None` is the main site.
pub(super) type Site<'a> = Option<&'a str>;

/// The main site, and each site with a node.
pub(super) fn all(state: &State) -> BTreeSet<Site<'_>> {
    state.nodes.values().map(|n| n.domain.as_deref()).chain([None]).collect()
}

/// The sites of some nodes; all sites if there is no such node.
fn of_nodes<'a>(state: &'a State, nodes: &BTreeSet<NodeId>) -> BTreeSet<Site<'a>> {
    let found: BTreeSet<_> = nodes.iter().filter_map(|id| state.nodes.get(id)).map(|n| n.domain.as_deref()).collect();
    if found.is_empty() { all(state) } else { found }
}

pub(super) fn of_source<'a>(state: &'a State, found: &AllFindings, source: &Source) -> BTreeSet<Site<'a>> {
    let mut devices = KnownLocation::of_source(state, found, source).nodes;
    if devices.is_empty() {
        devices.extend(&source.nodes);
    }
    of_nodes(state, &devices)
}

pub(super) fn of_target<'a>(
    state: &'a State,
    found: &AllFindings,
    target: &'a TargetRecord,
    place: &KnownLocation,
) -> BTreeSet<Site<'a>> {
    let is_declared_on_site = target.domain.as_deref().is_some_and(is_site_domain);
    let mut houses: BTreeSet<Site<'a>> = match place.distance {
        PlaceDistance::Elsewhere => match target.domain.as_deref() {
            Some(domain) => BTreeSet::from([Some(domain)]),
            None => BTreeSet::new(),
        },
        PlaceDistance::Device => of_nodes(state, &place.nodes),
        _ if is_declared_on_site => BTreeSet::new(),
        PlaceDistance::Site | PlaceDistance::Unknown => of_nodes(state, &nodes_near(found, target)),
    };
    if is_declared_on_site {
        houses.insert(None);
    }
    houses
}

/// The nodes that found a target on their own site.
fn nodes_near(found: &AllFindings, target: &TargetRecord) -> BTreeSet<NodeId> {
    let mut near = BTreeSet::new();
    for (node, findings) in found {
        if let Some(spot) = findings.of_target(target)
            && spot.distance == PlaceDistance::Site
        {
            near.insert(*node);
        }
    }
    near
}
