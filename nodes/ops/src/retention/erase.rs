//! `erase`: removes files, folders or sources from all backups. This file previews and orders an erasure, cancels it,
//! and describes its progress. `zoneward_backup::repack::erasure` carries it out.
//!
//! The paths are excluded, and whole sources removed, before the zone learns of the order. Otherwise a backup could
//! store them again.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_backup::repack::erasure::preview::{ErasurePreview, preview};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_model::retention::erasure::{ErasedPath, Erasure, ErasureOrder, ErasureStep, PATHS_MAX, TargetFinding};
use zoneward_model::sources::path_clashes::{AmbiguousPath, meet};
use zoneward_sectors::ids::{ErasureId, SourceId, TargetId};
use zoneward_sectors::scan::database;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within;

use super::advance_trusted_time;
use super::history::source_name;
use super::owner::{OwnerKeyPrompt, owner_word};
use crate::errors::{Failure, table, typed};
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::paths::source_paths::other_names;
use crate::paths::stored_names::{self, FIND};
use crate::sources::erased;
use crate::text::units::{duration, local_time, plural, show_path};
use crate::zone::feature_level::require_level;
use crate::{OpContext, OpOutcome, sources};

/// The most other paths that a message names.
const NAMED_MAX: usize = 20;

pub struct ErasurePlan {
    pub names: Vec<String>,
    pub paths: BTreeSet<ErasedPath>,
    pub preview: ErasurePreview,
    /// The places where the data may stay.
    pub not_erased: Vec<Text>,
}

/// A path in a source, as it can be typed on every node.
pub fn name_of(state: &State, erased: &ErasedPath) -> String {
    let top = source_name(state, erased.source);
    if erased.path.is_empty() { top } else { format!("{}/{}", top.trim_end_matches('/'), show_path(&erased.path)) }
}

/// The sources that store a typed path or a part of it, each with the path inside it. Removed ones count too.
fn paths_of(zone: &Zone, text: &Path) -> Result<Vec<ErasedPath>, Failure> {
    let state = zone.state();
    let (device, path) = stored_names::typed(zone, text)?;
    let mut names = vec![path.clone()];
    if device.is_none_or(|device| device == zone.node()) {
        let typed_path = PathBuf::from(OsStr::from_bytes(&path));
        // A link is erased as a link, and not the file that it leads to.
        let others = if typed_path.is_symlink() { Vec::new() } else { other_names(state, &typed_path) };
        names.extend(others.into_iter().map(|name| name.into_os_string().into_encoded_bytes()));
        // A database's logs have its content too, and backups from a snapshot hold them.
        if typed_path.is_file() && File::open(&typed_path).and_then(|file| database::is_one(&file)).unwrap_or(false) {
            let ends = [database::WAL, database::SHARED, database::JOURNAL];
            names.extend(names.clone().iter().flat_map(|name| ends.map(|end| [name, end].concat())));
        }
    }
    let is_near =
        |source: &&Source| names.iter().any(|name| meet(&source.path, name) && name.first() == source.path.first());
    let near = Vec::from_iter(state.sources_ever().filter(is_near));
    let mut meant = Vec::from_iter(near.iter().copied().filter(|source| source.is_on(device.unwrap_or(zone.node()))));
    if meant.is_empty() && device.is_none() {
        if near.iter().any(|source| near.iter().any(|other| source.nodes != other.nodes)) {
            return Err(AmbiguousPath(near.iter().map(|source| state.full_name(source)).collect()).into());
        }
        meant = near;
    }
    let mut all = Vec::new();
    for source in meant {
        for name in &names {
            if is_within(&source.path, name) {
                all.push(ErasedPath { source: source.id, path: Vec::new() });
            } else if is_within(name, &source.path) {
                let inside = &name[source.path.len()..];
                all.push(ErasedPath { source: source.id, path: inside.strip_prefix(b"/").unwrap_or(inside).to_vec() });
            }
        }
    }
    if all.is_empty() {
        return Err(Failure::new(table::NO_SUCH_PATH, t!("no source contains {}", show_path(&path))).help(FIND));
    }
    Ok(all)
}

