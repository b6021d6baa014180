//! An export comes from another zone and another machine. Its paths may be taken here, and its user may have had more
//! rights. This file works out where each source would go and with which settings, and lists all obstacles at once. It
//! changes nothing.
//!
//! The export is not trusted. Its commands are dropped, and its priorities and copies are lowered to the rights that
//! this zone grants. No source gets a path where something exists.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::limits::{USER_SOURCES_MAX, USERS_MAX};
use zoneward_model::records::policy::Schedule;
use zoneward_model::records::users::{Rights, User};
use zoneward_model::records::{Checkpoint, Source, State, path_text};
use zoneward_model::sources::consistency::ReadOptions;
use zoneward_model::sources::names;
use zoneward_sectors::ids::{CheckpointId, Digest, NodeId, SourceId, UserId, ZoneId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::scan::glob::Excludes;
use zoneward_zone::home::real;

use super::UserError;

#[derive(Clone, Debug)]
pub struct ExportOffer {
    pub zone: ZoneId,
    pub user: User,
    pub fingerprint: Digest,
    pub checkpoint: CheckpointId,
    pub tags: BTreeSet<String>,
    pub sources: Vec<OfferedSource>,
    pub schedules: BTreeMap<String, Schedule>,
}

#[derive(Clone, Debug)]
pub struct OfferedSource {
    /// Its path, with its node's label if the export has that path twice.
    pub name: Vec<u8>,
    pub source: Source,
    pub files: u64,
    pub bytes: u64,
}

/// Reads the offer of a state that was found on a target. Fails if that state is no export.
pub fn offer(state: &State) -> Result<ExportOffer, UserError> {
    let not_an_export = UserError::NotAnExport;
    let zone = state.zone.as_ref().ok_or(not_an_export("it describes no zone"))?;
    let user = match state.users.values().next() {
        Some(user) if state.users.len() == 1 => user,
        _ => {
            return Err(not_an_export(
                "it is an entire zone, not one user's data: to recover a zone, use zoneward recover",
            ));
        }
    };
    let complete = state.complete();
    let newest: &Checkpoint = complete.last().ok_or(not_an_export("it contains no checkpoint"))?;
    let mut sources = Vec::new();
    for task in newest.tasks.iter().filter(|task| !task.layers.is_empty()) {
        let source = state.source_ever(task.source).ok_or(not_an_export("it contains data from an unknown source"))?;
        if !user.sources.contains(&task.source) {
            return Err(not_an_export("it contains data that does not belong to the user"));
        }
        sources.push(OfferedSource {
            name: state.full_name(source),
            source: source.clone(),
            files: task.stats.files,
            bytes: task.stats.bytes,
        });
    }
    if sources.is_empty() || sources.len() > USER_SOURCES_MAX {
        return Err(not_an_export("it contains no sources, or too many"));
    }
    sources.sort_by(|a, b| a.name.cmp(&b.name));
    let mut schedules = state.policy.schedules.clone();
    schedules.retain(|_, it| !it.sources.is_empty() && it.sources.iter().all(|id| user.sources.contains(id)));
    Ok(ExportOffer {
        zone: zone.id,
        user: user.clone(),
        fingerprint: zone.owner_fingerprint,
        checkpoint: newest.id,
        tags: newest.tags.clone(),
        schedules,
        sources,
    })
}

#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// Another name for the user here.
    pub name: Option<String>,
    /// Where sources go, by the name that they had.
    pub at: BTreeMap<Vec<u8>, PathBuf>,
    /// The user gets the rights that they had.
    pub grant: bool,
}

/// One source of an import, and its progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedSource {
    /// Its id in the export.
    pub held: SourceId,
    /// The name that it had.
    #[serde(with = "path_text")]
    pub was: Vec<u8>,
    /// Its record in this zone.
    pub source: Source,
    /// It is fully restored: it is beside its destination, or has been renamed to it.
    pub whole: bool,
    pub files: u64,
    pub bytes: u64,
}

impl ImportedSource {
    pub fn place(&self) -> PathBuf {
        PathBuf::from(OsString::from_vec(self.source.path.clone()))
    }
}

/// The plan of an import. Once the import has begun, this is its note on disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportPlan {
    pub format: u32,
    /// The export's zone, and its checkpoint.
    pub zone: ZoneId,
    pub checkpoint: CheckpointId,
    pub user: UserId,
    pub name: String,
    pub new: bool,
    pub had: Rights,
    pub granted: Rights,
    /// A person here has granted the user their former rights.
    pub grant: bool,
    pub sources: Vec<ImportedSource>,
    pub schedules: BTreeMap<String, Schedule>,
    /// The user's own key as this zone will keep it, if it knows none.
    pub key: Option<zoneward_model::records::users::UserKey>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportFindings {
    /// Obstacles to the import.
    pub clashes: Vec<Text>,
    /// Rights that the user had and would not have here.
    pub fewer: Vec<Text>,
    /// Harmless changes.
    pub notes: Vec<Text>,
}

