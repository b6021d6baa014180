//! A location on its way to becoming a target: it is examined, created, and tested as a recovery would use it.
//!
//! Until the zone keeps it, any failure puts the location back as it was. One with another zone's data is only ever
//! shared.

use std::sync::Arc;

use zoneward_sectors::ids::{TargetId, ZoneAlias};
use zoneward_targets::limits::OBJECT_LEN_MAX;
use zoneward_targets::{ExistingTargetPolicy, LocationSurvey, ObjectName, Op, Target, TargetError, Url};

use super::TargetAccess;
use crate::Zone;
use crate::errors::ZoneError;
use crate::keys::sealed_key;
use crate::storage::recovery_check;
use crate::util::log::chain;

/// A location that may become a target. Nothing has been written to it.
pub(super) struct PlannedTarget<'a> {
    pub place: &'a TargetAccess,
    pub id: TargetId,
    /// The location had no marker, so the id was chosen here.
    is_new_id: bool,
}

impl<'a> PlannedTarget<'a> {
    /// A target that is there already must be `shared`, or one that the zone has removed (`is_former`), or never used,
    /// as an interrupted `init` leaves it.
    pub fn at(
        place: &'a TargetAccess,
        shared: bool,
        is_former: &dyn Fn(&dyn Target) -> bool,
    ) -> Result<Self, ZoneError> {
        // Creating the folder will say what is in its way.
        let is_no_folder = matches!(&place.url, Url::File(folder) if !folder.is_dir());
        let existing = match zoneward_targets::open(&place.url, None, place.credentials.as_ref()) {
            Ok(existing) => existing,
            Err(e) if is_no_folder || matches!(e, TargetError::Unplugged { .. }) => {
                return Ok(Self { place, id: TargetId::random(), is_new_id: true });
            }
            Err(e) => return Err(e.into()),
        };
        let id = existing.id();
        if shared || is_former(&*existing) || never_used(&*existing)? {
            return Ok(Self { place, id, is_new_id: false });
        }
        Err(TargetError::OtherTarget { op: Op::CreateTarget, what: place.url.to_string(), found: id }.into())
    }

    /// Creates the target, for the zone that has this alias on it.
    pub fn create(self, alias: ZoneAlias) -> Result<NewTarget, ZoneError> {
        let Self { place: TargetAccess { url, credentials }, id, is_new_id } = self;
        let survey = zoneward_targets::survey(url, credentials.as_ref())?;
        let undo = Undo { survey, id, alias, is_new_id };
        let handle = Arc::from(zoneward_targets::create(url, id, ExistingTargetPolicy::Refuse, credentials.as_ref())?);
        Ok(NewTarget { handle, alias, is_folder: matches!(url, Url::File(_)), undo })
    }
}

/// Whether a target has no head and no sector of any zone. A key file does not count: an interrupted `init` leaves one.
pub fn never_used(target: &dyn Target) -> Result<bool, TargetError> {
    for alias in target.list_zones()? {
        let head = target.get_object(alias, ObjectName::Pointer, OBJECT_LEN_MAX);
        let surely_has_no_head = head.is_err_and(|e| e.is_not_found());
        if !surely_has_no_head || !target.list(alias)?.sectors.iter().all(|(copy, _)| recovery_check::is_sample(*copy))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A target that is undone when this is dropped.
pub struct NewTarget {
    pub handle: Arc<dyn Target>,
    pub(super) alias: ZoneAlias,
    is_folder: bool,
    undo: Undo,
}

impl NewTarget {
    /// Fails if a recovery could not read the target with these credentials.
    pub fn check_recovery(&self) -> Result<(), ZoneError> {
        let target = &*self.handle;
        recovery_check::find_files(target, self.alias)?;
        // A file system reads sectors as it reads the key file. Elsewhere a sample is used, if it leaves no trace.
        let takes_sample =
            !self.is_folder && self.can_be_undone() && target.versioning().protection()?.versions != Some(true);
        if !takes_sample || !recovery_check::try_sample_sector(target, self.alias)? {
            target.list(self.alias)?;
        }
        Ok(())
    }

    /// Writes the owner's key file, and fails unless a recovery would find it.
    pub(super) fn put_key(&self, zone: &Zone, key_file: &[u8]) -> Result<(), ZoneError> {
        sealed_key::write_first(zone, self.undo.id, &*self.handle, key_file)?;
        Ok(recovery_check::find_key(&*self.handle, self.alias, key_file)?)
    }

    pub(super) fn can_be_undone(&self) -> bool {
        self.undo.survey.is_some()
    }

    pub(super) fn keep(mut self) -> Arc<dyn Target> {
        self.undo.survey = None;
        self.handle
    }
}

struct Undo {
    /// `None` if there is nothing to undo.
    survey: Option<LocationSurvey>,
    id: TargetId,
    alias: ZoneAlias,
    is_new_id: bool,
}

impl Drop for Undo {
    fn drop(&mut self) {
        if let Some(survey) = &self.survey
            && let Err(e) = survey.undo(self.id, self.alias, self.is_new_id)
        {
            // The next attempt reuses what is left.
            tracing::warn!(error = %chain(&e), "could not remove the files of an unused target");
        }
    }
}
