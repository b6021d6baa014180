//! Metrics for Prometheus. Only what the zone knows reliably; names and units as in docs/dev/metrics.md. Labels are
//! names that people gave, never ids, hashes or paths: a source is called by the last part of its path.

mod names;
pub mod tally;

use std::collections::BTreeMap;
use std::fmt::Write;

use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpResponse, get, web};
use zoneward_actors::node::running_steps::StepReport;
use zoneward_actors::roles::scheduler::calendar::ScheduleStatus;
use zoneward_consensus::raft::{ConsensusMetrics, RaftRole};
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::health::safety_rating::{DAY_MS, SafetyRatings};
use zoneward_model::records::{Checkpoint, CheckpointState, CopyState, MemberState, State, TaskState};
use zoneward_ops::health::issues::{HealthIssue, Severity, Subject};
use zoneward_ops::mirrors::{FolderState, MirrorView};
use zoneward_ops::moments::coverage::CoverageView;
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};

use self::names::source_names;
use super::{Api, HttpResult, Problem, views};
use crate::api::routes::health_issues::{FoundIssues, find};

/// Every metric: name, type, meaning.
pub const METRICS: [(&str, &str, &str); 43] = [
    ("zoneward_trouble", "gauge", "1 for each open problem, as seen by this node"),
    ("zoneward_build_info", "gauge", "1; the release as a label"),
    ("zoneward_last_checkpoint_timestamp_seconds", "gauge", "When a source was read for its newest checkpoint"),
    (
        "zoneward_last_checkpoint_success",
        "gauge",
        "1 if the newest finished checkpoint backed the source up, 0 if it skipped the source",
    ),
    ("zoneward_checkpoints_total", "counter", "Checkpoints by result"),
    ("zoneward_source_bytes", "gauge", "Bytes of a source's files in its newest checkpoint"),
    ("zoneward_source_files", "gauge", "Files of a source in its newest checkpoint"),
    ("zoneward_source_info", "gauge", "1; the kind of a source as a label"),
    (
        "zoneward_covered_until_timestamp_seconds",
        "gauge",
        "The newest known recovery point of a continuous source; 0 if there is none",
    ),
    ("zoneward_coverage_gaps", "gauge", "Gaps between the retained recovery points of a continuous source"),
    (
        "zoneward_unsent_age_seconds",
        "gauge",
        "Age of the oldest change of a continuous source that is not yet on any target; 0 if there is none",
    ),
    ("zoneward_last_drill_success", "gauge", "1 if the last drill of a database or VM passed, 0 if it failed"),
    ("zoneward_last_proven_timestamp_seconds", "gauge", "When a drill of a database or VM last passed; 0 if none has"),
    ("zoneward_mirror_info", "gauge", "1; the state of a source's folder on a node as a label"),
    ("zoneward_mirror_timestamp_seconds", "gauge", "The point in time that a mirror's files reflect"),
    ("zoneward_last_move_timestamp_seconds", "gauge", "When a source last moved to a mirror"),
    ("zoneward_copies_wanted", "gauge", "Configured number of copies of a source's sectors"),
    ("zoneward_copies_present", "gauge", "Fewest stored copies of any sector in a source's newest checkpoint"),
    ("zoneward_sectors", "gauge", "Copies of sectors on a target, by state"),
    ("zoneward_target_up", "gauge", "1 if at least one node can use the target"),
    ("zoneward_target_used_bytes", "gauge", "Bytes of stored copies on a target"),
    ("zoneward_target_free_bytes", "gauge", "Free space on a target in bytes; absent if unknown"),
    (
        "zoneward_target_full_timestamp_seconds",
        "gauge",
        "When a target will be full at the rate of the last 30 days; absent if it is not growing, or if unknown",
    ),
    (
        "zoneward_target_cost_per_month",
        "gauge",
        "Monthly cost of the data now stored on a target; absent if no price is set",
    ),
    (
        "zoneward_target_paid_until_timestamp_seconds",
        "gauge",
        "Until when a target is paid for, or grants this zone access; absent if unknown",
    ),
    (
        "zoneward_audit_oldest_timestamp_seconds",
        "gauge",
        "The oldest time at which any copy on a target was last written or read, in part or in full",
    ),
    (
        "zoneward_audit_overdue_seconds",
        "gauge",
        "The age at which the last audit of a copy on a target becomes overdue; depends on the budget",
    ),
    (
        "zoneward_audit_oldest_read_timestamp_seconds",
        "gauge",
        "Every copy on a target was written or read in full at this time or later",
    ),
    (
        "zoneward_audit_budget_bytes",
        "gauge",
        "Bytes that audits may read from a target in 31 days; absent if it has no budget",
    ),
    ("zoneward_audit_month_bytes", "gauge", "Bytes that audits have read from a target with a budget in 31 days"),
    ("zoneward_audit_silent_copies", "gauge", "Copies on a target that did not respond at their last audit"),
    ("zoneward_target_paused", "gauge", "1 if a target is paused and receives no new data"),
    ("zoneward_reliability_level", "gauge", "Safety rating, 1 (best) to 7, as seen by this node"),
    ("zoneward_availability_level", "gauge", "Availability rating, 1 (best) to 7, as seen by this node"),
    ("zoneward_schedule_begun_timestamp_seconds", "gauge", "The scheduled time of a schedule's latest run"),
    (
        "zoneward_schedule_due_timestamp_seconds",
        "gauge",
        "When a waiting schedule became due; absent if it is not waiting",
    ),
    ("zoneward_schedule_paused", "gauge", "1 if a schedule is paused"),
    ("zoneward_task_running", "gauge", "Steps running on this node, by kind"),
    ("zoneward_task_remaining_seconds", "gauge", "Remaining time of the longest running step; absent if unknown"),
    ("zoneward_node_up", "gauge", "1 if the node responded in the last five seconds"),
    ("zoneward_node_standby", "gauge", "1 if the node is on standby: it takes no work, and may be off"),
    ("zoneward_raft_term", "gauge", "The current Raft term"),
    ("zoneward_raft_is_leader", "gauge", "1 if this node is the leader"),
];
/// The histogram, which [`crate::api::protocol::request_times`] keeps.
pub const REQUESTS: &str = "zoneward_http_request_duration_seconds";

