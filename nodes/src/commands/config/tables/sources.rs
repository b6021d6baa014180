//! `[[source]]`: `source add`, `set`, `allow` and `remove`, and `retention set --source`.
//!
//! Any node puts a source into the zone, but only its own node allows it. That node allows nothing that the file does
//! not say: another node may have added a command to the source.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::Args;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::consistency::ReadOptions;
use zoneward_model::sources::names::{SourceName, dfs_path};
use zoneward_model::sources::workloads::Workload;
use zoneward_ops::errors::{Failure, typed};
use zoneward_ops::paths::source_paths;
use zoneward_ops::sources::consent::{self, AllowRequest};
use zoneward_ops::sources::{self, AddSource, ChangeSource, IfKnown, SharedPath, SourceReaders, SourceSettings};
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::{admission, allowed};
use zoneward_sources::kinds::folder::permitted::is_permitted;
use zoneward_sources::kinds::remote;

use super::{
    ConfigTable, device, device_of, gone, names, retention, source_name, store, stored_path, targets, waits_for_join,
    waits_for_own_device,
};
use crate::cli::SourceArgs;
use crate::commands::config::file::{ConfigEntry, at_key, mistake, variable_in};
use crate::commands::config::keys;
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, IfUnnamed, size, texts, time};
use crate::commands::source::{report_path, report_patterns, settings};

pub static TABLE: ConfigTable = ConfigTable {
    name: "source",
    is_list: true,
    options: SourceEntry::augment_args,
    // `exclude` has the whole list, and `write-only` can be false.
    left_out: &["exclude-from", "also-exclude", "no-exclude", "zone-readable"],
    all,
    find: |session, entry| known(session, entry)?.map(|source| record(session, source)).transpose(),
    waits,
    put,
    remove: Some(remove),
};

/// The keys that say what a node runs for a source, and where it sends a password.
const NEED_CONSENT: [&str; 7] = ["before", "after", "snapshot-command", "command", "drill", "from", "password-file"];
const ALLOWED: &str = "allowed-here";
const KEPT_WRITE_ONLY: &str = "write-only-here";

#[derive(Args)]
struct SourceEntry {
    /// Path of the source, or KIND://NAME
    #[arg(long)]
    path: PathBuf,
    #[command(flatten)]
    settings: SourceArgs,
    #[command(flatten)]
    retention: retention::SourceRetentionKeys,
}

fn all(session: &ConfigSession) -> Result<Vec<ConfigRecord>, Failure> {
    let state = session.state();
    // An import has a source only while it runs.
    let fits = |source: &&Source| str::from_utf8(&source.path).is_ok() && source.taken_ms.is_none();
    let mut all = Vec::from_iter(state.sources.values().filter(fits));
    all.sort_by_cached_key(|source| (source.path.clone(), source_name(state, source)));
    all.into_iter().map(|source| record(session, source)).collect()
}

/// Whether this node has all the consent to read a source and to run its commands.
pub fn is_allowed(session: &ConfigSession, source: &Source) -> Result<bool, Failure> {
    if !source.is_on(session.me()) {
        return Ok(true);
    }
    let may_read = is_permitted(session.zone.consent(), source, &session.followed)? != Some(false);
    Ok(may_read && allowed::first_not_allowed(session.zone.home.dir(), source.id, &source.reading)?.is_none())
}

