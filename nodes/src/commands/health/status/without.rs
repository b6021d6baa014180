//! `status --without`: the ratings after a hypothetical loss.

use serde_json::json;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{AssumedLoss, SafetyRatings, levels, levels_without};
use zoneward_model::records::State;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::issues::safety_rating as level_text;
use zoneward_ops::health::observations::seen;
use zoneward_ops::i18n::{RatingKind, local};
use zoneward_zone::locations::Locations;
use zoneward_zone::util::clock::now_ms;

use crate::cli::GlobalArgs;
use crate::commands::daemon;
use crate::commands::{ZoneUse, node_by_name, open_for};
use crate::output::Out;

pub fn without(g: &GlobalArgs, out: Out, names: &[String]) -> Result<i32, Failure> {
    let zone = open_for(g, ZoneUse::Report)?;
    let state = zone.state();
    let named = named(zone.state(), names)?;
    let served = daemon::status(g)?;
    let now_ms = now_ms();
    let seen = seen(&zone, served.as_ref(), &Locations::load(zone.home.dir()), now_ms);
    let today = levels(state, &seen, now_ms);
    let (after, lost) = levels_without(state, &seen, named, now_ms);
    let devices: Vec<String> = lost.nodes.iter().map(|id| state.label(*id)).collect();
    let targets = state.target_names(&lost.targets);
    let SafetyRatings { reliability, availability } = &after;
    out.json(&json!({
        "schema": "zoneward.without/1", "devices": devices, "targets": targets,
        "reliability": level_text::json(RatingKind::Reliability, reliability),
        "availability": level_text::json(RatingKind::Availability, availability),
        "today": {"reliability": today.reliability.number, "availability": today.availability.number},
    }));
    let line = |text: Text| out.answer(local(&text));
    line(t!("now: safety rating {}, availability rating {}", today.reliability.number, today.availability.number));
    for name in &devices {
        line(t!("assuming that node {name} is lost"));
    }
    for name in &targets {
        line(t!("assuming that target {name} is lost"));
    }
    for (ladder, level) in [(RatingKind::Reliability, reliability), (RatingKind::Availability, availability)] {
        out.answer(local(level_text::title(ladder, level)));
        out.answer(local(t!("  why   {}", level_text::cause(&level.reason))));
    }
    Ok(0)
}

/// A name of both a node and a target means both.
fn named(state: &State, names: &[String]) -> Result<AssumedLoss, Failure> {
    let mut lost = AssumedLoss::default();
    for name in names {
        let node = node_by_name(state, name).ok();
        let target = zoneward_ops::targets::by_name(state, name).ok();
        if node.is_none() && target.is_none() {
            return Err(Failure::new(table::NO_SUCH_NODE, t!("there is no node or target named {name:?}"))
                .help("zoneward node ls and zoneward target ls list them"));
        }
        lost.nodes.extend(node);
        lost.targets.extend(target);
    }
    Ok(lost)
}
