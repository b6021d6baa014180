//! One target is away or behind, and another dies, each in a chosen phase of the zone's work.

use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use rustix::process::Signal;

use super::{Act, Kind, targets};
use crate::history::{Answer, What};
use crate::util::{lock, pause};
use crate::workload::{backups, files, life, probes, register};
use crate::world::World;
use crate::world::disk::Disk;
use crate::world::image::Image;
use crate::world::tripwires::{Milestone, Tripwire};

const fn in_outage(kind: Kind) -> Kind {
    Kind { is_drawn: false, needs_outage: true, ..kind }
}

pub const ABSENCES: &[&str] = &["off", "paused", "full", "slow"];
pub const OPERATIONS: &[&str] = &["backup", "merge", "prune", "compaction", "evacuation"];

pub const KINDS: &[Kind] = &[
    in_outage(Kind {
        on: &["friend"],
        with: ABSENCES,
        ..Kind::fault("target-away", away, "the target is `off`, `paused`, `full` or `slow` until its steps are done")
    }),
    in_outage(Kind { on: &["red"], ..Kind::fault("target-dies", dies, "the target is destroyed during its steps") }),
    in_outage(Kind {
        on: &["red"],
        with: OPERATIONS,
        ..Kind::action(
            "operation",
            operation,
            "a `backup`, `merge`, `prune`, `compaction`, or this target's `evacuation`",
        )
    }),
    in_outage(Kind {
        with: &["1"],
        ..Kind::action("backups", back_up, "so many times, files change and are backed up")
    }),
    in_outage(Kind {
        on: &["friend"],
        ..Kind::action("probe", probe, "restores old backups from a copy of the target")
    }),
];

/// The values of `when`, in the order in which most work passes them. Each is the first or second such change.
pub const PHASES: [(&str, Option<(Milestone, usize)>); 7] = [
    ("a sector is begun", Some((Milestone::SectorBegun, 1))),
    ("a sector is stored", Some((Milestone::SectorStored, 1))),
    ("a second sector is stored", Some((Milestone::SectorStored, 2))),
    ("a head is replaced", Some((Milestone::HeadReplaced, 1))),
    ("a second head is replaced", Some((Milestone::HeadReplaced, 2))),
    ("a file is deleted", Some((Milestone::FileDeleted, 1))),
    ("the work is done", None),
];

/// The zone counts as idle once no target has changed for this long. A slow target needs less for a sync.
const QUIET: Duration = Duration::from_secs(3);
const SLOW_SYNC_S: f64 = 1.0;
/// A command that has changed no target for this long is waiting for one.
const STALLED: Duration = Duration::from_secs(10);
/// How long a daemon gets to begin a merge. It may rightly wait for a target instead.
const MERGE_CHANCE: Duration = Duration::from_secs(20);

/// Takes the inner steps, and strikes when they reach the phase in `when`: at once without one, and at their end if
/// they never reach it. All targets stand still meanwhile. Returns the moment, as the proof.
fn strike_in_phase(act: &Act, watched: Option<&Disk>, strike: impl FnOnce() -> Result<()>) -> Result<String> {
    let Some(phase) = act.step.when.as_deref() else {
        strike()?;
        act.hold();
        return Ok("before the work".into());
    };
    let wires = &act.world.tripwires;
    if let Some((_, Some((milestone, left)))) = PHASES.into_iter().find(|(name, _)| *name == phase) {
        wires.set(Tripwire { step: act.number, disk: watched.map(|disk| disk.name.clone()), milestone, left });
    }
    std::thread::scope(|scope| {
        let work = scope.spawn(|| act.hold());
        while !work.is_finished() && !wires.has_tripped(act.number) {
            pause(0.005);
        }
        let moment = if wires.has_tripped(act.number) { format!("when {phase}") } else { "after the work".into() };
        let struck = strike();
        wires.remove(act.number);
        struck.map(|()| moment)
    })
}

fn away(act: &Act) -> Result<String> {
    let world = act.world;
    let disk = world.disk(&act.victims[0])?;
    let server = world.host(&disk.name).ok();
    let type_on_target = |verb: &str| {
        let host = life::first(world)?;
        let line = format!("target {verb} {}", disk.name);
        world
            .demand("healing", &host.name, "a target is paused and resumed", || backups::command(host, &line).need_ok())
    };
    let moment = strike_in_phase(act, Some(disk), || {
        match (act.with, server) {
            ("off", Some(server)) => server.begin_stop(Signal::KILL),
            ("off", None) => targets::take_away(world, disk)?,
            ("paused", _) => {
                // The command may look at the targets.
                world.tripwires.remove(act.number);
                type_on_target("pause")?;
            }
            ("full", _) => disk.state().is_full = true,
            ("slow", _) => disk.state().sync_time = SLOW_SYNC_S,
            (other, _) => bail!("`{other}` is none of {}", ABSENCES.join(", ")),
        }
        Ok(())
    })?;
    match (act.with, server) {
        ("off", Some(server)) => drop(server.stopped().and_then(|_| server.start())?),
        ("off", None) => targets::attach(world, disk)?,
        ("paused", _) => drop(type_on_target("resume")?),
        ("full", _) => disk.state().is_full = false,
        _ => disk.state().sync_time = 0.0,
    }
    Ok(format!("{} became {} {moment}", disk.name, act.with))
}

