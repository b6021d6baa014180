//! Ten years have too many nights to live them all. So a house is off between the nights that a seed has drawn.
//!
//! Each lived night is a new start of the machines, with clocks that show its day. The people have done the same amount
//! of work each time, and the zone's own schedule backs it up. A daemon thus runs for one night, and what it has used
//! is that night's cost.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::JoinHandle;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use rustix::process::Signal;

use super::{backups, database, files, life, promises};
use crate::ending;
use crate::history::{Night, What};
use crate::schedule::{BUCKET, DEVICES};
use crate::util::{each, lock, text};
use crate::world::{Host, World, cloud, computer, image, place, setup};
use zoneward_support::dice::Dice;

const DAY_MS: u64 = 86_400_000;
/// A token of the API lasts for 90 days.
const TOKEN_DAYS: u64 = 80;
/// The letters that change in each folder in a night.
const CHANGES: usize = 2;

#[derive(Default)]
pub struct Nights {
    /// The day of each lived night, and the time in the history at which it began.
    lived: Mutex<Vec<(u64, u64)>>,
    token_day: Mutex<u64>,
    /// The ids of all backups that the zone has listed.
    backups: Mutex<BTreeSet<String>>,
    pub(super) trials: Mutex<Option<JoinHandle<Result<()>>>>,
}

impl Nights {
    /// The time in the history at which the house's clocks showed this time, or jumped over it.
    pub fn history_ms(&self, world: &World, time: Timestamp) -> u64 {
        let since_start = time.as_millisecond() - world.history.begun_at().as_millisecond();
        history_ms(&lock(&self.lived), since_start.max(0) as u64)
    }
}

fn history_ms(lived: &[(u64, u64)], since_start_ms: u64) -> u64 {
    let mut today = 0;
    for &(day, begun_ms) in lived {
        if since_start_ms < day * DAY_MS + begun_ms {
            return begun_ms.min(since_start_ms - today * DAY_MS);
        }
        today = day;
    }
    since_start_ms - today * DAY_MS
}

/// The folders of all sources, also of a device that is off.
pub fn folders(world: &World) -> Vec<&'static str> {
    let mut all = DEVICES[..world.zone().devices].to_vec();
    all.push(database::FOLDER);
    if world.host(computer::NAME).is_ok() {
        all.push(computer::NAME);
    }
    all
}

/// The folders whose device is in use.
fn folders_in_use(world: &World) -> Vec<&'static str> {
    let is_off = |folder: &str| DEVICES.contains(&folder) && world.devices().iter().all(|d| place(&d.name) != folder);
    folders(world).into_iter().filter(|folder| !is_off(folder)).collect()
}

pub fn set_up(first: &'static Host) -> Result<()> {
    // The machine that runs the harness is never idle.
    first.run("schedule set daily --idle-wait 0")?;
    print_kit(first)?;
    promises::set_up(first.world)
}

/// `status` calls a house safe from fire only if the kit has the login of its bucket.
pub fn print_kit(first: &Host) -> Result<()> {
    let kit = first.path("kit.html");
    first.world.demand("healing", &first.name, "the kit is printed again", || {
        first.run_with_words(&format!("key show-recovery --same-words --kit {kit}"))
    })?;
    Ok(fs::remove_file(kit)?)
}

/// Shuts the house down, and moves all its clocks to that day.
fn pass_time(world: &World, day: u64) -> Result<()> {
    ensure!(day > world.days.load(SeqCst), "day {day} is over");
    each(&world.devices(), |host| host.stop(Signal::TERM))?;
    // The kept time of moments may end.
    world.workload.life.release();
    world.days.store(day, SeqCst);
    image::DAYS_AHEAD.store(day, SeqCst);
    lock(&world.workload.nights.lived).push((day, world.history.ms()));
    world.host(BUCKET)?.set_clock(&format!("+{day}d"))?;
    each(&world.devices(), |host| host.reboot()).map(drop)
}

fn work(world: &World, day: u64, dice: &mut Dice) -> Result<()> {
    for folder in folders_in_use(world) {
        if folder == database::FOLDER {
            database::turn_over(world, &format!("day-{day}"))?;
            continue;
        }
        let first = dice.below(files::LETTERS);
        for number in first..first + CHANGES {
            files::write_letter(world, folder, number % files::LETTERS, dice)?;
        }
    }
    Ok(())
}

fn start(world: &World, day: u64) -> Result<()> {
    each(&world.devices(), |host| host.start())?;
    let first = life::first(world)?;
    let mut token_day = lock(&world.workload.nights.token_day);
    if day >= *token_day + TOKEN_DAYS {
        world.demand("healing", &first.name, "it makes a token", || setup::make_token(first))?;
        *token_day = day;
    }
    Ok(())
}

/// The folders in use that have no backup since that time.
fn waiting(first: &Host, since: Timestamp) -> Result<Vec<&'static str>> {
    let mut folders = folders_in_use(first.world);
    for source in first.list("sources")? {
        if life::time(&source["last_success"]).is_ok_and(|time| time >= since) {
            folders.retain(|folder| *folder != promises::folder_of(text(&source["name"])));
        }
    }
    Ok(folders)
}

