//! The rules on simulated time: three devices, each with its own state, and the real list of problems.

use jiff::tz::TimeZone;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::RefusedSource;

use super::changes::{self, ChangeKind};
use super::clock::{AlertClock, HOUR_MS, MINUTE_MS};
use super::delivery;
use super::message::{AlertSender, NotificationHeader, of_letter};
use super::tracking::{self, RoundView};
use crate::health::issues::fixtures::{House, add_checkpoint, kinds, node};
use crate::health::issues::{HealthIssue, HealthIssueKind, Subject};
use crate::i18n::{Lang, translated};
use crate::notifications::channels::delivery_state::{CaseStage, DeliveryState};
use crate::notifications::channels::send::{Message, MessageUrgency};
use crate::notifications::channels::{Channel, ChannelKind, WebEndpoint};

/// 5 January 1970 was the Monday after a first Sunday.
const START_MS: u64 = 4 * DAY_MS;
const STEP_MS: u64 = 5 * MINUTE_MS;
const DESK: u8 = 0;
const NAS: u8 = 1;
const LAPTOP: u8 = 2;

struct World {
    house: House,
    books: [DeliveryState; 3],
    now_ms: u64,
    step_ms: u64,
    off: Vec<u8>,
    /// It runs and reaches the channel, but no other device.
    on_the_road: Option<u8>,
    /// Devices whose messages do not arrive.
    unheard: Vec<u8>,
    /// Problems besides the house's own, and the one device that sees them, if only one does.
    more: Vec<(Option<u8>, HealthIssue)>,
    backs_up: bool,
    tries: Vec<u64>,
    sent: Vec<(u64, Message)>,
}

impl World {
    fn new() -> Self {
        Self::with(ChannelKind::Webhook)
    }

    fn with(way: fn(WebEndpoint) -> ChannelKind) -> Self {
        let way = way(WebEndpoint { url: String::new(), secret: None, ca: None });
        let channel =
            Channel { name: "one".into(), language: "en".into(), device: node(DESK), added_ms: START_MS, way };
        let mut books: [DeliveryState; 3] = Default::default();
        books[0].channels.put("c", Some(channel), START_MS);
        let mut house = House::new();
        add_checkpoint(&mut house.state, START_MS);
        let (off, unheard, more, tries, sent) = Default::default();
        let mut world = Self {
            house,
            books,
            now_ms: START_MS,
            step_ms: STEP_MS,
            off,
            on_the_road: None,
            unheard,
            more,
            backs_up: true,
            tries,
            sent,
        };
        world.step();
        world
    }

    fn round(&mut self, me: u8) {
        let is_near = |n: &u8| *n == me || self.on_the_road.is_none_or(|away| away != me && away != *n);
        let heard: Vec<u8> = (0..3).filter(|n| !self.off.contains(n)).filter(is_near).collect();
        let exchange = |books: &mut [DeliveryState; 3]| {
            for n in heard.iter().map(|n| usize::from(*n)) {
                let own = books[usize::from(me)].clone();
                books[n].merge(own);
                books[n].tidy();
                books[usize::from(me)] = books[n].clone();
            }
        };
        exchange(&mut self.books);
        (self.house.here.me, self.house.off) = (node(me), (0..3).filter(|n| !heard.contains(n)).map(node).collect());
        let mut troubles = self.house.at(self.now_ms);
        troubles.extend(self.more.iter().filter(|(by, _)| by.is_none_or(|n| n == me)).map(|(_, t)| t.clone()));
        let ids: Vec<_> = heard.iter().copied().map(node).collect();
        let view =
            RoundView { state: &self.house.state, troubles: &troubles, me: node(me), heard: &ids, ready: ids.clone() };
        let (book, now_ms) = (&mut self.books[usize::from(me)], self.now_ms);
        let clock = AlertClock { now_ms, day_ms: DAY_MS, early_ms: 0, time_zone: TimeZone::UTC };
        tracking::judge(book, &view, &clock);
        if let Some(letter) = delivery::owed(book, "c", &view, &clock) {
            delivery::begin(book, "c", now_ms);
            self.tries.push(now_ms);
            if self.unheard.contains(&me) {
                book.note("c", false, now_ms);
            } else {
                delivery::arrived(book, "c", &letter, now_ms);
                let from = NotificationHeader {
                    sender: AlertSender::Node { state: view.state, me: view.me },
                    lang: Lang::En,
                    now_ms,
                };
                self.sent.push((now_ms, of_letter(&letter, from)));
            }
        }
        exchange(&mut self.books);
    }

