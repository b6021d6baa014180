//! Describes a target's location, for `target ls`, `target add` and `target set`.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{AllFindings, KnownLocation, PlaceDistance};
use zoneward_model::planning::failure_domains::is_site_domain;
use zoneward_model::records::{State, TargetRecord};
use zoneward_ops::errors::typed;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;

use crate::output::Out;

/// Detects and prints a new or changed target's location.
pub(super) fn tell(out: Out, zone: &Zone, id: TargetId) {
    let known = Locations::load(zone.home.dir());
    known.look(zone.state(), zone.node(), |t| t == id);
    if let Some(t) = zone.state().targets.get(&id) {
        out.say(t!("target {} {}", t.name, text(zone.state(), &known.all(), t)));
    }
}

/// Describes a target's assumed location, and how to correct it if in doubt.
pub(super) fn text(state: &State, all: &AllFindings, t: &TargetRecord) -> Text {
    let place = KnownLocation::of_target(state, all, t);
    let found = KnownLocation::found(state, all, t);
    let set = t!("zoneward target set {} --domain", typed(&t.name));
    match place.distance {
        PlaceDistance::Device if t.domain.as_deref().is_some_and(|d| !is_site_domain(d)) => {
            t!("counts as on-site regardless of its configured location, because it is on the same disk as a source")
        }
        PlaceDistance::Device => {
            let names: Vec<&str> = place.nodes.iter().filter_map(|n| Some(state.nodes.get(n)?.name.as_str())).collect();
            t!("counts as on-site, on the same computer as {}", Text::join(names.iter(), " or "))
        }
        PlaceDistance::Site => t!("counts as on-site"),
        PlaceDistance::Unknown => {
            t!("counts as on-site, because its location is unknown. If it is off-site: {set} PLACE")
        }
        PlaceDistance::Elsewhere if t.domain.is_none() => {
            t!("counts as off-site, because its address is public. If it is on-site: {set} site/NAME")
        }
        PlaceDistance::Elsewhere if found.distance <= PlaceDistance::Site => {
            t!("counts as off-site only because of its configured location. If it stays on-site: {set} site/NAME")
        }
        PlaceDistance::Elsewhere => t!("counts as off-site because of its configured location"),
    }
}
