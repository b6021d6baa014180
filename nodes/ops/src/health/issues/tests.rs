//! The rules on simulated time, and the words and commands of every kind.

use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::records::RefusedSource;

use super::fixtures::*;
use super::*;

impl House {
    fn asked(&mut self, now_ms: u64) -> Vec<String> {
        self.look(now_ms).1.to_do.into_iter().map(|t| t.key).collect()
    }

    /// The keys of warnings and errors.
    fn alarms(&mut self, now_ms: u64) -> Vec<String> {
        self.at(now_ms).into_iter().filter(|t| t.severity > Severity::Info).map(|t| t.key).collect()
    }
}

#[test]
fn a_backup_is_late_at_the_second_missed_turn_and_every_node_says_the_same() {
    let (mut h, second) = (House::new(), 2 * DAY_MS + HOUR_MS);
    assert_eq!(h.alarms(second - 1), [""; 0]);
    for n in 0..3 {
        h.here.me = node(n);
        let late = h.at(second + u64::from(n) * DAY_MS).remove(0);
        assert_eq!(
            (&*late.key, late.since_ms, late.device.as_deref()),
            ("backup-late//photos", Some(second), Some("laptop"))
        );
        assert_eq!(sentences::commands(&late, "nas"), ["zoneward backup /photos  ## on laptop"]);
    }
    h.state.policy.schedules.values_mut().for_each(|s| s.paused = true);
    assert_eq!(h.alarms(5 * DAY_MS), ["source-unscheduled//photos"]);
}

#[test]
fn a_source_with_neither_a_schedule_nor_a_recent_backup_needs_attention() {
    let mut h = House::new();
    h.state.policy.schedules.clear();
    assert_eq!(h.alarms(2 * DAY_MS), [""; 0]);
    assert_eq!(h.look(3 * DAY_MS).1.headline, Headline::Attention);
    let advice = h.at(3 * DAY_MS).remove(0).commands().remove(0);
    assert_eq!(advice, "zoneward schedule set daily-1 --cron '0 3 * * *' --source /photos");
    add_checkpoint(&mut h.state, 3 * DAY_MS);
    assert_eq!(h.alarms(3 * DAY_MS), [""; 0]);
}

#[test]
fn a_date_that_a_wrong_clock_has_left_does_not_hide_an_unfed_source() {
    // The source's record, whether the backup of day 1 found a new file, and the age that is told on day 4.
    for (fed_ms, was_fed, expected) in [
        (DAY_MS, true, Some(3 * DAY_MS)),
        (3 * DAY_MS, false, None),
        (365 * DAY_MS, true, Some(3 * DAY_MS)),
        (365 * DAY_MS, false, Some(4 * DAY_MS)),
    ] {
        let mut h = House::new();
        let photos = h.state.sources.values_mut().next().unwrap();
        photos.expect_every_s = Some(2 * 24 * 3600);
        photos.fed_ms = Some(fed_ms);
        add_checkpoint(&mut h.state, DAY_MS).tasks[0].stats.is_fed = was_fed;
        add_checkpoint(&mut h.state, 4 * DAY_MS);
        let told = h.at(4 * DAY_MS).into_iter().find_map(|issue| match issue.kind {
            HealthIssueKind::SourceUnfed { age_ms, .. } => Some(age_ms),
            _ => None,
        });
        assert_eq!(told, expected, "{fed_ms} {was_fed}");
    }
}

#[test]
fn a_silent_nas_is_one_alarm_and_its_disk_is_no_second() {
    let mut h = House::new();
    h.at(3 * HOUR_MS);
    h.off = vec![node(1)];
    h.here.unusable.insert(USB, "not there".into());
    assert_eq!(h.alarms(4 * HOUR_MS), ["device-silent/nas"]);
    let all = h.at(4 * HOUR_MS);
    assert_eq!(all[0].since_ms, Some(3 * HOUR_MS));
    let because = |key| all.iter().find(|t| t.key == key).unwrap().because.as_deref();
    assert_eq!(because("target-away/usb"), Some("device-silent/nas"));
    assert_eq!(because("target-unusable/usb#desk"), Some("target-away/usb"));
    h.report(1).habit = Some(UptimeClass::Sleeps);
    assert_eq!(h.alarms(4 * HOUR_MS), ["target-away/usb"]);
}

