//! A household comes back from a friend's server, with the printed kit alone.

use std::fs;
use std::path::Path;

use serde_json::json;
use zoneward::daemon::client::DaemonClient;
use zoneward_zone::device_records::DeviceRecords;

use crate::support::{
    Bench, Terminal, Zone, assert_same, ends, fill_round, letters, target_server, text, until, words_in,
};

/// Waits until the records on the first device have the consent to so many sources, as they are now.
fn await_consent(zone: &Zone, sources: usize) {
    until("the records have all consent", || {
        let state = DaemonClient::connect(&zone.home(0)).unwrap().state(None).unwrap().unwrap();
        let records = DeviceRecords::read(&zone.home(0));
        let owner = state.zone.as_ref()?.owner_signer()?;
        let allowed = state.sources.values().filter(|source| {
            let permit = zoneward_sources::consent::allowed::permit(&state, source.nodes[0], source);
            records.settings(source.nodes[0], &owner).is_some_and(|settings| settings.permits.contains(&permit))
        });
        (allowed.count() == sources).then_some(())
    });
}

#[test]
fn the_paper_alone_brings_two_computers_back() {
    let (friend, mut zone) = (Bench::new(), Zone::new().apart());
    let (_server, url, token) = target_server(&friend);
    zone.ok(
        0,
        &["target", "add", &url, "--name", "bob", "--domain", "bob", "--credentials-file", &friend.arg("credentials")],
    );
    zone.join(1, "laptop");
    let sources = ["photos", "letters"].map(|name| zone.path(name));
    for (i, source) in sources.iter().enumerate() {
        fs::create_dir(source).unwrap();
        fill_round(source, i as u8);
        zone.ok(
            i,
            &["source", "add", source.to_str().unwrap(), "--before", &format!("touch {}.ran", source.display())],
        );
        zone.ok(i, &["backup", source.to_str().unwrap()]);
    }
    await_consent(&zone, 2);
    zone.ok(0, &["backup", sources[0].to_str().unwrap()]);
    sources.iter().for_each(|source| fs::remove_file(source.with_extension("ran")).unwrap());
    zone.catch_up(0, 1);
    let nas = zone.nodes(0).iter().map(|n| n["name"].as_str().unwrap().to_owned()).find(|n| n != "laptop").unwrap();
    let has = |zone: &Zone, i, kind: &str| {
        zone.json(i, &["status"])["troubles"].as_array().unwrap().iter().any(|t| t["kind"] == kind)
    };
    until("the kit is found wanting", || has(&zone, 1, "login-unprinted").then_some(()));

    let kit = zone.home(0).join("recovery-kit.html");
    let words = words_in(&kit);
    let printed =
        zone.command(0, &["key", "show-recovery", "--same-words"]).env("ZONEWARD_PASSPHRASE", &words).output();
    assert!(printed.unwrap().status.success());
    until("both know of the new kit", || (0..2).all(|i| !has(&zone, i, "login-unprinted")).then_some(()));
    let paper = fs::read_to_string(&kit).unwrap();
    let between = |from, to| paper.rsplit_once(from).unwrap().1.split_once(to).unwrap().0;
    let (login, fingerprint) = (between("<pre>", "</pre>"), between("print\">", "</p>"));
    until("the server has the newest backup", || {
        (zone.json(0, &["status"])["last_checkpoint"]["published"] == true && !has(&zone, 0, "copies-missing"))
            .then_some(())
    });

    (0..2).for_each(|i| zone.kill(i));
    for burnt in [zone.home(0), zone.home(1), zone.path("target")] {
        fs::remove_dir_all(burnt).unwrap();
    }
    sources.iter().for_each(|source| fs::rename(source, source.with_extension("before")).unwrap());
    let refused = text(&zone.run(2, &["recover", "--target", &url, "--in-place"]));
    assert!(refused.contains("last sheet of the recovery kit") && !refused.contains(&token), "{refused}");

    let mut recover = zone.command(2, &["recover", "--target", &url, "--api", "off"]);
    recover.env_remove("ZONEWARD_PASSPHRASE");
    let mut person = Terminal::start(recover);
    person.between("credentials code", ": ");
    login.lines().for_each(|line| person.type_line(line));
    let rows: Vec<_> = words.split(' ').collect::<Vec<_>>().chunks(4).map(|row| row.join("，")).collect();
    person.type_secret("24 words", &rows[0]);
    person.type_secret("starting with word 5", &rows[1..].join("\n"));
    assert_eq!(person.between("(should match the recovery kit): ", "\r"), fingerprint);
    person.between("Which node", ":");
    person.type_line(&nas);
    person.between("Set a passphrase", "[y/N]");
    person.type_line("y");
    ["new passphrase", "the same one again"].iter().for_each(|prompt| person.type_secret(prompt, "pass phrase"));
    person.between("original locations?", "[y/N]");
    person.type_line("y");
    let agree = |person: &mut Terminal, source: &Path| {
        assert_eq!(person.between("--before ", "\r"), format!("touch {}.ran", source.display()));
        person.between("allow these commands", "[y/N]");
        person.type_line("y");
    };
    agree(&mut person, &sources[0]);
    let mut step = |row| {
        person.between(row, "\r");
        person.between("zoneward ", "\r").split(' ').skip(2).map(str::to_owned).collect::<Vec<_>>()
    };
    let (invite, drop_burnt) = (step("laptop is not yet restored"), step("if it was destroyed"));
    assert_eq!(person.exit_code(), Some(0));
    assert_same(&sources[0].with_extension("before"), &sources[0]);
    assert!(!sources[1].exists() && has(&zone, 2, "target-missing") && !has(&zone, 2, "login-unprinted"));

    zone.ok(2, &drop_burnt.iter().map(String::as_str).collect::<Vec<_>>());
    zone.ok(2, &["backup"]);
    zone.start(2);
    let mut inviting =
        Terminal::start(zone.command(2, &[invite.iter().map(String::as_str).collect(), vec!["--yes"]].concat()));
    let code = format!("zw1-{}", inviting.between("zw1-", "\r"));
    let mut joining = Terminal::start(zone.command(3, &["join", "--restore", &code]));
    agree(&mut joining, &sources[1]);
    joining.between("nothing is left", "to restore");
    assert_eq!([inviting.exit_code(), joining.exit_code()], [Some(0); 2]);
    assert_same(&sources[1].with_extension("before"), &sources[1]);
    zone.start(3);
    zone.ok(3, &["backup", sources[1].to_str().unwrap()]);
    assert!(sources.iter().all(|source| source.with_extension("ran").exists()));
    assert_eq!(zone.json(3, &["status"])["sources"], 2);
    until("the list is empty on the first one too", || (!has(&zone, 2, "not-back")).then_some(()));
}

