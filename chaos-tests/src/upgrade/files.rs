//! The files of the computers, and what a restore must bring back.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use chaos_tests::site::remove;
use chaos_tests::tree::{Tree, noise};
use zoneward_actors::clock::now_ms;
use zoneward_consensus::model::{Checkpoint, State, Task, TaskState};
use zoneward_consensus::work::Work;

use crate::failover::source::Dice;
use crate::household::{Computer, FILES, Typed, until};

/// Files that each computer begins with. They make a restore last long enough to be hit.
const MANY: usize = 1500;

/// The first release needs different paths on different devices.
pub fn source(of: &Computer) -> String {
    format!("{FILES}/{}", of.name)
}

fn folder(of: &Computer) -> PathBuf {
    of.path("files").join(of.name)
}

pub fn fill(computer: &Computer, dice: &mut Dice) -> Result<()> {
    let many = folder(computer).join("many");
    fs::create_dir_all(&many)?;
    (0..MANY).try_for_each(|n| Ok(fs::write(many.join(n.to_string()), noise(dice.below(1 << 48), 2000))?))
}

/// Adds a file, whole or not at all. Returns a time at which it was there.
pub fn add(computer: &Computer, dice: &mut Dice, len: usize) -> Result<u64> {
    let (seed, draft) = (dice.below(1 << 48), computer.path("draft"));
    fs::write(&draft, noise(seed, len))?;
    fs::rename(&draft, folder(computer).join(format!("{seed:x}")))?;
    Ok(now_ms())
}

/// The tasks for a computer's source, in checkpoints that began at this time or later.
fn tasks<'a>(state: &'a State, of: &Computer, since_ms: u64) -> impl Iterator<Item = (&'a Checkpoint, &'a Task)> {
    let id = state.sources_at(source(of).as_bytes()).first().map(|s| s.id);
    let since = state.checkpoints.values().filter(move |c| c.started_ms >= since_ms);
    since.flat_map(|c| c.tasks.iter().map(move |t| (c, t))).filter(move |(_, t)| Some(t.source) == id)
}

/// True if a computer is at work on a backup that began at this time or later.
pub fn is_packed(state: &State, of: &Computer, since_ms: u64) -> bool {
    tasks(state, of, since_ms)
        .any(|(c, t)| state.lease_of(&Work::Pack { checkpoint: c.id, source: t.source }).is_some())
}

/// True if such a backup is complete.
fn is_stored(state: &State, of: &Computer, since_ms: u64) -> bool {
    tasks(state, of, since_ms).any(|(c, t)| c.is_complete() && t.state == TaskState::Done)
}

/// True if such a backup is at work, or has read the files: on a busy machine it may be over before it is seen.
pub fn is_reached(of: &Computer, since_ms: u64) -> bool {
    of.state().is_ok_and(|state| {
        is_packed(&state, of, since_ms) || tasks(&state, of, since_ms).any(|(_, t)| t.state == TaskState::Done)
    })
}

pub fn wait_until_stored(of: &Computer, since_ms: u64) -> Result<()> {
    let stored = || of.state().is_ok_and(|state| is_stored(&state, of, since_ms));
    until(&format!("the backup of {} is complete", of.name), stored)
}

/// True if a restore on this computer has begun to write.
pub fn has_begun(on: &Computer) -> bool {
    on.path("restored").join(FILES.trim_start_matches('/')).exists()
}

/// A checkpoint, and the files that it must hold.
#[derive(Default)]
pub struct Stored {
    id: String,
    trees: Vec<(String, Tree)>,
}

impl Stored {
    /// The newest checkpoint of a zone in which all files are backed up.
    pub fn of(state: &State, all: &[Computer]) -> Result<Self> {
        let id = state.complete().last().context("there is no checkpoint")?.id.to_string();
        Ok(Self { id, trees: all.iter().map(|c| Ok((source(c), Tree::read(&folder(c))?))).collect::<Result<_>>()? })
    }

    pub fn restore(&self, on: &Computer) -> Result<Typed> {
        on.begin(&["restore", &self.id, "--to", &on.path("restored").display().to_string()])
    }

    /// Waits for a restore, which must succeed and bring back the files of all computers.
    pub fn compare(&self, on: &Computer, restore: Typed) -> Result<()> {
        restore.end()?;
        let to = on.path("restored");
        for (source, tree) in &self.trees {
            let differences = tree.differences(&Tree::read(&to.join(source.trim_start_matches('/')))?);
            ensure!(differences.is_empty(), "{source}, restored on {}: {differences:?}", on.name);
        }
        remove(&to)
    }
}