/// Finds what erasing these typed paths means, and changes nothing. It reads all catalogs.
pub fn plan(zone: &Zone, typed_paths: &[PathBuf]) -> Result<ErasurePlan, Failure> {
    let state = zone.state();
    require_level(state, 6)?;
    let mut paths = BTreeSet::new();
    let mut names = Vec::new();
    for text in typed_paths {
        paths.extend(paths_of(zone, text)?);
    }
    let all_names = BTreeSet::from_iter(paths.iter().map(|erased| name_of(state, erased)));
    for name in all_names {
        if !names.iter().any(|outer: &String| is_within(name.as_bytes(), outer.as_bytes())) {
            names.push(name);
        }
    }
    if paths.len() > PATHS_MAX {
        return Err(Failure::new(table::CHANGE_REFUSED, t!("at most {PATHS_MAX} paths can be erased at once")));
    }
    for source in BTreeSet::from_iter(paths.iter().map(|erased| erased.source)) {
        refuse_during_alarm(state, source)?;
        refuse_part_of_workload(state, source, &paths)?;
    }
    paths.iter().try_for_each(|erased| refuse_unexcludable(zone, erased))?;
    let preview = preview(zone, &paths)?;
    if !preview.hard_links.is_empty() {
        let links = preview.hard_links.iter().take(NAMED_MAX).map(|link| typed(&name_of(state, link)));
        return Err(Failure::new(
            table::CONFLICT,
            "the same files have other names (hard links), which would lose their content",
        )
        .help(t!("add these paths to the command: {}", Text::join(links, " "))));
    }
    // The preview reads neither write-only catalogs nor journals.
    let may_be_unseen =
        paths.iter().any(|erased| preview.closed.contains(&erased.source) || !state.bases(erased.source).is_empty());
    if preview.checkpoints == 0 && preview.sectors == 0 && !may_be_unseen && paths.iter().all(|it| !it.path.is_empty())
    {
        let what = t!("no backup contains {}", Text::join(names.iter(), ", "));
        return Err(Failure::new(table::NO_SUCH_PATH, what).help(FIND));
    }
    let not_erased = not_erased(state, &paths, &preview);
    Ok(ErasurePlan { names, paths, preview, not_erased })
}

fn refuse_during_alarm(state: &State, source: SourceId) -> Result<(), Failure> {
    if state.alarm_of(source).is_none() {
        return Ok(());
    }
    let what = t!("nothing can be erased from {} while it has an alarm", source_name(state, source));
    Err(Failure::new(table::CHANGE_REFUSED, what)
        .why("the backups may hold the only good versions of its files")
        .help("answer the alarm with the passphrase first: zoneward status shows how"))
}

/// A database, a container or a machine would not come back without one of its files.
fn refuse_part_of_workload(state: &State, id: SourceId, paths: &BTreeSet<ErasedPath>) -> Result<(), Failure> {
    let is_whole = paths.contains(&ErasedPath { source: id, path: Vec::new() });
    if is_whole || state.source_ever(id).is_none_or(|source| source.workload().is_none() || source.is_remote()) {
        return Ok(());
    }
    let name = source_name(state, id);
    Err(Failure::new(
        table::CHANGE_REFUSED,
        t!("{name} can only be erased completely, because its files belong together"),
    )
    .help(t!("zoneward erase {}", typed(&name))))
}

