//! Made-up work for Activity.

use zoneward_base::message::Text;
use zoneward_http::api::queries::activity::{ActivityView, BackupDetails, KeepingView, PastView, RunningView};
use zoneward_http::api::queries::history::LossView;
use zoneward_http::api::queries::restores::RestoreView;
use zoneward_http::api::queries::run_log::RunLogEvent;
use zoneward_http::api::routes::schedules::ScheduleView;
use zoneward_http::api::steps::StepView;
use zoneward_http::api::views::{CheckpointView, RefusedView, TaskView};
use zoneward_http::api::waits::WaitView;
use zoneward_ops::health::activity_log::{ActivityEvent, Outcome};
use zoneward_ops::text::units::utc_time;

use super::{backup, page};
use crate::Example;
use crate::home::examples::{days, running};
use crate::tests::{NOW_MS, hours_ago};

fn schedule(state: &str, hours: f64, why: Option<&str>) -> Vec<ScheduleView> {
    vec![ScheduleView {
        state: state.into(),
        at: Some(hours_ago(hours)),
        why: why.map(Text::plain),
        ..ScheduleView::default()
    }]
}

fn past() -> Vec<PastView> {
    let backup = |outcome, files, unread, refused| ActivityEvent::Backup {
        id: "1".into(),
        seq: 1,
        outcome,
        sources: vec!["/srv/photos".into(), "/srv/music".into()],
        others: 0,
        devices: vec!["nas".into()],
        files,
        bytes: files * 3_400_000,
        unread,
        refused,
    };
    let events = [
        (0.1, ActivityEvent::SignIn { browser: "Firefox, Linux".into() }),
        (7.5, backup(Outcome::Done, 212, 0, 0)),
        (12.0, ActivityEvent::Repair { target: "1".into(), target_name: "usb".into(), copies: 2 }),
        (20.0, ActivityEvent::Restore { id: "1".into(), outcome: Outcome::Done, files: 3, bytes: 9 << 20 }),
        (31.0, ActivityEvent::Level { from: Some(2), to: 1 }),
        (31.5, backup(Outcome::Done, 3, 0, 0)),
        (55.5, backup(Outcome::Partial, 40, 3, 0)),
        (70.0, backup(Outcome::Stopped, 0, 0, 0)),
        (79.5, backup(Outcome::Failed, 0, 0, 2)),
    ];
    events
        .map(|(hours, event)| PastView { at: hours_ago(hours), event, kept: hours < 60.0, encrypted_files: false })
        .into()
}

fn quiet() -> ActivityView {
    let mut days = days(0);
    (days[26].outcome, days[27].outcome) = (Some(Outcome::Failed), Some(Outcome::Partial));
    ActivityView {
        running: Vec::new(),
        restoring: Vec::new(),
        holds: zoneward_http::api::queries::activity::WorkHolds { can_pause: true, ..Default::default() },
        jobs: Vec::new(),
        other_steps: Vec::new(),
        schedules: schedule("next", -16.5, None),
        days,
        past: past(),
        older: Some(50),
    }
}

fn busy() -> ActivityView {
    let (done_bytes, total_bytes, bytes_per_second, seconds_left) = (1 << 30, 4 << 30, 11 << 20, Some(280));
    let (kind, target_name) = ("upload".into(), Some("bucket".into()));
    let step = StepView {
        id: 7,
        kind,
        target_name,
        done_bytes,
        total_bytes,
        bytes_per_second,
        seconds_left,
        ..StepView::default()
    };
    let (done_bytes, total_bytes, bytes_per_second, seconds_left) = (6 << 30, 9 << 30, 32 << 20, Some(96));
    let (id, to, state) = ("2".into(), "/srv/restored".into(), "running");
    let restore = RestoreView {
        id,
        to,
        state,
        done_bytes,
        total_bytes,
        bytes_per_second,
        seconds_left,
        ..RestoreView::default()
    };
    ActivityView {
        running: vec![running()],
        restoring: vec![restore],
        other_steps: vec![step],
        schedules: schedule("waits", 0.1, Some("running")),
        ..quiet()
    }
}