#[test]
fn a_dead_nas_comes_before_what_follows_from_it_and_before_all_advice() {
    let mut h = House::new();
    h.at(3 * HOUR_MS);
    h.here.recovery = Some(None);
    h.off = vec![node(1)];
    let first = h.look(4 * HOUR_MS).1;
    assert_eq!((first.headline, &*first.to_do[0].key), (Headline::Stopped, "device-silent/nas"), "{first:?}");
    assert!(first.begins_with_cause && first.to_do.is_sorted_by_key(|t| t.kind.is_advice()), "{first:?}");
    assert_eq!(first.effect.unwrap().key, "target-away/usb");
}

#[test]
fn a_level_that_stands_for_advice_is_the_first_line_only_until_something_happens() {
    let mut h = House::new();
    let calm = h.look(3 * HOUR_MS).1;
    assert!(matches!(calm.headline, Headline::Level(2..)) && !calm.begins_with_cause, "{calm:?}");
    h.here.failing_channels = vec![("mail".to_owned(), 0)];
    let first = h.look(3 * HOUR_MS).1;
    assert_eq!((first.headline, first.to_do[0].kind.name()), (Headline::Attention, "notice-undelivered"));
    h.here.notes.put_off(&first.to_do[0].key, 3 * HOUR_MS);
    assert_eq!(h.look(3 * HOUR_MS).1.headline, calm.headline);
}

#[test]
fn a_lost_majority_and_its_silent_device_are_one_thing() {
    let mut h = House::new();
    h.at(3 * HOUR_MS);
    h.off = vec![node(1), node(2)];
    let asked = h.asked(30 * HOUR_MS);
    assert_eq!(asked[0], "no-majority");
    assert!(asked.iter().filter(|key| key.starts_with("device-silent")).count() < 2, "{asked:?}");
}

#[test]
fn a_laptop_may_sleep_for_a_week() {
    let mut h = House::new();
    h.report(2).habit = Some(UptimeClass::Sleeps);
    h.off = vec![node(2)];
    assert_eq!(h.alarms(7 * DAY_MS - 1), [""; 0]);
    assert_eq!(h.alarms(7 * DAY_MS), ["device-silent/laptop"]);
}

#[test]
fn a_sleeping_laptop_is_named_three_hours_after_its_turn_and_can_be_deferred() {
    let (mut h, late, key) = (House::new(), DAY_MS + 4 * HOUR_MS, "source-late//photos".to_owned());
    h.report(2).habit = Some(UptimeClass::Sleeps);
    h.off = vec![node(2)];
    assert!(!h.asked(late - 1).contains(&key) && h.asked(late).contains(&key));
    let told = h.at(late).into_iter().find(|t| t.key == key).unwrap();
    assert_eq!(sentences::text(&told), "the backup of /photos is 3 hours overdue: laptop is offline");
    let more = h.look(late).1.more;
    h.here.notes.put_off(&key, late);
    assert!(!h.asked(late).contains(&key));
    assert_eq!(h.look(late).1.more, more + 1);
}

#[test]
fn three_things_are_asked_for_and_none_is_deferred_while_important_files_are_in_danger() {
    let mut h = House::new();
    h.here.failing_channels = (0..5).map(|n| (n.to_string(), 0)).collect();
    let (all, first) = h.look(30 * DAY_MS);
    assert_eq!((first.headline, first.to_do.len(), first.may_put_off), (Headline::Level(5), 3, false));
    assert!(matches!(first.to_do[0].kind, HealthIssueKind::Level(_)) && first.more >= 3, "{first:?}");
    all.iter().for_each(|t| h.here.notes.put_off(&t.key, 30 * DAY_MS));
    assert_eq!(h.look(30 * DAY_MS).1.to_do, first.to_do);
    h.state.checkpoints.clear();
    assert_eq!(h.look(30 * DAY_MS).1.headline, Headline::Empty);
}

#[test]
fn a_zone_that_holds_nothing_may_deferred_its_first_target_for_a_week() {
    let mut h = House::new();
    h.state.checkpoints.clear();
    h.state.targets.clear();
    let asked = h.asked(DAY_MS);
    assert_eq!(asked[..2], ["never-stored", "no-targets"]);
    assert!(h.look(DAY_MS).1.may_put_off);
    h.here.notes.put_off("no-targets", DAY_MS);
    let first = h.look(8 * DAY_MS - 1).1;
    assert!(first.headline == Headline::Empty && first.to_do.iter().all(|t| !asked[..2].contains(&t.key)), "{first:?}");
    assert_eq!(h.asked(8 * DAY_MS)[..2], asked[..2]);
    // With a backup there is something to lose.
    add_checkpoint(&mut h.state, 0);
    h.here.notes.put_off("no-targets", 30 * DAY_MS);
    assert!(!h.look(30 * DAY_MS).1.may_put_off && h.asked(30 * DAY_MS).contains(&"no-targets".into()));
}

