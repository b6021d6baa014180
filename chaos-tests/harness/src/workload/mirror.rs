//! A folder or a disk with a mirror, and a program that counts in it. Zoneward starts and stops the program.
//!
//! The two folders lie on ext4, in loop devices: a mirror is synced with `syncfs`, which FUSE does not pass on.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::history::What;
use crate::util::{items, pause, sh, text};
use crate::world::{HARNESS, Host, WORK, World};

/// Seconds of silence after which the mirror takes over.
const AUTO: u32 = 30;
const DISK: &str = "disk://cloud";
/// The disk has each number twice, so many bytes apart.
const HALF: u64 = 4 << 20;
/// The program waits for a backup of its disk for at most this time.
const HOLD: Duration = Duration::from_secs(20);

fn socket() -> String {
    format!("{WORK}/service")
}

fn tell(host: &str, what: What) -> Result<()> {
    UnixDatagram::unbound()?.send_to(&serde_json::to_vec(&(host, what))?, socket())?;
    Ok(())
}

/// How far these bytes count from 1.
fn count(bytes: &[u8]) -> u64 {
    bytes.chunks(8).zip(1u64..).take_while(|(bytes, n)| *bytes == n.to_be_bytes()).count() as u64
}

/// The program. It reports each number once that is on the disk.
pub fn service(host: &str, folder: &Path) -> Result<()> {
    let (path, pid) = (folder.join("numbers"), std::process::id());
    let found = count(&fs::read(&path)?);
    tell(host, What::Serves { pid, found })?;
    let mut file = File::options().append(true).open(path)?;
    file.set_len(found * 8)?;
    for number in found + 1..u64::MAX {
        file.write_all(&number.to_be_bytes())?;
        file.sync_all()?;
        tell(host, What::Served { pid, number })?;
        pause(0.2);
    }
    Ok(())
}

/// The program of a disk. It does not start if the halves of the disk are from different times.
pub fn disk_service(host: &str, place: &Path) -> Result<()> {
    let (path, pid) = (if place.is_dir() { place.join("disk.raw") } else { place.to_owned() }, std::process::id());
    let bytes = fs::read(&path)?;
    let [first, found] = [0, HALF].map(|at| count(&bytes[at as usize..]));
    ensure!(first == found || first == found + 1, "the disk is torn: it has {first} and {found}");
    tell(host, What::Serves { pid, found })?;
    let (disk, gate) = (File::options().write(true).open(path)?, File::create(format!("{WORK}/gate"))?);
    let is_held = || {
        fs::metadata(format!("{WORK}/hold"))
            .and_then(|it| it.modified())
            .is_ok_and(|at| at.elapsed().is_ok_and(|age| age < HOLD))
    };
    let mut number = found;
    loop {
        gate.lock()?;
        if !is_held() {
            for at in [0, HALF] {
                disk.write_all_at(&(number + 1).to_be_bytes(), at + number * 8)?;
                disk.sync_all()?;
            }
            number += 1;
            tell(host, What::Served { pid, number })?;
        }
        gate.unlock()?;
        pause(0.2);
    }
}

/// The mirrored source, as a command on this host names it.
pub fn source(host: &Host) -> String {
    if host.world.zone().mirror_disk { DISK.into() } else { folder(host) }
}

/// Without `--auto`, only a boot makes the daemon start the program again.
pub fn new_boot(host: &Host) -> Result<()> {
    if host.world.zone().mirror_disk {
        fs::write(host.path("boot-id"), fs::read("/proc/sys/kernel/random/uuid")?)?;
    }
    Ok(())
}

fn commands(host: &Host) -> String {
    format!("--start {} --stop {}", host.path("start"), host.path("stop"))
}

fn folder(host: &Host) -> String {
    host.path("srv/cloud")
}

/// The two devices with a folder.
pub fn sides(world: &World) -> Vec<&'static Host> {
    world.devices().into_iter().take(if world.zone().mirror { 2 } else { 0 }).collect()
}

/// The loop device goes with its mount.
fn mount(host: &Host) -> Result<()> {
    sh(&format!("mount -o loop {0}.img {0}", host.path("srv"))).map(drop)
}

/// Loses what is not synced, if the host has such a folder.
pub fn cut(host: &Host) -> Result<()> {
    let place = host.path("srv");
    if !fs::exists(format!("{place}.img"))? {
        return Ok(());
    }
    // The old mount lasts until the killed processes are gone, so the new one gets a copy of the image.
    sh(&format!(
        "xfs_io -x -c shutdown {place}; umount --lazy {place}; cp {place}.img {place}.new; mv {place}.new {place}.img"
    ))?;
    mount(host)
}

