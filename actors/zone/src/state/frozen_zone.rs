//! A snapshot of a zone, for readers that run for hours, such as a mount.
//!
//! Such a reader must not block backups, so the snapshot holds no lock on the state directory. It does not see data
//! that was stored later. Targets come and go meanwhile, so one that is not open is retried when a read needs it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use zoneward_model::records::{Copy as BackupCopy, CopyState, State};
use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::format::sector_reader::{SectorReadError, SectorReader};
use zoneward_sectors::ids::{LayerId, NodeId, TargetId};
use zoneward_targets::{Flow, Target};

use crate::catalogs::Catalogs;
use crate::catalogs::seek::Seeker;
use crate::errors::ZoneError;
use crate::home::StateDir;
use crate::storage::borrowed_targets::Lenders;
use crate::storage::copy_reader::{OpenerContext, SectorOpener, Targets};
use crate::storage::distance::TargetDistance;
use crate::{Zone, open_target};

/// The retry delay for a target that could not be opened.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub struct FrozenZone {
    /// The node whose state directory it is.
    pub node: NodeId,
    state: Arc<State>,
    context: OpenerContext,
    reach: Mutex<OpenTargets>,
    flow: Flow,
    lenders: Option<Arc<dyn Lenders>>,
}

struct OpenTargets {
    targets: Targets,
    /// When each target was last retried.
    tried: HashMap<TargetId, Instant>,
    opener: SectorOpener,
}

impl std::fmt::Debug for FrozenZone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FrozenZone(revision {})", self.state.revision)
    }
}

impl Zone {
    /// A frozen view of the zone, for reading after the state directory is released.
    pub fn still(&self) -> FrozenZone {
        let context = OpenerContext { home: Arc::new(StateDir::guest(self.home.dir())), ..self.opener_context() };
        let state = self.shared_state();
        let targets = self.targets().clone();
        let opener = SectorOpener::new(&state, targets.clone(), context.clone());
        let reach = Mutex::new(OpenTargets { targets, tried: HashMap::new(), opener });
        FrozenZone { node: self.node(), state, context, reach, flow: self.flow.clone(), lenders: self.authority.ways() }
    }
}

impl FrozenZone {
    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn home(&self) -> &StateDir {
        &self.context.home
    }

    pub fn fingerprint_key(&self) -> &[u8; 32] {
        self.context.keys.fingerprint_key()
    }

    fn reach(&self) -> MutexGuard<'_, OpenTargets> {
        self.reach.lock()
    }

    fn opener_of(&self, targets: Targets) -> SectorOpener {
        SectorOpener::new(&self.state, targets, self.context.clone())
    }

    /// Tries to open a target, unless it is open or has just been tried.
    fn retry_target(&self, id: TargetId) {
        let Some(record) = self.state.targets.get(&id) else { return };
        {
            let mut reach = self.reach();
            let was_just_tried = reach.tried.get(&id).is_some_and(|at| at.elapsed() < RETRY_AFTER);
            if reach.targets.contains_key(&id) || was_just_tried {
                return;
            }
            reach.tried.insert(id, Instant::now());
        }
        // Without the lock, because this may run into a timeout.
        let opened = open_target(record, &self.context.keys, Some(self.home())).ok().or_else(|| self.borrow_target(id));
        if let Some(target) = opened {
            let mut reach = self.reach();
            reach.targets.insert(id, self.flow.govern(target));
            reach.opener = self.opener_of(reach.targets.clone());
        }
    }

    /// Opens a target through another node.
    fn borrow_target(&self, id: TargetId) -> Option<Arc<dyn Target>> {
        let lenders = self.lenders.as_ref()?;
        lenders.find(id).open(&self.state, id, lenders.line(id))
    }

    /// An opener that remembers no failures. Closed targets are retried first.
    fn new_opener(&self) -> SectorOpener {
        for id in self.state.targets.keys() {
            self.retry_target(*id);
        }
        self.opener_of(self.reach().targets.clone())
    }

    /// A seeker that keeps up to `capacity` bytes of catalog parts open.
    pub fn seeker(self: &Arc<Self>, capacity: usize) -> Seeker {
        let still = self.clone();
        Seeker::new(&self.context.home, &self.context.table, capacity, Box::new(move || Ok(still.new_opener())))
    }

    pub fn entries(&self, layers: &[LayerId]) -> Result<MergedEntries, ZoneError> {
        let opener = self.new_opener();
        Ok(Catalogs { home: self.home(), state: &self.state, opener: &opener }.entries(layers)?)
    }

    /// The copies of the sector with this number in the sector table: intact ones first, and of those the nearest.
    pub(crate) fn copies(&self, number: u32) -> Vec<&BackupCopy> {
        let Some(sector) = self.context.table.id(number) else { return Vec::new() };
        let mut all: Vec<_> = self.state.copies.of(sector).filter(|c| c.state != CopyState::Open).collect();
        let reach = self.reach();
        let distance = |c: &BackupCopy| match reach.targets.get(&c.target) {
            Some(target) => TargetDistance::to(&**target, &self.state, self.node),
            // A disk may be back, and is quick to try.
            None if self.state.targets.get(&c.target).is_some_and(|t| t.is_disk()) => TargetDistance::LentDisk,
            None => TargetDistance::Detour,
        };
        // One that is known to be damaged comes last: some of it may still be read.
        all.sort_by_key(|c| (c.state != CopyState::Stored, distance(c)));
        all
    }

    pub(crate) fn target_name(&self, id: TargetId) -> &str {
        self.state.targets.get(&id).map_or("?", |t| &t.name)
    }

    /// Opens one copy, with a fallback to the others for its damaged parts.
    pub(crate) fn open(&self, copy: &BackupCopy) -> Result<SectorReader, SectorReadError> {
        self.retry_target(copy.target);
        self.opener().copy_or_others(copy)
    }

    /// An opener for the targets that are open now.
    pub fn opener(&self) -> SectorOpener {
        self.reach().opener.clone()
    }
}
