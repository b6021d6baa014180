//! The expectations of a written schedule, beyond the invariants.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::person;
use super::{Act, Kind};
use crate::history::Op;
use crate::util::{each, items, lock, pause, sh, text};
use crate::workload::backups;
use crate::world::Host;

pub const KINDS: &[Kind] = &[
    Kind::action("rest", rest, "all work gets done, and all devices have one state"),
    Kind::action(
        "caught-up",
        caught_up,
        "a new file is backed up without a command; within 45 hours of the zone's `day`, unless `with` gives a reason",
    ),
    Kind::action("healed", healed, "the zone replaces all harmed copies without a command"),
    Kind::action(
        "keeps-sectors",
        keeps_sectors,
        "no sealed sector is given up during its steps, and no backup is dated in the future",
    ),
    Kind::action("still-running", still_running, "a backup of this device is under way"),
    Kind::action(
        "flawless",
        flawless,
        "no backup has left out a file or was given up, and `amid-work` has hit a backup and a restore",
    ),
];

fn rest(act: &Act) -> Result<String> {
    crate::ending::rest(act.world).map(|()| String::new())
}

/// Waits until the newest backup has a file of this device.
pub fn stored(host: &Host, file: &str) -> Result<()> {
    let (world, mut tried) = (host.world, String::new());
    world.demand("healing", &host.name, "a new file is backed up", || {
        let newest = person::newest(world.any_device()?)?;
        ensure!(newest != tried, "the newest backup lacks {file}");
        let reader = world.devices().into_iter().find(|d| d.is_up() && d.has(world.disks()[0])).unwrap_or(host);
        let folders = backups::restore(reader, &newest).need_ok()?.folders;
        tried = newest;
        folders.get(world.folder_of(&host.name)).and_then(|files| files.get(file)).map(drop).context("it is not there")
    })
}

fn caught_up(act: &Act) -> Result<String> {
    let begun = Instant::now();
    each(&act.hosts(), |host| stored(host, &person::add_file(act, host, 4)?))?;
    act.world
        .history
        .measured(format!("seconds until a new file is backed up {}", act.with).trim(), begun.elapsed().as_secs_f64());
    if let Some(day) = act.world.zone().day.filter(|_| act.with.is_empty()) {
        // The next midnight is up to 24 hours away, and its backup is owed by 21:00.
        let hours = begun.elapsed().as_secs_f64() * 24.0 / day as f64;
        act.world.demand_now("healing", "", "no daily backup is missed", || {
            ensure!(hours <= 45.0, "a new file waited for {hours:.0} hours");
            Ok(())
        })?;
    }
    Ok(String::new())
}

fn healed(act: &Act) -> Result<String> {
    let (world, host, begun) = (act.world, act.host()?, Instant::now());
    let harmed = lock(&world.harmed).clone();
    world.demand("healing", "", "audits find all damage, and the copies are made again", || {
        let (system, content): (Vec<_>, Vec<_>) = host.list("sectors")?.into_iter().partition(|s| s["system"] == true);
        for sector in content.iter().chain(system.iter().max_by_key(|s| text(&s["created"]))) {
            let is_good = |c: &&Value| c["state"] == "stored" && !harmed.contains(&format!("{}.zws", text(&c["id"])));
            ensure!(
                items(&sector["copies"]).iter().filter(is_good).count() == world.zone().targets().len(),
                "not yet {sector}"
            );
        }
        Ok(())
    })?;
    world.history.measured("seconds until all copies are whole again", begun.elapsed().as_secs_f64());
    Ok(format!("{} files were harmed", harmed.len()))
}

fn keeps_sectors(act: &Act) -> Result<String> {
    let (host, mut sealed) = (act.host()?, BTreeSet::new());
    let mut look = || {
        let (Ok(sectors), Ok(checkpoints)) = (host.list("sectors"), host.list("checkpoints")) else { return Ok(()) };
        let now = sectors.iter().filter(|s| s["state"] == "sealed" && s["system"] == false);
        let now: BTreeSet<String> = now.map(|s| text(&s["id"]).into()).collect();
        ensure!(sealed.is_subset(&now), "these are gone: {:?}", sealed.difference(&now).collect::<Vec<_>>());
        sealed = now;
        let soon = sh("date -u -d '1 minute' +%FT%T")?;
        checkpoints
            .iter()
            .find(|c| text(&c["started"]) > soon.as_str())
            .map_or(Ok(()), |c| bail!("{c} lies in the future"))
    };
    std::thread::scope(|scope| {
        let steps = scope.spawn(|| act.hold());
        act.world.demand_now("backups", "", "sealed sectors stay, and dates are right", || {
            while !steps.is_finished() {
                pause(5.0);
                look()?;
            }
            Ok(())
        })
    })?;
    ensure!(!sealed.is_empty(), "no sector was seen");
    Ok(format!("{} sectors stayed", sealed.len()))
}

fn still_running(act: &Act) -> Result<String> {
    let host = act.host()?;
    act.world.demand_now("healing", &host.name, "its long backup has held up nobody", || {
        let id = host.start()?["node"].clone();
        let sources = host.list("sources")?;
        let own = sources.iter().find(|source| items(&source["nodes"]).contains(&id)).context("it has no source")?;
        let reads =
            |c: &Value| items(&c["sources"]).iter().any(|s| s["source"] == own["id"] && s["state"] == "running");
        ensure!(host.list("checkpoints")?.iter().any(|c| c["state"] == "running" && reads(c)), "it ended first");
        Ok(String::new())
    })
}

fn flawless(act: &Act) -> Result<String> {
    let (world, host) = (act.world, act.host()?);
    let all = world.until(|| host.list("checkpoints"))?;
    let (hits, away) = world.history.look(|history| {
        let of = |name: &'static str| {
            history.acknowledged().filter(move |o| matches!(o.op, Op::Step { kind, .. } if kind == name))
        };
        let away = of("upgrade").chain(of("failover")).map(|o| history.ms(o.end) - history.ms(o.call)).max();
        (of("amid-work").map(|o| o.answer.text.clone()).collect::<String>(), away)
    });
    ensure!(
        hits.is_empty() || (hits.contains("backup") && hits.contains("restore")),
        "no stop hit a backup, or none a restore"
    );
    let given_up = all.iter().filter(|c| c["state"] == "abandoned").count();
    world.history.measured("backups given up", given_up as f64);
    world.demand_now("backups", "", "all backups are complete", || {
        for c in &all {
            ensure!(items(&c["refused"]).is_empty() && items(&c["sources"]).iter().all(|s| s["unread"] == 0), "{c}");
        }
        // The zone rightly begins a backup again whose device stays away for 5 s, and load can make a restart that slow.
        let is_excused = away > Some(2500) && world.zone().sources != crate::schedule::Sources::Shared;
        ensure!(given_up == 0 || is_excused, "{given_up} were given up");
        Ok(format!("{} backups", all.len()))
    })
}
