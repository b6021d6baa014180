//! Turns a seed into the years of one house: the nights that it lives, and the events after some of them.
//!
//! The second and the last year have no events, because their costs are compared. Both must run the same program, so
//! all upgrades lie in the first year. Both must also find raft's log full, as a real house does after two months. So
//! in a long run, the first two years and the last have more nights than the others.

use std::collections::BTreeSet;

use crate::history::YEAR_DAYS;
use crate::programs::Program;
use crate::schedule::{DEVICES, Database, Schedule, Step, Zone};
use zoneward_support::dice::Dice;

/// A year of upgrades, a measured one, one with a drawer, one with a fire, and another measured one.
pub const YEARS_MIN: u64 = 5;
/// The plain nights of a year, unless `--nights` says otherwise. With fewer, `costs` judges nothing.
pub const NIGHTS: u16 = 8;
/// With so many years, the house burns twice, and more devices and disks are lost.
const YEARS_OF_ALL: u64 = 8;
/// In such a house, the first two years and the last have so many times the nights of the others.
const DENSE: usize = 3;
/// A device keeps at most so many entries of raft's log. One that has missed more needs a snapshot.
const LOG_ENTRIES_MAX: u64 = 10_000;
/// The feature level from which a release has continuous folders and databases.
const LEVEL_MIN: u8 = 3;

/// The steps after one night.
type Event = Vec<Step>;

fn step(kind: &str, on: &str) -> Step {
    Step { kind: kind.into(), on: Some(on.into()), ..Step::default() }
}

fn step_with(kind: &str, on: &str, with: &str) -> Step {
    Step { with: Some(with.into()), ..step(kind, on) }
}

/// An event, and the proof that nothing was lost in it.
fn proven(event: Step) -> Event {
    vec![event, step("safe", DEVICES[0])]
}

fn shuffle<T>(all: &mut [T], dice: &mut Dice) {
    for end in (2..=all.len()).rev() {
        all.swap(end - 1, dice.below(end));
    }
}

/// `programs` are those that the house runs, from the oldest on. One device is upgraded a night before the others.
fn first_year(programs: &[&Program], dice: &mut Dice) -> Vec<Event> {
    let mut events = Vec::new();
    let mut has_computer = false;
    for (number, program) in programs.iter().enumerate() {
        if number > 0 {
            let mut upgrades = Vec::from_iter(DEVICES[..3].iter().map(|on| step_with("upgrade", on, &program.name)));
            shuffle(&mut upgrades, dice);
            events.push(vec![upgrades.remove(0)]);
            upgrades.push(step_with("raise-level", DEVICES[0], &program.level.to_string()));
            events.push(upgrades);
        }
        if program.level >= 4 && !has_computer {
            has_computer = true;
            events.push(proven(step("computer", DEVICES[0])));
        }
        if number + 1 < programs.len() {
            let choices = [step("rotate-keys", DEVICES[0]), step("dead-disk", "red"), step("replace", DEVICES[2])];
            events.extend(dice.pick(&choices).map(proven));
        }
    }
    events
}

/// The events of each year from the third to the last but one, in the order of the years.
fn middle_years(years: u64, drawer_year: u64, dice: &mut Dice) -> Vec<Vec<Event>> {
    let [nas, desktop, laptop] = [DEVICES[0], DEVICES[1], DEVICES[2]];
    let (one, other) = if dice.one_in(2) { (desktop, laptop) } else { (laptop, desktop) };
    // In a continuous folder, a quick `undo` meets the backup that the daemon begins by itself.
    let ransomware = |on| step_with("ransomware", on, if on == desktop { "at-once" } else { "later" });
    let mut steps = vec![
        step("fire", nas),
        step("replace", one),
        step("dead-disk", "red"),
        step("rotate-keys", nas),
        ransomware(other),
        step("film", nas),
    ];
    if years >= YEARS_OF_ALL {
        steps.extend([step("fire", nas), step("replace", other), step("evacuate", "red"), step("dead-disk", "red")]);
        steps.extend([step("rotate-keys", nas), ransomware(one), step("film", nas)]);
    }
    shuffle(&mut steps, dice);
    let mut by_year = vec![Vec::new(); years as usize - 3];
    for step in steps {
        let mut open: Vec<u64> = (3..years).collect();
        // These need the laptop, or its vote.
        if ["fire", "replace"].contains(&step.kind.as_str()) || step.on.as_deref() == Some(laptop) {
            open.retain(|year| *year != drawer_year);
        }
        // A fire makes all homes new. Those of the last year are to be older than those of the second.
        if step.kind == "fire" && years >= YEARS_OF_ALL {
            open.retain(|year| year + 3 < years);
        }
        let year = open[dice.below(open.len())];
        by_year[year as usize - 3].push(proven(step));
    }
    by_year
}

