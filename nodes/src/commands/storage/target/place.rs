//! The place of a target in words, for `target ls`, `target add` and `target set`.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{AllFindings, KnownLocation, PlaceDistance};
use zoneward_model::planning::failure_domains::is_site_domain;
use zoneward_model::records::{State, TargetRecord};
use zoneward_ops::errors::typed;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;

use crate::output::Out;

/// Looks where a new or changed target lies, and says so.
pub(super) fn tell(out: Out, zone: &Zone, id: TargetId) {
    let known = Locations::load(zone.home.dir());
    known.look(zone.state(), zone.node(), |t| t == id);
    if let Some(t) = zone.state().targets.get(&id) {
        out.say(t!("target {} {}", t.name, text(zone.state(), &known.all(), t)));
    }
}

/// Says where a target counts as being, and how to correct that where it is in doubt.
pub(super) fn text(state: &State, all: &AllFindings, t: &TargetRecord) -> Text {
    let place = KnownLocation::of_target(state, all, t);
    let found = KnownLocation::found(state, all, t);
    let set = t!("zoneward target set {} --domain", typed(&t.name));
    match place.distance {
        PlaceDistance::Device if t.domain.as_deref().is_some_and(|d| !is_site_domain(d)) => {
            t!("counts as on this site whatever place it was given, because it lies on the disk of a source")
        }
        PlaceDistance::Device => {
            let names: Vec<&str> = place.nodes.iter().filter_map(|n| Some(state.nodes.get(n)?.name.as_str())).collect();
            t!("counts as on this site, on the device of {}", Text::join(names.iter(), " or "))
        }
        PlaceDistance::Site => t!("counts as on this site"),
        PlaceDistance::Unknown => {
            t!("counts as on this site, because its place is unknown. If it is elsewhere: {set} PLACE")
        }
        PlaceDistance::Elsewhere if t.domain.is_none() => {
            t!("counts as elsewhere, because its address is public. If it is in this house: {set} site/NAME")
        }
        PlaceDistance::Elsewhere if found.distance <= PlaceDistance::Site => {
            t!("counts as elsewhere only because of the place it was given. If it stays in this house: {set} site/NAME")
        }
        PlaceDistance::Elsewhere => t!("counts as elsewhere because of the place it was given"),
    }
}
