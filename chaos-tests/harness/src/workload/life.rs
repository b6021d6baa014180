//! The person of a life. They save their work, believe what the product says of it, and later ask for it again.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;

use super::{backups, database, files};
use crate::history::{Answer, Op, What};
use crate::schedule::{DEVICES, Database};
use crate::util::{digest, each, items, lock, text};
use crate::world::{Host, World, computer};

/// The file that each save replaces.
pub const NOTE: &str = "note";

#[derive(Default)]
pub struct Life {
    marks: Mutex<Vec<Mark>>,
    /// The person has given up copies, and has not yet forgotten the backups that needed them.
    pub has_losses: AtomicBool,
}

/// A second just after a save.
#[derive(Clone)]
struct Mark {
    folder: String,
    /// By the devices' clocks, and in the history.
    time: Timestamp,
    at_ms: u64,
    /// A target had a later change of the same covered stretch. Until then a crash may leave it in a gap.
    is_owed: bool,
}

impl Life {
    /// The times so far need not stay covered: their kept time is over, or their copy was given up.
    pub fn release(&self) {
        lock(&self.marks).iter_mut().for_each(|mark| mark.is_owed = false);
    }
}

pub fn set_up(first: &Host) -> Result<()> {
    each(&first.world.devices(), |host| back_up(host))?;
    first.world.zone().database.map_or(Ok(()), |kind| database::set_up(first, kind))
}

pub fn back_up(host: &Host) -> Result<()> {
    host.world.demand("healing", &host.name, "it backs up", || backups::back_up(host, false).need_ok().map(drop))
}

/// The device that has the database, and on which the person types.
pub fn first(world: &World) -> Result<&'static Host> {
    world.host(&world.disk(DEVICES[0])?.name)
}

fn source(folder: &str) -> String {
    match folder {
        database::FOLDER => database::SOURCE.into(),
        computer::NAME => computer::SOURCE.into(),
        _ => format!("/home/{folder}"),
    }
}

pub fn time(value: &Value) -> Result<Timestamp> {
    text(value).parse().with_context(|| format!("{value} is no time"))
}

/// Waits until `status` calls the next second covered, and if `is_sent`, until it says that a target has all changes.
pub fn mark(host: &Host, folder: &str, is_sent: bool) -> Result<()> {
    let world = host.world;
    let now = UNIX_EPOCH.elapsed()?;
    let second = now.as_secs() + 2;
    let at_ms = (world.history.elapsed() + Duration::from_secs(second) - now).as_millis() as u64;
    let at = Timestamp::from_second((second + world.days.load(SeqCst) * 86_400).try_into()?)?;
    let that = if is_sent { "a target gets a save" } else { "the home records a save while no target is there" };
    // No earlier answer can cover it.
    std::thread::sleep(Duration::from_secs(second) - now);
    let since = world.demand("moments", &host.name, that, || {
        let status = host.attempt("status")?;
        let own = items(&status.json["continuous"]).iter().find(|c| c["source"] == source(folder));
        let own = own.context(status.said.clone())?;
        let is_covered = time(&own["covered_until"]).is_ok_and(|until| until > at);
        ensure!(is_covered && (!is_sent || own["unsent_since"].is_null()), "at {at}, status says {own}");
        time(&own["covered_since"])
    })?;
    let mut marks = lock(&world.workload.life.marks);
    if is_sent {
        marks.iter_mut().filter(|m| m.folder == folder && m.time > since).for_each(|m| m.is_owed = true);
        world.history.note(folder, What::Saved);
    }
    marks.push(Mark { folder: folder.into(), time: at, at_ms, is_owed: false });
    Ok(())
}

/// The arguments of `restore` for each marked second, the oldest first.
pub fn points_in_time(world: &World) -> Vec<String> {
    let marks = lock(&world.workload.life.marks);
    marks.iter().map(|mark| format!("latest:{} --at {}", source(&mark.folder), mark.time)).collect()
}

pub fn write_note(host: &Host, work: &str) -> Result<()> {
    files::write(host.world, host.world.folder_of(&host.name), NOTE, Some(work.as_bytes()))
}

/// Saves new work in the device's folder. With `is_sent`, it waits until a target has it.
pub fn save(host: &Host, work: &str, is_sent: bool) -> Result<()> {
    let world = host.world;
    let folder = world.folder_of(&host.name);
    host.start()?;
    write_note(host, work)?;
    if is_sent {
        world.demand("kept", &host.name, "a save can be restored", || {
            let line = format!("restore latest:{}", host.source());
            let op = Op::Command { line: line.clone() };
            let answer = backups::bring(host, op, |to| host.attempt(&format!("{line} --to {to}"))).need_ok()?;
            let note = answer.folders.get(folder).and_then(|files| files.get(NOTE));
            ensure!(note.is_some_and(|version| version.starts_with(&digest(work.as_bytes()))), "`latest` is older");
            Ok(())
        })?;
    }
    mark(host, folder, is_sent)
}

