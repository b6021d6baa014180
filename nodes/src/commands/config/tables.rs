//! The kinds of tables in the file, and the names by which one table refers to a node or a source.
//!
//! The same file is applied on every node. So each table has a node: the one in its key `node`, or else the one in
//! `[zone]`, or else the one that applies it. Only that node reads the table's secrets and touches its folders.

pub mod channels;
pub mod mirrors;
pub mod names;
pub mod people;
pub mod retention;
pub mod schedules;
pub mod sources;
pub mod store;
pub mod targets;
pub mod zone;

use std::os::unix::ffi::OsStrExt;

use clap::Command;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::path_clashes::{AmbiguousPath, labelled, split};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::paths::stored_names::as_stored;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::device_records::{DeviceRecords, PrivateSettings};

use super::file::{ConfigEntry, at_key, lower_kind};
use super::plan::ConfigSession;
use super::record::ConfigRecord;
use crate::output::Out;

type Remove = fn(&mut ConfigSession, &ConfigRecord) -> Result<(), Failure>;

pub struct ConfigTable {
    pub name: &'static str,
    /// Whether a file can have several.
    pub is_list: bool,
    /// Adds the options that are its keys.
    pub options: fn(Command) -> Command,
    /// Those of the options that are no keys.
    pub left_out: &'static [&'static str],
    /// All records of this kind that this node knows.
    pub all: fn(&ConfigSession) -> Result<Vec<ConfigRecord>, Failure>,
    /// The record that an entry names, if the zone has it.
    pub find: fn(&ConfigSession, &ConfigEntry) -> Result<Option<ConfigRecord>, Failure>,
    /// Why this node cannot apply an entry now.
    pub waits: fn(&ConfigSession, &ConfigEntry) -> Result<Option<Text>, Failure>,
    /// Calls the operations, and returns the record afterwards. A dry run predicts the parts that it cannot store.
    pub put: fn(&mut ConfigSession, &ConfigEntry) -> Result<ConfigRecord, Failure>,
    pub remove: Option<Remove>,
}

/// A table refers only to those before it.
pub static ALL: [&ConfigTable; 15] = [
    &zone::TABLE,
    &targets::TABLE,
    &names::TABLE,
    &store::STORE,
    &store::DISK,
    &store::BUCKET,
    &sources::TABLE,
    &schedules::TABLE,
    &schedules::CONDITIONS,
    &schedules::AUDITS,
    &schedules::LIMIT,
    &retention::TABLE,
    &mirrors::TABLE,
    &people::TABLE,
    &channels::TABLE,
];

impl ConfigTable {
    pub fn header(&self) -> String {
        if self.is_list { format!("[[{}]]", self.name) } else { format!("[{}]", self.name) }
    }
}

/// Another node has removed a record between two steps.
fn gone() -> Failure {
    Failure::new(table::CONFLICT, "the zone was changed in the meantime")
}

fn never_waits(_: &ConfigSession, _: &ConfigEntry) -> Result<Option<Text>, Failure> {
    Ok(None)
}

/// A node by its name, in any letter case. `None` if it has not joined.
fn device(state: &State, name: &str) -> Option<NodeId> {
    let is_like = |id: &NodeId| state.label(*id).to_lowercase() == name.to_lowercase();
    state.device_called(name).or_else(|| state.nodes.keys().copied().find(is_like))
}

/// Why an entry waits, if one of the nodes in its key `node` has not joined.
fn waits_for_join(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    let absent = entry.texts("node").iter().find(|name| device(session.state(), name).is_none());
    Ok(absent.map(|name| t!("there is no node named {name:?} yet")))
}

/// Whether a table of this kind names a node that the zone lacks.
pub fn names_absent_device(session: &ConfigSession, table: &'static ConfigTable) -> bool {
    let mut names = session.file.of(table).flat_map(|entry| entry.texts("node"));
    names.any(|name| !name.is_empty() && device(session.state(), name).is_none())
}

/// The node of an entry. `None` if it has not joined.
fn device_of(session: &ConfigSession, entry: &ConfigEntry) -> Option<NodeId> {
    let first = || session.file.of(&zone::TABLE).find_map(|zone| zone.text("node"));
    match entry.text("node").or_else(first) {
        Some(name) => device(session.state(), name),
        None => Some(session.me()),
    }
}

fn is_own(session: &ConfigSession, entry: &ConfigEntry) -> bool {
    device_of(session, entry) == Some(session.me())
}