    fn step(&mut self) {
        if self.backs_up {
            let tasks = self.house.state.checkpoints.values_mut().flat_map(|c| &mut c.tasks);
            tasks.for_each(|task| task.as_of_ms = self.now_ms);
        }
        for n in 0..3 {
            if !self.off.contains(&n) {
                self.round(n);
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / self.step_ms {
            self.step();
            self.now_ms += self.step_ms;
        }
    }

    fn change(&mut self, kind: ChangeKind, name: &str) {
        let book = &mut self.books[usize::from(NAS)];
        changes::enter(book, &self.house.state, node(NAS), kind, vec![name.into()], self.now_ms);
        self.pass(STEP_MS);
    }

    fn sleeps(&mut self, n: u8) {
        self.books[0].sleepers.put(&node(n).to_string(), true, self.now_ms);
        self.step();
    }

    /// The messages since the last call, as `hour: state key, …`.
    fn told(&mut self) -> Vec<String> {
        let line = |(ms, message): (u64, Message)| {
            let word = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
            let troubles = message.json["troubles"].as_array().unwrap().iter();
            let troubles: Vec<_> = troubles.map(|t| format!("{} {}", word(&t["state"]), word(&t["key"]))).collect();
            let said = if troubles.is_empty() { "well".into() } else { troubles.join(", ") };
            format!("{}: {said}", (ms - START_MS) / HOUR_MS)
        };
        std::mem::take(&mut self.sent).into_iter().map(line).collect()
    }
}

fn full(target: &str) -> HealthIssue {
    HealthIssue::new(HealthIssueKind::TargetFull { free_bytes: 0, days: 0 }, Subject::Target(target.into()))
}

fn error(target: &str) -> HealthIssue {
    HealthIssue::new(
        HealthIssueKind::TargetFails { code: None, why: "".into(), has_credentials: false },
        Subject::Target(target.into()),
    )
}

#[ignore = "slow"]
#[test]
fn a_target_that_stays_away_gives_one_notice_its_reminders_and_one_resolved_whoever_dies() {
    for dying in [false, true] {
        let mut w = World::new();
        w.step_ms = HOUR_MS / 2;
        for hour in 0..17 * 24 {
            // The desk sends if it can. The others die in their turn, and one that is off learns nothing.
            w.off = if dying { vec![(hour % 3) as u8] } else { vec![] };
            w.house.unplugged = hour < 16 * 24;
            w.pass(HOUR_MS);
        }
        let senders: std::collections::BTreeSet<_> = w.sent.iter().map(|(_, m)| m.json["sender"].to_string()).collect();
        let last = w.sent.last().unwrap().1.text.clone();
        let told = w.told();
        let states: Vec<_> = told.iter().map(|line| line.split_once(": ").unwrap().1).collect();
        let still = "still target-away/usb";
        assert_eq!(states, ["new target-away/usb", still, still, still, still, "resolved target-away/usb"], "{told:?}");
        if !dying {
            let hours: Vec<_> = told.iter().map(|line| line.split_once(':').unwrap().0).collect();
            assert_eq!(hours, ["24", "48", "96", "192", "360", "385"]);
            assert!(last.starts_with("Resolved after 16 days: "), "{last}");
        }
        assert_eq!(senders.len() > 1, dying);
    }
}

#[ignore = "slow"]
#[test]
fn a_disk_that_is_plugged_in_each_day_is_not_told() {
    let mut w = World::new();
    for _ in 0..4 {
        for (unplugged, ms) in [(true, DAY_MS - 2 * STEP_MS), (false, 2 * STEP_MS)] {
            w.house.unplugged = unplugged;
            w.pass(ms);
        }
    }
    assert_eq!(w.told(), [""; 0]);
}

#[test]
fn warnings_are_gathered_and_errors_go_at_once() {
    let mut w = World::new();
    for (issue, ms) in [(full("a"), STEP_MS), (full("b"), HOUR_MS), (error("c"), STEP_MS)] {
        w.more.push((None, issue));
        w.pass(ms);
    }
    assert_eq!(
        w.sent.iter().map(|(ms, m)| ((ms - START_MS) / MINUTE_MS, m.urgency)).collect::<Vec<_>>(),
        [(10, MessageUrgency::Usual), (65, MessageUrgency::High)]
    );
    assert_eq!(
        w.told(),
        ["0: new target-full/a, new target-full/b", "1: new target-fails/c, still target-full/a, still target-full/b"]
    );
    w.more[0].1.severity = crate::health::issues::Severity::Error;
    w.pass(STEP_MS);
    assert_eq!(w.told(), ["1: new target-full/a, still target-fails/c, still target-full/b"]);
}

#[test]
fn a_issue_that_comes_and_goes_is_one_issue() {
    let mut w = World::new();
    for _ in 0..10 {
        w.more = vec![(None, error("a"))];
        w.pass(STEP_MS);
        w.more.clear();
        w.pass(HOUR_MS - STEP_MS);
    }
    w.pass(HOUR_MS);
    w.more = vec![(None, error("a"))];
    w.pass(STEP_MS);
    assert_eq!(w.told(), ["0: new target-fails/a", "10: resolved target-fails/a", "11: new target-fails/a"]);
}

#[ignore = "slow"]
#[test]
fn a_day_has_six_messages_at_most_and_the_last_is_for_an_error() {
    let mut w = World::new();
    for hour in 0..10 {
        w.more.push((None, if hour < 8 { full(&hour.to_string()) } else { error(&hour.to_string()) }));
        w.pass(HOUR_MS);
    }
    w.pass(15 * HOUR_MS);
    let told = w.told();
    let hours: Vec<_> = told.iter().map(|line| line.split_once(':').unwrap().0).collect();
    assert_eq!(hours, ["0", "1", "2", "3", "4", "8", "24"]);
    assert!(told[6].starts_with("24: new target-fails/9, still"), "{told:?}");
}

#[test]
#[ignore = "slow"]
fn a_dead_nas_is_told_after_a_day_without_its_disk_and_a_laptop_after_a_week() {
    for (device, sleeps, expected) in
        [(NAS, false, "24: new device-silent/nas"), (LAPTOP, true, "168: new device-silent/laptop")]
    {
        let mut w = World::new();
        if sleeps {
            w.sleeps(device);
        }
        w.off = vec![device];
        w.step_ms = HOUR_MS / 2;
        w.pass(8 * DAY_MS);
        let told = w.told();
        assert!(told[0] == expected && !told.concat().contains("target"), "{told:?}");
    }
}

#[test]
fn the_last_device_tells_that_the_majority_is_gone_and_nothing_else() {
    let mut w = World::new();
    w.more.push((None, full("a")));
    w.pass(HOUR_MS);
    w.off = vec![DESK, NAS];
    w.pass(2 * DAY_MS);
    w.off.clear();
    w.more.clear();
    w.pass(2 * HOUR_MS);
    let told = w.told();
    assert_eq!(told[..3], ["0: new target-full/a", "1: new no-majority", "25: still no-majority"]);
    assert_eq!(told[3..], ["50: resolved no-majority, resolved target-full/a"]);
}

#[ignore = "slow"]
#[test]
fn a_laptop_on_the_road_neither_raises_an_alarm_nor_repeats_the_house() {
    let mut w = World::new();
    w.sleeps(LAPTOP);
    w.more.push((None, full("a")));
    for _ in 0..3 {
        for (away, hours) in [(None, 2), (Some(LAPTOP), 22)] {
            w.on_the_road = away;
            w.pass(hours * HOUR_MS);
        }
    }
    assert_eq!(w.told(), ["0: new target-full/a", "24: still target-full/a"]);
}

#[test]
#[ignore = "slow"]
fn a_device_that_sleeps_resolves_none_of_its_issues() {
    let mut w = World::new();
    w.sleeps(LAPTOP);
    w.backs_up = false;
    let own =
        HealthIssue::new(HealthIssueKind::RollbackUnreadable { why: "".into() }, Subject::Device("laptop".into()));
    w.more.push((Some(LAPTOP), own));
    w.pass(30 * HOUR_MS);
    assert!(w.sent[0].1.text.contains("[laptop] "), "{}", w.sent[0].1.text);
    assert!(w.told().last().unwrap().starts_with("27: new backup-late//photos"));
    w.off = vec![LAPTOP];
    w.pass(10 * HOUR_MS);
    assert_eq!(w.told(), [""; 0]);
    (w.off, w.more, w.backs_up) = (vec![], vec![], true);
    w.pass(2 * HOUR_MS);
    assert_eq!(w.told().concat().matches("resolved").count(), 2);
}

#[test]
#[ignore = "slow"]
fn another_device_tries_next_and_tries_become_rare() {
    let mut w = World::new();
    w.unheard = vec![DESK];
    w.more.push((None, error("a")));
    w.pass(HOUR_MS);
    assert_eq!((w.sent[0].1.json["sender"].as_str(), w.tries.len()), (Some("nas"), 2));
    assert_eq!(w.told().len(), 1);

    (w.unheard, w.tries) = (vec![DESK, NAS, LAPTOP], vec![]);
    w.more.push((None, error("b")));
    w.pass(25 * HOUR_MS);
    assert!((10..=16).contains(&w.tries.len()), "{:?}", w.tries);
    assert!(w.books.iter().all(|book| book.post("c").failing_ms == Some(START_MS + HOUR_MS)));
    w.tries.clear();
    w.step_ms = HOUR_MS;
    w.pass(5 * DAY_MS);
    assert!((4..=6).contains(&w.tries.len()), "{:?}", w.tries);
    w.unheard.clear();
    w.pass(DAY_MS);
    assert!(w.told()[0].ends_with("new target-fails/b, still target-fails/a"));
    assert_eq!(w.books[2].post("c").failing_ms, None);
}

#[test]
fn a_month_has_one_proof_of_life_on_its_first_sunday() {
    let mut w = World::new();
    w.step_ms = 3 * HOUR_MS;
    w.pass(58 * DAY_MS);
    let times: Vec<_> = w.sent.iter().map(|(_, m)| (m.json["time"].as_str().unwrap(), m.urgency)).collect();
    assert_eq!(times, [("1970-02-01T09:00:00Z", MessageUrgency::Low), ("1970-03-01T09:00:00Z", MessageUrgency::Low)]);
    let proof = &w.sent[0].1;
    assert!(proof.title.ends_with("no problems") && proof.text.starts_with("laptop: 1 source, backed up"), "{proof:?}");
}

#[test]
#[ignore = "slow"]
fn a_ping_is_daily_reports_each_change_and_is_never_well_without_a_majority() {
    let mut w = World::with(ChannelKind::Ping);
    w.sleeps(LAPTOP);
    w.more.push((Some(DESK), HealthIssue::new(HealthIssueKind::KitUnproved {}, Subject::Device("desk".into()))));
    w.pass(30 * HOUR_MS);
    w.more.push((None, error("a")));
    w.pass(HOUR_MS);
    w.more.clear();
    w.pass(HOUR_MS);
    w.off = vec![DESK, NAS];
    w.pass(25 * HOUR_MS);
    let pings: Vec<_> = w.sent.iter().map(|(ms, m)| ((ms - START_MS) / HOUR_MS, m.well)).collect();
    assert_eq!(pings, [(0, true), (24, true), (30, false), (31, true), (56, false)]);
}

#[test]
fn an_event_is_repeated_once_and_never_resolved() {
    let mut w = World::new();
    let kind = HealthIssueKind::MassChange { checkpoint: 2, before: Some(1), files: 9, of: 10, ruined: false };
    w.more.push((None, HealthIssue::new(kind, Subject::Zone)));
    w.step_ms = HOUR_MS;
    w.pass(9 * DAY_MS);
    w.more.clear();
    w.pass(DAY_MS);
    assert_eq!(w.told(), ["0: new sudden-change", "24: still sudden-change"]);
}

#[test]
#[ignore = "slow"]
fn a_clock_that_was_a_year_ahead_silences_nothing() {
    let mut w = World::new();
    w.more.push((None, error("a")));
    w.now_ms += 365 * DAY_MS;
    w.pass(HOUR_MS);
    w.now_ms = START_MS;
    w.sent.clear();
    w.more.push((None, error("b")));
    w.pass(25 * HOUR_MS);
    let told = w.told();
    assert!(told.len() == 2 && told[0].contains("new target-fails/b") && told[1].starts_with("24: still"), "{told:?}");
}

#[test]
fn an_old_book_brings_back_neither_a_channel_nor_a_case() {
    let mut w = World::new();
    w.more.push((None, error("a")));
    w.pass(HOUR_MS);
    let old = w.books[0].clone();
    w.more.clear();
    w.pass(2 * HOUR_MS);
    let mut book = w.books[0].clone();
    book.merge(old.clone());
    assert!(book == w.books[0] && matches!(book.cases.get("target-fails/a").unwrap().stage, CaseStage::Over(_)));
    // By a clock that is behind.
    book.channels.put("c", None, 0);
    for (mut into, from) in [(book.clone(), old.clone()), (old, book)] {
        into.merge(from);
        into.tidy();
        assert_eq!(into.live().count() + into.cases.iter().count() + into.told.iter().count(), 0);
    }
}

#[test]
fn a_case_is_exchanged_with_release_0_5_0_and_stays_translatable() {
    let mut w = World::new();
    w.more.push((None, error("a")));
    w.pass(STEP_MS);
    let text = |book: &DeliveryState| book.cases.get("target-fails/a").unwrap().line.text();
    let mut json = serde_json::to_value(&w.books[0]).unwrap();
    let new: DeliveryState = serde_json::from_value(json.clone()).unwrap();
    // That release needs these three fields, and drops the one that it does not know.
    let line = json["cases"]["target-fails/a"][1]["line"].as_object_mut().unwrap();
    assert!(line["en"][0].is_string() && line["zh"][0].is_string() && line["commands"][0].is_string());
    line.remove("text").unwrap();
    let old: DeliveryState = serde_json::from_value(json).unwrap();
    assert_eq!(text(&old), text(&new));
    for (mut into, from) in [(old.clone(), new.clone()), (new, old)] {
        into.merge(from);
        assert_ne!(translated(Lang::Zh, text(&into).what), text(&into).what.english());
    }
}

#[test]
fn many_issues_fit_into_one_push_message_and_the_book_stays_small() {
    let mut w = World::new();
    for wave in 0..3 {
        w.more = (0..300).map(|n| (None, error(&format!("{wave}-{n}")))).collect();
        w.pass(STEP_MS);
        w.more.clear();
        w.now_ms += 2 * HOUR_MS;
        w.step();
        w.now_ms += 2 * HOUR_MS;
        w.step();
    }
    assert!(w.sent.iter().all(|(_, m)| m.text.len() < 4096 && m.text.contains(" more: zoneward status")));
    assert!(w.sent.len() >= 3 && w.books[0].cases.iter().count() <= 128);
}

#[test]
fn no_notice_holds_an_errors_words_or_the_name_of_a_file() {
    // These name sources, devices, targets, accounts, tokens, or things of Zoneward itself.
    let harmless = "path node target device off targets devices actor chore version schedule channel standing phase showed \
                    account address option aside disk bucket found tested part name id label scopes checkpoints \
                    same_place_as outer paths";
    for kind in kinds() {
        let issue = HealthIssue::new(kind, Subject::Zone).without_details("");
        let is_in_the_list = !include_str!("../../../../../docs/dev/troubles.md")
            .split_once("### Only in `doctor`")
            .unwrap()
            .1
            .contains(&format!("| `{}` |", issue.kind.name()));
        for (fact, value) in issue.kind.facts().as_object().unwrap().iter().filter(|_| is_in_the_list) {
            let is_text = value.as_str().is_some_and(|text| !text.is_empty())
                || value.as_array().is_some_and(|all| all.is_empty() || all.iter().any(|item| item != ""));
            // The sign of a failing disk is a sentence of ours, with a count at most. The wide patterns are from our
            // list.
            let is_ours =
                matches!((issue.kind.name(), fact.as_str()), ("disk-failing", "why") | ("patterns-wide", "patterns"));
            assert!(
                !is_text || is_ours || harmless.split(' ').any(|name| name == fact),
                "{}: {fact}",
                issue.kind.name()
            );
        }
    }
    let kit = HealthIssue::new(HealthIssueKind::KitInHome { path: "/planted/kit.html".into() }, Subject::Zone);
    assert!(!format!("{:?}", tracking::line(&kit)).contains("planted"));
    let [folder, source, from] = ["/planted/data", "postgres://main", "/planted/socket"].map(String::from);
    let told = format!(
        "{:?}",
        tracking::line(&HealthIssue::new(HealthIssueKind::DatabaseInFolder { folder, source, from }, Subject::Zone))
    );
    assert!(!told.contains("planted") && !told.contains("source add"), "{told}");

    let mut w = World::new();
    let c = add_checkpoint(&mut w.house.state, START_MS);
    c.refused.push(RefusedSource {
        source: c.tasks.remove(0).source,
        code: RefusedSource::EMPTY,
        why: "planted".into(),
    });
    w.pass(HOUR_MS);
    assert!(!format!("{:?}", w.sent).contains("planted"));
    assert_eq!(w.told(), ["0: new source-refused//photos"]);
}

#[test]
fn changes_wait_for_a_channel_that_fails_and_are_told_once() {
    let mut w = World::new();
    w.unheard = vec![DESK, NAS, LAPTOP];
    w.change(ChangeKind::TargetRemoved, "usb");
    w.change(ChangeKind::TargetRemoved, "cloud");
    w.step_ms = HOUR_MS;
    w.pass(3 * HOUR_MS);
    w.unheard.clear();
    w.pass(2 * DAY_MS);
    assert_eq!(w.sent.len(), 1);
    assert!(w.sent[0].1.text.contains("a target was removed: usb, cloud"), "{}", w.sent[0].1.text);
    assert!(w.books.iter().all(|book| book.changed.iter().next().is_none()));
}

#[test]
fn a_flood_of_changes_hides_neither_a_deletion_nor_a_issue() {
    let mut w = World::new();
    for n in 0..20 {
        w.change(ChangeKind::ScheduleStopped, &n.to_string());
    }
    assert_eq!(w.told().len(), 6);
    w.change(ChangeKind::Forgotten, "7");
    assert_eq!(w.sent.pop().unwrap().1.json["troubles"][0]["commands"][0], "zoneward undelete 7");
    w.more.push((None, full("usb")));
    w.pass(HOUR_MS);
    assert_eq!(w.told(), ["1: new target-full/usb"]);
}

#[test]
fn only_unsigned_shorter_rules_fail_a_ping_and_only_once() {
    let mut w = World::with(ChannelKind::Ping);
    for kind in [ChangeKind::Forgotten, ChangeKind::ShortenedByOwner, ChangeKind::RulesShortened] {
        w.change(kind, "1");
        w.pass(HOUR_MS);
    }
    assert_eq!(Vec::from_iter(w.sent.iter().map(|(_, message)| message.well)), [true, false, true]);
}
