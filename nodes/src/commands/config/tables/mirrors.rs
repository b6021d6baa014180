//! `[[mirror]]`: `mirror add`, `set` and `remove`. Each node keeps the settings of its own folder in its state
//! directory.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::Args;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_ops::OpOutcome;
use zoneward_ops::errors::Failure;
use zoneward_ops::mirrors::{self, AddMirror, SettingsChange};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::home::mirrors::{MirrorRecords, MirrorSettings};
use zoneward_zone::home::real;

use super::{
    ConfigTable, device_of, gone, private_of_others, source, source_name, sources, waits_for_own_device,
    waits_for_sources,
};
use crate::cli::MirrorSettingsArgs;
use crate::commands::config::file::{ConfigEntry, lacks};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, IfUnnamed};
use crate::commands::mirror::{change, watched};

pub static TABLE: ConfigTable = ConfigTable {
    name: "mirror",
    is_list: true,
    options: MirrorEntry::augment_args,
    left_out: &[],
    all,
    find,
    waits,
    put,
    remove: Some(remove),
};

#[derive(Args)]
struct MirrorEntry {
    /// Path or DEVICE:PATH of the source
    #[arg(long)]
    source: String,
    /// Node with this folder
    #[arg(long)]
    node: Option<String>,
    /// Folder of the mirror. Leave it out for the live folder
    #[arg(long)]
    to: Option<PathBuf>,
    /// Use the files that are in a new mirror's folder. Those that are in no backup are put aside
    #[arg(long)]
    adopt: bool,
    #[command(flatten)]
    settings: MirrorSettingsArgs,
}

fn record(session: &ConfigSession, source: &Source, node: NodeId, settings: &MirrorSettings) -> ConfigRecord {
    let state = session.state();
    let initial = MirrorSettings::default();
    let folder = source.mirrors.folders.get(&node);
    let path = folder.map_or(source.first_folder(), |folder| &folder.path);
    let is_live = source.is_live_on(node);
    // After a switch, the source's old folder is a mirror that the file has as a source.
    let is_implied = node != session.me() || (!is_live && sources::is_in_file(session, path));
    let path = String::from_utf8_lossy(path);
    ConfigRecord::new(source.id, format!("{}:{path}", state.label(node)))
        .if_unnamed(if is_implied { IfUnnamed::Ignore } else { IfUnnamed::Remove })
        .plain("source", source_name(state, source))
        .plain("node", state.label(node))
        .plain("to", (!is_live).then_some(path))
        .optional("keep", settings.keep, initial.keep)
        .text("start", settings.start.as_ref())
        .text("stop", settings.stop.as_ref())
        .optional("auto", settings.auto_s.unwrap_or(0), 0)
        .text("check", settings.check.as_ref())
        .optional("as-stored", settings.as_stored, false)
        .optional("owners-by-name", settings.owners_by_name, false)
        .optional("numeric-owners", settings.numeric_owners, false)
}

fn own_settings(session: &ConfigSession, source: &Source) -> Result<MirrorSettings, Failure> {
    if !source.mirrors.folders.contains_key(&session.me()) {
        return Ok(MirrorSettings::default());
    }
    Ok(MirrorRecords::of(session.zone.home.dir(), source.id).settings()?)
}

fn all(session: &ConfigSession) -> Result<Vec<ConfigRecord>, Failure> {
    let others = private_of_others(session)?;
    let mut all = Vec::new();
    for source in session.state().sources.values() {
        for (node, folder) in &source.mirrors.folders {
            let settings = match others.iter().find(|(other, _)| other == node) {
                Some((_, private)) => private.mirrors.get(&source.id).cloned().unwrap_or_default(),
                None if *node == session.me() => own_settings(session, source)?,
                None => MirrorSettings { auto_s: folder.auto_s, ..MirrorSettings::default() },
            };
            if !source.is_live_on(*node) || settings != MirrorSettings::default() {
                all.push(record(session, source, *node, &settings));
            }
        }
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

fn known<'s>(session: &'s ConfigSession, entry: &ConfigEntry) -> Result<Option<&'s Source>, Failure> {
    Ok(source(session, entry.required("source")?)?.and_then(|id| session.state().sources.get(&id)))
}

/// Only this node's own folders are compared, so a source's id is enough for their records.
fn find(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<ConfigRecord>, Failure> {
    let me = session.me();
    match known(session, entry)? {
        Some(source) if device_of(session, entry) == Some(me) && has_folder(source, me) => {
            Ok(Some(record(session, source, me, &own_settings(session, source)?)))
        }
        _ => Ok(None),
    }
}

fn has_folder(source: &Source, node: NodeId) -> bool {
    source.is_live_on(node) || source.mirrors.folders.contains_key(&node)
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    let for_source = waits_for_sources(session, entry.texts("source"))?;
    Ok(waits_for_own_device(session, entry)?.or(for_source))
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let MirrorEntry { to, adopt, settings, .. } = session.parse(entry)?;
    let me = session.me();
    let source = known(session, entry)?.ok_or_else(gone)?;
    let id = source.id;
    let old = own_settings(session, source)?;
    let as_stored = entry.has("as-stored").then_some(settings.as_stored);
    let owners_by_name = entry.has("owners-by-name").then_some(settings.owners_by_name);
    let numeric_owners = entry.has("numeric-owners").then_some(settings.numeric_owners);
    let mut settings = SettingsChange { as_stored, owners_by_name, numeric_owners, ..change(settings) };
    // An unchanged time needs no third voter now.
    settings.auto_s.take_if(|seconds| Some(*seconds) == old.auto_s);
    let own = source.mirrors.folders.get(&me).map_or(&source.path, |folder| &folder.path);
    let is_own_folder = to.as_deref().is_none_or(|to| real(to) == Path::new(OsStr::from_bytes(own)));
    let is_known = has_folder(source, me) && is_own_folder;
    let new = session.operate(|cx| settings.applied(cx, &old).map(OpOutcome::new))?;
    if is_known {
        watched(session.g, session.zone, |cx, watch| mirrors::set(cx, id, &settings, watch))?;
    } else {
        let request = AddMirror { source: id, to: to.ok_or_else(|| lacks("to"))?, adopt, settings };
        watched(session.g, session.zone, |cx, watch| mirrors::add(cx, &request, watch))?;
    }
    Ok(record(session, session.state().sources.get(&id).ok_or_else(gone)?, me, &new))
}

/// The live folder stays, and only loses its settings.
fn remove(session: &mut ConfigSession, record: &ConfigRecord) -> Result<(), Failure> {
    let id: SourceId = record.id.parse().map_err(|_| gone())?;
    let me = session.me();
    if !session.state().sources.get(&id).ok_or_else(gone)?.is_live_on(me) {
        return watched(session.g, session.zone, |cx, watch| mirrors::remove(cx, id, me, watch)).map(drop);
    }
    let initial = SettingsChange {
        keep: Some(MirrorSettings::default().keep),
        start: Some(String::new()),
        stop: Some(String::new()),
        check: Some(String::new()),
        auto_s: Some(0),
        as_stored: Some(false),
        owners_by_name: Some(false),
        numeric_owners: Some(false),
    };
    watched(session.g, session.zone, |cx, watch| mirrors::set(cx, id, &initial, watch))
}
