//! The executor in a zone without a daemon, on real files.

mod nights;

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use zoneward_base::message::Text;
use zoneward_consensus::store::Store;
use zoneward_model::limits::CLAIM_MAX;
use zoneward_model::records::{CheckpointKind, CheckpointState, MemberState, Source};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::keys::owner::RsaSize;
use zoneward_targets::Url;
use zoneward_zone::init::{NewZone, TargetAccess, create_target, init, record_target};

use super::checkpoint::{BackupReport, BackupRequest, backup};
use super::*;
use crate::health::check::{CheckDepth, CheckProgress, check};

mod cache;

/// A zone with two targets, and so many sources of one file each.
fn zone(dir: &Path, sources: usize) -> Zone {
    let place = |name| TargetAccess { url: Url::from_path(&dir.join(name)).unwrap(), credentials: None };
    let new = NewZone {
        name: "home".into(),
        node_name: "node".into(),
        targets: vec![place("one"), place("two")],
        sector_min_log2: 20,
        zstd_level: 3,
        rsa: RsaSize::Rsa3072,
        passphrase_on_targets: false,
    };
    let mut zone =
        init(&dir.join("zone"), &new, "correct horse battery staple", |_, _| Ok::<_, ZoneError>(())).unwrap();
    for path in (0..sources).map(|i| folder(dir, i)) {
        fs::create_dir(&path).unwrap();
        fs::write(path.join("file"), path.as_os_str().as_bytes()).unwrap();
        let source = Source {
            copies: Some(2),
            ..Source::new(SourceId::random(), path.as_os_str().as_bytes().to_vec(), vec![zone.node()])
        };
        zone.propose(Command::PutSource { source }).unwrap();
    }
    zone
}

fn folder(dir: &Path, i: usize) -> PathBuf {
    dir.join(format!("source-{i}"))
}

fn back_up(
    zone: &mut Zone,
    progress: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<BackupReport, ZoneError> {
    let request = BackupRequest {
        sources: zone.state().sources.keys().copied().collect(),
        kind: CheckpointKind::Incremental,
        dry_run: false,
        allow_empty: false,
        allow_older_home: false,
        threads: 2,
    };
    backup(zone, &request, progress, tell)
}

/// Backs up, and checks that the checkpoint is published and that no lease stays.
fn published(zone: &mut Zone, tell: &mut dyn FnMut(PackEvent<'_>)) -> BackupReport {
    let report = back_up(zone, &Arc::default(), tell).unwrap();
    assert_eq!(report.settled.failed, Vec::<Text>::new());
    assert_eq!(zone.state().checkpoints[&report.checkpoint.unwrap()].state, CheckpointState::Published);
    assert!(zone.state().leases.is_empty());
    report
}

/// Opens a checkpoint and claims its packing, as a process does before it is killed.
fn killed_while_packing(zone: &mut Zone) -> Vec<Work> {
    let (checkpoint, checkpoint_kind) = (CheckpointId::random(), CheckpointKind::Incremental);
    let sources: Vec<_> = zone.state().sources.keys().copied().collect();
    let work: Vec<_> = sources.iter().map(|s| Work::Pack { checkpoint, source: *s }).collect();
    zone.propose(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false }).unwrap();
    zone.propose(Command::Claim { incarnation: incarnation(zone), work: work.clone() }).unwrap();
    work
}

fn incarnation(zone: &Zone) -> u64 {
    zone.state().nodes[&zone.node()].incarnation
}

#[test]
fn a_backup_without_a_daemon_packs_under_a_lease_and_ends_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let (file, mut held) = (zone.home.state(), Vec::new());
    let report = published(&mut zone, &mut |event| {
        if let PackEvent::Packing { .. } = event {
            held.extend(Store::read_only(&file).unwrap().leases.into_values().flat_map(|l| l.work));
        }
    });
    assert_eq!(held, [Work::Pack { checkpoint: report.checkpoint.unwrap(), source: report.sources[0].source }]);
    assert_eq!((report.settled.copies_made, report.settled.heads_published), (2, 2));
}

#[test]
fn a_publisher_that_was_overtaken_leaves_the_newer_head() {
    use crate::heads::{freshness, system};
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    published(&mut zone, &mut |_| {});
    let old = zone.state().head.clone().unwrap();
    let pointer = system::signed(&mut zone, &old).unwrap();
    fs::write(folder(dir.path(), 0).join("new"), "new").unwrap();
    published(&mut zone, &mut |_| {});
    let (id, target) = zone.targets().iter().map(|(id, target)| (*id, target.clone())).next().unwrap();
    let alias = zone.keys().alias(id);
    let newest = freshness::read_head(&*target, alias).unwrap();
    assert!(!system::put_head(&mut zone, id, (&old, pointer), &Default::default()).unwrap().is_written);
    assert_eq!(freshness::read_head(&*target, alias).unwrap(), newest);
}

#[test]
fn held_work_is_not_done_twice_and_the_next_backup_takes_it_over() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let (work, incarnation) = (killed_while_packing(&mut zone), incarnation(&zone));
    assert_eq!(under_lease(&mut zone, incarnation, &work, |_, _| Ok("done")).unwrap(), None);
    assert!(published(&mut zone, &mut |_| {}).resumed);
}