/// Kinds of steps.
const KINDS: [&str; 9] = ["pack", "stage", "upload", "rebuild", "system", "publish", "tidy", "store", "finish"];

struct MetricValues<'a> {
    version: &'a str,
    state: &'a State,
    raft: &'a ConsensusMetrics,
    up: BTreeMap<NodeId, bool>,
    steps: Vec<StepReport>,
    continuous: BTreeMap<SourceId, CoverageView>,
    levels: SafetyRatings,
    /// Checkpoints that were ever completed.
    completed: u64,
    troubles: Vec<HealthIssue>,
    stands: BTreeMap<String, ScheduleStatus>,
    outlooks: BTreeMap<TargetId, TargetOutlook>,
    now_ms: u64,
}

/// The node's metrics. Local requests need no token.
#[utoipa::path(tag = "health", security(("token" = ["metrics:read"])),
    responses((status = 200, description = "Prometheus text", content_type = "text/plain", body = String)))]
#[get("/metrics")]
pub async fn metrics(api: web::Data<Api>) -> HttpResult {
    let state = api.node.cluster.view();
    let reports = api.reports().await?;
    let now_ms = zoneward_zone::util::clock::now_ms();
    let up = |id: &NodeId| (*id, *id == api.node.id() || views::is_up(&reports, *id));
    let FoundIssues { levels, outlooks, troubles, .. } = find(api.clone(), state.clone(), reports.clone()).await?;
    let count = {
        let api = api.clone();
        let state = state.clone();
        move || api.tally.complete(&api.home, &state)
    };
    let completed = web::block(count).await.map_err(|_| Problem::internal("the daemon is shutting down"))?;
    let following = api.node.followed();
    let figures = MetricValues {
        completed,
        version: zoneward_ops::process::release::RELEASE,
        state: &state,
        raft: &api.node.cluster.metrics(),
        up: state.nodes.keys().map(up).collect(),
        steps: api.node.board.report(),
        continuous: state
            .sources
            .values()
            .filter_map(|s| Some((s.id, CoverageView::of(&state, api.node.id(), s, &following)?)))
            .collect(),
        levels,
        troubles,
        stands: zoneward_ops::schedules::stands(&api.home, &state, Some(&reports)),
        outlooks,
        now_ms,
    };
    let mut out = figures.text();
    // Writing to a `String` cannot fail.
    let _ = writeln!(out, "# HELP {REQUESTS} Duration of HTTP requests\n# TYPE {REQUESTS} histogram");
    api.times.write(REQUESTS, &mut out);
    let mut answer = HttpResponse::Ok();
    answer.insert_header((CACHE_CONTROL, "no-store")).content_type("text/plain; version=0.0.4; charset=utf-8");
    Ok(answer.body(out))
}

