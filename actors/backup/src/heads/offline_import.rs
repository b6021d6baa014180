//! Imports backups that were made outside the zone's log: offline backups, and those of a history that a node has
//! abandoned.
//!
//! They are found as [records](super::offline_record) on the targets, or in a state saved in a state directory. The
//! rules in [`zoneward_model::planning::offline_backup::import`] turn each into commands. This module first checks
//! which copies the targets still have, and seals their keys under the zone's secret.
//!
//! Importing is idempotent, so a state directory deletes its own notes only afterwards. One bad record must not block
//! the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tracing::warn;
use zoneward_base::message::Text;
use zoneward_consensus::store::StoreError;
use zoneward_model::CommandOutcome;
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::apply;
use zoneward_model::limits::EXPORT_LEN_MAX;
use zoneward_model::planning::offline_backup::import::{admit, commands};
use zoneward_model::planning::offline_backup::{leftovers, record};
use zoneward_model::records::export::{export_state, import_state};
use zoneward_model::records::{Copy, CopyState, State};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, CopyId, NodeId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, StateDirError, files, io_at};
use zoneward_zone::state::offline_state;
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use super::offline_record::{self, OfflineRecord};

/// The timeout for reading one target's files that turn out not to be records. A hostile target can invent any number.
const WASTE_MAX: Duration = Duration::from_secs(60);

/// Commits a command, and returns the state with it.
pub(crate) type Commit<'a> = &'a mut dyn FnMut(Command) -> Result<Arc<State>, ZoneError>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineBackup {
    pub device: String,
    pub time_ms: u64,
    /// Why the zone rejects it.
    pub refused: Option<Text>,
}

/// One zone's imports, from the available targets.
pub struct OfflineImport<'a> {
    pub state: Arc<State>,
    pub keys: &'a ZoneKeys,
    /// Set in a recovery, whose state may be older than the zone's secret.
    pub owner: Option<&'a OwnerKeys>,
    pub targets: &'a Targets,
    pub say: Commit<'a>,
    /// The offline backups that were imported or refused.
    pub found: Vec<OfflineBackup>,
    /// The first target that failed. The others were searched all the same.
    pub failure: Option<ZoneError>,
    /// The first file that may be a record, and is damaged.
    pub damaged: Option<ZoneError>,
    listed: BTreeMap<TargetId, Option<BTreeMap<CopyId, u64>>>,
}

impl<'a> OfflineImport<'a> {
    pub fn new(state: Arc<State>, keys: &'a ZoneKeys, targets: &'a Targets, say: Commit<'a>) -> Self {
        Self {
            state,
            keys,
            owner: None,
            targets,
            say,
            found: Vec::new(),
            failure: None,
            damaged: None,
            listed: BTreeMap::new(),
        }
    }

    /// A target's files with their lengths, from a cache. `None` if the target is unavailable or fails.
    fn list(&mut self, id: TargetId) -> Option<&BTreeMap<CopyId, u64>> {
        let list = || match self.targets.get(&id)?.list(self.keys.alias(id)) {
            Ok(listing) => Some(listing.sectors.into_iter().collect()),
            Err(e) => {
                self.failure.get_or_insert(e.into());
                None
            }
        };
        self.listed.entry(id).or_insert_with(list).as_ref()
    }

    /// Whether an available target lacks a copy. A file of a different length is queried, because parity may repair its
    /// end.
    fn lacks(&mut self, copy: &Copy) -> bool {
        let Some(files) = self.list(copy.target) else { return false };
        let Some(&listed_len) = files.get(&copy.id) else { return true };
        if listed_len == copy.stored_len {
            return false;
        }
        let Some(target) = self.targets.get(&copy.target) else { return true };
        match target.len(copy.alias, copy.id) {
            Ok(Some(repaired_len)) => repaired_len != copy.stored_len,
            Ok(None) | Err(_) => true,
        }
    }

    /// Whether a record's backup is unknown to the zone, and its targets have none of the new sectors intact.
    fn is_destroyed(&mut self, record: &State) -> bool {
        let is_new = |copy: &&Copy| match record.sectors.get(&copy.sector) {
            Some(sector) => record.checkpoints.contains_key(&sector.checkpoint),
            None => false,
        };
        let new_copies = Vec::from_iter(record.copies.values().filter(is_new));
        let knows_backup = record.checkpoints.keys().any(|id| self.state.checkpoints.contains_key(id));
        let knows_copy = new_copies.iter().any(|copy| self.state.copies.contains_key(&copy.id));
        if knows_backup || knows_copy || new_copies.is_empty() {
            return false;
        }
        new_copies.into_iter().all(|copy| self.lacks(copy))
    }

