//! Handles that read a zone and cannot change it.
//!
//! A state directory cannot always be locked: another command may work there for days, or its disk is read-only.
//! Listing and restoring must work all the same. These handles use a snapshot of the state, and refuse every command.
//! The same kind of handle shows a state that is not the zone's, such as one that holds only some sources.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_consensus::store::Store;
use zoneward_model::commands::Command;
use zoneward_model::records::State;

use crate::errors::ZoneError;
use crate::follow_status::FollowStatus;
use crate::home::{StateDir, StateDirError};
use crate::state::simulated;
use crate::storage::copy_reader::{PrivateCopies, SectorOpener, Targets};
use crate::{Authority, Zone, ZoneParts};

pub type LateOpener = Box<dyn Fn() -> Result<SectorOpener, ZoneError> + Send + Sync>;

/// A snapshot of the state. It takes no commands.
struct ReadOnlyState {
    state: Arc<State>,
    home: PathBuf,
    /// The daemon behind the real state. It is still asked about continuous sources.
    daemon: Option<Arc<dyn Authority>>,
}

impl ReadOnlyState {
    fn of(dir: &Path) -> Result<(Arc<StateDir>, Arc<Self>), ZoneError> {
        let home = Arc::new(StateDir::guest(dir));
        let state = match simulated::authority(dir) {
            Some(authority) => authority.view(),
            None => Arc::new(Store::read_only(&home.state())?),
        };
        Ok((home, Arc::new(Self { state, home: dir.to_owned(), daemon: None })))
    }
}

impl Authority for ReadOnlyState {
    fn view(&self) -> Arc<State> {
        self.state.clone()
    }

    fn following(&self) -> Vec<FollowStatus> {
        match &self.daemon {
            Some(daemon) => daemon.following(),
            None => Vec::new(),
        }
    }

    fn propose(&self, _: Command) -> Result<Arc<State>, ZoneError> {
        Err(StateDirError::OnlySeen(self.home.clone()).into())
    }
}

impl Zone {
    /// Opens a snapshot of the zone without locking its state directory. Nothing of the zone can be changed.
    pub fn read_only(dir: &Path) -> Result<Self, ZoneError> {
        let (home, state) = ReadOnlyState::of(dir)?;
        Self::with_authority(home, state)
    }

    /// Like [`Self::read_only`], but opens no target.
    pub fn read_only_without_targets(dir: &Path) -> Result<Self, ZoneError> {
        let (home, state) = ReadOnlyState::of(dir)?;
        Self::without_targets(home, state)
    }

    /// Like [`Self::with_authority`], but opens no target.
    pub fn without_targets(home: Arc<StateDir>, authority: Arc<dyn Authority>) -> Result<Self, ZoneError> {
        ZoneParts::of(home, &authority.view())?.handle(authority, None, Targets::new())
    }

    /// This handle on a state that takes no commands.
    pub fn showing(self, state: impl Into<Arc<State>>) -> Self {
        let is_served_by_daemon = self.authority.ways().is_some();
        let daemon = if is_served_by_daemon { Some(self.authority.clone()) } else { None };
        let authority = Arc::new(ReadOnlyState { state: state.into(), home: self.home.dir().to_owned(), daemon });
        Self { state: authority.view(), authority, ..self }
    }

    /// Another handle, on a state that takes no commands and has these further copies.
    pub fn with_private(&self, state: State, private: PrivateCopies) -> Result<Self, ZoneError> {
        let handle = self.parts().handle(self.authority.clone(), None, self.targets.clone())?;
        let handle = Self { private, unreachable: self.unreachable.clone(), owner_keys: self.owner_keys(), ..handle };
        Ok(handle.showing(state))
    }

    /// A handle for reading, whose checkpoints hold only these sources.
    pub fn with_only(&self, is_kept: impl Fn(zoneward_sectors::ids::SourceId) -> bool) -> Result<Self, ZoneError> {
        let mut state = self.state().clone();
        for checkpoint in state.checkpoints.values_mut() {
            checkpoint.tasks.retain(|task| is_kept(task.source));
            checkpoint.forgotten_sources.retain(|source| is_kept(*source));
        }
        self.with_private(state, self.private.clone())
    }

    /// Another handle on this state, which asks no target and no daemon.
    pub fn home_alone(&self) -> Result<Self, ZoneError> {
        let state = ReadOnlyState { state: self.shared_state(), home: self.home.dir().to_owned(), daemon: None };
        self.parts().handle(Arc::new(state), None, Targets::new())
    }

    /// An opener for later. If this handle has not tried its targets, they are opened then.
    pub fn late_opener(&self) -> LateOpener {
        let has_tried_targets = !self.targets.is_empty() || !self.unreachable.is_empty();
        let has_private_copies = !self.private.is_empty();
        if has_tried_targets || has_private_copies {
            let state = self.shared_state();
            let targets = self.targets.clone();
            let context = self.opener_context();
            return Box::new(move || Ok(SectorOpener::new(&state, targets.clone(), context.clone())));
        }
        let home = self.home.clone();
        let authority = self.authority.clone();
        let owner_keys = self.owner_keys();
        Box::new(move || {
            let zone = Self::with_authority(home.clone(), authority.clone())?;
            Ok(Self { owner_keys: owner_keys.clone(), ..zone }.opener())
        })
    }
}