pub fn set_up(world: &'static World) -> Result<()> {
    let reports = UnixDatagram::bind(socket())?;
    world.keep_doing(0.0, move || {
        let mut bytes = [0; 256];
        let len = reports.recv(&mut bytes)?;
        let (host, what): (String, What) = serde_json::from_slice(&bytes[..len])?;
        world.history.note(&host, what);
        Ok(())
    });
    let [live, other] = sides(world)[..] else { anyhow::bail!("a mirror needs two devices") };
    for host in [live, other] {
        ensure!(host.program().level >= 3, "the release {} has no mirrors", host.program().name);
        let verb = if world.zone().mirror_disk { "disk-service" } else { "service" };
        let (dir, serve) = (host.path(""), format!("{HARNESS} {verb} {} $ZONEWARD_SOURCE", host.name));
        // The lock is held from before `start` ends until the program has ended.
        let start =
            format!("exec 9>{dir}lock; flock -n 9 || exit 0; setsid {serve} >/dev/null 2>&1 & echo $! >{dir}pid");
        let stop = format!("flock -n {dir}lock true || kill $(cat {dir}pid); flock {dir}lock true");
        fs::write(host.path("start"), format!("#!/bin/sh\n{start}\n"))?;
        fs::write(host.path("stop"), format!("#!/bin/sh\n{stop}\n"))?;
        sh(&format!("cd {dir}; chmod +x start stop; mkfs.ext4 -q srv.img 256M"))?;
        mount(host)?;
    }
    if world.zone().mirror_disk {
        return set_up_disk(live, other);
    }
    let source = folder(live);
    sh(&format!("mkdir {source}; touch {source}/numbers; sync -f {source}"))?;
    for (host, line) in [
        (live, format!("source add {source} --copies {}", world.zone().targets().len())),
        (live, format!("backup {source}")),
        (other, format!("mirror add {source} --to {} {}", folder(other), commands(other))),
        (live, format!("mirror set {source} {} --auto {AUTO}", commands(live))),
        (other, format!("mirror set {} --auto {AUTO}", folder(other))),
        (other, "mirror update".into()),
    ] {
        world.demand("healing", &host.name, "a mirror is set up", || host.run(&line))?;
    }
    live.sh(&format!("ZONEWARD_SOURCE={source} {}", live.path("start"))).map(drop)
}

/// A disk that is written cannot be backed up, so the source's commands make the program wait.
fn set_up_disk(live: &Host, other: &Host) -> Result<()> {
    let (world, disk) = (live.world, live.path("srv/original.raw"));
    sh(&format!("head -c 1M /dev/urandom | dd of={disk} bs=1M seek=8 iflag=fullblock; sync -f {disk}"))?;
    fs::write(format!("{WORK}/before"), format!("#!/bin/sh\ntouch {WORK}/hold; flock {WORK}/gate true\n"))?;
    fs::write(format!("{WORK}/after"), format!("#!/bin/sh\nrm -f {WORK}/hold\n"))?;
    sh(&format!("chmod +x {WORK}/before {WORK}/after"))?;
    for host in [live, other] {
        new_boot(host)?;
        host.sh(&format!("mount --bind {} /proc/sys/kernel/random/boot_id", host.path("boot-id")))?;
        // A daemon notes the boot when it starts.
        host.stop(Signal::TERM)?;
        host.start()?;
    }
    let copies = world.zone().targets().len();
    for (host, line) in [
        (
            live,
            format!("source add {DISK} --from {disk} --copies {copies} --before {WORK}/before --after {WORK}/after"),
        ),
        (live, format!("backup {DISK}")),
        (other, format!("mirror add {DISK} --to {} {}", folder(other), commands(other))),
        (other, format!("source allow {DISK}")),
        (live, format!("mirror set {DISK} {}", commands(live))),
        (other, "mirror update".into()),
    ] {
        world.demand("healing", &host.name, "a mirror is set up", || host.run(&line))?;
    }
    live.sh(&format!("ZONEWARD_SOURCE={disk} {}", live.path("start"))).map(drop)
}

/// The device whose folder is in this state.
pub fn side_that_is(world: &World, state: &str) -> Result<&'static Host> {
    let sources = world.any_device()?.list("sources")?;
    let found = sources.iter().flat_map(|s| items(&s["mirrors"])).find(|mirror| mirror["state"] == state);
    world.host(text(&found.with_context(|| format!("no folder is {state}"))?["device"]))
}

/// Does what the manual asks for after a takeover. The program must then run where the folder is live.
pub fn mend(world: &World) -> Result<()> {
    world.demand("healing", "", "the mirrored program runs", || {
        if let Ok(apart) = side_that_is(world, "apart") {
            let to = if world.zone().mirror_disk { format!("--to {}", folder(apart)) } else { String::new() };
            apart.run(&format!("mirror rejoin {} {to} --apply", source(apart)))?;
        }
        if world.zone().mirror_disk {
            // The original disk's `--start` goes when it rejoins.
            let first = sides(world)[0];
            first.run(&format!("mirror set {DISK} {}", commands(first)))?;
        }
        serves(side_that_is(world, "live")?)
    })
}

pub fn serves(host: &Host) -> Result<()> {
    let history = host.world.history;
    let writes =
        history.wait_for(Duration::from_secs(2), |e| e.host == host.name && matches!(e.what, What::Served { .. }));
    ensure!(writes, "it writes nothing on {}", host.name);
    Ok(())
}