/// So many plain nights, one more before each event, and a survey at the end.
fn year(number: u64, nights: usize, events: Vec<Event>, dice: &mut Dice) -> Vec<Step> {
    let mut has_event = vec![false; nights];
    has_event.resize(nights + events.len(), true);
    shuffle(&mut has_event, dice);
    let mut days = BTreeSet::new();
    while days.len() < has_event.len() {
        days.insert((number - 1) * YEAR_DAYS + 1 + dice.below(YEAR_DAYS as usize - 1) as u64);
    }
    let mut events = events.into_iter();
    let mut steps = Vec::new();
    for (day, has_event) in days.into_iter().zip(has_event) {
        steps.push(step_with("night", DEVICES[0], &day.to_string()));
        if has_event {
            steps.extend(events.next().unwrap_or_default());
        }
    }
    steps.push(step("survey", DEVICES[0]));
    steps
}

/// `programs` are the releases from the oldest on, and then the new one.
pub fn schedule(seed: u64, years: u64, nights: usize, programs: &[Program]) -> Schedule {
    let dice = &mut Dice(seed);
    let programs: Vec<&Program> = programs.iter().filter(|program| program.level >= LEVEL_MIN).collect();
    let zone = Zone {
        servers: 0,
        bucket: true,
        disks_on: Some(DEVICES[0].into()),
        release: programs.first().map_or("new", |oldest| &oldest.name).into(),
        clients: Vec::new(),
        life: true,
        house: true,
        database: Some(Database::Dumps),
        ..Zone::default()
    };
    // The night in which the laptop catches up must not be one of the last year.
    let drawer_year = 3 + dice.below(years as usize - 4) as u64;
    let mut events = vec![first_year(&programs, dice), Vec::new()];
    events.extend(middle_years(years, drawer_year, dice));
    events.push(Vec::new());
    let is_long = years >= YEARS_OF_ALL;
    let mut steps = Vec::new();
    for (number, events) in (1..).zip(events) {
        let is_dense = is_long && (number <= 2 || number == years);
        let lived = year(number, if is_dense { DENSE * nights } else { nights }, events, dice);
        if number == drawer_year {
            let changes = if is_long { LOG_ENTRIES_MAX } else { 100 };
            steps.push(Step { steps: lived, ..step_with("drawer", DEVICES[2], &changes.to_string()) });
        } else {
            steps.extend(lived);
        }
    }
    // The ending has its own survey.
    steps.pop();
    let names: Vec<&str> = programs.iter().map(|program| program.name.as_str()).collect();
    let about = format!("{years} years of one house. Its programs: {}.", names.join(", "));
    Schedule { about, seed, zone, steps, ..Schedule::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn programs() -> Vec<Program> {
        let program = |(name, level): (&str, u8)| Program {
            name: name.into(),
            path: name.into(),
            level,
            rank: level.into(),
            version: String::new(),
        };
        [("two", 2), ("three", 3), ("four", 4), ("new", 5)].map(program).into()
    }

    #[test]
    fn each_seed_gives_a_valid_house_with_every_event() {
        for seed in 0..100 {
            for years in [YEARS_MIN, YEARS_OF_ALL, 10] {
                let made = schedule(seed, years, 2, &programs());
                assert_eq!(Schedule::parse(&serde_json::to_string(&made).unwrap()).unwrap(), made);
                assert_eq!(made.zone.release, "three");
                let own = crate::steps::kinds().filter(|kind| kind.needs_house).map(|kind| kind.name);
                for kind in own.chain(["upgrade", "replace", "dead-disk", "rotate-keys"]) {
                    assert!(made.has(kind), "seed {seed} lacks {kind}");
                }
                let fires = made.all_steps().iter().filter(|step| step.kind == "fire").count();
                assert_eq!(fires, if years < YEARS_OF_ALL { 1 } else { 2 });
            }
        }
    }

    #[test]
    fn ten_years_have_enough_nights_for_their_costs_to_be_judged() {
        for seed in 0..100 {
            let mut nights_of_year = [0; 11];
            let mut nights_since_fire = 0;
            for step in schedule(seed, 10, NIGHTS.into(), &programs()).all_steps() {
                if step.kind == "fire" {
                    nights_since_fire = 0;
                }
                if step.kind == "night" {
                    let day: u64 = step.with.as_ref().unwrap().parse().unwrap();
                    nights_of_year[(day / YEAR_DAYS + 1) as usize] += 1;
                    nights_since_fire += 1;
                }
            }
            assert!(nights_of_year[2].min(nights_of_year[10]) >= crate::invariants::costs::NIGHTS_MIN, "seed {seed}");
            // docs/dev/harness.md gives these ages of the homes.
            assert_eq!(nights_of_year[1] + nights_of_year[2], 55, "seed {seed}");
            assert!((48..=91).contains(&nights_since_fire), "seed {seed}: {nights_since_fire}");
        }
    }

    #[test]
    fn the_compared_years_have_only_nights() {
        for seed in 0..100 {
            let mut year = 0;
            for step in schedule(seed, 10, 3, &programs()).all_steps() {
                match step.kind.as_str() {
                    "night" => year = step.with.as_ref().unwrap().parse::<u64>().unwrap() / YEAR_DAYS + 1,
                    "survey" | "drawer" => {}
                    kind => assert!(year != 2 && year != 10, "seed {seed} has {kind} in year {year}"),
                }
            }
        }
    }
}
