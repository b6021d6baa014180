//! The oracle: a model of file trees, written from the manual.
//!
//! It takes only facts from the zone's state: the settings, which checkpoints exist, and when their sources were read.
//! It calls none of the product's rules. Each module checks one invariant.

mod erasures;
mod live_data;
mod progress;
mod reading;
mod restores;
mod retention;
mod sealed;
mod sectors;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use zoneward_model::records::{Checkpoint, State, Task};
use zoneward_sectors::ids::SourceId;

pub use self::progress::Unfinished;
use self::reading::{Reading, path_of};
use self::tree::Tree;
use crate::history::{Action, NODES};
use crate::world::{MINUTE_MS, Outcome, Typed, World};

/// A source, and the minute in which it was read.
type Version = (SourceId, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Symptom {
    Crash,
    RestoreFails,
    FileMissing,
    FileWrong,
    FileExtra,
    LinkLost,
    VersionWrong,
    NotRecovered,
    LiveDataLost,
    ExcludedStored,
    OnWrongTarget,
    ReadableWithoutOwner,
    ErasedStays,
    KeptVersionForgotten,
    GraceCutShort,
    WorkUnfinished,
    UnusedDataStays,
    StoredTwice,
    SealedDeleted,
    SealedSentAgain,
}

impl Symptom {
    /// The invariant that it breaks.
    pub fn invariant(self) -> &'static str {
        use Symptom::*;
        match self {
            Crash => "no command crashes or hangs",
            RestoreFails | FileMissing | FileWrong | FileExtra | LinkLost | VersionWrong | NotRecovered => {
                "1: each kept version restores the tree that was read"
            }
            LiveDataLost => "2: no command destroys live data that no backup has",
            ExcludedStored | OnWrongTarget | ReadableWithoutOwner | ErasedStays => {
                "3: excluded, erased and restricted content is not stored where it must not be"
            }
            KeptVersionForgotten | GraceCutShort => "4: retention keeps what the manual says",
            WorkUnfinished | UnusedDataStays | StoredTwice => "5: work ends, and a prune frees what is unused",
            SealedDeleted | SealedSentAgain => "6: what a backup has sealed survives its interruption",
        }
    }
}

/// A fact about the file or version that a failure concerns. These tell known faults from new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Circumstance {
    /// The exclude rules of a source in the checkpoint have changed since it was read.
    RulesChanged,
    /// The checkpoint has sources inside each other.
    Nested,
    /// A source in the checkpoint has moved since it was read.
    Moved,
    /// A marker, an ignore file or a size limit applied to a source in the checkpoint.
    Filtered,
    WriteOnly,
    /// Another name of the file was erased.
    LinkErased,
    SeveralTimeZones,
    Rotation,
    /// The content is part of a file that is stored as patches.
    Image,
    /// The interrupted checkpoint was abandoned.
    Abandoned,
    /// A recovery point had the content.
    RecoveryPoint,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    pub symptom: Symptom,
    pub circumstances: BTreeSet<Circumstance>,
    pub detail: String,
    /// The lines for a shell that lead to it.
    pub script: Vec<String>,
}

/// What a step has changed.
pub struct Change<'a> {
    pub action: &'a Action,
    pub outcome: &'a Outcome,
    pub state_before: Arc<State>,
    pub state: Arc<State>,
    pub live_before: Tree,
}

impl Change<'_> {
    /// The step's command, if it begins with these words.
    fn typed(&self, words: &str) -> Option<&Typed> {
        match self.outcome {
            Outcome::Typed(typed) if typed.is(words) => Some(typed),
            _ => None,
        }
    }

    /// Whether a command that begins with one of these has not failed.
    fn did_any(&self, commands: &[&str]) -> bool {
        commands.iter().any(|words| self.typed(words).is_some_and(|typed| matches!(typed.code, 0 | 3) || typed.was_cut))
    }

    /// Whether the zone has gone back to the state on a target.
    fn is_recovery(&self) -> bool {
        self.typed("recover").is_some()
    }
}

#[derive(Default)]
pub struct Oracle {
    /// Each reading that a backup may have made.
    readings: BTreeMap<Version, Arc<Reading>>,
    /// The folder that each import reads.
    imports: BTreeMap<PathBuf, PathBuf>,
    erasures: erasures::Erasures,
    restores: restores::Restores,
    live_data: live_data::LiveData,
    sectors: sectors::Sectors,
    retention: retention::Retention,
    sealed: sealed::Sealed,
    progress: progress::Progress,
    pub failures: Vec<Failure>,
}

