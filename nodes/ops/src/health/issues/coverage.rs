//! Finds sources whose backups succeed, but do not do what the owner expects: they have no file, nothing starts them,
//! they lack a mount, or another source has stored the same files without their restrictions.

use zoneward_actors::roles::health_checker::backlog::last_backup_ms;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::Source;
use zoneward_model::sources::workloads::Workload;
use zoneward_sources::companions;
use zoneward_sources::excludes::restricted::{EarlierCopies, RecordedPaths, earlier_copies};
use zoneward_sources::kinds::docker::unsaved_mounts;

use super::{HealthInputs, HealthIssue, HealthIssueKind};
use crate::i18n::next_commands::path_text;

/// A backup counts as recent for this long. A daily job of cron is late by then, as a daily schedule is.
const RECENT_MS: u64 = 2 * DAY_MS;

impl HealthInputs<'_> {
    pub(super) fn of_coverage(&self, source: &Source, all: &mut Vec<HealthIssue>) {
        all.extend(self.of_empty(source));
        all.extend(self.of_unscheduled(source));
        if source.workload() == Some(Workload::Docker) {
            for mount in unsaved_mounts(self.state, source) {
                let kind = HealthIssueKind::MountUnsaved {
                    path: self.path_of(source),
                    mount: crate::text::units::shown(mount),
                };
                all.push(self.on_source(source.id, kind).part(mount.display()));
            }
        }
        // Earlier backups of the outer source are named when this source is added.
        for EarlierCopies { outer, first, last } in earlier_copies(self.state, source, source.added_ms, &|_, _| None) {
            let readable = source.write_only && !outer.write_only;
            let kind = HealthIssueKind::UnrestrictedCopies { outer: self.path_of(outer), first, last, readable };
            all.push(self.on_source(source.id, kind).part(outer.id));
        }
    }

    fn path_of(&self, source: &Source) -> String {
        path_text(&self.state.full_name(source))
    }

    fn of_empty(&self, source: &Source) -> Option<HealthIssue> {
        let task = self.state.newest_task(source.id)?;
        let stats = &task.stats;
        let is_reported_otherwise = stats.unread > 0 || stats.is_part() || source.taken_ms.is_some();
        // A new bucket is empty for a good reason, and has no disk that could be unmounted.
        let should_have_files = self.state.is_folder(source) || source.is_remote() || stats.excluded > 0;
        let has_restricted_folder = RecordedPaths::of(task).count() > 0;
        if stats.files > 0 || is_reported_otherwise || !should_have_files || has_restricted_folder {
            return None;
        }
        let kind = HealthIssueKind::SourceEmpty { path: self.path_of(source), excluded: stats.excluded };
        Some(self.on_source(source.id, kind))
    }

    /// A source that was never backed up has the finding `never-stored`.
    fn of_unscheduled(&self, source: &Source) -> Option<HealthIssue> {
        let state = self.state;
        let has_reader = source.nodes.is_empty() || source.nodes.iter().any(|node| !state.is_removed_or_faulty(*node));
        if source.is_read_on_request() || source.continuous || !has_reader || companions::is_scheduled(state, source) {
            return None;
        }
        let backed_up_ms = last_backup_ms(state, source)?;
        let age_ms = self.now_ms.saturating_sub(backed_up_ms);
        if age_ms <= RECENT_MS {
            return None;
        }
        let schedules = &state.policy.schedules;
        let paused = schedules.iter().find(|(_, schedule)| schedule.drill.is_none() && schedule.covers(source));
        let schedule = match paused {
            Some((name, _)) => name.clone(),
            None => {
                (1..=schedules.len() + 1).map(|n| format!("daily-{n}")).find(|name| !schedules.contains_key(name))?
            }
        };
        let kind = HealthIssueKind::SourceUnscheduled {
            path: self.path_of(source),
            age_ms,
            schedule,
            paused: paused.is_some(),
        };
        Some(self.on_source(source.id, kind).since(backed_up_ms + RECENT_MS))
    }
}
