//! `[[dfs]]`: `dfs map` and `dfs unmap`. Here `node` is the node on which the path applies, as in those commands.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::Args;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::paths::dfs::{map, plain, unmap};
use zoneward_ops::sources::bucket;
use zoneward_ops::targets::place::parse_url;
use zoneward_sectors::ids::NodeId;
use zoneward_sources::kinds::bucket::seal_id;
use zoneward_targets::Url;
use zoneward_zone::open_credentials;

use super::{ConfigTable, device, gone, stored_path, waits_for_join, waits_for_own_device};
use crate::commands::config::file::{ConfigEntry, at_key, lacks, lower_kind};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::ConfigRecord;
use crate::commands::storage::target_place::read_credentials;

pub static TABLE: ConfigTable = ConfigTable {
    name: "dfs",
    is_list: true,
    options: NameEntry::augment_args,
    left_out: &[],
    all: |session| Ok(places(session).into_iter().map(|place| place.record).collect()),
    find,
    waits,
    put,
    remove: Some(remove),
};

#[derive(Args)]
struct NameEntry {
    /// Name, with or without dfs://
    #[arg(long)]
    name: String,
    /// Path of the share, or URL of a bucket: s3://HOST/BUCKET/FOLDER
    #[arg(long)]
    path: PathBuf,
    /// JSON file with the keys of the bucket
    #[arg(long, conflicts_with = "node")]
    credentials_file: Option<PathBuf>,
    /// Node on which the name has this path [default: all that have no path of their own]
    #[arg(long)]
    node: Option<String>,
}

/// One path of a name.
struct DfsMapping {
    name: String,
    node: Option<NodeId>,
    record: ConfigRecord,
}

/// The buckets of the zone's own store have tables of their own.
fn places(session: &ConfigSession) -> Vec<DfsMapping> {
    let state = session.state();
    let mut all = Vec::new();
    for (name, mapped) in &state.policy.names {
        let bucket = mapped.bucket.as_ref().filter(|bucket| bucket.in_store().is_none());
        let login = bucket.and_then(|b| open_credentials(session.zone.keys(), seal_id(&b.url), &b.credentials).ok());
        let login = login.map(|login| login.to_json());
        let everywhere = mapped.everywhere.as_ref().or(bucket.map(|bucket| &bucket.url));
        let mut own = Vec::from_iter(mapped.nodes.iter().map(|(node, path)| (Some(*node), path)));
        own.sort_by_key(|(node, _)| node.map(|node| state.label(node)));
        for (node, path) in everywhere.map(|path| (None, path)).into_iter().chain(own) {
            let label = node.map(|node| state.label(node));
            let shown = label.as_ref().map_or_else(|| name.clone(), |label| format!("{label}:{name}"));
            let record = ConfigRecord::new(&shown, &shown)
                .plain("name", name.as_str())
                .plain("path", path.as_str())
                .plain("node", label)
                .secret("credentials-file", login.as_ref().map(|json| json.as_slice()));
            all.push(DfsMapping { name: name.clone(), node, record });
        }
    }
    all
}

fn find(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<ConfigRecord>, Failure> {
    let name = plain(&lower_kind(entry.required("name")?))?;
    let node = match entry.text("node").map(|name| device(session.state(), name)) {
        Some(None) => return Ok(None),
        node => node.flatten(),
    };
    Ok(places(session).into_iter().find(|place| place.name == name && place.node == node).map(|place| place.record))
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    if entry.has("credentials-file") { waits_for_own_device(session, entry) } else { waits_for_join(session, entry) }
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let NameEntry { name, path, credentials_file, node } = session.parse(entry)?;
    let name = plain(&lower_kind(&name))?;
    if path.is_absolute() && credentials_file.is_none() {
        let node = node.and_then(|name| device(session.state(), &name));
        session.operate(|cx| map(cx, &name, node, &path))?;
        return find(session, entry)?.ok_or_else(gone);
    }
    let Url::S3(url) = parse_url(&path.to_string_lossy())? else {
        let what = "a bucket needs both an s3:// URL and --credentials-file";
        return Err(at_key("path", Failure::new(table::BAD_COMMAND_LINE, what)));
    };
    let known = session.state().policy.names.get(&name).and_then(|mapped| mapped.bucket.as_ref());
    match credentials_file {
        Some(file) => {
            let credentials = read_credentials(&file)?;
            session.operate(|cx| bucket::map(cx, &name, &url, &credentials))?;
        }
        None if known.is_some_and(|known| known.url == url.to_string()) => {}
        None => return Err(lacks("credentials-file")),
    }
    find(session, entry)?.ok_or_else(gone)
}

fn remove(session: &mut ConfigSession, record: &ConfigRecord) -> Result<(), Failure> {
    let place = places(session).into_iter().find(|place| place.record.id == record.id).ok_or_else(gone)?;
    session.operate(|cx| unmap(cx, &place.name, place.node))
}

/// Whether a folder is in a path that the file gives to a name. Otherwise another node may have chosen it.
pub fn is_in_file(session: &ConfigSession, folder: &Path) -> bool {
    let mut paths = session.file.of(&TABLE).filter_map(|entry| stored_path(session, entry.text("path")?).ok());
    paths.any(|path| folder.starts_with(std::ffi::OsStr::from_bytes(&path)))
}
