//! Adds, changes, moves, allows and removes sources.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use actix_web::web;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::path_clashes::meet;
use zoneward_ops::errors::Failure;
use zoneward_ops::paths::source_paths::targets_met;
use zoneward_ops::sources::consent::{self, AllowRequest};
use zoneward_ops::sources::{
    self, AddSource, ChangeSource, ChangedSource, FilterChange, IfKnown, MoveFolder, PatternChange, ReadChange,
    SharedPath, SourceNote, SourceReaders, SourceSettings,
};
use zoneward_ops::{Caller, OpContext, OpOutcome};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_sources::kinds::folder::permitted::is_permitted;
use zoneward_targets::Credentials;

use super::ChangeBasis;
use crate::api::changes::{aside, operate};
use crate::api::protocol::names::{on_this_device, unescaped};
use crate::api::queries::setup::known_source;
use crate::api::{Api, Problem};

/// Patterns in one request.
const EXCLUDES_MAX: usize = 1000;

/// A source to be added.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSource {
    /// Absolute, without `.` and `..`; or `KIND://NAME`, which is read only after `zoneward source allow` on its node.
    pub path: String,
    /// For a database server: `[USER@]` and a socket, `HOST:PORT` or `container:NAME`. For a disk: its path.
    /// For a machine: `qemu:///system`, `qemu:///session` or the path of a QMP socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The absolute path of the file with that user's password, on the source's node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_file: Option<String>,
    /// -50 … 50
    #[serde(default)]
    #[schema(minimum = -50, maximum = 50)]
    pub priority: i32,
    /// 1 … 3; by priority if omitted.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 3)]
    pub copies: Option<u8>,
    /// Ids of the targets that may hold it; `[]`: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<String>>,
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub excludes: Vec<String>,
    #[serde(default)]
    pub exclude_caches: bool,
    /// Files with more bytes are excluded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_larger_than: Option<u64>,
    /// Marker files, as `NAME` or `NAME:HEADER`. The content of a folder that holds one is excluded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_if_present: Vec<String>,
    /// Files of this name in the source have more patterns, like a `.gitignore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_file_name: Option<String>,
    #[serde(default)]
    pub one_file_system: bool,
    /// A daemon records each change. Only for folders, PostgreSQL and MariaDB.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continuous: bool,
    /// A database is drilled after its first backup, and then each week. Default: yes, if all nodes support it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_drill: Option<bool>,
    /// Ids of the nodes that can read it; `[]`: all; by default the answering node.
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
    /// Ids of the targets that may hold it; `[]`: all.
    #[serde(default)]
    pub targets: Option<Vec<String>>,
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub excludes: Option<Vec<String>>,
    #[serde(default)]
    pub exclude_caches: Option<bool>,
    /// `null`: no limit.
    #[serde(default, deserialize_with = "given")]
    #[schema(value_type = Option<u64>)]
    pub exclude_larger_than: Option<Option<u64>>,
    #[serde(default)]
    pub exclude_if_present: Option<Vec<String>>,
    /// `null`: no ignore files.
    #[serde(default, deserialize_with = "given")]
    #[schema(value_type = Option<String>)]
    pub ignore_file_name: Option<Option<String>>,
    #[serde(default)]
    pub one_file_system: Option<bool>,
    #[serde(default)]
    pub continuous: Option<bool>,
    #[serde(default)]
    pub auto_drill: Option<bool>,
    #[serde(default)]
    pub nodes: Option<Vec<String>>,
}

/// Distinguishes `null` from absent.
pub fn given<'de, T: Deserialize<'de>, D: Deserializer<'de>>(d: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(d).map(Some)
}

pub async fn add(api: &web::Data<Api>, by: Caller, id: SourceId, new: NewSource) -> Result<Arc<State>, Problem> {
    let readers = new.nodes.as_deref().map(node_ids).transpose()?.map_or(SourceReaders::Default, SourceReaders::These);
    let meant = meant_path(&api.now(), new.path).await?;
    let path = match SourceName::parse(&meant).has_scheme() {
        true => OsStr::from_bytes(&meant).into(),
        false => path_of(&meant, "/path")?,
    };
    let settings = SourceSettings {
        priority: Some(new.priority),
        copies: Some(new.copies),
        targets: new.targets.as_deref().map(target_ids).transpose()?,
        patterns: patterns(Some(new.excludes))?,
        exclude_caches: Some(new.exclude_caches),
        filters: FilterChange {
            larger_than: Some(new.exclude_larger_than),
            if_present: Some(new.exclude_if_present),
            ignore_file_name: Some(new.ignore_file_name),
        },
        one_file_system: Some(new.one_file_system),
        continuous: Some(new.continuous),
        auto_drill: new.auto_drill,
        reading: ReadChange { from: new.from, password_file: new.password_file, ..ReadChange::default() },
        ..SourceSettings::default()
    };
    put(api, by, id, (path, readers), settings).await
}