fn not_erased(state: &State, paths: &BTreeSet<ErasedPath>, preview: &ErasurePreview) -> Vec<Text> {
    let duplicates = preview.duplicates.iter().take(NAMED_MAX);
    let mut all = Vec::from_iter(duplicates.map(|other| t!("the same content stays in {}", name_of(state, other))));
    if preview.duplicates.len() > NAMED_MAX {
        let more = plural((preview.duplicates.len() - NAMED_MAX) as u64, "file", "files");
        all.push(t!("the same content stays in {more} more; --json lists all"));
    }
    for source in &preview.closed {
        all.push(t!("{} is write-only, and was not searched: add --with-owner-key", source_name(state, *source)));
    }
    let sources = BTreeSet::from_iter(paths.iter().map(|erased| erased.source));
    for source in sources.iter().filter_map(|id| state.sources.get(id)) {
        let name = source_name(state, source.id);
        if !source.mirrors.folders.is_empty() {
            all.push(t!("the mirrors of {name}, and their older versions, are not erased: zoneward mirror ls"));
        }
        if let Some(user) = state.user_of(source.id).filter(|user| user.key.is_some()) {
            all.push(t!("the exports of user {} are not erased", user.name));
        }
    }
    all
}

fn pattern(source: &Source, path: &[u8]) -> Option<String> {
    erased::pattern(&erased::full_path(source, path))
}

/// No pattern can exclude a name that is not UTF-8, so the next backup would store it again.
fn refuse_unexcludable(zone: &Zone, erased: &ErasedPath) -> Result<(), Failure> {
    let Some(source) = zone.state().sources.get(&erased.source) else { return Ok(()) };
    let path = erased::full_path(source, &erased.path);
    let is_gone = source.is_on(zone.node()) && Path::new(OsStr::from_bytes(&path)).symlink_metadata().is_err();
    if erased.path.is_empty() || is_gone || erased::pattern(&path).is_some() {
        return Ok(());
    }
    Err(Failure::new(
        table::CHANGE_REFUSED,
        t!("{} cannot be excluded from later backups, because its name is not UTF-8", show_path(&path)),
    )
    .help("move it out of the source, and repeat the command on its node"))
}

/// Orders an erasure, unless the same one is under way. With `now` it has no grace period, and replaces those that wait.
pub fn order(
    cx: &OpContext,
    plan: &ErasurePlan,
    now: bool,
    unlock: OwnerKeyPrompt<'_>,
) -> Result<OpOutcome<ErasureId>, Failure> {
    let state = cx.state();
    let earlier = Vec::from_iter(state.erasures().iter().filter(|erasure| !erasure.is_finished(&state)));
    // The user may have removed the pattern of a verified erasure, and backed the paths up again.
    let is_done_or_open = |erasure: &Erasure| erasure.verified_ms.is_none() || plan.preview.sectors == 0;
    let is_same = |erasure: &&&Erasure| {
        erasure.order.paths == plan.paths && is_done_or_open(erasure) && (!now || erasure.grace_left_ms(&state) == 0)
    };
    if let Some(same) = earlier.iter().find(is_same) {
        return Ok(OpOutcome::new(same.order.id));
    }
    let keys = cx.read_zone(unlock)?;
    let mut order = ErasureOrder {
        id: ErasureId::random(),
        names: plan.names.clone(),
        paths: plan.paths.clone(),
        now,
        excludes: Vec::new(),
        removed: Vec::new(),
    };
    let mut warnings = Vec::new();
    let whole = BTreeSet::from_iter(order.whole_sources());
    for id in order.sources().difference(&whole) {
        let Some(mut source) = cx.state().sources.get(id).cloned() else { continue };
        let own = plan.paths.iter().filter(|erased| erased.source == *id);
        let mut added = Vec::from_iter(own.filter_map(|erased| pattern(&source, &erased.path)));
        let before = source.excludes.clone();
        for pattern in &added {
            erased::enforce(&mut source.excludes, pattern);
        }
        if source.excludes != before {
            cx.propose(Command::PutSource { source })?;
        }
        added.retain(|pattern| !before.contains(pattern));
        order.excludes.extend(added.into_iter().map(|pattern| (*id, pattern)));
    }
    // An outer source goes first: it would otherwise take over the files of an inner one.
    let mut to_remove =
        Vec::from_iter(cx.state().sources.values().filter(|source| whole.contains(&source.id)).cloned());
    to_remove.sort_by_key(|source| source.path.len());
    for source in to_remove {
        warnings.extend(sources::remove(cx, source.id, None)?.warnings);
        order.removed.push(source.id);
    }
    // A removed source without backups has left the state.
    order.paths.retain(|erased| cx.state().source_ever(erased.source).is_some());
    if order.paths.is_empty() {
        return Err(Failure::new(
            table::NO_SUCH_PATH,
            t!("no backup contains {}", Text::join(order.names.iter(), ", ")),
        ));
    }
    advance_trusted_time(cx)?;
    let id = order.id;
    let owner = owner_word(&keys, &cx.state(), order.act())?;
    cx.propose(Command::Erase { step: ErasureStep::Order { order, owner } })?;
    for replaced in earlier.iter().filter(|erasure| now && erasure.order.paths.is_subset(&plan.paths)) {
        if replaced.grace_left_ms(&cx.state()) > 0 {
            cx.propose(Command::Erase { step: ErasureStep::Cancel { id: replaced.order.id } })?;
        }
    }
    changes::note(cx, ChangeKind::Erased, plan.names.clone());
    Ok(OpOutcome::with_warnings(id, warnings))
}

