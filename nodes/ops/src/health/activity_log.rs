//! This node's activity log. The zone's state forgets checkpoints; the log keeps a line for each.
//!
//! It is in the state directory, one JSON object per line. Nothing else depends on it.

pub mod days;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tracing::warn;
use utoipa::ToSchema;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::table::RecordTable;
use zoneward_model::records::{Checkpoint, CheckpointKind, CheckpointState, Copy, CopyState, Source, State, TaskState};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, SectorId, TargetId};
use zoneward_zone::home::files::ACTIVITY_LOG;
use zoneward_zone::home::is_being_wiped;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::again;

use crate::text::units::show_path;

/// Days that are kept. Only those with a line count, so a clock that jumps costs one day.
pub const DAYS_MAX: u64 = 400;
const LEN_MAX: usize = ACTIVITY_LOG.len_max as usize / 2;
/// Sources that the line of a backup names.
const NAMES_MAX: usize = 3;
/// Nodes that it names: as many as a zone has.
const DEVICES_MAX: usize = 7;

/// How a backup or a restore ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    /// Some files or sources were skipped.
    Partial,
    /// It was stopped or abandoned.
    Stopped,
    Failed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
#[schema(as = PastEvent)]
pub enum ActivityEvent {
    Backup {
        id: String,
        seq: u64,
        outcome: Outcome,
        /// The names of its first sources, and the number of the others.
        sources: Vec<String>,
        others: u64,
        /// The first nodes that its sources are on.
        #[serde(default)]
        devices: Vec<String>,
        /// New and changed files, and the bytes that they added.
        files: u64,
        bytes: u64,
        /// Paths that could not be read.
        unread: u64,
        /// Sources that kept their old content.
        refused: u64,
    },
    Restore {
        id: String,
        outcome: Outcome,
        files: u64,
        bytes: u64,
    },
    /// Damaged or missing copies on a target were rebuilt.
    Repair {
        /// The target's id.
        target: String,
        target_name: String,
        copies: u64,
    },
    /// The safety rating changed.
    Level {
        from: Option<u8>,
        to: u8,
    },
    SignIn {
        browser: String,
    },
    Lock {
        browser: String,
    },
}

/// The names of the first nodes that these sources are on. A source that all nodes share has none.
pub fn devices_of<'a>(state: &State, sources: impl IntoIterator<Item = &'a Source>) -> Vec<String> {
    let nodes: BTreeSet<_> = sources.into_iter().flat_map(|s| &s.nodes).collect();
    let names: BTreeSet<_> = nodes.into_iter().filter_map(|id| state.device_name(*id)).collect();
    names.into_iter().take(DEVICES_MAX).map(str::to_owned).collect()
}

impl ActivityEvent {
    /// The line of a finished checkpoint. One that only rewrote old data, or found all nodes offline, has none.
    pub fn of_checkpoint(state: &State, c: &Checkpoint) -> Option<Self> {
        let read: Vec<_> = c.tasks.iter().filter(|t| t.state != TaskState::Carried).collect();
        let refused: Vec<_> = c.refused.iter().filter(|r| !r.was_away()).map(|r| r.source).collect();
        let sources: Vec<_> = read.iter().map(|t| t.source).chain(refused.iter().copied()).collect();
        if c.state == CheckpointState::Running || c.kind == CheckpointKind::Synthetic || sources.is_empty() {
            return None;
        }
        let unread = read.iter().map(|t| t.stats.unread).sum();
        let outcome = match c.is_complete() {
            true if read.is_empty() => Outcome::Failed,
            true if unread > 0 || !refused.is_empty() => Outcome::Partial,
            true => Outcome::Done,
            false if refused.is_empty() => Outcome::Stopped,
            false => Outcome::Failed,
        };
        let named = sources.iter().filter_map(|id| state.source_ever(*id)).take(NAMES_MAX);
        let names: Vec<_> = named.map(|s| show_path(&state.full_name(s))).collect();
        Some(Self::Backup {
            id: c.id.to_string(),
            seq: c.seq,
            outcome,
            others: (sources.len() - names.len()) as u64,
            sources: names,
            devices: devices_of(state, sources.iter().filter_map(|id| state.source_ever(*id))),
            files: read.iter().map(|t| t.stats.new_files + t.stats.changed_files).sum(),
            bytes: read.iter().map(|t| t.stats.new_bytes).sum(),
            unread,
            refused: refused.len() as u64,
        })
    }

