//! The jobs on this node's folder of a mirrored source. None sets a command, or takes a folder that holds files.

use std::collections::BTreeSet;

use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::MoveReason;
use zoneward_ops::OpOutcome;
use zoneward_ops::errors::Failure;
use zoneward_ops::mirrors::{self, AddMirror, MirrorObserver, MovedSource, SettingsChange, Takeover};
use zoneward_ops::text::units::{show_path, shown, utc_time};
use zoneward_restore::mirror::PathSample;
use zoneward_sectors::ids::SourceId;

use super::{JobResult, JobWork, LINES_MAX, SourceJob};
use crate::api::Problem;
use crate::api::actions::sources::path_of;
use crate::api::queries::alarms::GoodView;
use crate::api::queries::setup::known_source;

fn watched<T>(
    job: &SourceJob,
    operation: impl FnOnce(&MirrorObserver) -> Result<OpOutcome<T>, Failure>,
) -> Result<T, Failure> {
    Ok(job.value(operation(&MirrorObserver { progress: &job.watch.files, say: &|step| job.note_step(step) })?))
}

/// The sources of one move, sorted.
pub fn together(state: &State, source: &Source, others: &[String]) -> Result<Vec<SourceId>, Problem> {
    let all = others.iter().map(|id| Ok(known_source(state, id)?.id)).chain([Ok(source.id)]);
    Ok(all.collect::<Result<BTreeSet<_>, Problem>>()?.into_iter().collect())
}

pub fn add(to: &str) -> Result<JobWork, Problem> {
    let to = path_of(to.as_bytes(), "/to")?;
    Ok(Box::new(move |cx, job| {
        let request = AddMirror { source: job.source.id, to, adopt: false, settings: SettingsChange::default() };
        let path = watched(job, |watch| mirrors::add(cx, &request, watch))?;
        Ok(JobResult { names: vec![shown(&path)], ..JobResult::default() })
    }))
}

pub fn remove() -> JobWork {
    Box::new(|cx, job| {
        let path = watched(job, |watch| mirrors::remove(cx, job.source.id, cx.me(), watch))?;
        Ok(JobResult { names: vec![shown(&path)], ..JobResult::default() })
    })
}

fn of_move(state: &State, moved: &[MovedSource]) -> JobResult {
    let as_of = moved.iter().map(|one| one.as_of_ms(state)).min().map(utc_time);
    JobResult { as_of, names: moved.iter().map(|one| show_path(&one.path)).collect(), ..JobResult::default() }
}

pub fn switch(state: &State, sources: Vec<SourceId>, to: &str) -> Result<JobWork, Problem> {
    let device = state.nodes.keys().copied().find(|id| state.label(*id) == to);
    let device = device.ok_or_else(|| Problem::value("/to", "no node has this name"))?;
    Ok(Box::new(move |cx, job| {
        let moved = watched(job, |watch| mirrors::switch(cx, (&sources, device, MoveReason::Switch), watch))?;
        Ok(of_move(&cx.state(), &moved))
    }))
}

pub fn takeover(request: Takeover) -> Result<JobWork, Problem> {
    if request.newest && request.checkpoint.is_some() {
        return Err(Problem::value("/newest", "cannot be combined with a checkpoint number"));
    }
    Ok(Box::new(move |cx, job| {
        let moved = watched(job, |watch| mirrors::takeover(cx, &request, watch))?;
        let state = cx.state();
        let mut result = of_move(&state, &moved);
        let mut good = Vec::new();
        for one in &moved {
            if let Some(suspect) = &one.suspect {
                result.suspect.push(one.source.to_string());
                good.push(suspect.good.as_ref().and_then(|good| state.checkpoints.get(&good.checkpoint)));
            }
        }
        // A source without a good backup sorts first.
        let oldest = good.into_iter().min_by_key(|backup| backup.map(|c| c.seq)).flatten();
        result.last_good = oldest.map(|c| GoodView { at: utc_time(c.started_ms), on: c.seq.to_string() });
        Ok(result)
    }))
}

pub fn rejoin(to: Option<&str>, apply: bool) -> Result<JobWork, Problem> {
    let to = to.map(|to| path_of(to.as_bytes(), "/to")).transpose()?;
    Ok(Box::new(move |cx, job| {
        let lists: Vec<PathSample> = if apply {
            vec![watched(job, |watch| mirrors::rejoin(cx, job.source.id, to.as_deref(), watch))?.1.put_aside]
        } else {
            let found = watched(job, |watch| mirrors::divergence(cx, job.source.id, to.as_deref(), watch))?;
            vec![found.both, found.here]
        };
        let names = lists.iter().flat_map(|list| &list.first).take(LINES_MAX).map(|path| show_path(path)).collect();
        Ok(JobResult { names, count: lists.iter().map(|list| list.count).sum(), ..JobResult::default() })
    }))
}
