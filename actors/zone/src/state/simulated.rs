//! The seam at which the simulation gives several state directories one state, and lets their targets fail.
//!
//! Only a build with the feature `faults` can install a simulator. In any other, these functions do nothing.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use zoneward_targets::Target;

use crate::Authority;

pub trait Simulator: Send + Sync {
    /// The authority of a state directory. `None` if that uses its own store.
    fn authority(self: Arc<Self>, home: &Path) -> Option<Arc<dyn Authority>>;

    /// Puts its faults around a target that has been opened.
    fn wrap(self: Arc<Self>, target: Arc<dyn Target>) -> Arc<dyn Target>;
}

static SIMULATOR: OnceLock<Arc<dyn Simulator>> = OnceLock::new();

/// Returns false if this process has one already.
#[cfg(feature = "faults")]
pub fn install(simulator: Arc<dyn Simulator>) -> bool {
    SIMULATOR.set(simulator).is_ok()
}

pub(crate) fn authority(home: &Path) -> Option<Arc<dyn Authority>> {
    SIMULATOR.get()?.clone().authority(home)
}

pub(crate) fn wrap(target: Arc<dyn Target>) -> Arc<dyn Target> {
    match SIMULATOR.get() {
        Some(simulator) => simulator.clone().wrap(target),
        None => target,
    }
}