/// Plans an import onto `node`.
pub fn plan(state: &State, node: NodeId, offer: &ExportOffer, asked: &ImportOptions) -> (ImportPlan, ImportFindings) {
    let mut said = ImportFindings::default();
    let name = asked.name.clone().unwrap_or_else(|| offer.user.name.clone());
    let known = state.users.values().find(|user| user.name == name);
    let had = offer.user.rights;
    let here = known.map(|user| user.rights).unwrap_or_default();
    let granted = if asked.grant { here.and(&had) } else { here };
    compare_user(state, known, &name, offer, &mut said);
    compare_rights(&had, &granted, &mut said);
    let bytes: u64 = offer.sources.iter().map(|s| s.bytes).fold(0, u64::saturating_add);
    let used = known.map_or(0, |user| state.used_by(user));
    let total = used.saturating_add(bytes);
    if let Some(quota) = granted.quota_bytes
        && total > quota
    {
        said.clashes.push(t!("the user's data would take {total} bytes here, but their quota is {quota}"));
    }
    let mut sources = Vec::new();
    for offered in &offer.sources {
        if let Some(imported) = place_one(state, node, offered, &granted, asked, &mut said) {
            sources.push(imported);
        }
    }
    for path in asked.at.keys() {
        let is_offered = offer.sources.iter().any(|offered| offered.name == *path);
        if !is_offered {
            said.clashes.push(t!("the export does not contain the source {}", show_path(path)));
        }
    }
    refuse_nested(&sources, &mut said);
    let schedules = schedules_here(state, offer, &sources, &name, &mut said);
    let plan = ImportPlan {
        format: 1,
        zone: offer.zone,
        checkpoint: offer.checkpoint,
        user: match known {
            Some(user) => user.id,
            None => UserId::random(),
        },
        name,
        new: known.is_none(),
        had,
        granted,
        grant: asked.grant,
        sources,
        schedules,
        key: None,
    };
    (plan, said)
}

fn compare_user(state: &State, known: Option<&User>, name: &str, offer: &ExportOffer, said: &mut ImportFindings) {
    let Some(user) = known else {
        if state.users.len() >= USERS_MAX {
            said.clashes.push(t!("the zone has reached the maximum number of users"));
        }
        return;
    };
    if user.locked {
        said.clashes.push(t!("the user {name} is locked in this zone"));
    }
    match &user.key {
        Some(key) if key.fingerprint != offer.fingerprint => said
            .clashes
            .push(t!("the user {name} in this zone has a different key than the user in this export: is it a \
                 different person?")),
        _ => said.notes.push(t!("{name} is already a user in this zone: the import is added to their data")),
    }
    if user.sources.len() + offer.sources.len() > USER_SOURCES_MAX {
        said.clashes.push(t!("the user {name} would exceed the maximum number of sources"));
    }
}

fn compare_rights(had: &Rights, granted: &Rights, said: &mut ImportFindings) {
    if granted.priority_max < had.priority_max {
        said.fewer.push(t!("priorities up to {}: previously up to {}", granted.priority_max, had.priority_max));
    }
    if granted.copies_max < had.copies_max {
        said.fewer.push(t!("up to {} copies: previously up to {}", granted.copies_max, had.copies_max));
    }
    match (granted.quota_bytes, had.quota_bytes) {
        (Some(q), None) => said.fewer.push(t!("{q} bytes: previously unlimited")),
        (Some(q), Some(h)) if q < h => said.fewer.push(t!("{q} bytes: previously {h}")),
        _ => {}
    }
}

