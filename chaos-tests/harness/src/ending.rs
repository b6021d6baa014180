//! The end of each run. All faults are over: the zone must heal, give back all that it acknowledged, and outlive a fire.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::history::{Answer, Op, What};
use crate::schedule::{BUCKET, Client, Sources};
use crate::util::{digest, each, items, lock, sh, text};
use crate::workload::{self, backups, events, life, mirror, register, rescue};
use crate::world::image::Image;
use crate::world::{Host, Role, World, setup, store};

pub fn run(world: &'static World) -> Result<()> {
    workload::hold(world)?;
    if world.zone().house {
        workload::promises::wait(world)?;
    }
    let devices = world.devices();
    let first = *devices.first().context("no device is left")?;
    if world.zone().outage {
        return workload::probes::end(first);
    }
    if world.job.schedule.has("clock") {
        schedules_go_on(first)?;
    }
    for host in &devices {
        world.demand("healing", &host.name, "it takes a change", || register::increase(host, false).need_ok())?;
    }
    if world.zone().mirror {
        mirror::mend(world)?;
    }
    if world.zone().store {
        store::back_up(first)?;
    }
    // Before new backups replace the system data that the faults have met.
    check(first)?;
    each(&devices, |host| {
        world.demand("healing", &host.name, "it backs up", || backups::back_up(host, false).need_ok())
    })?;
    rest(world)?;
    check(first)?;
    for host in devices.iter().filter(|host| events::is_followed(host)) {
        world
            .demand("reads", &host.name, "a copy that follows the events equals the list", || events::compare(host))?;
    }
    if world.zone().life {
        // The zone's rules decide which backups are owed.
        life::survey(first, true)?;
        fire(world, &world.until(|| backups::kept(first))?)?;
        // A cost that is too high ends the run, so it is judged last.
        if world.zone().house {
            world.history.note("", What::Aged);
        }
        return Ok(());
    }
    let kept = world.until(|| backups::kept(first))?;
    let mut owed: BTreeSet<String> = kept.iter().cloned().collect();
    owed.extend(world.history.look(crate::invariants::backups::owed));
    for (checkpoint, host) in owed.iter().zip(devices.iter().cycle()) {
        world
            .demand("backups", &host.name, "a kept backup restores", || backups::restore(host, checkpoint).need_ok())?;
    }
    if world.zone().clients.contains(&Client::Prunes) {
        keep_only_new(first, &kept)?;
    }
    fire(world, &world.until(|| backups::kept(first))?)
}

/// A whole new catalog names content in old sectors. These must outlast the backups that wrote them.
fn keep_only_new(host: &Host, old: &[String]) -> Result<()> {
    let world = host.world;
    world.demand("healing", &host.name, "it writes a whole catalog", || host.run("backup --synthetic"))?;
    world.demand("healing", &host.name, "it forgets backups", || {
        let left: Vec<_> = backups::kept(host)?.into_iter().filter(|id| old.contains(id)).collect();
        if !left.is_empty() {
            backups::forget(host, &left).need_ok()?;
        }
        // Sectors are freed when the next backup is stored.
        backups::back_up(host, false).need_ok()
    })?;
    rest(world)?;
    world.demand("backups", &host.name, "the last backup restores without the older ones", || {
        backups::restore(host, backups::kept(host)?.first().context("none is left")?).need_ok().map(drop)
    })
}

/// After a wrong clock, an hourly schedule must be due within the hour.
fn schedules_go_on(host: &Host) -> Result<()> {
    let cron = sh("date -u -d '50 minutes' '+%-M * * * *'")?;
    host.world.demand("healing", &host.name, "schedules go on", || {
        host.finish(
            host.command(&host.program(), "schedule set probe --time-zone UTC --cron", false).arg(cron.trim()),
        )?;
        let (probe, limit) = (host.get("schedules/probe")?, sh("date -u -d '1 hour' +%FT%T")?);
        ensure!(probe["at"].as_str().is_some_and(|at| *at < *limit), "the next hourly backup is at {}", probe["at"]);
        host.run("schedule remove probe").map(drop)
    })
}

/// Reads all stored data. That also tells the zone of damage, which it must then mend.
pub fn check(host: &Host) -> Result<()> {
    let world = host.world;
    world.demand("healing", &host.name, "`check --read-data` passes", || {
        let typed = host.attempt("check --read-data")?;
        for finding in items(&typed.json["findings"]).iter().filter(|f| f["damage"] == true && f["target"].is_string())
        {
            world.history.note(text(&finding["target"]), What::Accused { of: finding.to_string() });
        }
        ensure!(typed.code == Some(0), "{}", typed.said);
        Ok(())
    })
}

