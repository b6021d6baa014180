//! Adding, changing, testing and removing targets.

use std::fs;

use serde_json::{Value, json};

use super::{Parity, Request, Side};
use crate::support::{Bench, files_below, last_json, target_server, text, until, write_credentials};

const FIRST: &str = "PATCH /targets/{target:first}";
const ADD: &str = "POST /targets";

/// The settings of each target, by name.
fn subject(side: &Side) -> Value {
    let state = side.state();
    let all = state.targets.values().map(|t| {
        let (terms, login) = (&t.terms, t.credentials.is_some());
        let settings = json!({
            "url": t.url, "domain": t.domain, "paused": t.paused, "leaving": t.leaving, "login": login,
            "micros": terms.price.as_ref().map(|p| p.micros), "paid": terms.paid_until_ms, "quota": terms.quota_bytes,
            "swap": t.swap_s, "audit_budget": t.terms.audit_bytes,
        });
        (t.name.clone(), settings)
    });
    Value::Object(all.collect())
}

/// Runs a test over REST to its end.
#[track_caller]
fn tested(side: &Side, request: &Request) -> Value {
    let at = format!("GET /target-tests/{}", side.send(request).ok(202)["id"].as_str().unwrap());
    until("the test ends", || Some(side.send(&(&at, Value::Null)).ok(200)).filter(|test| test["state"] != "running"))
}

/// Both fronts add the target. REST does so in the background, after a test.
#[track_caller]
fn adds(p: &Parity, arguments: &str, body: Value) -> Value {
    let (done, test) = (p.cli.run(&format!("target add {arguments}")), tested(&p.rest, &(ADD, body)));
    assert!(done.status.success() && test["state"] == "passed", "{arguments}: {}\n{test}", text(&done));
    p.state(arguments)
}

/// Both fronts try the place, and fail with this exit code and number.
#[track_caller]
fn fails_to_add(p: &Parity, arguments: &str, body: Value, (exit, number): (i32, u16)) {
    let before = p.state("the request before");
    let (done, test) = (p.cli.run(&format!("target add {arguments}")), tested(&p.rest, &(ADD, body)));
    assert_eq!((done.status.code(), &last_json(&done)["code"]), (Some(exit), &json!(format!("ZW-{number}"))));
    assert_eq!(test["lines"].as_array().unwrap().last().unwrap()["result_code"], number, "{test}");
    assert_eq!(p.state(arguments), before);
}

fn back_up(p: &Parity, copies: u8) {
    p.files(|dir| fs::create_dir_all(dir.join("docs")).and_then(|()| fs::write(dir.join("docs/a"), "a")).unwrap());
    p.prepare(&format!("backup {{dir}}/docs --copies {copies}"));
}

