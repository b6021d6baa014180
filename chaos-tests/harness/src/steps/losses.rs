//! Devices that are lost for good, and what the manual tells their owner to do.

use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::{Act, Kind};
use crate::history::{Op, What};
use crate::schedule::BUCKET;
use crate::util::{each, lock, text};
use crate::workload::{backups, database, files, life, nights};
use crate::world::image::Image;
use crate::world::{Host, Role, WORK, World, computer, place, setup};

const fn of_another(kind: Kind) -> Kind {
    Kind { on: &["desktop"], devices: 2, ..kind }
}

pub const KINDS: &[Kind] = &[
    of_another(Kind::event("dies", dies, "the device never starts again")),
    of_another(Kind::event("remove", remove, "`node remove` for a device, which stays off")),
    of_another(Kind::event("stolen", stolen, "the device is removed without hearing of it, and goes on writing")),
    of_another(Kind {
        with: &["whole", "in-parts"],
        ..Kind::event("replace", replace, "a new device takes a lost one's place, and restores `whole` or `in-parts`")
    }),
    Kind::event("fire", fire, "all devices and the database burn, and come back from the targets"),
];

/// The name by which the zone knows a device.
fn node(host: &Host) -> String {
    let place = place(&host.name);
    lock(&host.world.names).get(place).map_or(place, String::as_str).into()
}

fn is_listed(world: &World, node: &str) -> Result<bool> {
    Ok(life::first(world)?.list("nodes")?.iter().any(|listed| listed["name"] == node))
}

fn lose(host: &Host) -> Result<String> {
    host.state().role = Role::Outsider;
    host.stop(Signal::KILL)
}

fn victim(act: &Act) -> Result<&'static Host> {
    let host = act.host()?;
    ensure!(host.name != life::first(act.world)?.name, "only a fire takes the first device");
    if host.is(Role::Device) {
        setup::all_vote(act.world)?;
    }
    Ok(host)
}

fn dies(act: &Act) -> Result<String> {
    lose(victim(act)?)
}

fn take_out(host: &Host) -> Result<String> {
    let first = life::first(host.world)?;
    let node = node(host);
    host.world.demand("healing", &first.name, "a device is removed", || {
        let said = backups::command(first, &format!("node remove {node} --yes")).text;
        ensure!(!is_listed(host.world, &node)?, "it is still listed. {said}");
        Ok(format!("{node} is no longer listed"))
    })
}

fn remove(act: &Act) -> Result<String> {
    let host = victim(act)?;
    lose(host)?;
    take_out(host)
}

fn stolen(act: &Act) -> Result<String> {
    let world = act.world;
    let host = victim(act)?;
    ensure!(host.is_up(), "{} does not run", host.name);
    host.state().role = Role::Outsider;
    // A daemon ends when it hears of its removal.
    host.may_end.store(true, SeqCst);
    let proof = super::network::part(act, &[host], &world.devices(), || {
        take_out(host)?;
        life::back_up(life::first(world)?)?;
        files::write_astray(world, place(&host.name), life::NOTE, &act.dice().noise(100))?;
        // It may rightly fail.
        host.attempt(&format!("{} {}", if act.dice().one_in(2) { "backup" } else { "versions" }, host.source()))
            .map(drop)
    })?;
    lose(host).map(|_| proof)
}

/// Records the device's own folder, after a command has restored it in place.
fn put_back(host: &Host, command: impl Fn() -> Result<()>) -> Result<()> {
    let folder = place(&host.name);
    host.world.demand("kept", &host.name, "a new device gets its files back", || {
        let restored = host.world.history.call(&host.name, Op::Latest { folder: folder.into() }, || {
            command()?;
            files::read(format!("{WORK}/files/{folder}").as_ref())
        });
        restored.need_ok().map(drop)
    })?;
    // The fire of a house takes work that no target had yet.
    if host.world.zone().house { files::adopt(host.world, folder) } else { Ok(()) }
}

