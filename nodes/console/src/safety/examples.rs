//! Made-up zones for Safety, and every trouble that a daemon can have.

use std::collections::BTreeMap;

use zoneward_consensus::levels::{AffectedSources, DAY_MS, LevelCause};
use zoneward_consensus::model::Standing;
use zoneward_http::api::levels::LevelsView;
use zoneward_http::api::queries::overview::Safety;
use zoneward_ops::troubles::{Headline, Subject, Trouble, TroubleArea, TroubleKind, TroubleView};
use zoneward_restore::rollback::RollbackPhase;

use super::{SHOWN_MAX, page};
use crate::home::examples::{level, no_target_answers, stale, troubles_of_a_bad_day};
use crate::tests::NOW_MS;
use crate::{Example, Page, Visit};

const HOUR_MS: u64 = 3_600_000;

fn draw(v: &Visit, r: (u8, LevelCause), a: (u8, LevelCause), troubles: Vec<TroubleView>) -> Page {
    let levels = LevelsView { reliability: level(r.0, r.1), availability: level(a.0, a.1) };
    page(v, &Safety { headline: Headline::Level(r.0), levels, troubles })
}

fn one(cause: LevelCause) -> Vec<TroubleView> {
    vec![TroubleView::from(&Trouble::new(TroubleKind::Level(cause), Subject::Zone))]
}

fn causes() -> Vec<LevelCause> {
    let source = || AffectedSources { path: b"/srv/photos".into(), others: 0 };
    let (node, target, standing) = (|| "laptop".to_owned(), || "usb".to_owned(), Standing::Member);
    let mut all = zoneward_ops::troubles::fixtures::causes();
    all.retain(|cause| !matches!(cause, LevelCause::AllSurvives | LevelCause::AllWorks | LevelCause::NoDaemon));
    all.extend([
        LevelCause::Unread {
            source: source(),
            paths: 2,
            first: "/srv/photos/a.jpg: Permission denied (os error 13)".into(),
        },
        LevelCause::Refused {
            source: source(),
            code: 1401,
            why: "/srv/photos held 4100 entries and is empty now".into(),
        },
        LevelCause::FewNodes { voters: 2, working: 2 },
        LevelCause::NodeDown { node: node(), standing },
        LevelCause::NoMajority { heard: 1, voters: 3, node: node(), standing },
        LevelCause::NothingWorks { node: node(), standing },
        LevelCause::SourceWaits { source: source(), node: node(), standing: Some(Standing::Draining) },
        LevelCause::Unreadable { source: source(), target: Some(target()), gone: false },
    ]);
    all
}