#[test]
fn folders_are_added_and_refused_alike() {
    let p = Parity::new(subject);
    for (address, exit, number) in [
        ("{dir}/home/inside", 4, 1007),
        ("{dir}", 4, 1007),
        ("{dir}/target/inside", 4, 1324),
        ("gopher://localhost/a", 2, 1303),
        ("webdav://ann:secret@localhost/a", 2, 1303),
        ("zwt1-abcdefgh", 2, 1661),
    ] {
        let request = (ADD, json!({"address": address}));
        p.refuses(&format!("target add {address}"), (exit, number), request, (422, number, "/address"));
    }
    let named = |name: &str| (ADD, json!({"address": "{dir}/usb", "name": name}));
    for name in ["", "a b", "-a", "../a", &"a".repeat(65)] {
        let line = format!("target add {{dir}}/usb --name={}", name.replace(' ', "␣"));
        p.refuses(&line, (2, 1325), named(name), (422, 3010, "/name"));
    }
    p.refuses("target add {dir}/usb --name first", (4, 1201), named("first"), (409, 3006, "/name"));
    p.files(|dir| assert!(!dir.join("usb").exists()));

    let again = || (ADD, json!({"address": "{dir}/target"}));
    p.refuses("target add {dir}/target", (4, 1201), again(), (409, 3006, "/address"));
    back_up(&p, 1);
    p.refuses("target add {dir}/target", (4, 1315), again(), (409, 3006, "/address"));
    let (marker, away) = ("target/zoneward-target.json", "marker");
    p.files(|dir| fs::rename(dir.join(marker), dir.join(away)).unwrap());
    p.refuses("target add {dir}/target", (4, 1201), again(), (409, 3006, "/address"));
    p.files(|dir| fs::rename(dir.join(away), dir.join(marker)).unwrap());

    let other = Bench::new();
    fs::write(other.path("src/a"), "a").unwrap();
    other.init();
    other.expect(0, &["backup", "src"]);
    let taken = other.arg("target");
    fails_to_add(&p, &taken, json!({"address": taken}), (4, 1315));

    let state = adds(&p, "{dir}/usb", json!({"address": "{dir}/usb"}));
    assert_eq!(state["target-2"]["url"], "file://{dir}/usb");
    let body = json!({"address": "file://{dir}/a/../disk", "name": "磁盘.1", "domain": "office"});
    let state = adds(&p, "file://{dir}/a/../disk --name 磁盘.1 --domain office", body);
    assert_eq!([&state["磁盘.1"]["url"], &state["磁盘.1"]["domain"]], ["file://{dir}/disk", "office"]);
    let code = other.json(&["target", "qr", "first"])["code"].as_str().unwrap().to_owned();
    let state = adds(&p, &format!("{code} --name shared"), json!({"address": code, "name": "shared"}));
    assert_eq!(state["shared"]["url"], format!("file://{taken}"));
}

#[test]
fn domains_are_checked_alike() {
    let p = Parity::new(subject);
    for domain in ["a\tb", &"a".repeat(201)] {
        let (add, fault) = ((ADD, json!({"address": "{dir}/usb", "domain": domain})), (422, 3010, "/domain"));
        p.refuses(&format!("target add {{dir}}/usb --domain {domain}"), (2, 1703), add, fault);
        p.refuses(&format!("target set first --domain {domain}"), (2, 1703), (FIRST, json!({"domain": domain})), fault);
    }
    let state = adds(&p, "{dir}/usb --domain ''", json!({"address": "{dir}/usb", "domain": ""}));
    assert_eq!(state["target-2"]["domain"], Value::Null);
}

