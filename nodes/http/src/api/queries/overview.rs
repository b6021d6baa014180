//! Is all safe, and is there anything to do?

use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::roles::health_checker::backlog::backed_up_ms;
use zoneward_model::records::State;
use zoneward_ops::health::issues::{Headline, HealthIssue, TroubleView};
use zoneward_ops::text::units::utc_time;

use super::activity::{self, DayView, RunningView};
use super::alarms::{self, AlarmView};
use super::top::TopBar;
use crate::api::queries::restores::RestoreView;
use crate::api::routes::health_issues::{self, FoundIssues};
use crate::api::routes::safety_rating::{LevelView, LevelsView};
use crate::api::views::SourceView;
use crate::api::{Api, NodeReports, Problem};

/// A zone that repairs itself is mentioned once that has taken so long.
const REPAIRING: Duration = Duration::from_secs(60);

/// The zone at a glance.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Overview)]
pub struct OverviewView {
    #[serde(skip)]
    pub headline: Headline,
    /// As in [`zoneward_ops::health::issues::StatusSummary`].
    #[serde(skip)]
    pub begins_with_cause: bool,
    #[serde(skip)]
    pub effect: Option<HealthIssue>,
    /// No backup has ended yet.
    pub empty: bool,
    /// There are backups, but no source is left: nothing is backed up any more.
    pub no_sources: bool,
    /// A problem endangers data or keeps files from their backup, whatever the ratings say.
    pub needs_attention: bool,
    pub reliability: LevelView,
    /// `null` unless backups or restores are impaired: from rating 5 on, or after a minute at rating 4.
    pub availability: Option<LevelView>,
    /// Targets that count as off-site only because a person said so: they were found on site.
    pub on_trust: Vec<String>,
    /// All that was lost with a node or in a disaster, and is not yet restored.
    pub not_back: Vec<TroubleView>,
    /// The sources that may still have suspect files.
    pub alarms: Vec<AlarmView>,
    /// At most three things to do, the worst first.
    pub to_do: Vec<TroubleView>,
    /// Further things to do, those that were deferred included.
    pub more_to_do: usize,
    /// Whether a thing can be deferred: not from reliability 5 on, unless the zone is `empty`.
    pub may_put_off: bool,
    /// There is a source and a target.
    pub can_back_up: bool,
    pub running: Vec<RunningView>,
    /// Restores of this node that have not ended.
    pub restoring: Vec<RestoreView>,
    /// REST has these at `/troubles` and `/pause`.
    #[serde(skip)]
    pub holds: activity::WorkHolds,
    #[schema(format = DateTime)]
    pub last_backup: Option<String>,
    pub backlog: BacklogView,
    /// The target with the least space, of those that report it.
    pub room: Option<RoomView>,
    /// The target whose paid time ends first.
    pub paid: Option<PaidView>,
    /// The last 30 days, oldest first.
    pub days: Vec<DayView>,
    pub sources: Vec<SourceView>,
}

/// Changes that no backup holds. Only sources whose last backup is over a day old are measured.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = Backlog)]
pub struct BacklogView {
    pub bytes: u64,
    pub files: u64,
    /// Sources that are due to be measured, and whose node has not done it.
    pub unmeasured: u64,
    /// Sources that no backup holds.
    pub never_stored: u64,
    /// The last backup of the source that has gone longest without one.
    #[schema(format = DateTime)]
    pub since: Option<String>,
}

