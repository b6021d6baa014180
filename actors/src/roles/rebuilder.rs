//! The rebuilder replaces a lost or damaged copy of a sector, from any copy that is left.
//!
//! The health checker finds such copies, and [`zoneward_backup::copies::copy_sector`] copies the bytes. If no copy is
//! left, the scheduler has the files backed up again.

use zoneward_model::planning::choose::WorkKind;

use super::ActorRole;
use crate::claim;

pub(super) const ROLE: ActorRole = ActorRole {
    name: "rebuilder",
    width: 1,
    choose: |state, node, busy| claim::choose(WorkKind::Rebuild, state, node, busy, |_| true),
    run: |node, work| claim::run_as("rebuild", node, &work),
};