/// Fails while a checkpoint is not published, or a sector with content lacks a copy.
pub fn all_is_stored(host: &Host) -> Result<()> {
    for c in host.list("checkpoints")? {
        ensure!(!matches!(text(&c["state"]), "running" | "stored"), "this is not published: {c}");
    }
    for sector in host.list("sectors")?.iter().filter(|s| s["system"] == false && s["state"] == "sealed") {
        let stored = items(&sector["copies"]).iter().filter(|copy| copy["state"] == "stored").count() as u64;
        let wanted = sector["copies_wanted"].as_u64().context("a sector without `copies_wanted`")?;
        ensure!(stored >= wanted.min(host.world.zone().targets().len() as u64), "this lacks a copy: {sector}");
    }
    Ok(())
}

/// Waits until all work is done and all devices show one revision. Records their states, which must then be equal.
pub fn rest(world: &World) -> Result<()> {
    world.demand("healing", "", "all copies are made, and all devices agree", || {
        let host = world.any_device()?;
        all_is_stored(host)?;
        let zone = host.get("zone")?;
        // Older releases also count system data that was replaced.
        ensure!(host.program().level < 3 || zone["copies_missing"] == 0, "copies are missing: {zone}");
        let heads: BTreeSet<_> = host.list("targets")?.iter().map(|t| t["head"].as_u64()).collect();
        ensure!(heads.len() == 1, "the targets have the heads {heads:?}");
        let steps = host.list("steps")?;
        ensure!(steps.is_empty(), "it works on {}", Value::from(steps));
        one_revision(world)
    })
}

/// Records the states of all devices. Fails unless they are of one revision, and so can be compared.
pub fn one_revision(world: &World) -> Result<()> {
    let revisions = each(&world.devices(), |host| Ok(state(host).need_ok()?.revision))?;
    ensure!(revisions.iter().all(|r| *r == revisions[0]), "the devices have the revisions {revisions:?}");
    Ok(())
}

/// Releases differ in which empty fields they leave out.
fn without_empty(value: &mut Value) -> bool {
    match value {
        Value::Object(fields) => fields.retain(|_, field| without_empty(field)),
        Value::Array(all) => all.iter_mut().for_each(|item| _ = without_empty(item)),
        _ => {}
    }
    ![json!(null), json!(false), json!(0), json!([]), json!({})].contains(value)
}

/// Records the whole state. REST would not show a field that an old node drops.
fn state(host: &Host) -> Answer {
    host.world.history.call(&host.name, Op::State, || {
        let mut state = host.zone_state()?;
        without_empty(&mut state);
        let revision = state["revision"].as_u64().context("the state has no revision")?;
        let parts = state.as_object().into_iter().flatten();
        let text = parts.map(|(name, part)| format!("{name}:{} ", &digest(part.to_string().as_bytes())[..8])).collect();
        Ok(Answer { revision, text, ..Answer::default() })
    })
}

/// All devices are lost. A new machine has the 24 words and one target.
fn fire(world: &'static World, kept: &[String]) -> Result<()> {
    let newest = kept.first().context("there is no checkpoint")?;
    let words = &lock(&world.words).clone();
    let drawn = world.dice("fire").pick(&world.targets()).context("there is no target")?;
    let target = if world.zone().bucket { BUCKET } else { drawn };
    let lost: Vec<_> = world.hosts().into_iter().filter(|host| host.name != target).collect();
    lost.iter().for_each(|host| host.begin_stop(Signal::KILL));
    let new = world.add_host("new", Role::Outsider, world.job.program("new")?, Image::default())?;
    world.disks().into_iter().filter(|disk| disk.name == target).try_for_each(|disk| new.plug(disk))?;
    lost.iter().try_for_each(|host| host.stopped().map(drop))?;
    let op = |by: &str, target: &str| Op::Recover { by: by.into(), target: target.into(), newest: newest.clone() };

    backups::bring(new, op("rescue.py", &world.disks()[0].name), |to| {
        rescue::run(world, world.disks()[0], &["--to", to])
    });

    let begun = Instant::now();
    let device = if world.zone().sources == Sources::SamePath { "--as nas" } else { "" };
    let recovered = backups::bring(new, op("recover", target), |to| {
        let line = format!("recover --target {} --only-this-target {device} --to {to}", setup::way_to(world, target)?);
        new.finish(new.command(&new.program(), &line, false).env("ZONEWARD_PASSPHRASE", words))
    });
    world.history.measured("seconds for `recover`", begun.elapsed().as_secs_f64());
    // A house keeps many backups behind its slow line, and the survey has restored them all.
    let every = if world.zone().house { kept.len().div_ceil(5) } else { 1 };
    for checkpoint in kept.iter().rev().step_by(every).filter(|_| recovered.is_ok() && target == BUCKET) {
        world.demand_now("fire", &new.name, "an older backup restores", || {
            backups::restore(new, checkpoint).need_ok()
        })?;
    }
    if world.zone().store && recovered.is_ok() {
        store::bring_back(new, target)?;
    }
    Ok(())
}