#[test]
fn the_loss_of_one_device_has_the_same_list_and_takes_two_commands() {
    let mut zone = Zone::two("laptop").apart();
    let letters = zone.path("letters");
    fs::create_dir(&letters).unwrap();
    fill_round(&letters, 1);
    zone.ok(1, &["backup", letters.to_str().unwrap()]);
    await_consent(&zone, 1);
    zone.kill(1);
    fs::rename(&letters, letters.with_extension("before")).unwrap();
    let list = |zone: &Zone, i| zone.json(i, &["status"])["not_back"].clone();
    assert_eq!(list(&zone, 0), json!([]));
    zone.ok(0, &["node", "mark-faulty", "laptop"]);
    assert_eq!(list(&zone, 0), json!(["not-back/laptop#device"]));

    let (code, mut invite) = zone.invite(0, "laptop", &["--as", "laptop"]);
    ends(&zone.run(2, &["join", "--restore", &code]), 0, "nothing is left");
    assert!(invite.wait().unwrap().success());
    assert_same(&letters.with_extension("before"), &letters);
    zone.start(2);
    zone.ok(2, &["backup"]);
    until("both lists are empty", || [0, 2].iter().all(|i| list(&zone, *i) == json!([])).then_some(()));
    assert_eq!(zone.nodes(0).len(), 2);
}

