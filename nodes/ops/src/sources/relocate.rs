//! `source move`: a folder was moved or renamed, and the sources in it keep their versions and settings.
//!
//! Patterns that name the old path follow it, in every source of the node. Otherwise a backup would store what they
//! have excluded.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_backup::repack::erasure::preview::preview;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_model::retention::erasure::ErasedPath;
use zoneward_model::sources::path_clashes::meet;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::util::paths::is_within;

use super::change::refuse_own;
use super::erased;
use crate::errors::{Failure, as_conflict, table, typed};
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::paths::patterns::escaped;
use crate::paths::source_paths::no_source;
use crate::text::units::show_path;
use crate::zone::feature_level::require_level;
use crate::{OpContext, OpOutcome};

/// Both paths are absolute.
pub struct MoveFolder {
    pub node: NodeId,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl MoveFolder {
    /// The patterns of a source after the move. One that stays where it is keeps the old ones too.
    fn patterns(&self, source: &Source, is_moved: bool) -> Vec<String> {
        let [from, to] = [&self.from, &self.to].map(|path| escaped(&show_path(path)));
        let mut all = Vec::new();
        for pattern in &source.excludes {
            let negation = if pattern.starts_with('!') { "!" } else { "" };
            let rest =
                pattern[negation.len()..].strip_prefix(&from).filter(|rest| rest.is_empty() || rest.starts_with('/'));
            if rest.is_none() || !is_moved {
                all.push(pattern.clone());
            }
            if let Some(rest) = rest
                && (is_moved || meet(&source.path, &self.to))
            {
                all.push(format!("{negation}{to}{rest}"));
            }
        }
        super::settings::remove_duplicates(&mut all);
        all
    }

    /// The sources in the folder, as they are after the move.
    fn moved_sources(&self, state: &State) -> Vec<Source> {
        let inside =
            state.sources.values().filter(|source| source.is_on(self.node) && is_within(&source.path, &self.from));
        let moved = |source: &Source| Source {
            path: [&self.to, &source.path[self.from.len()..]].concat(),
            excludes: self.patterns(source, true),
            ..source.clone()
        };
        inside.map(moved).collect()
    }
}

/// Gives each source at or below a folder its new path. Returns those sources.
pub fn move_folder(cx: &OpContext, request: &MoveFolder) -> Result<OpOutcome<Vec<SourceId>>, Failure> {
    let state = cx.state();
    require_level(&state, 6)?;
    if [&request.from, &request.to].iter().any(|path| !path.starts_with(b"/") || path.len() == 1) {
        let why = "both paths must be absolute paths of folders, other than /";
        return Err(Failure::new(table::CHANGE_REFUSED, "only a folder source can be moved").why(why).at("/path", why));
    }
    let moved = request.moved_sources(&state);
    if moved.is_empty() {
        return Err(no_source(&show_path(&request.from)));
    }
    for source in &moved {
        check(cx, &state, source)?;
        refuse_overlap(cx, &state, request, source)?;
        erased::refuse_inside(&state, source)?;
    }
    for source in
        state.sources.values().filter(|source| source.is_on(request.node) && !is_within(&source.path, &request.from))
    {
        let excludes = request.patterns(source, false);
        if excludes != source.excludes {
            cx.propose(Command::PutSource { source: Source { excludes, ..source.clone() } })?;
        }
    }
    for source in &moved {
        let command =
            Command::RenameSource { source: source.id, path: source.path.clone(), excludes: source.excludes.clone() };
        if let Some(consent) = cx.consent(&state)
            && cx.caller.is_of_this_device(consent)?
        {
            consent.note(&command)?;
        }
        cx.propose(command)?;
    }
    let state = cx.state();
    for before in state.sources.values().filter(|source| source.is_on(request.node) && meet(&source.path, &request.to))
    {
        let mut source = before.clone();
        erased::exclude(&state, &mut source);
        if source != *before {
            cx.propose(Command::PutSource { source })?;
        }
    }
    changes::note(cx, ChangeKind::SourceMoved, vec![show_path(&request.from)]);
    Ok(OpOutcome::new(moved.iter().map(|source| source.id).collect()))
}

fn two_histories(path: &str, stored_as: &str) -> Failure {
    let what = t!("{path} already has backups of its own, and two histories cannot be joined");
    as_conflict(Failure::new(table::CHANGE_REFUSED, what))
        .help(t!("to delete those backups first: zoneward erase {}", typed(stored_as)))
}

/// Refuses a new path that other sources have backed up. The moved source would hide their files in old checkpoints.
fn refuse_overlap(cx: &OpContext, state: &State, request: &MoveFolder, moved: &Source) -> Result<(), Failure> {
    let stays = |other: &&Source| other.is_on(request.node) && !is_within(&other.path, &request.from);
    let mut paths = BTreeSet::new();
    for other in state.sources_ever().filter(stays).filter(|other| meet(&other.path, &moved.path)) {
        let inside = moved.path.get(other.path.len()..).unwrap_or_default();
        paths.insert(ErasedPath { source: other.id, path: inside.strip_prefix(b"/").unwrap_or(inside).to_vec() });
    }
    if paths.is_empty() || cx.read_zone(|zone| Ok(preview(zone, &paths)?))?.files == 0 {
        return Ok(());
    }
    Err(two_histories(&show_path(&moved.path), &show_path(&state.full_name(moved))))
}

fn check(cx: &OpContext, state: &State, moved: &Source) -> Result<(), Failure> {
    let path = show_path(&moved.path);
    let refuse = |what| as_conflict(Failure::new(table::CHANGE_REFUSED, what));
    if let Some(other) = state.occupant_of(moved) {
        return Err(two_histories(&path, &show_path(&state.full_name(other))));
    }
    if state.sources.get(&moved.id).is_some_and(|old| old.path == moved.path) {
        return Err(refuse(t!("the source is already at {path}")));
    }
    if !moved.mirrors.folders.is_empty() {
        return Err(
            refuse(t!("a source with a mirror cannot be moved")).help("remove the mirror first: zoneward mirror ls")
        );
    }
    if state.reading(moved.id).is_some() {
        return Err(refuse(t!("a backup of the source is not finished"))
            .help("wait for it, or cancel it: zoneward backup --stop"));
    }
    if !moved.is_on(cx.me()) {
        return Ok(());
    }
    if let Err(e) = Path::new(OsStr::from_bytes(&moved.path)).symlink_metadata() {
        return Err(Failure::new(table::SOURCE_UNREADABLE, t!("{path} cannot be read: {e}"))
            .help("move the folder first: this command only tells the zone where it is")
            .in_field("/path"));
    }
    refuse_own(cx, state, moved, "/path")
}
