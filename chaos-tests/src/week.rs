//! A week in a household, with days of a minute or two. The only commands are those that set a computer up.
//!
//! A NAS has the only disk. A desktop is off each night. A laptop sleeps at seeded hours. All have `/home/ann`, and the
//! schedule asks for a backup each midnight. [`Week::events`] has the troubles of each day. Each evening the files of all
//! computers are restored on the NAS. On Sunday they are restored on all others too, and on a new one from the disk
//! alone. At most the last 24 hours in which a computer was awake may be missing. Before Sunday, hours in which the only
//! disk was off do not count, nor do those of the new computer's first backup.
//!
//! That first backup is one large file. No sector that was sealed for it may be given up or written twice.

mod diary;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use zoneward_actors::clock::now_ms;
use zoneward_consensus::model::{Checkpoint, State, TaskState};
use zoneward_sectors::ids::{CheckpointId, SectorId};

use crate::failover::source::Dice;
use crate::household::{Computer, FILES, Program, TARGET, apart};
use diary::Diary;

const DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const NAS: usize = 0;
const DESKTOP: usize = 1;
const LAPTOP: usize = 2;
/// Bytes that a computer may upload each second.
const UPLOAD: u64 = 512 << 10;

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub day_minutes: u64,
    /// Hours that the first backup of Thursday's new computer takes.
    pub first_hours: u64,
}

impl Plan {
    fn first_bytes(self) -> u64 {
        UPLOAD * 60 * self.day_minutes * self.first_hours / 24
    }
}

struct Week {
    plan: Plan,
    program: Program,
    dice: Dice,
    computers: Vec<Computer>,
    diaries: Vec<Diary>,
    /// The checkpoints that were reported.
    seen: BTreeSet<CheckpointId>,
    /// True once the NAS made a backup while all other computers were off.
    nas_worked_alone: bool,
    /// The computer that has the disk.
    disk_on: usize,
    /// All sectors with content that were seen sealed.
    sealed: BTreeSet<SectorId>,
    /// Hours in which the long first backup was under way.
    first_hours: u64,
    /// Backups of other computers that ended in those hours.
    beside_first: u64,
}

pub fn run(plan: Plan) -> Result<bool> {
    ensure!(60u64.is_multiple_of(plan.day_minutes), "the minutes of a day must divide 60");
    wrong_clock()?;
    apart(|| {
        let mut week = Week::set_up(plan)?;
        let day_ms = plan.day_minutes * 60_000;
        // The week begins on Monday, at whatever hour it is.
        let monday_ms = now_ms() / day_ms * day_ms;
        for hours in (now_ms() - monday_ms) * 24 / day_ms..7 * 24 - 2 {
            std::thread::sleep(Duration::from_millis((monday_ms + hours * day_ms / 24).saturating_sub(now_ms())));
            let (day, hour) = (DAYS[usize::try_from(hours / 24)?], hours % 24);
            week.hour(day, hour).with_context(|| format!("on {day} at {hour}:00"))?;
        }
        week.judge()?;
        Ok(true)
    })
}