#[test]
fn settings_are_changed_and_refused_alike() {
    let p = Parity::new(subject);
    p.prepare("target add {dir}/usb --name usb");
    p.refuses("target set first", (2, 1703), (FIRST, json!({})), (422, 3010, ""));
    let unknown = format!("PATCH /targets/{}", "0".repeat(32));
    p.refuses("target pause none", (1, 1304), (&unknown, json!({"paused": true})), (404, 3004, ""));
    // The good half of a request is not carried out either.
    for (field, value, exit_number, status_number) in [
        ("name", "a/b", (2, 1325), (422, 3010)),
        ("name", "usb", (4, 1201), (409, 3006)),
        ("price", "4.99", (2, 1703), (422, 3010)),
        ("price", "4.99EUR/year", (2, 1703), (422, 3010)),
        ("paid_until", "2027-02-30", (2, 1703), (422, 3010)),
        ("paid_until", "1970-01-01", (2, 1703), (422, 3010)),
        ("quota", "0GiB", (2, 1703), (422, 3010)),
        ("audit_budget", "20", (2, 1703), (422, 3010)),
        ("swap_every", "often", (2, 1703), (422, 3010)),
        ("quota", "much", (2, 1703), (422, 3010)),
    ] {
        let line = format!("target set first --domain office --{} {value}", field.replace('_', "-"));
        let request = (FIRST, json!({"domain": "office", field: value}));
        p.refuses(&line, exit_number, request, (status_number.0, status_number.1, &format!("/{field}")));
    }

    let set = |options: &str, body| p.accepts(&format!("target set first {options}"), (FIRST, body))["first"].take();
    let all = json!({"domain": "office", "price": "4.99EUR/month", "paid_until": "2099-03-01", "quota": "2TiB"});
    let first = set("--domain office --price 4.99EUR/month --paid-until 2099-03-01 --quota 2TiB", all);
    assert_eq!([&first["micros"], &first["paid"], &first["quota"]], [4_990_000, 4_076_006_400_000, 2u64 << 40]);
    assert_eq!(set("--audit-budget 1GiB", json!({"audit_budget": "1GiB"}))["audit_budget"], 1 << 30);
    assert!(set("--audit-budget ''", json!({"audit_budget": ""}))["audit_budget"].is_null());
    assert_eq!(set("--swap-every 7d", json!({"swap_every": "7d"}))["swap"], 604_800);
    assert!(set("--swap-every ''", json!({"swap_every": ""}))["swap"].is_null());
    let first = set("--name first --price ''", json!({"name": "first", "price": ""}));
    assert!(first["micros"].is_null() && first["quota"].is_u64() && first["domain"] == "office", "{first}");
    assert_eq!(set("--domain none", json!({"domain": ""}))["domain"], Value::Null);
    for (line, field, stored, value) in [
        ("pause first", "paused", "paused", true),
        ("pause first", "paused", "paused", true),
        ("resume first", "paused", "paused", false),
        ("evacuate first", "evacuating", "leaving", true),
        ("evacuate first --undo", "evacuating", "leaving", false),
    ] {
        assert_eq!(p.accepts(&format!("target {line}"), (FIRST, json!({field: value})))["first"][stored], value);
    }
    let state = p.accepts("target set first --name cellar", (FIRST, json!({"name": "cellar"})));
    assert!(state["cellar"].is_object() && state["first"].is_null(), "{state}");

    // Only the command line takes a bare number of bytes, or an address.
    assert!(text(&p.cli.run("target set usb --quota 500")).contains("too small for any backup"));
    assert_eq!(subject(&p.cli)["usb"]["quota"], 500);
    p.rest.send(&("PATCH /targets/{target:usb}", json!({"quota": "500"}))).problem(422, 3010);
    assert_eq!(p.rest.send(&("PATCH /targets/{target:usb}", json!({"url": "{dir}/usb"}))).status / 100, 4);
}

#[test]
fn a_server_takes_only_credentials_that_open_it() {
    let (p, bench) = (Parity::new(subject), Bench::new());
    let (_server, url, token) = target_server(&bench);
    let wrong = format!("{}AAAAAAAA", &token[..token.len() - 8]);
    write_credentials(&bench.path("wrong"), &json!({"token": wrong}));
    let [good_file, wrong_file] =
        ["credentials", "wrong"].map(|name| format!("--credentials-file {}", bench.arg(name)));
    let body = |token: &str| json!({"address": url, "name": "mei", "credentials": {"token": token}});
    fails_to_add(&p, &format!("{url} --name mei {wrong_file}"), body(&wrong), (7, 1316));
    assert_eq!(adds(&p, &format!("{url} --name mei {good_file}"), body(&token))["mei"]["login"], true);

    let login = |token: &str| ("PATCH /targets/{target:mei}", json!({"credentials": {"token": token}}));
    p.refuses(&format!("target credentials mei {wrong_file}"), (7, 1316), login(&wrong), (422, 1316, "/credentials"));
    p.accepts(&format!("target credentials mei {good_file}"), login(&token));
    assert!(p.cli.run("target test mei --size 1MiB").status.success());
    assert_eq!(tested(&p.rest, &("POST /targets/{target:mei}/test", Value::Null))["state"], "passed");
}

#[test]
fn a_folder_ignores_credentials_at_first_and_refuses_them_later() {
    let p = Parity::new(subject);
    p.files(|dir| write_credentials(&dir.join("login"), &json!({"token": "a"})));
    let body = json!({"address": "{dir}/usb", "credentials": {"token": "a"}});
    assert_eq!(adds(&p, "{dir}/usb --credentials-file {dir}/login", body)["target-2"]["login"], false);
    let (line, request) =
        ("target credentials first --credentials-file {dir}/login", json!({"credentials": {"token": "a"}}));
    p.refuses(line, (2, 1321), (FIRST, request), (422, 3010, "/credentials"));
    // ZONEWARD_CREDENTIALS_FILE may be set for another target's sake.
    p.prepare("target set first --url {dir}/target --credentials-file {dir}/login");
    assert_eq!(p.state("the move")["first"]["login"], false);
}

