//! A user's files share sectors with other people's, under the zone's keys. So an export cannot copy sectors. It reads
//! the user's sources from a checkpoint, and packs them into a new zone that the user owns. No plaintext is spooled:
//! content goes from opened frames into sealed segments.
//!
//! Nothing of the exporting zone may leak. Credentials, commands, state directories, recovery kits and the names of
//! other users are omitted. Node names are exported only if two sources clash.
//!
//! The new zone's state directory is in `exports/` until the export is published. After an interruption, sealed sectors
//! stay, and packing continues after the last path in a sealed catalog.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_backup::packing::sector_provider::{SectorGroup, SectorProvider};
use zoneward_backup::work::foreground;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::policy::Schedule;
use zoneward_model::records::users::User;
use zoneward_model::records::{Checkpoint, CheckpointKind, CheckpointState, Source, State, TaskState, TaskStats};
use zoneward_model::sources::consistency::{ReadOptions, SnapshotKind};
use zoneward_model::sources::names;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SourceId, ZoneId};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecret, ZoneSecrets};
use zoneward_sectors::pack::{ContentMove, PackError, PackProgress, PackSettings, PackTask, Packer};
use zoneward_sectors::scan::state_dirs;
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::{Entry, path_cmp};
use zoneward_sources::live_path;
use zoneward_transport::identity::NodeIdentity;
use zoneward_zone::catalogs::above_of;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, LoadError, StateDir, files, io_at, kits};
use zoneward_zone::init::{TargetAccess, clear_unfinished, create_target, put_owner_key};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::{Zone, create_store};

use super::{UserError, key, of_url, remove_all};
use crate::planning::point_in_time::RestoreTime;
use crate::recover::EXPORT_NAME;
use crate::safeguards::private_parents::Audience;
use crate::tree::region_of;
use crate::{HeldSource, sources_of};

#[derive(Debug)]
pub struct ExportRequest<'a> {
    pub user: &'a User,
    pub checkpoint: CheckpointId,
    /// The time that the checkpoint stands for, if the zone is the view of one.
    pub when: Option<RestoreTime>,
    pub place: &'a TargetAccess,
    /// Tags for the export's checkpoint, in addition to those of the original.
    pub tags: BTreeSet<String>,
    pub threads: usize,
}

#[derive(Debug)]
pub struct ExportReport {
    pub zone: ZoneId,
    pub resumed: bool,
    pub sources: Vec<(Source, TaskStats)>,
    /// The names of the sources whose commands were not exported.
    pub without_commands: Vec<Vec<u8>>,
    pub sectors: u64,
    pub stored_bytes: u64,
}

/// Identifies an export, so that an interrupted one is not resumed as another.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportNote {
    format: u32,
    checkpoint: CheckpointId,
    sources: Vec<SourceId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    when: Option<RestoreTime>,
}

/// A user's sources in a checkpoint.
pub fn held(zone: &Zone, user: &User, checkpoint: CheckpointId) -> Vec<HeldSource> {
    sources_of(zone, checkpoint).into_iter().filter(|held| user.sources.contains(&held.source)).collect()
}

pub fn newest<'z>(zone: &'z Zone, user: &User) -> Option<&'z Checkpoint> {
    let mut newest_first = zone.state().complete().into_iter().rev();
    newest_first.find(|it| it.tasks.iter().any(|task| user.sources.contains(&task.source) && !task.layers.is_empty()))
}

fn stats_of(zone: &Zone, wish: &ExportRequest<'_>, source: SourceId) -> TaskStats {
    let task = zone.state().checkpoints.get(&wish.checkpoint).and_then(|checkpoint| checkpoint.task(source));
    task.map(|task| task.stats.clone()).unwrap_or_default()
}