/// Adds the files of another computer as a source of this node, if the login works.
pub async fn add_remote(
    api: &web::Data<Api>,
    id: SourceId,
    name: String,
    from: String,
    credentials: Credentials,
) -> Result<Arc<State>, Problem> {
    let reading = ReadChange { from: Some(from), credentials: Some(credentials), ..ReadChange::default() };
    put(
        api,
        Caller::Browser,
        id,
        (name.into(), SourceReaders::Default),
        SourceSettings { reading, ..SourceSettings::default() },
    )
    .await
}

/// Adds an application that runs on this node.
pub async fn add_application(api: &web::Data<Api>, by: Caller, application: String) -> Result<SourceId, Problem> {
    let id = SourceId::random();
    let warnings = operate(api, by, move |cx| warnings(cx, sources::applications::add(cx, &application, id)?)).await?;
    api.noticed.put(&api.now(), id, warnings);
    Ok(id)
}

async fn put(
    api: &web::Data<Api>,
    by: Caller,
    id: SourceId,
    (path, readers): (PathBuf, SourceReaders),
    settings: SourceSettings,
) -> Result<Arc<State>, Problem> {
    let if_known = IfKnown::Refuse;
    let shared_path = SharedPath::Literal;
    let request = AddSource { id, path, readers, settings, if_known, shared_path, dry_run: false };
    let warnings = operate(api, by, |cx| warnings(cx, sources::add(cx, request)?)).await?;
    let state = api.now();
    api.noticed.put(&state, id, warnings);
    Ok(state)
}

pub async fn change(
    api: &web::Data<Api>,
    by: Caller,
    id: &str,
    basis: ChangeBasis<'_>,
    body: SourcePatch,
) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_source(&state, id)?;
    let id = old.id;
    let seen = Some(basis.check(edit_conflicts::of_source(old))?);
    let readers = body.nodes.as_deref().map(node_ids).transpose()?;
    let has_patterns = body.excludes.is_some();
    let settings = SourceSettings {
        priority: body.priority,
        copies: body.copies,
        targets: body.targets.as_deref().map(target_ids).transpose()?,
        patterns: patterns(body.excludes)?,
        exclude_caches: body.exclude_caches,
        filters: FilterChange {
            larger_than: body.exclude_larger_than,
            if_present: body.exclude_if_present,
            ignore_file_name: body.ignore_file_name,
        },
        one_file_system: body.one_file_system,
        continuous: body.continuous,
        auto_drill: body.auto_drill,
        ..SourceSettings::default()
    };
    let request = ChangeSource { id, readers, settings, seen };
    let warnings = operate(api, by, |cx| warnings(cx, sources::change(cx, request)?)).await?;
    let state = api.now();
    if has_patterns || !warnings.is_empty() {
        api.noticed.put(&state, id, warnings);
    }
    Ok(state)
}

/// The new location of a folder that was moved or renamed.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SourceMove {
    /// Absolute, without `.` and `..`, on the source's node.
    pub path: String,
}

/// Gives a source, and the sources inside it, a new path.
pub async fn relocate(
    api: &web::Data<Api>,
    by: Caller,
    id: &str,
    basis: ChangeBasis<'_>,
    body: SourceMove,
) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let source = known_source(&state, id)?;
    basis.check(edit_conflicts::of_source(source))?;
    let to = path_of(&meant_path(&state, body.path).await?, "/path")?.into_os_string().into_encoded_bytes();
    let me = api.node.id();
    let node = if source.is_on(me) { me } else { source.nodes.first().copied().unwrap_or(me) };
    let request = MoveFolder { node, from: source.path.clone(), to };
    let warnings = operate(api, by, move |cx| {
        let moved = sources::move_folder(cx, &request)?.value;
        let state = cx.state();
        let sources = moved.iter().filter_map(|id| state.sources.get(id));
        sources.map(|source| Ok((source.id, consent_warning(cx, source)?))).collect::<Result<Vec<_>, Failure>>()
    })
    .await?;
    let state = api.now();
    for (id, warning) in warnings {
        api.noticed.put(&state, id, Vec::from_iter(warning));
    }
    Ok(state)
}

