//! The kinds of step: faults, upgrades, and what a person does and expects.
//!
//! A new kind is a file with its `KINDS`, and that file's name in [`kinds`]. Seeds, `zoneward-chaos list` and the report
//! take it from there.

mod absence;
mod address;
mod clock;
mod continuous;
mod copies;
mod damage;
pub mod delay;
mod deletion;
mod disks;
mod expect;
mod failover;
mod house;
mod life;
mod losses;
mod members;
mod memory;
mod moves;
mod network;
pub mod outages;
mod person;
mod power;
mod process;
mod store;
mod targets;
mod upgrade;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::history::{Answer, Op, Outcome, What};
use crate::schedule::Step;
use crate::util::{lock, pause};
use crate::workload::{backups, mirror, register};
use crate::world::disk::{Disk, TRAP_KIB, Trap};
use crate::world::{Host, Role, World};
use zoneward_support::dice::Dice;

/// The `when` that backs up a new file, and waits until a victim's disk has a part of it.
pub const SECTOR_WRITE: &str = "a sector is half written";
/// The `when` that sends a change, and holds it up in the followers' syncs.
pub const OPEN_CHANGE: &str = "a change is on its way";
/// In [`Kind::on`]: the one target that a seed may harm.
pub const TARGET: &str = "target";
/// How long an optional step waits for its victim and for its moment.
const CHANCE: Duration = Duration::from_secs(30);

pub fn kinds() -> impl Iterator<Item = &'static Kind> {
    [
        process::KINDS,
        memory::KINDS,
        power::KINDS,
        network::KINDS,
        delay::KINDS,
        address::KINDS,
        disks::KINDS,
        clock::KINDS,
        damage::KINDS,
        members::KINDS,
        copies::KINDS,
        absence::KINDS,
        failover::KINDS,
        moves::KINDS,
        store::KINDS,
        upgrade::KINDS,
        person::KINDS,
        deletion::KINDS,
        expect::KINDS,
        continuous::KINDS,
        life::KINDS,
        losses::KINDS,
        targets::KINDS,
        house::KINDS,
        outages::KINDS,
    ]
    .into_iter()
    .flatten()
}

pub fn kind(name: &str) -> Result<&'static Kind> {
    let names = || kinds().map(|k| k.name).collect::<Vec<_>>().join(", ");
    kinds().find(|k| k.name == name).with_context(|| format!("`{name}` is none of {}", names()))
}

pub struct Kind {
    pub name: &'static str,
    pub about: &'static str,
    /// Injects the fault, holds it and heals it. Returns the proof that it bit.
    run: fn(&Act) -> Result<String>,
    /// The values that seeds draw `on` and `with` from. The first is the default.
    pub on: &'static [&'static str],
    pub with: &'static [&'static str],
    /// The fewest devices, and the lowest feature level of their programs.
    pub devices: usize,
    pub level: u8,
    /// No other such step has the same victim meanwhile.
    pub claims: bool,
    /// It waits for the background steps before it, because the product owes it an otherwise healthy zone.
    pub is_alone: bool,
    pub is_fault: bool,
    /// Whether seeds draw it: at all, beside older releases, and beside a mirror.
    pub is_drawn: bool,
    pub suits_releases: bool,
    pub suits_mirrors: bool,
    pub needs_life: bool,
    pub needs_house: bool,
    pub needs_outage: bool,
}

impl Kind {
    const fn fault(name: &'static str, run: fn(&Act) -> Result<String>, about: &'static str) -> Self {
        Self {
            name,
            about,
            run,
            on: &["device", "leader"],
            with: &[],
            devices: 1,
            level: 1,
            claims: true,
            is_alone: false,
            is_fault: true,
            is_drawn: true,
            suits_releases: true,
            suits_mirrors: true,
            needs_life: false,
            needs_house: false,
            needs_outage: false,
        }
    }

    /// A fault that needs today's program and an otherwise healthy zone.
    const fn lone_fault(name: &'static str, run: fn(&Act) -> Result<String>, about: &'static str) -> Self {
        Self { is_alone: true, suits_releases: false, suits_mirrors: false, ..Self::fault(name, run, about) }
    }

    const fn action(name: &'static str, run: fn(&Act) -> Result<String>, about: &'static str) -> Self {
        Self { on: &["nas"], claims: false, is_fault: false, is_drawn: false, ..Self::fault(name, run, about) }
    }

    /// An event in a zone's life. It changes the zone for good, so only lives draw it.
    const fn event(name: &'static str, run: fn(&Act) -> Result<String>, about: &'static str) -> Self {
        Self { level: 3, is_alone: true, needs_life: true, ..Self::action(name, run, about) }
    }
}

