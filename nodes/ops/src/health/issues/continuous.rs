//! The problems of continuous sources.

use zoneward_actors::node::NodeReport;
use zoneward_model::records::Source;
use zoneward_zone::follow_status::FollowStatus;

use super::{HealthInputs, HealthIssue, HealthIssueKind, NIGHT_MS, Severity, device_name, sleeps};
use crate::i18n::next_commands::path_text;

/// A server or a router restarts within this time.
const LASTING_MS: u64 = 5 * 60_000;
/// A follower that has confirmed nothing for this long is hung. A scan of a large folder takes less.
const STALLED_MS: u64 = 30 * 60_000;

impl HealthInputs<'_> {
    pub(super) fn of_continuous(&self, s: &Source, all: &mut Vec<HealthIssue>) {
        let mut awake = self.reports.values().filter(|r| self.is_awake(r.node));
        match awake.find_map(|r| Some((r, r.following.iter().find(|f| f.source == s.id)?))) {
            Some((report, following)) => self.of_follower(s, report, following, all),
            None => all.extend(self.of_unfollowed(s)),
        }
    }

    fn of_unfollowed(&self, s: &Source) -> Option<HealthIssue> {
        let readers: Vec<_> = self.state.readers(s).collect();
        let last = self.state.bases(s.id).pop().map(|base| base.2.node).filter(|node| readers.contains(node));
        let node = last.or(readers.first().copied())?;
        let device = device_name(self.state, node);
        let path = path_text(&self.state.full_name(s));
        if self.here.daemon.is_none() {
            // There are no reports, so nothing is known of other nodes.
            return (node == self.here.me)
                .then(|| self.on_source(s.id, HealthIssueKind::MomentsNeedDaemon {}).on(device));
        }
        // The files of a laptop do not change while it sleeps. Those of a share do.
        let is_expected = match self.reports.get(&node) {
            Some(report) if self.is_awake(node) => {
                self.now_ms.saturating_sub(report.started_ms.max(s.added_ms)) < STALLED_MS
            }
            _ => !readers.iter().any(|reader| self.is_awake(*reader)),
        };
        let kind = HealthIssueKind::SourceUnfollowed { path, off: (!self.is_awake(node)).then_some(device) };
        Some(self.on_source(s.id, kind).rated_if(is_expected, Severity::Info))
    }

    fn of_follower(&self, s: &Source, report: &NodeReport, f: &FollowStatus, all: &mut Vec<HealthIssue>) {
        let about = |kind| self.on_source(s.id, kind).on(device_name(self.state, report.node));
        let path = || path_text(&self.state.full_name(s));
        // These times are by the follower's clock.
        let own_ahead_ms = self.reports.get(&self.here.me).map_or(0, |own| own.clock_ahead_ms);
        let clock_ms = report.at_ms.saturating_add_signed(report.clock_ahead_ms.saturating_sub(own_ahead_ms));
        let age = |ms: u64| clock_ms.saturating_sub(ms);
        if let Some(why) = f.trouble.clone() {
            let is_read = self.state.running_all().iter().any(|c| c.reads().any(|id| id == s.id));
            let is_first = is_read && self.state.bases(s.id).is_empty();
            let is_new = f.trouble_since_ms.is_none_or(|ms| age(ms) < LASTING_MS);
            let stopped = about(HealthIssueKind::MomentsStopped { path: path(), why }).since(f.trouble_since_ms);
            all.push(stopped.rated_if(is_new || is_first, Severity::Info));
        } else if let Some(ms) = f.mark.map(|mark| mark.span.until_ms).filter(|ms| age(*ms) >= STALLED_MS) {
            all.push(about(HealthIssueKind::SourceUnfollowed { path: path(), off: None }).since(ms));
        }
        if let Some(ms) = f.unsent_since_ms.filter(|ms| age(*ms) >= LASTING_MS) {
            // A laptop may be away from its targets all day.
            let is_out = sleeps(report) && age(ms) < NIGHT_MS;
            all.push(
                about(HealthIssueKind::MomentsUnsent { why: f.unsent_why.clone() })
                    .since(ms)
                    .rated_if(is_out, Severity::Info),
            );
        }
        all.extend(f.polled.clone().map(|why| about(HealthIssueKind::SourcePolled { path: path(), why })));
        if f.missed > 0 {
            all.push(about(HealthIssueKind::ChangesMissed { path: path(), changes: f.missed }));
        }
        if f.late > 0 {
            all.push(about(HealthIssueKind::FilesLate { path: path(), files: f.late }));
        }
    }
}
