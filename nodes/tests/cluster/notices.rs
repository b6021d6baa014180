//! Notices: each kind of channel, and a zone whose devices die.

mod channels;
mod chats;
mod refusals;
mod reports;
pub(crate) mod servers;
mod silent_accounts;

use std::fs;

use self::servers::Recorder;
use crate::support::{Zone, files_below, first_line, until, until_or_tell};

/// Starts a daemon again, with a day of ten seconds and a full log.
fn hurry(zone: &mut Zone, i: usize) {
    let address = zone.json(i, &["status"])["daemon"]["address"].as_str().unwrap().to_owned();
    zone.kill(i);
    let mut up = zone.command(i, &["--json", "--log", "debug", "up", "--listen", &address, "--api", "off"]);
    up.env("ZONEWARD_TEST_NOTICE_DAY_MS", "10000").stderr(fs::File::create(zone.path(&format!("log{i}"))).unwrap());
    zone.up[i] = Some(first_line(&mut up).0);
}

#[ignore = "slow"]
#[test]
fn another_device_tells_of_a_change_whose_own_device_is_stopped_at_once() {
    let mut zone = Zone::three();
    let hook = Recorder::start();
    zone.ok(0, &["backup", zone.path("own1").to_str().unwrap(), "--allow-empty"]);
    (0..2).for_each(|i| hurry(&mut zone, i));
    zone.ok(2, &["notify", "add", "webhook", &hook.url("/")]);
    zone.ok(2, &["schedule", "set", "noon", "--cron", "0 12 * * *"]);
    zone.ok(2, &["schedule", "remove", "noon"]);
    zone.kill(2);
    let words = "[third] a schedule was paused or removed: noon";
    until("it is told", || hook.requests().iter().any(|r| r.body.contains(words)).then_some(()));
}

#[test]
fn a_zone_tells_once_when_its_sender_dies_and_then_its_majority() {
    let (mut zone, hook) = (Zone::three(), Recorder::start());
    zone.join_as(3, "witness", &["--witness"]);
    let (spare, unplugged) = (zone.path("spare"), zone.path("unplugged"));
    zone.ok(0, &["target", "add", spare.to_str().unwrap(), "--name", "spare"]);
    zone.ok(0, &["backup", zone.path("own1").to_str().unwrap(), "--allow-empty"]);
    (0..3).for_each(|i| hurry(&mut zone, i));
    zone.ok(1, &["notify", "add", "webhook", &hook.url("/planted-path")]);

    fs::rename(&spare, &unplugged).unwrap();
    let told =
        |key: &str, state: &str| hook.told(key).into_iter().filter(|t| t.0 == state).map(|t| t.1).collect::<Vec<_>>();
    let wait = |key, state| until_or_tell(state, || told(key, state).pop(), || format!("{:#?}", hook.requests()));
    let key = "target-away/spare";
    let sender = wait(key, "new");
    // A sender that dies before the others have heard of its message causes a second one.
    let knows = |i: usize| {
        let book =
            zoneward_ops::notifications::channels::delivery_state::DeliveryFile::of_home(&zone.home(i)).read().unwrap();
        book.told.iter().any(|(told, _)| told.ends_with(key))
    };
    until("all know what was told", || (0..3).all(knows).then_some(()));
    let dead = ["second", "third"].iter().position(|name| *name == sender).map_or(0, |i| i + 1);
    zone.kill(dead);
    until("another device reminds", || told(key, "still").into_iter().find(|by| *by != sender));
    fs::rename(&unplugged, &spare).unwrap();
    assert_ne!(wait(key, "resolved"), sender);

    let (last, before) = ((dead + 2) % 3, hook.requests().len());
    zone.kill((dead + 1) % 3);
    zone.kill(3);
    until("the last device tells", || {
        hook.requests()[before..].iter().any(|r| r.body.contains("no quorum")).then_some(())
    });
    assert_eq!((told(key, "new").len(), told(key, "resolved").len()), (1, 1), "{:?}", hook.told(key));
    // Channels need no majority either.
    zone.ok(last, &["notify", "remove", "webhook"]);

    assert!(!zone.home(3).join("secrets/notices.json").exists());
    let logs = (0..3).map(|i| zone.path(&format!("log{i}")));
    for file in logs.chain([zone.home(last).join("zone.redb")]).chain(files_below(&zone.path("target"))) {
        assert!(!String::from_utf8_lossy(&fs::read(&file).unwrap()).contains("planted-path"), "{file:?}");
    }
}