/// Variables that put a program's clock ten years ahead.
fn wrong_clock() -> Result<[String; 4]> {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    ensure!(Path::new(&library).exists(), "{library} is missing: install the package libfaketime");
    let preload = format!("LD_PRELOAD={library}");
    Ok([&preload, "FAKETIME=+10y", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"].map(str::to_owned))
}

/// A command that makes each sync of a program take a second.
fn slow_syncs() -> impl Iterator<Item = String> {
    let strace =
        "strace -D -f --seccomp-bpf -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_exit=1s";
    strace.split(' ').map(str::to_owned)
}

impl Week {
    fn set_up(plan: Plan) -> Result<Self> {
        let (program, dice) = (Program::this()?, Dice::new(plan.seed));
        let (computers, diaries, seen, sealed, first_hours, beside_first) = Default::default();
        let mut week = Self {
            plan,
            program,
            dice,
            computers,
            diaries,
            seen,
            sealed,
            first_hours,
            beside_first,
            disk_on: NAS,
            nas_worked_alone: false,
        };
        for name in ["nas", "desktop", "laptop"] {
            week.add(name, 0, 100_000)?;
        }
        let nas = &week.computers[NAS];
        nas.run(&["schedule", "limit", "--window", "00:00-24:00", "--upload", &UPLOAD.to_string()])?;
        nas.run(&["schedule", "set", "--time-zone", "UTC", "--cron", &format!("*/{} * * * *", plan.day_minutes)])?;
        Ok(week)
    }

    /// Sets up a computer that has so many bytes.
    fn add(&mut self, name: &'static str, net: u8, bytes: u64) -> Result<()> {
        let host = u8::try_from(self.computers.len() + 1)?;
        let mut computer = Computer::new(name, host, &self.program)?;
        computer.set_address(net, host)?;
        computer.through.push(format!("ZONEWARD_TEST_DAY_MS={}", self.plan.day_minutes * 60_000));
        match self.computers.first() {
            Some(nas) => computer.join(nas)?,
            None => computer.plug_disk().and_then(|()| computer.found())?,
        }
        self.diaries.push(Diary::begin(computer.path("files"), self.dice.next(), usize::try_from(bytes)?)?);
        computer.run(&["source", "add", FILES])?;
        self.computers.push(computer);
        Ok(())
    }

    fn hour(&mut self, day: &str, hour: u64) -> Result<()> {
        if let Some(event) = self.events(day, hour)? {
            println!("{day} {hour}:00  {event}");
        }
        let night = !(7..22).contains(&hour);
        match night {
            true => self.computers[DESKTOP].stop(Signal::KILL)?,
            false => self.computers[DESKTOP].boot()?,
        }
        let away = matches!((day, hour), ("Wednesday", 20..) | ("Thursday", _) | ("Friday", ..20));
        let in_use = matches!((day, hour), ("Wednesday" | "Sunday", 8..));
        if hour.is_multiple_of(4) {
            let naps = self.dice.below(5) < 2;
            self.computers[LAPTOP].set_asleep(away || (naps && !in_use))?;
        }
        // In a day of one minute, a sync of a second takes 24 minutes. No backup is owed on such a disk.
        let too_slow = day == "Saturday" && self.plan.day_minutes == 1;
        let disk_is_on = self.computers[self.disk_on].is_awake() && !too_slow;
        for (computer, diary) in self.computers.iter_mut().zip(&mut self.diaries) {
            computer.check()?;
            if computer.is_awake() {
                diary.write(disk_is_on)?;
            }
        }
        self.watch(day, hour)?;
        // The first midnight is still to come on Monday.
        if hour == 21 && !["Monday", "Sunday"].contains(&day) {
            println!("{day} {hour}:00  restored on nas: {}", self.restore(&self.computers[NAS], false)?);
        }
        Ok(())
    }

    fn events(&mut self, day: &str, hour: u64) -> Result<Option<&'static str>> {
        Ok(Some(match (day, hour) {
            ("Tuesday", 10) => {
                (10..).zip(&self.computers).try_for_each(|(host, computer)| computer.set_address(1, host))?;
                "the router gives new addresses"
            }
            ("Wednesday", 8) => {
                let laptop = &mut self.computers[LAPTOP];
                laptop.stop(Signal::KILL)?;
                laptop.through.extend(wrong_clock()?);
                laptop.boot()?;
                "the laptop wakes up ten years ahead; in the evening it leaves for two days"
            }
            ("Thursday", 12) => {
                self.add("study", 1, self.plan.first_bytes())?;
                // Setting it up ends with its first backup. The disk moves in the middle of that.
                self.computers.last().context("no computer")?.leave_running(&["--quiet", "backup", FILES])?;
                "a computer joins that has a long first backup"
            }
            ("Friday", 9) => {
                self.computers[NAS].unplug_disk()?;
                self.computers[DESKTOP].plug_disk()?;
                self.disk_on = DESKTOP;
                "the disk moves to the desktop"
            }
            ("Saturday", 7) => {
                self.computers[DESKTOP].through.extend(slow_syncs());
                "each sync of the desktop takes a second"
            }
            ("Sunday", 7) => {
                self.computers[DESKTOP].through.truncate(1);
                "the desktop is quick again"
            }
            _ => return Ok(None),
        }))
    }

    /// Reports the checkpoints that the NAS has learnt of in the last hour.
    fn watch(&mut self, day: &str, hour: u64) -> Result<()> {
        let state = self.computers[NAS].client()?.state(None)?.context("the NAS has no state")?;
        self.keeps_sealed_work(&state)?;
        let is_first = |c: &&Checkpoint| state.devices_in(c) == ["study"];
        let under_way = state.running_all().iter().any(is_first) && !state.complete().iter().any(is_first);
        self.first_hours += u64::from(under_way);
        for c in state.complete().into_iter().filter(|c| self.seen.insert(c.id)) {
            ensure!(c.started_ms < now_ms() + 60_000, "checkpoint {} is dated in the future", c.seq);
            let read = c.tasks.iter().filter(|t| t.state == TaskState::Done);
            let nodes = read.filter_map(|t| state.sources.get(&t.source)).flat_map(|s| &s.nodes);
            let names: Vec<&str> = nodes.filter_map(|id| state.nodes.get(id)).map(|n| n.name.as_str()).collect();
            println!("{day} {hour}:00    checkpoint {} read {}", c.seq, names.join(", "));
            self.beside_first += u64::from(under_way);
            let alone = self.computers.iter().filter(|c| c.is_awake()).count() == 1;
            self.nas_worked_alone |= alone && (1..7).contains(&hour) && names == ["nas"];
        }
        Ok(())
    }

    /// Nothing is forgotten in this week, so a sector can only go if it was given up, or its content was stored again.
    fn keeps_sealed_work(&mut self, state: &State) -> Result<()> {
        self.sealed.extend(state.sectors.values().filter(|s| s.is_sealed() && !s.system).map(|s| s.id));
        ensure!(self.sealed.iter().all(|id| state.sectors.contains_key(id)), "a sealed sector was thrown away");
        Ok(())
    }

    fn restore(&self, on: &Computer, last: bool) -> Result<String> {
        let to = on.path("restored");
        on.run(&["restore", "latest", "--to", &to.display().to_string()])?;
        let said = self.compare(&to, on.name, last)?;
        chaos_tests::site::remove(&to)?;
        Ok(said)
    }

    fn judge(&mut self) -> Result<()> {
        println!("the first backup took {} hours; {} others ended meanwhile", self.first_hours, self.beside_first);
        ensure!(self.first_hours < 24 || self.beside_first > 0, "the first backup held up the others");
        ensure!(self.nas_worked_alone, "the NAS made no backup in a night in which it was alone");
        // Monday's backups must not count.
        self.computers[NAS].run(&["schedule", "set", "--pause"])?;
        for computer in &self.computers {
            println!("restored on {}: {}", computer.name, self.restore(computer, true)?);
        }
        self.computers.iter_mut().try_for_each(|computer| computer.stop(Signal::KILL))?;
        let mut new = Computer::new("new", 99, &self.program)?;
        new.plug_disk()?;
        new.passphrase = chaos_tests::site::words(&self.computers[NAS].path("home"))?;
        let to = new.path("restored");
        new.run(&["recover", "--target", TARGET, "--as", "laptop", "--to", &to.display().to_string()])?;
        println!("recovered from the disk: {}", self.compare(&to, "laptop", true)?);
        Ok(())
    }

    /// Compares a restore that was made on the computer `here` with all diaries. `last`: it is Sunday.
    fn compare(&self, to: &Path, here: &str, last: bool) -> Result<String> {
        let mut said = Vec::new();
        for (computer, diary) in self.computers.iter().zip(&self.diaries) {
            let name = computer.name;
            let device = if name == here { PathBuf::new() } else { format!("{name}:").into() };
            let folder = to.join(device).join(FILES.trim_start_matches('/'));
            let hours = if folder.exists() || last { diary.hours_missing(&folder)? } else { diary.hours() };
            let counted = if last { hours } else { diary.hours_with_disk(hours) };
            // The first backup holds the files of the hour in which it began or went on.
            let allowed = if name == "study" && !last { 24 + self.first_hours } else { 24 };
            ensure!(counted <= allowed, "the last {hours} hours of {name} are missing in {}", to.display());
            said.push(format!("{name} as of {hours} hours ago"));
        }
        Ok(said.join(", "))
    }
}