/// A label's value as the format has it.
fn label(name: &str, value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{name}=\"{value}\"")
}

/// One sample for each kind and subject, with the worst severity.
fn of_issues(state: &State, troubles: &[HealthIssue]) -> Samples {
    let by_subject = |(id, name)| Some((Subject::source(state, state.sources.get(&id)?), name));
    let sources: BTreeMap<Subject, String> = source_names(state).into_iter().filter_map(by_subject).collect();
    let mut worst = BTreeMap::new();
    for t in troubles {
        let subject = match &t.subject {
            Subject::Source(_) => sources.get(&t.subject).map_or("(removed)", String::as_str),
            other => other.name(),
        };
        let severity = worst.entry((t.kind.name(), subject)).or_insert(t.severity);
        *severity = t.severity.max(*severity);
    }
    let sample = |((kind, subject), severity): (_, Severity)| {
        ([label("kind", kind), label("subject", subject), label("severity", severity.name())].join(","), 1.0)
    };
    worst.into_iter().map(sample).collect()
}

/// The copies on one target.
#[derive(Default)]
struct OnTarget {
    states: BTreeMap<&'static str, u64>,
    used: u64,
    silent: u64,
    oldest_ms: Option<u64>,
}

/// Samples of one metric: labels and value.
type Samples = Vec<(String, f64)>;

