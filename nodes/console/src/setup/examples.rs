//! The pages of Setup in each state, for a household of two devices.

use zoneward_base::message::Text;
use zoneward_http::api::Problem;
use zoneward_http::api::actions::drafts::DraftView;
use zoneward_http::api::actions::notifications::ChannelView;
use zoneward_http::api::actions::target_checks::{TargetCheck, TargetCheckLine, TargetCheckOutcome};
use zoneward_http::api::queries::databases::DatabasesView;
use zoneward_http::api::queries::erasures::{ErasureTargetView, ErasureView};
use zoneward_http::api::queries::estimate::{Counting, Estimate};
use zoneward_http::api::queries::folders::{Folders, Suggestion, Usual};
use zoneward_http::api::queries::history::LossView;
use zoneward_http::api::queries::retention::{ExpiringCheckpoint, FreedSpace, RetentionOverview, RulesChoice};
use zoneward_http::api::queries::setup::{Allowed, Setup};
use zoneward_http::api::routes::schedules::ScheduleView;
use zoneward_http::api::views::{NodeView, TargetView};
use zoneward_ops::bucket_store::{BucketView, DiskView, StoreDiskState, StoreLevel, StoreView};
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Subject};
use zoneward_ops::i18n::RatingKind;
use zoneward_ops::mirrors::{FolderState, MirrorView, MoveView};
use zoneward_ops::sources::applications::{Application, ApplicationKind};
use zoneward_ops::targets::balance::Balance;
use zoneward_ops::targets::folder::FolderWarning;
use zoneward_ops::targets::probe::ProbeStep;
use zoneward_targets::{Op, TargetError};

use super::{
    applications, device, load, mirrors, new_computer, new_source, new_target, notifications, page, providers,
    retention, schedule, source, speed, target,
};
use crate::tests::views::id;
use crate::tests::{hours_ago, views as made};
use crate::widgets::form::Fields;
use crate::widgets::retry::FormRetry;
use crate::{Example, Page, PageRequest};

fn empty() -> Setup {
    let daily = ScheduleView {
        important_first: true,
        name: "daily".into(),
        cron: "0 1 * * *".into(),
        idle_wait_minutes: 360,
        state: "next".into(),
        at: Some(hours_ago(-15.5)),
        ..ScheduleView::default()
    };
    Setup {
        others_put_back: false,
        nodes: vec![made::node("nas")],
        schedules: vec![daily],
        browsers: vec!["Firefox, Linux".into()],
        ..Setup::default()
    }
}

fn good() -> Setup {
    Setup {
        sources: vec![made::source("laptop", "/home/ann", 61 << 30), made::source("nas", "/srv/photos", 412 << 30)],
        targets: vec![
            made::target("cloud", "s3://s3.example.org/family", 480 << 30),
            made::target("usb", "file:///media/usb/backup", 480 << 30),
        ],
        nodes: vec![NodeView { on_battery: Some(true), voter: false, ..made::node("laptop") }, made::node("nas")],
        ..empty()
    }
}

