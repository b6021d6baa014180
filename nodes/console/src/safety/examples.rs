//! Made-up zones for Safety, and every problem that a daemon can have.

use std::collections::BTreeMap;

use zoneward_base::message::Text;
use zoneward_http::api::queries::overview::Safety;
use zoneward_http::api::routes::safety_rating::LevelsView;
use zoneward_model::health::safety_rating::{AffectedSources, DAY_MS, RatingCause};
use zoneward_model::records::MemberState;
use zoneward_ops::health::issues::{Headline, HealthIssue, HealthIssueArea, HealthIssueKind, Subject, TroubleView};
use zoneward_restore::rollback::RollbackPhase;

use super::{SHOWN_MAX, page};
use crate::home::examples::{issues_of_a_bad_day, level, no_target_answers, stale};
use crate::tests::NOW_MS;
use crate::{Example, Page, PageRequest};

const HOUR_MS: u64 = 3_600_000;

fn draw(v: &PageRequest, r: (u8, RatingCause), a: (u8, RatingCause), troubles: Vec<TroubleView>) -> Page {
    let levels = LevelsView { reliability: level(r.0, r.1), availability: level(a.0, a.1) };
    page(v, &Safety { headline: Headline::Level(r.0), levels, troubles })
}

fn one(cause: RatingCause) -> Vec<TroubleView> {
    vec![TroubleView::from(&HealthIssue::new(HealthIssueKind::Level(cause), Subject::Zone))]
}

fn causes() -> Vec<RatingCause> {
    let source = || AffectedSources { path: b"/srv/photos".into(), others: 0 };
    let node = || "laptop".to_owned();
    let target = || "usb".to_owned();
    let standing = MemberState::Member;
    let mut all = zoneward_ops::health::issues::fixtures::causes();
    all.retain(|cause| !matches!(cause, RatingCause::AllSurvives | RatingCause::AllWorks | RatingCause::NoDaemon));
    all.extend([
        RatingCause::Unread {
            source: source(),
            paths: 2,
            first: t!("{path}: {why}", path = "/srv/photos/a.jpg", why = "Permission denied (os error 13)"),
        },
        RatingCause::Refused {
            source: source(),
            code: 1401,
            why: t!("{path} previously had {held} entries, but is now empty", path = "/srv/photos", held = 4100),
        },
        RatingCause::FewNodes { voters: 2, working: 2 },
        RatingCause::NodeDown { node: node(), standing },
        RatingCause::NoMajority { heard: 1, voters: 3, node: node(), standing },
        RatingCause::NothingWorks { node: node(), standing },
        RatingCause::SourceWaits { source: source(), node: node(), standing: Some(MemberState::Draining) },
        RatingCause::Unreadable { source: source(), target: Some(target()), gone: false },
    ]);
    all
}

