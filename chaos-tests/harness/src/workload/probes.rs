//! Finds out which old backups a target restores by itself, without asking the zone.
//!
//! A probe copies the target's files at one instant. A machine without a network recovers from that copy with the 24
//! words, and restores the watched backups. The invariant `redundancy` compares the probes of a target over time.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Context, Result, ensure};

use super::{backups, life};
use crate::history::{Answer, Op, Outcome, What};
use crate::util::{each, lock};
use crate::world::disk::Disk;
use crate::world::image::Image;
use crate::world::{Host, Role, World};

const PROBER: &str = "prober";
/// A probe begins to watch at most this many of the backups that are new to it, and as many points in time.
const NEW_MAX: usize = 3;

#[derive(Default)]
pub struct Probes {
    /// The arguments of `restore` for each watched backup or point in time.
    watched: Mutex<Vec<String>>,
    /// All that were there to choose from.
    known: Mutex<BTreeSet<String>>,
    /// The disk that takes the data of an evacuated target.
    pub spare: Mutex<Option<&'static Disk>>,
}

/// The disks of all targets, with those of servers.
pub fn target_disks(world: &World) -> Vec<&'static Disk> {
    let of_servers = world.all(Role::Server).into_iter().map(|host| &host.disk);
    world.disks().into_iter().chain(of_servers).chain(*lock(&world.workload.probes.spare)).collect()
}

pub fn set_up(world: &'static World) -> Result<()> {
    target_disks(world).into_iter().for_each(|disk| disk.watch(&world.tripwires));
    let prober = world.add_host(PROBER, Role::Outsider, world.job.program("new")?, Image::default())?;
    prober.set_link(false)?;
    prober.sh("ip address flush dev eth0").map(drop)
}

/// The oldest, the newest, and some between them.
fn spread(all: &[String]) -> Vec<String> {
    let last = all.len().saturating_sub(1);
    let places: BTreeSet<usize> = (0..NEW_MAX).map(|n| n * last / (NEW_MAX - 1)).collect();
    places.into_iter().filter_map(|place| all.get(place).cloned()).collect()
}

/// Chooses among the backups and points in time since the last probe. Returns all that are watched and still kept.
fn watched(world: &World) -> Vec<String> {
    let probes = &world.workload.probes;
    let (made, kept) = world.history.look(|history| {
        let made = history.acknowledged().filter(|o| matches!(o.op, Op::Backup { .. }));
        (Vec::from_iter(made.map(|o| o.answer.checkpoint.clone())), crate::invariants::backups::owed(history))
    });
    let forgotten: BTreeSet<String> = made.iter().filter(|id| !kept.contains(*id)).cloned().collect();
    let mut watched = lock(&probes.watched);
    for mut new in [made, life::points_in_time(world)] {
        new.retain(|it| !forgotten.contains(it) && lock(&probes.known).insert(it.clone()));
        watched.extend(spread(&new));
    }
    watched.retain(|it| !forgotten.contains(it));
    watched.clone()
}

/// Makes a new home from a copy of the target alone. `work` gets that home.
fn recover<T>(world: &World, disk: &Disk, work: impl FnOnce(&Host, Result<&str>) -> T) -> Result<T> {
    let prober = world.host(PROBER)?;
    prober.set_clock(&format!("+{}d", world.days.load(SeqCst)))?;
    let copy = Path::new(&prober.proc("root/media")).join("copy");
    disk.copy_to(&copy)?;
    // A server's data folder has the layout of a folder target.
    let folder = if world.host(&disk.name).is_ok() { "zoneward" } else { "zone" };
    let home = prober.path("home");
    let line = format!("--home {home} recover --target /media/copy/{folder} --only-this-target --state-only --api off");
    let mut command = prober.command(&prober.program(), &line, false);
    let typed = prober.finish(command.env("ZONEWARD_PASSPHRASE", &*lock(&world.words)))?;
    let is_recovered = matches!(typed.code, Some(0 | 3));
    let done = work(prober, if is_recovered { Ok(&home) } else { Err(anyhow::anyhow!("`recover`: {}", typed.said)) });
    fs::remove_dir_all(copy)?;
    if fs::exists(&home)? {
        fs::remove_dir_all(&home)?;
    }
    Ok(done)
}

fn restore_alone(prober: &Host, home: &Result<&str>, op: Op, backup: &str) -> Answer {
    match home {
        Ok(home) => {
            backups::bring(prober, op, |to| prober.attempt(&format!("--home {home} restore {backup} --to {to}")))
        }
        Err(e) => prober.world.history.call(&prober.name, op, || Ok(Answer::new(Outcome::Refused, format!("{e:#}")))),
    }
}

/// Records which of the watched backups a target restores now. Returns their number.
pub fn probe(world: &World, disk: &Disk) -> Result<usize> {
    let watched = watched(world);
    recover(world, disk, |prober, home| {
        // Each restore waits some seconds for the targets that the prober cannot reach.
        let answers = each(&watched, |backup| {
            let op = Op::Probe { target: disk.name.clone(), backup: backup.clone() };
            Ok(restore_alone(prober, &home, op, backup))
        })?;
        Ok(answers.iter().filter(|answer| answer.is_ok()).count())
    })?
}

/// Lets the zone restore each watched backup that a probe has restored.
fn restore_by_zone(host: &Host) -> Result<()> {
    let probed: BTreeSet<String> = host.world.history.look(|history| {
        let mut probed = BTreeSet::new();
        for o in history.acknowledged() {
            if let Op::Probe { backup, .. } = o.op {
                probed.insert(backup.clone());
            }
        }
        probed
    });
    let mut backups = watched(host.world);
    backups.retain(|backup| probed.contains(backup));
    each(&backups, |backup| {
        let op = Op::RestoreOld { backup: backup.clone() };
        Ok(backups::bring(host, op, |to| host.attempt(&format!("restore {backup} --to {to}"))))
    })?;
    Ok(())
}

fn is_dead(world: &World, disk: &Disk) -> bool {
    world.history.look(|all| all.events.iter().any(|e| e.host == disk.name && matches!(e.what, What::Harmed)))
}

/// The old backups must come back while the zone still counts on the dead target, and after its removal. Then the
/// targets that are left must take new backups.
pub fn end(first: &'static Host) -> Result<()> {
    let world = first.world;
    let (dead, living): (Vec<&Disk>, Vec<&Disk>) = target_disks(world).into_iter().partition(|it| is_dead(world, it));
    restore_by_zone(first)?;
    for disk in dead {
        let line = format!("target remove {} --lose-copies", disk.name);
        world
            .demand("healing", &first.name, "a dead target is removed", || backups::command(first, &line).need_ok())?;
    }
    let newest = world.demand("healing", &first.name, "it backs up", || backups::back_up(first, true).need_ok())?;
    crate::steps::outages::wait_for_quiet(world);
    for disk in &living {
        probe(world, disk)?;
    }
    restore_by_zone(first)?;
    let survivor = living.iter().find(|disk| world.targets().contains(&disk.name.as_str())).context("none is left")?;
    world.demand("healing", &survivor.name, "the target that is left restores a new backup alone", || {
        let op = Op::Command { line: format!("restore {}", newest.checkpoint) };
        let answer = recover(world, survivor, |prober, home| restore_alone(prober, &home, op, &newest.checkpoint))?;
        ensure!(answer.is_ok(), "{}", answer.text);
        Ok(())
    })
}
