//! The page of an alarm in each state.

use zoneward_backup::ransomware::FileHarm;
use zoneward_base::message::Text;
use zoneward_http::api::queries::alarms::ransomware::{AlarmedSource, RuinView, RuinedFileView};
use zoneward_http::api::queries::alarms::{AlarmView, GoodView};
use zoneward_model::retention::alarms::{AlarmCause, AlarmVerdict};

use super::page;
use crate::Example;
use crate::tests::hours_ago;

const NAME: &str = "/home/ann/Documents";

fn good() -> GoodView {
    GoodView { at: hours_ago(31.5), on: "39".into() }
}

pub fn alarm() -> AlarmView {
    AlarmView {
        source: "1".into(),
        name: NAME.into(),
        cause: AlarmCause::Ruined,
        files: 412,
        checkpoint: Some(40),
        since: hours_ago(7.5),
        last_good: Some(good()),
        answer: None,
        page: String::new(),
    }
}

fn source() -> AlarmedSource {
    AlarmedSource {
        id: "1".into(),
        name: NAME.into(),
        alarm: Some(alarm()),
        is_open: true,
        put_back_on: Some("laptop".into()),
        rollback_command: Some(Text::plain(format!("zoneward restore 39:{NAME} --to DIR"))),
        ..AlarmedSource::default()
    }
}

fn found() -> RuinView {
    let file = |path: &str, harm, ending: &str| RuinedFileView {
        path: format!("{NAME}/{path}"),
        size: 412_880,
        good: good(),
        harm,
        remains: Some(format!("{NAME}/{path}{ending}")),
    };
    RuinView {
        in_place: true,
        ruined_count: 412,
        bytes: 170 << 20,
        items: vec![
            file("Holiday/lake.jpg", FileHarm::LongerName, ".locked"),
            file("Holiday/hills.jpg", FileHarm::Overwritten, ""),
            file("Taxes/2026.xlsx", FileHarm::Emptied, ""),
        ],
        unjudged_count: 1,
        unjudged: vec![format!("{NAME}/draft.odt.locked")],
        next: Some("20".into()),
        new_folder: "/home/ann/restored-2026-12-18".into(),
        ..RuinView::default()
    }
}

pub fn all() -> Vec<Example> {
    let one = |name, draw| Example { name, draw };
    vec![
        one("alarm-ruined", |v| page(v, &source(), &Some(Ok(found())))),
        one("alarm-member", |v| page(v, &source(), &Some(Ok(found())))),
        one("alarm-busy", |v| {
            page(v, &source(), &Some(Ok(RuinView { reading: Some(Default::default()), ..RuinView::default() })))
        }),
        one("alarm-elsewhere", |v| {
            page(
                v,
                &AlarmedSource { is_elsewhere: true, ..source() },
                &Some(Ok(RuinView { in_place: false, ..found() })),
            )
        }),
        one("alarm-mended", |v| page(v, &source(), &Some(Ok(RuinView::default())))),
        one("alarm-database", |v| {
            let alarm = Some(AlarmView { cause: AlarmCause::Changed, ..alarm() });
            let name = "postgres://shop".into();
            page(v, &AlarmedSource { name, alarm, is_database: true, put_back_on: None, ..source() }, &None)
        }),
        one("alarm-claimed", |v| {
            let alarm = AlarmView {
                cause: AlarmCause::Unrestored,
                answer: Some(AlarmVerdict::Claimed),
                last_good: None,
                ..alarm()
            };
            page(v, &AlarmedSource { alarm: Some(alarm), is_open: false, ..source() }, &None)
        }),
    ]
}
