//! Made-up zones for Home. Safety and Activity take parts of them.

use zoneward_base::message::Text;
use zoneward_http::api::queries::activity::{DayView, RunningSource, RunningView};
use zoneward_http::api::queries::overview::{BacklogView, OverviewView, PaidView, RoomView};
use zoneward_http::api::routes::safety_rating::LevelView;
use zoneward_http::api::views::SourceView;
use zoneward_model::health::safety_rating::{AffectedSources, DAY_MS, RatingCause};
use zoneward_ops::health::activity_log::Outcome;
use zoneward_ops::health::issues::{Headline, HealthIssue, HealthIssueKind, Subject, TroubleView, note_hindrances};

use super::{family_page, page};
use crate::Example;
use crate::tests::{NOW_MS, hours_ago, views};

pub fn command_failed() -> Text {
    let why = t!("it exited with code {code}", code = 1);
    t!("the command {what:t} {path} failed: {why}", what = "before", path = "/srv/photos")
}

pub fn level(number: u8, cause: RatingCause) -> LevelView {
    LevelView {
        number,
        cause,
        name: Text::default(),
        consequence: Text::default(),
        reason: Text::default(),
        kind: "",
        facts: serde_json::Value::Null,
        next_action: Text::default(),
        commands: Vec::new(),
        also: Vec::new(),
    }
}

fn trouble(kind: HealthIssueKind, subject: Subject) -> TroubleView {
    TroubleView {
        subject_id: Some("1".into()),
        ..TroubleView::from(&HealthIssue::new(kind, subject).since(NOW_MS - 8 * DAY_MS))
    }
}

pub fn stale() -> RatingCause {
    RatingCause::Stale { source: AffectedSources { path: b"/srv/photos".into(), others: 2 }, age_ms: 8 * DAY_MS }
}

pub fn no_target_answers() -> RatingCause {
    RatingCause::TargetAway { target: "usb".into(), all: true }
}

/// The same problems, each with what hinders its cure.
fn linked(mut views: Vec<TroubleView>) -> Vec<TroubleView> {
    let mut all: Vec<_> = views.iter().map(|view| view.trouble.clone()).collect();
    note_hindrances(&mut all);
    views.iter_mut().zip(all).for_each(|(view, trouble)| view.trouble = trouble);
    views
}

fn kit() -> TroubleView {
    trouble(
        HealthIssueKind::KitInHome { path: "/var/lib/zoneward/recovery-kit.html".into() },
        Subject::Device("nas".into()),
    )
}

pub fn issues_of_a_bad_day() -> Vec<TroubleView> {
    linked(vec![
        trouble(HealthIssueKind::Level(stale()), Subject::Zone),
        trouble(HealthIssueKind::Level(no_target_answers()), Subject::Target("usb".into())),
        trouble(HealthIssueKind::ClockWrong { ahead_ms: 3_600_000 }, Subject::Device("laptop".into())),
        kit(),
    ])
}

/// 30 days, of which the last `missed` have no backup.
pub fn days(missed: usize) -> Vec<DayView> {
    let day = |(i, date): (usize, jiff::civil::Date)| DayView {
        date: date.to_string(),
        outcome: (i != 6 && i + missed < 30).then_some(if i == 15 { Outcome::Partial } else { Outcome::Done }),
        due: i < 29,
    };
    jiff::civil::date(2026, 11, 19).series(jiff::Span::new().days(1)).take(30).enumerate().map(day).collect()
}

pub fn running() -> RunningView {
    let source = |name: &str, state| RunningSource {
        name: name.into(),
        devices: vec!["nas".into()],
        state,
        ..RunningSource::default()
    };
    let (done_bytes, total_bytes, bytes_per_second, seconds_left) = (29 << 30, Some(48 << 30), 48 << 20, Some(405));
    let photos =
        RunningSource { done_bytes, total_bytes, bytes_per_second, seconds_left, ..source("/srv/photos", "reading") };
    RunningView {
        id: "1".into(),
        seq: 214,
        started: hours_ago(0.2),
        sources: vec![source("/srv/music", "done"), photos],
        done_bytes: 31 << 30,
        total_bytes: Some(50 << 30),
        bytes_per_second: 48 << 20,
        seconds_left: Some(405),
        temporary_bytes: 1 << 30,
        temporary_limit_bytes: 256 << 30,
        ..RunningView::default()
    }
}

