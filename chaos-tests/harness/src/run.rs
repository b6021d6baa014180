//! One run: a job goes into a folder, a process in new namespaces plays it, and the folder is judged.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::history::{Recorder, What};
use crate::programs::Program;
use crate::schedule::Schedule;
use crate::util::sh;
use crate::verdict::Verdict;
use crate::world::{World, setup};
use crate::{ending, invariants, steps, workload};

const JOB: &str = "job.json";
pub const SCHEDULE: &str = "schedule.json";

#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub schedule: Schedule,
    pub programs: Vec<Program>,
    /// Seconds for each command, and for each thing that the product owes.
    pub bound: u64,
    pub log: String,
    pub planted: Option<String>,
    /// The command that repeats the run, without its schedule and its folder.
    pub command: String,
}

impl Job {
    pub fn load(dir: &Path) -> Result<Self> {
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(dir.join(JOB))?)?);
        read().with_context(|| format!("{} is not the folder of a run: {JOB}", dir.display()))
    }

    pub fn program(&self, name: &str) -> Result<Program> {
        let name = if name == "first" { &self.schedule.zone.release } else { name };
        let mut releases = self.programs.iter().filter(|p| p.name != "new");
        let found = match name {
            "oldest" => releases.next(),
            "previous" => releases.next_back(),
            _ => self.programs.iter().find(|p| p.name == name),
        };
        found.cloned().with_context(|| {
            format!("the schedule needs the release `{name}`: name its folder's parent with --releases")
        })
    }

    pub fn releases(&self) -> Vec<&str> {
        self.programs.iter().map(|p| p.name.as_str()).filter(|name| *name != "new").collect()
    }

    pub fn plants(&self, bug: &str) -> bool {
        self.planted.as_deref() == Some(bug)
    }

    pub fn with(&self, schedule: Schedule) -> Self {
        Self { schedule, ..self.clone() }
    }

    /// Names a missing tool or release before the run has taken any time.
    fn probe(&self) -> Result<()> {
        let (schedule, zone) = (&self.schedule, &self.schedule.zone);
        for (is_needed, test, package) in [
            (true, "command -v ip", "iproute2"),
            (true, "command -v nft", "nftables"),
            (schedule.has("delay"), "command -v iptables", "iptables"),
            (schedule.sets_clocks(), &format!("test -e {}", crate::world::faketime()), "libfaketime"),
            (zone.mirror, "command -v xfs_io && command -v mkfs.ext4", "xfsprogs and e2fsprogs"),
            (zone.house, "command -v garage && command -v tc", "garage, and iproute2 with tc"),
            (schedule.has("computer"), "test -x /usr/sbin/sshd && command -v ssh", "openssh-server"),
            (zone.bucket && !zone.house, "rclone serve s3 --help | grep auth-key", "rclone 1.65 or later"),
            (zone.store, "command -v garage && command -v rclone", "garage and rclone"),
            (zone.database.is_some(), &format!("{}; command -v initdb", workload::database::PATH), "postgresql"),
        ] {
            ensure!(!is_needed || sh(test).is_ok(), "this schedule needs {package}");
        }
        if zone.day.is_some() {
            ensure!(self.program("new")?.has_short_days(), "`day` needs a test build: cargo build -F test-build");
        }
        let upgrades = schedule.all_steps().into_iter().filter(|step| step.kind.starts_with("upgrade"));
        upgrades
            .filter_map(|step| step.with.as_ref())
            .chain([&zone.release])
            .try_for_each(|name| self.program(name).map(drop))
    }

    pub fn run(&self, dir: &Path) -> Result<Verdict> {
        self.probe()?;
        fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
        fs::write(dir.join(JOB), serde_json::to_vec(self)?)?;
        self.schedule.save(&dir.join(SCHEDULE))?;
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--net", "--pid", "--ipc", "--kill-child", "--mount-proc"]);
        unshare.arg(std::env::current_exe()?).arg("inside").current_dir(dir).stdin(Stdio::piped());
        let mut child = unshare.spawn().context("starting unshare")?;
        // The run ends when this pipe closes, so it cannot outlive this process.
        let _lifeline = child.stdin.take();
        child.wait()?;
        Verdict::of(dir)
    }
}

/// Plays the job of the current folder.
pub fn inside() -> Result<()> {
    let links = fs::read_to_string("/proc/net/route")?.lines().skip(1).count();
    ensure!(std::process::id() == 1 && links == 0, "only `run` may call this, in namespaces of its own");
    std::thread::spawn(|| {
        drop(std::io::stdin().read_line(&mut String::new()));
        std::process::exit(2)
    });
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(2)
    }));
    let history: &Recorder = Box::leak(Box::new(Recorder::create()?));
    let played = World::new(Job::load(".".as_ref())?, history).and_then(play);
    history.note("", What::Finished { error: played.err().map(|e| format!("{e:#}")) });
    Ok(())
}

fn play(world: &'static World) -> Result<()> {
    world.keep_doing(2.0, || {
        let begun = std::time::Instant::now();
        if !world.history.look(invariants::check).is_empty() {
            world.history.note("", What::Finished { error: None });
        }
        // A long history is checked less often.
        std::thread::sleep(begun.elapsed() * 50);
        Ok(())
    });
    setup::found(world).context("setting the zone up")?;
    world.devices().into_iter().for_each(workload::start);
    steps::play(world, &world.job.schedule.steps, &[]);
    ending::run(world)
}
