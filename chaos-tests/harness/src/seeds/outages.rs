//! Turns a seed into a double fault: one target is away or behind during some work, and the other one dies.

use crate::schedule::{Schedule, Step, Zone};
use crate::steps::outages::{ABSENCES, OPERATIONS, PHASES};
use zoneward_support::dice::Dice;

/// So many backups leave enough small sectors for a merge.
const BACKUPS_FOR_MERGE: usize = 17;

fn step(kind: &str, on: &str, with: impl ToString) -> Step {
    let with = Some(with.to_string()).filter(|with| !with.is_empty());
    Step { kind: kind.into(), on: Some(on.into()), with, ..Step::default() }
}

/// The work and the phase of the death come in turn, so that 40 seeds in a row have each pair. The rest is drawn.
pub fn schedule(seed: u64) -> Schedule {
    let dice = &mut Dice(seed);
    let operation = OPERATIONS[(seed % OPERATIONS.len() as u64) as usize];
    let phases: Vec<Option<&str>> = [None].into_iter().chain(PHASES.map(|(name, _)| Some(name))).collect();
    let death_phase = phases[(seed % phases.len() as u64) as usize];
    // In half of the seeds, the target misses all of the work.
    let absence_phase = if dice.one_in(2) { None } else { phases[1 + dice.below(phases.len() - 2)] };
    let (survivor, victim) = [("friend", "red"), ("friend", "red"), ("red", "friend"), ("blue", "red")][dice.below(4)];
    let has_server = survivor != "blue";
    let zone = Zone {
        devices: 1 + usize::from(dice.one_in(5)),
        servers: usize::from(has_server),
        disks: 1 + usize::from(!has_server),
        clients: Vec::new(),
        life: operation == "compaction",
        outage: true,
        ..Zone::default()
    };
    let backups = |count: usize| step("backups", "nas", count);
    let probe = step("probe", survivor, "");
    let mut steps = vec![backups(if operation == "merge" { BACKUPS_FOR_MERGE } else { 3 + dice.below(3) })];
    if zone.life {
        steps.extend([step("save", "devices", ""), step("save", "devices", "")]);
    }
    let death = Step {
        when: death_phase.map(Into::into),
        steps: vec![step("operation", victim, operation)],
        ..step("target-dies", victim, "")
    };
    let absence = Step {
        when: absence_phase.map(Into::into),
        steps: vec![death, probe.clone()],
        ..step("target-away", survivor, ABSENCES[dice.below(ABSENCES.len())])
    };
    steps.extend([probe, absence, backups(1 + dice.below(2))]);
    Schedule { seed, zone, steps, ..Schedule::default() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_seed_gives_a_valid_file() {
        for made in (0..500).chain([u64::MAX]).map(schedule) {
            assert_eq!(Schedule::parse(&serde_json::to_string(&made).unwrap()).unwrap(), made);
        }
    }

    #[test]
    fn forty_seeds_have_a_death_in_each_phase_of_each_operation() {
        let mut pairs = BTreeSet::new();
        for made in (1..=40).map(schedule) {
            let death = made.all_steps().into_iter().find(|step| step.kind == "target-dies").unwrap();
            pairs.insert((death.steps[0].with.clone(), death.when.clone()));
        }
        assert_eq!(pairs.len(), OPERATIONS.len() * (PHASES.len() + 1));
    }
}
