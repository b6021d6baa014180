//! The nights of a house, and the events that only it has.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::{Act, Kind};
use crate::ending;
use crate::history::{Folder, YEAR_DAYS};
use crate::schedule::BUCKET;
use crate::util::{each, items, sh, text};
use crate::workload::{backups, files, life, nights, promises, register};
use crate::world::{Host, Role, WORK, World, cloud, computer, place, setup};

const fn of_house(kind: Kind) -> Kind {
    Kind { needs_house: true, ..kind }
}

pub const KINDS: &[Kind] = &[
    of_house(Kind {
        with: &["1"],
        ..Kind::event("night", night, "all is off until that day; then its work is backed up, and the cost measured")
    }),
    of_house(Kind::event("safe", safe, "each target alone must give what `status` says of it")),
    of_house(Kind {
        level: 4,
        ..Kind::event("computer", add_computer, "a computer arrives, whose files are fetched by SFTP")
    }),
    of_house(Kind::event("film", film, "`safe`, while a film keeps the bucket behind the disk")),
    of_house(Kind {
        on: &["laptop"],
        with: &["100"],
        ..Kind::event(
            "drawer",
            drawer,
            "the device misses its steps and so many changes, and is back in the next night",
        )
    }),
    of_house(Kind {
        on: &["laptop"],
        with: &["later", "at-once"],
        level: 5,
        ..Kind::event(
            "ransomware",
            ransomware,
            "its letters are ruined and backed up; `undo` follows `later` or `at-once`",
        )
    }),
];

const FILM: &str = "film";
const FILM_BYTES: usize = 1 << 20;
/// The film needs a minute at this rate.
const CRAWL: &str = "128kbit";

fn night(act: &Act) -> Result<String> {
    let night = nights::live(act.world, act.amount()? as u64, &mut act.dice())?;
    Ok(format!("day {} of year {}, {} backups so far", night.day % YEAR_DAYS, night.year(), night.backups))
}

fn safe(act: &Act) -> Result<String> {
    promises::prove(act.world).map(|_| String::new())
}

fn add_computer(act: &Act) -> Result<String> {
    computer::set_up(act.world).map(|()| computer::SOURCE.into())
}

/// Backs up a film while the line crawls. Returns when `status` says that the disk has it, and has recorded that.
pub(super) fn begin_film(act: &Act) -> Result<()> {
    let world = act.world;
    let first = life::first(world)?;
    let folder = place(&first.name);
    promises::wait(world)?;
    cloud::set_upload(world.host(BUCKET)?, CRAWL)?;
    files::write(world, folder, FILM, Some(&act.dice().noise(FILM_BYTES)))?;
    let written = world.now();
    std::thread::spawn(move || backups::back_up(first, false));
    world.demand("safe", &first.name, "a slow bucket does not hold up the disk", || {
        promises::ask(world)?.need(&world.disks()[0].name, &[folder], written)
    })?;
    let lags = promises::prove(world)?.need(BUCKET, &[folder], written).is_err();
    ensure!(lags, "the bucket has the film already");
    Ok(())
}

/// The line has its usual rate again. The film is deleted, so that the house does not grow.
pub(super) fn end_film(world: &World) -> Result<()> {
    cloud::set_upload(world.host(BUCKET)?, cloud::UPLOAD)?;
    files::write(world, place(&life::first(world)?.name), FILM, None)
}

/// The bucket may know of the film's backup, whose only copy has burnt. `check` must tell of that, and the person forgets
/// it. The backups from before the film are `whole`, and stay owed.
pub(super) fn forget_burnt_film(first: &Host, whole: &[String]) -> Result<()> {
    let world = first.world;
    let mut lost = world.until(|| backups::kept(first))?;
    lost.retain(|id| !whole.contains(id) && !backups::restore(first, id).is_ok());
    if lost.is_empty() {
        return Ok(());
    }
    world.demand("kept", &first.name, "`check` tells of a backup that has burnt", || {
        let check = first.attempt("check")?;
        ensure!(check.json["clean"] == false, "{lost:?} do not restore, but: {}", check.said);
        Ok(())
    })?;
    world.demand("healing", &first.name, "it forgets that backup", || backups::forget(first, &lost).need_ok())?;
    // Its sectors leave when the next backup is stored.
    life::back_up(first)
}

