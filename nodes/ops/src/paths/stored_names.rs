//! Finds the stored names of typed paths and patterns. A typed path may go through links, or be behind a source that is
//! a link.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::path_clashes::{AmbiguousPath, bare, labelled, split};
use zoneward_restore::history::{History, HistoryItem, SourceOrder};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::sources_of;
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sources::kinds::database::stored::StoredDump;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use crate::Reporter;
use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::moments::RestoreTime;
use crate::paths::patterns::resolver::PatternResolver;
use crate::paths::source_paths::other_names;
use crate::text::units::{show_path, shown};

/// A typed name with its scheme in lower case: `SMB://ann` is `smb://ann`, also after a node or a backup.
pub fn lower_scheme(typed: &[u8]) -> Vec<u8> {
    let Some(end) = typed.windows(3).position(|three| three == b"://") else { return typed.to_vec() };
    let start = typed[..end].iter().rposition(|byte| *byte == b':').map_or(0, |colon| colon + 1);
    let mut lowered = typed.to_vec();
    lowered[start..end].make_ascii_lowercase();
    if SourceName::parse(&lowered[start..]).has_scheme() { lowered } else { typed.to_vec() }
}

/// Makes a path absolute without following links. A dfs path stays as it is.
pub fn absolute(path: &std::path::Path) -> Result<PathBuf, Failure> {
    if SourceName::parse(path.as_os_str().as_bytes()).has_scheme() {
        return Ok(path.to_owned());
    }
    std::path::absolute(path)
        .map_err(|e| Failure::new(table::BAD_PATH, t!("{} is not a path", path.display())).why(Text::of(&e)))
}

/// A path as checkpoints spell it: from the root, without `.`, `..` and slashes at the end. Links in it are not looked
/// at: they may be gone.
pub fn as_stored(path: &std::path::Path) -> Result<PathBuf, Failure> {
    use std::path::Component;
    let mut plain = PathBuf::new();
    let path = absolute(path)?;
    let name = SourceName::parse(path.as_os_str().as_bytes());
    if name.has_scheme() {
        return Ok(PathBuf::from(OsString::from_vec(name.normalised())));
    }
    for part in path.components() {
        match part {
            Component::ParentDir => {
                plain.pop();
            }
            Component::CurDir => {}
            part => plain.push(part),
        }
    }
    Ok(plain)
}

/// Splits `laptop:/home/ann` into the node and the path. Text that names no node is a path as it is.
pub fn device_and_path<'t>(state: &State, text: &'t [u8]) -> (Option<NodeId>, &'t [u8]) {
    let known = split(text).and_then(|(label, path)| Some((Some(state.device_called(label)?), path)));
    known.unwrap_or((None, text))
}

pub fn held<'s>(state: &'s State, checkpoints: &[CheckpointId]) -> Vec<&'s Source> {
    let tasks = checkpoints.iter().filter_map(|id| state.checkpoints.get(id)).flat_map(|c| &c.tasks);
    let mut seen = std::collections::BTreeSet::new();
    tasks
        .filter(|t| !t.layers.is_empty() && seen.insert(t.source))
        .filter_map(|t| state.source_ever(t.source))
        .collect()
}

pub fn listed<'n>(names: impl IntoIterator<Item = &'n Vec<u8>>) -> Text {
    Text::join(names.into_iter().map(|name| show_path(name)), ", ")
}

impl From<AmbiguousPath> for Failure {
    fn from(AmbiguousPath(names): AmbiguousPath) -> Self {
        Self::new(table::DEVICE_NEEDED, "several nodes have this path").help(t!("specify one: {}", listed(&names)))
    }
}

/// The node that a typed path names, if any, and the path as checkpoints spell it.
pub fn typed(zone: &Zone, text: &Path) -> Result<(Option<NodeId>, Vec<u8>), Failure> {
    let (device, path) = device_and_path(zone.state(), text.as_os_str().as_bytes());
    Ok((device, as_stored(Path::new(OsStr::from_bytes(path)))?.into_os_string().into_vec()))
}

/// The names that a typed path means in these checkpoints: the files of one node. There is at least one.
pub fn meant(zone: &Zone, checkpoints: &[CheckpointId], text: &Path) -> Result<Vec<Vec<u8>>, Failure> {
    let (device, path) = typed(zone, text)?;
    Ok(zone.state().names_of(zone.node(), &held(zone.state(), checkpoints), device, &path)?)
}

