//! Stops all target disks right after a chosen change of a target, so that a fault can come at just that moment.

use std::ffi::OsStr;
use std::sync::Mutex;

use crate::util::lock;

/// A change of a target that ends one phase of the zone's work.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Milestone {
    SectorBegun,
    SectorStored,
    HeadReplaced,
    FileDeleted,
}

impl Milestone {
    /// An upload is named by its copy's id alone, and gets its extension when it is complete.
    pub fn of_new_file(name: &OsStr) -> Option<Self> {
        let name = name.to_str()?;
        if name == "pointer.json" {
            Some(Self::HeadReplaced)
        } else if name.ends_with(".zws") {
            Some(Self::SectorStored)
        } else if name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            Some(Self::SectorBegun)
        } else {
            None
        }
    }

    pub fn of_deleted_file(name: &OsStr) -> Option<Self> {
        let name = name.to_str()?;
        if name.ends_with(".zws") || name.ends_with(".zwj") { Some(Self::FileDeleted) } else { None }
    }
}

pub struct Tripwire {
    /// The number of the step that set it.
    pub step: usize,
    /// The disk that it watches. `None` stands for all targets.
    pub disk: Option<String>,
    pub milestone: Milestone,
    /// How many such changes are still to come. At 0 it has tripped.
    pub left: usize,
}

#[derive(Default)]
pub struct Tripwires {
    wires: Mutex<Vec<Tripwire>>,
    passed: Mutex<u64>,
}

impl Tripwires {
    pub fn set(&self, wire: Tripwire) {
        lock(&self.wires).push(wire);
    }

    /// Takes a step's tripwire away, and so lets the disks go on.
    pub fn remove(&self, step: usize) {
        lock(&self.wires).retain(|wire| wire.step != step);
    }

    pub fn pass(&self, disk: &str, milestone: Milestone) {
        *lock(&self.passed) += 1;
        for wire in lock(&self.wires).iter_mut() {
            if wire.milestone == milestone && wire.disk.as_deref().is_none_or(|watched| watched == disk) {
                wire.left = wire.left.saturating_sub(1);
            }
        }
    }

    /// The number of milestones so far, on all targets.
    pub fn passed(&self) -> u64 {
        *lock(&self.passed)
    }

    pub fn has_tripped(&self, step: usize) -> bool {
        lock(&self.wires).iter().any(|wire| wire.step == step && wire.left == 0)
    }

    pub fn stop_disks(&self) -> bool {
        lock(&self.wires).iter().any(|wire| wire.left == 0)
    }
}
