//! An archive needs a stored folder as one gapless tree, though it may span several sources and the folders between
//! them.
//!
//! The sources' entries are read in path order, and each folder that no catalog holds is synthesized before its
//! content. Files that were fetched without modes get the usual ones.

use std::iter::Peekable;

use zoneward_model::sources::names;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Stamp, is_at_or_below, is_below, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use super::{History, or_error};
use crate::held_by;
use crate::safeguards::remote_files::has_no_modes;
use crate::tree::{Branch, BranchEntry, Subtrees, ancestors, dates, join};

type Stored<'a> = Box<dyn Iterator<Item = Result<Entry, ZoneError>> + 'a>;

/// A folder and all below it, in path order, with paths relative to it. Each entry comes after its folder.
///
/// The `link` of a hard link is its own whole name, which [`History::entry`] takes.
pub struct Subtree<'a> {
    history: &'a History,
    stored: Peekable<Stored<'a>>,
    /// The folders around the last entry, the outermost first.
    open: Vec<Vec<u8>>,
    /// The time of folders that no catalog holds.
    date: Stamp,
}

impl History {
    /// Leaves out the sources that are [`Self::closed`], and fails if only those could hold the folder.
    pub fn subtree<'a>(
        &'a self,
        zone: &'a Zone,
        checkpoint: CheckpointId,
        folder: &[u8],
    ) -> Result<Subtree<'a>, ZoneError> {
        let at = names::inside(folder);
        let mut tree = self.open_tree(checkpoint, held_by(self.state(), self.me, checkpoint));
        tree.retain(|branch| branch.holds(&at) || is_at_or_below(&branch.top, &at));
        tree.sort_by(|a, b| path_cmp(&a.top, &b.top));
        let all = tree.into_iter().flat_map(move |branch| or_error(entries_of(zone, branch, at.clone())));
        let mut stored = (Box::new(all) as Stored<'a>).peekable();
        if stored.peek().is_none() {
            let mut closed = self.closed(checkpoint);
            closed.retain(|held| is_within(folder, &held.name) || is_within(&held.name, folder));
            if !closed.is_empty() {
                return Err(ZoneError::OwnerOnly(closed.iter().map(|held| show_path(&held.name)).collect()));
            }
        }
        let date = dates::stamp(self.state().checkpoints.get(&checkpoint).map_or(0, |c| c.date_ms()));
        Ok(Subtree { history: self, stored, open: Vec::new(), date })
    }
}

/// The entries of a branch at and below a location.
fn entries_of(zone: &Zone, branch: Branch, at: Vec<u8>) -> Result<Stored<'static>, ZoneError> {
    let sources = branch.sources().map(|held| zone.state().source_ever(held.source));
    let needs_modes: Vec<bool> = sources.map(|source| source.is_some_and(has_no_modes)).collect();
    let opener = zone.opener();
    let entries = branch.entries_to_restore(&at, &Subtrees::all(), |_| true, zone.catalogs(&opener))?;
    Ok(Box::new(entries.map(move |reported| -> Result<Entry, ZoneError> {
        let BranchEntry { by, mut entry } = reported?;
        if needs_modes[by] {
            entry.meta.mode = if entry.meta.kind == EntryKind::Dir { 0o755 } else { 0o644 };
        }
        if entry.meta.kind == EntryKind::HardLink {
            let place = join(&at, &entry.path);
            entry.link = branch.names(&place).next().unwrap_or_default();
        }
        Ok(entry)
    })))
}

impl Iterator for Subtree<'_> {
    type Item = Result<Entry, ZoneError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.history.is_stopped() {
            return Some(Err(ZoneError::Interrupted));
        }
        let Ok(next) = self.stored.peek()? else { return self.stored.next() };
        while let Some(folder) = self.open.last()
            && !is_below(&next.path, folder)
        {
            self.open.pop();
        }
        let around = self.open.last().map(Vec::as_slice);
        let missing = ancestors(&next.path).take_while(|folder| Some(*folder) != around).last().map(<[u8]>::to_vec);
        let entry = match missing {
            Some(path) => Ok(dates::made_up_folder(path, (0, 0), self.date)),
            None => self.stored.next()?,
        };
        if let Ok(folder) = &entry
            && folder.meta.kind == EntryKind::Dir
        {
            self.open.push(folder.path.clone());
        }
        Some(entry)
    }
}