/// Writes an export, or continues an interrupted one.
pub fn export(zone: &Zone, wish: &ExportRequest<'_>, progress: &Arc<PackProgress>) -> Result<ExportReport, UserError> {
    let user = wish.user;
    if user.locked {
        return Err(UserError::Locked(user.name.clone()));
    }
    let key = user.key.as_ref().ok_or_else(|| UserError::NoKey(user.name.clone()))?;
    let seq = zone.state().checkpoints.get(&wish.checkpoint).map_or(0, |c| c.seq);
    let held = held(zone, user, wish.checkpoint);
    if held.is_empty() {
        return Err(UserError::Nothing { name: user.name.clone(), seq });
    }
    let dir = files::EXPORTS.path(zone.home.dir()).join(format!("{}-{}", user.id, of_url(&wish.place.url)));
    let mut sources: Vec<SourceId> = held.iter().map(|h| h.source).collect();
    sources.sort();
    let note = ExportNote { format: 1, checkpoint: wish.checkpoint, sources, when: wish.when };
    let resumed =
        fsx::size(&files::STATE.path(&dir)).map_err(io_at("look at", &dir)).map_err(ZoneError::from)?.is_some();
    let mut work = if resumed {
        reopen(wish, &dir, &note)?
    } else {
        create_zone(zone, wish, &key::open(zone.keys(), user.id, key)?, &held, &dir, &note)?
    };
    if work.state().targets.values().any(|target| target.owner_key_hash.is_none()) {
        // This waits until the new zone exists, so that an interrupted creation leaves no key file on the target.
        let path = work.home.owner_key();
        let bytes = files::OWNER_KEY.read(work.home.dir()).map_err(io_at("read", &path)).map_err(ZoneError::from)?;
        let file = OwnerKeyFile::from_bytes(&bytes).map_err(|e| ZoneError::Sector(Text::of(&e)))?;
        put_owner_key(&mut work, &file, file.has_passphrase())?;
    }
    let (sectors, stored_bytes) = fill(zone, wish, &mut work, &held, progress)?;
    let with_stats = |source: &Source| (source.clone(), stats_of(zone, wish, source.id));
    let exported = ExportReport {
        zone: work.keys().zone(),
        resumed,
        sources: work.state().sources.values().map(with_stats).collect(),
        without_commands: records_of(zone, &held)
            .filter(|source| source.reading.commands().next().is_some())
            .map(|source| zone.state().name_on(zone.node(), &source))
            .collect(),
        sectors,
        stored_bytes,
    };
    drop(work);
    fsx::point("export-done:before");
    remove_all(&dir)?;
    Ok(exported)
}

fn records_of<'a>(zone: &'a Zone, held: &'a [HeldSource]) -> impl Iterator<Item = Source> + 'a {
    held.iter().filter_map(|h| zone.state().source_ever(h.source)).cloned()
}

/// A source with only its path and its user's settings. Commands are omitted: they belong to this machine, and people
/// write passwords into them.
fn without_the_zone(source: Source) -> Source {
    let Source {
        id,
        path,
        priority,
        copies,
        excludes,
        exclude_caches,
        filters,
        one_file_system,
        reading,
        write_only,
        ..
    } = source;
    let snapshot = if reading.snapshot == SnapshotKind::Command { SnapshotKind::Auto } else { reading.snapshot };
    Source {
        priority,
        copies,
        excludes,
        exclude_caches,
        filters,
        one_file_system,
        reading: ReadOptions { snapshot, ..ReadOptions::default() },
        write_only,
        ..Source::new(id, path, Vec::new())
    }
}

/// The sources of an export, and their nodes. Node labels are exported, with new ids, only if sources clash.
fn on_own_devices(state: &State, all: &[Source]) -> (Vec<Source>, Vec<(NodeId, String)>) {
    let clashes = |source: &Source| all.iter().any(|other| source.clashes(other));
    let needs_devices = all.iter().any(clashes);
    let mut new_ids: BTreeMap<NodeId, NodeId> = BTreeMap::new();
    let mut sources = Vec::new();
    for source in all {
        let devices: Vec<NodeId> = if !needs_devices {
            Vec::new()
        } else if source.nodes.is_empty() && clashes(source) {
            // A shared source needs a node too if a removed one had its path.
            state.nodes.keys().copied().collect()
        } else {
            source.nodes.clone()
        };
        let mut nodes = Vec::new();
        for device in devices {
            nodes.push(*new_ids.entry(device).or_insert_with(NodeId::random));
        }
        sources.push(Source { nodes, ..without_the_zone(source.clone()) });
    }
    (sources, new_ids.into_iter().map(|(old, new)| (new, state.label(old))).collect())
}