/// A store with a missing disk, and a friend.
fn with_store() -> Setup {
    let disk = |device: &str, state| DiskView {
        device: device.into(),
        path: "/mnt/d1/store".into(),
        state,
        size_bytes: 2 << 40,
        reserve_bytes: 20 << 30,
        free_bytes: None,
        api: None,
    };
    let bucket = |name: &str, backed_up| BucketView {
        name: name.into(),
        source: None,
        objects: Some(48_210),
        bytes: Some(310 << 30),
        backed_up,
    };
    let missing = HealthIssueKind::StoreDiskMissing { path: "/mnt/d1/store".into(), least_bytes: 620 << 30 };
    let unsaved = HealthIssue::new(HealthIssueKind::BucketUnsaved { bucket: "scans".into() }, Subject::Zone);
    let store = StoreView {
        copies_wanted: 3,
        copies_checked: 2,
        checked: Some(hours_ago(5.0)),
        writable: true,
        settled: false,
        used_bytes: 620 << 30,
        usable_bytes: 2 << 40,
        reliability: StoreLevel::new(RatingKind::Reliability, (3, unsaved)),
        availability: StoreLevel::new(
            RatingKind::Availability,
            (3, HealthIssue::new(missing, Subject::Device("attic".into()))),
        ),
        disks: vec![
            disk("attic", StoreDiskState::Missing),
            disk("nas", StoreDiskState::Checked),
            disk("study", StoreDiskState::Checked),
        ],
        buckets: vec![bucket("photos", Some(hours_ago(8.4))), bucket("scans", None)],
    };
    let friend = Balance {
        name: "bob".into(),
        taken_bytes: 480 << 30,
        taken_quota: Some(1 << 40),
        account: Some("bob".into()),
        given_bytes: Some(212 << 30),
        given_quota: Some(1 << 40),
        given_unknown: None,
        give_bytes: 640 << 30,
        proof: zoneward_backup::health::proof::ProofVerdict::Right,
        proved: None,
    };
    Setup { store: Some(store), balances: vec![friend], ..good() }
}

/// The source on the NAS has come there by a takeover.
fn mirrored() -> Setup {
    let (mut all, source) = (good(), "/srv/photos".to_owned());
    let folder = |device: &str, state, why: Option<Text>| MirrorView {
        source: source.clone(),
        device: device.into(),
        path: source.clone(),
        state,
        why,
        obstacle: None,
        verified: (state == FolderState::Behind).then(|| hours_ago(50.0)),
        verification: None,
        torn_files: 0,
        owner_warning: None,
        seq: Some(84),
        as_of: Some(hours_ago(8.4)),
        as_of_ms: None,
        kept: Vec::new(),
        put_aside: Vec::new(),
        auto_seconds: None,
    };
    all.sources[1].mirrors = vec![
        folder("nas", FolderState::Live, None),
        folder("attic", FolderState::Apart, None),
        folder("laptop", FolderState::Behind, Some(t!("{name} does not respond", name = "laptop"))),
    ];
    let (from, to, how) = ("attic".into(), "nas".into(), "takeover".into());
    all.sources[1].moves = vec![MoveView { source, at: hours_ago(30.0), at_ms: 0, from, to, how, seq: 80 }];
    all
}

fn mirrors_on(v: &PageRequest, device: &str) -> Page {
    let setup = Setup { nodes: vec![NodeView { this: true, ..made::node(device) }], ..mirrored() };
    mirrors::page(v, &setup, &setup.sources[1])
}

fn with_workload(path: &str) -> Setup {
    let mut all = good();
    all.sources[1] = made::source("nas", path, 1 << 30);
    all.sources[1].kind = path.split(':').next().unwrap().into();
    all.sources[1].from = path.starts_with("postgres").then(|| "container:immich_postgres".into());
    all
}

fn found() -> Vec<Application> {
    let one = |kind, path: &str, from: Option<&str>| Application {
        id: path.into(),
        kind,
        path: path.into(),
        from: from.map(Into::into),
        in_other_source: false,
    };
    vec![
        one(ApplicationKind::Database, "postgres://immich_postgres", Some("container:immich_postgres")),
        one(ApplicationKind::Project, "docker://immich", None),
        one(ApplicationKind::Machine, "vm://web", None),
    ]
}

fn bad() -> Setup {
    let mut all = good();
    all.sources[1] = made::refused(
        all.sources[1].clone(),
        1401,
        t!("{path} previously had {held} entries, but is now empty", path = "/srv/photos", held = 221190),
    );
    let why = Text::of(TargetError::Unplugged {
        op: Op::OpenTarget,
        what: "file:///media/usb/backup".into(),
        reason: "there is no such directory".into(),
    });
    all.targets[1] = made::away(all.targets[1].clone(), "nas", why);
    all.nodes[0] = NodeView { up: false, silent_since: Some(hours_ago(7.0)), ..all.nodes[0].clone() };
    all.troubles.push((
        id("laptop"),
        HealthIssue::new(HealthIssueKind::ClockWrong { ahead_ms: 3_600_000 }, Subject::Device("laptop".into())),
    ));
    all
}

