//! A zone to look at and to restore from, where its home cannot be taken: another command works there, perhaps for days, or its
//! disk can only be read.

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