fn record(session: &ConfigSession, source: &Source) -> Result<ConfigRecord, Failure> {
    let state = session.state();
    let here = ReadingDevice { home: session.zone.home.dir(), state, node: session.me() };
    let reading = &source.reading;
    let initial = ReadOptions::default();
    let mut nodes = Vec::from_iter(source.nodes.iter().map(|id| state.label(*id)));
    nodes.sort();
    let mut targets = state.target_names(&source.targets);
    if targets.is_empty() {
        targets.push("all");
    }
    let usual_excludes = match source.workload() {
        Some(Workload::Remote(protocol)) => remote::usual_excludes(protocol).to_vec(),
        _ => Vec::new(),
    };
    let login = remote::login(session.zone, source).map(|login| login.to_json());
    let mut buckets = session.file.of(&store::BUCKET).filter_map(|bucket| bucket.text("name"));
    let is_of_bucket = buckets.any(|name| dfs_path(name).as_bytes() == source.path);
    let was_found = zoneward_sources::companions::folder_of(state, source).is_some();

    let record = ConfigRecord::new(source.id, source_name(state, source))
        .if_unnamed(if is_of_bucket || was_found { IfUnnamed::Ignore } else { IfUnnamed::Remove })
        .plain("path", String::from_utf8_lossy(&source.path));
    let record = match nodes.as_slice() {
        [] => record.plain("shared", true),
        [one] => record.plain("node", one.as_str()),
        several => record.plain("node", several),
    };
    let record = record
        .optional("priority", source.priority, 0)
        .optional("copies", source.copies, None)
        .optional("target", targets, vec!["all"])
        .optional("exclude", source.excludes.iter().map(String::as_str).collect(), usual_excludes)
        .optional("exclude-caches", source.exclude_caches, false)
        .optional("exclude-larger-than", source.filters.larger_than.map_or("none".into(), size), "none".into())
        .optional("exclude-if-present", source.filters.if_present.clone(), Vec::new())
        .text("ignore-file-name", source.filters.ignore_file_name.as_ref())
        .optional("one-file-system", source.one_file_system, false)
        .optional("write-only", source.write_only, false)
        .optional("continuous", source.continuous, false)
        // Its initial value depends on who adds the source.
        .plain("auto-drill", source.is_database().then(|| source.has_auto_drill()))
        .optional("expect-every", time(source.expect_every_s.unwrap_or(0)), time(0u32))
        .text("command", reading.command.as_ref())
        .text("from", reading.from.as_ref())
        .text("password-file", reading.password_file.as_ref())
        .secret("credentials-file", login.as_ref().map(|json| json.as_slice()))
        .text("drill", reading.drill.as_ref())
        .text("before", reading.before.as_ref())
        .text("after", reading.after.as_ref())
        .optional("hook-limit", reading.limit_s, initial.limit_s)
        .optional("snapshot", reading.snapshot.name(), initial.snapshot.name())
        .text("snapshot-command", reading.snapshot_command.as_ref())
        .implied(ALLOWED, is_allowed(session, source)?)
        .implied(KEPT_WRITE_ONLY, source.is_on(here.node) && admission::is_kept_write_only(here, source)?);
    Ok(retention::with_source_keys(record, state.policy.retention_of(source.id)))
}

/// The sources of a path on these nodes, or on any if there are none. A source that has moved to a mirror is still
/// found at its old location.
pub fn at<'s>(session: &'s ConfigSession, path: &[u8], nodes: &[NodeId]) -> Vec<&'s Source> {
    let is_meant = |node: NodeId| nodes.is_empty() || nodes.contains(&node);
    let all = || session.state().sources.values();
    let is_here = |source: &&Source| {
        let is_read = source.nodes.is_empty() || source.nodes.iter().any(|node| is_meant(*node));
        source.path == path && (is_read || source.name().has_scheme())
    };
    let had_it = |source: &&Source| source.mirrors.folders.iter().any(|(node, f)| is_meant(*node) && f.path == path);
    let mut found = Vec::from_iter(all().filter(is_here));
    if found.is_empty() {
        found.extend(all().filter(had_it));
    }
    if found.is_empty() && is_meant(session.me()) {
        // The path may lead through a link.
        let own = Vec::from_iter(all().filter(|source| source.is_on(session.me())));
        found.extend(
            source_paths::find(&own, Path::new(OsStr::from_bytes(path)), &session.followed).unwrap_or_default(),
        );
    }
    found
}

fn paths_in_file(session: &ConfigSession) -> impl Iterator<Item = Vec<u8>> {
    session.file.of(&TABLE).filter_map(|entry| stored_path(session, entry.text("path")?).ok())
}

pub fn is_in_file(session: &ConfigSession, path: &[u8]) -> bool {
    paths_in_file(session).any(|named| named == path)
}

