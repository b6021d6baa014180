use zoneward_base::message::Text;
use zoneward_http::api::queries::recovery::{RecoveryView, StartView};
use zoneward_http::api::steps::StepView;
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Subject, TroubleView};
use zoneward_ops::zone::recover::progress::{RecoveringSource, RecoveryStatus};
use zoneward_restore::GroupStage;
use zoneward_restore::rollback::RollbackPhase;

use super::{page, running, sheet};
use crate::tests::hours_ago;
use crate::{Example, Page, PageRequest};

fn start(name: &str, url: &str, more: &str) -> StartView {
    let command = format!("zoneward recover --target {url}{more} --state-only");
    StartView {
        id: String::new(),
        name: name.into(),
        url: url.into(),
        head: 41,
        newest: true,
        needs_credentials: !more.is_empty(),
        command: Text::plain(command),
    }
}

fn ready() -> RecoveryView {
    RecoveryView {
        zone: "home".into(),
        device: "nas".into(),
        targets: vec![
            start("bucket", "s3://s3.example.org/ann-backup", " --credentials-file FILE"),
            StartView { newest: false, ..start("usb", "file:///mnt/usb/backup", "") },
        ],
        head_code: Some("41-ocean-river-maple-silver-canyon-orbit".into()),
        all_read: Some(hours_ago(290.0)),
        last_checkpoint: Some(40),
        ..RecoveryView::default()
    }
}

fn trouble(kind: HealthIssueKind, subject: Subject) -> Vec<TroubleView> {
    vec![(&HealthIssue::new(kind, subject)).into()]
}

fn recovering(ended: Option<bool>) -> RecoveryStatus {
    let source = |(name, priority, gib, stage): (&str, _, u64, _)| RecoveringSource {
        name: name.into(),
        priority,
        bytes: Some(gib << 30),
        stage,
        ..RecoveringSource::default()
    };
    let sources = [
        ("/home/ann/Documents", 17, 3, Some(GroupStage::Ended { failed: 0 })),
        ("/srv/mail", 10, 8, Some(GroupStage::Ended { failed: 2 })),
        ("/srv/photos", 5, 412, Some(GroupStage::Begun)),
        ("/srv/music", 0, 62, None),
    ];
    RecoveryStatus {
        zone: "home".into(),
        to: ended.map(|_| "/mnt/new".into()),
        is_part: false,
        sources: sources.map(source).into(),
        done_bytes: 96 << 30,
        total_bytes: Some(412 << 30),
        bytes_per_second: 48 << 20,
        seconds_left: Some(6741),
        ended,
    }
}

/// `recover --only` has brought a part of one source.
fn recovered_in_part() -> RecoveryStatus {
    let mut all = recovering(Some(true));
    all.sources.truncate(1);
    all.sources[0].bytes = None;
    RecoveryStatus { is_part: true, ..all }
}

type Draw = fn(&PageRequest) -> Page;

pub fn examples() -> Vec<Example> {
    let all: [(_, Draw); _] = [
        ("recovery-empty", |v| {
            page(v, &RecoveryView { device: "nas".into(), kit: Some("unproved"), ..RecoveryView::default() })
        }),
        ("recovery-good", |v| page(v, &ready())),
        ("recovery-busy", |v| {
            let damage = trouble(
                HealthIssueKind::Level(RatingCause::CopiesDamaged { copies: 2, targets: vec!["usb".into()] }),
                Subject::Zone,
            );
            let step = StepView {
                kind: "rebuild".into(),
                target_name: Some("usb".into()),
                done_bytes: 410 << 20,
                total_bytes: 1 << 30,
                bytes_per_second: 11 << 20,
                seconds_left: Some(56),
                ..StepView::default()
            };
            let rollbacks = trouble(
                HealthIssueKind::Rollback { checkpoint: 38, phase: RollbackPhase::Swapped },
                Subject::Device("nas".into()),
            );
            page(v, &RecoveryView { damage, repairs: vec![step], rollbacks, ..ready() })
        }),
        ("recovery-bad", |v| page(v, &RecoveryView { kit: Some("on_device"), all_read: None, ..ready() })),
        ("recovering-busy", |v| running::page(v, &recovering(None))),
        ("recovering-ruined", |v| {
            let mut corrupted = recovering(Some(true));
            corrupted.sources.truncate(1);
            corrupted.sources[0].is_corrupted = true;
            running::page(v, &corrupted)
        }),
        ("recovering-bad", |v| running::page(v, &recovering(Some(false)))),
        ("recovering-part", |v| running::page(v, &recovered_in_part())),
        ("recovery-sheet", |v| sheet::page(v, &ready())),
    ];
    all.into_iter().map(|(name, draw)| Example { name, draw }).collect()
}
