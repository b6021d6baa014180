//! The changes that only a zone with several running checkpoints needs ([`crate::parallel`]).

use zoneward_base::ids::{CheckpointId, SourceId};

use super::checkpoints::{carried, next_seq};
use super::{Applied, Change, Refusal, Row, devices};
use crate::model::{Checkpoint, TaskState};
use crate::planted::{Bug, planted};

pub fn separate(c: &mut Change<'_>) -> Applied {
    devices::separate(c, &[])?;
    c.state.zone.iter_mut().for_each(|z| z.parallel = true);
    // An open checkpoint must not keep the old content of other devices from being freed.
    for x in c.state.checkpoints.select_mut(|x| x.is_running() && x.rewrite.is_none()) {
        x.tasks.retain(|t| t.state != TaskState::Carried);
        c.rows.insert(Row::Checkpoint(x.id));
    }
    Ok(())
}

/// Runs when these sources are begun. A running checkpoint that put them off may end up with the higher number, and
/// would then ask for them again.
pub fn no_longer_put_off(c: &mut Change<'_>, sources: &[SourceId]) {
    let puts_off = |x: &Checkpoint| x.is_running() && x.refused.iter().any(|r| sources.contains(&r.source));
    c.state.checkpoints.edit_unsettled(puts_off, |x| {
        x.refused.retain(|r| !sources.contains(&r.source));
        c.rows.insert(Row::Checkpoint(x.id));
    });
}

/// Makes a checkpoint the newest, just before it is stored: it gets the newest content of all sources that it did not
/// read. If another one overtook it, it gets the next number, and a date that keeps dates in the order of numbers.
pub fn take_over(c: &mut Change<'_>, id: CheckpointId) -> Applied {
    let mut x = c.state.checkpoints.get(&id).ok_or(Refusal::Unknown("the checkpoint"))?.clone();
    x.tasks.retain(|t| t.state == TaskState::Done);
    let mut others: Vec<SourceId> = match c.state.newest().filter(|_| x.rewrite.is_some()) {
        Some(newest) => newest.tasks.iter().map(|t| t.source).collect(),
        None => c.state.sources.keys().copied().collect(),
    };
    others.retain(|source| x.tasks.iter().all(|t| t.source != *source));
    x.tasks.extend(others.into_iter().filter_map(|source| carried(c.state, source)));
    x.tasks.sort_by_key(|t| t.source);
    if let Some(newest) = c.state.newest().filter(|newest| newest.seq > x.seq && !planted(Bug::OvertakenKeepsNumber)) {
        x.seq = next_seq(c.state)?;
        x.started_ms = x.tasks.iter().map(|t| t.as_of_ms).fold(x.started_ms.max(newest.started_ms), u64::max);
        x.credit_ms = x.credit_ms.max(newest.credit_ms);
        c.state.next_seq = x.seq;
        c.rows.insert(Row::Zone);
    }
    c.state.checkpoints.insert(id, x);
    Ok(())
}
