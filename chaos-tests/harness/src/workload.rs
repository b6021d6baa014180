//! The work of people and programs in the zone while the faults come.

pub mod backups;
pub mod database;
pub mod events;
pub mod files;
pub mod life;
pub mod mirror;
pub mod nights;
pub mod objects;
pub mod probes;
pub mod promises;
pub mod register;
pub mod rescue;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::history::What;
use crate::schedule::Client;
use crate::util::pause;
use crate::world::{Host, Role, World};
use zoneward_support::dice::Dice;

#[derive(Default)]
pub struct Workload {
    pub is_paused: AtomicBool,
    /// Clients that are in the middle of something.
    busy: AtomicU64,
    /// Steps that are about to strike. Changes then follow each other closely, so that some are on their way.
    pub urgency: AtomicU64,
    /// The last value that was given out for the register, and the highest revision that a change was answered with.
    value: AtomicU64,
    revision: AtomicU64,
    /// When changes were acknowledged.
    pub commits: Mutex<Vec<Instant>>,
    /// Numbers the folders of restores.
    restores: AtomicU64,
    /// One file changes at a time, so that the history has them in order.
    writing: Mutex<()>,
    followers: Mutex<BTreeMap<String, events::Follower>>,
    pub life: life::Life,
    pub nights: nights::Nights,
    pub probes: probes::Probes,
}

/// Starts the clients of one device. Their failures are answers, which the history keeps.
pub fn start(host: &'static Host) {
    let world = host.world;
    let is_first = host.number == 1;
    // A larger zone gets no more work than a small one.
    let share = world.zone().devices as f64;
    client(host, Client::Files, 1.5, move |dice| files::change(world, world.folder_of(&host.name), dice));
    client(host, Client::Backups, 2.0 * share, move |dice| {
        let made = backups::back_up(host, dice.one_in(4));
        if made.is_ok() && dice.one_in(4) {
            backups::restore(host, &made.checkpoint);
        }
        Ok(())
    });
    client(host, Client::Changes, 0.8 * share, move |dice| {
        register::increase(host, dice.one_in(2));
        Ok(())
    });
    if world.zone().store {
        client(host, Client::Objects, 0.2, move |dice| objects::put(host, dice));
    }
    if is_first {
        client(host, Client::Prunes, 12.0, move |dice| {
            backups::thin_out(dice.pick(&world.devices()).unwrap_or(host));
            Ok(())
        });
    }
    if events::is_followed(host) {
        events::follow(host);
    }
    let mut led = None;
    world.keep_doing(3.0, move || {
        let now = host.leads().then(|| host.state().ends);
        if std::mem::replace(&mut led, now) != now && now.is_some() {
            world.history.note(&host.name, What::Leads);
        }
        Ok(())
    });
}

/// Repeats work with pauses of about so many seconds.
fn client(host: &'static Host, kind: Client, every: f64, work: impl Fn(&mut Dice) -> Result<()> + Send + 'static) {
    let (world, load) = (host.world, &host.world.workload);
    if !world.zone().clients.contains(&kind) {
        return;
    }
    let mut dice = world.dice(&format!("{} {kind:?}", host.name));
    let mut slack = 0.0;
    world.keep_doing(0.1, move || {
        let is_calm = |_: &usize| kind != Client::Changes || load.urgency.load(SeqCst) == 0;
        (0..dice.below((every * 20.0) as usize) + (slack * 10.0) as usize).take_while(is_calm).for_each(|_| pause(0.1));
        load.busy.fetch_add(1, SeqCst);
        let is_due = !load.is_paused.load(SeqCst) && host.is_up() && host.is(Role::Device);
        let begun = Instant::now();
        let done = if is_due { work(&mut dice) } else { Ok(()) };
        load.busy.fetch_sub(1, SeqCst);
        // A slow machine gets less work, or it would get slower still.
        slack = begun.elapsed().as_secs_f64().min(2.0 * every);
        done
    });
}

/// Lets all clients finish what they do, and begin nothing new.
pub fn hold(world: &World) -> Result<()> {
    world.workload.is_paused.store(true, SeqCst);
    world.demand("healing", "", "all commands end", || {
        ensure!(world.workload.busy.load(SeqCst) == 0, "one still runs");
        Ok(())
    })
}