/// The erasures that were ordered for one of these typed paths. An erased source is no longer there to be looked up.
pub fn ordered_for(zone: &Zone, typed_paths: &[PathBuf]) -> Result<Vec<Erasure>, Failure> {
    let mut names = Vec::new();
    let mut paths = BTreeSet::new();
    for text in typed_paths {
        names.push(show_path(&stored_names::typed(zone, text)?.1));
        paths.extend(paths_of(zone, text).into_iter().flatten());
    }
    let is_meant = |erasure: &&Erasure| {
        !erasure.order.paths.is_disjoint(&paths) || erasure.order.names.iter().any(|name| names.contains(name))
    };
    Ok(zone.state().erasures().iter().filter(is_meant).cloned().collect())
}

/// Cancels an erasure, and lets backups store its paths again.
pub fn cancel(cx: &OpContext, erasure: &Erasure) -> Result<OpOutcome<()>, Failure> {
    let order = &erasure.order;
    if !erasure.can_be_cancelled(&cx.state()) {
        let what = t!("the erasure of {} can no longer be cancelled", Text::join(order.names.iter(), ", "));
        return Err(Failure::new(table::CHANGE_REFUSED, what).why("its grace period is over"));
    }
    cx.propose(Command::Erase { step: ErasureStep::Cancel { id: order.id } })?;
    let state = cx.state();
    let pattern_of = |erased: &ErasedPath| pattern(state.source_ever(erased.source)?, &erased.path);
    let others = state.erasures().iter().filter(|other| other.verified_ms.is_none());
    let still_erased = BTreeSet::from_iter(others.flat_map(|other| &other.order.paths).filter_map(pattern_of));
    let sources = order.sources();
    for mut source in state.sources_ever().cloned() {
        let id = source.id;
        let before = source.excludes.len();
        for erased in &order.paths {
            let Some(holder) = state.source_ever(erased.source) else { continue };
            // The source may have moved since. One that the order does not name got its pattern later.
            let end = erased::pattern(&erased.path).unwrap_or_default();
            let was_added = match sources.contains(&id) {
                true => erased.source == id && order.excludes.iter().any(|it| it.0 == id && it.1.ends_with(&end)),
                false => !source.clashes(holder),
            };
            if was_added && let Some(pattern) = pattern_of(erased).filter(|it| !still_erased.contains(it)) {
                source.excludes.retain(|other| *other != pattern);
            }
        }
        let is_live = state.sources.contains_key(&id);
        let comes_back = order.removed.contains(&id) && !is_live && !state.is_being_erased(id);
        if comes_back || (is_live && source.excludes.len() != before) {
            cx.propose(Command::PutSource { source })?;
        }
    }
    Ok(OpOutcome::new(()))
}

/// How far an erasure is on one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetStage {
    /// Files that may hold the data are still to be deleted.
    Holds,
    /// They are deleted, but no node has checked the target since.
    Unchecked,
    Found(TargetFinding),
    /// The target was removed from the zone before it was confirmed.
    Removed,
}

