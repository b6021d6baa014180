//! The private state of a node's offline backups: `side.redb`.
//!
//! A laptop on a trip reaches a target, but no quorum, so it cannot change the zone's state. It forks the state
//! instead, and backs up on the fork until the zone imports those backups. The fork is used only while the zone's state
//! has not moved past it. A new fork inherits the unfinished copies of the old one, so that their files are still
//! deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zoneward_consensus::store::{Store, StoreError};
use zoneward_model::commands::Command;
use zoneward_model::planning::offline_backup::{depart, leftovers};
use zoneward_model::records::State;
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_sectors::ids::NodeId;

use crate::errors::ZoneError;
use crate::home::{StateDir, files, io_at};
use crate::state::local_authority::LocalAuthority;
use crate::{Authority, Zone};

/// The private store, and the lock that keeps other processes out.
struct OfflineStore {
    store: LocalAuthority,
    _lock: LockedFile,
}

impl Authority for OfflineStore {
    fn view(&self) -> Arc<State> {
        self.store.view()
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        self.store.propose(command)
    }

    fn propose_over(&self, seen: &mut Arc<State>, command: Command) -> Result<(), ZoneError> {
        self.store.propose_over(seen, command)
    }

    fn has_workers(&self) -> bool {
        false
    }
}

/// True if the state directory has offline backups that it has not handed over.
pub fn exists(home: &StateDir) -> bool {
    files::OFFLINE_STATE.path(home.dir()).exists()
}

/// True if the state directory has backups that the zone may lack: offline backups, or those of a history that has
/// ended.
pub fn has_kept(home: &StateDir) -> bool {
    exists(home) || files::FORMER_STATE.path(home.dir()).exists()
}

/// The state directory's private state, if it has one. A damaged one counts as none: the records on the targets have
/// its backups.
pub fn read(home: &StateDir) -> Result<Option<State>, ZoneError> {
    if !exists(home) {
        return Ok(None);
    }
    match Store::read_only(&files::OFFLINE_STATE.path(home.dir())) {
        Ok(private) => Ok(Some(private)),
        Err(e) if is_damage(&e) => {
            tracing::warn!(error = %e, "the state of the side backups is damaged, and is begun again");
            Ok(None)
        }
        Err(e) => Err(e.into()),
    }
}

fn is_damage(e: &StoreError) -> bool {
    match e {
        // The file is shorter than its header.
        StoreError::Open { source, .. } => source.kind() == std::io::ErrorKind::UnexpectedEof,
        StoreError::Damaged(_) => true,
        _ => false,
    }
}

/// The private state, unless the zone's has moved on since that was made.
pub fn current(home: &StateDir, zone: &State) -> Result<Option<State>, ZoneError> {
    Ok(read(home)?.filter(|private| continues(private, zone)))
}

/// Whether a private state was forked from this history of this zone, and misses none of its changes.
fn continues(private: &State, zone: &State) -> bool {
    let Some(departure) = private.departure() else { return false };
    let history = |state: &State| state.zone.as_ref().map(|z| (z.id, z.reunion.clone()));
    let zone_has_moved_on = zone.revision > departure.revision;
    !zone_has_moved_on && history(private) == history(zone)
}

/// Deletes the private state. The caller holds its lock.
pub fn remove(home: &StateDir) -> Result<(), ZoneError> {
    let path = files::OFFLINE_STATE.path(home.dir());
    Ok(fsx::remove_file(&path).and_then(|()| fsx::sync_dir(home.dir())).map_err(io_at("remove", &path))?)
}

/// Forks the zone's state. The fork takes over the unfinished copies of an `earlier` one.
fn begin(home: &StateDir, zone: &State, me: NodeId, earlier: Option<State>) -> Result<(), ZoneError> {
    let mut state = depart(zone, me);
    let unfinished = earlier.iter().flat_map(leftovers).filter(|copy| !zone.copies.contains_key(&copy.id));
    state.copies.extend(unfinished.map(|copy| (copy.id, copy)).collect::<BTreeMap<_, _>>());
    let new = files::NEW_OFFLINE_STATE.path(home.dir());
    let path = files::OFFLINE_STATE.path(home.dir());
    fsx::remove_file(&new).map_err(io_at("remove", &new))?;
    drop(Store::seed(&new, state, me)?);
    Ok(fsx::rename(&new, &path).and_then(|()| fsx::sync_dir(home.dir())).map_err(io_at("finish", &path))?)
}

impl Zone {
    /// This handle on the private state, for offline backups.
    pub fn aside(self) -> Result<Self, ZoneError> {
        let home = &self.home;
        let me = self.node();
        let lock = home.lock_offline_state()?;
        let earlier = read(home)?;
        let is_reusable = earlier.as_ref().is_some_and(|private| continues(private, &self.state));
        if !is_reusable {
            begin(home, &self.state, me, earlier)?;
        }
        let store = LocalAuthority::new(Store::open(&files::OFFLINE_STATE.path(home.dir()))?, me);
        let authority = Arc::new(OfflineStore { store, _lock: lock });
        Ok(Self { state: authority.view(), authority, epoch: None, ..self })
    }

    /// The nodes that may have offline backups, this one included. This asks the others.
    pub fn absent_nodes(&self) -> BTreeSet<NodeId> {
        let mut absent = self.authority.absent_nodes(self.node());
        if has_kept(&self.home) {
            absent.insert(self.node());
        }
        absent
    }

    /// True if this handle works on the private state.
    pub fn is_offline(&self) -> bool {
        self.state.departure().is_some()
    }

    /// A handle that also shows this node's offline backups, while the zone is unreachable. It changes nothing then.
    pub fn with_offline_backups(self) -> Result<Self, ZoneError> {
        Ok(match current(&self.home, &self.state)? {
            Some(private) => self.showing(private),
            None => self,
        })
    }
}
