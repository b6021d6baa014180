//! A drill starts the backup of a database or a machine, to verify that it works. This module records the result of
//! each source's last drill, and whether the source's node runs drills automatically.

use zoneward_base::ids::SourceId;
use zoneward_base::message::Text;

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::limits::WHY_LEN_MAX;
use crate::sources::workloads::{AutomaticDrills, DeferredDrill, DrillRecord, DrillsChange};

pub fn change_drills(change: &mut StateChange<'_>, id: SourceId, request: &DrillsChange) -> ApplyResult {
    let source = change.state.sources.get_mut(&id).filter(|s| s.is_database()).ok_or(Refusal::Unknown("the source"))?;
    match request {
        DrillsChange::Switch { on } => {
            let has_failed = source.drill.as_ref().is_some_and(|last| last.failure.is_some());
            let misses = if has_failed { 1 } else { 0 };
            *source.drills = AutomaticDrills { is_on: Some(*on), misses, put_off: None };
        }
        DrillsChange::PutOff { why, .. } if why.english().len() > WHY_LEN_MAX => {
            return Err(Refusal::Range("the reason"));
        }
        DrillsChange::PutOff { seq, why } => {
            source.drills.misses = source.drills.misses.saturating_add(1);
            source.drills.put_off = Some(DeferredDrill { at_ms: change.now, seq: *seq, why: why.clone() });
        }
    }
    change.rows.insert(StateRow::Source(id));
    Ok(())
}

pub fn drilled(change: &mut StateChange<'_>, id: SourceId, seq: u64, failure: Option<&Text>) -> ApplyResult {
    let source =
        change.state.sources.get_mut(&id).filter(|s| s.takes_drills()).ok_or(Refusal::Unknown("the source"))?;
    if let Some(why) = failure
        && why.english().len() > WHY_LEN_MAX
    {
        return Err(Refusal::Range("the reason"));
    }
    let proven_ms = if failure.is_none() { Some(change.now) } else { source.drill.as_ref().and_then(|d| d.proven_ms) };
    source.drill =
        Some(DrillRecord { at_ms: change.now, node: change.node, seq, failure: failure.cloned(), proven_ms });
    // Below their level, `drills` must stay empty.
    if source.has_auto_drill() {
        source.drills.misses = if failure.is_none() { 0 } else { source.drills.misses.saturating_add(1) };
        source.drills.put_off = None;
    }
    change.rows.insert(StateRow::Source(id));
    Ok(())
}