    /// Imports the records on these targets, oldest first. `passed` remembers files that are not records, or are
    /// refused.
    pub fn of_records(&mut self, on: &[TargetId], passed: &mut BTreeSet<CopyId>) -> Result<(), ZoneError> {
        let owner = self.state.zone.as_ref().and_then(|z| z.owner_signer());
        let owner = owner.ok_or(ZoneError::State { what: "the owner's signing key" })?;
        // Only their locations are kept: each record may be as large as the zone's state.
        let mut records = Vec::new();
        for (id, target) in self.targets.iter().filter(|(id, _)| on.contains(id)) {
            let mut wasted = Duration::ZERO;
            let listed = self.list(*id).cloned().unwrap_or_default();
            for file in listed {
                let (copy, _) = file;
                if self.state.copies.contains_key(&copy) || passed.contains(&copy) || wasted > WASTE_MAX {
                    continue;
                }
                let begun = Instant::now();
                // One retry: a skipped record would later look like that of a forgotten backup.
                let read = || offline_record::read((self.keys, self.owner), &owner, &**target, file);
                match read().or_else(|_| read()) {
                    Ok(Some(found)) => {
                        let seq = found.state.checkpoints.values().map(|c| c.seq).max();
                        records.push((found.state.departure().map(|d| d.at_ms), seq, *id, file));
                        continue;
                    }
                    Ok(None) => {
                        passed.insert(copy);
                    }
                    Err(e) if e.is_damage() => {
                        warn!(target = %id, copy = %copy, error = %chain(&e), "a file that may be the record of a side backup is damaged");
                        passed.insert(copy);
                        self.damaged.get_or_insert(e.into());
                    }
                    Err(e) => {
                        self.failure.get_or_insert(e.into());
                    }
                }
                wasted += begun.elapsed();
            }
        }
        records.sort();
        if !records.is_empty() {
            // A record is written after its sectors, which an earlier list may lack.
            self.listed.clear();
        }
        for (.., id, file) in records {
            let Some(target) = self.targets.get(&id) else { continue };
            match offline_record::read((self.keys, self.owner), &owner, &**target, file) {
                Ok(Some(found)) => self.of_record(found, passed)?,
                Ok(None) => {}
                Err(e) => {
                    self.failure.get_or_insert(e.into());
                    break;
                }
            }
        }
        Ok(())
    }

    fn of_record(
        &mut self,
        OfflineRecord { state, sealer, file }: OfflineRecord,
        passed: &mut BTreeSet<CopyId>,
    ) -> Result<(), ZoneError> {
        let device = self.state.label(sealer);
        let copy = file.id;
        let time_ms = state.checkpoints.values().map(|c| c.started_ms.min(now_ms())).max().unwrap_or(0);
        let refused = match admit(&self.state, sealer, &state) {
            Err(why) => Some(Text::of(why)),
            Ok(own) => match self.take(own.clone(), self.keys, &[file]) {
                Ok(false) if self.is_destroyed(&own) => Some(t!("its sectors are damaged or missing")),
                Ok(false) => return Ok(()),
                Ok(true) => {
                    for source in state.sources.values() {
                        if let Some(known) = self.state.source_ever(source.id)
                            && !known.is_only_on(sealer)
                        {
                            warn!(node = device, source = %source.id, "a side backup is adopted without a source that has moved");
                        }
                    }
                    None
                }
                // One bad record must not block the others.
                Err(e) if e.is_refusal() => Some(chain(&e)),
                Err(e) => return Err(e),
            },
        };
        if let Some(error) = &refused {
            warn!(node = device, %error, "a side backup is not adopted");
            passed.insert(copy);
        }
        self.found.push(OfflineBackup { device, time_ms, refused });
        Ok(())
    }

    /// Imports the backups of another history. `keys` open its copies. Returns how many the zone lacked.
    pub fn of_history(&mut self, other: &State, keys: &ZoneKeys) -> Result<usize, ZoneError> {
        let mut count = 0;
        for checkpoint in other.complete() {
            if checkpoint.forgotten.is_some() || checkpoint.rewrite.is_some() {
                continue;
            }
            let is_known = self.state.checkpoints.get(&checkpoint.id).is_some_and(|known| known.is_complete());
            if is_known {
                continue;
            }
            if self.take(record(other, checkpoint), keys, &[])? {
                count += 1;
            }
        }
        Ok(count)
    }

