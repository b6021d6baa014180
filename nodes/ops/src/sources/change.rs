//! Changes and removes sources. Adding one ends in the same steps, [`SourcePut`].
//!
//! A change touches two places: the zone's state, and this node's allowlist. The consent is recorded first, because a
//! backup may begin as soon as the zone knows the source. It is recorded only if the caller is trusted on this node.
//!
//! Removing a source keeps its backups. A removal, and a change that excludes more files, are reported in a
//! notification: both can silently end the protection of data.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_sources::consent::{admission, allowed};
use zoneward_sources::excludes::restricted;
use zoneward_sources::kinds::folder::permitted::note_share;
use zoneward_sources::{Cleaning, CleaningDepth, ReadingDevice, companions};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use super::devices;
use super::settings::{SourceSettings, checked_readers};
use super::{choice, continuous, drills, erased, inherit, known, remote, workload};
use crate::errors::{Failure, table, typed};
use crate::i18n::next_commands;
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::paths::patterns::escaped;
use crate::paths::patterns::resolver::PatternNotes;
use crate::text::units::show_path;
use crate::zone::feature_level::require_level;
use crate::{Caller, OpContext, OpOutcome};

/// How long this node may take to learn of a source that the leader has.
const CATCH_UP: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct ChangeSource {
    pub id: SourceId,
    /// The new readers; all nodes if the list is empty.
    pub readers: Option<Vec<NodeId>>,
    pub settings: SourceSettings,
    /// The settings that the change is based on. The zone refuses the change if they differ by then.
    pub seen: Option<Digest>,
}

#[derive(Debug)]
pub struct ChangedSource {
    /// The source with its new settings.
    pub source: Source,
    /// `None` if the source is new.
    pub before: Option<Source>,
    pub notes: Vec<SourceNote>,
    pub pattern_notes: PatternNotes,
    /// Whether [`Command::PutSource`] was proposed.
    was_put: bool,
    /// The path that the change put on this node's allowlist.
    pub(super) allowed: Option<PathBuf>,
}

/// A finding about a source's path. Each front end words it.
#[derive(Debug)]
pub enum SourceNote {
    /// The folder holds files of the target of this name.
    HoldsTarget(String),
    /// The path is another node's source on the same network share, and that source was used. The text names both.
    SameShare(Text),
    /// Another node has a source of this path too. The text names both.
    SamePath(Text),
    /// A finding about a workload's server or containers. The text is the whole warning.
    Workload(Text),
    /// A consequence of its choice of targets. The text is the whole note.
    Choice(Text),
    /// The source has become continuous. `is_missing`: it is this node's, and no daemon runs here.
    NeedsDaemon { is_missing: bool },
}

impl ChangedSource {
    /// A source that was added without a request.
    pub(super) fn added(source: Source) -> Self {
        let pattern_notes = PatternNotes::default();
        Self { source, before: None, notes: Vec::new(), pattern_notes, was_put: true, allowed: None }
    }

    pub fn is_undoable(&self) -> bool {
        self.was_put || self.allowed.is_some()
    }
}

pub fn change(cx: &OpContext, request: ChangeSource) -> Result<OpOutcome<ChangedSource>, Failure> {
    let state = cx.state();
    let old = known(&state, request.id)?;
    let nodes = match request.readers {
        Some(nodes) => checked_readers(&state, &nodes)?,
        None => old.nodes.clone(),
    };
    request.settings.check()?;
    let source = Source { nodes, ..old.clone() };
    if !old.is_on(cx.me()) {
        refuse_own(cx, &state, &source, "/nodes")?;
    }
    let put = SourcePut { settings: &request.settings, dry_run: false, seen: request.seen, notes: Vec::new() };
    put.run(cx, Some(old.clone()), source).map(OpOutcome::new)
}