impl BacklogView {
    pub fn of(state: &State, reports: &NodeReports) -> Self {
        use zoneward_actors::roles::health_checker::backlog::OVERDUE_MS;
        let mut view = Self::default();
        let mut oldest = None;
        let now = zoneward_zone::util::clock::now_ms();
        for source in state.sources.values() {
            let mut tasks = state.history().rev().flat_map(|c| &c.tasks);
            view.never_stored += u64::from(!tasks.any(|task| task.source == source.id));
            let backed_up = backed_up_ms(state, source);
            oldest = Some(backed_up.min(oldest.unwrap_or(u64::MAX)));
            let found = reports.values().flat_map(|r| &r.backlog).filter(|b| b.source == source.id);
            match found.filter(|b| b.at_ms > backed_up).filter_map(|b| Some((b.bytes?, b.files))).max() {
                Some((bytes, files)) => (view.bytes, view.files) = (view.bytes + bytes, view.files + files),
                None => view.unmeasured += u64::from(now.saturating_sub(backed_up) > OVERDUE_MS),
            }
        }
        Self { since: oldest.map(utc_time), ..view }
    }
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Room)]
pub struct RoomView {
    pub target: String,
    pub free_bytes: u64,
    pub full_in_days: Option<u64>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Paid)]
pub struct PaidView {
    pub target: String,
    #[schema(format = DateTime)]
    pub until: String,
    /// Below zero once it is over.
    pub days: i64,
}

/// The overview, and the facts for its frame that come with it.
pub async fn overview(api: &Data<Api>) -> Result<(OverviewView, TopBar), Problem> {
    let reports = api.reports().await?;
    let state = api.now();
    let found = health_issues::find(api.clone(), state.clone(), reports.clone()).await?;
    let FoundIssues { levels, outlooks, brief, .. } = &found;
    let LevelsView { reliability, availability } = LevelsView::of(api, levels);
    let hindered = api.marks.repair_state(availability.number) >= REPAIRING || availability.number >= 5;
    let targets = || state.usable_targets().filter_map(|t| Some((t.name.clone(), outlooks.get(&t.id)?)));
    let room = targets()
        .filter_map(|(target, o)| Some(RoomView { target, free_bytes: o.free_bytes?, full_in_days: o.full_in_days }));
    let paid = targets()
        .filter_map(|(target, o)| Some(PaidView { target, until: utc_time(o.paid_until_ms?), days: o.renew_in_days? }));
    let view = OverviewView {
        headline: brief.headline,
        begins_with_cause: brief.begins_with_cause,
        effect: brief.effect.clone(),
        empty: brief.headline == Headline::Empty,
        no_sources: brief.headline == Headline::NoSources,
        needs_attention: brief.alarm.is_some(),
        reliability,
        availability: hindered.then_some(availability),
        on_trust: super::setup::on_trust(api, &state),
        not_back: brief.not_back.iter().map(|t| health_issues::view(api, t)).collect(),
        to_do: brief.to_do.iter().map(|t| health_issues::view(api, t)).collect(),
        alarms: alarms::standing(&state, api.node.id()),
        more_to_do: brief.more,
        may_put_off: brief.may_put_off,
        can_back_up: !state.sources.is_empty() && !state.targets.is_empty(),
        running: activity::running(api, &state, &reports, &crate::api::steps::of(api, &state, &reports)).await?,
        restoring: activity::restoring(api),
        holds: activity::WorkHolds::of(api, &state, &reports),
        last_backup: state.latest_ms(0, |c| c.is_complete().then(|| c.content_ms())).map(utc_time),
        backlog: BacklogView::of(&state, &reports),
        room: room.min_by_key(|room| room.free_bytes),
        paid: paid.min_by_key(|paid| paid.days),
        days: activity::days(api, &state, activity::DAYS).await?,
        sources: super::setup::sources(api, &state),
    };
    Ok((view, TopBar::of(api, &state, levels)))
}

/// Both ratings with every problem.
#[derive(Debug)]
pub struct Safety {
    pub headline: Headline,
    pub levels: LevelsView,
    pub troubles: Vec<TroubleView>,
}

pub async fn safety(api: &Data<Api>) -> Result<(Safety, TopBar), Problem> {
    let reports = api.reports().await?;
    let state = api.now();
    let found = health_issues::find(api.clone(), state.clone(), reports).await?;
    let troubles = found.troubles.iter().map(|t| health_issues::view(api, t)).collect();
    Ok((
        Safety { headline: found.brief.headline, levels: LevelsView::of(api, &found.levels), troubles },
        TopBar::of(api, &state, &found.levels),
    ))
}