fn wait_for_schedule(first: &Host, since: Timestamp) -> Result<()> {
    // 0.4.0 may lose the answer to its knock at the computer, and knocks again only after ten minutes.
    let may_miss_computer = first.program().level < 5;
    first.world.demand("healing", "", "the schedule backs up each source", || {
        let waiting = waiting(first, since)?;
        if may_miss_computer && waiting == [computer::NAME] {
            return computer::back_up(first);
        }
        ensure!(waiting.is_empty(), "these have no backup of tonight: {waiting:?}");
        Ok(())
    })
}

/// Waits until the zone has nothing left to do, and `status` says that each target has all sources as of that time.
pub fn settle(world: &World, since: Timestamp) -> Result<()> {
    ending::rest(world)?;
    world.demand("safe", "", "`status` calls tonight's backups safe on each target", || {
        let promises = promises::ask(world)?;
        world.targets().iter().try_for_each(|target| promises.need(target, &folders_in_use(world), since))
    })
}

/// The start of the last lived night, by the house's clocks.
pub fn dusk(world: &World) -> Result<Timestamp> {
    let (day, begun_ms) = lock(&world.workload.nights.lived).last().copied().unwrap_or_default();
    Ok(Timestamp::from_millisecond(world.history.begun_at().as_millisecond() + (day * DAY_MS + begun_ms) as i64)?)
}

/// Lives the night of a day. In every second one, `status` is put to the test while the bucket may still lag.
pub fn live(world: &'static World, day: u64, dice: &mut Dice) -> Result<Night> {
    pass_time(world, day)?;
    let sent_before = sent(world)?;
    work(world, day, dice)?;
    start(world, day)?;
    let first = life::first(world)?;
    wait_for_schedule(first, dusk(world)?)?;
    let is_asked_early = dice.one_in(2);
    if is_asked_early {
        promises::prove(world)?;
    }
    let desktop = world.host(&world.disk(DEVICES[1])?.name)?;
    life::write_note(desktop, &format!("day-{day:04}"))?;
    std::thread::scope(|scope| {
        let saved = scope.spawn(|| life::mark(desktop, DEVICES[1], true));
        settle(world, dusk(world)?)?;
        saved.join().ok().context("a thread panicked")?
    })?;
    let night = measure(world, day, sent_before)?;
    world.history.note("", What::Night(night.clone()));
    if !is_asked_early {
        promises::prove(world)?;
    }
    restore_newest(first)?;
    Ok(night)
}

/// The history does not know when the schedule made a backup. So it gets this restore, which all later ones must equal.
fn restore_newest(first: &Host) -> Result<()> {
    first.world.demand("kept", &first.name, "tonight's newest backup restores", || {
        let kept = backups::kept(first)?;
        backups::restore(first, kept.first().context("the zone lists no backup")?).need_ok().map(drop)
    })
}

/// All bytes that were written to the disk, or sent to the bucket.
fn sent(world: &World) -> Result<u64> {
    let written: u64 = world.disks().iter().map(|disk| disk.state().written).sum();
    Ok(written + cloud::uploaded(world.host(BUCKET)?)?)
}

fn measure(world: &World, day: u64, sent_before: u64) -> Result<Night> {
    let first = life::first(world)?;
    let mut night = Night { day, release: first.program().name, ..Night::default() };
    night.sent_bytes = sent(world)? - sent_before;
    for host in world.devices() {
        let daemon = host.state().daemon.with_context(|| format!("{} has no daemon", host.name))?;
        night.cpu_ms += cpu_ms(daemon)?;
        night.memory_bytes = night.memory_bytes.max(peak_memory(daemon)?);
        let image = &host.disk.state().image;
        let home: usize = image.walk().iter().map(|entry| image.inodes[&entry.inode].content.used()).sum();
        night.home_bytes = night.home_bytes.max(home as u64);
    }
    let mut backups = lock(&world.workload.nights.backups);
    for checkpoint in world.until(|| first.list("checkpoints"))? {
        if checkpoint["state"] != "published" {
            continue;
        }
        night.kept += u64::from(checkpoint["forgotten"].is_null());
        // A prune makes a synthetic one.
        if checkpoint["kind"] != "synthetic" {
            backups.insert(text(&checkpoint["id"]).into());
        }
    }
    night.backups = backups.len() as u64;
    let targets = world.until(|| first.list("targets"))?;
    night.stored_bytes = targets.iter().filter_map(|target| target["used_bytes"].as_u64()).sum();
    Ok(night)
}

/// The CPU time of a process, with the programs that it has started and waited for.
fn cpu_ms(process: u32) -> Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("a process without a name")?;
    let mut ticks = 0;
    // utime, stime, cutime and cstime. Linux counts 100 ticks in a second.
    for field in fields.split(' ').skip(11).take(4) {
        ticks += field.parse::<u64>()?;
    }
    Ok(ticks * 10)
}

fn peak_memory(process: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("a process without memory")?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_the_house_is_found_in_the_history() {
        let lived = [(3, 100), (40, 900)];
        for (day, ms, found) in
            [(0, 50, 50), (0, 500, 100), (3, 50, 100), (3, 500, 500), (39, 950, 900), (40, 800, 900), (40, 950, 950)]
        {
            assert_eq!(history_ms(&lived, day * DAY_MS + ms), found, "day {day}, {ms} ms");
        }
    }
}
