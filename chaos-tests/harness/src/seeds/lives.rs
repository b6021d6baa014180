//! Turns a seed into a zone's life: events that change it for good, each followed by new work and a survey.

use crate::schedule::{DEVICES, Database, Schedule, Step, Zone};
use crate::steps;
use zoneward_support::dice::Dice;

const EVENTS: usize = 4;
/// A day is the most that the zone counts of a week in which it was off. So these rules let things expire in `weeks`.
const RULES: &str = "retention set --keep-moments 12h --grace 12h --prune auto --owner --keep-last";

/// The fate of the last device. The others stay, so that the zone keeps its majority.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Alive,
    Dead,
    Removed,
}

fn step(kind: &str, on: &str) -> Step {
    Step { kind: kind.into(), on: Some(on.into()), ..Step::default() }
}

/// The events after which the product still owes everything that the life goes on to ask for.
fn possible(zone: &Zone, planned_action: Fate) -> Vec<&'static str> {
    let has_other = zone.devices > 1;
    let is_alive = planned_action == Fate::Alive;
    let all = [
        ("backup", true),
        ("weeks", true),
        ("rotate-keys", true),
        ("evacuate", true),
        ("fire", true),
        ("offline", true),
        ("kill", true),
        ("power-cut", true),
        ("turns", zone.disks == 2),
        // Only a device can make its only copy again.
        ("dead-disk", is_alive || zone.targets().len() > 1),
        ("rot", is_alive),
        ("lose-system", true),
        ("trip", has_other && is_alive),
        ("dies", has_other && is_alive),
        ("stolen", has_other && is_alive),
        ("remove", has_other && planned_action != Fate::Removed),
        ("replace", has_other),
    ];
    all.into_iter().filter(|(_, is_possible)| *is_possible).map(|(kind, _)| kind).collect()
}

fn event(kind: &str, last: &str, planned_action: Fate, dice: &mut Dice) -> Step {
    let living = if planned_action == Fate::Alive && dice.one_in(2) { last } else { DEVICES[0] };
    let mut step = match kind {
        "backup" => step(kind, "devices"),
        "offline" | "kill" => step(kind, living),
        "power-cut" => step(kind, if dice.one_in(2) { "all" } else { living }),
        "evacuate" | "dead-disk" | "rot" | "lose-system" => step(kind, "red"),
        "trip" | "dies" | "stolen" | "remove" | "replace" => step(kind, last),
        _ => step(kind, DEVICES[0]),
    };
    step.with = steps::kind(kind).ok().and_then(|kind| dice.pick(kind.with)).map(Into::into);
    // Longer than a daemon takes to record a change, and to begin a backup that it lacks.
    step.seconds = if kind == "stolen" || step.with.as_deref() == Some("in-parts") { 20.0 } else { 0.0 };
    step
}

pub fn schedule(seed: u64) -> Schedule {
    let dice = &mut Dice(seed);
    let (servers, disks) = [(0, 1), (0, 1), (1, 1), (0, 2)][dice.below(4)];
    let zone = Zone {
        devices: [1, 2, 2, 2, 2, 3][dice.below(6)],
        servers,
        disks,
        clients: Vec::new(),
        life: true,
        database: [Database::Dumps, Database::Continuous].get(dice.below(6)).copied(),
        ..Zone::default()
    };
    let last = DEVICES[zone.devices - 1];
    let rules = Step { with: Some(format!("{RULES} {}", 1 + dice.below(3))), ..step("type", DEVICES[0]) };
    let save = step("save", "devices");
    let mut steps = vec![rules, save.clone()];
    let mut planned_action = Fate::Alive;
    let mut kinds = Vec::new();
    // A dead device is not left in the zone.
    while kinds.len() < EVENTS || planned_action == Fate::Dead {
        let mut open = if kinds.len() < EVENTS { possible(&zone, planned_action) } else { vec!["remove", "replace"] };
        open.retain(|kind| kinds.len() >= EVENTS || !kinds.contains(kind));
        let kind = open[dice.below(open.len())];
        let mut next = event(kind, last, planned_action, dice);
        match kind {
            "dies" => planned_action = Fate::Dead,
            "stolen" | "remove" => planned_action = Fate::Removed,
            "fire" if planned_action == Fate::Dead => planned_action = Fate::Removed,
            "replace" => planned_action = Fate::Alive,
            "turns" => next.steps = vec![save.clone(), step("backup", "devices")],
            "trip" => {
                let away = [step("backup", last), event("weeks", last, planned_action, dice)];
                next.steps = away.into_iter().filter(|_| !dice.one_in(3)).chain([step("save", last)]).collect();
                next.steps.push(step("survey", DEVICES[0]));
            }
            _ => {}
        }
        kinds.push(kind);
        steps.extend([next, save.clone(), step("survey", DEVICES[0])]);
    }
    // The ending has its own.
    steps.pop();
    Schedule { seed, zone, steps, ..Schedule::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_seed_gives_a_valid_life() {
        for made in (0..500).chain([u64::MAX]).map(schedule) {
            assert_eq!(Schedule::parse(&serde_json::to_string(&made).unwrap()).unwrap(), made);
        }
    }

    #[test]
    fn the_full_suite_has_every_event_and_both_kinds_of_database() {
        let all: Vec<Schedule> = (1..=50).map(schedule).collect();
        for kind in steps::kinds().filter(|kind| kind.needs_life && !kind.needs_house) {
            assert!(all.iter().any(|life| life.has(kind.name)), "{}", kind.name);
        }
        for database in [Database::Dumps, Database::Continuous] {
            assert!(all.iter().any(|life| life.zone.database == Some(database)), "{database:?}");
        }
    }
}