fn stalled() -> ActivityView {
    let waits_for = vec![WaitView {
        reason: "target",
        id: Some("1".into()),
        why: t!("target {name} cannot be reached: {why}", name = "bucket", why = "Connection timed out (os error 110)"),
        target_name: Some("bucket".into()),
        since: Some(hours_ago(0.07)),
        next_try: Some(utc_time(NOW_MS + 30_000)),
        is_explained: false,
    }];
    let running = vec![RunningView { still_seconds: 250, waits_for, ..running() }];
    ActivityView { running, schedules: schedule("next", -16.5, None), ..quiet() }
}

fn one(outcome: Option<Outcome>) -> BackupDetails {
    let is_partial = outcome == Some(Outcome::Partial);
    let task = TaskView {
        name: Some("/srv/photos".into()),
        state: "done".into(),
        files: 58_123,
        bytes: 412 << 30,
        new_files: 200,
        changed_files: 12,
        removed: 4,
        new_bytes: 690 << 20,
        unread: is_partial.into(),
        rest_files: if is_partial { 1_200 } else { 0 },
        warnings: is_partial.then(|| {
            vec![t!("{path}: {why}", path = "/srv/photos/2026/IMG_0412.jpg", why = "Permission denied (os error 13)")]
        }),
        ..TaskView::default()
    };
    let refused = RefusedView {
        source: "2".into(),
        result_code: 1401,
        why: t!("{path} previously had {held} entries, but is now empty", path = "/srv/music", held = 4100),
    };
    let checkpoint = CheckpointView {
        id: "1".into(),
        seq: 214,
        complete: outcome.is_some(),
        started: hours_ago(0.2),
        finished: outcome.map(|_| hours_ago(0.1)),
        sources: vec![task],
        refused: is_partial.then_some(refused).into_iter().collect(),
        ..CheckpointView::default()
    };
    let devices = checkpoint.sources.iter().map(|task| (task.source.clone(), vec!["nas".into()])).collect();
    BackupDetails {
        checkpoint,
        devices,
        running: outcome.is_none().then(running),
        outcome,
        removed: Vec::new(),
        names: [("2".into(), "/srv/music".into())].into(),
        log: vec![
            (NOW_MS - 900_000, RunLogEvent::Begun { device: Some("nas".into()) }),
            (
                NOW_MS - 899_000,
                RunLogEvent::Read {
                    source: Some("/srv/photos".into()),
                    devices: vec!["nas".into()],
                    files: 58_123,
                    new_bytes: 690 << 20,
                },
            ),
            (NOW_MS - 700_000, RunLogEvent::Stored { target: "usb".into(), bytes: 688 << 20 }),
        ],
        keeping: outcome.map(|_| KeepingView {
            is_forgotten: is_partial,
            tags: vec!["move".into()],
            grace_s: 604_800,
            loses: vec![LossView { id: "1".into(), name: "/srv/photos".into(), versions: vec![41], left: 23 }],
            ..Default::default()
        }),
    }
}

pub fn all() -> Vec<Example> {
    vec![
        Example {
            name: "activity-empty",
            draw: |v| page(v, &ActivityView { past: Vec::new(), older: None, ..quiet() }),
        },
        Example { name: "activity-good", draw: |v| page(v, &quiet()) },
        Example { name: "activity-busy", draw: |v| page(v, &busy()) },
        Example { name: "activity-bad", draw: |v| page(v, &stalled()) },
        Example { name: "backup-good", draw: |v| backup::page(v, &one(Some(Outcome::Done))) },
        Example { name: "backup-busy", draw: |v| backup::page(v, &one(None)) },
        Example { name: "backup-bad", draw: |v| backup::page(v, &one(Some(Outcome::Partial))) },
    ]
}
