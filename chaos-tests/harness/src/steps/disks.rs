//! Disks that are full, slow, stuck or elsewhere.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};

use super::{Act, Kind};
use crate::util::each;
use crate::workload::backups;
use crate::world::disk::State;

pub const KINDS: &[Kind] = &[
    Kind {
        on: &["red", "friend", "device"],
        suits_releases: false,
        ..Kind::fault("full-disk", full, "each write fails with ENOSPC")
    },
    Kind {
        on: &["device", "leader", "friend", "red"],
        with: &["300", "1000", "5000"],
        ..Kind::fault("slow-disk", slow, "each sync takes so many milliseconds")
    },
    Kind { on: &["red"], ..Kind::fault("hanging-share", hang, "no file call returns") },
    Kind {
        on: &["all"],
        level: 3,
        ..Kind::lone_fault(
            "disks-in-turns",
            turns,
            "only one of two disks is there at a time, and each must take a backup",
        )
    },
    Kind::action("move-disks", move_disks, "the disks are plugged into this device alone"),
];

/// Turns a switch of the disk on, and off again. Returns the calls that it hit.
fn switch(act: &Act, set: impl Fn(&mut State, bool)) -> Result<u64> {
    let disks = act.disks();
    for mut state in disks.iter().map(|disk| disk.state()) {
        state.hits = 0;
        set(&mut state, true);
    }
    let hits = act.hold_until_hit(|| Ok(disks.iter().map(|disk| disk.state().hits).sum()));
    disks.iter().for_each(|disk| set(&mut disk.state(), false));
    hits
}

fn full(act: &Act) -> Result<String> {
    Ok(format!("{} writes failed", switch(act, |disk, on| disk.is_full = on)?))
}

fn slow(act: &Act) -> Result<String> {
    let seconds = act.amount()? as f64 / 1000.0;
    Ok(format!("{} syncs were slow", switch(act, |disk, on| disk.sync_time = if on { seconds } else { 0.0 })?))
}

fn hang(act: &Act) -> Result<String> {
    switch(act, |disk, on| disk.hangs = on).map(|_| "a call hung, and all behind it".into())
}

fn turns(act: &Act) -> Result<String> {
    let world = act.world;
    let [red, blue] = world.disks()[..] else { bail!("the zone needs two disks") };
    for (away, here) in [(blue, red), (red, blue)] {
        let holders: Vec<_> = world.devices().into_iter().filter(|host| host.has(away)).collect();
        let host = act.dice().pick(&holders).context("nobody has the disk")?;
        each(&holders, |host| host.unplug(away))?;
        let sectors = || super::damage::sectors(here).into_iter().map(|entry| entry.name).collect::<BTreeSet<_>>();
        let before = sectors();
        world.demand("healing", &host.name, "it backs up to the disk that is there", || {
            let said = backups::back_up(host, false).need_ok()?.text;
            ensure!(
                said.contains(&format!("/media/{}", away.name)) || said.contains("status: 3"),
                "it does not miss {}",
                away.name
            );
            ensure!(!sectors().is_subset(&before), "{} got nothing", here.name);
            Ok(())
        })?;
        act.hold();
        world.demand_now("backups", "", "nothing is written to an empty mount point", || {
            each(&holders, |host| host.sh(&format!("! ls -A /media/{} | grep . >&2", away.name)))
        })?;
        each(&holders, |host| host.plug(away))?;
    }
    Ok("a backup missed each disk, and stored sectors on the other".into())
}

fn move_disks(act: &Act) -> Result<String> {
    for disk in act.world.disks() {
        act.world.devices().iter().filter(|host| host.has(disk)).try_for_each(|host| host.unplug(disk))?;
        act.host()?.plug(disk)?;
    }
    Ok(String::new())
}
