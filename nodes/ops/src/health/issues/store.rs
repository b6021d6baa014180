//! The problems of the zone's own store.

use std::collections::BTreeMap;

use zoneward_actors::node::NodeReport;
use zoneward_actors::services::garage::engine::program::{GarageUnavailable, TESTED};
use zoneward_actors::services::garage::{EngineReport, GarageFault, StoreCensus};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::limits::COPIES_MAX;
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::{BucketStore, StoreEngine};
use zoneward_sectors::ids::NodeId;

use super::{HealthIssue, HealthIssueKind, Severity, Subject, device_name};

/// The one that best explains the store's availability comes first. Without reports, node problems are omitted.
pub fn of_store(
    state: &State,
    reports: &BTreeMap<NodeId, NodeReport>,
    count: &StoreCensus<'_>,
    now_ms: u64,
) -> Vec<HealthIssue> {
    let Some(store) = state.bucket_store() else { return Vec::new() };
    let mut all = Vec::new();
    let of_zone = |kind| HealthIssue::new(kind, Subject::Zone);
    if !count.lost.is_empty() {
        let objects = count.lost.iter().map(|name| format!("dfs://{name}")).collect();
        let reader = count.running.keys().next().map(|node| device_name(state, *node));
        all.push(of_zone(HealthIssueKind::StoreObjectsLost { objects }).on(reader));
    }
    for (name, usage) in &count.buckets {
        let emptied =
            |objects| of_zone(HealthIssueKind::BucketEmptied { bucket: (*name).to_owned(), objects }).part(name);
        let reader = count.running.keys().next().map(|node| device_name(state, *node));
        all.extend(state.objects_to_restore(name).filter(|had| usage.objects < *had).map(|n| emptied(n).on(reader)));
    }
    if store.lacks() > 0 {
        all.push(of_zone(HealthIssueKind::StoreLacksDisks { devices: store.lacks() as u64 }));
    }
    let about = |node: NodeId, kind| HealthIssue::new(kind, Subject::Device(device_name(state, node)));
    if count.is_used_up {
        all.push(of_zone(HealthIssueKind::StoreFull { path: None }));
    }
    let full = |(node, path): &(NodeId, &str)| {
        about(*node, HealthIssueKind::StoreFull { path: Some((*path).to_owned()) }).part(path)
    };
    all.extend(count.full_disks.iter().map(full));
    if !reports.is_empty() {
        for (node, engine) in &store.engines {
            let last_ms = reports.get(node).map(|report| report.at_ms);
            match count.heard.get(node) {
                Some(report) => all.extend(of_engine(device_name(state, *node), store, engine, report, count)),
                // Its daemon has only just started.
                None if last_ms.is_some_and(|ms| now_ms.saturating_sub(ms) < SILENT_MS) => {}
                None => all.push(about(*node, HealthIssueKind::StoreDeviceSilent {}).on(None).since(last_ms)),
            }
        }
    }
    // Blocks that are being fetched explain less than any fault.
    all.sort_by_key(|issue| issue.severity == Severity::Info);
    if all.is_empty() && !reports.is_empty() && !count.is_whole {
        all.push(of_zone(HealthIssueKind::StoreUnchecked {}));
    }
    if store.copies < COPIES_MAX {
        all.push(of_zone(HealthIssueKind::StoreFewCopies { copies: store.copies.into() }));
    }
    if store.buckets.is_empty() {
        all.push(of_zone(HealthIssueKind::StoreEmpty {}));
    }
    all.extend(unsaved_buckets(state));
    all
}

pub(crate) fn unsaved_buckets(state: &State) -> impl Iterator<Item = HealthIssue> {
    let names = state.bucket_store().into_iter().flat_map(|store| store.buckets.keys());
    let unsaved = names.filter(|name| state.source_of_bucket(name).is_none());
    unsaved
        .map(|name| HealthIssue::new(HealthIssueKind::BucketUnsaved { bucket: name.clone() }, Subject::Zone).part(name))
}

pub(crate) fn garage_issue(device: String, GarageUnavailable { found }: GarageUnavailable) -> HealthIssue {
    HealthIssue::new(HealthIssueKind::GarageUnfit { found, tested: TESTED.into() }, Subject::Device(device))
}

fn of_engine(
    device: String,
    store: &BucketStore,
    engine: &StoreEngine,
    report: &EngineReport,
    count: &StoreCensus<'_>,
) -> Vec<HealthIssue> {
    let about = |kind| HealthIssue::new(kind, Subject::Device(device.clone()));
    let fails = |why: &Text| about(HealthIssueKind::StoreEngineFails { why: why.clone() });
    let Some(fault) = &report.fault else {
        let is_apart = |id| count.cluster.is_some_and(|all| !all.up.contains(id));
        let is_alone = report.cluster.as_ref().is_some_and(|own| own.up.len() == 1) && count.running.len() > 1;
        let unreached = engine.contact.as_ref().filter(|c| report.cluster.is_some() && (is_alone || is_apart(&c.id)));
        let incomplete = about(HealthIssueKind::StoreCopyIncomplete { blocks: report.missing_blocks });
        let is_stuck = !report.unfetched.is_empty();
        let found = [
            unreached.map(|contact| about(HealthIssueKind::StoreEngineApart { port: contact.listen.port() })),
            report.round_failure.as_ref().or(report.upkeep_failure.as_ref()).map(fails),
            (report.missing_blocks > 0).then(|| incomplete.rated_if(is_stuck, Severity::Warning)),
        ];
        return found.into_iter().flatten().collect();
    };
    match fault {
        GarageFault::Program(unfit) => vec![garage_issue(device.clone(), unfit.clone())],
        GarageFault::Other(why) => vec![fails(why)],
        GarageFault::DisksMissing(paths) => {
            // The node needs its share of what is stored, and its other disks hold a part of that.
            let share = (u128::from(count.used_bytes()) * u128::from(engine.size().min(store.usable())))
                .checked_div(store.usable().into());
            let missing = engine.disks.iter().filter(|disk| paths.contains(&disk.path));
            let issue = |disk: &zoneward_model::records::bucket_store::StoreDisk| {
                let rest = engine.size().saturating_sub(disk.size);
                let is_all_counted = count.buckets.len() == store.buckets.len();
                let least_bytes = match share {
                    Some(share) if is_all_counted => (share as u64).saturating_sub(rest),
                    _ => disk.size,
                };
                about(HealthIssueKind::StoreDiskMissing { path: disk.path.clone(), least_bytes }).part(&disk.path)
            };
            missing.map(issue).collect()
        }
    }
}