/// The nodes that are to read an entry's source; none if it is shared. `None` if one has not joined.
fn readers(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Vec<NodeId>>, Failure> {
    entry.refuse_empty("node")?;
    let is_dfs = SourceName::parse(&stored_path(session, entry.required("path")?)?).dfs_name().is_some();
    Ok(if entry.has("node") {
        entry.texts("node").iter().map(|name| device(session.state(), name)).collect()
    } else if is_dfs || keys::is_on(entry, "shared") {
        Some(Vec::new())
    } else {
        device_of(session, entry).map(|id| vec![id])
    })
}

fn known<'s>(session: &'s ConfigSession, entry: &ConfigEntry) -> Result<Option<&'s Source>, Failure> {
    let path = stored_path(session, entry.required("path")?)?;
    Ok(readers(session, entry)?.and_then(|nodes| at(session, &path, &nodes).pop()))
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    if let Some(why) = waits_for_join(session, entry)? {
        return Ok(Some(why));
    }
    let state = session.state();
    // Another node may have to add the target or the bucket first.
    for name in entry.texts("target") {
        let is_in_file = session.file.of(&targets::TABLE).any(|target| target.text("name") == Some(name.as_str()));
        if is_in_file && state.targets.values().all(|target| target.name != *name) {
            return Ok(Some(t!("{name} is not a target yet")));
        }
    }
    let path = stored_path(session, entry.required("path")?)?;
    if let Some(name) = SourceName::parse(&path).dfs_name()
        && !state.policy.names.contains_key(name)
        && session.file.of(&names::TABLE).any(|dfs| dfs.text("name") == Some(name))
    {
        return Ok(Some(t!("{} has no path yet", dfs_path(name))));
    }
    // A database's password file is only named here. It is read at each backup.
    let is_plain_path = |text: &str| text.is_empty() || text.starts_with('/');
    if entry.has("credentials-file") || !entry.text("password-file").is_none_or(is_plain_path) {
        return waits_for_own_device(session, entry);
    }
    Ok(None)
}

fn changes(
    session: &ConfigSession,
    entry: &ConfigEntry,
    before: Option<&ConfigRecord>,
) -> Result<(SourceSettings, retention::SourceRetentionKeys), Failure> {
    entry.refuse_empty("target")?;
    if entry.text("password-file").and_then(variable_in).is_some() {
        let failure = mistake("a database's password is read at each backup, so it cannot come from a variable");
        return Err(at_key("password-file", failure));
    }
    // The operations try a server or read the disk for each of these that they get, also for one that is no change.
    let mut entry = entry.clone();
    for key in ["from", "password-file", "command", "exclude"] {
        if before.and_then(|before| before.get(key)).is_some_and(|old| texts(&old.value) == entry.texts(key)) {
            entry.remove(key);
        }
    }
    let SourceEntry { settings: args, retention, .. } = session.parse(&entry)?;
    let mut settings = settings(session.zone, &args)?;
    if entry.has("write-only") {
        settings.write_only = Some(args.write_only);
    }
    if entry.has("exclude") {
        settings.patterns.replace.get_or_insert_default();
    }
    if entry.has("exclude-if-present") {
        settings.filters.if_present.get_or_insert_default();
    }
    if entry.resets.contains(&"copies") {
        settings.copies = Some(None);
    }
    Ok((settings, retention))
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let path = stored_path(session, entry.required("path")?)?;
    let nodes = readers(session, entry)?.ok_or_else(gone)?;
    let old = known(session, entry)?;
    let before = old.map(|old| record(session, old)).transpose()?;
    let was_allowed = old.map(|old| is_allowed(session, old)).transpose()? == Some(true);
    let (mut settings, keys) = changes(session, entry, before.as_ref())?;
    let write_only = settings.write_only;
    let change = match old {
        Some(old) => {
            if settings.reading.from.is_none() && settings.reading.credentials == remote::login(session.zone, old) {
                settings.reading.credentials = None;
            }
            // With mirrors, only a switch moves a source.
            let readers = old.mirrors.folders.is_empty().then_some(nodes);
            if !old.mirrors.moves.is_empty() {
                settings.reading.from = None;
            }
            let request = ChangeSource { id: old.id, readers, settings, seen: None };
            session.operate(|cx| sources::change(cx, request))?
        }
        None => {
            if session.is_offline() && nodes.contains(&session.me()) {
                warn_of_move(session, &path);
            }
            let request = AddSource {
                id: SourceId::random(),
                path: OsStr::from_bytes(&path).into(),
                readers: SourceReaders::These(nodes),
                settings,
                if_known: IfKnown::ChangeOwn,
                shared_path: SharedPath::Resolve,
                dry_run: false,
            };
            session.operate(|cx| sources::add(cx, request))?
        }
    };
    if session.is_real() {
        report_path(&change);
        report_patterns(&change, false);
    }
    retention::put_of_source(session, entry, change.source.id, keys)?;

    let source = session.state().sources.get(&change.source.id).cloned().ok_or_else(gone)?;
    let mut after = record(session, &source)?;
    if is_all_in_file(session, entry, &source, &after) {
        if session.is_real() && !is_allowed(session, &source)? {
            let request = AllowRequest { source: Some(source.id), folder: None, with_commands: true };
            session.operate(|cx| consent::allow(cx, request))?;
        }
        after.predict(ALLOWED, true);
    } else if was_allowed {
        // The operation allows the commands that it gets.
        after.predict(ALLOWED, true);
    } else if session.is_offline() && !is_allowed(session, &source)? {
        session.g.out().warn(t!(
            "{} is not allowed on this node, because the zone has a command or a location for it that is not in the \
             file",
            after.name
        ));
    }
    if let Some(write_only) = write_only {
        after.predict(KEPT_WRITE_ONLY, write_only && source.is_on(session.me()));
    }
    Ok(after)
}