#[test]
fn removing_the_only_source_is_no_good_news() {
    let mut h = House::new();
    h.here.failing_channels = (0..5).map(|n| (n.to_string(), 0)).collect();
    h.state.sources.clear();
    let first = h.look(30 * DAY_MS).1;
    assert_eq!((first.headline, &*first.to_do[0].key), (Headline::NoSources, "no-sources"));
}

#[test]
fn a_issue_that_needs_a_backup_names_what_hinders_it() {
    let mut h = House::new();
    let hindrance =
        |h: &mut House| h.at(30 * DAY_MS).into_iter().find(|t| t.key == "backup-stale").unwrap().hindered_by;
    assert_eq!(hindrance(&mut h), None);
    h.unplugged = true;
    assert_eq!(hindrance(&mut h).unwrap(), "target-away/usb");
    (h.unplugged, h.off) = (false, vec![node(2)]);
    h.report(2).at_ms = 0;
    assert_eq!(hindrance(&mut h).unwrap(), "device-silent/laptop");

    let source = || zoneward_model::health::safety_rating::AffectedSources { path: b"/db".into(), others: 0 };
    for (code, is_hindered) in [(RefusedSource::HOOK, true), (RefusedSource::GONE, false)] {
        let refused = RatingCause::Refused { source: source(), code, why: "".into() };
        let causes = [RatingCause::OneDisk { source: source(), target: "usb".into() }, refused];
        let mut all = causes.map(|cause| HealthIssue::new(HealthIssueKind::Level(cause), Subject::Zone));
        note_hindrances(&mut all);
        assert_eq!(all[0].hindered_by.is_some(), is_hindered);
    }
}

#[test]
fn a_terminal_tells_a_choice_from_steps() {
    let commands = |cause| sentences::commands(&HealthIssue::new(HealthIssueKind::Level(cause), Subject::Zone), "desk");
    let standing = zoneward_model::records::MemberState::Member;
    let lost = RatingCause::NoMajority { heard: 1, voters: 3, node: "nas".into(), standing };
    assert_eq!(commands(lost), ["zoneward up", "zoneward zone recover-quorum  # or else"]);
    assert!(commands(RatingCause::AllLost).iter().all(|command| !command.english().contains('#')));
    let unfinished = HealthIssue::new(HealthIssueKind::RecoveryUnfinished {}, Subject::Zone);
    assert_eq!(sentences::commands(&unfinished, "desk"), unfinished.commands());
}

#[test]
fn a_refused_source_is_dated_by_its_first_refusal_and_is_not_also_late() {
    let mut h = House::new();
    for day in 1..4 {
        let c = add_checkpoint(&mut h.state, day * DAY_MS);
        c.refused.push(RefusedSource { source: c.tasks.remove(0).source, code: RefusedSource::EMPTY, why: "".into() });
    }
    assert_eq!(h.alarms(4 * DAY_MS), ["source-refused//photos"]);
    assert_eq!(h.at(4 * DAY_MS)[0].since_ms, Some(DAY_MS));
    add_checkpoint(&mut h.state, 4 * DAY_MS).tasks[0].stats.hooks_failed = 1;
    assert_eq!(h.alarms(4 * DAY_MS), ["command-failed//photos"]);
}

#[test]
fn the_odd_clock_and_the_older_release_are_named() {
    let mut h = House::new();
    for (ahead_ms, alarms) in [(300_000, &[][..]), (300_001, &["clock-wrong/desk"])] {
        for n in [1, 2] {
            h.report(n).clock_ahead_ms = ahead_ms;
            h.report(n).version = "0.10.0".into();
        }
        assert_eq!(h.alarms(DAY_MS), alarms);
    }
    let older: Vec<_> = h.at(DAY_MS).into_iter().map(|t| t.key).filter(|key| key.starts_with("release")).collect();
    assert_eq!(older, ["release-older/desk"]);
}

