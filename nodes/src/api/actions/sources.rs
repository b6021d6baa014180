//! Adds, changes, allows and removes sources.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use actix_web::web;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;
use zoneward_actors::log::chain;
use zoneward_actors::sources::devices_of;
use zoneward_actors::sources::folder::permitted::{is_permitted, note_share};
use zoneward_actors::zone::errors::ZoneError;
use zoneward_consensus::command::Command;
use zoneward_consensus::devices::meet;
use zoneward_consensus::edit_check;
use zoneward_consensus::model::{Source, State};
use zoneward_consensus::names::SourceName;
use zoneward_ops::Asker;
use zoneward_ops::sources::devices;
use zoneward_ops::sources::paths::{kept, targets_met};
use zoneward_ops::sources::patterns::Refused;
use zoneward_ops::sources::typed_patterns::PatternResolver;
use zoneward_sectors::ids::{NodeId, SourceId};

use super::Basis;
use crate::api::changes::{self, aside, commit};
use crate::api::names::{on_this_device, unescaped};
use crate::api::queries::setup::known_source;
use crate::api::{Api, Problem};

/// Patterns of one source.
const EXCLUDES_MAX: usize = 1000;

/// A source to be remembered.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSource {
    /// Absolute, without `.` and `..`.
    pub path: String,
    /// -50 … 50
    #[serde(default)]
    #[schema(minimum = -50, maximum = 50)]
    pub priority: i32,
    /// 1 … 3; by priority if nothing is said.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 3)]
    pub copies: Option<u8>,
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub excludes: Vec<String>,
    #[serde(default)]
    pub exclude_caches: bool,
    #[serde(default)]
    pub one_file_system: bool,
    /// Ids of the nodes that can read it; `[]`: all; the answering node if nothing is said.
    #[serde(default)]
    pub nodes: Option<Vec<String>>,
}

/// Changes to a source. Fields that are not named stay.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SourcePatch {
    #[serde(default)]
    #[schema(minimum = -50, maximum = 50)]
    pub priority: Option<i32>,
    /// `null`: by priority.
    #[serde(default, deserialize_with = "given")]
    #[schema(value_type = Option<u8>, minimum = 1, maximum = 3)]
    pub copies: Option<Option<u8>>,
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub excludes: Option<Vec<String>>,
    #[serde(default)]
    pub exclude_caches: Option<bool>,
    #[serde(default)]
    pub one_file_system: Option<bool>,
    #[serde(default)]
    pub nodes: Option<Vec<String>>,
}

/// Tells `null` from nothing.
fn given<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Option<u8>>, D::Error> {
    Option::deserialize(d).map(Some)
}

/// Remembers a source under this id.
pub async fn add(api: &web::Data<Api>, by: Asker, id: SourceId, new: NewSource) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let (source, mut warnings) = new_source(api, &state, id, new).await?;
    let (source, refused) = with_consent(api, by, &state, source).await?;
    warnings.extend(refused);
    let state = commit(api, Command::PutSource { source }).await?;
    api.noticed.put(&state, id, warnings);
    Ok(state)
}

pub async fn change(
    api: &web::Data<Api>,
    by: Asker,
    id: &str,
    basis: Basis<'_>,
    body: SourcePatch,
) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_source(&state, id)?;
    let seen = basis.check(edit_check::of_source(old))?;
    let nodes = body.nodes.map(|n| readers(&state, &n)).transpose()?;
    let nodes = nodes.unwrap_or_else(|| old.nodes.clone());
    let mut source = Source {
        priority: body.priority.unwrap_or(old.priority),
        copies: body.copies.unwrap_or(old.copies),
        excludes: body.excludes.clone().unwrap_or_else(|| old.excludes.clone()),
        exclude_caches: body.exclude_caches.unwrap_or(old.exclude_caches),
        one_file_system: body.one_file_system.unwrap_or(old.one_file_system),
        nodes,
        ..old.clone()
    };
    check(&source)?;
    let (id, mut noticed) = (source.id, None);
    if let Some(given) = body.excludes {
        let (excludes, warnings) = excludes_of(api, given, &source, &old.excludes).await?;
        (source.excludes, noticed) = (excludes, Some(warnings));
    }
    if let Some(mixed) = make_way(api, &state, &source).await? {
        noticed.get_or_insert_default().push(mixed);
    }
    let (source, refused) = with_consent(api, by, &state, source).await?;
    if let Some(refused) = refused {
        noticed.get_or_insert_default().push(refused);
    }
    let state = changes::change(api, seen, Command::PutSource { source }).await?;
    if let Some(warnings) = noticed {
        api.noticed.put(&state, id, warnings);
    }
    Ok(state)
}