#[test]
fn an_interrupted_backup_ends_its_lease() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let progress = Arc::<PackProgress>::default();
    let stop = &mut |event: PackEvent<'_>| {
        progress.stop.fetch_or(matches!(event, PackEvent::Packing { .. }), Ordering::SeqCst);
    };
    assert!(matches!(back_up(&mut zone, &progress, stop), Err(ZoneError::Interrupted)));
    assert!(zone.state().leases.is_empty());
    assert_eq!(published(&mut zone, &mut |_| {}).sources[0].stats().files, 1);
}

#[test]
fn a_source_that_is_gone_after_a_cut_does_not_stop_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 2);
    let before = published(&mut zone, &mut |_| {}).checkpoint.unwrap();
    killed_while_packing(&mut zone);
    fs::remove_dir_all(folder(dir.path(), 0)).unwrap();
    let report = published(&mut zone, &mut |_| {});
    assert_eq!((report.resumed, report.sources.len(), report.refused.len()), (true, 1, 1));
    let kept =
        |id| &zone.state().checkpoints[&id].tasks.iter().find(|t| t.source != report.sources[0].source).unwrap().layers;
    assert_eq!(kept(report.checkpoint.unwrap()), kept(before));
}

#[test]
#[ignore = "slow"]
fn more_sources_than_a_lease_holds_are_backed_up_together() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), CLAIM_MAX + 1);
    assert_eq!(published(&mut zone, &mut |_| {}).sources.len(), CLAIM_MAX + 1);
}

#[test]
fn a_node_that_drains_still_does_a_typed_backup() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    zone.propose(Command::SetNode { node: zone.node(), name: None, standing: Some(MemberState::Draining) }).unwrap();
    assert_eq!(published(&mut zone, &mut |_| {}).sources.len(), 1);
}

#[test]
fn a_command_changes_the_own_store_without_copying_its_state() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 0);
    let before = std::ptr::from_ref(zone.state());
    zone.propose(Command::SetNode { node: zone.node(), name: Some("nas".into()), standing: None }).unwrap();
    assert_eq!((zone.state().nodes[&zone.node()].name.as_str(), std::ptr::from_ref(zone.state())), ("nas", before));
}

#[test]
fn cached_catalog_parts_of_a_failed_backup_do_not_stay() {
    use zoneward_sectors::ids::LayerId;
    use zoneward_sectors::pack::{PlacedPart, SectorSupply};

    use crate::packing::sector_provider::{SectorGroup, SectorProvider};

    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    let checkpoint = published(&mut zone, &mut |_| {}).checkpoint.unwrap();
    let (source, layer, catalogs) = (SourceId::random(), LayerId::random(), zone.home.catalogs());
    let count = || fs::read_dir(&catalogs).unwrap().count();
    let sealed = count();
    let part = PlacedPart { source, layer, part: 0, offset: 0, length: 1, entries: 1, refs: Default::default() };
    let mut provider = SectorProvider::new(&mut zone, checkpoint, SectorGroup::single(), 0).unwrap();
    provider.cache_part(&part, b"x").unwrap();
    assert_eq!(count(), sealed + 1);
    provider.abandon();
    assert_eq!(count(), sealed);
    // A process that is killed abandons nothing.
    provider.cache_part(&part, b"x").unwrap();
    published(&mut zone, &mut |_| {});
    assert!(!zone.home.catalog_part(layer, 0).exists());
}

#[test]
fn a_check_names_a_target_without_the_owners_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 0);
    // An adding that was interrupted before the key.
    let place = TargetAccess { url: Url::from_path(&dir.path().join("three")).unwrap(), credentials: None };
    let target = create_target(&place, false).unwrap();
    let keys = zone.keys().clone();
    record_target(&mut zone, &keys, "three", &place, None, target.clone()).unwrap();
    let findings = check(&zone, CheckDepth::Metadata, 1, &CheckProgress::default()).unwrap().findings;
    assert!(
        findings
            .iter()
            .any(|f| f.target == Some(target.id()) && f.what.english().contains("lacks the encrypted owner key")),
        "{findings:?}"
    );
}

#[test]
fn freed_copies_leave_together_and_stored_ones_never() {
    let dir = tempfile::tempdir().unwrap();
    let mut zone = zone(dir.path(), 1);
    published(&mut zone, &mut |_| {});
    let mut state = zone.state().clone();
    let target = *state.targets.keys().next().unwrap();
    let copies = Vec::from_iter(state.copies.values().filter(|c| c.target == target).map(|c| c.id));
    assert!(zone.propose(Command::RemovedCopies { copies: copies.clone() }).unwrap_err().is_refusal());

    for copy in state.copies.select_mut(|c| c.target == target) {
        copy.state = zoneward_model::records::CopyState::Abandoned;
        copy.lease = None;
    }
    let store = Store::seed(&dir.path().join("seeded"), state, zone.node()).unwrap();
    let mut zone = Zone::unfinished(zone.home.clone(), store, zone.targets().clone()).unwrap();
    let before = zone.state().revision;
    removal::remove(&mut zone, target, &copies, &false.into()).unwrap();
    assert_eq!(zone.state().revision - before, 1);
    assert!(zone.state().copies.values().all(|c| c.target != target));
    assert_eq!(zone.target(target).unwrap().list(zone.keys().alias(target)).unwrap().sectors, []);
}