/// Schedules that name only the user's sources.
fn schedules_of<'a>(zone: &'a Zone, held: &'a [HeldSource]) -> impl Iterator<Item = (&'a String, &'a Schedule)> {
    let is_theirs = |id: &SourceId| held.iter().any(|held| held.source == *id);
    let all = zone.state().policy.schedules.iter();
    all.filter(move |(_, schedule)| !schedule.sources.is_empty() && schedule.sources.iter().all(is_theirs))
}

/// Creates the export's zone. The rename of its state file is the commit point: an attempt that ended before is redone.
fn create_zone(
    zone: &Zone,
    wish: &ExportRequest<'_>,
    key: &key::ExportKey,
    held: &[HeldSource],
    dir: &Path,
    note: &ExportNote,
) -> Result<Zone, UserError> {
    // The target comes first, so that its refusal leaves no state directory behind.
    let target = create_target(wish.place, false)?;
    let home = StateDir::create(dir).map_err(ZoneError::from)?;
    clear_unfinished(&home)?;
    let mut store = create_store(&home)?;
    let id = ZoneId::random();
    let secret = ZoneSecrets::from(ZoneSecret::generate(1));
    files::ZONE_SECRET.write(home.dir(), &secret.to_json()).map_err(ZoneError::from)?;
    files::OWNER_KEY.write(home.dir(), &key.file.to_bytes()).map_err(ZoneError::from)?;
    let identity =
        NodeIdentity::put(&home.secrets(), &key.signer, key.public.sign_public()).map_err(ZoneError::from)?;
    let node = identity.node();
    let (sector_min_log2, zstd_level) = match &zone.state().zone {
        Some(record) => (record.sector_min_log2, record.zstd_level),
        None => (31, 2),
    };
    let create = Command::CreateZone {
        zone: id,
        name: wish.user.name.clone(),
        owner_fingerprint: key.public.fingerprint(),
        owner_public: STANDARD.encode(key.public.rsa_spki_der()),
        owner_sign_public: STANDARD.encode(key.public.sign_public()),
        sector_min_log2,
        sector_max_log2: 36,
        zstd_level,
        secret_epoch: 1,
    };
    let add = Command::AddNode {
        node,
        name: EXPORT_NAME.to_owned(),
        public_key: STANDARD.encode(identity.certificate().public_key),
        certificate: STANDARD.encode(identity.certificate().to_bytes()),
    };
    for command in [create, add] {
        store.propose(now_ms(), node, command).map_err(ZoneError::from)?;
    }
    let mut work = Zone::with(home, store)?;
    let keys = ZoneKeys::derive(id, secret, 1);
    let target_id = target.id();
    // Whoever gets the export must get no credentials of this zone.
    work.propose(Command::AddTarget {
        target: target_id,
        name: EXPORT_NAME.to_owned(),
        url: wish.place.url.to_string(),
        alias: keys.alias(target_id),
        domain: None,
        credentials: None,
    })?;
    work.add_target(target);
    let (sources, former_nodes) = on_own_devices(zone.state(), &records_of(zone, held).collect::<Vec<_>>());
    if !former_nodes.is_empty() {
        work.propose(Command::SeparateDevices { former_nodes })?;
    }
    if sources.iter().any(Source::has_filters_or_negation) {
        work.propose(work.state().upgrade(zoneward_model::commands::LEVEL))?;
    }
    for source in sources {
        // A source that is no longer backed up may date from a time when the user had more rights.
        let source = wish.user.rights.lowered(source);
        work.propose_without_consent(Command::PutSource { source })?;
    }
    for (name, schedule) in schedules_of(zone, held) {
        work.propose(Command::PutSchedule { name: name.clone(), schedule: schedule.clone() })?;
    }
    let sources = held.iter().map(|h| h.source).collect();
    work.propose(Command::PutUser { user: User { sources, key: None, locked: false, ..wish.user.clone() } })?;
    note_in(dir).store(note).map_err(ZoneError::from)?;
    fsx::point("export-made:before");
    let from = work.home.unfinished_state();
    let to = work.home.state();
    let named = fsx::rename(&from, &to).and_then(|()| fsx::sync_dir(dir));
    named.map_err(io_at("finish", &to)).map_err(ZoneError::from)?;
    fsx::point("export-made:after");
    Ok(work)
}