/// Stops backing a source up; what is stored stays.
pub async fn remove(api: &web::Data<Api>, id: &str, basis: Basis<'_>) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_source(&state, id)?;
    changes::change(api, basis.check(edit_check::of_source(old))?, Command::RemoveSource { source: old.id }).await
}

/// Lets this device read the path of a source. Its commands are not allowed by that.
pub async fn allow(api: &web::Data<Api>, id: &str, basis: Basis<'_>) -> Result<(), Problem> {
    let (state, node) = (api.now(), api.node.clone());
    let source = known_source(&state, id)?.clone();
    basis.check(edit_check::of_source(&source))?;
    let warnings = api.noticed.of(&source).into_iter().filter(|w| w != NOT_ALLOWED).collect();
    let (id, place) = (source.id, state.folder_read_by(node.id(), &source));
    let (Some(place), Some(parts)) = (place, node.parts.clone()) else {
        return Err(Problem::conflict("this node does not read the source"));
    };
    let allowed = aside(move || parts.consent(&state).allow(&place)).await?;
    allowed.map_err(|e| Problem::internal(api.outside(&chain(&e))))?;
    api.noticed.put(&api.now(), id, warnings);
    Ok(())
}

/// The warning of a source that the answering node is to read, and may not.
const NOT_ALLOWED: &str = "it is not read until somebody allows it on this device: zoneward source allow PATH";

/// Allows a source as a command typed here would, if the asker is of this device. Returns a warning if this device is to
/// read it and may not.
async fn with_consent(
    api: &web::Data<Api>,
    by: Asker,
    state: &Arc<State>,
    mut source: Source,
) -> Result<(Source, Option<String>), Problem> {
    let (node, state) = (api.node.clone(), state.clone());
    let decide = move || -> Result<_, ZoneError> {
        let Some(consent) = node.parts.as_ref().map(|parts| parts.consent(&state)) else { return Ok((source, None)) };
        if by.is_of_this_device(consent)? {
            note_share(&state, consent.me, &mut source);
            consent.note(&Command::PutSource { source: source.clone() })?;
        }
        let refused = (is_permitted(consent, &source)? == Some(false)).then(|| NOT_ALLOWED.to_owned());
        Ok((source, refused))
    };
    aside(decide).await?.map_err(|e| Problem::internal(chain(&e)))
}

/// A source as it is to be kept, and what there is to say of it.
async fn new_source(
    api: &web::Data<Api>,
    state: &Arc<State>,
    id: SourceId,
    new: NewSource,
) -> Result<(Source, Vec<String>), Problem> {
    let named = SourceName::parse(new.path.as_bytes()).has_scheme();
    let nodes = match &new.nodes {
        Some(asked) => readers(state, asked)?,
        // Any node on which the name lies.
        None if named => Vec::new(),
        None => vec![api.node.id()],
    };
    let meant = meant_path(state, new.path).await?;
    let (path, note) = if named {
        (dfs_path(state, &meant)?, None)
    } else {
        let path = path_of(&meant, "/path")?;
        let is_mine = nodes == [api.node.id()];
        let (path, note) = if is_mine { kept_path(state.clone(), api.node.id(), path).await? } else { (path, None) };
        (path.as_os_str().as_bytes().to_vec(), note)
    };
    let source = Source {
        priority: new.priority,
        copies: new.copies,
        excludes: new.excludes,
        exclude_caches: new.exclude_caches,
        one_file_system: new.one_file_system,
        ..Source::new(id, path, nodes)
    };
    check(&source)?;
    if let Some(s) = state.sources_at(&source.path).into_iter().find(|s| !s.clashes(&source)) {
        let what = match s.nodes.is_empty() {
            true => "there is a source of this path".to_owned(),
            false => format!("there is a source of this path: {} reads it", devices_of(state, s)),
        };
        let note = note.map_or_else(String::new, |note| format!("; {note}"));
        return Err(Problem::conflict(what + &note));
    }
    let (excludes, notes) = excludes_of(api, source.excludes.clone(), &source, &[]).await?;
    let mixed = make_way(api, state, &source).await?;
    let is_mine = !named && source.is_on(api.node.id());
    let met = if is_mine { targets_in(api, OsStr::from_bytes(&source.path).into()).await? } else { Vec::new() };
    let met =
        met.into_iter().map(|target| format!("it holds files of the target {target}: the zone's backups are left out"));
    Ok((Source { excludes, ..source }, note.into_iter().chain(met).chain(notes).chain(mixed).collect()))
}

/// The names of the targets whose files a source at this path of this device would hold.
pub async fn targets_in(api: &web::Data<Api>, path: PathBuf) -> Result<Vec<String>, Problem> {
    let (node, state) = (api.node.clone(), api.now());
    aside(move || targets_met(&state, &path, |target| node.reaches(target))).await
}

