//! Finds the sectors on the targets that nothing refers to, so that the owner can free them.
//!
//! A file that the state does not know may still be needed. A head on any target may lead to it, also the head of
//! another history. So may the record of an offline backup, or an offline node may have written it. Only the owner's
//! key opens such a file and shows which sector it holds. Whatever cannot be read is kept. This module deletes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zoneward_backup::heads::freshness::POINTER_LEN_MAX;
use zoneward_backup::heads::headchain::signed_head;
use zoneward_base::message::Text;
use zoneward_model::limits::EXPORT_LEN_MAX;
use zoneward_model::records::State;
use zoneward_model::records::export::import_state;
use zoneward_sectors::format::encryption::Trailer;
use zoneward_sectors::format::sector_reader::{ExpectedSector, SectorIn, SectorReadError, read_header};
use zoneward_sectors::ids::{CopyId, NodeId, SectorId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::pack::IndexJson;
use zoneward_targets::ObjectName;
use zoneward_zone::Zone;
use zoneward_zone::storage::copy_reader::{CopyInput, to_io};
use zoneward_zone::util::log::chain;
use zoneward_zone::util::parallel;

use crate::recover::system::{OpenTarget, RecoveryTargets, open_sector, read_state};

/// How many files of one target are opened at once. Each takes several round trips.
const OPENED_AT_ONCE: usize = 8;

/// A file on a target that the state did not know when the target was listed.
pub struct UnknownFile {
    pub copy: CopyId,
    pub len: u64,
    /// `None` if the file is damaged, or the owner's key does not open it.
    pub trailer: Option<Trailer>,
}

/// The reason to keep an unknown file, or its progress towards deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileStatus {
    /// Nothing refers to it, and it is not marked.
    Unmarked,
    /// It is marked, and the grace period is not over.
    Waiting,
    /// It is marked, the grace period is over, and still nothing refers to it.
    Due,
    Referenced,
    /// Its writer may have an offline backup that it has not finished.
    WriterAway,
    Unreadable,
}

/// The files and the sectors that some states refer to.
#[derive(Default)]
struct References {
    copies: BTreeSet<CopyId>,
    sectors: BTreeSet<SectorId>,
}

impl References {
    fn add(&mut self, state: &State) {
        self.sectors.extend(state.sectors.keys());
        for copy in state.copies.values() {
            self.copies.insert(copy.id);
            // A sector that a prune replaced has left the state, and is kept until its replacement is safe.
            if copy.unneeded.is_some() {
                self.sectors.insert(copy.sector);
            }
        }
    }
}

/// The unknown files of all targets, and all that their heads and offline backups refer to.
#[derive(Default)]
pub struct TargetScan {
    files: BTreeMap<TargetId, Vec<UnknownFile>>,
    references: References,
    /// The targets that could not be read completely, each with the cause.
    pub failed: BTreeMap<TargetId, Text>,
}

impl TargetScan {
    pub fn read(zone: &Zone, owner: &OwnerKeys) -> Self {
        let mut scan = Self::default();
        let mut opened = RecoveryTargets::new();
        for record in zone.state().targets.values() {
            let Some(target) = zone.target(record.id) else {
                let cause = zone.unreachable().iter().find(|away| away.target == record.id);
                scan.failed.insert(record.id, cause.map_or(t!("it is unreachable"), |away| chain(&away.error)));
                continue;
            };
            opened.insert(record.id, OpenTarget::new(record.name.clone(), record.alias, target.clone()));
        }
        for (id, open) in &opened {
            if let Err(cause) = scan.read_files(zone, *id, open, owner) {
                scan.failed.insert(*id, cause);
            }
        }
        // Opening the files takes long, so the heads come last.
        for id in opened.keys() {
            if let Err(cause) = scan.read_head(*id, &opened, owner) {
                scan.failed.entry(*id).or_insert(cause);
            }
        }
        scan
    }

    fn read_files(&mut self, zone: &Zone, id: TargetId, open: &OpenTarget, owner: &OwnerKeys) -> Result<(), Text> {
        let mut unknown = open.target.list(open.alias).map_err(|e| chain(&e))?.sectors;
        unknown.retain(|(copy, _)| !zone.state().copies.contains_key(copy));
        let target = &open.target;
        let alias = open.alias;
        let inspect_one = |(copy, _): &(CopyId, u64)| {
            // An `OpenTarget` cannot be shared between threads.
            inspect(&OpenTarget::new(String::new(), alias, target.clone()), *copy, owner)
        };
        let mut files = Vec::new();
        for batch in unknown.chunks(OPENED_AT_ONCE) {
            for (&(copy, len), inspected) in batch.iter().zip(parallel::each(batch, inspect_one)) {
                let trailer = match inspected {
                    Ok((trailer, None)) => Some(trailer),
                    Ok((trailer, Some(offline_backup))) => {
                        self.references.copies.insert(copy);
                        self.references.add(&offline_backup);
                        Some(trailer)
                    }
                    Err(e) if !e.is_damage() => return Err(chain(&e)),
                    Err(e) if is_offline_record(zone, open, copy) => {
                        return Err(t!("file {copy}, which describes an offline backup, is damaged: {}", chain(&e)));
                    }
                    Err(_) => None,
                };
                files.push(UnknownFile { copy, len, trailer });
            }
        }
        self.files.insert(id, files);
        Ok(())
    }