fn of_source(v: &PageRequest, setup: Setup, allowed: Option<bool>) -> Page {
    source::page(v, &setup, &setup.sources[1], Allowed { allowed }, &FormRetry::default())
}

fn new_source() -> Setup {
    let mut all = good();
    all.sources[1] = made::never_stored(made::source("laptop", "/home/mei", 0));
    all
}

fn folders() -> Folders {
    let usual = [
        (Usual::Home, "/home/ann"),
        (Usual::Documents, "/home/ann/Documents"),
        (Usual::Pictures, "/home/ann/Pictures"),
    ];
    Folders {
        at: "/home/ann".into(),
        parent: Some("/home".into()),
        names: ["Desktop", "Documents", "Downloads", "Music", "Pictures", "Videos", ".config"].map(String::from).into(),
        more: false,
        suggestions: usual.map(|(kind, path)| Suggestion { kind, path: path.into() }).into(),
    }
}

fn counted(v: &PageRequest, state: Counting, unread: u64) -> Page {
    let estimate = Estimate {
        state,
        files: 12_400,
        bytes: 9 << 30,
        unread,
        why: None,
        targets: Vec::from_iter((unread > 0).then(|| "usb".into())),
    };
    new_source::confirm(v, "/home/ann", &made::node("nas"), Some(&estimate), &FormRetry::default())
}

fn failed(typed: &str, pointer: &str, detail: &'static str) -> FormRetry {
    FormRetry::of(
        Fields::parse(typed.as_bytes()),
        Problem::value(pointer, if detail.contains("os error") { Text::plain(detail) } else { detail.into() }),
    )
}

fn refused_token() -> Text {
    let what = "zoneward://nas.example.org:7450/".into();
    Text::of(TargetError::Auth { op: Op::OpenTarget, what, reason: "the token is unknown or has expired".into() })
}

/// A test that has come to this step.
fn check(last: ProbeStep, state: TargetCheckOutcome) -> TargetCheck {
    use ProbeStep::{Add, Content, Fingerprint, Keep, List, Login, Range, Reach, Read, Recover, Room, Write};
    let before = [Reach, Fingerprint, Login, Content, Room, List, Keep, Write, Range, Read, Recover, Add]
        .into_iter()
        .take_while(|s| *s != last);
    let found = |step| TargetCheckLine {
        free_bytes: Some(1800 << 30),
        keeps: Some(true),
        bytes_per_second: (step == Write).then_some(11 << 20),
        ..TargetCheckLine::passed(step)
    };
    let why = (state == TargetCheckOutcome::Failed).then(refused_token);
    let lines = before.map(found).chain([TargetCheckLine { state, why, ..found(last) }]).collect();
    TargetCheck {
        id: id("test"),
        url: String::new(),
        target: Some(id("mei")),
        state,
        started: hours_ago(0.0),
        lines,
        caveat: None,
        warnings: Vec::new(),
    }
}

fn draft(url: &str, check: Option<TargetCheck>) -> DraftView {
    let pin = format!("{}{}", id("a"), id("b"));
    let is_server = url.starts_with("zoneward");
    DraftView {
        id: id("draft"),
        url: if is_server { format!("{url}#{pin}") } else { url.into() }.parse().unwrap(),
        name: "mei".into(),
        domain: None,
        has: vec!["token".into()],
        fingerprints: Vec::from_iter(is_server.then_some(pin)),
        check,
        doubts: Vec::new(),
    }
}

