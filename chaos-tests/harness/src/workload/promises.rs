//! `status` says what a recovery from each target alone would give. This module puts that to the test while the house
//! lives on.
//!
//! Straight after `status`, each target is copied. A new machine without a network gets one copy, at the target's own
//! address, and the 24 words. So its `recover` can neither read the other target nor disturb the zone.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use rustix::process::Signal;
use serde_json::Value;

use super::life::{self, time};
use super::{backups, database};
use crate::history::{Op, What};
use crate::schedule::BUCKET;
use crate::util::{each, items, lock, text};
use crate::world::image::Image;
use crate::world::{Host, Role, World, cloud, setup};

/// The machines that recover from the disk and from the bucket.
const FINDER: &str = "finder";
const HEIR: &str = "heir";

/// For each folder, the time as of which a target has it.
pub type Promise = BTreeMap<String, Timestamp>;

pub struct Promises {
    pub by_target: BTreeMap<String, Promise>,
    /// The level is R1: a fire loses nothing that is older than a day.
    is_safe: bool,
    asked: Timestamp,
}

/// The history's name for a source, such as `laptop:/home/laptop` or `sftp://mac`.
pub fn folder_of(source: &str) -> String {
    match source {
        database::SOURCE => database::FOLDER.into(),
        name => name.rsplit('/').next().unwrap_or(name).into(),
    }
}

fn promise_of(sources: &Value, name: &str) -> Result<Promise> {
    let mut promise = Promise::new();
    for source in items(sources) {
        if !source["as_of"].is_null() {
            promise.insert(folder_of(text(&source[name])), time(&source["as_of"])?);
        }
    }
    Ok(promise)
}

/// Before level 5, `status` names one backup for each target, and only in its text.
fn promises_of_older_release(host: &Host) -> Result<BTreeMap<String, Promise>> {
    let status = host.text_of("status --all")?;
    let checkpoints = host.run("checkpoints")?;
    let mut by_target = BTreeMap::new();
    for line in status.lines() {
        let Some((before, after)) = line.split_once(" alone restores backup ") else { continue };
        let number: u64 = after.split(' ').next().unwrap_or_default().parse()?;
        let named = items(&checkpoints["checkpoints"]).iter().find(|checkpoint| checkpoint["seq"] == number);
        let mut promise =
            promise_of(&named.with_context(|| format!("no backup is listed for: {line}"))?["sources"], "name")?;
        if let Some((_, lacking)) = after.split_once(", without ") {
            ensure!(!lacking.contains("of its sources"), "it does not name what is missing: {line}");
            lacking.split(", ").for_each(|source| _ = promise.remove(&folder_of(source)));
        }
        by_target.insert(before.rsplit(' ').next().unwrap_or_default().into(), promise);
    }
    Ok(by_target)
}

pub fn ask(world: &World) -> Result<Promises> {
    let host = life::first(world)?;
    let asked = world.now();
    let status = host.attempt("status")?;
    ensure!(status.json["type"] == "answer", "{}", status.said);
    let mut by_target = BTreeMap::new();
    if host.program().level < 5 {
        by_target = promises_of_older_release(host)?;
    }
    for target in items(&status.json["restores"]) {
        by_target.insert(text(&target["target"]).into(), promise_of(&target["sources"], "source")?);
    }
    let troubles = items(&status.json["troubles"]).iter().filter(|trouble| trouble["severity"] != "info");
    let troubles = troubles.map(|trouble| text(&trouble["text"]).to_owned()).collect();
    let reliability = status.json["reliability"]["number"].as_u64().context("`status` has no level")?;
    world.history.note(&host.name, What::Status { reliability, troubles });
    Ok(Promises { by_target, is_safe: reliability == 1, asked })
}

impl Promises {
    /// Fails unless the target has these folders as of that time, or later.
    pub fn need(&self, target: &str, folders: &[&str], since: Timestamp) -> Result<()> {
        let promise = self.by_target.get(target).with_context(|| format!("`status` does not name {target}"))?;
        for folder in folders {
            let as_of = promise.get(*folder);
            ensure!(as_of.is_some_and(|as_of| *as_of >= since), "{target} has {folder} as of {as_of:?}, not {since}");
        }
        Ok(())
    }

