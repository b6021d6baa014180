//! Made-up zones for Home. Safety and Activity take parts of them.

use zoneward_consensus::levels::{About, Cause, DAY_MS};

use super::page;
use crate::api::ask::activity::{DayView, RunningSource, RunningView};
use crate::api::ask::overview::{BacklogView, OverviewView, PaidView, RoomView};
use crate::api::levels::LevelView;
use crate::api::views::{SourceView, examples};
use crate::past::Outcome;
use crate::troubles::{Kind, Subject, Trouble, TroubleView};
use crate::web::Example;
use crate::web::tests::{NOW_MS, hours_ago};

pub fn level(number: u8, cause: Cause) -> LevelView {
    LevelView {
        number,
        cause,
        name: String::new(),
        consequence: String::new(),
        reason: String::new(),
        kind: "",
        facts: serde_json::Value::Null,
        next_action: String::new(),
        commands: Vec::new(),
        also: Vec::new(),
    }
}

fn trouble(kind: Kind, subject: Subject) -> TroubleView {
    TroubleView {
        subject_id: Some("1".into()),
        ..TroubleView::from(&Trouble::new(kind, subject).since(NOW_MS - 8 * DAY_MS))
    }
}

pub fn stale() -> Cause {
    Cause::Stale { source: About { path: b"/srv/photos".into(), others: 2 }, age_ms: 8 * DAY_MS }
}

fn kit() -> TroubleView {
    trouble(Kind::KitInHome { path: "/var/lib/zoneward/recovery-kit.html".into() }, Subject::Device("nas".into()))
}

pub fn troubles_of_a_bad_day() -> Vec<TroubleView> {
    vec![
        trouble(Kind::Level(stale()), Subject::Zone),
        trouble(Kind::Level(Cause::TargetAway { target: "usb".into(), all: true }), Subject::Target("usb".into())),
        trouble(Kind::ClockWrong { ahead_ms: 3_600_000 }, Subject::Device("laptop".into())),
        kit(),
    ]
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
    let source = |name: &str, state| RunningSource { name: name.into(), state, ..RunningSource::default() };
    let (done_bytes, total_bytes, bytes_per_second, seconds_left) = (29 << 30, Some(48 << 30), 48 << 20, Some(405));
    let photos =
        RunningSource { done_bytes, total_bytes, bytes_per_second, seconds_left, ..source("/srv/photos", "reading") };
    RunningView {
        id: "1".into(),
        seq: 214,
        started: hours_ago(0.2),
        sources: vec![source("/srv/documents", "done"), photos],
        done_bytes: 31 << 30,
        total_bytes: Some(50 << 30),
        bytes_per_second: 48 << 20,
        seconds_left: Some(405),
        ..RunningView::default()
    }
}

fn sources(hours: f64) -> Vec<SourceView> {
    let source = |(device, path, bytes)| SourceView {
        last_success: Some(hours_ago(hours)),
        ..examples::source(device, path, bytes)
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
        empty: false,
        reliability: level(1, Cause::AllSurvives),
        availability: None,
        on_trust: Vec::new(),
        to_do: Vec::new(),
        more_to_do: 0,
        may_put_off: true,
        can_back_up: true,
        running: Vec::new(),
        restoring: Vec::new(),
        last_backup: Some(hours_ago(7.5)),
        backlog: BacklogView { since: Some(hours_ago(7.5)), ..BacklogView::default() },
        room: Some(RoomView { target: "usb".into(), free_bytes: 1_270 << 30, full_in_days: None }),
        paid: None,
        days: days(0),
        sources: sources(7.5),
    }
}

fn empty() -> OverviewView {
    let to_do = vec![trouble(Kind::Level(Cause::NoSources), Subject::Zone), kit()];
    OverviewView {
        empty: true,
        reliability: level(3, Cause::NoSources),
        can_back_up: false,
        to_do,
        sources: Vec::new(),
        ..good()
    }
}

fn busy() -> OverviewView {
    let paid = Some(PaidView { target: "bucket".into(), until: hours_ago(-94.0 * 24.0), days: 94 });
    OverviewView { running: vec![running()], to_do: vec![kit()], on_trust: vec!["usb".into()], paid, ..good() }
}

fn bad() -> OverviewView {
    OverviewView {
        reliability: level(5, stale()),
        availability: Some(level(5, Cause::OneNode)),
        to_do: troubles_of_a_bad_day().into_iter().take(3).collect(),
        more_to_do: 1,
        may_put_off: false,
        last_backup: Some(hours_ago(199.5)),
        backlog: BacklogView { bytes: 3_300 << 20, files: 1_204, unmeasured: 0, since: Some(hours_ago(199.5)) },
        room: None,
        days: days(8),
        sources: sources(199.5),
        ..good()
    }
}

pub fn all() -> Vec<Example> {
    vec![
        Example { name: "home-empty", draw: |v| page(v, &empty()) },
        Example { name: "home-good", draw: |v| page(v, &good()) },
        Example { name: "home-busy", draw: |v| page(v, &busy()) },
        Example { name: "home-bad", draw: |v| page(v, &bad()) },
    ]
}
