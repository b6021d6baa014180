//! A person deletes a part of what is stored: one file, or the older versions of one folder.

use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Act, Kind};
use crate::history::{Answer, Op, Outcome};
use crate::schedule::SERVERS;
use crate::util::{items, text};
use crate::workload::{self, backups, files};
use crate::world::Host;

const ERASE: Kind = Kind::action(
    "erase",
    erase,
    "backs up a secret, and takes its steps while `erase --now` removes that from all backups and targets",
);
const SOURCE_POLICY: Kind = Kind::action(
    "source-policy",
    source_policy,
    "gives the own folder a policy that keeps so many versions, and deletes the older ones at once",
);

pub const KINDS: &[Kind] =
    &[Kind { level: 6, ..ERASE }, Kind { with: &["2"], level: 6, is_alone: true, ..SOURCE_POLICY }];

/// Gives a file new content, and backs it up. Returns the checkpoint, of which the history then has a restore.
fn save(act: &Act, host: &Host, file: &str, round: usize) -> Result<String> {
    let world = act.world;
    let folder = world.folder_of(&host.name);
    files::write(world, folder, file, Some(&world.dice(&format!("{file} {round}")).noise(20_000)))?;
    // Another client may delete the checkpoint before it is restored.
    world.demand("healing", &host.name, "a new file is backed up", || {
        let checkpoint = backups::back_up(host, false).need_ok()?.checkpoint;
        let folders = backups::restore(host, &checkpoint).need_ok()?.folders;
        ensure!(folders.get(folder).is_some_and(|files| files.contains_key(file)), "the backup lacks {file}");
        Ok(checkpoint)
    })
}

fn erasure_of(host: &Host, path: &str) -> Result<Option<Value>> {
    let status = host.attempt("erase --status")?;
    let all = status.json["erasures"].as_array().with_context(|| status.said.clone())?;
    Ok(all.iter().find(|erasure| text(&erasure["names"][0]).ends_with(path)).cloned())
}

/// The file stays in its folder, so later backups must leave it out.
fn erase(act: &Act) -> Result<String> {
    let world = act.world;
    let host = act.host()?;
    let file = format!("secret-{}", act.number);
    let holders = [save(act, host, &file, 0)?, save(act, host, &file, 1)?];
    let path = format!("{}/{file}", host.source());
    let complete = || {
        // A command that a fault has ended may have given the order.
        if erasure_of(host, &path)?.is_none() {
            let typed = host.attempt(&format!("erase {path} --apply --now"))?;
            ensure!(matches!(typed.code, Some(0 | 3)), "{}", typed.said);
        }
        let erasure = erasure_of(host, &path)?.context("the zone has not taken the order")?;
        // A server keeps deleted files for a week, which no run lasts.
        let is_done = |target: &Value| match text(&target["state"]) {
            "retained" => SERVERS.contains(&text(&target["name"])),
            state => state == "erased",
        };
        let done = items(&erasure["targets"]).iter().filter(|target| is_done(target));
        ensure!(done.count() == world.targets().len(), "{erasure}");
        Ok(Answer::default())
    };
    std::thread::scope(|scope| {
        scope.spawn(|| act.hold());
        let op = Op::Erase { folder: world.folder_of(&host.name).into(), file: file.clone() };
        let erased = || world.demand("deleted", &host.name, "an erasure completes on all targets", complete);
        world.history.call(&host.name, op, erased).need_ok()
    })?;
    for checkpoint in &holders {
        backups::restore(host, checkpoint);
    }
    Ok(path)
}

/// The clients wait meanwhile, so that the history tells which versions are the newest.
fn source_policy(act: &Act) -> Result<String> {
    let world = act.world;
    let host = act.host()?;
    let last = act.amount()?;
    let source = host.source();
    workload::hold(world)?;
    let set = format!("retention set --source {source} --keep-last {last} --owner");
    world.demand("healing", &host.name, "a source gets its own policy", || host.run(&set))?;
    let other =
        act.other_devices().into_iter().find(|other| world.folder_of(&other.name) != world.folder_of(&host.name));
    let mut own = Vec::new();
    let mut carrying = Vec::new();
    for round in 0..=last {
        own.push(save(act, host, "ledger", round)?);
        if let Some(other) = other {
            carrying.push(save(act, other, "ledger", round)?);
        }
    }
    // A version stays while it is the last one that a target has.
    crate::ending::rest(world)?;
    let op = Op::Expire { folder: world.folder_of(&host.name).into(), last };
    let expired = world.history.call(&host.name, op, || {
        let time = world.demand("deleted", &host.name, "a policy forgets the older versions", || expire(host, last))?;
        Ok(Answer::new(Outcome::Ok, time))
    });
    let oldest_time = expired.need_ok()?.text;
    world.demand("deleted", &host.name, "a backup deletes the forgotten versions", || {
        backups::back_up(host, false).need_ok()?;
        let left = versions(host)?;
        ensure!(left.first().is_some_and(|oldest| oldest["time"] == oldest_time), "these are left: {left:?}");
        Ok(())
    })?;
    for checkpoint in own[1..].iter().chain(&carrying) {
        world
            .demand("backups", &host.name, "a kept backup restores", || backups::restore(host, checkpoint).need_ok())?;
    }
    world.workload.is_paused.store(false, SeqCst);
    Ok(format!("{last} versions stay"))
}

/// The versions of the own folder, oldest first.
fn versions(host: &Host) -> Result<Vec<Value>> {
    Ok(items(&host.run(&format!("source history {}", host.source()))?["versions"]).to_vec())
}

/// Lets the policy choose the versions to forget, and ends their grace period. Returns the time of the oldest other one.
fn expire(host: &Host, last: usize) -> Result<String> {
    let source = host.source();
    host.run(&format!("forget --source {source} --apply --owner"))?;
    let (kept, forgotten): (Vec<_>, Vec<_>) = versions(host)?.into_iter().partition(|it| it["forgotten"].is_null());
    ensure!(kept.len() == last, "these are kept: {kept:?}");
    let ids = Vec::from_iter(forgotten.iter().map(|version| text(&version["checkpoint"])));
    host.run(&format!("forget {} --source {source} --apply --now", ids.join(" ")))?;
    Ok(text(&kept.first().context("no version is kept")?["time"]).into())
}