    /// Writes them into the history. Returns the line of each target that has anything.
    pub fn record(&self, world: &World) -> Vec<(String, usize)> {
        let mut lines = Vec::new();
        for (target, promise) in &self.by_target {
            let mut promise = promise.clone();
            if self.is_safe && target == BUCKET {
                let yesterday = self.asked - SignedDuration::from_hours(24);
                for folder in super::nights::folders(world) {
                    let as_of = promise.entry(folder.into()).or_insert(yesterday);
                    *as_of = yesterday.max(*as_of);
                }
            }
            let nights = &world.workload.nights;
            let since_ms: BTreeMap<_, _> =
                promise.into_iter().map(|(folder, as_of)| (folder, nights.history_ms(world, as_of))).collect();
            if !since_ms.is_empty() {
                lines.push((target.clone(), world.history.note(target, What::Promised { since_ms })));
            }
        }
        lines
    }
}

pub fn set_up(world: &'static World) -> Result<()> {
    let program = life::first(world)?.program();
    let finder = world.add_host(FINDER, Role::Outsider, program.clone(), Image::default())?;
    let heir = world.add_host(HEIR, Role::Bucket, program, Image::default())?;
    for host in [finder, heir] {
        host.set_link(false)?;
        host.sh("ip address flush dev eth0")?;
    }
    heir.sh(&format!("ip address add {}/32 dev lo", world.host(BUCKET)?.address(0))).map(drop)
}

/// Copies a target as it is at this instant. Returns the machine that has the copy.
fn copy(world: &World, target: &str) -> Result<&'static Host> {
    if target == BUCKET {
        let heir = world.host(HEIR)?;
        return cloud::copy(world.host(BUCKET)?, heir).map(|()| heir);
    }
    let finder = world.host(FINDER)?;
    let top = Path::new(&finder.proc("root/media")).join(target);
    if top.exists() {
        fs::remove_dir_all(&top)?;
    }
    world.disk(target)?.copy_to(&top)?;
    Ok(finder)
}

/// A recovery from the copy of one target.
struct Trial {
    machine: &'static Host,
    target: String,
    /// The line of the history that has the promise.
    promise: usize,
    words: String,
}

impl Trial {
    fn run(&self) -> Result<()> {
        let machine = self.machine;
        if self.target == BUCKET {
            cloud::serve_copy(machine)?;
        }
        let home = machine.path("home");
        let way = setup::way_to(machine.world, &self.target)?;
        backups::bring(machine, Op::Alone { promise: self.promise }, |to| {
            let line = format!("recover --target {way} --only-this-target --api off --to {to}");
            let mut command = machine.command(&machine.program(), &line, false);
            let mut typed =
                machine.finish(command.env("ZONEWARD_HOME", &home).env("ZONEWARD_PASSPHRASE", &self.words))?;
            // With 3, it has left a source out. The invariant knows whether that one was promised.
            if typed.code == Some(3) {
                typed.code = Some(0);
            }
            Ok(typed)
        });
        if fs::exists(&home)? {
            fs::remove_dir_all(&home)?;
        }
        if self.target == BUCKET {
            machine.stop(Signal::KILL)?;
        }
        Ok(())
    }
}

/// Records what `status` promises now, and begins a recovery from each target. Those run beside the next steps.
pub fn prove(world: &'static World) -> Result<Promises> {
    wait(world)?;
    let first = life::first(world)?;
    if first.program().level < 5 {
        // These releases promise a backup as soon as it is stored, some seconds before a target's head leads to it.
        crate::ending::rest(world)?;
    }
    let promises = world.demand("healing", &first.name, "`status` answers", || ask(world))?;
    let mut trials = Vec::new();
    for (target, promise) in promises.record(world) {
        let machine = copy(world, &target)?;
        machine.state().program = first.program();
        machine.set_clock(&format!("+{}d", world.days.load(SeqCst)))?;
        trials.push(Trial { machine, target, promise, words: lock(&world.words).clone() });
    }
    *lock(&world.workload.nights.trials) = Some(std::thread::spawn(move || each(&trials, Trial::run).map(drop)));
    Ok(promises)
}

/// Waits for the recoveries that are under way.
pub fn wait(world: &World) -> Result<()> {
    let trials = lock(&world.workload.nights.trials).take();
    match trials {
        Some(thread) => thread.join().ok().context("a thread panicked")?,
        None => Ok(()),
    }
}