#[test]
fn both_doubt_a_folder_in_a_source_and_miss_any_lost_copy() {
    let p = Parity::new(subject);
    back_up(&p, 1);
    p.files(|dir| fs::write(dir.join("docs/b"), crate::support::noise(1, 100_000)).unwrap());
    p.prepare("backup");
    // The test reads the largest copy, so a smaller one is taken away.
    let test = ("POST /targets/{target:first}/test", Value::Null);
    assert!(p.cli.run("target test first --size 1MiB").status.success());
    assert_eq!(tested(&p.rest, &test)["state"], "passed");
    for side in [&p.cli, &p.rest] {
        let state = side.state();
        let data = state.copies.values().filter(|c| c.is_stored() && !state.sectors[&c.sector].system);
        let id = data.min_by_key(|c| c.stored_len).unwrap().id.to_string();
        let mut files = files_below(&side.dir().join("target")).into_iter();
        fs::remove_file(files.find(|file| file.ends_with(format!("{id}.zws"))).unwrap()).unwrap();
    }
    let done = p.cli.run("target test first --size 1MiB");
    assert_eq!((done.status.code(), &last_json(&done)["results"][1]["passed"]), (Some(7), &json!(false)));
    assert_eq!(last_json(&done)["results"].as_array().unwrap().len(), 6, "the command line tries the rest");
    let lines = tested(&p.rest, &test)["lines"].take();
    assert_eq!([&lines[2]["step"], &lines[2]["state"]], ["list", "failed"]);

    let doubt = "the folder is inside the source";
    assert!(text(&p.cli.run("target add {dir}/docs/usb")).contains(doubt));
    let tried = tested(&p.rest, &("POST /target-tests", json!({"address": "{dir}/docs/usb"})));
    assert!(tried["warnings"][0].as_str().unwrap().contains(doubt), "{tried}");
}

#[test]
fn neither_front_gives_up_the_last_target_or_the_only_copy() {
    let p = Parity::new(subject);
    let delete = || ("DELETE /targets/{target:first}", Value::Null);
    p.refuses("target remove first", (4, 1327), delete(), (422, 1201, ""));
    back_up(&p, 1);
    p.refuses("target remove first", (4, 1326), delete(), (409, 3006, ""));
    p.refuses("target remove first --lose-copies", (4, 1327), delete(), (409, 3006, ""));

    // Only the command line begins an evacuation before there is another target.
    assert!(p.cli.run("target evacuate first").status.success());
    assert_eq!(subject(&p.cli)["first"]["leaving"], true);
    p.rest.send(&(FIRST, json!({"evacuating": true}))).problem(409, 3006);
    p.prepare("target evacuate first --undo");

    p.prepare("target add {dir}/usb --name usb");
    // REST evacuates where the command line refuses.
    assert_eq!(last_json(&p.cli.run("target remove first"))["code"], "ZW-1326");
    assert_eq!(p.rest.send(&delete()).ok(202)["evacuating"], true);
    assert!(p.cli.run("target evacuate first").status.success());
    for side in [&p.cli, &p.rest] {
        let id = side.fill("{target:first}").parse().unwrap();
        until("the copies are made again", || (side.state().left_on(id) == 0).then_some(()));
    }
    let state = p.accepts("target remove first", delete());
    assert!(state["first"].is_null() && state["usb"].is_object(), "{state}");
}

#[test]
fn rest_warns_of_the_old_copies_on_a_disk_that_is_added_again() {
    let p = Parity::new(subject);
    back_up(&p, 1);
    p.files(|dir| fs::rename(dir.join("target"), dir.join("found")).unwrap());
    p.prepare("target add {dir}/new");
    p.prepare("target remove first --lose-copies");
    let test = tested(&p.rest, &(ADD, json!({"address": "{dir}/found", "name": "found"})));
    assert!(test["warnings"].to_string().contains("check --with-owner-key"), "{test}");
}