/// With `is_in_parts`, one file is left for a second restore, and the step lasts between the two.
fn succeed(act: &Act, old: &Host, is_in_parts: bool) -> Result<String> {
    let world = act.world;
    let first = life::first(world)?;
    let node = node(old);
    let has_left = !world.until(|| is_listed(world, &node))?;
    let mut names = files::destroy(place(&old.name))?;
    let new = setup::join_as(first, &format!("{}-#", place(&old.name)), has_left.then_some(&node))?;
    if !has_left {
        world.demand("healing", &new.name, "it replaces a device", || {
            let said = backups::command(new, &format!("node replace {node} {}", new.name)).text;
            ensure!(!is_listed(world, &node)?, "{node} is still listed. {said}");
            Ok(())
        })?;
        lock(&world.names).insert(place(&old.name).into(), new.name.clone());
    }
    let restore = |paths: &str| new.run(&format!("restore latest {paths} --in-place")).map(drop);
    if is_in_parts {
        names.swap_remove(act.dice().below(names.len()));
        let paths: String = names.iter().map(|name| format!("{}/{name} ", new.source())).collect();
        world.demand("kept", &new.name, "a new device gets some files back", || restore(&paths))?;
        act.hold();
    }
    put_back(new, || restore(&new.source()))?;
    life::back_up(new)?;
    if world.zone().house && new.program().level < 5 {
        super::house::answer_alarms(new)?;
    }
    Ok(format!("{} has the files of {node}", new.name))
}

fn replace(act: &Act) -> Result<String> {
    ensure!(["whole", "in-parts"].contains(&act.with), "`with` is `whole` or `in-parts`");
    let old = victim(act)?;
    lose(old)?;
    succeed(act, old, act.with == "in-parts")
}

/// The fire comes while the bucket lacks the last backup, and takes the disk too.
fn burn_house(act: &Act) -> Result<()> {
    let world = act.world;
    super::house::begin_film(act)?;
    act.hold();
    for host in world.devices() {
        host.state().is_halted = true;
        host.begin_stop(Signal::KILL);
        host.signal_all(Signal::KILL);
        lose(host)?;
        // Packets that the kernel still holds would reach the bucket.
        host.set_link(false)?;
        world.history.note(place(&host.name), What::Unsaved);
    }
    super::targets::destroy(world, world.disks()[0])?;
    super::house::end_film(world)
}

/// The steps of `docs/recovery/disaster.md`.
fn fire(act: &Act) -> Result<String> {
    let world = act.world;
    let old = life::first(world)?;
    let others: Vec<_> = world.devices().into_iter().filter(|host| host.name != old.name).collect();
    let is_house = world.zone().house;
    let mut whole = Vec::new();
    if is_house {
        whole = world.until(|| backups::kept(old))?;
        burn_house(act)?;
    } else {
        each(&world.devices(), |host| lose(host))?;
    }
    world.history.note("", What::Burnt);
    files::destroy(place(&old.name))?;
    let new = world.add_host(&format!("{}-#", place(&old.name)), Role::Outsider, old.program(), Image::default())?;
    let targets = if is_house { vec![BUCKET] } else { world.targets() };
    for disk in world.disks().into_iter().filter(|disk| targets.contains(&disk.name.as_str())) {
        new.plug(disk)?;
    }
    let used = targets[act.dice().below(targets.len())];
    let way = setup::way_to(world, used)?;
    let with_words = |line: &str| new.run_with_words(line);
    let recover = format!("recover --target {way} --as {} --in-place --api off", node(old));
    let has_begun = || std::path::Path::new(&new.home()).exists();
    put_back(new, || with_words(if has_begun() { "recover --in-place --api off" } else { &recover }))?;
    let listed = new.run("target ls")?;
    for target in listed["targets"].as_array().into_iter().flatten() {
        let name = text(&target["name"]);
        if targets.contains(&name) {
            continue;
        }
        if text(&target["url"]).ends_with(&way) {
            // A target that was added after the last backup comes back under another name.
            new.run(&format!("target set {name} --name {used}"))?;
        } else {
            let line = format!("target remove {name} --lose-copies");
            world.demand("fire", &new.name, "a target that is gone is removed", || with_words(&line))?;
        }
    }
    let known = new.run("target ls")?;
    let is_known = |name: &str| known["targets"].as_array().into_iter().flatten().any(|target| target["name"] == name);
    world.demand("fire", &new.name, "the words set a passphrase", || with_words("key passphrase"))?;
    setup::make_token(new)?;
    new.start()?;
    new.state().role = Role::Device;
    // The zone knows no other disk that was added after its last backup, so that one begins anew.
    for disk in world.disks().into_iter().filter(|disk| !is_known(&disk.name)) {
        super::targets::take_away(world, disk)?;
        super::targets::add_successor(act, disk)?;
    }
    life::back_up(new)?;
    if world.zone().database.is_some() {
        database::bring_back(new)?;
    }
    others.iter().try_for_each(|old| succeed(act, old, false).map(drop))?;
    if world.host(computer::NAME).is_ok() {
        computer::bring_back(new)?;
    }
    if is_house {
        super::house::forget_burnt_film(new, &whole)?;
        nights::print_kit(new)?;
    }
    Ok(format!("{} devices are back", 1 + others.len()))
}
