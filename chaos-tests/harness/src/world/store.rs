//! The zone's store: its disks, the blocks on them, and the commands that set it up and bring it back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, OnceLock};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::disk::Disk;
use super::image::Image;
use super::{Host, Role, setup};
use crate::history::What;
use crate::util::{lock, text};
use crate::workload::{backups, objects};

pub const COPIES: usize = 3;
pub const BUCKET: &str = "photos";

#[derive(Default)]
pub struct Store {
    /// The disks that work, each with its device.
    disks: Mutex<Vec<(&'static Host, &'static Disk)>>,
    disks_made: AtomicUsize,
    /// The bucket's credentials.
    pub keys: OnceLock<Value>,
    /// All that was sent, by key.
    pub objects: Mutex<BTreeMap<String, Object>>,
}

pub struct Object {
    pub content: Vec<u8>,
    /// The time of the history at which it was acknowledged.
    pub stored_ms: Option<u64>,
}

impl Store {
    pub fn disks_of(&self, device: &str) -> Vec<&'static Disk> {
        lock(&self.disks).iter().filter(|(host, _)| host.name == device).map(|(_, disk)| *disk).collect()
    }

    /// Gives a device an empty disk, which loses its power with that device.
    pub fn plug(&self, host: &'static Host) -> Result<&'static Disk> {
        let name = format!("{}-disk{}", host.name, 1 + self.disks_made.fetch_add(1, SeqCst));
        let disk = Box::leak(Box::new(Disk::new(&name, Image::with_journal())?));
        lock(&self.disks).push((host, disk));
        Ok(disk)
    }

    /// The disk fails each call from now on, and its blocks no longer count.
    pub fn destroy(&self, disk: &Disk) -> Result<()> {
        lock(&self.disks).retain(|(_, other)| other.name != disk.name);
        disk.cut(None).map(drop)
    }

    /// The keys of the objects that were acknowledged before a time of the history.
    pub fn stored_before(&self, ms: u64) -> BTreeSet<String> {
        let all = lock(&self.objects);
        all.iter().filter(|(_, o)| o.stored_ms.is_some_and(|at| at < ms)).map(|(key, _)| key.clone()).collect()
    }

    /// Each disk with its device, and the keys of the objects that lie whole on it.
    pub fn blocks(&self) -> Vec<(&'static Host, &'static Disk, BTreeSet<String>)> {
        let (disks, objects) = (lock(&self.disks), lock(&self.objects));
        // All disks stand still. Otherwise a block that moves could be missed on both.
        let states: Vec<_> = disks.iter().map(|(_, disk)| disk.state()).collect();
        disks.iter().zip(&states).map(|((host, disk), state)| (*host, *disk, whole(&state.image, &objects))).collect()
    }

    pub fn keys_on(&self, disk: &Disk) -> BTreeSet<String> {
        let objects = lock(&self.objects);
        whole(&disk.state().image, &objects)
    }
}

/// An object is one block, and begins with its key. It does not compress, so Garage only puts a frame around it.
fn whole(image: &Image, objects: &BTreeMap<String, Object>) -> BTreeSet<String> {
    let is_block = |name: &str| name.strip_suffix(".zst").unwrap_or(name).len() == 64;
    let key_in = |bytes: Vec<u8>| {
        let at = bytes.windows(objects::PREFIX.len()).take(32).position(|w| w == objects::PREFIX.as_bytes())?;
        let (key, object) = objects.get_key_value(str::from_utf8(bytes.get(at..at + objects::KEY_LEN)?).ok()?)?;
        bytes[at..].starts_with(&object.content).then(|| key.clone())
    };
    let blocks = image.walk().into_iter().filter(|entry| entry.name.to_str().is_some_and(is_block));
    blocks.map(|entry| &image.inodes[&entry.inode].content).filter_map(|c| key_in(c.read(0, c.len))).collect()
}

/// The folder that the store gets on a disk.
pub fn folder(disk: &Disk) -> String {
    format!("{}/store", disk.path)
}

/// Repeats a command until it succeeds.
pub fn command(host: &Host, line: &str) -> Result<()> {
    host.world.demand("healing", &host.name, line, || backups::command(host, line).need_ok().map(drop))
}