/// Chooses the destination and the settings of one source. `None` if it has no path, and the user has named none.
fn place_one(
    state: &State,
    node: NodeId,
    offered: &OfferedSource,
    granted: &Rights,
    asked: &ImportOptions,
    said: &mut ImportFindings,
) -> Option<ImportedSource> {
    let was = &offered.name;
    let place = match asked.at.get(was) {
        Some(asked_place) => real_parent(asked_place),
        None if names::SourceName::parse(was).has_scheme() => {
            said.clashes.push(t!(
                "{} needs a path on this node: use --at {}=PATH",
                show_path(was),
                zoneward_zone::util::paths::typed(&show_path(was))
            ));
            return None;
        }
        None => real_parent(Path::new(&OsString::from_vec(offered.source.path.clone()))),
    };
    if let Some(why) = in_the_way(state, node, &place) {
        said.clashes.push(t!("{}: {why}", show_path(was)));
    }
    if offered.source.has_filters_or_negation() && state.feature_level() < 6 {
        said.clashes.push(t!("{}: its exclude rules need feature level 6", show_path(was)));
    }
    if let Err(e) = Excludes::with_negation(&offered.source.excludes) {
        said.clashes.push(t!("{}: one of its exclude patterns is invalid: {e}", show_path(was)));
    }
    let Source { priority, copies, excludes, exclude_caches, filters, one_file_system, reading, write_only, .. } =
        offered.source.clone();
    let reading = ReadOptions { snapshot: reading.snapshot, ..ReadOptions::default() };
    let source = Source {
        priority,
        copies,
        excludes,
        exclude_caches,
        filters,
        one_file_system,
        // Commands of another machine are not taken, whatever the export says.
        reading: if reading.fault().is_some() { ReadOptions::default() } else { reading },
        write_only,
        ..Source::new(SourceId::random(), place.into_os_string().into_vec(), vec![node])
    };
    let lowered = granted.lowered(source.clone());
    if lowered.priority != source.priority {
        said.fewer.push(t!("{}: priority changes from {} to {}", show_path(was), source.priority, lowered.priority));
    }
    let wanted = source.copies_configured();
    let gets = lowered.copies_configured();
    if wanted != gets {
        said.fewer.push(t!("{}: the number of copies changes from {wanted} to {gets}", show_path(was)));
    }
    let targets = state.usable_targets().count();
    if usize::from(gets) > targets {
        said.notes.push(t!("{}: {gets} copies are configured, but this zone has {targets} targets", show_path(was)));
    }
    Some(ImportedSource {
        held: offered.source.id,
        was: was.clone(),
        source: lowered,
        whole: false,
        files: offered.files,
        bytes: offered.bytes,
    })
}

/// The path with the links in its parent resolved, as the zone will record it.
fn real_parent(path: &Path) -> PathBuf {
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => real(parent).join(name),
        _ => real(path),
    }
}

/// The reason why no source can be imported to this path, if there is one.
fn in_the_way(state: &State, node: NodeId, place: &Path) -> Option<Text> {
    let shown = place.display();
    let parent = place.parent()?;
    if place.symlink_metadata().is_ok() {
        return Some(t!("{shown} already exists and will not be overwritten: choose another path with --at"));
    }
    if !parent.is_dir() {
        return Some(t!("the folder {} does not exist: create it, or choose another path with --at", parent.display()));
    }
    let there = state.sources_at(place.as_os_str().as_encoded_bytes());
    if there.iter().any(|source| source.is_on(node) || !state.separates_devices()) {
        return Some(t!("{shown} is already a source in this zone"));
    }
    None
}

/// Two sources must not share a destination or be nested, because each is renamed into place as a whole.
fn refuse_nested(sources: &[ImportedSource], said: &mut ImportFindings) {
    for (i, one) in sources.iter().enumerate() {
        for other in sources.iter().skip(i + 1) {
            let one_place = one.place();
            let other_place = other.place();
            if one_place.starts_with(&other_place) || other_place.starts_with(&one_place) {
                said.clashes.push(t!(
                    "{} and {} would be nested: choose another path for one of them with --at",
                    show_path(&one.was),
                    show_path(&other.was)
                ));
            }
        }
    }
}

/// The user's schedules, under names that are free.
fn schedules_here(
    state: &State,
    offer: &ExportOffer,
    sources: &[ImportedSource],
    user: &str,
    said: &mut ImportFindings,
) -> BTreeMap<String, Schedule> {
    let mut out = BTreeMap::new();
    for (name, schedule) in &offer.schedules {
        let id_here = |id: &SourceId| sources.iter().find(|it| it.held == *id).map(|it| it.source.id);
        let theirs: Vec<SourceId> = schedule.sources.iter().filter_map(id_here).collect();
        if theirs.is_empty() {
            continue;
        }
        let taken = |n: &str| state.policy.schedules.contains_key(n) || out.contains_key(n);
        let free = (1..).map(|n| if n == 1 { format!("{name}-{user}") } else { format!("{name}-{user}-{n}") });
        let now = if taken(name) { free.take(1000).find(|n| !taken(n)) } else { Some(name.clone()) };
        let Some(now) = now else { continue };
        if now != *name {
            said.notes.push(t!("the schedule {name} is renamed to {now}, because its name is already in use"));
        }
        out.insert(now, Schedule { sources: theirs, ..schedule.clone() });
    }
    out
}

#[cfg(test)]
mod tests;
