//! `[store]`, `[[store-disk]]` and `[[bucket]]`: `store init`, `store disk add` and `store bucket add`.
//!
//! The file removes none of them, because that could lose objects which are in no backup.

use std::path::PathBuf;

use clap::Args;
use zoneward_model::records::bucket_store::StoreDisk;
use zoneward_ops::bucket_store::{self, DiskChangePlan, DiskRequest, NewDisk};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::parse_size;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::home::real;

use super::{ConfigTable, device_of, gone, never_waits, waits_for_own_device};
use crate::commands::config::file::{ConfigEntry, at_key};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, size};
use crate::commands::daemon;
use crate::commands::storage::store::{seen, watched};

pub static STORE: ConfigTable = ConfigTable {
    name: "store",
    is_list: false,
    options: StoreEntry::augment_args,
    left_out: &[],
    all: |session| Ok(Vec::from_iter(store(session))),
    find: |session, _| Ok(store(session)),
    waits: never_waits,
    put: put_store,
    remove: None,
};

pub static DISK: ConfigTable = ConfigTable {
    name: "store-disk",
    is_list: true,
    options: DiskEntry::augment_args,
    left_out: &[],
    all: all_disks,
    find: |session, entry| Ok(known_disk(session, entry)?.map(|(node, disk)| disk_record(session, node, disk))),
    waits: waits_for_own_device,
    put: put_disk,
    remove: None,
};

pub static BUCKET: ConfigTable = ConfigTable {
    name: "bucket",
    is_list: true,
    options: BucketEntry::augment_args,
    left_out: &[],
    all: |session| Ok(buckets(session)),
    find: find_bucket,
    waits: never_waits,
    put: put_bucket,
    remove: None,
};

#[derive(Args)]
struct StoreEntry {
    /// Copies of each object, each on a different node [default: 3]
    #[arg(long, value_parser = crate::cli::between::<u8>(1, 3))]
    copies: Option<u8>,
}

#[derive(Args)]
struct DiskEntry {
    /// Empty folder. Use one per physical disk
    #[arg(long)]
    path: PathBuf,
    /// Node with that folder
    #[arg(long)]
    node: Option<String>,
    /// Space that the store may use, such as 2TiB
    #[arg(long, value_parser = parse_size)]
    size: u64,
    /// Space to keep free on the disk [default: 1 % of the size]
    #[arg(long, value_parser = parse_size)]
    reserve: Option<u64>,
}

#[derive(Args)]
struct BucketEntry {
    /// Name of the bucket. `store bucket key` writes its key
    #[arg(long)]
    name: String,
}

fn store(session: &ConfigSession) -> Option<ConfigRecord> {
    session.state().bucket_store().map(|store| ConfigRecord::new("", "").plain("copies", store.copies))
}

fn put_store(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let StoreEntry { copies } = session.parse(entry)?;
    match (session.state().bucket_store().map(|store| store.copies), copies) {
        (None, _) => session.operate(|cx| bucket_store::init(cx, copies.unwrap_or(3)))?,
        (Some(old), Some(new)) if old != new => {
            let failure =
                Failure::new(table::STORE_REFUSED, "a settings file cannot change the store's number of copies");
            return Err(at_key("copies", failure.help(t!("to see the steps: zoneward store set --copies {new}"))));
        }
        (Some(_), _) => {}
    }
    store(session).ok_or_else(gone)
}

fn disk_record(session: &ConfigSession, node: NodeId, disk: &StoreDisk) -> ConfigRecord {
    let label = session.state().label(node);
    let name = format!("{label}:{}", disk.path);
    ConfigRecord::new(&name, &name)
        .plain("path", disk.path.as_str())
        .plain("node", label)
        .plain("size", size(disk.size))
        .optional("reserve", (disk.reserve != disk.size / 100).then(|| size(disk.reserve)), None)
}

fn all_disks(session: &ConfigSession) -> Result<Vec<ConfigRecord>, Failure> {
    let mut all = Vec::new();
    for (node, engine) in session.state().bucket_store().into_iter().flat_map(|store| &store.engines) {
        all.extend(engine.disks.iter().filter(|disk| !disk.is_leaving).map(|disk| disk_record(session, *node, disk)));
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

fn known_disk<'s>(session: &'s ConfigSession, entry: &ConfigEntry) -> Result<Option<(NodeId, &'s StoreDisk)>, Failure> {
    let path = session.file.path(entry.required("path")?);
    let Some(node) = device_of(session, entry) else { return Ok(None) };
    let path = if node == session.me() { real(&path) } else { path };
    let disk = session.state().engine_on(node).and_then(|engine| engine.disk(&path.to_string_lossy()));
    Ok(disk.map(|disk| (node, disk)))
}

fn put_disk(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let DiskEntry { path, size, mut reserve, .. } = session.parse(entry)?;
    if entry.resets.contains(&"reserve") {
        reserve = Some(size / 100);
    }
    let is_same = |disk: &StoreDisk| disk.size == size && reserve.is_none_or(|reserve| reserve == disk.reserve);
    if !known_disk(session, entry)?.is_some_and(|(_, disk)| is_same(disk)) {
        let request = DiskRequest { new: Some(NewDisk { path, size: Some(size), reserve }), old: None, lose: false };
        let seen = seen(session.zone, daemon::status(session.g)?.as_ref());
        let plan = session.operate(|cx| DiskChangePlan::of(cx, &seen, &request))?;
        session.operate(|cx| plan.apply(cx))?;
    }
    (DISK.find)(session, entry)?.ok_or_else(gone)
}

fn buckets(session: &ConfigSession) -> Vec<ConfigRecord> {
    let names = session.state().bucket_store().into_iter().flat_map(|store| store.buckets.keys());
    names.map(|name| ConfigRecord::new(name, name).plain("name", name.as_str())).collect()
}

fn find_bucket(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<ConfigRecord>, Failure> {
    let name = entry.required("name")?;
    Ok(buckets(session).into_iter().find(|record| record.name == name))
}

fn put_bucket(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let BucketEntry { name } = session.parse(entry)?;
    if find_bucket(session, entry)?.is_none() {
        watched(session.g, session.zone, |cx, watch| bucket_store::add_bucket(cx, &name, None, watch))?;
    }
    find_bucket(session, entry)?.ok_or_else(gone)
}