impl MetricValues<'_> {
    fn text(&self) -> String {
        let mut all = self.of_sources();
        all.extend(self.of_targets());
        all.extend(self.of_schedules());
        all.extend(self.of_node());
        all.insert("zoneward_trouble", of_issues(self.state, &self.troubles));
        let mut out = String::new();
        for (name, kind, help) in METRICS {
            // Writing to a `String` cannot fail.
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
            for (labels, value) in all.remove(name).unwrap_or_default() {
                let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
                let _ = writeln!(out, "{name}{labels} {value}");
            }
        }
        out
    }

    fn of_sources(&self) -> BTreeMap<&'static str, Samples> {
        let state = self.state;
        let stored = super::views::StoredBackups::of(state);
        let mut all: BTreeMap<&'static str, Samples> = BTreeMap::new();
        for (id, name) in source_names(state) {
            let labels = label("source", &name);
            let mut put = |metric, value: Option<f64>| {
                all.entry(metric).or_default().extend(value.map(|v| (labels.clone(), v)));
            };
            let newest = state.history().rev().find_map(|c| c.tasks.iter().find(|t| t.source == id));
            let success = state.history().rev().find_map(|c| looked_at(c, id)).map(|s| f64::from(u8::from(s)));
            put("zoneward_last_checkpoint_timestamp_seconds", newest.map(|t| t.as_of_ms as f64 / 1000.0));
            put("zoneward_last_checkpoint_success", success);
            put("zoneward_source_bytes", newest.map(|t| t.stats.bytes as f64));
            put("zoneward_source_files", newest.map(|t| t.stats.files as f64));
            let wanted = state.sources.get(&id).map(|s| f64::from(state.copies_wanted(s)));
            put("zoneward_copies_wanted", wanted);
            put("zoneward_copies_present", stored.get(&id).and_then(|s| s.copies).map(|n| n as f64));
            let Some(source) = state.sources.get(&id) else { continue };
            let proven_ms = source.drill.as_ref().and_then(|last| last.proven_ms).unwrap_or(0);
            put(
                "zoneward_last_drill_success",
                source.drill.as_ref().map(|last| f64::from(u8::from(last.failure.is_none()))),
            );
            put("zoneward_last_proven_timestamp_seconds", source.takes_drills().then_some(proven_ms as f64 / 1000.0));
            if let Some(covered) = self.continuous.get(&id) {
                let unsent_ms = covered.unsent_since_ms.map_or(0, |ms| self.now_ms.saturating_sub(ms));
                let until_ms = covered.newest.map_or(0, |span| span.until_ms);
                put("zoneward_covered_until_timestamp_seconds", Some(until_ms as f64 / 1000.0));
                put("zoneward_coverage_gaps", Some(covered.gaps as f64));
                put("zoneward_unsent_age_seconds", Some(unsent_ms as f64 / 1000.0));
            }
            let moved_ms = source.mirrors.moves.last().map(|last| last.at_ms);
            put("zoneward_last_move_timestamp_seconds", moved_ms.map(|ms| ms as f64 / 1000.0));
            for folder in MirrorView::all(state, source, &|node| self.up.get(&node) == Some(&true)) {
                let labels = format!("{labels},{}", label("node", &folder.device));
                let info = (format!("{labels},{}", label("state", folder.state.name())), 1.0);
                all.entry("zoneward_mirror_info").or_default().push(info);
                let moment = if folder.state == FolderState::Live { None } else { folder.as_of_ms };
                all.entry("zoneward_mirror_timestamp_seconds")
                    .or_default()
                    .extend(moment.map(|ms| (labels, ms as f64 / 1000.0)));
            }
            all.entry("zoneward_source_info")
                .or_default()
                .push((format!("{labels},{}", label("kind", state.kind_name(source))), 1.0));
        }
        let gone = state.zone.as_ref().map_or(0, |zone| zone.given_up);
        let abandoned = state.checkpoints.values().filter(|c| c.state == CheckpointState::Abandoned).count();
        let results = [("complete", self.completed), ("abandoned", gone + abandoned as u64)];
        let results = results.map(|(result, n)| (label("result", result), n as f64));
        all.insert("zoneward_checkpoints_total", results.into());
        all
    }

    fn of_targets(&self) -> BTreeMap<&'static str, Samples> {
        let mut copies: BTreeMap<TargetId, OnTarget> = BTreeMap::new();
        for c in self.state.copies.values() {
            let of = copies.entry(c.target).or_default();
            let word = match c.state {
                CopyState::Open => "open",
                CopyState::Stored => "stored",
                CopyState::Abandoned => "abandoned",
                CopyState::Damaged => "damaged",
                CopyState::Lost => "lost",
            };
            *of.states.entry(word).or_default() += 1;
            if c.is_stored() {
                let proved = c.proved_ms();
                of.used += c.stored_len;
                of.silent += u64::from(c.silent.is_some());
                of.oldest_ms = Some(of.oldest_ms.map_or(proved, |r| r.min(proved)));
            }
        }
        let mut all: BTreeMap<&'static str, Samples> = BTreeMap::new();
        for t in self.state.targets.values() {
            let target = label("target", &t.name);
            let OnTarget { states, used, silent, oldest_ms } = copies.remove(&t.id).unwrap_or_default();
            let mut put = |metric, labels: String, value: f64| all.entry(metric).or_default().push((labels, value));
            if let Some(o) = self.outlooks.get(&t.id) {
                of_outlook(o, &target, self.now_ms, &mut put);
            }
            for word in ["open", "stored", "abandoned", "damaged", "lost"] {
                let n = states.get(word).copied().unwrap_or(0);
                put("zoneward_sectors", format!("{target},{}", label("state", word)), n as f64);
            }
            put("zoneward_target_up", target.clone(), f64::from(u8::from(!t.reached_by.is_empty())));
            put("zoneward_target_used_bytes", target.clone(), used as f64);
            put("zoneward_audit_silent_copies", target.clone(), silent as f64);
            put("zoneward_target_paused", target.clone(), f64::from(u8::from(t.paused)));
            let pace = zoneward_model::health::audits::pace(self.state, t, self.now_ms);
            for (metric, value) in [
                ("zoneward_audit_overdue_seconds", Some(pace.overdue_ms / 1000)),
                ("zoneward_audit_oldest_read_timestamp_seconds", pace.oldest_read_ms.map(|ms| ms / 1000)),
                ("zoneward_audit_budget_bytes", pace.budget_bytes),
                ("zoneward_audit_month_bytes", pace.spent_bytes),
            ] {
                if let Some(value) = value {
                    put(metric, target.clone(), value as f64);
                }
            }
            if let Some(ms) = oldest_ms {
                put("zoneward_audit_oldest_timestamp_seconds", target, ms as f64 / 1000.0);
            }
        }
        all
    }

    fn of_schedules(&self) -> BTreeMap<&'static str, Samples> {
        let mut all: BTreeMap<&'static str, Samples> = BTreeMap::new();
        for (name, s) in &self.state.policy.schedules {
            let labels = label("schedule", name);
            let mut put = |metric, value: Option<f64>| {
                all.entry(metric).or_default().extend(value.map(|v| (labels.clone(), v)));
            };
            let due = match self.stands.get(name) {
                Some(ScheduleStatus::Waits(at, _)) => Some(*at as f64 / 1000.0),
                _ => None,
            };
            put("zoneward_schedule_begun_timestamp_seconds", (s.begun_ms > 0).then(|| s.begun_ms as f64 / 1000.0));
            put("zoneward_schedule_due_timestamp_seconds", due);
            put("zoneward_schedule_paused", Some(f64::from(u8::from(s.paused))));
        }
        let level = |n: u8| vec![(String::new(), f64::from(n))];
        all.insert("zoneward_reliability_level", level(self.levels.reliability.number));
        all.insert("zoneward_availability_level", level(self.levels.availability.number));
        all
    }

    fn of_node(&self) -> BTreeMap<&'static str, Samples> {
        let up = self.up.iter().filter_map(|(id, up)| {
            let n = self.state.nodes.get(id)?;
            Some((label("node", &n.name), f64::from(u8::from(*up))))
        });
        let standby = |n: &zoneward_model::records::Node| f64::from(u8::from(n.standing == MemberState::Standby));
        let standby = self.state.nodes.values().map(|n| (label("node", &n.name), standby(n)));
        let of = |kind: &'static str| self.steps.iter().filter(move |s| s.kind == kind);
        let running = KINDS.iter().map(|k| (label("kind", k), of(k).count() as f64));
        let left = KINDS.iter().filter_map(|k| {
            let longest = of(k).filter_map(|s| s.seconds_left).max()?;
            Some((label("kind", k), longest as f64))
        });
        let leads = f64::from(u8::from(self.raft.role == RaftRole::Leader));
        BTreeMap::from([
            ("zoneward_build_info", vec![(label("version", self.version), 1.0)]),
            ("zoneward_node_up", up.collect()),
            ("zoneward_node_standby", standby.collect()),
            ("zoneward_task_running", running.collect()),
            ("zoneward_task_remaining_seconds", left.collect()),
            ("zoneward_raft_term", vec![(String::new(), self.raft.term as f64)]),
            ("zoneward_raft_is_leader", vec![(String::new(), leads)]),
        ])
    }
}

