//! Disks that are sold, die, take turns or rot in the course of a life.

use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Context, Result, bail, ensure};

use super::{Act, Kind};
use crate::ending;
use crate::history::What;
use crate::util::{each, items, text};
use crate::workload::{backups, database, life, rescue};
use crate::world::disk::Disk;
use crate::world::image::Image;
use crate::world::{World, place};

const fn of_disk(kind: Kind) -> Kind {
    Kind { on: &["red"], ..kind }
}

pub const KINDS: &[Kind] = &[
    of_disk(Kind::event("evacuate", evacuate, "a new disk is added, and this one is evacuated, removed and sold")),
    of_disk(Kind::event("dead-disk", dead_disk, "the disk dies, is removed with its copies, and a new one is added")),
    of_disk(Kind::event("rot", rot, "a byte of a journal changes, and after a `check` the zone must mend it")),
    Kind {
        with: &["base", "difference"],
        ..of_disk(Kind::event("lose-system", lose_system, "the newest system data loses its `base` or `difference`"))
    },
    Kind::event("turns", turns, "takes its steps with one of two disks alone, and then with the other"),
];

/// The size of a journal's header.
const HEADER: usize = 4096;

fn demand(world: &World, that: &str, line: &str) -> Result<()> {
    let host = life::first(world)?;
    world.demand("healing", &host.name, that, || backups::command(host, line).need_ok().map(drop))
}

pub(super) fn take_away(world: &World, disk: &Disk) -> Result<()> {
    world.hosts().iter().filter(|host| host.has(disk)).try_for_each(|host| host.unplug(disk))
}

pub(super) fn attach(world: &World, disk: &Disk) -> Result<()> {
    if world.zone().disks_on.is_some() {
        return life::first(world)?.plug(disk);
    }
    world.devices().iter().try_for_each(|host| host.plug(disk))
}

fn target(act: &Act) -> Result<&'static Disk> {
    act.world.disks().into_iter().find(|disk| disk.name == act.victims[0]).context("`on` must name a disk")
}

pub(super) fn add_successor(act: &Act, old: &Disk) -> Result<()> {
    let name = format!("{}-{}", place(&old.name), act.number);
    let new = Box::leak(Box::new(Disk::new(&name, Image::default())?));
    attach(act.world, new)?;
    act.world.replace_disk(new);
    demand(act.world, "a disk is added", &format!("target add /media/{name}/zone --name {name}"))
}

fn evacuate(act: &Act) -> Result<String> {
    let world = act.world;
    let host = life::first(world)?;
    let old = target(act)?;
    add_successor(act, old)?;
    demand(world, "an evacuation begins", &format!("target evacuate {}", old.name))?;
    world.demand("healing", &host.name, "an evacuation ends", || {
        let listed = host.list("targets")?.into_iter().find(|t| t["name"] == old.name).context("it is not listed")?;
        ensure!(listed["left_to_copy"] == 0, "{listed}");
        Ok(())
    })?;
    demand(world, "an evacuated target is removed", &format!("target remove {}", old.name))?;
    take_away(world, old).map(|()| format!("{} is sold", old.name))
}

pub(super) fn destroy(world: &World, disk: &Disk) -> Result<()> {
    world.history.note(&disk.name, What::Harmed);
    take_away(world, disk)?;
    // Open files outlive the mount.
    disk.cut(None)?;
    world.workload.life.release();
    Ok(())
}

fn dead_disk(act: &Act) -> Result<String> {
    let world = act.world;
    let host = life::first(world)?;
    let old = target(act)?;
    let is_only = world.targets().len() == 1;
    if !is_only {
        // Only then is the other target sure to have it all.
        ending::rest(world)?;
    }
    destroy(world, old)?;
    world.workload.life.has_losses.store(is_only, SeqCst);
    add_successor(act, old)?;
    demand(world, "a dead target is removed", &format!("target remove {} --lose-copies", old.name))?;
    each(&world.devices(), |device| life::back_up(device))?;
    if world.zone().database.is_some() {
        database::back_up(host)?;
    }
    life::survey(host, is_only)?;
    if is_only {
        world.demand("healing", &host.name, "it forgets the lost backups", || {
            // A new backup of one device carries the lost folders of the others, so only the newest is whole.
            let newest = backups::kept(host)?.into_iter().next().context("there is no backup")?;
            let all = host.list("checkpoints")?;
            let older = all.iter().skip_while(|c| c["id"] != newest).skip(1).filter(|c| c["state"] == "published");
            let lost: Vec<_> = older.map(|c| text(&c["id"]).to_owned()).collect();
            if lost.is_empty() { Ok(()) } else { backups::forget(host, &lost).need_ok().map(drop) }
        })?;
    }
    world.workload.life.has_losses.store(false, SeqCst);
    Ok(format!("{} is dead", old.name))
}

