//! The results of drills.

use zoneward_base::ids::SourceId;

use super::{Applied, Change, Refusal, Row};
use crate::limits::WHY_LEN_MAX;
use crate::workloads::{DRILLS_LEVEL, Drill, DrillsChange};

pub fn change_drills(c: &mut Change<'_>, id: SourceId, change: &DrillsChange) -> Applied {
    let source = c.state.sources.get_mut(&id).filter(|s| s.takes_drills()).ok_or(Refusal::Unknown("the source"))?;
    match change {
        DrillsChange::Switch { on } => source.drills.is_on = *on,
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
    c.rows.insert(Row::Source(id));
    Ok(())
}