fn sources(hours: f64) -> Vec<SourceView> {
    let source = |(device, path, bytes)| SourceView {
        last_success: Some(hours_ago(hours)),
        ..views::source(device, path, bytes)
    };
    let all = [
        ("nas", "/srv/photos", 412 << 30),
        ("nas", "/srv/music", 63_400 << 20),
        ("laptop", "/home/documents", 2_900 << 20),
    ];
    all.map(source).into()
}

fn good() -> OverviewView {
    OverviewView {
        headline: Headline::Level(1),
        begins_with_cause: false,
        effect: None,
        empty: false,
        no_sources: false,
        needs_attention: false,
        alarms: Vec::new(),
        reliability: level(1, RatingCause::AllSurvives),
        availability: None,
        on_trust: Vec::new(),
        not_back: Vec::new(),
        to_do: Vec::new(),
        more_to_do: 0,
        may_put_off: true,
        can_back_up: true,
        running: Vec::new(),
        restoring: Vec::new(),
        holds: Default::default(),
        last_backup: Some(hours_ago(7.5)),
        backlog: BacklogView { since: Some(hours_ago(7.5)), ..BacklogView::default() },
        room: Some(RoomView { target: "usb".into(), free_bytes: 1_270 << 30, full_in_days: None }),
        paid: None,
        days: days(0),
        sources: sources(7.5),
    }
}

fn empty() -> OverviewView {
    let to_do = vec![trouble(HealthIssueKind::Level(RatingCause::NoSources), Subject::Zone), kit()];
    OverviewView {
        headline: Headline::Empty,
        begins_with_cause: true,
        empty: true,
        reliability: level(3, RatingCause::NoSources),
        can_back_up: false,
        to_do,
        sources: Vec::new(),
        ..good()
    }
}

fn without_target() -> OverviewView {
    let never = RatingCause::NeverStored { source: AffectedSources { path: b"/srv/photos".into(), others: 0 } };
    let to_do =
        [never.clone(), RatingCause::NoTargets].map(|cause| trouble(HealthIssueKind::Level(cause), Subject::Zone));
    let sources = vec![views::never_stored(views::source("nas", "/srv/photos", 0))];
    OverviewView { reliability: level(5, never), to_do: linked(to_do.into()), sources, ..empty() }
}

fn without_sources() -> OverviewView {
    let to_do = vec![trouble(HealthIssueKind::Level(RatingCause::NoSources), Subject::Zone)];
    OverviewView {
        headline: Headline::NoSources,
        empty: false,
        no_sources: true,
        to_do,
        backlog: BacklogView::default(),
        ..empty()
    }
}

/// The command before the backups of one source fails.
fn hindered() -> OverviewView {
    let source = || AffectedSources { path: b"/srv/photos".into(), others: 0 };
    let one_disk = RatingCause::OneDisk { source: source(), target: "usb".into() };
    let why = command_failed();
    let to_do = vec![
        trouble(
            HealthIssueKind::Level(RatingCause::Refused { source: source(), code: 1410, why }),
            Subject::Source("/srv/photos".into()),
        ),
        trouble(HealthIssueKind::Level(one_disk.clone()), Subject::Zone),
    ];
    let mut sources: Vec<_> = sources(7.5).into_iter().map(|s| SourceView { copies_present: Some(1), ..s }).collect();
    sources[0] = SourceView { last_success: Some(hours_ago(31.5)), ..views::refused(sources[0].clone(), 1410, "") };
    let mut days = days(0);
    days[29].outcome = Some(Outcome::Partial);
    OverviewView {
        headline: Headline::Level(5),
        begins_with_cause: true,
        needs_attention: true,
        reliability: level(5, one_disk),
        to_do: linked(to_do),
        may_put_off: false,
        on_trust: vec!["usb".into()],
        backlog: BacklogView { unmeasured: 1, since: Some(hours_ago(31.5)), ..BacklogView::default() },
        days,
        sources,
        ..good()
    }
}

