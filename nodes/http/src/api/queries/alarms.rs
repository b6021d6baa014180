//! The alarms of sources, and those that concern the files of an answer.

pub mod ransomware;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::ransomware::CorruptedMoments;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_model::retention::alarms::{Alarm, AlarmCause, AlarmVerdict, LastGood};
use zoneward_ops::health::alarms::last_good;
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use crate::api::Api;
use crate::api::share::SourceShare;

/// A source that may have suspect files.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Alarm)]
pub struct AlarmView {
    /// The source's id, and its name as the answering node shows it.
    pub source: String,
    pub name: String,
    /// `ruined`, `changed` (most of it at once), or `unrestored` (it may be an older copy).
    #[schema(value_type = String)]
    pub cause: AlarmCause,
    /// The suspect files. For a dump or an image: percent.
    pub files: u64,
    /// The number of the checkpoint that raised it. `null` for a recovery point that no backup has judged yet.
    pub checkpoint: Option<u64>,
    #[schema(format = DateTime)]
    pub since: String,
    /// `null` if none is known, or if it was deleted.
    pub last_good: Option<GoodView>,
    /// `null` while it is open. `undone`, or else "that was me": `tagged`, `claimed` or `signed`.
    #[schema(value_type = Option<String>)]
    pub answer: Option<AlarmVerdict>,
    /// The path of its page in the console.
    pub page: String,
}

/// A checkpoint or recovery point with good files.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = GoodState)]
pub struct GoodView {
    #[schema(format = DateTime)]
    pub at: String,
    /// Give it as `on`: a checkpoint's number, or a recovery point's time.
    pub on: String,
}

impl From<LastGood> for GoodView {
    fn from(good: LastGood) -> Self {
        let at = utc_time(good.at_ms);
        Self { on: if good.is_moment { at.clone() } else { good.seq.to_string() }, at }
    }
}

pub fn address(source: impl std::fmt::Display) -> String {
    format!("sources/{source}/alarm")
}

impl AlarmView {
    pub fn of(state: &State, me: NodeId, source: &Source, alarm: &Alarm) -> Self {
        Self {
            source: source.id.to_string(),
            name: show_path(&state.name_on(me, source)),
            cause: alarm.evidence.cause,
            files: alarm.evidence.files,
            checkpoint: Some(alarm.seq),
            since: utc_time(alarm.since_ms),
            last_good: last_good(state, alarm).map(GoodView::from),
            answer: alarm.answer.map(|answer| answer.verdict),
            page: format!("/{}", address(source.id)),
        }
    }

    fn of_moment(source: &Source, taken: &TakenView) -> Self {
        Self {
            source: source.id.to_string(),
            name: taken.source.clone(),
            cause: AlarmCause::Ruined,
            files: taken.ruined,
            checkpoint: None,
            since: taken.at.clone(),
            last_good: None,
            answer: None,
            page: format!("/{}", address(source.id)),
        }
    }
}

/// The corruption in the newest recovery points, which no backup has judged yet.
pub fn of_moments(zone: &Zone, ruined: &[CorruptedMoments]) -> Vec<AlarmView> {
    let mut all = Vec::new();
    for ruin in ruined {
        let Some(source) = zone.state().source_ever(ruin.source) else { continue };
        let name = show_path(&zone.state().name_on(zone.node(), source));
        let first = TakenView { source: name, at: utc_time(ruin.since_ms), ruined: ruin.files, ..TakenView::default() };
        all.push(AlarmView { last_good: Some(ruin.good.into()), ..AlarmView::of_moment(source, &first) });
    }
    all
}

/// Adds the alarms of those sources that have none in the list yet.
pub fn merge(all: &mut Vec<AlarmView>, more: Vec<AlarmView>) {
    for alarm in more {
        if !all.iter().any(|known| known.source == alarm.source) {
            all.push(alarm);
        }
    }
}

/// One alarm for each source that may still have suspect files, in the order of the sources' ids.
pub fn standing(state: &State, me: NodeId) -> Vec<AlarmView> {
    let sources = std::collections::BTreeSet::from_iter(state.alarms().iter().map(|alarm| alarm.source));
    let view = |id| Some(AlarmView::of(state, me, state.source_ever(id)?, &state.alarm_of(id)?));
    sources.into_iter().filter_map(view).collect()
}

/// The alarms for whoever gets these names from a checkpoint or a time. No name means all. `taken` has the states that
/// were really taken, once they are known.
pub fn around(
    (api, share): (&Api, &SourceShare),
    (checkpoint, when): (CheckpointId, RestoreTime),
    taken: &[TakenView],
    names: &[Vec<u8>],
) -> Vec<AlarmView> {
    let state = api.node.cluster.view();
    let me = api.node.id();
    let mut all = Vec::new();
    if state.alarms().is_empty() && taken.iter().all(|taken| taken.ruined == 0) {
        return all;
    }
    for source in when.sources(&state, me, names) {
        if !share.covers(&state, source) {
            continue;
        }
        let name = show_path(&state.name_on(me, source));
        let taken = taken.iter().find(|taken| taken.source == name);
        let alarm = content(&state, source, (checkpoint, when), taken).and_then(|it| state.alarms_in(&it).pop());
        let reports_corruption = alarm.as_ref().is_some_and(Alarm::is_of_corruption);
        match (alarm, taken) {
            (_, Some(taken)) if taken.ruined > 0 && !reports_corruption => {
                all.push(AlarmView::of_moment(source, taken))
            }
            (Some(alarm), _) => all.push(AlarmView::of(&state, me, source, &alarm)),
            (None, _) => {}
        }
    }
    all
}

/// A checkpoint that has only this source, with the time of its content.
fn content(
    state: &State,
    source: &Source,
    (checkpoint, when): (CheckpointId, RestoreTime),
    taken: Option<&TakenView>,
) -> Option<Checkpoint> {
    let checkpoint = match taken {
        Some(taken) => state.checkpoints.values().find(|c| c.is_complete() && c.seq == taken.checkpoint)?,
        None => state.checkpoints.get(&checkpoint)?,
    };
    let mut task = checkpoint.content_of(source.id)?.clone();
    task.as_of_ms = match (taken, when) {
        (Some(taken), _) if taken.moment => taken.at.parse::<jiff::Timestamp>().ok()?.as_millisecond().unsigned_abs(),
        (None, RestoreTime::At(ms)) if source.continuous => ms,
        (None, RestoreTime::Newest) if source.continuous => now_ms(),
        _ => task.as_of_ms,
    };
    Some(Checkpoint { tasks: vec![task], ..checkpoint.clone() })
}