/// A step that is under way.
pub struct Act<'a> {
    world: &'static World,
    step: &'a Step,
    /// Steps are counted as they begin.
    number: usize,
    with: &'a str,
    /// Names of hosts and disks; at least one.
    victims: Vec<String>,
    was_held: AtomicBool,
}

impl Act<'_> {
    fn host(&self) -> Result<&'static Host> {
        self.world.host(&self.victims[0])
    }

    fn hosts(&self) -> Vec<&'static Host> {
        self.victims.iter().filter_map(|name| self.world.host(name).ok()).collect()
    }

    fn other_devices(&self) -> Vec<&'static Host> {
        self.world.devices().into_iter().filter(|host| !self.victims.contains(&host.name)).collect()
    }

    /// With the disks that the victims have in the store.
    fn disks(&self) -> Vec<&'static Disk> {
        let own = self.victims.iter().filter_map(|name| self.world.disk(name).ok());
        own.chain(self.victims.iter().flat_map(|name| self.world.store.disks_of(name))).collect()
    }

    fn amount(&self) -> Result<usize> {
        self.with.parse().with_context(|| format!("`with` must be a whole number, not `{}`", self.with))
    }

    fn dice(&self) -> Dice {
        self.world.dice(&format!("{} {}", self.step.kind, self.number))
    }

    /// Lets the fault last: for its inner steps, and then for its time.
    fn hold(&self) {
        self.was_held.store(true, SeqCst);
        self.disks().iter().filter(|_| self.step.when.is_some()).for_each(|disk| disk.state().trap = Trap::Off);
        play(self.world, &self.step.steps, &self.victims);
        pause(self.step.seconds);
    }

    /// Lets the fault last until it has hit something. Returns the count.
    fn hold_until_hit(&self, count: impl Fn() -> Result<u64>) -> Result<u64> {
        self.hold();
        self.world.until(|| Some(count()?).filter(|n| *n > 0).context("the fault hit nothing"))
    }

    /// Measures the longest time without an acknowledged change, from now until the first one after the work.
    fn gap<T>(&self, figure: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let world = self.world;
        if !world.zone().clients.contains(&crate::schedule::Client::Changes) {
            return work();
        }
        let commits = || lock(&world.workload.commits).clone();
        let next = || {
            let known = commits().len();
            world.demand("healing", "", "it takes a change", || {
                commits().get(known).map(|_| known).context("it takes none")
            })
        };
        world.workload.urgency.fetch_add(1, SeqCst);
        let (first, done, last) = (next()?, work()?, next()?);
        world.workload.urgency.fetch_sub(1, SeqCst);
        let longest = commits()[first..=last].windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        world.history.measured(figure, longest.as_secs_f64());
        Ok(done)
    }
}

/// Takes steps one after another, and waits for those in the background. `outer` are the victims of the step around them.
pub fn play(world: &'static World, steps: &[Step], outer: &[String]) {
    static BEGUN: AtomicUsize = AtomicUsize::new(1);
    std::thread::scope(|scope| {
        let mut running: Vec<std::thread::ScopedJoinHandle<()>> = Vec::new();
        for step in steps {
            if kind(&step.kind).is_ok_and(|kind| kind.is_alone) {
                running.drain(..).for_each(|thread| drop(thread.join()));
            }
            pause(step.after);
            let number = BEGUN.fetch_add(1, SeqCst);
            let work = move || {
                if let Err(e) = take(world, step, number, outer) {
                    world.give_up(&e.context(format!("step {number} ({})", step.kind)));
                }
            };
            if step.background { running.push(scope.spawn(work)) } else { work() }
        }
    });
}

fn take(world: &'static World, step: &Step, number: usize, outer: &[String]) -> Result<()> {
    let kind = kind(&step.kind)?;
    let with = step.with.as_deref().or(kind.with.first().copied()).unwrap_or_default();
    let mut act = Act { world, step, number, with, victims: Vec::new(), was_held: false.into() };
    let ready = prepare(&mut act, kind, outer);
    let op = Op::Step { number, kind: step.kind.clone(), victims: act.victims.clone() };
    let answer = world.history.call("", op, || match ready {
        Ok(()) => {
            let proof = (kind.run)(&act)?;
            ensure!(step.steps.is_empty() || act.was_held.load(SeqCst), "this kind takes no inner steps");
            Ok(Answer::new(Outcome::Ok, proof))
        }
        Err(e) => Ok(Answer::new(Outcome::Refused, format!("{e:#}"))),
    });
    if kind.is_fault && !kind.needs_outage && world.zone().release == "new" {
        // A wrong state after a restart may soon be written over.
        std::thread::spawn(move || {
            world.until(|| world.devices().iter().all(|host| host.is_up()).then_some(()).context("a device is off"))?;
            world.until(|| crate::ending::one_revision(world))
        });
    }
    if kind.claims {
        act.disks().iter().for_each(|disk| disk.state().trap = Trap::Off);
        lock(&world.claimed).retain(|name| !act.victims.contains(name));
    }
    ensure!(answer.is_ok() || (step.optional && answer.outcome == Outcome::Refused), "{}", answer.text);
    Ok(())
}