fn busy() -> OverviewView {
    let paid = Some(PaidView { target: "bucket".into(), until: hours_ago(-94.0 * 24.0), days: 94 });
    OverviewView { running: vec![running()], to_do: vec![kit()], on_trust: vec!["usb".into()], paid, ..good() }
}

fn bad() -> OverviewView {
    let mut to_do = issues_of_a_bad_day();
    to_do.truncate(3);
    to_do.swap(0, 1);
    OverviewView {
        headline: Headline::Level(5),
        begins_with_cause: true,
        reliability: level(5, stale()),
        availability: Some(level(5, no_target_answers())),
        to_do,
        more_to_do: 1,
        may_put_off: false,
        last_backup: Some(hours_ago(199.5)),
        backlog: BacklogView {
            never_stored: 0,
            bytes: 3_300 << 20,
            files: 1_204,
            unmeasured: 0,
            since: Some(hours_ago(199.5)),
        },
        room: None,
        days: days(8),
        sources: sources(199.5),
        ..good()
    }
}

/// The device with the only target has died.
fn dead_nas() -> OverviewView {
    let source = || AffectedSources { path: b"/srv/photos".into(), others: 2 };
    let silent = RatingCause::NodeDown { node: "nas".into(), standing: zoneward_model::records::MemberState::Member };
    let unreadable = RatingCause::Unreadable { source: source(), target: Some("usb".into()), gone: false };
    let same_disk = RatingCause::SameDisk { source: source(), target: "usb".into(), spare: None };
    OverviewView {
        headline: Headline::Unreadable,
        begins_with_cause: true,
        effect: Some(HealthIssue::new(HealthIssueKind::Level(unreadable.clone()), Subject::Zone)),
        reliability: level(5, same_disk.clone()),
        availability: Some(level(6, unreadable)),
        to_do: vec![
            trouble(HealthIssueKind::Level(silent), Subject::Device("nas".into())),
            trouble(HealthIssueKind::Level(same_disk), Subject::Zone),
            kit(),
        ],
        may_put_off: false,
        ..good()
    }
}

fn after_a_fire() -> OverviewView {
    let not_back = crate::assistant::pending::example_rows().iter().map(TroubleView::from).collect();
    OverviewView { headline: Headline::Attention, needs_attention: true, not_back, ..good() }
}

fn alarmed() -> OverviewView {
    OverviewView {
        headline: Headline::Attention,
        needs_attention: true,
        alarms: vec![crate::alarm::examples::alarm()],
        ..good()
    }
}

pub fn all() -> Vec<Example> {
    vec![
        Example { name: "home-not-back", draw: |v| page(v, &after_a_fire()) },
        Example { name: "home-alarm", draw: |v| page(v, &alarmed()) },
        Example { name: "home-alarm-member", draw: |v| family_page(v, &alarmed()) },
        Example { name: "home-empty", draw: |v| page(v, &empty()) },
        Example { name: "home-no-target", draw: |v| page(v, &without_target()) },
        Example { name: "home-no-sources", draw: |v| page(v, &without_sources()) },
        Example { name: "home-command-bad", draw: |v| page(v, &hindered()) },
        Example { name: "home-member", draw: |v| family_page(v, &good()) },
        Example {
            name: "home-viewer",
            draw: |v| family_page(v, &OverviewView { headline: Headline::Attention, needs_attention: true, ..good() }),
        },
        Example { name: "home-good", draw: |v| page(v, &good()) },
        Example { name: "home-busy", draw: |v| page(v, &busy()) },
        Example { name: "home-nas-bad", draw: |v| page(v, &dead_nas()) },
        Example { name: "home-bad", draw: |v| page(v, &bad()) },
    ]
}
