//! Runs compiled Zoneward programs under faults, and judges them by their command line, REST API and log.
//!
//! A [`schedule`] is written by a person or drawn by [`seeds`]. [`run`] makes a [`world`], starts the [`workload`], takes
//! the [`steps`] and the [`ending`], and keeps a [`history`]. The [`invariants`] and the [`report`] read only that.
//! `docs/dev/harness.md` is the manual.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod ending;
mod history;
mod invariants;
mod programs;
mod prove;
mod report;
mod run;
mod schedule;
mod seeds;
mod shrink;
mod steps;
mod suite;
mod util;
mod verdict;
mod workload;
mod world;
mod years;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, ValueEnum};

use schedule::Schedule;
use suite::Suite;
use util::quoted;

/// Runs a Zoneward zone under faults, and judges it from outside
#[derive(Parser)]
#[command(version, after_help = "Exit codes: 0 if all held, 1 if an invariant broke, 2 if the harness could not run.")]
enum Cli {
    /// Run seeds or schedules, and write a report for each (needs root)
    Run(Run),
    /// Judge a run's history again, and rewrite its report
    Check { dir: PathBuf },
    /// Show that known bugs are found (needs root, the releases, and a test build)
    Prove {
        #[command(flatten)]
        common: Common,
        /// Only this bug (repeat it)
        #[arg(long, value_parser = prove::BUGS.map(|bug| bug.name))]
        bug: Vec<String>,
    },
    /// Print the schedule of a seed's life
    Life { seed: u64 },
    /// List the kinds of step and the invariants
    List,
    #[command(hide = true)]
    Inside,
    #[command(hide = true)]
    Agent {
        socket: PathBuf,
        local: PathBuf,
        #[arg(long)]
        drops: bool,
    },
    #[command(hide = true)]
    Delay { ms: usize },
    #[command(hide = true)]
    Service { host: String, folder: PathBuf },
    #[command(hide = true)]
    DiskService { host: String, place: PathBuf },
}

#[derive(Args)]
struct Common {
    /// The zoneward under test
    #[arg(long, value_name = "FILE")]
    program: PathBuf,
    /// Older releases: a folder for each, with `zoneward` or `zoneward.xz`
    #[arg(long, value_name = "DIR")]
    releases: Option<PathBuf>,
    /// A new or empty folder for histories and reports
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Runs at a time
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=64))]
    jobs: u16,
    /// The time for each command, and for each thing that the zone owes
    #[arg(long, value_name = "SECONDS", default_value_t = 240, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    bound: u64,
    /// The time for shrinking a failing schedule; 0 leaves it as it is
    #[arg(long, value_name = "MINUTES", default_value_t = 10)]
    shrink: u16,
    /// The level of the programs' logs
    #[arg(long, default_value = "info", value_parser = ["info", "debug", "trace"])]
    log: String,
}

#[derive(Args)]
struct Run {
    #[command(flatten)]
    common: Common,
    /// Run these files instead of seeds
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["suite", "seeds"])]
    schedule: Vec<PathBuf>,
    /// Run many schedules
    #[arg(long, conflicts_with = "seeds")]
    suite: Option<SuiteName>,
    /// The first seed, or another seed for the files [default: 1; for soak, the time]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// So many seeds in a row
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// Let each seed draw a zone's life: lost devices and disks, new keys, weeks, trips and a fire
    #[arg(long, conflicts_with = "schedule")]
    lives: bool,
    /// Let each seed draw a double fault: one target is away or behind during some work, and the other one dies
    #[arg(long, conflicts_with_all = ["schedule", "lives", "years"])]
    outages: bool,
    /// Let each seed draw so many years of one house, which begins on a release and is upgraded through the others
    #[arg(long, value_name = "N", requires = "releases", conflicts_with_all = ["schedule", "suite", "lives"],
        value_parser = clap::value_parser!(u64).range(seeds::years::YEARS_MIN..=30))]
    years: Option<u64>,
    /// The nights without an event that the house lives in a year. Of 8 years or more, the first two and the last have three times as many
    #[arg(long, value_name = "N", default_value_t = seeds::years::NIGHTS, requires = "years",
        value_parser = clap::value_parser!(u16).range(1..=100))]
    nights: u16,
    /// How long the suite soak begins new seeds
    #[arg(long, value_name = "N", default_value_t = 120)]
    minutes: u64,
    /// Let the files' zones begin with this release
    #[arg(long, value_name = "RELEASE", requires = "schedule")]
    from: Option<String>,
    /// Fail if a figure misses its goal; for a machine that does nothing else
    #[arg(long)]
    strict: bool,
    /// Plant a bug of `prove`
    #[arg(long, value_parser = prove::BUGS.map(|bug| bug.name), hide_possible_values = true)]
    bug: Option<String>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum SuiteName {
    /// A power cut, a lost target, and with --releases a rolling upgrade
    Smoke,
    /// 50 seeds: every fault, and every way of upgrading
    Full,
    /// Fresh seeds, for --minutes
    Soak,
}

