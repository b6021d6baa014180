//! `store`: shows the zone's own store, and the results of the operations on it.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use zoneward_model::health::safety_rating::Observations;
use zoneward_model::sources::names::dfs_path;
use zoneward_ops::bucket_store::{self, DiskChangePlan, DiskRequest, Forecast, NewDisk, StoreObserver, StoreView};
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::health::observations;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::i18n::local;
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::{bytes, count, plural, shown};
use zoneward_ops::{OpContext, OpOutcome};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;
use zoneward_zone::util::clock::now_ms;

use crate::cli::{BucketCommand, DiskCommand, DiskExit, GlobalArgs, StoreCommand};
use crate::columns::{left, listed, right, word};
use crate::commands::daemon;
use crate::commands::{ZoneUse, open, open_for, operate};
use crate::output::Out;

const ADD_DISKS: &str = "on each node that should hold a copy: zoneward store disk add DIR --size SIZE";

pub fn store(g: &GlobalArgs, out: Out, command: StoreCommand) -> Result<i32, Failure> {
    let zone = &mut if matches!(command, StoreCommand::Ls) { open_for(g, ZoneUse::Report)? } else { open(g)? };
    match command {
        StoreCommand::Ls => return list(g, out, zone),
        StoreCommand::Disk(command) => return disk(g, out, zone, command),
        StoreCommand::Bucket(command) => bucket(g, out, zone, command)?,
        StoreCommand::Init { copies } => {
            operate(g, zone, |cx| bucket_store::init(cx, copies))?;
            out.say("created the zone's store. Its objects are encrypted only in backups, not on the store's disks");
            out.say(ADD_DISKS);
        }
        StoreCommand::Check { read_data } => {
            daemon::required(g, "the store is available only while the daemon is running")?;
            watched(g, zone, |cx, watch| bucket_store::check(cx, read_data, watch))?;
            return list(g, out, zone);
        }
        StoreCommand::Set { copies, apply, lose_copies } => {
            watched(g, zone, |cx, watch| bucket_store::set_copies(cx, copies, apply, lose_copies, watch))?;
            report_new_store(out, zone, apply);
        }
    }
    if out.json { list(g, out, zone) } else { Ok(exit::OK) }
}

pub(crate) fn watched<T>(
    g: &GlobalArgs,
    zone: &mut Zone,
    operation: impl FnOnce(&OpContext, &StoreObserver) -> Result<OpOutcome<T>, Failure>,
) -> Result<T, Failure> {
    let watch = StoreObserver { stop: zoneward_ops::process::interrupt::stop(), say: &|line| g.out().say(line) };
    operate(g, zone, |cx| operation(cx, &watch))
}

fn report_new_store(out: Out, zone: &Zone, is_applied: bool) {
    out.say(match is_applied {
        true => "the old store was abandoned. Its folders remain: delete them once everything is restored. Next steps:",
        false => {
            "changing the number of copies creates a new store with the same buckets and keys. Stop all \
             programs that use the store. After --apply:"
        }
    });
    out.say(t!("  {ADD_DISKS:t}"));
    out.say("  to wait until it is running: zoneward store check");
    for name in zone.state().bucket_store().into_iter().flat_map(|store| store.buckets.keys()) {
        out.say(t!("  to restore a bucket: zoneward restore latest {} --in-place", dfs_path(name)));
    }
}

fn bucket(g: &GlobalArgs, out: Out, zone: &mut Zone, command: BucketCommand) -> Result<(), Failure> {
    let report_key = |file: &Path| out.say(t!("its key is in {}. The region is us-east-1", shown(file)));
    match command {
        BucketCommand::Add { name, credentials_file } => {
            watched(g, zone, |cx, watch| bucket_store::add_bucket(cx, &name, Some(&credentials_file), watch))?;
            out.say(t!("created bucket {name} in the store. It is backed up as {}", dfs_path(&name)));
            report_key(&credentials_file);
            let own = zone.state().engine_on(zone.node()).and_then(|engine| engine.contact.as_ref());
            if let Some(contact) = own {
                out.say(t!("this node serves it at http://{}", contact.api));
            }
        }
        BucketCommand::Key { name, credentials_file, renew } => {
            watched(g, zone, |cx, watch| bucket_store::write_key(cx, &name, &credentials_file, renew, watch))?;
            report_key(&credentials_file);
        }
        BucketCommand::Remove { name, apply } => {
            let objects = count(watched(g, zone, |cx, watch| bucket_store::remove_bucket(cx, &name, apply, watch))?);
            out.say(match apply {
                true => t!("deleted bucket {name}. Objects that remain in its backups: {objects}"),
                false => t!("--apply deletes bucket {name}. Objects that remain in its backups: {objects}"),
            });
        }
    }
    Ok(())
}