/// Stops backing a source up; what is stored stays.
pub async fn remove(api: &web::Data<Api>, by: Caller, id: &str, basis: ChangeBasis<'_>) -> Result<Arc<State>, Problem> {
    let state = api.now();
    let old = known_source(&state, id)?;
    let id = old.id;
    let seen = basis.check(edit_conflicts::of_source(old))?;
    operate(api, by, move |cx| sources::remove(cx, id, Some(seen))).await?;
    Ok(api.now())
}

/// Lets this node read the path of a source, but not run its commands.
pub async fn allow(api: &web::Data<Api>, by: Caller, id: &str, basis: ChangeBasis<'_>) -> Result<(), Problem> {
    let state = api.now();
    let source = known_source(&state, id)?;
    basis.check(edit_conflicts::of_source(source))?;
    let warnings = api.noticed.of(source).into_iter().filter(|w| *w != NOT_ALLOWED).collect();
    let request = AllowRequest { source: Some(source.id), folder: None, with_commands: false };
    operate(api, by, |cx| consent::allow(cx, request)).await?;
    api.noticed.put(&api.now(), source.id, warnings);
    Ok(())
}

/// The warning of a source that the answering node is to read, and may not.
const NOT_ALLOWED: &str = "this source is not backed up until it is allowed on this node: zoneward source allow PATH";

/// The field `warnings` of a source that was added or changed.
fn warnings(cx: &OpContext, outcome: OpOutcome<ChangedSource>) -> Result<Vec<Text>, Failure> {
    let OpOutcome { value: change, mut warnings } = outcome;
    warnings.extend(change.notes.into_iter().filter_map(|note| match note {
        SourceNote::HoldsTarget(target) => {
            Some(t!("the source contains files of target {target}: the zone's own backup data is skipped"))
        }
        SourceNote::Workload(text) | SourceNote::Choice(text) => Some(text),
        // Warnings stay with the source, and these notes name nothing to repair.
        SourceNote::SameShare(_) | SourceNote::SamePath(_) | SourceNote::NeedsDaemon { .. } => None,
    }));
    warnings.extend(change.pattern_notes.texts(false));
    warnings.extend(consent_warning(cx, &change.source)?);
    Ok(warnings)
}

fn consent_warning(cx: &OpContext, source: &Source) -> Result<Option<Text>, Failure> {
    let allowed =
        cx.consent(&cx.state()).map(|consent| is_permitted(consent, source, &Default::default())).transpose()?;
    Ok(if allowed.flatten() == Some(false) { Some(Text::from(NOT_ALLOWED)) } else { None })
}

/// The names of the targets whose files a source at this path of this node would hold.
pub async fn targets_in(api: &web::Data<Api>, path: PathBuf) -> Result<Vec<String>, Problem> {
    let node = api.node.clone();
    let state = api.now();
    aside(move || targets_met(&state, &path, |target| node.reaches(target))).await
}

/// The path that a text means. Its escaped reading counts if it is in a source, or on this node.
async fn meant_path(state: &State, text: String) -> Result<Vec<u8>, Problem> {
    let explains = |path: &[u8], s: &Source| meet(&s.path, path) && !meet(&s.path, text.as_bytes());
    if let Some(path) = unescaped(&text).filter(|path| state.sources_ever().any(|s| explains(path, s))) {
        return Ok(path);
    }
    let path = aside(move || on_this_device(&text)).await?;
    Ok(path.into_os_string().into_encoded_bytes())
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

fn node_ids(texts: &[String]) -> Result<Vec<NodeId>, Problem> {
    ids(texts, "nodes", "no node has this id")
}

fn target_ids(texts: &[String]) -> Result<Vec<TargetId>, Problem> {
    ids(texts, "targets", "no target has this id")
}

fn ids<T: std::str::FromStr>(texts: &[String], field: &str, unknown: &'static str) -> Result<Vec<T>, Problem> {
    let id = |(i, text): (usize, &String)| text.parse().map_err(|_| Problem::value(&format!("/{field}/{i}"), unknown));
    texts.iter().enumerate().map(id).collect()
}

fn patterns(replace: Option<Vec<String>>) -> Result<PatternChange, Problem> {
    if replace.as_ref().is_some_and(|all| all.len() > EXCLUDES_MAX) {
        return Err(Problem::value("/excludes", t!("at most {EXCLUDES_MAX} patterns")));
    }
    Ok(PatternChange { replace, ..PatternChange::default() })
}