fn version_of(task: &Task) -> Version {
    (task.source, task.as_of_ms / MINUTE_MS)
}

/// The versions that a restore of a checkpoint gives. A forgotten one is among them until it is deleted.
fn versions_in(checkpoint: &Checkpoint) -> impl Iterator<Item = Version> {
    checkpoint.tasks.iter().filter(|task| !task.layers.is_empty()).map(version_of)
}

/// The versions that a checkpoint keeps.
fn kept_in(checkpoint: &Checkpoint) -> impl Iterator<Item = Version> {
    let is_kept = |task: &&Task| !task.layers.is_empty() && task.forgotten.is_none() && checkpoint.forgotten.is_none();
    checkpoint.tasks.iter().filter(is_kept).map(version_of)
}

/// All versions that can still be restored or undeleted.
fn stored_versions(state: &State) -> BTreeSet<Version> {
    state.history().flat_map(versions_in).collect()
}

/// The files on all nodes.
pub fn live_tree(world: &World) -> Result<Tree> {
    let mut live = Tree::new();
    for node in NODES {
        let folder = world.root.join(node);
        tree::read(&folder, &folder, &mut live)?;
    }
    Ok(live)
}

impl Oracle {
    /// Learns from a step, and checks all that needs no restore.
    pub fn after(&mut self, world: &mut World, change: &Change<'_>) -> Result<()> {
        if let Outcome::Typed(typed) = change.outcome
            && typed.output.contains("panicked at")
        {
            self.fail(world, Symptom::Crash, [], typed.output.clone());
        }
        self.note_readings(world, change)?;
        self.note_erasures(world, change);
        self.check_versions(world, change);
        self.check_retention(world, change)?;
        self.check_live_data(world, change)?;
        self.check_sectors(world, change)?;
        self.check_sealed(world, change)?;
        self.note_offline_backups(world, change);
        Ok(())
    }

    fn note_readings(&mut self, world: &World, change: &Change<'_>) -> Result<()> {
        let mut minute = world.minute;
        let node = match (change.action, change.outcome) {
            (Action::Node(node, _), Outcome::Recorded(_)) => node,
            (_, Outcome::Typed(typed)) if typed.is("backup") => &typed.node,
            (_, Outcome::Typed(typed)) if typed.is("source import") => {
                if let [_, _, name, dated, ..] = &typed.args[..]
                    && let Some((folder, date)) = dated.split_once('@')
                {
                    self.imports.insert(name.into(), folder.into());
                    minute = u64::try_from(date.parse::<jiff::Timestamp>()?.as_millisecond())? / MINUTE_MS;
                }
                &typed.node
            }
            _ => return Ok(()),
        };
        let Some(id) = world.node_id(node) else { return Ok(()) };
        let state = world.state_on(node);
        let is_import = minute != world.minute;
        for source in state.sources_ever().filter(|source| source.is_on(id)) {
            let folder = match self.imports.get(path_of(source)) {
                Some(imported) if is_import => imported,
                // An erasure may remove a source right after its backup.
                None if !is_import
                    && (state.sources.contains_key(&source.id)
                        || change.state_before.sources.contains_key(&source.id)) =>
                {
                    path_of(source)
                }
                _ => continue,
            };
            let reading = Reading::new(&state, source, &change.live_before, folder);
            self.sectors.permit(&reading);
            self.readings.insert((source.id, minute), Arc::new(reading));
        }
        Ok(())
    }

    fn fail(
        &mut self,
        world: &World,
        symptom: Symptom,
        circumstances: impl IntoIterator<Item = Circumstance>,
        detail: String,
    ) {
        let circumstances = BTreeSet::from_iter(circumstances);
        if !self.failures.iter().any(|known| known.symptom == symptom && known.circumstances == circumstances) {
            self.failures.push(Failure {
                symptom,
                circumstances,
                detail: world.shown(&detail),
                script: world.script.clone(),
            });
        }
    }
}

/// The path of a source in a state, also if it is removed.
fn path_in(state: &State, source: SourceId) -> Option<&Path> {
    state.source_ever(source).map(path_of)
}