#[test]
fn a_desktop_that_is_off_for_the_night_is_no_alarm() {
    let (mut h, evening) = (House::new(), 20 * HOUR_MS);
    h.report(2).habit = Some(UptimeClass::Steady);
    h.at(evening);
    h.off = vec![node(2)];
    let morning = evening + 12 * HOUR_MS;
    assert_eq!(h.alarms(morning), [""; 0]);
    assert!(h.asked(morning).iter().all(|key| !key.contains("laptop") && !key.contains("late")));
    assert_eq!(h.alarms(evening + NIGHT_MS), ["device-silent/laptop"]);
}

#[test]
fn the_first_line_tells_the_worst_fact() {
    let mut h = House::new();
    h.state.targets.get_mut(&USB).unwrap().domain = Some("uncle".into());
    let calm = h.look(3 * HOUR_MS).1.headline;
    assert!(matches!(calm, Headline::Level(..=3)), "{calm:?}");
    h.here.recovery = Some(None);
    assert_eq!(h.look(3 * HOUR_MS).1.headline, Headline::Attention);
    h.unplugged = true;
    assert_eq!(h.look(3 * HOUR_MS).1.headline, Headline::Stopped);
    assert_eq!([Headline::of(5, 6, true), Headline::of(6, 7, true)], [Headline::Unreadable, Headline::Level(6)]);
}

fn zone_of_level_1() -> Option<zoneward_model::records::ZoneRecord> {
    let create = zoneward_model::commands::Command::CreateZone {
        zone: zoneward_sectors::ids::ZoneId([1; 16]),
        name: "home".into(),
        owner_fingerprint: zoneward_sectors::ids::Digest([0; 32]),
        owner_public: String::new(),
        owner_sign_public: String::new(),
        sector_min_log2: 31,
        sector_max_log2: 36,
        zstd_level: 3,
        secret_epoch: 1,
    };
    let mut new = zoneward_model::records::State::default();
    let done = zoneward_model::commands::apply::apply(&mut new, 1, 0, node(0), &create).0;
    assert_eq!(done, zoneward_model::CommandOutcome::Done);
    new.zone
}

#[test]
fn the_nodes_that_block_the_upgrade_are_named_until_they_are_updated_or_faulty() {
    use zoneward_model::commands::{LEVEL, PREVIOUS_LEVEL};
    let mut h = House::new();
    h.state.zone = zone_of_level_1();
    h.state.zone.as_mut().unwrap().feature_level = PREVIOUS_LEVEL;
    let blocking = |h: &mut House| {
        h.at(HOUR_MS).into_iter().find_map(|t| match t.kind {
            HealthIssueKind::UpgradeBlocked { devices } => Some(devices),
            _ => None,
        })
    };
    h.report(0).level = LEVEL;
    h.report(1).level = LEVEL;
    h.report(2).level = PREVIOUS_LEVEL;
    let older = h.report(2).node;
    assert_eq!(blocking(&mut h), Some(vec![h.state.nodes[&older].name.clone()]));
    h.report(2).level = LEVEL;
    assert_eq!(blocking(&mut h), None);
    h.reports.remove(&older);
    assert!(blocking(&mut h).is_some(), "a node that has not reported may run any release");
    h.state.nodes.get_mut(&older).unwrap().standing = zoneward_model::records::MemberState::Faulty;
    assert_eq!(blocking(&mut h), None);
}

#[test]
fn drills_are_offered_until_somebody_chooses() {
    let mut h = House::new();
    h.state.sources.values_mut().for_each(|s| s.path = b"postgres://main".to_vec());
    let is_offered =
        |h: &House| crate::workloads::proof_lines(&h.state).iter().any(|line| line.english().contains("--auto-drill"));
    assert!(is_offered(&h));
    h.state.sources.values_mut().for_each(|s| s.drills.is_on = Some(false));
    assert!(!is_offered(&h));
}

#[test]
fn a_schedule_of_drills_that_comes_twice_in_vain_is_a_issue() {
    let mut h = House::new();
    h.state.sources.values_mut().for_each(|s| s.path = b"postgres://main".to_vec());
    h.state.policy.schedules.values_mut().for_each(|s| s.drill = Some(Default::default()));
    add_checkpoint(&mut h.state, 2 * DAY_MS);
    assert_eq!(h.alarms(3 * DAY_MS), ["drill-late/postgres://main"]);
    let (at_ms, node) = (2 * DAY_MS, Default::default());
    let passed =
        zoneward_model::sources::workloads::DrillRecord { at_ms, node, seq: 1, failure: None, proven_ms: Some(at_ms) };
    h.state.sources.values_mut().for_each(|s| s.drill = Some(passed.clone()));
    assert_eq!(h.alarms(3 * DAY_MS), [""; 0]);
}