/// Backs up a new folder with one file on a node.
fn backed_up_on(zone: &Zone, i: usize, name: &str) -> String {
    let folder = zone.path("home").join(name);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("note"), name).unwrap();
    zone.ok(i, &["backup", folder.to_str().unwrap()]);
    folder.to_str().unwrap().to_owned()
}

#[test]
fn files_go_back_in_place_only_on_their_own_node_or_its_successor() {
    let mut zone = Zone::two("laptop").apart();
    let [own, theirs, removed] =
        [(0, "own"), (1, "theirs"), (1, "removed")].map(|(i, name)| backed_up_on(&zone, i, name));
    zone.ok(1, &["source", "remove", &removed]);
    zone.catch_up(0, 1);
    let home = zone.path("home");
    fs::remove_dir_all(&home).unwrap();
    let restore = |zone: &Zone, path: &str| zone.run(0, &["restore", "3", path, "--in-place"]);
    ends(&restore(&zone, &theirs), 4, "run this command on laptop");
    ends(&zone.run(0, &["restore", &format!("{theirs}/note")]), 4, "ZW-1422");
    assert!(!home.exists());
    for around in [home.to_str().unwrap(), "/"] {
        ends(&restore(&zone, around), 0, "not restored in place on this node");
    }
    assert!(Path::new(&own).exists() && !Path::new(&theirs).exists());

    zone.kill(1);
    zone.ok(0, &["node", "mark-faulty", "laptop"]);
    ends(&restore(&zone, &theirs), 4, "zoneward node replace");
    let me = zone.nodes(0).iter().find(|n| n["this"] == true).unwrap()["id"].as_str().unwrap().to_owned();
    zone.ok(0, &["node", "replace", "laptop", &me]);
    for folder in [&theirs, &removed] {
        ends(&restore(&zone, folder), 0, "restored 1 file");
    }
}

#[test]
fn a_missed_backup_waits_until_the_successor_has_restored_the_source() {
    let mut zone = Zone::two("laptop").apart();
    let [office, work] = [(0, "office"), (1, "work")].map(|(i, name)| backed_up_on(&zone, i, name));
    await_consent(&zone, 2);
    zone.kill(1);
    fs::remove_dir_all(&work).unwrap();
    ends(&zone.run(0, &["backup"]), 0, "laptop is offline");
    zone.join(2, "new");
    zone.ok(2, &["node", "replace", "laptop", "new"]);

    let state = || DaemonClient::connect(&zone.home(0)).unwrap().state(None).unwrap().unwrap();
    let source = state().sources.values().find(|source| source.path == work.as_bytes()).unwrap().id;
    let tries = || state().history().filter(|checkpoint| checkpoint.reads().any(|id| id == source)).count();
    // The leader has had its chance by the time that it has closed another backup.
    zone.ok(0, &["backup", &office]);
    assert_eq!(tries(), 1);
    zone.ok(2, &["recover", "--rest", "--yes"]);
    until("the missed backup is made", || (tries() == 2).then_some(()));
    assert!(state().checkpoints.values().flat_map(|checkpoint| &checkpoint.refused).all(|refusal| refusal.was_away()));
}

#[test]
fn the_heir_of_a_corrupted_device_is_offered_the_undo() {
    let mut zone = Zone::two("laptop").apart();
    let folder = zone.path("letters");
    fs::create_dir(&folder).unwrap();
    letters::write(&folder);
    zone.ok(1, &["backup", folder.to_str().unwrap()]);
    letters::ruin(&folder, 0..30);
    zone.ok(1, &["backup"]);
    await_consent(&zone, 1);
    zone.kill(1);
    fs::remove_dir_all(&folder).unwrap();
    zone.ok(0, &["node", "mark-faulty", "laptop"]);
    let (code, mut invite) = zone.invite(0, "laptop", &["--as", "laptop"]);
    let mut person = Terminal::start(zone.command(2, &["join", "--restore", &code]));
    for question in ["allow these commands", "Restore the good versions"] {
        person.between(question, "[y/N]");
        person.type_line("y");
    }
    person.between("cleared the alarm", "nothing is left");
    assert!(person.exit_code() == Some(0) && invite.wait().unwrap().success());
    assert_eq!(letters::readable(&folder), 100);
}