/// The one name that holds all that a typed path means.
pub fn one_name(zone: &Zone, checkpoints: &[CheckpointId], text: &Path) -> Result<Vec<u8>, Failure> {
    let names = meant(zone, checkpoints, text)?;
    let (_, path) = typed(zone, text)?;
    let top = labelled(names.first().and_then(|name| split(name)).map(|(label, _)| label), &path);
    if names.iter().all(|name| is_within(name, &top)) {
        return Ok(top);
    }
    Err(Failure::new(table::DEVICE_NEEDED, "the sources at this path cannot be shown as one folder")
        .help(t!("specify one: {}", listed(&names))))
}

/// The part of a listing that a typed path asks for. A path without a node lists the files of all nodes.
#[derive(Clone)]
pub struct ListedPath {
    /// The path, without its node.
    pub path: Vec<u8>,
    /// Its names, if a node was typed.
    pub names: Option<Vec<Vec<u8>>>,
}

impl ListedPath {
    pub fn new(zone: &Zone, checkpoints: &[CheckpointId], text: &Path) -> Result<Self, Failure> {
        let (device, path) = typed(zone, text)?;
        Ok(Self { path, names: device.map(|_| meant(zone, checkpoints, text)).transpose()? })
    }

    pub fn everything() -> Self {
        Self { path: b"/".to_vec(), names: None }
    }

    pub fn items(
        &self,
        history: &History,
        checkpoint: CheckpointId,
        order: SourceOrder,
    ) -> impl Iterator<Item = Result<HistoryItem, ZoneError>> {
        let names = self.names.clone().unwrap_or_else(|| history.on_each_device(checkpoint, &self.path));
        history.list(checkpoint, &names, order).filter(|item| item.as_ref().map_or(true, |item| self.shows(&item.name)))
    }

    fn shows(&self, name: &[u8]) -> bool {
        match &self.names {
            Some(tops) => tops.iter().any(|top| is_within(name, top) && name.first() == top.first()),
            None => is_within(bare(name), &self.path),
        }
    }

    pub fn text(&self) -> Text {
        listed(self.names.as_deref().unwrap_or(std::slice::from_ref(&self.path)))
    }
}

