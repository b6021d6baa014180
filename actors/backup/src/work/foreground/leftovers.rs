//! A killed command leaves open sectors in the state, and unfinished files on the targets. The next one cleans up.
//!
//! The clean-up treats all open work as interrupted, which is true only while the command holds the state directory's
//! lock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_model::commands::Command;
use zoneward_model::planning::plan::{Work, plan};
use zoneward_model::records::{CopyState, MemberState, RawSector};
use zoneward_sectors::ids::{CopyId, SectorId, ZoneAlias};
use zoneward_targets::Target;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::parallel;

use super::{Runner, end_stale_leases};

/// Time that the leftovers of one target may take; the rest is left to the next run.
const TIDY_TIME: Duration = Duration::from_secs(60);

/// Deletes the leftovers of an interrupted run: files of sectors that were abandoned.
pub fn tidy(zone: &mut Zone) -> Result<(), ZoneError> {
    UnfinishedSectors::list(zone).tidy(zone)
}

/// The unfinished sectors on each target.
pub(in crate::work) struct UnfinishedSectors(Vec<(Arc<dyn Target>, ZoneAlias, Vec<CopyId>)>);

impl UnfinishedSectors {
    pub fn list(zone: &Zone) -> Self {
        // During an offline backup, the zone may be writing them.
        if zone.is_offline() {
            return Self(Vec::new());
        }
        Self(parallel::each(zone.targets(), |(id, target)| {
            let alias = zone.keys().alias(*id);
            // A target that cannot be tidied now keeps its leftovers until it can; the others must not wait for it.
            (target.clone(), alias, target.list_incoming(alias).unwrap_or_default())
        }))
    }

    pub fn tidy(self, zone: &mut Zone) -> Result<(), ZoneError> {
        for (target, alias, mut copies) in self.0 {
            copies.retain(|copy| !can_resume(zone, *copy));
            // A target that invents leftovers must not hold up this run.
            let begun = Instant::now();
            for copy in copies {
                if begun.elapsed() > TIDY_TIME {
                    break;
                }
                let discarded = target.discard_incoming(alias, copy);
                zoneward_zone::util::log::dropped("remove the leftovers of an interrupted copy", discarded);
            }
        }
        give_up_cut_work(zone, |_| true)?;
        remove_given_up(zone)
    }
}

/// True for a further copy of content that was interrupted. Its sector is sealed, so its key meets the same bytes
/// again. A first copy is abandoned with its sector.
fn can_resume(zone: &Zone, copy: CopyId) -> bool {
    let state = zone.state();
    let Some(copy) = state.copies.get(&copy) else { return false };
    if copy.state != CopyState::Open || zone.is_offline() {
        return false;
    }
    // Only members get a lease, and a target server takes the rest only under a newer one.
    let is_member = state.nodes.get(&zone.node()).is_some_and(|node| node.standing == MemberState::Member);
    let is_still_wanted = state.stays(copy) && state.usable_targets().any(|target| target.id == copy.target);
    let Some(sector) = state.sectors.get(&copy.sector) else { return false };
    is_member && is_still_wanted && sector.is_sealed() && !sector.system
}

/// Every run plans these deletions again until their target can be reached, so a failure is not reported here.
fn remove_given_up(zone: &mut Zone) -> Result<(), ZoneError> {
    let is_removal = |work: &Work| matches!(work, Work::RemoveCopy { .. });
    if !plan(zone.state()).iter().any(is_removal) {
        return Ok(());
    }
    Runner::new(zone, 1, &Arc::default()).run(zone, |_, work| is_removal(work))
}

/// Abandons open system sectors, and the open copies of sealed sectors that cannot be resumed. Nobody else works in
/// this state directory, so all of those were interrupted. `is_meant` chooses the sectors whose copies are checked.
pub(super) fn give_up_cut_work(zone: &mut Zone, is_meant: fn(&RawSector) -> bool) -> Result<(), ZoneError> {
    let state = zone.state();
    let systems: Vec<SectorId> =
        state.sectors.unsettled().filter(|s| s.system && !s.is_sealed()).map(|s| s.id).collect();
    let mut copies = Vec::new();
    for copy in state.copies.unsettled() {
        if copy.state == CopyState::Open
            && let Some(sector) = state.sectors.get(&copy.sector)
            && sector.is_sealed()
            && is_meant(sector)
        {
            copies.push(copy.id);
        }
    }
    end_stale_leases(zone)?;
    for sector in systems.into_iter().filter(|s| zone.state().sectors.contains_key(s)).collect::<Vec<_>>() {
        zone.propose(Command::AbandonSector { sector })?;
    }
    for copy in copies {
        if !can_resume(zone, copy) {
            zone.propose(Command::AbandonCopy { copy })?;
        }
    }
    Ok(())
}