/// A folder with every doubt, in a form that was sent without confirming them.
fn doubted(v: &PageRequest) -> Page {
    use FolderWarning::{DiskOfHome, DiskOfSource, InSource, Missing, NoParent};
    let named = [NoParent, InSource, DiskOfSource].map(|doubt| doubt("/media/usb".into()));
    let doubts = named.into_iter().chain([DiskOfHome, Missing]).collect();
    let problem = zoneward_http::api::actions::targets::found_here().at("/consent", "");
    let draft = DraftView { doubts, ..draft("file:///media/usb/backup", None) };
    new_target::form_page(v, &draft, &FormRetry::of(Fields::parse(b"place=elsewhere"), problem))
}

const SERVER: &str = "zoneward://nas.example.org:7450/";

fn tested(v: &PageRequest, last: ProbeStep, state: TargetCheckOutcome) -> Page {
    new_target::test_page(v, &draft(SERVER, None), &check(last, state))
}

fn tried_rules(v: &PageRequest) -> RetentionOverview {
    let going = |days: u64| ExpiringCheckpoint {
        id: Default::default(),
        sources: vec!["/srv/photos".into(), "postgres://main".into()],
        started_ms: v.now_ms - days * 86_400_000,
        devices: vec!["nas".into()],
    };
    let tried = RulesChoice { rules: Some(zoneward_ops::retention::standard()), inherits: false, auto_prune: true };
    let loss = |name: &str, left| LossView { id: "1".into(), name: name.into(), versions: vec![12, 13, 15], left };
    RetentionOverview {
        command: zoneward_ops::retention::previous_policy::rules_command(tried.rules.as_ref()),
        selection: zoneward_ops::retention::Selection { checkpoints: vec![Default::default()], versions: Vec::new() },
        loses: vec![loss("/srv/photos", 24), loss("postgres://main", 9)],
        exempt: vec![("2".into(), "/srv/accounts".into())],
        tried,
        freed: Some(FreedSpace { bytes: 37 << 30, may_be_more: false }),
        grace_s: 604_800,
        former_s: 2_592_000,
        staying: 24,
        going: [12, 13, 15].map(going).into(),
        ..Default::default()
    }
}

fn tried_for_source(v: &PageRequest) -> RetentionOverview {
    let mut view = tried_rules(v);
    view.loses.truncate(1);
    RetentionOverview {
        source: Some(("1".into(), "/srv/photos".into())),
        set: RulesChoice { rules: None, inherits: true, auto_prune: true },
        command: zoneward_base::message::Text::plain("zoneward retention set --source /srv/photos --keep-daily 7"),
        going: Vec::new(),
        ..view
    }
}

fn erasing() -> Setup {
    use zoneward_model::retention::erasure::TargetFinding;
    use zoneward_ops::retention::erase::TargetStage;

    let target = |name: &str, stage: TargetStage| ErasureTargetView {
        name: name.into(),
        state: stage.name(),
        summary: stage.text(false),
        ..Default::default()
    };
    let at_ms = crate::tests::NOW_MS;
    let names = "/home/ann/project/.env";
    let erasure = ErasureView {
        summary: t!("erased from all backups, but not yet from all targets: {names}"),
        targets: vec![
            target("cloud", TargetStage::Found(TargetFinding::Retained { until_ms: at_ms + 20 * 86_400_000 })),
            target("nas", TargetStage::Found(TargetFinding::Erased { at_ms })),
            target("usb", TargetStage::Holds),
        ],
        ..Default::default()
    };
    Setup { erasures: vec![erasure], ..good() }
}

fn channels(v: &PageRequest) -> Vec<ChannelView> {
    let at = Some(v.now_ms - 7_200_000);
    vec![
        ChannelView {
            name: "mail".into(),
            to: "ann@example.org".into(),
            arrived_ms: at,
            report: Some(true),
            ..Default::default()
        },
        ChannelView {
            name: "ntfy".into(),
            to: "https://ntfy.example.org".into(),
            failing_ms: at,
            report: Some(false),
            ..Default::default()
        },
    ]
}

