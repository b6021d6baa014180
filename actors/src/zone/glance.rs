//! A read-only zone, for a home that cannot be locked: another command works there, perhaps for days, or its disk is
//! read-only.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;
use zoneward_consensus::store::Store;

use crate::home::{Home, HomeError};
use crate::zone::errors::ZoneError;
use crate::zone::{Authority, Zone};

/// The state of this moment; it takes no commands.
struct Glance {
    state: Arc<State>,
    home: PathBuf,
}

impl Authority for Glance {
    fn view(&self) -> Arc<State> {
        self.state.clone()
    }

    fn propose(&self, _: Command) -> Result<Arc<State>, ZoneError> {
        Err(HomeError::OnlySeen(self.home.clone()).into())
    }
}

impl Zone {
    /// Opens the zone as it is now without taking its home. Nothing is written there, and nothing of the zone can be changed.
    pub fn glance(dir: &Path) -> Result<Self, ZoneError> {
        let home = Arc::new(Home::guest(dir));
        let state = Arc::new(Store::glance(&home.state())?);
        Self::with_authority(home, Arc::new(Glance { state, home: dir.to_owned() }))
    }
}