/// Finds the victims, and waits for the moment.
fn prepare(act: &mut Act, kind: &Kind, outer: &[String]) -> Result<()> {
    let (world, step) = (act.world, act.step);
    ensure!(
        world.devices().iter().all(|d| d.program().level >= kind.level),
        "it needs programs of feature level {}",
        kind.level
    );
    let limit = if step.optional { CHANCE } else { world.bound() };
    let on = step.on.as_deref().unwrap_or(kind.on[0]);
    let begun = Instant::now();
    while act.victims.is_empty() {
        ensure!(begun.elapsed() < limit, "no `{on}` was there and free");
        let found = if on == "same" { outer.to_vec() } else { find(act, on) };
        let mut claimed = lock(&world.claimed);
        if found.is_empty() || (kind.claims && found.iter().any(|name| claimed.contains(name))) {
            drop(claimed);
            pause(0.2);
        } else {
            claimed.extend(found.iter().filter(|_| kind.claims).cloned());
            act.victims = found;
        }
    }
    if kind.claims {
        let is_due = |host: &&Host| host.state().is_on && !host.is_up();
        act.hosts().into_iter().filter(is_due).try_for_each(|host| host.start().map(drop))?;
    }
    let begun = Instant::now();
    match step.when.as_deref() {
        // These steps wait for their phase while their inner steps run.
        _ if kind.needs_outage => {}
        Some(SECTOR_WRITE) => {
            act.disks().iter().for_each(|disk| disk.state().trap = Trap::Set);
            let writer = world.until(|| world.any_device())?;
            person::add_file(act, writer, 2 * TRAP_KIB)?;
            std::thread::spawn(move || backups::back_up(writer, false));
            while !act.disks().iter().any(|disk| disk.state().trap == Trap::Sprung) {
                ensure!(begun.elapsed() < limit, "no sector was written there");
                pause(0.02);
            }
        }
        Some(OPEN_CHANGE) => {
            let followers: Vec<_> = world.devices().into_iter().filter(|host| host.is_up() && !host.leads()).collect();
            let victim = followers.iter().find(|host| act.victims.contains(&host.name));
            let sender = *victim.or(followers.first()).context("no follower is up")?;
            let end = Instant::now() + Duration::from_millis(900);
            followers.iter().for_each(|host| host.disk.state().held_until = Some(end));
            std::thread::spawn(move || register::increase(sender, true));
            pause(0.4);
        }
        Some(words) => {
            let came = world.history.wait_for(limit, |e| matches!(&e.what, What::Log { line } if line.contains(words)));
            ensure!(came, "no log said `{words}`");
        }
        None if kind.is_fault && !["packer", "uploader", "same"].contains(&on) => {
            world.workload.urgency.fetch_add(1, SeqCst);
            pause(0.3);
            std::thread::spawn(move || {
                pause(0.5);
                world.workload.urgency.fetch_sub(1, SeqCst);
            });
        }
        None => {}
    }
    Ok(())
}

/// Those who have a role now.
fn find(act: &Act, on: &str) -> Vec<String> {
    let world = act.world;
    let mut devices = world.devices();
    let turn = act.dice().below(devices.len());
    devices.rotate_left(turn);
    let first = |is: &dyn Fn(&Host) -> bool| devices.iter().copied().filter(|host| is(host)).take(1).collect();
    let hosts: Vec<&Host> = match on {
        "device" => first(&|_| true),
        "leader" => first(&Host::leads),
        "follower" => first(&|host| host.is_up() && !host.leads()),
        "packer" => first(&|host| host.works_on(&["pack"])),
        "uploader" => first(&|host| host.works_on(&["upload", "rebuild"])),
        "live" => mirror::side_that_is(world, "live").into_iter().collect(),
        "devices" => world.devices(),
        "servers" => world.all(Role::Server),
        "all" => [world.devices(), world.all(Role::Server)].concat(),
        TARGET => return vec![world.disks()[0].name.clone()],
        name => return world.disk(name).iter().map(|disk| disk.name.clone()).collect(),
    };
    let disks = world.disks().into_iter().filter(|_| on == "all").map(|disk| disk.name.clone());
    hosts.iter().map(|host| host.name.clone()).chain(disks).collect()
}
