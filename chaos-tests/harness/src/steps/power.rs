//! Power cuts.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use super::{Act, Kind};
use crate::schedule::DISKS;
use crate::util::each;
use crate::workload::{mirror, rescue};
use crate::world::disk::Disk;
use crate::world::place;

pub const KINDS: &[Kind] = &[Kind {
    on: &["all", "all", "all", "friend", "leader", "device"],
    with: &["clean", "clean", "torn"],
    ..Kind::fault(
        "power-cut",
        |act| {
            ensure!(["clean", "torn"].contains(&act.with), "`with` is `clean` or `torn`");
            cut(act, || act.hold())
        },
        "all that is not synced is lost; with `torn`, a seeded part of it",
    )
}];

/// The processes stop first. Otherwise they would see errors of the disk that no real cut shows.
pub fn cut(act: &Act, meanwhile: impl FnOnce()) -> Result<String> {
    let (world, hosts, mut disks, mut dice) = (act.world, act.hosts(), act.disks(), act.dice());
    for host in &hosts {
        host.state().is_halted = true;
        host.begin_stop(Signal::STOP);
    }
    hosts.iter().for_each(|host| _ = host.signal_all(Signal::STOP));
    // A disk that is plugged into a device has that device's power.
    let is_attached = |disk: &&Disk| world.zone().disks_on.is_some() && hosts.iter().any(|host| host.has(disk));
    disks.extend(world.disks().into_iter().filter(is_attached).filter(|disk| !act.victims.contains(&disk.name)));
    let lost =
        disks.iter().map(|disk| disk.cut((act.with == "torn").then_some(&mut dice))).collect::<Result<Vec<_>>>()?;
    each(&hosts, |host| {
        // Without a link, the others are not told of closed connections.
        host.set_link(false)?;
        mirror::cut(host)?;
        world.until(|| (host.signal_all(Signal::KILL) == 0).then_some(()).context("a process outlives SIGKILL"))?;
        host.stopped()
    })?;
    meanwhile();
    for disk in disks {
        disk.remount()?;
        if DISKS.contains(&place(&disk.name)) {
            rescue::opens_after_cut(world, disk)?;
        }
        for host in world.hosts().iter().filter(|host| host.has(disk)) {
            host.unplug(disk).and_then(|()| host.plug(disk))?;
        }
    }
    each(&hosts, |host| host.set_link(true).map(|()| host.switch_on()))?;
    Ok(lost.join("; "))
}