pub fn save_row(host: &Host, row: &str, kind: Database) -> Result<()> {
    database::insert(host.world, row)?;
    if kind == Database::Continuous {
        return mark(host, database::FOLDER, true);
    }
    database::back_up(host)?;
    host.world.history.note(database::FOLDER, What::Saved);
    Ok(())
}

/// Restores the newest state, or that of a mark.
fn restore(host: &Host, folder: &str, mark: Option<&Mark>) -> Result<Answer> {
    let at = mark.map(|mark| format!("--at {}", mark.time)).unwrap_or_default();
    let op = match mark {
        Some(mark) => Op::RestoreAt { folder: folder.into(), at_ms: mark.at_ms },
        None => Op::Latest { folder: folder.into() },
    };
    if folder == database::FOLDER {
        return database::restore(host, op, &at);
    }
    Ok(backups::bring(host, op, |to| host.attempt(&format!("restore latest:{} {at} --to {to}", source(folder)))))
}

/// The marks that `versions` calls covered. All that are owed must be among them.
fn covered(host: &Host, folder: &str) -> Result<Vec<Mark>> {
    let typed = host.attempt(&format!("versions {}", source(folder)))?;
    ensure!(typed.json["type"] == "summary", "{}", typed.said);
    let spans = &typed.json["covered"];
    let mut all = Vec::new();
    for mark in lock(&host.world.workload.life.marks).iter().filter(|mark| mark.folder == folder) {
        let has = |span: &Value| {
            time(&span["from"]).is_ok_and(|from| from < mark.time) && time(&span["until"]).is_ok_and(|t| t >= mark.time)
        };
        let is_covered = items(spans).iter().any(has);
        ensure!(is_covered || !mark.is_owed, "{folder} was covered at {}, and now only in {spans}", mark.time);
        all.extend(is_covered.then(|| mark.clone()));
    }
    Ok(all)
}

fn survey_times(host: &Host, folder: &str, choose: &dyn Fn(usize) -> Vec<usize>) -> Result<()> {
    let world = host.world;
    world.demand("kept", &host.name, "`latest` restores", || restore(host, folder, None)?.need_ok())?;
    if lock(&world.workload.life.marks).iter().all(|mark| mark.folder != folder) {
        return Ok(());
    }
    let marks = world.demand("kept", &host.name, "a covered time stays covered", || covered(host, folder))?;
    for mark in choose(marks.len()).into_iter().map(|n| &marks[n]) {
        world.demand("kept", &host.name, "a time that `versions` calls covered restores", || {
            let answer = restore(host, folder, Some(mark))?;
            // The rules may have taken it meanwhile.
            let is_gone = || anyhow::Ok(covered(host, folder)?.iter().all(|other| other.time != mark.time));
            ensure!(answer.is_ok() || is_gone()?, "{folder} at {}: {}", mark.time, answer.text);
            Ok(())
        })?;
    }
    Ok(())
}

fn survey_backups(host: &Host, choose: &dyn Fn(usize) -> Vec<usize>) -> Result<()> {
    let world = host.world;
    let kept = world.until(|| backups::kept(host))?;
    for id in choose(kept.len()).into_iter().map(|n| &kept[kept.len() - 1 - n]) {
        world.demand("kept", &host.name, "a listed backup restores, or `check` tells of its loss", || {
            let answer = backups::restore(host, id);
            if answer.is_ok() || !backups::kept(host)?.contains(id) {
                return Ok(());
            }
            ensure!(world.workload.life.has_losses.load(SeqCst), "{id}: {}", answer.text);
            let check = host.attempt("check --read-data")?;
            ensure!(check.json["clean"] == false, "`check` finds no damage, but {id} fails with {}", answer.text);
            Ok(())
        })?;
    }
    Ok(())
}

/// Restores `latest` of each source, and of what is listed as kept or covered `all`, or the newest and one more.
pub fn survey(host: &Host, all: bool) -> Result<()> {
    let world = host.world;
    let dice = Mutex::new(world.dice(&format!("survey {}", lock(&world.workload.life.marks).len())));
    let some = |len: usize| {
        let drawn = lock(&dice).below(len.saturating_sub(1));
        (0..len).rev().filter(|n| *n == drawn || n + 1 == len).collect::<Vec<_>>()
    };
    let choose = |len| if all { (0..len).rev().collect() } else { some(len) };
    // A run ends at its first violation, so neither half may always come first.
    let are_backups_first = lock(&dice).one_in(2);
    if are_backups_first {
        survey_backups(host, &choose)?;
    }
    DEVICES[..world.zone().devices].iter().try_for_each(|folder| survey_times(host, folder, &choose))?;
    if world.host(computer::NAME).is_ok() {
        survey_times(host, computer::NAME, &choose)?;
    }
    if world.zone().database.is_some() {
        // Each of these may replay a whole server.
        survey_times(host, database::FOLDER, &|len| if all { some(len) } else { Vec::new() })?;
    }
    if are_backups_first { Ok(()) } else { survey_backups(host, &choose) }
}
