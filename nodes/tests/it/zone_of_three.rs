//! One walk through a zone of three daemons: by command, by REST and in the console. The program `cluster` has the
//! rest.

use serde_json::{Value, json};

use crate::support::{Zone, http, rest, start, until};

#[test]
fn a_backup_that_a_program_asks_of_one_device_is_found_in_the_console_of_another() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    std::fs::write(source.join("thesis.txt"), "Chapter 1").unwrap();
    zone.ok(0, &["source", "add", source.to_str().unwrap()]);
    let token = zone.json(0, &["token", "create", "--label", "walk", "--scope", "admin"])["token"].clone();
    let token = token.as_str().unwrap();

    // Two votes stay while a device starts again, now with its API.
    let [second, third] = [1, 2].map(|i| {
        zone.kill(i);
        let (up, told) = start(zone.command(i, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
        zone.up[i] = Some(up);
        let api = told["api"].as_str().unwrap().to_owned();
        until("it takes a change", || {
            zone.run(i, &["retention", "set", "--grace", "8d"]).status.success().then_some(())
        });
        api
    });
    let get = |api: &str, path: &str| -> Option<Value> {
        let (status, body) = rest(api, token, &format!("GET /api/v1/{path}"), "");
        (status == 200).then(|| serde_json::from_str(&body).unwrap())
    };
    until("the second knows the token", || get(&second, "zone"));
    let (status, begun) = rest(&second, token, "POST /api/v1/checkpoints", &json!({}).to_string());
    assert_eq!(status, 202, "{begun}");
    let id = serde_json::from_str::<Value>(&begun).unwrap()["id"].as_str().unwrap().to_owned();
    until("the third knows the backup", || {
        get(&third, &format!("checkpoints/{id}")).filter(|checkpoint| checkpoint["state"] == "published")
    });

    // The device that has the files is lost.
    zone.kill(0);
    let code = zone.json(2, &["ui"])["code"].as_str().unwrap().to_owned();
    let form = ["Accept: text/html", "Sec-Fetch-Site: same-origin"];
    let (head, _) = http(&third, "POST /login", &form, &format!("secret={code}"));
    let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next()).expect(&head);
    let page = |path: &str| http(&third, &format!("GET {path}"), &[form[0], &format!("Cookie: {cookie}")], "").1;
    assert!(page("/").contains(source.to_str().unwrap()));
    until("the search finds the file", || page("/files?q=thesis").contains("thesis.txt").then_some(()));
    zone.restores(2, "latest", "back", &source);
}
