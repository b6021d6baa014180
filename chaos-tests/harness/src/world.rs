//! The hosts of one run, on one network. The run is the first process of its own namespaces for processes, mounts and
//! the network. However it ends, the kernel removes all of them. No packet can leave.

pub mod api;
pub mod cloud;
pub mod computer;
pub mod disk;
pub mod host;
pub mod image;
pub mod setup;
pub mod store;
pub mod tripwires;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use jiff::{SignedDuration, Timestamp};

use crate::history::{Answer, Op, Outcome, Recorder, What};
use crate::programs::Program;
use crate::run::Job;
use crate::schedule::{DISKS, Sources, Zone};
use crate::util::{lock, pause, sh};
use crate::workload::Workload;
use disk::Disk;
pub use host::{Host, Role};
use image::Image;
use zoneward_support::dice::Dice;

/// Holds all files of a run, in memory.
pub const WORK: &str = "/run/chaos";
pub const HARNESS: &str = "/run/chaos/harness";
pub const PASSPHRASE: &str = "walnut-ferry-candle-orbit-meadow";
const BUCKET_KEY: &str = "b7c1e0a95d3f48a2b6e4";

pub fn faketime() -> String {
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH)
}

/// The name in schedules. The successor of `laptop` is called `laptop-4`, and that of the disk `red` `red-2`.
pub fn place(name: &str) -> &str {
    name.split_once('-').map_or(name, |(place, _)| place)
}

pub struct World {
    pub job: Job,
    pub history: &'static Recorder,
    /// The disks of the folder targets.
    disks: Mutex<Vec<&'static Disk>>,
    pub token: Mutex<String>,
    /// The 24 words.
    pub words: Mutex<String>,
    /// The days by which all clocks are ahead.
    pub days: AtomicU64,
    /// The zone's names of the devices that `node replace` has put into a place.
    pub names: Mutex<BTreeMap<String, String>>,
    pub workload: Workload,
    pub store: store::Store,
    /// Hosts and disks that a step has for itself.
    pub claimed: Mutex<BTreeSet<String>>,
    /// The names of the files that steps have destroyed on targets.
    pub harmed: Mutex<BTreeSet<String>>,
    pub tripwires: Arc<tripwires::Tripwires>,
    hosts: Mutex<Vec<&'static Host>>,
}