fn film(act: &Act) -> Result<String> {
    begin_film(act)?;
    end_film(act.world)?;
    nights::settle(act.world, nights::dusk(act.world)?).map(|()| "the bucket was behind".into())
}

fn drawer(act: &Act) -> Result<String> {
    let host = act.host()?;
    ensure!(place(&host.name) == "laptop", "only the laptop fits into a drawer");
    let changes = act.amount()? as u64;
    setup::all_vote(act.world)?;
    host.state().role = Role::Outsider;
    let end = host.stop(Signal::TERM)?;
    act.hold();
    // These stand for the nights that were left out.
    act.world.demand_now("healing", "", "the zone takes many changes", || {
        let first = life::first(act.world)?;
        let goal = act.world.until(|| first.request("GET", "zone", "", "")?.revision())? + changes;
        each(&act.world.devices(), |host| register::change_until(host, goal))
    })?;
    host.state().role = Role::Device;
    Ok(end)
}

fn alarms(host: &Host) -> Result<Vec<Value>> {
    let status = host.attempt("status")?;
    ensure!(status.json["type"] == "answer", "{}", status.said);
    Ok(items(&status.json["troubles"]).iter().filter(|trouble| trouble["kind"] == "sudden-change").cloned().collect())
}

fn need_alarm(host: &Host, is_wanted: bool) -> Result<()> {
    let alarms = alarms(host)?;
    ensure!(alarms.is_empty() != is_wanted, "the alarms are {}", Value::from(alarms));
    Ok(())
}

/// Before level 5, the first backup of restored files looks like a sudden change. The person types what `status` shows.
pub(super) fn answer_alarms(host: &Host) -> Result<()> {
    host.world.demand("healing", &host.name, "`that-was-me` ends an alarm", || {
        for alarm in alarms(host)? {
            for command in items(&alarm["commands"]).iter().map(text).filter(|line| line.contains("that-was-me")) {
                host.run(command.trim_start_matches("zoneward "))?;
            }
        }
        need_alarm(host, false)
    })
}

fn files_of(folder: &str) -> Result<Folder> {
    files::read(format!("{WORK}/files/{folder}").as_ref())?.folders.remove(folder).context("the folder is gone")
}

/// The commands are those of `docs/recovery/ransomware.md`.
fn ransomware(act: &Act) -> Result<String> {
    let world = act.world;
    let host = act.host()?;
    let folder = place(&host.name);
    ensure!(["later", "at-once"].contains(&act.with), "`with` is `later` or `at-once`");
    let good = files_of(folder)?;
    world.demand("safe", &host.name, "no alarm is open before the ruin", || need_alarm(host, false))?;
    let mut dice = act.dice();
    let ending = if dice.one_in(2) { ".locked" } else { "" };
    for name in (0..files::LETTERS).map(files::letter) {
        files::write(world, folder, &format!("{name}{ending}"), Some(&dice.noise(files::LETTER_BYTES)))?;
        if !ending.is_empty() {
            files::write(world, folder, &name, None)?;
        }
    }
    life::back_up(host)?;
    world.demand("safe", &host.name, "`status` raises the alarm", || need_alarm(host, true))?;
    if act.with == "later" {
        ending::rest(world)?;
    }
    act.hold();
    world.demand_now("safe", &host.name, "`undo` gives each ruined file its good version", || {
        host.run(&format!("undo {} --apply", host.source()))?;
        // The source is a whole disk, so the ruined files are put aside inside it.
        sh(&format!("rm -r {WORK}/files/{folder}/.zoneward-kept-*"))?;
        let mended = files_of(folder)?;
        for name in good.keys().chain(mended.keys()).filter(|name| name.contains(".txt")) {
            ensure!(good.get(name) == mended.get(name), "{name} is {:?}, not {:?}", mended.get(name), good.get(name));
        }
        Ok(())
    })?;
    files::adopt(world, folder)?;
    life::back_up(host)?;
    world.demand("safe", &host.name, "the alarm ends", || need_alarm(host, false))?;
    Ok(format!("{} letters were ruined as NAME{ending}", files::LETTERS))
}
