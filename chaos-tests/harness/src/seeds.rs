//! Turns a seed into a schedule.

pub mod lives;
pub mod outages;
pub mod years;

use crate::schedule::{DEVICES, DISKS, SERVERS, Schedule, Sources, Step, Zone};
use crate::steps::{self, Kind};
use zoneward_support::dice::Dice;

/// The moments at which a fault is most likely to do harm.
fn moments(kind: &str, on: &str, zone: &Zone) -> &'static [&'static str] {
    match (kind, on) {
        // The first release has no log.
        _ if zone.release != "new" => &[],
        ("power-cut" | "kill", "all" | "friend") => &["copy made", "checkpoint done", steps::SECTOR_WRITE],
        (_, "packer" | "uploader" | "friend") => &[],
        ("power-cut" | "kill", name) if name != "leader" => &["checkpoint begun", "copy made"],
        ("power-cut" | "kill" | "pause" | "isolate" | "split" | "one-way", _) if zone.devices > 2 => {
            &[steps::OPEN_CHANGE]
        }
        _ => &[],
    }
}

/// Of ten seeds in a row, one mirrors a folder and one a disk, and two upgrade from the last of `releases`, if there is one. Two kinds of
/// fault come in turn, so that few seeds bring all. The third is drawn, and the fourth is a power cut. Of the seeds
/// without a mirror or an upgrade, every third also erases a file and gives one source its own policy.
pub fn schedule(seed: u64, releases: &[&str]) -> Schedule {
    let dice = &mut Dice(seed);
    let upgrades = seed.is_multiple_of(5) && !releases.is_empty();
    let mirror_disk = seed % 10 == 4;
    let mirror = mirror_disk || seed % 10 == 7;
    let fits = |k: &&Kind| k.is_drawn && (!upgrades || k.suits_releases) && (!mirror || k.suits_mirrors);
    let all: Vec<&Kind> = steps::kinds().filter(fits).collect();
    let turn = (seed % all.len() as u64) as usize;
    let mut kinds = vec![all[turn], all[(turn + all.len() / 2) % all.len()]];
    let drawn = dice.pick(&all).filter(|_| dice.one_in(2)).map_or("kill", |kind| kind.name);
    kinds.extend([drawn, "power-cut"].into_iter().flat_map(steps::kind));
    let fewest = kinds.iter().map(|k| k.devices).chain((mirror || upgrades).then_some(3)).max().unwrap_or(1);
    let takes_turns = kinds.iter().any(|k| k.name == "disks-in-turns");
    let zone = Zone {
        devices: [1, 1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 5][dice.below(12)].max(fewest),
        servers: 1 + usize::from(dice.one_in(4) && !takes_turns),
        disks: 1 + usize::from(takes_turns),
        sources: if !upgrades && dice.one_in(4) { Sources::SamePath } else { Sources::OwnPaths },
        mirror,
        mirror_disk,
        ..Zone::default()
    };
    let mut schedule = Schedule { seed, zone, ..Schedule::default() };
    let plain = |kind: &str, on: &str| Step { kind: kind.into(), on: Some(on.into()), after: 1.0, ..Step::default() };
    if upgrades {
        // Only the previous release runs beside the new program.
        schedule.zone.release = "previous".into();
        let mut devices = DEVICES[..schedule.zone.devices].to_vec();
        devices.rotate_left(dice.below(schedule.zone.devices));
        for on in std::iter::once("servers").chain(devices) {
            let kind = if dice.one_in(3) { "upgrade-by-cut" } else { "upgrade" };
            schedule.steps.push(Step { with: Some("new".into()), ..plain(kind, on) });
        }
    }
    if mirror {
        schedule.steps.extend(["switch", "takeover", "switch"].map(|kind| plain(kind, "live")));
    }
    // Only one target loses data, so a good copy always remains.
    let target = dice.pick(&[SERVERS[0], DISKS[0]]);
    for kind in kinds {
        let on = match dice.pick(kind.on) {
            Some("device") => dice.pick(&DEVICES[..schedule.zone.devices]),
            Some("follower") if schedule.zone.devices == 1 => Some("leader"),
            Some(steps::TARGET) => target,
            other => other,
        };
        let step = Step {
            kind: kind.name.into(),
            on: on.map(Into::into),
            with: dice.pick(kind.with).map(Into::into),
            when: dice.pick(moments(kind.name, on.unwrap_or_default(), &schedule.zone)).map(Into::into),
            after: (1 + dice.below(4)) as f64 / 2.0,
            seconds: [1.0, 2.0, 3.0, 7.0][dice.below(4)],
            background: !kind.is_alone && dice.one_in(2),
            optional: true,
            ..Step::default()
        };
        schedule.steps.insert(dice.below(schedule.steps.len() + 1), step);
    }
    if seed.is_multiple_of(3) && !upgrades && !mirror {
        for kind in ["erase", "source-policy"] {
            let on = DEVICES[dice.below(schedule.zone.devices)];
            let step = Step { background: kind == "erase", optional: true, ..plain(kind, on) };
            // A fault follows each.
            schedule.steps.insert(dice.below(schedule.steps.len()), step);
        }
    }
    schedule
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_seed_gives_a_valid_file() {
        for seed in (0..500).chain([u64::MAX]) {
            let made = schedule(seed, &["a", "b"]);
            assert_eq!(Schedule::parse(&serde_json::to_string(&made).unwrap()).unwrap(), made);
        }
    }

    #[test]
    fn the_full_suite_has_every_fault_and_an_upgrade() {
        let all: Vec<Schedule> = (1..=50).map(|seed| schedule(seed, &["a", "b", "c"])).collect();
        for kind in steps::kinds().filter(|k| k.is_drawn) {
            assert!(all.iter().any(|s| s.has(kind.name)), "{}", kind.name);
        }
        assert!(all.iter().any(|s| s.zone.release == "previous" && s.has("upgrade-by-cut")));
        for kind in ["erase", "source-policy"] {
            let with_kind = Vec::from_iter(all.iter().filter(|s| s.has(kind)));
            assert!(!with_kind.is_empty() && with_kind.iter().all(|s| s.zone.release == "new"), "{kind}");
        }
    }
}
