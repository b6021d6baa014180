//! A takeover is run on the mirror's node when the live one is lost, and continues from the newest available backup or
//! recovery point. It does not wait for a verification, and says when the last one was.

use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::records::{RefusedSource, State};
use zoneward_model::sources::mirrors::{MirrorVersion, MoveReason};
use zoneward_restore::mirror::moving::Readiness;
use zoneward_restore::mirror::{MirrorTrees, UpdateTrail};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sources::standby;
use zoneward_zone::home::mirrors::MirrorRecords;

use super::{ASK, MoveWaiter, MovedSource, answers, not_moved};
use crate::errors::{Failure, exit, table};
use crate::mirrors::last_moment::{TakeoverMoment, catch_up};
use crate::mirrors::ransomware_check::{SuspectFiles, finding};
use crate::mirrors::update::{bring, newest, outcome};
use crate::mirrors::{
    MirrorObserver, images, in_brief, known, own_mirror, path_of, portability, program, refused, word,
};
use crate::text::units::show_path;
use crate::{OpContext, OpOutcome};

#[derive(Debug)]
pub struct Takeover {
    pub sources: Vec<SourceId>,
    /// `None`: the newest available, and the recovery points after it.
    pub checkpoint: Option<CheckpointId>,
    /// Uses the recovery points even if they look corrupted.
    pub newest: bool,
    /// Without it, the result only says what would be done.
    pub apply: bool,
}

/// Whether the last backup that looked at a source found its files gone.
fn is_unreadable(state: &State, id: SourceId) -> bool {
    let is_gone = |code| [RefusedSource::EMPTY, RefusedSource::MOVED, RefusedSource::GONE].contains(&code);
    let ended = state.checkpoints.values().filter(|c| !c.is_running() && c.reads().any(|source| source == id));
    let Some(last) = ended.max_by_key(|c| c.seq) else { return false };
    last.refused.iter().any(|refusal| refusal.source == id && is_gone(refusal.code))
}

/// Makes this node's mirrors live, because their live node is lost. Sources must be sorted.
pub fn takeover(
    cx: &OpContext,
    request: &Takeover,
    watch: &MirrorObserver,
) -> Result<OpOutcome<Vec<MovedSource>>, Failure> {
    let state = cx.confirmed_state()?;
    let me = cx.me();
    let mut planned = Vec::new();
    let mut turns = Vec::new();
    let mut warnings = Vec::new();
    for id in &request.sources {
        let source = known(&state, *id)?;
        let path = own_mirror(&state, source, me)?.path.clone();
        // A node that has lost its folder has no work to lose, even if it responds. A guest may still run.
        if let Some(live) = source.live_device()
            && (source.has_images() || !is_unreadable(&state, *id))
            && answers(cx, live)
        {
            let live = state.label(live);
            let me = crate::errors::typed(&state.label(me));
            return Err(refused(t!("{live} still answers, and a takeover would lose its latest changes"))
                .help(t!("on {live}: zoneward mirror switch {} --to {me}", word(&source.path))));
        }
        let version = match request.checkpoint.and_then(|id| state.checkpoints.get(&id)) {
            None => newest(&state, source)?,
            Some(c) => c.version_of(*id).ok_or_else(|| {
                Failure::new(
                    table::NO_SUCH_PATH,
                    t!("checkpoint {} does not contain {}", c.seq, show_path(&source.path)),
                )
            })?,
        };
        // The live node is lost, so an obstacle is only a warning here.
        let ready = Readiness::of(cx.home(), source, path_of(own_mirror(&state, source, me)?))?;
        warnings.extend(portability::obstacle(&state, source, me, ready));
        if !request.apply {
            standby::forget_trial(cx.home(), source)?;
        }
        let obstacle = images::obstacle(cx, source, path_of(own_mirror(&state, source, me)?))?;
        warnings.extend(obstacle.map(|why| images::cannot_start(&state.label(me), &why)));
        let verified = MirrorRecords::of(cx.home(), *id).verifications()?.last;
        planned.push(MovedSource { source: *id, path, version, moment_ms: None, suspect: None, verified });
        turns.push((*id, source.mirrors.turn));
    }
    if !request.apply {
        for one in &mut planned {
            warnings.extend(add_last_moment(cx, &state, request, one, None, watch)?);
            warnings.extend(one.torn_files(&state));
            warnings.extend(own_mirror(&state, known(&state, one.source)?, me)?.report.owners.clone());
        }
        return Ok(OpOutcome::with_warnings(planned, warnings));
    }
    let mut locked = Vec::new();
    for one in &planned {
        let mut trees = watch.lock_trees(cx.home(), one.source)?;
        warnings.extend(fetch_backup(cx, request, one, &mut trees, watch)?);
        locked.push(trees);
    }
    let waiter = MoveWaiter { cx, watch, sources: &request.sources, to: me };
    let mut moved = waiter.moved(&cx.newest_state());
    for (id, trees) in request.sources.iter().zip(&mut locked) {
        if let Some(one) = moved.iter_mut().find(|one| one.source == *id) {
            one.verified = trees.verified()?;
            warnings.extend(add_last_moment(cx, &state, request, one, Some(trees), watch)?);
        }
    }
    cx.propose(Command::MoveSources { sources: turns, to: me, how: MoveReason::Takeover }).map_err(|e| {
        match e.refusal() {
            Some(RefusalCode::State) => not_moved("the live node is online again, or another mirror took over first"),
            _ => e,
        }
    })?;
    drop(locked);
    waiter.finish(&moved, &mut warnings)?;
    // Until the next backup, `latest` and the other mirrors would have the rejected files.
    if request.checkpoint.is_some() {
        (watch.say)(t!("the source is live on this node, and is being backed up"));
        // The backup stays requested, but nobody should wait long for targets that were lost with the live node.
        let has_target = state.targets.keys().any(|target| cx.reaches(*target));
        if let Err(failure) = waiter.back_up(Some(Instant::now() + if has_target { program::LIMIT } else { ASK })) {
            let why = if has_target { failure.why.unwrap_or(failure.what) } else { t!("no target can be reached") };
            warnings.push(t!("the live files are not backed up yet: {why}"));
        }
    }
    Ok(OpOutcome::with_warnings(moved, warnings))
}

