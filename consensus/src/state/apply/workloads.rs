//! The setting and the results of drills.

use zoneward_base::ids::SourceId;

use super::{Applied, Change, Refusal, Row};
use crate::limits::WHY_LEN_MAX;
use crate::workloads::{DRILLS_LEVEL, Drill, Drills, DrillsChange, PutOff};

pub fn change_drills(c: &mut Change<'_>, id: SourceId, change: &DrillsChange) -> Applied {
    let source = c.state.sources.get_mut(&id).filter(|s| s.is_database()).ok_or(Refusal::Unknown("the source"))?;
    match change {
        DrillsChange::Switch { on } => {
            let has_failed = source.drill.as_ref().is_some_and(|last| last.failure.is_some());
            *source.drills = Drills { is_on: Some(*on), misses: has_failed.into(), put_off: None };
        }
        DrillsChange::PutOff { why, .. } if why.len() > WHY_LEN_MAX => return Err(Refusal::Range("the reason")),
        DrillsChange::PutOff { seq, why } => {
            source.drills.misses = source.drills.misses.saturating_add(1);
            source.drills.put_off = Some(PutOff { at_ms: c.now, seq: *seq, why: why.clone() });
        }
    }
    c.need_level(DRILLS_LEVEL);
    c.rows.insert(Row::Source(id));
    Ok(())
}

pub fn drilled(c: &mut Change<'_>, id: SourceId, seq: u64, failure: Option<&str>) -> Applied {
    let source = c.state.sources.get_mut(&id).filter(|s| s.takes_drills()).ok_or(Refusal::Unknown("the source"))?;
    if failure.is_some_and(|why| why.len() > WHY_LEN_MAX) {
        return Err(Refusal::Range("the reason"));
    }
    let proven_ms = if failure.is_none() { Some(c.now) } else { source.drill.as_ref().and_then(|d| d.proven_ms) };
    source.drill = Some(Drill { at_ms: c.now, node: c.node, seq, failure: failure.map(str::to_owned), proven_ms });
    // Below their level, `drills` must stay empty.
    if source.has_auto_drill() {
        source.drills.misses = if failure.is_none() { 0 } else { source.drills.misses.saturating_add(1) };
        source.drills.put_off = None;
    }
    c.rows.insert(Row::Source(id));
    Ok(())
}