fn dies(act: &Act) -> Result<String> {
    let world = act.world;
    let disk = world.disk(&act.victims[0])?;
    let moment = strike_in_phase(act, None, || {
        let Ok(server) = world.host(&disk.name) else { return targets::destroy(world, disk) };
        world.history.note(&disk.name, What::Harmed);
        server.begin_stop(Signal::KILL);
        disk.cut(None).map(drop)
    })?;
    Ok(format!("{} died {moment}", disk.name))
}

/// Waits until no target has changed for so long, or until `is_over`.
fn wait_while_changing(world: &World, quiet: Duration, is_over: impl Fn() -> bool) {
    let begun = Instant::now();
    let mut last_change = begun;
    let mut passed = world.tripwires.passed();
    while !is_over() && last_change.elapsed() < quiet && begun.elapsed() < world.bound() {
        pause(0.1);
        let passed_before = std::mem::replace(&mut passed, world.tripwires.passed());
        if passed != passed_before || world.tripwires.stop_disks() {
            last_change = Instant::now();
        }
    }
}

pub fn wait_for_quiet(world: &World) {
    wait_while_changing(world, QUIET, || false);
}

/// Types a command. If it stalls, it goes on beside the next steps, which may bring its target back.
fn type_until_stalled(world: &World, command: impl FnOnce() -> Answer + Send + 'static) {
    let thread = std::thread::spawn(command);
    wait_while_changing(world, STALLED, || thread.is_finished());
}

/// Replaces a file and deletes another in each folder, so that each backup has content that no later one has.
fn change_files(act: &Act, round: usize) -> Result<()> {
    let mut dice = act.world.dice(&format!("files {} {round}", act.number));
    for host in act.world.devices() {
        let folder = act.world.folder_of(&host.name);
        files::write(act.world, folder, "draft", Some(&dice.noise(12_000)))?;
        files::write(act.world, folder, &format!("photo-{}", dice.below(4)), None)?;
    }
    Ok(())
}

fn back_up(act: &Act) -> Result<String> {
    let world = act.world;
    let host = life::first(world)?;
    for round in 0..act.amount()? {
        change_files(act, round)?;
        world.demand("healing", &host.name, "it backs up", || backups::back_up(host, true).need_ok())?;
    }
    wait_for_quiet(world);
    Ok(String::new())
}

fn probe(act: &Act) -> Result<String> {
    let world = act.world;
    let spare = *lock(&world.workload.probes.spare);
    let mut found = Vec::new();
    for disk in act.disks().into_iter().chain(spare) {
        found.push(format!("{} restores {} of the watched backups", disk.name, probes::probe(world, disk)?));
    }
    Ok(found.join("; "))
}

/// The faults may make the work fail, or wait. So the step demands nothing, and ends when the targets are quiet.
fn operation(act: &Act) -> Result<String> {
    let world = act.world;
    let host = life::first(world)?;
    let before = world.tripwires.passed();
    match act.with {
        // A backup of a continuous source compacts its journal.
        "backup" | "compaction" => {
            ensure!(act.with == "backup" || world.zone().life, "only a zone with `life` has journals");
            change_files(act, 0)?;
            type_until_stalled(world, || backups::back_up(host, true));
        }
        "merge" => let_zone_merge(world)?,
        "prune" => {
            let kept = world.until(|| backups::kept(host))?;
            let every_other: Vec<String> = kept.into_iter().skip(1).rev().step_by(2).collect();
            backups::forget(host, &every_other);
            type_until_stalled(world, || backups::command(host, "prune --apply --owner --max-waste 0"));
        }
        "evacuation" => {
            let spare: &Disk = Box::leak(Box::new(Disk::new("spare", Image::default())?));
            spare.watch(&world.tripwires);
            targets::attach(world, spare)?;
            let line = "target add /media/spare/zone --name spare";
            world.demand("healing", &host.name, "a disk is added", || backups::command(host, line).need_ok())?;
            *lock(&world.workload.probes.spare) = Some(spare);
            backups::command(host, &format!("target evacuate {}", act.victims[0]));
        }
        other => bail!("`{other}` is none of {}", OPERATIONS.join(", ")),
    }
    wait_for_quiet(world);
    Ok(format!("the targets changed {} times", world.tripwires.passed() - before))
}

/// Lets two days pass. A zone merges its small sectors by itself once sixteen of them are older than a day.
fn let_zone_merge(world: &World) -> Result<()> {
    let days = world.days.fetch_add(2, SeqCst) + 2;
    world.hosts().iter().try_for_each(|host| host.set_clock(&format!("+{days}d")))?;
    let first = life::first(world)?;
    let has_begun = || first.list("checkpoints").is_ok_and(|all| all.iter().any(|it| it["kind"] == "synthetic"));
    let begun = Instant::now();
    while !has_begun() && begun.elapsed() < MERGE_CHANCE {
        // An idle daemon looks for work when the state changes.
        register::increase(first, false);
        pause(1.0);
    }
    Ok(())
}