fn of_target(v: &PageRequest, setup: Setup, n: usize, check: Option<TargetCheck>) -> Page {
    let days: Vec<_> = (40..=100).map(|part| setup.targets[n].used_bytes / 100 * (part - part % 3 + 1)).collect();
    target::page(v, &setup, (&setup.targets[n], &days), check.as_ref(), &FormRetry::default())
}

fn evacuated() -> Setup {
    let mut all = good();
    all.targets[1] = TargetView {
        place: "elsewhere".into(),
        domain: Some("elsewhere/usb".into()),
        evacuating: true,
        left_to_copy: Some(12),
        ..all.targets[1].clone()
    };
    all
}

/// A folder has no fingerprint and no login, and the content of a known target is not looked at.
fn check_of_usb(state: TargetCheckOutcome) -> TargetCheck {
    let mut check = check(ProbeStep::Write, state);
    check.lines.retain(|line| !matches!(line.step, ProbeStep::Fingerprint | ProbeStep::Login | ProbeStep::Content));
    for line in &mut check.lines {
        (line.free_bytes, line.keeps) = (Some(960 << 30), Some(false));
        line.why = line.why.take().map(|_| Text::plain("Read-only file system (os error 30)"));
    }
    check
}

fn joined() -> Setup {
    let mut all = good();
    all.nodes[0].joined = hours_ago(0.01);
    all
}

fn of_device(v: &PageRequest, setup: Setup) -> Page {
    device::page(v, &setup, &setup.nodes[0], &FormRetry::default())
}