/// A target's space, money and time.
fn of_outlook(o: &TargetOutlook, target: &str, now_ms: u64, put: &mut impl FnMut(&'static str, String, f64)) {
    if let Some(free) = o.free_bytes {
        put("zoneward_target_free_bytes", target.to_owned(), free as f64);
    }
    if let Some(days) = o.full_in_days {
        let at = now_ms.saturating_add(days.saturating_mul(DAY_MS)) as f64 / 1000.0;
        put("zoneward_target_full_timestamp_seconds", target.to_owned(), at);
    }
    if let (Some(p), Some(micros)) = (&o.price, o.cost_micros) {
        let labels = format!("{target},{}", label("currency", &p.currency));
        put("zoneward_target_cost_per_month", labels, micros as f64 / 1_000_000.0);
    }
    if let Some(at) = o.paid_until_ms {
        put("zoneward_target_paid_until_timestamp_seconds", target.to_owned(), at as f64 / 1000.0);
    }
}

/// Whether a checkpoint backed a source up; `None` if it did not try.
fn looked_at(c: &Checkpoint, id: SourceId) -> Option<bool> {
    if let Some(r) = c.refused.iter().find(|r| r.source == id) {
        return (!r.was_away()).then_some(false);
    }
    c.tasks.iter().any(|t| t.source == id && t.state == TaskState::Done).then_some(true)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use zoneward_ops::health::issues::fixtures::kinds;

    use super::*;

    /// Words of ours in a text.
    fn names(text: &str) -> BTreeSet<String> {
        let word = |c: char| !(c.is_ascii_lowercase() || c == '_');
        let all = text.split(word).filter(|w| w.starts_with("zoneward_"));
        all.map(|w| ["_bucket", "_sum", "_count"].iter().find_map(|s| w.strip_suffix(s)).unwrap_or(w).to_owned())
            .collect()
    }

    #[test]
    fn every_alert_looks_at_a_metric_that_exists() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let known: BTreeSet<String> =
            METRICS.iter().map(|(n, _, _)| (*n).to_owned()).chain([REQUESTS.to_owned()]).collect();
        let alerts = std::fs::read_to_string(root.join("deploy/alerts.yml")).unwrap();
        let used = names(&alerts);
        assert!(used.len() >= 6, "{used:?}");
        assert!(used.is_subset(&known), "{:?}", used.difference(&known).collect::<Vec<_>>());
        let page = std::fs::read_to_string(root.join("docs/dev/metrics.md")).unwrap();
        let reported = names(&page);
        assert_eq!(reported, known);
    }

    #[test]
    fn prometheus_takes_the_alerts() {
        let config = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/prometheus.yml");
        match std::process::Command::new("promtool").args(["check", "config"]).arg(config).output() {
            Ok(o) => assert!(o.status.success(), "{}", String::from_utf8_lossy(&o.stderr)),
            // It comes with Debian's package prometheus.
            Err(e) => zoneward_support::skip(format_args!("promtool: {e}")),
        }
    }

    /// Alerts that compute something fire when they should, and only then.
    #[test]
    fn alerts_fire_when_they_should() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
        match std::process::Command::new("promtool")
            .args(["test", "rules", "alerts.test.yml"])
            .current_dir(root)
            .output()
        {
            Ok(o) => assert!(
                o.status.success(),
                "{}{}",
                String::from_utf8_lossy(&o.stdout),
                String::from_utf8_lossy(&o.stderr)
            ),
            Err(e) => zoneward_support::skip(format_args!("promtool: {e}")),
        }
    }

    #[test]
    fn names_follow_the_rules() {
        for (name, kind, help) in METRICS {
            assert!(name.starts_with("zoneward_") && !help.is_empty(), "{name}");
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        }
        assert_eq!(label("source", "a\"b\\c\n"), "source=\"a\\\"b\\\\c\\n\"");
    }

    #[test]
    fn alerts_name_only_kinds_that_exist() {
        let lists = include_str!("../../../../deploy/alerts.yml").split("kind!~\"").skip(1);
        let named: BTreeSet<_> = lists.flat_map(|rest| rest.split('"').next().unwrap().split('|')).collect();
        let known: BTreeSet<_> = kinds().iter().map(|k| k.name()).collect();
        assert!(named.len() > 5 && named.is_subset(&known), "{:?}", &named - &known);
    }
}