impl TargetStage {
    /// Its word in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Unchecked => "unchecked",
            Self::Found(TargetFinding::Retained { .. }) => "retained",
            Self::Found(TargetFinding::Journal) => "journal",
            Self::Found(TargetFinding::UnknownSectors { .. }) => "unknown_sectors",
            Self::Found(TargetFinding::Erased { .. }) => "erased",
            Self::Removed => "removed",
        }
    }

    pub fn text(self, is_online: bool) -> Text {
        match self {
            Self::Holds if is_online => t!("still holds it"),
            Self::Holds => t!("not connected: still holds it"),
            Self::Unchecked => t!("deleted, but not checked yet"),
            Self::Found(TargetFinding::Retained { until_ms }) => {
                t!("deleted, but the target keeps deleted files, at least until {}", local_time(until_ms))
            }
            Self::Found(TargetFinding::Journal) => t!("still has an older journal of the source"),
            Self::Found(TargetFinding::UnknownSectors { count }) => t!(
                "has {} that the zone does not know, and could not examine: zoneward prune --unreferenced",
                plural(count, "sector", "sectors")
            ),
            Self::Found(TargetFinding::Erased { at_ms }) => t!("erased, checked {}", local_time(at_ms)),
            Self::Removed => t!("was removed from the zone, and may still hold it"),
        }
    }
}

/// Each target of an erasure, with its name.
pub fn stages(state: &State, erasure: &Erasure) -> Vec<(TargetId, String, TargetStage)> {
    let mut all = Vec::new();
    for (id, record) in &erasure.targets {
        let known = state.targets.get(id);
        let has_files =
            erasure.verified_ms.is_none() || record.copies.iter().any(|copy| state.copies.contains_key(copy));
        let stage = match record.finding {
            Some(finding) if record.is_erased() || known.is_some() => TargetStage::Found(finding),
            _ if known.is_none() => TargetStage::Removed,
            _ if has_files => TargetStage::Holds,
            _ => TargetStage::Unchecked,
        };
        all.push((*id, known.map_or(&record.name, |target| &target.name).clone(), stage));
    }
    all.sort_by(|a, b| a.1.cmp(&b.1));
    all
}

/// Its stage as a word for JSON, and as a sentence.
pub fn summary(state: &State, erasure: &Erasure) -> (&'static str, Text) {
    let names = Text::join(erasure.order.names.iter(), ", ");
    let grace_left_ms = erasure.grace_left_ms(state);
    if erasure.is_finished(state) {
        if erasure.targets.values().all(|target| target.is_erased()) {
            return ("erased", t!("erased from all backups and all targets: {names}"));
        }
        return ("erased", t!("erased from all backups, and from the targets that the zone still has: {names}"));
    }
    if erasure.verified_ms.is_some() {
        return ("deleting", t!("erased from all backups, but not yet from all targets: {names}"));
    }
    if grace_left_ms > 0 {
        let left = duration(grace_left_ms as f64 / 1000.0);
        return ("grace", t!("{names} will be erased in {left}. To keep it: zoneward erase --undo"));
    }
    if let Some(source) = erasure.alarmed_source(state) {
        return ("waiting", t!("the erasure of {names} waits, because {} has an alarm", source_name(state, source)));
    }
    if erasure.waits_for.is_empty() {
        return ("running", t!("the erasure of {names} is under way"));
    }
    ("waiting", t!("the erasure of {names} waits: {}", Text::join(erasure.waits_for.iter(), "; ")))
}

/// The lines of `status`.
pub fn lines(state: &State) -> Vec<Text> {
    let open = state.erasures().iter().filter(|erasure| !erasure.is_finished(state));
    let mut all = Vec::from_iter(open.map(|erasure| summary(state, erasure).1));
    if !all.is_empty() {
        all.push(t!("to see each target: zoneward erase --status"));
    }
    all
}