pub fn examples() -> Vec<Example> {
    let one = |name, draw| Example { name, draw };
    vec![
        one("setup-empty", |v| page(v, &empty())),
        one("setup-good", |v| page(v, &good())),
        one("setup-untold", |v| page(v, &Setup { has_no_recipient: true, ..good() })),
        one("setup-bad", |v| page(v, &bad())),
        one("setup-store-bad", |v| page(v, &with_store())),
        one("schedule-good", |v| schedule::page(v, &good(), "daily", false, &FormRetry::default())),
        one("rules-good", |v| retention::page(v, &tried_rules(v), &FormRetry::default())),
        one("rules-source", |v| retention::page(v, &tried_for_source(v), &FormRetry::default())),
        one("setup-erasing", |v| page(v, &erasing())),
        one("speed-good", |v| {
            let window = zoneward_ops::text::window::parse_window("08:00-22:00").unwrap();
            let limit = zoneward_model::records::policy::WorkLimit {
                window,
                upload_bytes_s: Some(625_000),
                download_bytes_s: Some(2_500_000),
                cpu_percent: None,
            };
            speed::page(v, &[limit], &FormRetry::default())
        }),
        one("notices-empty", |v| notifications::page(v, &[], None)),
        one("notices-good", |v| notifications::page(v, &channels(v), Some(("mail".into(), None)))),
        one("notices-mail", |v| notifications::form_page(v, "mail", &FormRetry::default()).unwrap()),
        one("notices-robot", |v| notifications::form_page(v, "dingtalk", &FormRetry::default()).unwrap()),
        one("provider-good", |v| providers::page(v, &providers::ALL[2], &FormRetry::default())),
        one("source-new-windows", |v| new_computer::page(v, false, &FormRetry::default())),
        one("source-new-mac", |v| new_computer::page(v, true, &FormRetry::default())),
        one("source-new-empty", |v| new_source::choose(v, &good(), &folders(), &FormRetry::default())),
        one("source-new-bad", |v| {
            new_source::choose(
                v,
                &empty(),
                &folders(),
                &failed("path=/hme", "at", "No such file or directory (os error 2)"),
            )
        }),
        one("source-new-busy", |v| counted(v, Counting::Running, 0)),
        one("source-new-good", |v| counted(v, Counting::Done, 0)),
        one("source-new-doubts-bad", |v| counted(v, Counting::Done, 3)),
        one("source-empty", |v| of_source(v, new_source(), None)),
        one("source-good", |v| of_source(v, good(), Some(true))),
        one("source-bad", |v| of_source(v, bad(), Some(true))),
        one("source-mirrors-bad", |v| of_source(v, mirrored(), Some(true))),
        one("source-database-good", |v| of_source(v, with_workload("postgres://main"), Some(true))),
        one("source-project-good", |v| of_source(v, with_workload("docker://immich"), Some(true))),
        one("source-machine-good", |v| of_source(v, with_workload("vm://web"), Some(true))),
        one("source-disk-good", |v| of_source(v, with_workload("disk://system"), Some(true))),
        one("applications-empty", |v| applications::page(v, &[], 0, &[])),
        one("applications-good", |v| applications::page(v, &found(), 0, &[])),
        one("load-time", |v| {
            let backups = Vec::from_iter((0..6).map(|n| (84 - n, v.now_ms - 30_600_000 - n * 86_400_000)));
            load::time_page(v, &with_workload("postgres://main").sources[1], &backups, &FormRetry::default())
        }),
        one("load-data", |v| {
            let setup = with_workload("postgres://main");
            let databases = [("postgres".into(), [].into()), ("shop".into(), ["public.orders".into()].into())].into();
            let view = DatabasesView { as_of: Some(hours_ago(32.5)), reading: None, databases, alarms: Vec::new() };
            load::data_page(v, &setup, &setup.sources[1], ("83", None), &view)
        }),
        one("mirrors-live", |v| mirrors_on(v, "nas")),
        one("mirrors-follower", |v| mirrors_on(v, "laptop")),
        one("mirrors-apart", |v| mirrors_on(v, "attic")),
        one("mirrors-new", |v| mirrors_on(v, "desk")),
        one("source-command-bad", |v| {
            let mut all = good();
            all.sources[1] = made::refused(all.sources[1].clone(), 1410, crate::home::examples::command_failed());
            all.sources[1].commands = vec!["before".into()];
            of_source(v, all, Some(true))
        }),
        one("target-new-empty", |v| {
            new_target::address_page(v, &Ok(crate::widgets::disks::examples()), &FormRetry::default(), None)
        }),
        one("target-form-good", |v| new_target::form_page(v, &draft(SERVER, None), &FormRetry::default())),
        one("target-form-bad", |v| {
            let mut refused = check(ProbeStep::Login, TargetCheckOutcome::Failed);
            refused.lines.iter_mut().for_each(|line| line.why = None);
            new_target::form_page(v, &draft("sftp://nas/~/backup", Some(refused)), &FormRetry::default())
        }),
        one("target-form-folder-bad", doubted),
        one("target-new-busy", |v| tested(v, ProbeStep::Write, TargetCheckOutcome::Running)),
        one("target-new-good", |v| tested(v, ProbeStep::Add, TargetCheckOutcome::Passed)),
        one("target-new-bad", |v| tested(v, ProbeStep::Login, TargetCheckOutcome::Failed)),
        one("target-good", |v| of_target(v, good(), 0, None)),
        one("target-busy", |v| of_target(v, evacuated(), 1, Some(check_of_usb(TargetCheckOutcome::Running)))),
        one("target-bad", |v| of_target(v, bad(), 1, None)),
        one("target-test-bad", |v| of_target(v, good(), 1, Some(check_of_usb(TargetCheckOutcome::Failed)))),
        one("target-remove-good", |v| {
            let emptied = TargetView { left_to_copy: Some(0), ..evacuated().targets[1].clone() };
            target::removal_page(v, &emptied, &FormRetry::default())
        }),
        one("device-new-empty", |v| device::new_page(v, &empty())),
        one("device-new-good", |v| device::new_page(v, &joined())),
        one("device-good", |v| of_device(v, good())),
        one("device-bad", |v| of_device(v, bad())),
    ]
}
