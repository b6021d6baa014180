//! Begins a backup for a program or a browser: opens the checkpoints, one for each node, and does not wait for them.
//!
//! A schedule or another request may open a checkpoint at the same time, so a request that loses this race is retried.
//! All its checkpoint ids are derived from the first, so that a repeated request finds them again.

use zoneward_base::message::Text;
use zoneward_model::Refusal;
use zoneward_model::planning::backup_queue::OFF_MS;
use zoneward_model::planning::gate::AwaitedWork;
use zoneward_model::planning::parallel::{CheckpointObstacle, openings};
use zoneward_model::records::{Checkpoint, CheckpointKind, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::{no_source, removed, seen, separate};
use crate::errors::convert::in_maintenance;
use crate::errors::{Failure, table};
use crate::{NodeReports, OpContext, OpOutcome};

/// How often a request is tried in all, if other ones keep coming first.
const TRIES: u32 = 3;

#[derive(Debug)]
pub struct BeginBackup {
    /// The id of the first checkpoint. The ids of the others follow from it.
    pub first: CheckpointId,
    pub kind: CheckpointKind,
    /// Empty: all sources.
    pub sources: Vec<SourceId>,
    pub allow_empty: bool,
    /// The reports that the caller already has. Asking anew takes a second if a node is offline.
    pub recent_reports: NodeReports,
}

/// Begins a backup. Sources of another, busy node are left out, unless the request names them. In a zone without a
/// usable target, the backup waits for one.
pub fn begin(cx: &OpContext, request: BeginBackup) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    let sources = match &request.sources[..] {
        [] if state.sources.values().all(|s| s.is_piped()) => return Err(no_source()),
        [] => super::all_sources(&state),
        named => named
            .iter()
            .copied()
            .chain(zoneward_sources::companions::of(&state, named).iter().map(|source| source.id))
            .collect(),
    };
    // A running backup of these sources may be deferred. It does the same work, so let it go on.
    for running in state.running_all().into_iter().filter(|c| c.reads().any(|id| sources.contains(&id))) {
        cx.ask_for(AwaitedWork::Checkpoint(running.id), state.revision)?;
    }
    separate(cx)?;
    for _ in 1..TRIES {
        if try_to_begin(cx, &request, &sources)?.is_ok() {
            return Ok(OpOutcome::new(()));
        }
    }
    try_to_begin(cx, &request, &sources)?.map(OpOutcome::new)
}

/// The inner error is worth a retry: the zone refused, because another checkpoint began after this request read the
/// state.
fn try_to_begin(cx: &OpContext, request: &BeginBackup, sources: &[SourceId]) -> Result<Result<(), Failure>, Failure> {
    let BeginBackup { first, kind, allow_empty, .. } = *request;
    let me = cx.me();
    let state = cx.confirmed_state()?;
    let all = openings(&state, sources, me, &seen(&state, &request.recent_reports, OFF_MS));
    let is_mine = |id: &SourceId| state.sources.get(id).is_some_and(|s| state.can_read(me, s));
    // A blocked source of another node is left out, unless it was named or nothing else can begin.
    let needs_all = all.is_empty() || !request.sources.is_empty();
    let mut needed = sources.iter().filter(|id| needs_all || is_mine(id));
    match needed.find_map(|id| state.obstacle(*id)) {
        Some(CheckpointObstacle::Running(running)) => return Err(busy(running)),
        Some(CheckpointObstacle::Maintenance(_)) => return Err(in_maintenance(Text::of(&Refusal::Maintenance))),
        None => {}
    }
    let mut all = all.into_iter();
    let own = all.next().ok_or_else(removed)?;
    if let Err(refused) = cx.propose(own.open(first, kind, allow_empty)) {
        let now = cx.confirmed_state()?;
        let is_overtaken = !now.checkpoints.contains_key(&first) && now.next_seq > state.next_seq;
        return if is_overtaken { Ok(Err(refused)) } else { Err(refused) };
    }
    let mut rest = own.commands(first);
    rest.extend(all.zip(further_ids(first)).map(|(other, id)| other.open(id, kind, allow_empty)));
    if !rest.is_empty() {
        cx.propose_all(rest)?;
    }
    Ok(Ok(()))
}

fn busy(checkpoint: &Checkpoint) -> Failure {
    let what = t!("checkpoint {} is still being created", checkpoint.seq);
    Failure::new(table::CONFLICT, &what).conflict(what)
}

/// The ids of a request's further checkpoints follow from the first, so that a repeated request finds them.
fn further_ids(first: CheckpointId) -> impl Iterator<Item = CheckpointId> {
    (0u32..).filter_map(move |n| sha256(&[&first.0, &n.to_be_bytes()]).0.first_chunk().copied().map(CheckpointId))
}

/// The further checkpoints of the request that began `first`.
pub fn companions(state: &State, first: CheckpointId) -> impl Iterator<Item = &Checkpoint> {
    further_ids(first).take(state.sources_ever().count()).filter_map(|id| state.checkpoints.get(&id))
}