    /// The id of a backup or a restore: each is logged once.
    fn id(&self) -> Option<&String> {
        match self {
            Self::Backup { id, .. } | Self::Restore { id, .. } => Some(id),
            Self::Repair { .. } | Self::Level { .. } | Self::SignIn { .. } | Self::Lock { .. } => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActivityLine {
    pub at_ms: u64,
    #[serde(flatten)]
    pub event: ActivityEvent,
    /// The sources that a backup refused, or could not read completely.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// The sources that a recent backup had left incomplete, and that this one read completely.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub completed: Vec<String>,
}

impl ActivityLine {
    pub fn new(at_ms: u64, event: ActivityEvent) -> Self {
        Self { at_ms, event, incomplete: Vec::new(), completed: Vec::new() }
    }

    fn text(&self) -> Vec<u8> {
        serde_json::to_vec(self).map_or_else(|_| Vec::new(), |text| [text, b"\n".into()].concat())
    }
}

pub struct ActivityLog {
    home: PathBuf,
    len_max: usize,
    /// Read when it is first needed.
    list: Mutex<Option<List>>,
}

#[derive(Default)]
struct List {
    /// Oldest first.
    lines: Vec<ActivityLine>,
    ids: BTreeSet<String>,
    /// The file's length; `None` if it lacks lines or has a corrupt one, and must be rewritten.
    len: Option<usize>,
    /// Lines before this were dropped, and are not added again.
    floor_ms: u64,
    /// The revision whose checkpoints are all logged.
    revision: Option<u64>,
    /// Its checkpoints. Only those that have changed since are looked at again.
    noted: RecordTable<CheckpointId, Checkpoint>,
}

impl List {
    /// The start of the day that is so many days with lines before the newest.
    fn day_back(&self, days: u64) -> Option<u64> {
        let mut all = self.lines.chunk_by(|a, b| a.at_ms / DAY_MS == b.at_ms / DAY_MS);
        Some(all.nth_back(days as usize)?.first()?.at_ms / DAY_MS * DAY_MS)
    }
}

impl ActivityLog {
    pub fn new(home: &Path) -> Self {
        Self { home: home.to_owned(), len_max: LEN_MAX, list: Mutex::default() }
    }

    fn with<T>(&self, work: impl FnOnce(&mut List) -> T) -> T {
        let mut list: MutexGuard<_> = self.list.lock();
        work(list.get_or_insert_with(|| self.load()))
    }

    fn load(&self) -> List {
        let text = fsx::read_limited(&ACTIVITY_LOG.path(&self.home), 2 * self.len_max as u64).unwrap_or_else(|e| {
            if e.kind() != ErrorKind::NotFound {
                warn!(error = %e, "the list of past backups cannot be read, and is begun anew");
            }
            Vec::new()
        });
        let mut lines: Vec<ActivityLine> =
            text.split(|b| *b == b'\n').filter_map(|l| serde_json::from_slice(l).ok()).collect();
        lines.sort_by_key(|line| line.at_ms);
        let ids = lines.iter().filter_map(|line| line.event.id().cloned()).collect();
        List { lines, ids, len: text.ends_with(b"\n").then_some(text.len()), ..List::default() }
    }

    /// Looks at all lines, oldest first.
    pub fn read<T>(&self, look: impl FnOnce(&[ActivityLine]) -> T) -> T {
        self.with(|list| look(&list.lines))
    }

    pub fn note(&self, event: ActivityEvent) {
        self.note_all(vec![ActivityLine::new(now_ms(), event)]);
    }

    pub fn note_all(&self, lines: Vec<ActivityLine>) {
        self.with(|list| self.add(list, lines));
    }

    /// Logs the checkpoints and repairs that have ended since the last call, also those made without a daemon.
    pub fn catch_up(&self, state: &State) {
        self.with(|list| {
            if list.revision.replace(state.revision) != Some(state.revision) {
                let before = std::mem::replace(&mut list.noted, state.checkpoints.clone());
                let mut ended = Vec::new();
                for c in state.checkpoints.changes_since(&before).filter_map(|(_, _, new)| new) {
                    if c.started_ms >= list.floor_ms
                        && !list.ids.contains(&c.id.to_string())
                        && let Some(event) = ActivityEvent::of_checkpoint(state, c)
                    {
                        ended.push((c, event));
                    }
                }
                let mut lines = days::lines_of(state, &list.lines, ended);
                lines.extend(repairs_since(state, &list.lines));
                self.add(list, lines);
            }
        });
    }

    fn add(&self, list: &mut List, mut new: Vec<ActivityLine>) {
        new.retain(|line| line.at_ms >= list.floor_ms && line.event.id().is_none_or(|id| list.ids.insert(id.clone())));
        if new.is_empty() || is_being_wiped(&self.home) {
            return;
        }
        let text: Vec<u8> = new.iter().flat_map(ActivityLine::text).collect();
        list.lines.extend(new);
        list.lines.sort_by_key(|line| line.at_ms);
        // Old lines are dropped a week at a time, so that the file is rarely rewritten.
        let is_stale = list.day_back(DAYS_MAX + 7).is_some();
        let written = match list.len.map(|len| len + text.len()).filter(|len| *len <= self.len_max && !is_stale) {
            Some(len) => self.append(&text).map(|()| len),
            None => self.rewrite(list),
        };
        list.len = written.as_ref().ok().copied();
        if let Err(e) = written
            && again("past", e.kind()).is_some()
        {
            warn!(error = %e, "the list of past backups cannot be written");
        }
    }

    fn append(&self, text: &[u8]) -> std::io::Result<()> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(ACTIVITY_LOG.path(&self.home))?.write_all(text)
    }

    /// Keeps the newest lines that fill three quarters of the space.
    fn rewrite(&self, list: &mut List) -> std::io::Result<usize> {
        let mut len = 0;
        let oldest_ms = list.day_back(DAYS_MAX - 1).unwrap_or(0);
        let fits = |line: &&ActivityLine| {
            len += line.text().len();
            len <= self.len_max / 4 * 3 && line.at_ms >= oldest_ms
        };
        let dropped = list.lines.len() - list.lines.iter().rev().take_while(fits).count();
        for line in list.lines.drain(..dropped) {
            list.floor_ms = line.at_ms.saturating_add(1);
            if let Some(id) = line.event.id() {
                list.ids.remove(id);
            }
        }
        let text: Vec<u8> = list.lines.iter().flat_map(ActivityLine::text).collect();
        fsx::write_durably(&ACTIVITY_LOG.path(&self.home), &text, 0o600).map(|()| text.len())
    }
}

#[cfg(test)]
mod tests;

// The lines for repaired damage. The state keeps a damaged copy beside its replacement, so none is missed, however
// quick the repair was.

/// One line for each target, with the repairs that ended after those of `known`.
pub fn repairs_since(state: &State, known: &[ActivityLine]) -> Vec<ActivityLine> {
    let mut ended: BTreeMap<TargetId, Vec<u64>> = BTreeMap::new();
    for (target, at_ms) in replaced_copies(state) {
        ended.entry(target).or_default().push(at_ms);
    }
    let line = |(id, mut times): (TargetId, Vec<u64>)| {
        let target = id.to_string();
        let target_name = state.targets.get(&id)?.name.clone();
        let noted_ms = known.iter().rfind(|line| line.repaired() == Some(&target)).map(|line| line.at_ms);
        times.retain(|at_ms| Some(*at_ms) > noted_ms);
        let event = ActivityEvent::Repair { target, target_name, copies: times.len() as u64 };
        Some(ActivityLine::new(times.into_iter().max()?, event))
    };
    ended.into_iter().filter_map(line).collect()
}

/// The target of each damaged or lost copy that has a replacement, and when that was stored.
fn replaced_copies(state: &State) -> Vec<(TargetId, u64)> {
    // If a replacement was itself damaged later, only that one counts.
    let mut bad: BTreeMap<(SectorId, TargetId), u64> = BTreeMap::new();
    for copy in state.copies.unsettled().filter(|c| matches!(c.state, CopyState::Damaged | CopyState::Lost)) {
        let stored_ms = bad.entry((copy.sector, copy.target)).or_default();
        *stored_ms = copy.stored_ms.max(*stored_ms);
    }
    let of = |((sector, target), bad_ms): ((SectorId, TargetId), u64)| {
        let all: Vec<&Copy> = state.copies.of(sector).filter(|c| c.is_stored()).collect();
        let later = || all.iter().filter(|c| c.stored_ms > bad_ms);
        // A copy on another target replaces it only if the sector has all its copies again.
        let is_enough = all.len() >= usize::from(state.sectors.get(&sector)?.copies_wanted);
        let elsewhere = if is_enough { later().max_by_key(|c| c.stored_ms) } else { None };
        Some((target, later().find(|c| c.target == target).or(elsewhere)?.stored_ms))
    };
    bad.into_iter().filter_map(of).collect()
}

impl ActivityLine {
    /// The target, if it is the line of a repair.
    fn repaired(&self) -> Option<&String> {
        if let ActivityEvent::Repair { target, .. } = &self.event { Some(target) } else { None }
    }

    /// Whether both are parts of one long repair, which is shown as one row.
    pub fn is_continued_by(&self, next: &Self) -> bool {
        self.repaired().is_some() && self.repaired() == next.repaired() && next.at_ms.abs_diff(self.at_ms) < DAY_MS
    }

    /// The last of such parts, with the copies of all.
    pub fn joined(parts: &[Self]) -> Option<Self> {
        let count = |line: &Self| if let ActivityEvent::Repair { copies, .. } = line.event { copies } else { 0 };
        let mut last = parts.last()?.clone();
        if let ActivityEvent::Repair { copies, .. } = &mut last.event {
            *copies = parts.iter().map(count).sum();
        }
        Some(last)
    }
}