fn note_in(dir: &Path) -> HomeFile<ExportNote> {
    HomeFile::of(&files::EXPORT_NOTE, dir)
}

/// Reopens an interrupted export. Fails if that was of another checkpoint or other sources.
fn reopen(wish: &ExportRequest<'_>, dir: &Path, note: &ExportNote) -> Result<Zone, UserError> {
    let other = || UserError::OtherExport(wish.place.url.to_string());
    match note_in(dir).load() {
        Ok(Some(begun)) if begun == *note => {}
        Ok(_) | Err(LoadError::Damaged(_)) => return Err(other()),
        Err(LoadError::Read(e)) => return Err(ZoneError::from(e).into()),
    }
    let mut work = Zone::open(dir)?;
    let id = work.state().targets.keys().next().copied().ok_or_else(other)?;
    if work.target(id).is_none() {
        let opened = zoneward_targets::open(&wish.place.url, Some(id), wish.place.credentials.as_ref());
        work.add_target(Arc::from(opened.map_err(ZoneError::from)?));
    }
    foreground::tidy(&mut work)?;
    let cut: Vec<CheckpointId> = work.state().running().into_iter().map(|c| c.id).collect();
    for checkpoint in cut {
        work.propose(Command::ResumeCheckpoint { checkpoint })?;
    }
    foreground::tidy(&mut work)?;
    Ok(work)
}

/// Packs the rest, and publishes. Returns the sectors and bytes that this run has written.
fn fill(
    zone: &Zone,
    wish: &ExportRequest<'_>,
    work: &mut Zone,
    held: &[HeldSource],
    progress: &Arc<PackProgress>,
) -> Result<(u64, u64), UserError> {
    let mut written = (0, 0);
    if work.state().complete().is_empty() {
        let checkpoint = match work.state().running() {
            Some(running) => running.id,
            None => {
                let id = CheckpointId::random();
                let sources = work.state().sources.keys().copied().collect();
                let checkpoint_kind = CheckpointKind::Full;
                work.propose(Command::OpenCheckpoint { checkpoint: id, checkpoint_kind, sources, allow_empty: false })?;
                id
            }
        };
        written = pack(zone, wish, work, checkpoint, held, progress)?;
        finish_tasks(zone, wish, work, checkpoint)?;
        let mut tags = zone.state().checkpoints.get(&wish.checkpoint).map(|c| c.tags.clone()).unwrap_or_default();
        tags.extend(wish.tags.iter().cloned());
        fsx::point("export-store:before");
        work.propose(Command::StoreCheckpoint { checkpoint })?;
        // Tags are only for people, so too many of them do not fail the export.
        zoneward_zone::util::log::dropped("tag an export", work.propose(Command::SetTags { checkpoint, tags }));
        fsx::point("export-store:after");
    }
    let settled = foreground::settle(work, wish.threads, progress)?;
    if !is_published(work.state()) {
        return Err(UserError::Unpublished(Text::join(settled.failed.iter(), "; ")));
    }
    Ok(written)
}