/// Raises the zone's level if a source is the first that clashes with another device's. Returns a warning, if any.
async fn make_way(api: &web::Data<Api>, state: &Arc<State>, source: &Source) -> Result<Option<String>, Problem> {
    let (node, state, source) = (api.node.clone(), state.clone(), source.clone());
    let look =
        move || devices::before_put(&state, &source, || devices::obstacle(&state, node.id(), || Some(node.reports())));
    match aside(look).await? {
        Ok(devices::Before::Nothing) => Ok(None),
        Ok(devices::Before::Raise) => commit(api, devices::raise()).await.map(|_| None),
        Ok(devices::Before::Warn(text)) => Ok(Some(text)),
        Err(e) => {
            Err(Problem::conflict([Some(e.what), e.why, e.help].into_iter().flatten().collect::<Vec<_>>().join("; ")))
        }
    }
}

/// The path that a text means. Its escaped reading counts if it lies in a source, or on this device.
async fn meant_path(state: &State, text: String) -> Result<Vec<u8>, Problem> {
    let explains = |path: &[u8], s: &Source| meet(&s.path, path) && !meet(&s.path, text.as_bytes());
    if let Some(path) = unescaped(&text).filter(|path| state.sources_ever().any(|s| explains(path, s))) {
        return Ok(path);
    }
    let path = aside(move || on_this_device(&text)).await?;
    Ok(path.into_os_string().into_encoded_bytes())
}

/// A dfs path whose name the zone knows, in its one form.
fn dfs_path(state: &State, text: &[u8]) -> Result<Vec<u8>, Problem> {
    let path = SourceName::parse(text).normalised();
    let known = SourceName::parse(&path).dfs_name().is_some_and(|name| state.policy.names.contains_key(name));
    match known && SourceName::parse(&path).is_valid() {
        true => Ok(path),
        false => Err(Problem::value("/path", "the zone does not know this dfs name")),
    }
}

pub fn path_of(text: &[u8], pointer: &str) -> Result<PathBuf, Problem> {
    let path = Path::new(OsStr::from_bytes(text));
    // Components leave `.` and doubled slashes out by themselves.
    let plain = path.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    if !path.is_absolute() || !plain || text.contains(&0) {
        return Err(Problem::value(pointer, "an absolute path without .. is expected"));
    }
    Ok(path.components().collect())
}

/// The path under which a source is kept, where this node is the one that reads it, and what there is to say of that.
async fn kept_path(state: Arc<State>, me: NodeId, path: PathBuf) -> Result<(PathBuf, Option<String>), Problem> {
    let kept = aside(move || kept(&state, me, &path)).await?;
    kept.map_err(|e| Problem::value("/path", format!("this node cannot read it: {}", e.why.unwrap_or(e.what))))
}

fn readers(state: &State, asked: &[String]) -> Result<Vec<NodeId>, Problem> {
    let mut all = Vec::new();
    for (i, text) in asked.iter().enumerate() {
        let found = text.parse().ok().filter(|id| state.device_name(*id).is_some());
        all.push(found.ok_or_else(|| Problem::value(&format!("/nodes/{i}"), "no node has this id"))?);
    }
    all.sort();
    all.dedup();
    Ok(all)
}

/// Checks for values that the zone would refuse, and names the wrong field.
fn check(s: &Source) -> Result<(), Problem> {
    if !(-50..=50).contains(&s.priority) {
        return Err(Problem::value("/priority", "-50 … 50"));
    }
    if s.copies.is_some_and(|n| !(1..=3).contains(&n)) {
        return Err(Problem::value("/copies", "1 … 3"));
    }
    if s.excludes.len() > EXCLUDES_MAX {
        return Err(Problem::value("/excludes", format!("at most {EXCLUDES_MAX} patterns")));
    }
    Ok(())
}

/// Patterns that were given for a source, as the command line takes them, and what there is to say of those that it had not
/// before.
async fn excludes_of(
    api: &web::Data<Api>,
    given: Vec<String>,
    source: &Source,
    before: &[String],
) -> Result<(Vec<String>, Vec<String>), Problem> {
    let (path, nodes, before, me) = (source.path.clone(), source.nodes.clone(), before.to_vec(), api.node.id());
    let take = move || -> Result<_, Refused> {
        let mut typed = PatternResolver::of(&path, &nodes, me).elsewhere();
        let mut all = typed.take(&given)?;
        let notes = typed.look(&mut all, &before).texts(false);
        Ok((all, notes))
    };
    let taken = aside(take).await?;
    taken.map_err(|e| match e {
        Refused::Slip(e) => Problem::value("/excludes", e.to_string()),
        Refused::Zone(e) => Problem::internal(e.to_string()),
    })
}