fn others() -> Vec<TroubleKind> {
    let (path, laptop) = (|| "/srv/photos".to_owned(), || vec!["laptop".to_owned()]);
    let full = || "No space left on device (os error 28)".to_owned();
    let denied = || "Permission denied (os error 13)".to_owned();
    vec![
        TroubleKind::BackupCut {},
        TroubleKind::RecoveryUnfinished {},
        TroubleKind::SecretStale { holders: 1, keepers: 3 },
        TroubleKind::DeviceRemoved { devices: laptop() },
        TroubleKind::RosterMissing {},
        TroubleKind::RemovalUnconfirmed { devices: laptop() },
        TroubleKind::WipeUnconfirmed { devices: laptop() },
        TroubleKind::VotersUnconfirmed {},
        TroubleKind::FilesUnsteady { files: 3 },
        TroubleKind::Rollback { checkpoint: 38, phase: RollbackPhase::Releasing },
        TroubleKind::RollbackUnreadable { why: denied() },
        TroubleKind::RollbackUnreported {},
        TroubleKind::Maintenance { reason: "a rollback to checkpoint 38".into(), whole_zone: false },
        TroubleKind::ActorWaits { actor: "packer".into(), why: full() },
        TroubleKind::ChoreFails { chore: "tidy the spool".into(), why: denied() },
        TroubleKind::Searching {},
        TroubleKind::UpgradeBlocked { devices: vec!["laptop".into()] },
        TroubleKind::ReleaseOlder { version: "0.1.0".into() },
        TroubleKind::StateRepaired { what: "Input/output error (os error 5)".into() },
        TroubleKind::ClockWrong { ahead_ms: 3_600_000 },
        TroubleKind::DatesAhead { ahead_ms: 3 * DAY_MS },
        TroubleKind::TargetUnusable { why: denied() },
        TroubleKind::TargetRolledBack { showed: "no head, in place of head 41".into() },
        TroubleKind::TargetArchived { sectors: 12 },
        TroubleKind::PortTaken { option: "tls".into(), address: "0.0.0.0:7446".into() },
        TroubleKind::TargetServerOlder {},
        TroubleKind::TargetLeaving { sectors: 12 },
        TroubleKind::TargetExpires { until_ms: NOW_MS + 12 * DAY_MS, days: 12, paid: true },
        TroubleKind::TargetFull { free_bytes: 40 << 30, days: 17 },
        TroubleKind::BackupLate { path: path(), age_ms: 3 * DAY_MS, schedule: "daily".into() },
        TroubleKind::SourceLate { path: path(), late_ms: 7 * HOUR_MS, off: Some("laptop".into()) },
        TroubleKind::BacklogGrows { bytes: 90 << 30, before: 45 << 30 },
        TroubleKind::Backlog { path: path(), bytes: 3 << 30, files: 1204, age_ms: 2 * DAY_MS },
        TroubleKind::SourcePassed { node: "laptop".into(), why: denied() },
        TroubleKind::CommandFailed { path: path(), failures: 1 },
        TroubleKind::SourceUnfed { path: path(), age_ms: 8 * 86_400_000 },
        TroubleKind::SuddenChange { checkpoint: 41, before: Some(40), files: 3900, of: 4100, ruined: false },
        TroubleKind::KitInHome { path: "/var/lib/zoneward/recovery-kit.html".into() },
        TroubleKind::KitUnproved {},
        TroubleKind::KitOutdated {},
        TroubleKind::NoticeUndelivered { channel: "mail".into() },
        TroubleKind::ChannelsUnreadable { why: denied() },
        TroubleKind::NobodyTold {},
    ]
}

/// A third of all kinds of trouble.
fn kinds<const N: usize>(v: &Visit) -> Page {
    let by_name: BTreeMap<_, _> =
        causes().into_iter().map(TroubleKind::Level).chain(others()).map(|k| (k.name(), k)).collect();
    let view = |kind: TroubleKind| {
        let subject = match (&kind, kind.area()) {
            (TroubleKind::Level(LevelCause::NodeDown { node, .. }), _) => Subject::Device(node.clone()),
            (TroubleKind::Level(_) | TroubleKind::BackupCut {}, _) => Subject::Zone,
            (_, TroubleArea::Target) => Subject::Target("usb".into()),
            (_, TroubleArea::Source) => Subject::Source("/srv/photos".into()),
            _ => Subject::Device("nas".into()),
        };
        let is_dated = matches!(kind, TroubleKind::Maintenance { .. } | TroubleKind::TargetRolledBack { .. });
        let silent =
            matches!(kind, TroubleKind::Level(LevelCause::NoMajority { .. } | LevelCause::NothingWorks { .. }));
        let trouble = Trouble::new(kind, subject).since(is_dated.then_some(NOW_MS - HOUR_MS));
        TroubleView::from(&if silent { trouble.on("laptop".to_owned()) } else { trouble })
    };
    let mut some: Vec<_> = by_name.into_values().skip(N).step_by(3).map(view).collect();
    some.sort_by_key(|t| std::cmp::Reverse(t.severity));
    assert!(some.len() <= SHOWN_MAX, "the kinds need a further page");
    draw(v, (5, stale()), (5, no_target_answers()), some)
}

pub fn examples() -> Vec<Example> {
    const MISSING: LevelCause = LevelCause::CopiesMissing { copies: 12, short: false };
    let example = |name, drawn| Example { name, draw: drawn };
    vec![
        example("safety-good", |v| {
            draw(v, (1, LevelCause::AllSurvives), (3, LevelCause::OneNode), one(LevelCause::OneNode))
        }),
        example("safety-busy", |v| {
            let source = AffectedSources { path: b"/srv/photos".into(), others: 0 };
            draw(v, (2, LevelCause::OneSite { source, spare: None }), (2, MISSING), one(MISSING))
        }),
        example("safety-bad", |v| draw(v, (5, stale()), (5, no_target_answers()), troubles_of_a_bad_day())),
        example("safety-kinds-1-bad", kinds::<0>),
        example("safety-kinds-2-bad", kinds::<1>),
        example("safety-kinds-3-bad", kinds::<2>),
    ]
}