impl World {
    /// A world lasts as long as its process.
    pub fn new(job: Job, history: &'static Recorder) -> Result<&'static Self> {
        sh(&format!(
            "mount -t tmpfs none /run; mount --make-shared /run; mkdir -p {WORK}/programs
            ip link set lo up; ip link add name lan up type bridge mcast_snooping 0"
        ))?;
        let programs = job.programs.iter().map(|p| (p.path.clone(), p.inside()));
        for (from, to) in programs.chain([(std::env::current_exe()?, HARNESS.into())]) {
            std::fs::write(&to, "")?;
            rustix::mount::mount_bind(&from, to)
                .with_context(|| format!("{} must lie outside /run", from.display()))?;
        }
        let disks = DISKS[..job.schedule.zone.disks].iter().map(|name| Disk::new(name, Image::default()));
        let disks = Mutex::new(disks.map(|disk| Ok(&*Box::leak(Box::new(disk?)))).collect::<Result<_>>()?);
        let (token, words, days, names, workload, store, claimed, harmed, tripwires, hosts) = Default::default();
        let world =
            Self { job, history, disks, token, words, days, names, workload, store, claimed, harmed, tripwires, hosts };
        Ok(Box::leak(Box::new(world)))
    }

    pub fn zone(&self) -> &Zone {
        &self.job.schedule.zone
    }

    /// The time by the hosts' clocks.
    pub fn now(&self) -> Timestamp {
        Timestamp::now() + SignedDuration::from_hours(24 * self.days.load(SeqCst) as i64)
    }

    /// Each purpose has its own dice, so that threads do not change each other's choices.
    pub fn dice(&self, purpose: &str) -> Dice {
        Dice(purpose.bytes().fold(self.job.schedule.seed, |seed, byte| Dice(seed ^ u64::from(byte)).roll()))
    }

    /// The name of the folder that a device backs up.
    pub fn folder_of<'a>(&self, device: &'a str) -> &'a str {
        if self.zone().sources == Sources::Shared { "shared" } else { place(device) }
    }

    pub fn disks(&self) -> Vec<&'static Disk> {
        lock(&self.disks).clone()
    }

    /// Puts a disk into the place that its name tells.
    pub fn replace_disk(&self, new: &'static Disk) {
        lock(&self.disks).iter_mut().filter(|old| place(&old.name) == place(&new.name)).for_each(|old| *old = new);
    }

    /// The names that the targets have now.
    pub fn targets(&self) -> Vec<&'static str> {
        let now = |name: &'static str| {
            self.disks().into_iter().find(|disk| place(&disk.name) == name).map_or(name, |d| d.name.as_str())
        };
        self.zone().targets().into_iter().map(now).collect()
    }

    pub fn add_host(&'static self, name: &str, role: Role, program: Program, image: Image) -> Result<&'static Host> {
        let mut hosts = lock(&self.hosts);
        ensure!(hosts.len() < 250, "the network has no address left");
        let name = name.replace('#', &hosts.len().to_string());
        let host: &Host = Box::leak(Box::new(Host::new(self, &name, hosts.len() + 1, role, program, image)?));
        hosts.push(host);
        self.keep_doing(0.2, || host.supervise());
        Ok(host)
    }

    /// Repeats work on a thread of its own. An error ends the run.
    pub fn keep_doing(&'static self, every: f64, mut work: impl FnMut() -> Result<()> + Send + 'static) {
        std::thread::spawn(move || {
            loop {
                work().unwrap_or_else(|e| self.give_up(&e));
                pause(every);
            }
        });
    }

    pub fn give_up(&self, error: &anyhow::Error) {
        self.history.note("", What::Finished { error: Some(format!("{error:#}")) });
    }

    pub fn hosts(&self) -> Vec<&'static Host> {
        lock(&self.hosts).clone()
    }

    pub fn all(&self, role: Role) -> Vec<&'static Host> {
        self.hosts().into_iter().filter(|host| host.is(role)).collect()
    }

    pub fn devices(&self) -> Vec<&'static Host> {
        self.all(Role::Device)
    }

    pub fn any_device(&self) -> Result<&'static Host> {
        self.devices().into_iter().find(|host| host.is_up()).context("no device is up")
    }

    pub fn host(&self, name: &str) -> Result<&'static Host> {
        self.hosts().into_iter().find(|host| host.name == name).with_context(|| format!("`{name}` is no host"))
    }

    /// The disk of a host or of a folder target, or of its successor.
    pub fn disk(&self, name: &str) -> Result<&'static Disk> {
        let all = self.disks().into_iter().chain(self.hosts().into_iter().map(|host| &host.disk));
        all.rev()
            .find(|disk| disk.name == name || place(&disk.name) == name)
            .with_context(|| format!("`{name}` is no host"))
    }

    /// The job's bound. It grows up to fivefold while more than five threads wait for each core.
    pub fn bound(&self) -> Duration {
        let load = std::fs::read_to_string("/proc/loadavg").ok().and_then(|all| all.split(' ').next()?.parse().ok());
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        Duration::from_secs(self.job.bound).mul_f64((load.unwrap_or(0.0) / cores / 5.0).clamp(1.0, 5.0))
    }

    /// Tries something until it succeeds, or until the bound has passed.
    pub fn until<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let (begun, mut tries) = (Instant::now(), 0);
        loop {
            tries += 1;
            match attempt() {
                // One try alone may have used up the time while a fault was still at work.
                Err(_) if tries < 2 || begun.elapsed() < self.bound() => {
                    pause((begun.elapsed().as_secs_f64() / 5.0).clamp(0.05, 5.0));
                }
                ended => return ended,
            }
        }
    }

    /// Records something that the product owes at once. If it fails, the invariant is broken and the run ends.
    pub fn demand_now<T>(
        &self,
        invariant: &str,
        host: &str,
        that: &str,
        attempt: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let mut got = None;
        self.history.call(host, Op::Demand { invariant: invariant.into(), that: that.into() }, || {
            let done = attempt().map(|value| got = Some(value));
            Ok(done.map_or_else(|e| Answer::new(Outcome::Refused, format!("{e:#}")), |()| Answer::default()))
        });
        let Some(got) = got else {
            self.history.note("", What::Finished { error: None });
            bail!("never: {that}")
        };
        Ok(got)
    }

    /// Like [`demand_now`](Self::demand_now), within the bound.
    pub fn demand<T>(&self, invariant: &str, host: &str, that: &str, attempt: impl FnMut() -> Result<T>) -> Result<T> {
        self.demand_now(invariant, host, that, || self.until(attempt))
    }
}