/// The first of these names that a checkpoint does not hold.
pub(crate) fn first_missing(
    zone: &Zone,
    checkpoint: CheckpointId,
    paths: &[Vec<u8>],
) -> Result<Option<Vec<u8>>, Failure> {
    if paths.is_empty() {
        return Ok(None);
    }
    let held = sources_of(zone, checkpoint);
    let history = History::new(zone);
    // A folder above a source counts as present.
    for path in paths.iter().filter(|p| !held.iter().any(|h| is_within(&h.name, p))) {
        match history.item(checkpoint, path) {
            Ok(None) => return Ok(Some(path.clone())),
            // Paths in write-only sources cannot be checked without the owner's key. The restore reports that.
            Ok(Some(_)) | Err(ZoneError::OwnerOnly(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(None)
}

/// Fails if a name such as `postgres://main/shop` is a database in the checkpoint. It has no file of that name, but
/// must not be reported as missing.
pub fn refuse_database(zone: &Zone, checkpoint: CheckpointId, name: &[u8]) -> Result<(), Failure> {
    let state = zone.state();
    let Some(record) = state.checkpoints.get(&checkpoint) else { return Ok(()) };
    for held in sources_of(zone, checkpoint) {
        let Some(source) = state.source_ever(held.source).filter(|source| source.is_database()) else { continue };
        let Some(inside) = name.strip_prefix(&held.name[..]).and_then(|rest| rest.strip_prefix(b"/")) else { continue };
        let databases = StoredDump::open(zone, record, source, Default::default())?.databases();
        let databases = databases.map_err(|e| e.of(&source.path))?;
        if databases.keys().any(|database| database.as_bytes() == inside) {
            let backup = record.seq;
            let database = next_commands::path(name);
            let server = next_commands::path(&held.name);
            return Err(Failure::new(table::WORKLOAD_UNFIT, t!("{} is a database, not a file", show_path(name))).help(t!(
                "to load it: zoneward restore {backup}:{database} --into KIND://SERVER/NAME. For the dumps of its server: zoneward restore {backup}:{server} --to DIR"
            )));
        }
    }
    Ok(())
}

pub fn hold(zone: &Zone, checkpoints: &[CheckpointId], path: &[u8]) -> Result<bool, Failure> {
    let wanted = [path.to_vec()];
    for checkpoint in checkpoints {
        if first_missing(zone, *checkpoint, &wanted)?.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Another name of `path` that one of these checkpoints holds.
pub fn other_name(zone: &Zone, checkpoints: &[CheckpointId], path: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    for name in other_names(zone.state(), Path::new(OsStr::from_bytes(path))) {
        if hold(zone, checkpoints, name.as_os_str().as_bytes())? {
            return Ok(Some(name.into_os_string().into_vec()));
        }
    }
    Ok(None)
}

/// A path as one of these checkpoints has it; as it was typed if none does.
pub fn name(zone: &Zone, checkpoints: &[CheckpointId], path: Vec<u8>) -> Result<Vec<u8>, Failure> {
    let known = hold(zone, checkpoints, &path)?;
    let other = if known { None } else { other_name(zone, checkpoints, &path)? };
    Ok(other.unwrap_or(path))
}

/// The typed patterns, and their forms under each source that they lead into.
pub fn patterns(zone: &Zone, given: &[String]) -> Vec<String> {
    let mut all = given.to_vec();
    let absolute: Vec<&String> = given.iter().filter(|p| p.starts_with('/')).collect();
    if absolute.is_empty() {
        return all;
    }
    for s in zone.state().sources.values() {
        let mut meant = PatternResolver::of(&s.path, &s.nodes, zone.node());
        for led in absolute.iter().filter_map(|p| meant.led(p).ok()) {
            // The pattern now has folder names in it, which may make it invalid.
            if !all.contains(&led) && Excludes::new(std::slice::from_ref(&led)).is_ok() {
                all.push(led);
            }
        }
    }
    all
}

/// The nodes whose files a path means, unless it names one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DeviceScope {
    One,
    All,
    /// Like `One`, and without any path only this node's folders.
    InPlace,
}

/// The sources in and around typed paths.
pub fn touched<'z>(
    zone: &'z Zone,
    when: RestoreTime,
    paths: &[PathBuf],
    reach: DeviceScope,
) -> Result<Vec<&'z Source>, Failure> {
    let state = zone.state();
    let me = zone.node();
    let mut names = Vec::new();
    let every: Vec<_> = state.sources_ever().collect();
    for path in paths {
        let (device, path) = typed(zone, path)?;
        if reach == DeviceScope::All && device.is_none() {
            names.extend(every.iter().map(|s| labelled(split(&state.name_on(me, s)).map(|(label, _)| label), &path)));
        } else {
            // The command itself refuses a path that several nodes had at that time.
            names.extend(state.names_of(me, &every, device, &path).unwrap_or_else(|several| several.0));
        }
        if device.is_none() && path != b"/" {
            let linked = other_names(state, Path::new(OsStr::from_bytes(&path)));
            names.extend(linked.into_iter().map(|name| name.into_os_string().into_vec()));
        }
    }
    let mut sources = when.sources(state, me, &names);
    let is_own = |s: &&Source| s.is_on(me) && state.is_folder(s);
    if reach == DeviceScope::InPlace && names.iter().all(|name| name == b"/") && sources.iter().any(is_own) {
        sources.retain(is_own);
    }
    Ok(sources)
}

/// Help for a path that no checkpoint in question holds.
pub const FIND: &str = "zoneward find PATTERN searches all checkpoints";

/// The recovery point that holds typed paths at a time, or at their newest. `None`: the checkpoint itself is meant.
pub fn view_of(
    zone: &Zone,
    checkpoint: CheckpointId,
    when: RestoreTime,
    paths: &[PathBuf],
    reach: DeviceScope,
    reporter: &dyn Reporter,
) -> Result<Option<ZoneAtTime>, Failure> {
    if when == RestoreTime::Checkpoint {
        return Ok(None);
    }
    let sources = touched(zone, when, paths, reach)?;
    if let Some(path) = paths.first()
        && when.at_ms().is_some()
        && sources.is_empty()
    {
        return Err(Failure::new(table::NO_SUCH_PATH, t!("no checkpoint contains {}", shown(path))).help(FIND));
    }
    // A signal ends the process, and the temporary files go with it.
    let view = when.view(zone, &sources, &Default::default());
    if view.is_err() && when == RestoreTime::Newest {
        let seq = zone.state().checkpoints.get(&checkpoint).map_or(0, |c| c.seq);
        reporter.warn(&t!(
            "cannot read the newest recovery point. To use the newest checkpoint, specify {seq} instead of latest"
        ));
    }
    Ok(view?)
}
