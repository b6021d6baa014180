//! A continuous source must be saved within seconds of each change. This module turns those changes into recovery
//! points in a [journal](crate::journal). Folders and databases each have a [`SourceFollower`], which the daemon polls.
//! Each poll (a *look*) finds new changes and passes them to a [`MomentRecorder`].
//!
//! A follower only writes to the journal. If it needs a backup, it returns a [`BackupNeed`].

mod database;
mod folder;
mod recorder;

pub use recorder::MomentRecorder;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_model::records::Source;
use zoneward_sources::ReadingDevice;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::FollowStatus;

/// The backup that a follower requests after a poll, from least to most urgent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupNeed {
    #[default]
    None,
    /// The source has changed since its base, so the hourly backup is worth making.
    Fold,
    /// Little or nothing can be recorded until there is a new base.
    Backup,
}

pub trait SourceFollower {
    /// Records new changes. A follower that fails is dropped, and a new one begins a new run after a pause. One that
    /// can continue reports its problem in `told` instead, which keeps its values between polls.
    fn look(
        &mut self,
        zone: &Zone,
        source: &Source,
        recorder: &mut MomentRecorder,
        reported: &mut FollowStatus,
    ) -> Result<BackupNeed, ZoneError>;
}

/// Begins to follow a source, if this node may read it.
pub fn follower(zone: &Zone, source: &Source, stop: &Arc<AtomicBool>) -> Result<Box<dyn SourceFollower>, ZoneError> {
    zoneward_sources::admit(ReadingDevice::of(zone), source)?;
    if source.is_database() { database::follower(zone, source, stop) } else { folder::follower(zone, source, stop) }
}