impl Common {
    fn with_suite(&self, work: impl FnOnce(Suite) -> Result<u8>) -> Result<u8> {
        ensure!(rustix::process::geteuid().is_root(), "the harness makes namespaces and mounts, so it needs root");
        let modules = util::sh("python3 -c 'import zstandard, cryptography.hazmat.primitives.kdf.argon2'");
        ensure!(modules.is_ok(), "the rescue script needs a python3 with docs/rescue/requirements.txt, first in PATH");
        std::fs::create_dir_all(&self.out).with_context(|| format!("making {}", self.out.display()))?;
        ensure!(
            self.out.read_dir()?.next().is_none(),
            "{} is not empty: name a new folder with --out",
            self.out.display()
        );
        let mut command = format!("{} run --program {}", quoted(&std::env::current_exe()?)?, quoted(&self.program)?);
        if let Some(releases) = &self.releases {
            command += &format!(" --releases {}", quoted(releases)?);
        }
        let scratch = self.out.join("unpacked");
        let ended = programs::find(&self.program, self.releases.as_deref(), &scratch).and_then(|programs| {
            let (schedule, bound, log) = (Schedule::default(), self.bound, self.log.clone());
            let job = run::Job { schedule, programs, bound, log, planted: None, command };
            work(Suite { job, out: &self.out, jobs: self.jobs, shrink: Duration::from_secs(60) * self.shrink.into() })
        });
        if scratch.exists() {
            std::fs::remove_dir_all(scratch)?;
        }
        ended
    }
}

impl Run {
    /// The written schedules, with their names.
    fn files(&self) -> Result<Vec<(String, Schedule)>> {
        let mut all = Vec::new();
        for path in &self.schedule {
            all.push((path.file_stem().unwrap_or_default().to_string_lossy().into_owned(), Schedule::load(path)?));
        }
        for (name, text) in suite::SMOKE.iter().filter(|_| self.suite == Some(SuiteName::Smoke)) {
            match Schedule::parse(text)? {
                old if old.zone.release != "new" && self.common.releases.is_none() => {
                    println!("{name}: NOT RUN without --releases")
                }
                schedule => all.push(((*name).into(), schedule)),
            }
        }
        for (_, schedule) in &mut all {
            schedule.seed = self.seed.unwrap_or(schedule.seed);
            schedule.zone.release = self.from.as_ref().unwrap_or(&schedule.zone.release).clone();
        }
        ensure!(
            all.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() == all.len(),
            "two schedules have one name"
        );
        Ok(all)
    }

    fn run(&self) -> Result<u8> {
        ensure!(
            !(self.lives || self.outages) || self.suite != Some(SuiteName::Smoke),
            "the suite smoke has no seeds, and so no lives or outages"
        );
        let files = self.files()?;
        self.common.with_suite(|mut suite| {
            if let Some(bug) = prove::BUGS.iter().find(|bug| self.bug.as_deref() == Some(bug.name)) {
                suite.job = bug.plant(&suite.job)?;
            }
            if !files.is_empty() {
                return suite.run(files.into_iter(), self.strict);
            }
            let (first, count, minutes) = match self.suite {
                Some(SuiteName::Soak) => (UNIX_EPOCH.elapsed()?.as_secs(), usize::MAX, self.minutes),
                Some(_) => (1, 50, u64::MAX),
                None => (1, self.seeds as usize, u64::MAX),
            };
            let (begun, releases) = (Instant::now(), suite.job.releases());
            let seeds = (self.seed.unwrap_or(first)..=u64::MAX)
                .take(count)
                .take_while(|_| begun.elapsed().as_secs() / 60 < minutes);
            let draw = |seed| match self.years {
                Some(years) => {
                    let schedule = seeds::years::schedule(seed, years, self.nights.into(), &suite.job.programs);
                    (format!("years-{seed}"), schedule)
                }
                None if self.lives => (format!("life-{seed}"), seeds::lives::schedule(seed)),
                None if self.outages => (format!("outage-{seed}"), seeds::outages::schedule(seed)),
                None => (format!("seed-{seed}"), seeds::schedule(seed, &releases)),
            };
            suite.run(seeds.map(draw), self.strict)
        })
    }
}

fn list() -> Result<()> {
    let mut out = std::io::stdout();
    writeln!(out, "{:<15} {:<9} {:<6} what happens", "do", "on", "with")?;
    for kind in steps::kinds() {
        writeln!(out, "{:<15} {:<9} {:<6} {}", kind.name, kind.on[0], kind.with.first().unwrap_or(&""), kind.about)?;
    }
    writeln!(out, "\ninvariants")?;
    Ok(invariants::ALL.iter().try_for_each(|invariant| writeln!(out, "{:<15} {}", invariant.name, invariant.holds))?)
}

fn main() -> ExitCode {
    let ended = match Cli::parse() {
        Cli::Run(run) => run.run(),
        Cli::Check { dir } => {
            verdict::Verdict::of(&dir).inspect(|verdict| println!("{verdict}")).map(|v| v.exit_code())
        }
        Cli::Prove { common, bug } => common.with_suite(|suite| prove::run(&suite, &bug)),
        Cli::Life { seed } => seeds::lives::schedule(seed).save("/dev/stdout".as_ref()).map(|()| 0),
        Cli::List => list().map(|()| 0),
        Cli::Inside => run::inside().map(|()| 0),
        Cli::Agent { socket, local, drops } => world::api::agent(&socket, &local, drops).map(|()| 0),
        Cli::Delay { ms } => steps::delay::relay(ms).map(|()| 0),
        Cli::Service { host, folder } => workload::mirror::service(&host, &folder).map(|()| 0),
        Cli::DiskService { host, place } => workload::mirror::disk_service(&host, &place).map(|()| 0),
    };
    ExitCode::from(ended.unwrap_or_else(|e| {
        eprintln!("error: {e:#}");
        2
    }))
}