pub fn add_disk(host: &'static Host) -> Result<&'static Disk> {
    let disk = host.world.store.plug(host)?;
    command(host, &format!("store disk add {} --size 1GiB", folder(disk))).map(|()| disk)
}

/// Ends all that runs on a device that is gone for good, and destroys its disks.
pub fn scrap(host: &Host) -> Result<()> {
    let store = &host.world.store;
    host.state().role = Role::Outsider;
    host.set_link(false)?;
    host.stop(Signal::KILL)?;
    host.signal_all(Signal::KILL);
    store.disks_of(&host.name).into_iter().try_for_each(|disk| store.destroy(disk))
}

fn opens(host: &Host) -> Result<()> {
    host.world.demand("healing", &host.name, "the store can be written", || {
        let store = host.run("store ls")?;
        ensure!(store["writable"] == true, "{store}");
        Ok(())
    })
}

/// Each device gets a disk.
pub fn set_up(nas: &'static Host) -> Result<()> {
    let (world, file) = (nas.world, nas.path("keys.json"));
    nas.run(&format!("store init --copies {COPIES}"))?;
    world.devices().into_iter().try_for_each(|host| add_disk(host).map(drop))?;
    opens(nas)?;
    command(nas, &format!("store bucket add {BUCKET} --credentials-file {file}"))?;
    command(nas, &format!("source set dfs://{BUCKET} --copies {}", world.zone().targets().len()))?;
    let keys: Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let value = text(&world.store.keys.get_or_init(|| keys)["secret_access_key"]).into();
    world.history.note("", What::Secret { name: "the key of the store's bucket".into(), value });
    objects::watch(world);
    Ok(())
}

/// Waits until the store rests with all its copies. Then holds it to that claim, and reads all objects.
pub fn settle(host: &Host) -> Result<String> {
    let world = host.world;
    let counted = world.demand("healing", &host.name, "the store has checked all its copies", || {
        let store = objects::claim(host)?;
        ensure!(store["settled"] == true && store["copies_checked"] == COPIES, "{store}");
        Ok(world.store.stored_before(objects::checked_ms(world, &store)?).len())
    })?;
    world.history.note("", What::LossKnown);
    let holders = world.devices().into_iter().filter(|d| d.is_up() && !world.store.disks_of(&d.name).is_empty());
    let reader = world.dice(&counted.to_string()).pick(&holders.collect::<Vec<_>>()).context("no device has a disk")?;
    let read = world.demand("objects", &reader.name, "all objects can be read", || objects::fetch(reader).need_ok())?;
    let read = read.folders.get(BUCKET).map_or(0, |objects| objects.len());
    Ok(format!("the blocks of {counted} objects were counted, and {read} objects read"))
}

/// Types `store check`, and [settles](settle).
pub fn check(host: &Host) -> Result<String> {
    command(host, "store check")?;
    host.world.history.note(&host.name, What::LossKnown);
    settle(host)
}

/// The clients have ended, so this backup has all that was acknowledged.
pub fn back_up(host: &Host) -> Result<()> {
    check(host)?;
    ensure!(!host.world.store.stored_before(u64::MAX).is_empty(), "no object was acknowledged");
    command(host, &format!("backup dfs://{BUCKET}"))
}

/// Makes the store again on new devices. The first of them has recovered the zone from `target`.
/// The old keys must open the bucket.
pub fn bring_back(new: &'static Host, target: &str) -> Result<()> {
    let (world, owed) = (new.world, new.world.store.stored_before(u64::MAX));
    // An empty store rightly has all copies of all that it holds.
    lock(&world.store.objects).values_mut().for_each(|object| object.stored_ms = None);
    world.devices().into_iter().try_for_each(scrap)?;
    let burnt = world.zone().targets().into_iter().filter(|name| *name != target);
    let removals = burnt.map(|name| format!("target remove {name} --lose-copies"));
    for line in ["recover --finish".to_owned()].into_iter().chain(removals).chain(["key passphrase".into()]) {
        let mut command = new.command(&new.program(), &line, false);
        command.env("ZONEWARD_PASSPHRASE", &*lock(&world.words));
        let typed = new.finish(command.env("ZONEWARD_NEW_PASSPHRASE", super::PASSPHRASE))?;
        ensure!(typed.code == Some(0), "`{line}`: {}", typed.said);
    }
    new.start()?;
    new.state().role = Role::Device;
    add_disk(new)?;
    (1..COPIES).try_for_each(|_| add_disk(setup::join(new, "new#")?).map(drop))?;
    opens(new)?;
    let line = format!("restore latest dfs://{BUCKET} --in-place");
    world.demand("fire", &new.name, "the bucket comes back", || backups::command(new, &line).need_ok())?;
    let now = world.history.ms();
    lock(&world.store.objects)
        .iter_mut()
        .filter(|(key, _)| owed.contains(*key))
        .for_each(|(_, o)| o.stored_ms = Some(now));
    check(new).map(drop)
}
