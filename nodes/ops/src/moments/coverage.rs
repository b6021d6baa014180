//! A continuous source can be restored at any time that its journals cover, but journals have gaps, and their newest
//! part may be only on the node itself.
//!
//! This file joins the covered spans from the zone's state, the state directory's journals and the daemons' reports,
//! without asking a target. It must not promise a time that would be lost with the node: it warns of delayed changes,
//! and omits the times of a journal that the targets have lost.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::journal::survey::has_lost_changes;
use zoneward_backup::journal::timeline::{Timeline, joined, stored_times};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::follow_status::FollowStatus;
use zoneward_zone::util::log::dropped;

use crate::health::status::NodeStatus;
use crate::i18n::next_commands;
use crate::text::time_input::exact;
use crate::text::units::{plural, show_path, utc_time};

/// The warning for a source whose journal is intact on no target.
const JOURNAL_LOST: &str =
    "no target has a complete journal of its newest recovery points. Run a backup on its node to protect them again";

/// Each time from one end to the other can be restored.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Span)]
pub struct SpanView {
    #[schema(format = DateTime)]
    pub from: String,
    #[schema(format = DateTime)]
    pub until: String,
}

impl From<TimeSpan> for SpanView {
    fn from(span: TimeSpan) -> Self {
        Self { from: utc_time(span.from_ms), until: utc_time(span.until_ms) }
    }
}

/// The times of a source that count as covered.
#[derive(Debug)]
pub struct CoveredTimes {
    /// In order, with a gap between any two.
    pub spans: Vec<TimeSpan>,
    /// Why recorded times are left out.
    pub warning: Option<&'static str>,
}

impl CoveredTimes {
    /// The state directory may still have the `recorded` times of a journal that the targets have lost. They would be
    /// lost with the node.
    pub fn of(state: &State, source: SourceId, mut recorded: Vec<TimeSpan>) -> Self {
        if has_lost_changes(state, source) {
            return Self { spans: stored_times(state, source), warning: Some(JOURNAL_LOST) };
        }
        recorded.extend(stored_times(state, source));
        Self { spans: joined(recorded), warning: None }
    }
}

/// Whether a source is continuous, or a kept backup may have recovery points of it.
pub fn has_moments(state: &State, source: &Source) -> bool {
    source.continuous || (state.has_moments() && !state.bases(source.id).is_empty())
}

/// The whole seconds within a span, which are easier to type. A shorter span stays as it is.
pub fn in_seconds(span: TimeSpan) -> TimeSpan {
    let from_ms = span.from_ms.next_multiple_of(1000);
    let until_ms = span.until_ms / 1000 * 1000;
    if from_ms <= until_ms { TimeSpan { from_ms, until_ms } } else { span }
}

/// The protection of a continuous source, as far as it is known without asking a target.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Coverage)]
pub struct CoverageView {
    pub source: String,
    /// The ends of the newest span without a gap; `null` if no recovery point is known.
    #[schema(format = DateTime)]
    pub covered_since: Option<String>,
    #[schema(format = DateTime)]
    pub covered_until: Option<String>,
    /// Gaps before it. Those since the source's last backup may not be counted yet.
    pub gaps: usize,
    /// The time of the oldest change that no target has yet.
    #[schema(format = DateTime)]
    pub unsent_since: Option<String>,
    #[serde(skip)]
    pub newest: Option<TimeSpan>,
    #[serde(skip)]
    pub unsent_since_ms: Option<u64>,
    #[serde(skip)]
    unsent_why: Option<Text>,
    #[serde(skip)]
    warning: Option<&'static str>,
    #[serde(skip)]
    name: Vec<u8>,
}

impl CoverageView {
    /// From the state and the reports of daemons. `None` unless the source is continuous.
    pub fn of(state: &State, me: NodeId, source: &Source, following: &[FollowStatus]) -> Option<Self> {
        if !source.continuous {
            return None;
        }
        Some(Self::with(Vec::new(), state, me, source, following))
    }

    /// Of all continuous sources, with the journals in this state directory.
    pub fn all(zone: &Zone, daemon: Option<&NodeStatus>) -> Vec<Self> {
        let sources: Vec<_> = zone.state().sources.values().filter(|source| source.continuous).collect();
        let mut timeline = Timeline::default();
        if !sources.is_empty() {
            dropped(
                "read the journals in the state directory",
                zone.home_alone().map(|home| timeline = Timeline::read(&home)),
            );
        }
        let reports = daemon.into_iter().flat_map(|status| status.reports.values());
        let following: Vec<_> = reports.flat_map(|report| report.following.clone()).collect();
        sources.iter().map(|s| Self::with(timeline.covered(s.id), zone.state(), zone.node(), s, &following)).collect()
    }

    fn with(mut spans: Vec<TimeSpan>, state: &State, me: NodeId, source: &Source, following: &[FollowStatus]) -> Self {
        let own = following.iter().filter(|f| f.source == source.id);
        spans.extend(own.clone().filter_map(|f| Some(f.mark?.span)));
        let CoveredTimes { spans, warning } = CoveredTimes::of(state, source.id, spans);
        let unsent_why = own.clone().find_map(|f| f.unsent_why.clone());
        let newest = spans.last().copied();
        let unsent_since_ms = own.filter_map(|f| f.unsent_since_ms).min();
        let name = state.name_on(me, source);
        Self {
            source: show_path(&name),
            covered_since: newest.map(|span| utc_time(span.from_ms)),
            covered_until: newest.map(|span| utc_time(span.until_ms)),
            gaps: spans.len().saturating_sub(1),
            unsent_since: unsent_since_ms.map(utc_time),
            newest,
            unsent_since_ms,
            unsent_why,
            warning,
            name,
        }
    }

    /// The lines of `status`. A time that only the state directory covers is lost with the node.
    pub fn lines(&self) -> impl Iterator<Item = Text> {
        let mut lines = vec![self.text()];
        if let Some(since_ms) = self.unsent_since_ms
            && let Some(why) = &self.unsent_why
        {
            let since = exact(since_ms / 1000 * 1000);
            lines.push(t!("but its changes since {since} are not on any target yet: {why}"));
        }
        if let Some(warning) = self.warning {
            lines.push(Text::from(warning));
        }
        lines.into_iter()
    }

    fn text(&self) -> Text {
        let source = &self.source;
        let path = next_commands::path(&self.name);
        let gaps = plural(self.gaps as u64, "gap", "gaps");
        let Some(newest) = self.newest else {
            return t!(
                "this node knows of no recovery points for {source}. To query the targets: zoneward versions {path}"
            );
        };
        let newest = in_seconds(newest);
        let from = exact(newest.from_ms);
        let until = exact(newest.until_ms);
        if self.gaps == 0 {
            t!("{source} has recovery points from {from} to {until}")
        } else {
            t!("{source} has recovery points from {from} to {until}, with {gaps} before that: zoneward versions \
                 {path}")
        }
    }
}
