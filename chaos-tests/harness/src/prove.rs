//! Shows what the harness can find: each known bug must break an invariant within 20 ordinary seeds.

use anyhow::{Result, ensure};

use crate::run::Job;
use crate::schedule::{Schedule, Sources};
use crate::suite::Suite;
use crate::verdict::Verdict;
use crate::{seeds, shrink};

const SEEDS: u64 = 20;
/// A schedule of so many steps is short. Three bugs may stay above it.
const SHORT: usize = 3;
const LONG_MAX: usize = 3;

pub struct Bug {
    pub name: &'static str,
    /// A real bug of the first release. The others are planted, by the harness or by a build with the feature `faults`.
    is_released: bool,
    /// Seeds that lack what the bug needs are not run. They count all the same.
    can_meet: fn(&Schedule) -> bool,
    /// The verdict must hold one of these, so that no other failure passes for this bug.
    signs: &'static [&'static str],
}

const fn planted(name: &'static str, can_meet: fn(&Schedule) -> bool, signs: &'static [&'static str]) -> Bug {
    Bug { name, is_released: false, can_meet, signs }
}

const fn released(name: &'static str, can_meet: fn(&Schedule) -> bool, signs: &'static [&'static str]) -> Bug {
    Bug { name, is_released: true, can_meet, signs }
}

fn is_new(schedule: &Schedule) -> bool {
    schedule.zone.release == "new"
}

fn hits(schedule: &Schedule, kind: &str, victims: &[&str]) -> bool {
    is_new(schedule)
        && schedule.steps.iter().any(|s| s.kind == kind && s.on.as_deref().is_some_and(|on| victims.contains(&on)))
}

fn cuts_all(schedule: &Schedule) -> bool {
    hits(schedule, "power-cut", &["all"])
}

fn cuts_target(schedule: &Schedule) -> bool {
    hits(schedule, "power-cut", &["all", "friend"]) && !cuts_upload(schedule)
}

fn cuts_upload(schedule: &Schedule) -> bool {
    schedule.steps.iter().any(|s| s.when.as_deref() == Some(crate::steps::SECTOR_WRITE))
}

/// The folder gets the first copy, which is packed anew and never resumed.
fn cuts_copy(schedule: &Schedule) -> bool {
    schedule
        .steps
        .iter()
        .any(|s| s.when.as_deref() == Some(crate::steps::SECTOR_WRITE) && s.on.as_deref() == Some("friend"))
}

const LOST_STATE: &[&str] = &["changes:", "reads:", "ended by itself", "no schedule has this name"];
const LOST_COPY: &[&str] = &["no step harmed", "fire:"];
const LOST_SECTOR: &[&str] = &["backups:", "check --read-data", "ended by itself"];

pub const BUGS: [Bug; 17] = [
    planted("NodeSyncsLie", cuts_all, LOST_STATE),
    planted("ServerSyncsLie", cuts_target, LOST_COPY),
    planted("ProxyDropsChange", |_| true, &["changes:"]),
    released("EqualPathsMixed", |s| s.zone.sources == Sources::SamePath && s.zone.devices > 1, &["is missing"]),
    released(
        "AbsentDeviceBlocks",
        |s| s.has("absent") && s.zone.sources != Sources::SamePath,
        &["while another device is off"],
    ),
    released("ClockEndsSchedule", |s| s.has("clock"), &["schedules go on"]),
    planted("AckBeforeSync", cuts_all, LOST_STATE),
    planted("CopyBeforeSeal", cuts_upload, LOST_COPY),
    planted(
        "RetriedBlindly",
        |s| s.steps.iter().any(|s| s.when.as_deref() == Some(crate::steps::OPEN_CHANGE)),
        &["refused the change"],
    ),
    planted("AppliedTwice", |s| is_new(s) && s.zone.devices > 1, LOST_STATE),
    planted("OpenCheckpointFreed", |s| is_new(s) && s.zone.devices > 1, LOST_SECTOR),
    planted("RenameNotSynced", cuts_target, LOST_COPY),
    planted("HeadBeforeSector", cuts_target, LOST_COPY),
    planted("NeededSectorPruned", is_new, LOST_SECTOR),
    planted("ResumedAtWrongByte", cuts_copy, LOST_COPY),
    planted("EnospcSwallowed", |s| hits(s, "full-disk", &["red", "friend"]), LOST_COPY),
    planted("PassphraseLogged", is_new, &["a log holds the passphrase"]),
];

impl Bug {
    /// The invariant by which a run shows this bug.
    fn shown_by(&self, verdict: &Verdict) -> Option<&'static str> {
        let shows = |said: String| self.signs.iter().any(|sign| said.contains(sign));
        verdict
            .broken
            .iter()
            .find(|(name, violation)| shows(format!("{name}: {}", violation.what)))
            .map(|(name, _)| *name)
    }

    pub fn plant(&self, job: &Job) -> Result<Job> {
        let mut job = Job {
            planted: Some(self.name.into()),
            command: format!("{} --bug {}", job.command, self.name),
            ..job.clone()
        };
        if self.is_released {
            let first = job.program("oldest")?;
            ensure!(first.level == 1, "{} needs the first release", self.name);
            job.programs.pop();
            job.programs.push(crate::programs::Program { name: "new".into(), ..first });
        }
        Ok(job)
    }

    /// The length of the shrunk schedule, if the bug is found.
    fn hunt(&self, suite: &Suite) -> Result<Option<usize>> {
        let job = self.plant(&suite.job)?;
        let all = (1..=SEEDS).map(|seed| seeds::schedule(seed, &job.releases()));
        for mut schedule in all.filter(|s| (self.can_meet)(s) && !(self.is_released && (s.zone.mirror || !is_new(s)))) {
            // The first release has all three of its bugs at once, and a run ends at the first that it meets.
            schedule.steps.retain(|step| self.name != "ClockEndsSchedule" || step.kind != "absent");
            let (seed, job) = (schedule.seed, job.with(schedule));
            let dir = suite.out.join(format!("{}-{seed}", self.name));
            let verdict = job.run(&dir)?;
            eprintln!("{}, seed {seed}: {verdict}", self.name);
            if let Some(invariant) = self.shown_by(&verdict) {
                let steps = shrink::shrink(&job, &dir, suite.shrink, SHORT, self.can_meet, |v| {
                    self.shown_by(v) == Some(invariant)
                })?
                .steps
                .len();
                println!("{:<22} {invariant:<9} {seed:>4} {:>5} {steps:>6}", self.name, job.schedule.steps.len());
                return Ok(Some(steps));
            }
        }
        println!("{:<22} NOT FOUND", self.name);
        Ok(None)
    }
}

/// Hunts the named bugs, or all. Returns the exit code.
pub fn run(suite: &Suite, names: &[String]) -> Result<u8> {
    let bugs = BUGS.iter().filter(|bug| names.is_empty() || names.iter().any(|name| name == bug.name));
    bugs.clone().try_for_each(|bug| bug.plant(&suite.job).map(drop))?;
    println!("{:<22} invariant seed steps shrunk", "bug");
    let lengths = suite.side_by_side(bugs, |bug| bug.hunt(suite))?;
    let (found, short) = (lengths.iter().flatten().count(), lengths.iter().flatten().filter(|n| **n <= SHORT).count());
    println!("{found} of {} found, {short} with {SHORT} steps or fewer", lengths.len());
    Ok((found < lengths.len() || found - short > LONG_MAX).into())
}