fn rot(act: &Act) -> Result<String> {
    let world = act.world;
    let host = life::first(world)?;
    let disk = target(act)?;
    let mut dice = act.dice();
    let mut round = 0;
    let name = world.until(|| {
        // A backup may just have taken all journals over.
        round += 1;
        life::save(host, &format!("work-{}-{round}", act.number), true)?;
        let image = &mut disk.state().image;
        let mut journals = image.walk();
        journals
            .retain(|e| e.path.extension().is_some_and(|e| e == "zwj") && image.inodes[&e.inode].content.len > HEADER);
        let entry = journals.get(dice.below(journals.len())).context("the disk has no journal")?;
        world.history.note(&disk.name, What::Harmed);
        let content = &mut image.inodes.get_mut(&entry.inode).context("the journal is gone")?.content;
        let at = HEADER + dice.below(content.len - HEADER);
        content.write(at, &[content.read(at, 1)[0] ^ 1]);
        image.sync(entry.inode);
        Ok(entry.name.clone())
    })?;
    ending::check(host).map(|()| format!("{} was hit", name.display()))
}

/// The name of the file with that part of the newest system data, if this is a difference.
fn system_file(act: &Act, disk: &Disk) -> Result<Option<String>> {
    let listed = life::first(act.world)?.run("sector ls")?;
    let sectors = items(&listed["sectors"]);
    let newest = sectors.iter().rfind(|s| s["system"] == true).context("there is no system data")?;
    let Some(base) = sectors.iter().find(|s| s["id"] == newest["base"]) else { return Ok(None) };
    let part = if act.with == "base" { base } else { newest };
    let copy = items(&part["copies"]).iter().find(|c| c["target"] == *disk.name && c["state"] == "stored");
    Ok(copy.map(|copy| format!("{}.zws", text(&copy["id"]))))
}

fn lose_system(act: &Act) -> Result<String> {
    let world = act.world;
    let host = life::first(world)?;
    let disk = target(act)?;
    let mut round = 0;
    // A young zone writes whole states.
    let name = loop {
        round += 1;
        ensure!(round <= 40, "the zone writes no difference");
        life::write_note(host, &format!("work-{}-{round}", act.number))?;
        life::back_up(host)?;
        if let Some(name) = world.until(|| system_file(act, disk))? {
            break name;
        }
    };
    let file = super::damage::sectors(disk).into_iter().find(|file| file.name == *name).context("it is gone")?;
    world.history.note(&disk.name, What::Harmed);
    disk.state().image.name(vec![(file.folder, file.name, None)]);
    disk.state().image.sync(file.folder);
    world.demand("fire", &disk.name, "rescue.py falls back to older system data", || {
        let typed = rescue::run(world, disk, &["--list"])?;
        ensure!(matches!(typed.code, Some(0 | 3)) && !typed.said.contains("no system data"), "{}", typed.said);
        Ok(())
    })?;
    // Nobody tells the zone. The second backup would build on the same base.
    life::back_up(host)?;
    life::back_up(host)?;
    world.demand("fire", &disk.name, "the head leads to whole system data again", || {
        let typed = rescue::run(world, disk, &["--list"])?;
        ensure!(typed.code == Some(0) && !typed.said.contains("LOOKING THROUGH"), "{}", typed.said);
        Ok(())
    })?;
    Ok(format!("{name} was lost after {round} backups"))
}

fn turns(act: &Act) -> Result<String> {
    let world = act.world;
    let [red, blue] = world.disks()[..] else { bail!("the zone needs two disks") };
    let swap_every = |time: &str| {
        let line = |disk: &Disk| format!("target set {} --swap-every={time}", disk.name);
        [red, blue].into_iter().try_for_each(|disk| demand(world, "a disk's turns are set", &line(disk)))
    };
    swap_every("7d")?;
    take_away(world, blue)?;
    act.hold();
    take_away(world, red)?;
    attach(world, blue)?;
    act.hold();
    attach(world, red)?;
    // Disks in turns count as one copy, and the rest of a life needs one on each target.
    swap_every("").map(|()| String::new())
}