    fn read_head(&mut self, id: TargetId, opened: &RecoveryTargets, owner: &OwnerKeys) -> Result<(), Text> {
        let open = &opened[&id];
        let has_no_unknown_files = self.files.get(&id).is_some_and(Vec::is_empty);
        let bytes = match open.target.get_object(open.alias, ObjectName::Pointer, POINTER_LEN_MAX) {
            Ok(bytes) => bytes,
            // Without a head, a recovery searches the target's files for zone metadata.
            Err(e) if e.is_not_found() && has_no_unknown_files => return Ok(()),
            Err(e) => return Err(t!("cannot read its head record: {}", chain(&e))),
        };
        let Some(head) = signed_head(&bytes, owner.public().sign_public()) else {
            return Err(t!("its head record is damaged or belongs to another zone"));
        };
        let state = read_state(opened, &head.payload, owner).map_err(|e| chain(&e))?;
        self.references.sectors.insert(head.payload.sector);
        self.references.add(&state);
        Ok(())
    }

    /// A failed target whose head may refer to unknown files on the other targets too. That is any target that has not
    /// received a head since the last recovery. Other targets pass, or a rotated disk would block the scan for ever. So
    /// another history's head on such a disk protects nothing.
    pub fn failed_with_unknown_head(&self, state: &State) -> Option<TargetId> {
        let has_own_head = |id: &TargetId| {
            let Some(shown) = state.targets.get(id).and_then(|target| target.shown()) else { return false };
            // A recovery replaces all nodes.
            state.history_from(shown.seq).any(|checkpoint| state.nodes.contains_key(&checkpoint.node))
        };
        self.failed.keys().copied().find(|id| !has_own_head(id))
    }

    /// Classifies the unknown files of each target that did not fail. The `present` nodes have reported after the scan
    /// that the zone has adopted all their offline backups, and `state` must be at least as new as their answers.
    pub fn judge(
        mut self,
        state: &State,
        present: &BTreeSet<NodeId>,
    ) -> BTreeMap<TargetId, Vec<(UnknownFile, FileStatus)>> {
        self.references.add(state);
        // A node that left the zone in a recovery may still run, and keeps its sources until it is replaced.
        let mut away: BTreeSet<NodeId> = state.nodes.keys().copied().collect();
        away.extend(state.sources.values().flat_map(|source| &source.nodes));
        away.retain(|node| !present.contains(node));

        let mut all = BTreeMap::new();
        for (target, files) in self.files {
            if self.failed.contains_key(&target) {
                continue;
            }
            let mut judged = Vec::new();
            // A checkpoint that gets further files is still being written, so its files become due together.
            let mut not_due = BTreeSet::new();
            for file in files {
                let status = status_of(state, target, &file, &self.references, &away);
                if let Some(trailer) = &file.trailer
                    && matches!(status, FileStatus::Unmarked | FileStatus::Waiting)
                {
                    not_due.insert(trailer.checkpoint);
                }
                judged.push((file, status));
            }
            for (file, status) in &mut judged {
                let must_wait = file.trailer.as_ref().is_some_and(|trailer| not_due.contains(&trailer.checkpoint));
                if *status == FileStatus::Due && must_wait {
                    *status = FileStatus::Waiting;
                }
            }
            all.insert(target, judged);
        }
        all
    }
}

fn status_of(
    state: &State,
    target: TargetId,
    file: &UnknownFile,
    references: &References,
    away: &BTreeSet<NodeId>,
) -> FileStatus {
    if references.copies.contains(&file.copy) {
        return FileStatus::Referenced;
    }
    let Some(trailer) = &file.trailer else { return FileStatus::Unreadable };
    if references.sectors.contains(&trailer.sector) {
        return FileStatus::Referenced;
    }
    if away.contains(&trailer.packer) {
        return FileStatus::WriterAway;
    }
    match state.mark_grace_left_ms(target, file.copy) {
        None => FileStatus::Unmarked,
        Some(0) => FileStatus::Due,
        Some(_) => FileStatus::Waiting,
    }
}

/// Reads a file's trailer, and its state if it is the record of an offline backup.
fn inspect(open: &OpenTarget, copy: CopyId, owner: &OwnerKeys) -> Result<(Trailer, Option<State>), SectorReadError> {
    let (_, _, reader) = open_sector(open, copy, owner, &ExpectedSector::default(), false)?;
    let index = serde_json::from_slice::<IndexJson>(&reader.index_json()?);
    let index = index.map_err(|_| SectorReadError::Other("its index is not the expected JSON"))?;
    let Some((offset, len)) = index.record else { return Ok((reader.trailer().clone(), None)) };
    let state = import_state(&reader.read_tar(offset, len, EXPORT_LEN_MAX)?);
    let state = state.map_err(|_| SectorReadError::Other("its state cannot be read"))?;
    Ok((reader.trailer().clone(), Some(state)))
}

/// True if a file's header shows that it is the record of an offline backup, whose key is derived from its name.
fn is_offline_record(zone: &Zone, open: &OpenTarget, copy: CopyId) -> bool {
    let header = || {
        let input: Arc<dyn SectorIn> = Arc::new(CopyInput::new(open.target.reader(open.alias, copy).map_err(to_io)?));
        read_header(&*input)
    };
    let Ok(header) = header() else { return false };
    zone.keys().record_deks(copy).iter().any(|dek| header.check_commitment(dek).is_ok())
}