pub(crate) fn seen(zone: &Zone, served: Option<&NodeStatus>) -> Observations {
    observations::seen(zone, served, &Locations::load(zone.home.dir()), now_ms())
}

fn disk(g: &GlobalArgs, out: Out, zone: &mut Zone, command: DiskCommand) -> Result<i32, Failure> {
    let (new, old, DiskExit { apply, no_wait, lose_copies }) = match command {
        DiskCommand::Add { path, size, reserve } => {
            let at_once = DiskExit { apply: true, no_wait: true, lose_copies: false };
            (Some(NewDisk { path, size: Some(size), reserve }), None, at_once)
        }
        DiskCommand::Replace { old, new, size, exit } => {
            (Some(NewDisk { path: new, size, reserve: None }), Some(old), exit)
        }
        DiskCommand::Remove { path, exit } => (None, Some(path), exit),
    };
    let request = DiskRequest { new, old, lose: lose_copies };
    let served = daemon::status(g)?;
    let seen = seen(zone, served.as_ref());
    let plan = operate(g, zone, |cx| DiskChangePlan::of(cx, &seen, &request))?;
    report_forecast(out, &plan.forecast);
    if apply {
        operate(g, zone, |cx| plan.apply(cx))?;
    }
    if !apply {
        out.say("nothing was changed; add --apply");
    } else if served.is_none() {
        out.say("the store works only while the daemon is running: zoneward up");
    } else if no_wait || plan.forecast.lacks_devices > 0 {
        out.say("the daemons continue in the background; zoneward store ls shows their progress");
    } else {
        watched(g, zone, |cx, watch| bucket_store::settle(cx, watch).map(OpOutcome::new))?;
        out.say("all copies are verified, and the store no longer needs the old disk");
    }
    out.json(&with_schema("zoneward.store-change/1", json!(plan.forecast), json!({"applied": apply})));
    Ok(exit::OK)
}

fn report_forecast(out: Out, Forecast { before, after, move_bytes, lacks_devices }: &Forecast) {
    let [now, then] = [before, after].map(|o| format!("R{} A{}", o.reliability, o.availability));
    out.say(t!("the store's safety and availability ratings: {now} now, {then} afterwards"));
    out.say(t!("usable space: {} now, {} afterwards", bytes(before.usable_bytes), bytes(after.usable_bytes)));
    if let Some(device) = &after.limited_by {
        out.say(t!("node with the least space: {device}"));
    }
    if *move_bytes > 0 {
        out.say(t!("data to move: about {}", bytes(*move_bytes)));
    }
    if *lacks_devices > 0 {
        out.say(t!("additional nodes that need a disk: {lacks_devices}"));
    }
}

/// Prepares the store for a node that leaves the zone.
pub(crate) fn free_device(g: &GlobalArgs, zone: &mut Zone, node: NodeId, lose: bool) -> Result<(), Failure> {
    if zone.state().engine_on(node).is_none() {
        return Ok(());
    }
    let seen = seen(zone, daemon::status(g)?.as_ref());
    let tell = |forecast: &Forecast| report_forecast(g.out(), forecast);
    watched(g, zone, |cx, watch| bucket_store::free_device(cx, &seen, (node, lose), tell, watch))
}

fn with_schema(schema: &str, mut value: Value, mut more: Value) -> Value {
    if let (Some(all), Some(more)) = (value.as_object_mut(), more.as_object_mut()) {
        all.append(more);
        all.insert("schema".into(), schema.into());
    }
    value
}

pub(crate) fn view(zone: &Zone, served: Option<&NodeStatus>, seen: &Observations) -> Option<StoreView> {
    StoreView::of(zone.state(), served.map_or(&BTreeMap::new(), |status| &status.reports), seen, now_ms())
}

fn list(g: &GlobalArgs, out: Out, zone: &mut Zone) -> Result<i32, Failure> {
    let served = daemon::status(g)?;
    zone.refresh();
    let view = view(zone, served.as_ref(), &seen(zone, served.as_ref())).ok_or_else(bucket_store::no_store)?;
    out.json(&with_schema("zoneward.store/1", json!(view), json!({})));
    for line in view.lines(&zone.state().label(zone.node())) {
        out.answer(local(line));
    }
    for disk in &view.disks {
        let state = left(&word(disk.state.name()), 10);
        let size = right(&bytes(disk.size_bytes), 10);
        let api = disk.api.as_deref().unwrap_or_default();
        out.answer(format!("{state}{} {size}  {}  {api}", left(&disk.device, 12), one_line(&disk.path)));
    }
    for bucket in &view.buckets {
        let content = bucket.objects.zip(bucket.bytes);
        let content = content.map_or("-".into(), |(n, len)| t!("{}, {}", plural(n, "object", "objects"), bytes(len)));
        out.answer(format!("{} {}", left(&dfs_path(&bucket.name), 22), listed(&content)));
    }
    Ok(exit::OK)
}