/// Whether the newest checkpoint is published, and each target shows the newest head.
fn is_published(state: &State) -> bool {
    let Some(newest) = state.newest() else { return false };
    let all_show_head = state.targets.values().all(|target| match (target.pointer, &state.head) {
        (Some(shown), Some(head)) => shown.n == head.n,
        _ => false,
    });
    newest.state == CheckpointState::Published && all_show_head
}

/// Finishes each task with the result that the zone's checkpoint has for it.
fn finish_tasks(
    zone: &Zone,
    wish: &ExportRequest<'_>,
    work: &mut Zone,
    checkpoint: CheckpointId,
) -> Result<(), UserError> {
    let tasks = work.state().checkpoints.get(&checkpoint).map(|c| c.tasks.clone()).unwrap_or_default();
    for task in tasks.iter().filter(|task| task.state == TaskState::Running) {
        let source = task.source;
        let stats = TaskStats { new_files: 0, changed_files: 0, removed: 0, ..stats_of(zone, wish, source) };
        let entries = stats.files + stats.dirs + stats.others;
        work.propose(Command::FinishTask { checkpoint, source, stats, warnings: Vec::new(), ground: None, entries })?;
    }
    Ok(())
}

type Lines = std::iter::Peekable<Box<dyn Iterator<Item = Result<CatalogLine, CatalogError>> + Send>>;

struct SourceToPack {
    source: SourceId,
    layer: LayerId,
    prefix: Vec<u8>,
    above: Vec<ParentFolder>,
    lines: Lines,
    bytes: u64,
}

/// Paths that must not be exported: state directories and recovery kits. Older checkpoints hold them.
struct SecretPaths {
    homes: BTreeSet<Vec<u8>>,
    kits: BTreeSet<Vec<u8>>,
    /// The source itself is in a state directory.
    all: bool,
}

impl SecretPaths {
    fn holds(&self, path: &[u8]) -> bool {
        self.all || state_dirs::is_under(path, &self.homes) || self.kits.contains(path)
    }
}

fn secret_paths_in(zone: &Zone, checkpoint: CheckpointId, held: &HeldSource) -> Result<SecretPaths, ZoneError> {
    let mut finder = state_dirs::StateDirFinder::default();
    for reported in region_of(zone, &zone.opener(), checkpoint, held)? {
        finder.see(&reported?.entry.path);
    }
    let place = live_path(zone.state(), zone.node(), &held.path);
    let place = place.as_deref().unwrap_or(Path::new(OsStr::from_bytes(&held.path)));
    let kits = kits::noted(zone.home.dir())?.into_iter();
    let kits = kits.filter_map(|kit| Some(kit.strip_prefix(place).ok()?.as_os_str().as_bytes().to_vec()));
    let all = state_dirs::around(place).is_some_and(|home| home != place);
    Ok(SecretPaths { homes: finder.found(), kits: kits.collect(), all })
}

/// The lines of a source that are in no sealed catalog of the export yet, and whether that is all of them.
fn unpacked_lines(
    zone: &Zone,
    wish: &ExportRequest<'_>,
    work: &Zone,
    checkpoint: CheckpointId,
    held: &HeldSource,
) -> Result<(Lines, bool), ZoneError> {
    let task = work.state().checkpoints.get(&checkpoint).and_then(|running| running.task(held.source));
    let layers = task.map(|task| task.layers.clone()).unwrap_or_default();
    let opener = work.opener();
    let mut last_packed: Option<Vec<u8>> = None;
    for entry in work.catalogs(&opener).entries(&layers)? {
        last_packed = Some(entry?.path);
    }
    let secret = secret_paths_in(zone, wish.checkpoint, held)?;
    let entries =
        region_of(zone, &zone.opener(), wish.checkpoint, held)?.map(|reported| reported.map(|reported| reported.entry));
    let to_pack = entries.filter(move |entry| {
        // An error passes, and ends the packing.
        let Ok(entry) = entry else { return true };
        let is_packed = last_packed.as_ref().is_some_and(|last| path_cmp(&entry.path, last).is_le());
        !is_packed && !secret.holds(&entry.path)
    });
    let lines: Box<dyn Iterator<Item = _> + Send> = Box::new(to_pack.map(|entry| entry.map(CatalogLine::Entry)));
    Ok((lines.peekable(), layers.is_empty()))
}