/// A table with another path is another source. Whoever has only moved the folder probably wants its history.
fn warn_of_move(session: &ConfigSession, new_path: &[u8]) {
    if !new_path.starts_with(b"/") {
        return;
    }
    for old_path in session.missing_folders.get_or_init(|| missing_folders(session)) {
        let [from, to] = [old_path.as_slice(), new_path].map(show_path);
        session.g.out().warn(t!(
            "{to} is a new source, without the history of {from}. If that folder was moved, run this before you \
             apply the file: zoneward source move {} {}",
            typed(&from),
            typed(&to)
        ));
    }
}

/// The paths of this node's folder sources that are neither on the disk nor in the file.
fn missing_folders(session: &ConfigSession) -> Vec<Vec<u8>> {
    let in_file = BTreeSet::from_iter(paths_in_file(session));
    let own = session.state().sources.values().filter(|source| source.is_on(session.me()));
    let unlisted = own.map(|source| &source.path).filter(|path| path.starts_with(b"/") && !in_file.contains(*path));
    unlisted.filter(|path| !Path::new(OsStr::from_bytes(path)).exists()).cloned().collect()
}

/// Whether the file says all that this node would allow with a source.
fn is_all_in_file(session: &ConfigSession, entry: &ConfigEntry, source: &Source, record: &ConfigRecord) -> bool {
    let is_extra = |key: &&str| !entry.has(key) && record.get(key).is_some_and(|setting| setting.reset().is_some());
    let Ok(path) = stored_path(session, entry.text("path").unwrap_or_default()) else { return false };
    let is_its_folder = match session.state().folder_read_by(session.me(), source) {
        Some(folder) if source.name().has_scheme() => names::is_in_file(session, &folder),
        Some(_) if source.path == path => true,
        // A source that has moved to a mirror has a folder which that node has allowed itself.
        Some(_) if !source.mirrors.folders.is_empty() => false,
        None if !source.mirrors.moves.is_empty() => false,
        _ => true,
    };
    is_its_folder && !NEED_CONSENT.iter().any(is_extra)
}

fn remove(session: &mut ConfigSession, record: &ConfigRecord) -> Result<(), Failure> {
    let id: SourceId = record.id.parse().map_err(|_| gone())?;
    session.operate(|cx| sources::remove(cx, id, None))
}