    /// Imports the backups in a state directory's former state and in its private one. Each is deleted after its
    /// import.
    pub fn of_home(&mut self, home: &StateDir) -> Result<(), ZoneError> {
        let path = files::FORMER_STATE.path(home.dir());
        if path.exists() {
            let former = fsx::read_limited(&path, EXPORT_LEN_MAX).and_then(|json| import_state(&json));
            let former = former.map_err(io_at("read", &path))?;
            self.of_history(&former, self.keys)?;
            fsx::remove_file(&path).map_err(io_at("remove", &path))?;
        }
        if !offline_state::exists(home) {
            return Ok(());
        }
        let _lock = match home.lock_offline_state() {
            // An offline backup that is still being made is handed over next time.
            Err(StateDirError::Busy { .. }) => return Ok(()),
            lock => lock?,
        };
        if let Some(private) = offline_state::read(home)? {
            // The target with their records may be offline.
            for checkpoint in private.offline_backups().into_iter().filter(|c| c.is_complete()) {
                let is_gone = self.are_targets_removed(&private, checkpoint.id);
                match self.take(record(&private, checkpoint), self.keys, &[]) {
                    Ok(false) if is_gone && !self.state.checkpoints.contains_key(&checkpoint.id) => {
                        warn!(checkpoint = %checkpoint.id, "a side backup is not adopted, because its target was removed");
                    }
                    Err(e) if e.is_refusal() => warn!(error = %chain(&e), "a side backup is not adopted"),
                    Err(e) => return Err(e),
                    Ok(_) => {}
                }
            }
            self.take(State::default(), self.keys, &leftovers(&private))?;
        }
        offline_state::remove(home)
    }

    /// Whether an offline backup has copies, and all are on targets that the zone has removed.
    fn are_targets_removed(&self, private: &State, checkpoint: CheckpointId) -> bool {
        let mut has_copies = false;
        for copy in private.copies.values() {
            let Some(sector) = private.sectors.get(&copy.sector) else { continue };
            if sector.checkpoint != checkpoint {
                continue;
            }
            if self.state.targets.contains_key(&copy.target) {
                return false;
            }
            has_copies = true;
        }
        has_copies
    }

    /// Imports a record's checkpoint into the zone. Returns false if no backup was added.
    fn take(&mut self, mut record: State, keys: &ZoneKeys, leftovers: &[Copy]) -> Result<bool, ZoneError> {
        let state = self.state.clone();
        let is_known = |c: &Copy| state.copies.get(&c.id).is_some_and(Copy::is_stored);
        for copy in record.copies.select_mut(|c| !is_known(c)) {
            if copy.is_stored() && self.lacks(copy) {
                copy.state = CopyState::Lost;
            }
            // The zone may lack the secret that sealed it. Without its key, only the owner opens the copy.
            let mut dek = match STANDARD.decode(&copy.sealed_dek) {
                Ok(sealed) => keys.open_dek(copy.id, &sealed).ok(),
                Err(_) => None,
            };
            if dek.is_none()
                && !copy.is_keyless()
                && let Some(owner) = self.owner
            {
                dek = offline_record::owners_dek(owner, copy);
            }
            copy.sealed_dek = match dek {
                Some(dek) => STANDARD.encode(self.keys.seal_dek(copy.id, &dek)),
                None => String::new(),
            };
        }
        let all = commands(&state, &record, leftovers, CheckpointId::random());
        let is_adopted = all.iter().any(|c| matches!(c, Command::Adopt { parcel } if parcel.backup.is_some()));
        drop(state);
        for command in all {
            fsx::point("adopt:before");
            self.state = (self.say)(command)?;
        }
        Ok(is_adopted)
    }
}

/// Runs imports, as `node`, on a state that is not in a store yet.
pub fn in_state<T>(
    state: &mut State,
    (node, keys, targets): (NodeId, &ZoneKeys, &Targets),
    owner: Option<&OwnerKeys>,
    adopt: impl FnOnce(&mut OfflineImport<'_>) -> Result<T, ZoneError>,
) -> Result<T, ZoneError> {
    let first = Arc::new(state.clone());
    let say = &mut |command: Command| match apply(state, state.revision, now_ms(), node, &command).0 {
        CommandOutcome::Done => Ok(Arc::new(state.clone())),
        CommandOutcome::Refused(refusal) => Err(StoreError::Refused(refusal).into()),
    };
    adopt(&mut OfflineImport { owner, ..OfflineImport::new(first, keys, targets, say) })
}

/// Imports pending backups if no daemon does. A single-node zone has only those in its own state directory.
pub(crate) fn without_daemon(zone: &mut Zone) -> Result<(), ZoneError> {
    let home = zone.home.clone();
    let keys = zone.keys().clone();
    let targets = zone.targets().clone();
    let state = zone.shared_state();
    let is_possible = state.nodes.len() > 1 || offline_state::exists(&home);
    if !is_possible {
        return Ok(());
    }
    let say = &mut |command| zone.propose(command).map(|()| zone.shared_state());
    let mut adoption = OfflineImport::new(state, &keys, &targets, say);
    adoption.of_home(&home)?;
    // The backup itself reports a failing target.
    adoption.of_records(&Vec::from_iter(targets.keys().copied()), &mut BTreeSet::new())
}

/// Saves a state whose backups are to be imported once this node has the zone's new state.
pub fn put_aside(home: &std::path::Path, state: &State) -> Result<(), StateDirError> {
    let mut json = Vec::new();
    export_state(state, &mut json).map_err(io_at("export", &files::STATE.path(home)))?;
    files::FORMER_STATE.write(home, &json)
}