/// Stops backing a source up. Its checkpoints stay.
pub fn remove(cx: &OpContext, id: SourceId, seen: Option<Digest>) -> Result<OpOutcome<()>, Failure> {
    let before = cx.state();
    let source = known(&before, id)?;
    refuse_to_expose(&before, source)?;
    cx.propose_if(seen, Command::RemoveSource { source: id })?;
    if cx.is_rehearsal() {
        return Ok(OpOutcome::new(()));
    }
    changes::note(cx, ChangeKind::SourceRemoved, vec![show_path(&before.full_name(source))]);
    if let Some(consent) = cx.consent(&before)
        && source.write_only
        && source.is_on(cx.me())
        && cx.caller.is_of_this_device(consent)?
    {
        admission::allow_readable(ReadingDevice { home: cx.home(), state: &before, node: cx.me() }, source)?;
    }
    let mut warnings = Vec::new();
    for (name, schedule) in before.policy.schedules.iter() {
        let had_only_this = !schedule.sources.is_empty() && schedule.sources.iter().all(|source| *source == id);
        if had_only_this {
            warnings.push(t!("schedule {name} had no other source, so it was removed too"));
        }
    }
    let not_cleaned =
        zoneward_sources::clean_up(Cleaning { home: cx.home(), here: None, depth: CleaningDepth::Stopped });
    warnings.extend(not_cleaned.iter().map(|e| chain(e)));
    warnings.extend(release(cx, source));
    Ok(OpOutcome::with_warnings((), warnings))
}

/// Fails if a source around this one would go on to store its files without its restrictions.
fn refuse_to_expose(state: &State, source: &Source) -> Result<(), Failure> {
    let Some(outer) = state.sources.values().find(|outer| restricted::path_in(state, outer, source).is_some()) else {
        return Ok(());
    };
    let what = t!("the source {} would then back up this folder without its restrictions", show_path(&outer.path));
    let [outer, inner] = [outer, source].map(|source| next_commands::path(&state.full_name(source)));
    let pattern = typed(&escaped(&show_path(&source.path)));
    Err(Failure::new(table::CONFLICT, what).help(t!(
        "exclude it from that source first: zoneward source set {outer} --also-exclude {pattern}. Or remove its \
         restrictions: zoneward source set {inner} --zone-readable --target all"
    )))
}

/// Removes from a live service what a source has set up there and no longer needs. Returns warnings of what stays for
/// now.
fn release(cx: &OpContext, before: &Source) -> Vec<Text> {
    if cx.is_rehearsal() {
        return Vec::new();
    }
    let here = ReadingDevice { home: cx.home(), state: &cx.newest_state(), node: cx.me() };
    zoneward_sources::release(here, before).iter().map(|e| chain(e)).collect()
}

/// Reverts the readers, settings and consent that a backup or a dry run gave to a source.
pub fn undo(cx: &OpContext, change: ChangedSource) -> Result<OpOutcome<()>, Failure> {
    if change.was_put {
        cx.propose(match change.before {
            Some(source) => Command::PutSource { source },
            None => Command::RemoveSource { source: change.source.id },
        })?;
    }
    if let Some(path) = change.allowed
        && let Some(consent) = cx.consent(&cx.state())
    {
        consent.disallow(&path)?;
    }
    Ok(OpOutcome::new(()))
}

/// Gives a source of a leaving node to its successor. Returns the changed source.
pub fn hand_over(cx: &OpContext, id: SourceId, from: NodeId, to: NodeId) -> Result<OpOutcome<Source>, Failure> {
    let state = cx.state();
    let mut source = known(&state, id)?.clone();
    source.nodes.retain(|node| *node != from && *node != to && state.device_name(*node).is_some());
    source.nodes.push(to);
    source.nodes.sort();
    cx.propose(Command::PutSource { source: source.clone() })?;
    Ok(OpOutcome::new(source))
}

/// Marks the older sectors of a write-only source, so that the zone forgets their keys too.
pub fn forget_older_keys(cx: &OpContext, id: SourceId) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    let source = known(&state, id)?;
    if !source.write_only {
        let name = show_path(&state.name_on(cx.me(), source));
        return Err(Failure::new(table::NOT_WRITE_ONLY, t!("{name} is not write-only"))
            .why("the zone could still read its future backups")
            .help("first: zoneward source set PATH --write-only"));
    }
    let databases = state.sources.values().filter(|other| other.write_only && companions::was_found_in(other, source));
    for source in databases.chain([source]) {
        cx.propose(Command::SetWriteOnly { source: source.id, write_only: true, older: true })?;
    }
    Ok(OpOutcome::new(()))
}