fn others() -> Vec<HealthIssueKind> {
    let (path, laptop) = (|| "/srv/photos".to_owned(), || vec!["laptop".to_owned()]);
    let full = || "No space left on device (os error 28)".to_owned();
    let denied = || "Permission denied (os error 13)".to_owned();
    vec![
        HealthIssueKind::BackupCut {},
        HealthIssueKind::RecoveryUnfinished {},
        HealthIssueKind::SecretStale { holders: 1, keepers: 3 },
        HealthIssueKind::DeviceRemoved { devices: laptop() },
        HealthIssueKind::RosterMissing {},
        HealthIssueKind::RemovalUnconfirmed { devices: laptop() },
        HealthIssueKind::WipeUnconfirmed { devices: laptop() },
        HealthIssueKind::VotersUnconfirmed {},
        HealthIssueKind::FilesUnsteady { files: 3 },
        HealthIssueKind::Rollback { checkpoint: 38, phase: RollbackPhase::Releasing },
        HealthIssueKind::RollbackUnreadable { why: Text::plain(denied()) },
        HealthIssueKind::RollbackUnreported {},
        HealthIssueKind::Maintenance { reason: t!("a rollback to checkpoint {seq}", seq = 38), whole_zone: false },
        HealthIssueKind::ActorWaits { actor: "packer".into(), why: Text::plain(full()) },
        HealthIssueKind::ChoreFails { chore: "clean up the spool".into(), why: Text::plain(denied()) },
        HealthIssueKind::Searching {},
        HealthIssueKind::UpgradeBlocked { devices: vec!["laptop".into()] },
        HealthIssueKind::ReleaseOlder { version: "0.1.0".into() },
        HealthIssueKind::StateRepaired { what: Text::plain("Input/output error (os error 5)") },
        HealthIssueKind::ClockWrong { ahead_ms: 3_600_000 },
        HealthIssueKind::DatesAhead { ahead_ms: 3 * DAY_MS },
        HealthIssueKind::TargetUnusable { why: Text::plain(denied()) },
        HealthIssueKind::TargetRolledBack {
            showed: t!("no head record, although head record {n} was expected", n = 41),
        },
        HealthIssueKind::TargetArchived { sectors: 12 },
        HealthIssueKind::PortTaken { option: "tls".into(), address: "0.0.0.0:7446".into() },
        HealthIssueKind::TargetServerOlder {},
        HealthIssueKind::TargetLeaving { sectors: 12 },
        HealthIssueKind::TargetExpires { until_ms: NOW_MS + 12 * DAY_MS, days: 12, paid: true },
        HealthIssueKind::TargetFull { free_bytes: 40 << 30, days: 17 },
        HealthIssueKind::BackupLate { path: path(), age_ms: 3 * DAY_MS, schedule: "daily".into() },
        HealthIssueKind::SourceLate { path: path(), late_ms: 7 * HOUR_MS, off: Some("laptop".into()) },
        HealthIssueKind::BacklogGrows { bytes: 90 << 30, before: 45 << 30 },
        HealthIssueKind::Backlog { path: path(), bytes: 3 << 30, files: 1204, age_ms: 2 * DAY_MS },
        HealthIssueKind::SourcePassed { node: "laptop".into(), why: Text::plain(denied()) },
        HealthIssueKind::CommandFailed { path: path(), failures: 1 },
        HealthIssueKind::SourceUnfed { path: path(), age_ms: 8 * 86_400_000 },
        HealthIssueKind::MassChange { checkpoint: 41, before: Some(40), files: 3900, of: 4100, ruined: false },
        HealthIssueKind::KitInHome { path: "/var/lib/zoneward/recovery-kit.html".into() },
        HealthIssueKind::KitUnproved {},
        HealthIssueKind::KitOutdated {},
        HealthIssueKind::NoticeUndelivered { channel: "mail".into() },
        HealthIssueKind::ChannelsUnreadable { why: Text::plain(denied()) },
        HealthIssueKind::NobodyTold {},
    ]
}

/// A third of all kinds of problems.
fn kinds<const N: usize>(v: &PageRequest) -> Page {
    let by_name: BTreeMap<_, _> =
        causes().into_iter().map(HealthIssueKind::Level).chain(others()).map(|k| (k.name(), k)).collect();
    let view = |kind: HealthIssueKind| {
        let subject = match (&kind, kind.area()) {
            (HealthIssueKind::Level(RatingCause::NodeDown { node, .. }), _) => Subject::Device(node.clone()),
            (HealthIssueKind::Level(_) | HealthIssueKind::BackupCut {}, _) => Subject::Zone,
            (_, HealthIssueArea::Target) => Subject::Target("usb".into()),
            (_, HealthIssueArea::Source) => Subject::Source("/srv/photos".into()),
            _ => Subject::Device("nas".into()),
        };
        let is_dated = matches!(kind, HealthIssueKind::Maintenance { .. } | HealthIssueKind::TargetRolledBack { .. });
        let silent =
            matches!(kind, HealthIssueKind::Level(RatingCause::NoMajority { .. } | RatingCause::NothingWorks { .. }));
        let issue = HealthIssue::new(kind, subject).since(is_dated.then_some(NOW_MS - HOUR_MS));
        TroubleView::from(&if silent { issue.on("laptop".to_owned()) } else { issue })
    };
    let mut some: Vec<_> = by_name.into_values().skip(N).step_by(3).map(view).collect();
    some.sort_by_key(|t| std::cmp::Reverse(t.severity));
    assert!(some.len() <= SHOWN_MAX, "the kinds need a further page");
    draw(v, (5, stale()), (5, no_target_answers()), some)
}

pub fn examples() -> Vec<Example> {
    const MISSING: RatingCause = RatingCause::CopiesMissing { copies: 12, too_few_targets: false };
    let example = |name, drawn| Example { name, draw: drawn };
    vec![
        example("safety-good", |v| {
            draw(v, (1, RatingCause::AllSurvives), (3, RatingCause::OneNode), one(RatingCause::OneNode))
        }),
        example("safety-busy", |v| {
            let source = AffectedSources { path: b"/srv/photos".into(), others: 0 };
            draw(v, (2, RatingCause::OneSite { source, spare: None }), (2, MISSING), one(MISSING))
        }),
        example("safety-bad", |v| draw(v, (5, stale()), (5, no_target_answers()), issues_of_a_bad_day())),
        example("safety-kinds-1-bad", kinds::<0>),
        example("safety-kinds-2-bad", kinds::<1>),
        example("safety-kinds-3-bad", kinds::<2>),
    ]
}
