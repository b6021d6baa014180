//! Copies of a device's disk: an image that is put back, and a clone that runs beside its original.

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::{Act, Kind};
use crate::workload::register;
use crate::world::{Host, Role, setup};

pub const KINDS: &[Kind] = &[
    Kind {
        devices: 3,
        level: 3,
        with: &["here", "elsewhere"],
        ..Kind::lone_fault(
            "old-image",
            old_image,
            "the disk is put back to how it was when the step began; `elsewhere` starts it at a new address, once the others have gone on",
        )
    },
    Kind { devices: 3, level: 3, ..Kind::lone_fault("clone", clone, "a second machine runs with a copy of the disk") },
];

/// Returns the revision of the last change.
fn take_changes(hosts: &[&Host]) -> Result<u64> {
    hosts.iter().try_fold(0, |_, host| {
        host.world.demand("healing", &host.name, "it takes a change", || {
            Ok(register::increase(host, true).need_ok()?.revision)
        })
    })
}

fn all_take_changes(act: &Act) -> Result<u64> {
    take_changes(&act.world.devices())
}

fn old_image(act: &Act) -> Result<String> {
    ensure!(["here", "elsewhere"].contains(&act.with), "`with` is `here` or `elsewhere`");
    let (host, mut moved) = (act.host()?, Ok(String::new()));
    setup::all_vote(act.world)?;
    let mut image = host.disk.state().image.clone();
    image.cut(None);
    act.hold();
    let revision = all_take_changes(act)?;
    super::power::cut(act, || {
        host.disk.state().image = image;
        if act.with == "elsewhere" {
            moved = take_changes(&act.other_devices()).and_then(|_| host.set_address(1 + act.number % 250));
        }
    })?;
    moved?;
    all_take_changes(act)?;
    Ok(format!("{} started with a disk from before revision {revision}", host.name))
}

fn clone(act: &Act) -> Result<String> {
    let (world, host) = (act.world, act.host()?);
    all_take_changes(act)?;
    let mut image = host.disk.state().image.clone();
    image.cut(None);
    let twin = world.add_host("clone#", Role::Outsider, host.program(), image)?;
    // Either of the two may be the one that backs up.
    let files = format!("{}/files/{}", crate::world::WORK, world.folder_of(&host.name));
    twin.sh(&format!("mkdir -p {0}; mount --bind {files} {0}", host.source()))?;
    world.disks().into_iter().filter(|disk| host.has(disk)).try_for_each(|disk| twin.plug(disk))?;
    twin.switch_on();
    let chain = format!(
        "chain c {{ type filter hook prerouting priority 0; ip saddr {} udp dport 7441 counter; }};",
        twin.address(0)
    );
    let packets = super::network::table(act, "bridge", &chain, || Ok(()))?;
    // The manual's advice: switch the copy off, and restart the original.
    twin.stop(Signal::KILL)?;
    host.stop(Signal::TERM)?;
    host.switch_on();
    all_take_changes(act)?;
    Ok(format!("the clone sent {packets} packets to the devices"))
}