/// Fails if this node is to read a source, and may not or cannot.
pub(super) fn check_here(cx: &OpContext, state: &State, source: &Source) -> Result<(), ZoneError> {
    if !state.can_read(cx.me(), source) {
        return Ok(());
    }
    zoneward_sources::check(ReadingDevice { home: cx.home(), state, node: cx.me() }, source)
}

/// Like [`check_here`], for a source that need not be readable now: only a state directory or a recovery kit is
/// refused. The other faults may pass, and each backup reports them.
pub(super) fn refuse_own(cx: &OpContext, state: &State, source: &Source, field: &str) -> Result<(), Failure> {
    match check_here(cx, state, source) {
        Err(e @ ZoneError::OwnSource { .. }) => Err(Failure::from(e).in_field(field)),
        Err(e @ ZoneError::Interrupted) => Err(e.into()),
        _ => Ok(()),
    }
}

/// Whether a source that has been backed up may get fewer files into its next backup.
fn leaves_more_out(new: &Source, old: &Source) -> bool {
    let is_negated = |pattern: &&String| pattern.starts_with('!');
    let has_new_pattern = new.excludes.iter().any(|pattern| !is_negated(&pattern) && !old.excludes.contains(pattern));
    // Removing or moving a negated pattern excludes more too. Appending to the list does neither.
    let includes_less = old.excludes.iter().any(|it| is_negated(&it)) && !new.excludes.starts_with(&old.excludes);
    let has_lower_limit = new.filters.larger_than.unwrap_or(u64::MAX) < old.filters.larger_than.unwrap_or(u64::MAX);
    let has_new_marker = new.filters.if_present.iter().any(|marker| !old.filters.if_present.contains(marker));
    let ignore_file = &new.filters.ignore_file_name;
    let has_new_ignore_file = ignore_file.is_some() && *ignore_file != old.filters.ignore_file_name;
    let filters_more = has_lower_limit || has_new_marker || has_new_ignore_file;
    let skips_caches_now = new.exclude_caches && !old.exclude_caches;
    let skips_mounts_now = new.one_file_system && !old.one_file_system;
    let was_backed_up = old.last_entries > 0;
    was_backed_up && (has_new_pattern || includes_less || filters_more || skips_caches_now || skips_mounts_now)
}

/// The steps that adding and changing share, once a source's path and readers are known.
pub(super) struct SourcePut<'a> {
    pub settings: &'a SourceSettings,
    pub dry_run: bool,
    pub seen: Option<Digest>,
    pub notes: Vec<SourceNote>,
}