/// Why an entry waits that only its own node can apply.
fn waits_for_own_device(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    match device_of(session, entry) {
        Some(id) if id == session.me() => Ok(None),
        Some(id) => Ok(Some(t!("only {} applies it", session.state().label(id)))),
        None => waits_for_join(session, entry),
    }
}

/// A path of the file as the state would keep it.
fn stored_path(session: &ConfigSession, text: &str) -> Result<Vec<u8>, Failure> {
    Ok(as_stored(&session.file.path(text))?.as_os_str().as_bytes().to_vec())
}

/// The name by which other tables refer to a source: its path, with its node if several have that path.
fn source_name(state: &State, source: &Source) -> String {
    let label = match source.nodes.first() {
        Some(node) if state.sources_at(&source.path).len() > 1 => Some(state.label(*node)),
        _ => None,
    };
    String::from_utf8_lossy(&labelled(label.as_deref(), &source.path)).into_owned()
}

/// The sorted names of those sources that are still backed up.
fn source_names<'i>(state: &State, ids: impl IntoIterator<Item = &'i SourceId>) -> Vec<String> {
    let known = ids.into_iter().filter_map(|id| state.sources.get(id));
    let mut names = Vec::from_iter(known.map(|source| source_name(state, source)));
    names.sort();
    names.dedup();
    names
}

/// The source that a path or `DEVICE:PATH` means. `None` if the file has it, and the zone does not yet.
fn source(session: &ConfigSession, text: &str) -> Result<Option<SourceId>, Failure> {
    let state = session.state();
    let text = &lower_kind(text);
    let (label, path) = split(text.as_bytes()).map_or((None, text.as_bytes()), |(label, path)| (Some(label), path));
    let path = stored_path(session, &String::from_utf8_lossy(path))?;
    let nodes = match label {
        Some(label) => device(state, label).map(|id| vec![id]),
        None => Some(Vec::new()),
    };
    match nodes.map(|nodes| sources::at(session, &path, &nodes)).unwrap_or_default().as_slice() {
        [] => {}
        [one] => return Ok(Some(one.id)),
        several => {
            return Err(at_key("source", AmbiguousPath(several.iter().map(|s| state.full_name(s)).collect()).into()));
        }
    }
    if sources::is_in_file(session, &path) {
        return Ok(None);
    }
    Err(at_key("source", zoneward_ops::paths::source_paths::no_source(text)))
}

/// Why an entry waits, if one of these sources does.
fn waits_for_sources(session: &ConfigSession, names: &[String]) -> Result<Option<Text>, Failure> {
    let mut why = None;
    for name in names {
        if source(session, name)?.is_none() {
            why = Some(t!("{name} is not a source yet"));
        }
    }
    Ok(why)
}

/// The settings that the other nodes keep in their state directories, as last shared. Only the owner's key opens them.
fn private_of_others(session: &ConfigSession) -> Result<Vec<(NodeId, PrivateSettings)>, Failure> {
    let Some(owner) = session.zone.owner_keys() else { return Ok(Vec::new()) };
    let records = DeviceRecords::read(session.zone.home.dir());
    let mut all = Vec::new();
    for id in session.state().nodes.keys().copied().filter(|id| *id != session.me()) {
        if let Some(settings) = records.settings(id, session.zone.owner().sign_public()) {
            all.push((id, settings.open(id, &owner)?));
        }
    }
    Ok(all)
}

/// Names what an export lacks, and what applying it here would allow.
pub fn warn_of_export(session: &ConfigSession, out: Out) -> Result<(), Failure> {
    let state = session.state();
    let records = DeviceRecords::read(session.zone.home.dir());
    for id in state.nodes.keys().copied().filter(|id| *id != session.me()) {
        let settings = records.settings(id, session.zone.owner().sign_public());
        let has_mirror = state.sources.values().any(|source| source.mirrors.folders.contains_key(&id));
        let has_own = has_mirror || settings.as_ref().is_some_and(|settings| settings.has_people);
        if has_own && (settings.is_none() || !session.zone.has_owner_keys()) {
            out.warn(t!(
                "the people and mirror settings of {} cannot be read from this node. To include them, add \
                 --with-owner-key, or export there",
                state.label(id)
            ));
        }
    }
    for source in state.sources.values() {
        let path = show_path(&source.path);
        if str::from_utf8(&source.path).is_err() {
            out.warn(t!("skipped {path}, because TOML supports only UTF-8"));
        } else if !sources::is_allowed(session, source)? {
            out.warn(t!("{path} is not allowed on this node. Review its table before you apply the file here"));
        }
    }
    Ok(())
}