/// The folders above a source are not this user's to export. One plain folder stands for them if everybody could pass
/// them. Without it, an import takes them for closed.
fn exported_parents(zone: &Zone, held: &HeldSource) -> Vec<ParentFolder> {
    let is_import = zone.state().source_ever(held.source).is_some_and(|source| source.taken_ms.is_some());
    match above_of(zone.state(), &zone.opener(), &held.layers) {
        Ok(stored) if !is_import && Audience::behind(&stored) == Audience::Everybody => {
            vec![ParentFolder { mode: 0o755, uid: 0, gid: 0 }]
        }
        _ => Vec::new(),
    }
}

fn pack(
    zone: &Zone,
    wish: &ExportRequest<'_>,
    work: &mut Zone,
    checkpoint: CheckpointId,
    held: &[HeldSource],
    progress: &Arc<PackProgress>,
) -> Result<(u64, u64), UserError> {
    let mut todo = Vec::new();
    for held in held {
        let (mut lines, full) = unpacked_lines(zone, wish, work, checkpoint, held)?;
        if lines.peek().is_none() {
            continue;
        }
        let layer = LayerId::random();
        work.propose(Command::OpenLayer { layer, checkpoint, source: held.source, full })?;
        let bytes = stats_of(zone, wish, held.source).bytes;
        let above = exported_parents(zone, held);
        todo.push(SourceToPack { source: held.source, layer, prefix: names::inside(&held.path), above, lines, bytes });
    }
    if todo.is_empty() {
        return Ok((0, 0));
    }
    let level = work.state().zone.as_ref().map_or(3, |z| z.zstd_level);
    let settings = PackSettings::of_stored(wish.threads, level);
    let priority = held.iter().map(|h| h.priority).min().unwrap_or(0);
    let opener = zone.opener();
    let all = HashSet::new();
    let index = ChunkIndex::temporary(&zone.home.index(), work.table());
    let moving =
        ContentMove { sectors: &opener, leaves: &all, overlaps: None, foreign: Some(zone.keys().fingerprint_key()) };
    let keys = work.keys().clone();
    let table = work.table().clone();
    let mut provider = SectorProvider::new(work, checkpoint, SectorGroup::single(), priority)?;
    let packer = Packer::new(&settings, &index, &table, keys.gear(), *keys.fingerprint_key(), &mut provider);
    let mut packer = packer.map_err(ZoneError::from)?;
    let mut bytes_after: u64 = todo.iter().map(|source| source.bytes).sum();
    let run = || -> Result<(), PackError> {
        for SourceToPack { source, layer, prefix, above, lines, bytes } in todo {
            bytes_after = bytes_after.saturating_sub(bytes);
            let task = PackTask {
                source,
                layer,
                prefix,
                root: PathBuf::new(),
                above,
                // The names of other users are not this user's to export.
                accounts: Default::default(),
                clones: zoneward_sectors::pack::CloneUse::Never,
                still: true,
                databases: None,
                estimate: bytes,
            };
            // The zone that imports them may have a lower feature level.
            let lines = lines.map(|line| match line? {
                CatalogLine::Entry(entry) => Ok(CatalogLine::Entry(Entry { form: Default::default(), ..entry })),
                gone => Ok(gone),
            });
            packer.run_moving(&task, lines, moving, bytes_after, progress)?;
        }
        packer.finish()
    };
    if let Err(e) = run() {
        provider.abandon();
        let cause: ZoneError = match e {
            PackError::Interrupted => ZoneError::Interrupted,
            e => e.into(),
        };
        return Err(cause.into());
    }
    Ok((provider.sectors, provider.stored_bytes))
}