impl SourcePut<'_> {
    /// Applies the settings to `source`, checks it, records the consent, and proposes it. `before` is `None` for a new
    /// one.
    pub fn run(mut self, cx: &OpContext, before: Option<Source>, mut source: Source) -> Result<ChangedSource, Failure> {
        if before.is_none() {
            remote::begin(&mut source);
            inherit::restrict_new(&cx.state(), &mut source);
        }
        let mut pattern_notes = self.settings.apply(cx, &mut source)?;
        workload::complete_path(cx, &mut source);
        if let Some(old) = &before {
            let removed = &self.settings.patterns.remove;
            pattern_notes.meant.extend(erased::keep_excluded(&cx.state(), old, &mut source, removed)?);
        } else {
            erased::refuse_inside(&cx.state(), &source)?;
            erased::exclude(&cx.state(), &mut source);
        }
        if source.has_filters_or_negation() {
            require_level(&cx.state(), 6)?;
        }
        workload::check(&cx.state(), &source)?;
        remote::complete(cx, before.as_ref(), &mut source, self.settings)?;
        let comes_here = match &before {
            Some(old) => source.is_on(cx.me()) && !old.is_on(cx.me()),
            None => false,
        };
        if comes_here && matches!(cx.caller, Caller::Typed) && !cx.is_rehearsal() {
            allowed::take_over(cx.home(), &source)?;
        }
        continuous::check(cx, &source)?;
        self.notes.extend(continuous::switch_on(cx, before.as_ref(), &source)?);
        // A dry run removes a new source again, and needs no drills for it.
        let is_new = before.is_none() && !self.dry_run;
        let switch = drills::switch(is_new, &source, self.settings.auto_drill, &mut self.notes)?;
        devices::make_way(cx, &source)?;
        if source.workload().is_some() {
            let warnings = workload::admit(cx, before.as_ref(), &source, &self.settings.reading)?;
            self.notes.extend(warnings.into_iter().map(SourceNote::Workload));
        }
        // The consent comes before the zone learns of the source, because a backup may begin at once.
        let state = cx.state();
        if let Some(consent) = cx.consent(&state)
            && cx.caller.is_of_this_device(consent)?
        {
            note_share(&state, cx.me(), &mut source);
            consent.note(&Command::PutSource { source: source.clone() })?;
            allowed::allow_typed(cx.home(), cx.me(), &source, &self.settings.reading.commands())?;
            self.note_secrecy(
                ReadingDevice { home: cx.home(), state: &state, node: cx.me() },
                before.as_ref(),
                &source,
            )?;
        }
        // `PutSource` changes neither of these two fields in a known source.
        let id = source.id;
        let reading = source.reading.clone();
        let write_only = source.write_only;
        let is_same = match &before {
            Some(old) => source == Source { reading: reading.clone(), write_only, ..old.clone() },
            None => false,
        };
        // Only the zone knows whether the settings that were seen are the newest.
        let was_put = !is_same || self.seen.is_some();
        if was_put {
            self.propose(cx, &source)?;
        }
        if let Some(old) = &before {
            if !self.dry_run && leaves_more_out(&source, old) {
                changes::note(cx, ChangeKind::SourceNarrowed, vec![show_path(&state.full_name(&source))]);
            }
            if old.reading != reading {
                cx.propose(Command::SetReading { source: id, reading })?;
            }
            if old.write_only != write_only {
                cx.propose(Command::SetWriteOnly { source: id, write_only, older: false })?;
            }
        }
        if let Some(command) = switch {
            cx.propose(command)?;
        }
        if let Some(old) = &before
            && old.continuous
        {
            self.notes.extend(release(cx, old).into_iter().map(SourceNote::Workload));
        }
        if source.workload().is_none() && !self.dry_run {
            self.notes
                .extend(inherit::follow_folder(cx, before.as_ref(), &source)?.into_iter().map(SourceNote::Choice));
        }
        self.notes.extend(choice::notes(&cx.state(), before.as_ref(), &source).into_iter().map(SourceNote::Choice));
        Ok(ChangedSource { source, before, notes: self.notes, pattern_notes, was_put, allowed: None })
    }

    /// Records whether a user on this node wants the source write-only. A change of other settings says nothing of
    /// that.
    fn note_secrecy(&self, here: ReadingDevice<'_>, before: Option<&Source>, source: &Source) -> Result<(), ZoneError> {
        if !source.is_on(here.node) {
            return Ok(());
        }
        match self.settings.write_only {
            Some(true) => admission::keep_write_only(here, source),
            Some(false) => admission::allow_readable(here, source),
            None if before.is_none() && source.write_only => admission::keep_write_only(here, source),
            None if before.is_none() => admission::allow_readable_inside(here, source),
            None => Ok(()),
        }
    }

    /// Proposes the source. If another node has just added the same path, this waits until that source is known here,
    /// and retries once.
    fn propose(&mut self, cx: &OpContext, source: &Source) -> Result<(), Failure> {
        let seen = self.seen;
        let command = Command::PutSource { source: source.clone() };
        match cx.propose_if(seen, command.clone()) {
            Err(e) if e.refusal() == Some(RefusalCode::Exists) => {}
            done => return done.map(drop),
        }
        let until = Instant::now() + CATCH_UP;
        while cx.newest_state().sources_at(&source.path).iter().all(|s| s.id == source.id) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(50));
        }
        devices::make_way(cx, source)?;
        cx.propose_if(seen, command).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_leaves_more_out_only_if_it_narrows_a_source_that_has_a_backup() {
        let unused = Source::new(SourceId([1; 16]), b"/data".to_vec(), Vec::new());
        let plain = Source { last_entries: 1, ..unused.clone() };
        for narrow in [
            Source { excludes: vec!["*.tmp".to_owned()], ..plain.clone() },
            Source { exclude_caches: true, ..plain.clone() },
            Source { one_file_system: true, ..plain.clone() },
        ] {
            assert!(leaves_more_out(&narrow, &plain));
            assert!(!leaves_more_out(&plain, &narrow));
            assert!(!leaves_more_out(&narrow, &narrow));
            assert!(!leaves_more_out(&narrow, &unused));
        }
    }
}