/// Updates a mirror to the backup that a takeover has `planned`. Returns the warnings.
///
/// The targets may have died with the live node. Then the mirror keeps its current files, unless the user has named a
/// backup.
fn fetch_backup(
    cx: &OpContext,
    request: &Takeover,
    planned: &MovedSource,
    trees: &mut MirrorTrees,
    watch: &MirrorObserver,
) -> Result<Vec<Text>, Failure> {
    let version = planned.version;
    let may_stay = request.checkpoint.is_none() && trees.report().holds.is_some();
    let failure = match bring(cx, trees, planned.source, Some(version), &mut UpdateTrail::default(), watch) {
        Ok(done) => return Ok(outcome(done).warnings),
        Err(failure) => failure,
    };
    let is_fault_of_targets = [exit::TARGET, exit::DAMAGE].contains(&failure.exit);
    if !may_stay || !is_fault_of_targets {
        return Err(with_way_out(failure, trees, version, &planned.path));
    }
    trees.require_present()?;
    let mut warnings = Vec::new();
    if let Err(not_whole) = cx.read_zone(|zone| Ok(trees.require_whole(zone, &cx.stop())?)) {
        warnings.push(in_brief(&not_whole));
    }
    let why = in_brief(&failure);
    warnings.push(t!("cannot fetch checkpoint {}, so the files are left unchanged: {why}", version.seq));
    Ok(warnings)
}

/// Advances from a takeover's backup to the last recovery point, unless the user has named a backup. Records in `one`
/// whether the files are suspect, and returns the warnings. Without `trees` it changes no file.
fn add_last_moment(
    cx: &OpContext,
    state: &State,
    request: &Takeover,
    one: &mut MovedSource,
    trees: Option<&mut MirrorTrees>,
    watch: &MirrorObserver,
) -> Result<Vec<Text>, Failure> {
    let mut done = match request.checkpoint {
        Some(_) => OpOutcome::new(TakeoverMoment::default()),
        None => catch_up(cx, (one.source, one.version), request.newest, trees, watch)?,
    };
    one.moment_ms = done.value.at_ms;
    one.suspect = SuspectFiles::of(state, one.source, one.version, done.value.ruined);
    if !request.apply
        && let Some(SuspectFiles { alarm: Some(alarm), .. }) = &one.suspect
    {
        done.warnings.push(finding(state, cx.me(), known(state, one.source)?, alarm));
    }
    Ok(done.warnings)
}

/// Adds to a failed update how to take over with the older backup that the mirror holds.
fn with_way_out(failure: Failure, trees: &MirrorTrees, wanted: MirrorVersion, path: &[u8]) -> Failure {
    let Some(held) = trees.report().holds else { return failure };
    if held.layer == wanted.layer || failure.exit == exit::INTERRUPTED {
        return failure;
    }
    let way = t!(
        "to take over with the older files already in the mirror: zoneward mirror takeover {} --checkpoint {} --apply",
        word(path),
        held.seq
    );
    let help = match &failure.help {
        Some(help) => t!("{help}; {way}"),
        None => way,
    };
    failure.help(help)
}
