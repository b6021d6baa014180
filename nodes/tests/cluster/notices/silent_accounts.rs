//! A target server tells its operator of accounts that store nothing.

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::json;

use super::servers::Recorder;
use crate::support::{ANN, Bench, admit_ann, give, start, until_or_tell, write_credentials};

#[test]
fn a_silent_account_is_told_and_resolved_by_its_next_backup_or_the_end_of_its_token() {
    let (b, hook) = (Bench::new(), Recorder::start());
    let token = |account| b.json(&["target", "token", "add", "--data", "server", "--account", account]);
    write_credentials(&b.path("credentials"), &json!({"token": token("ann")["token"]}));
    let idle = token("bo")["about"]["id"].as_str().unwrap().to_owned();
    let mut serve = b.command(&["--json", "target", "serve", "--data", "server", "--listen", "127.0.0.1:0"]);
    serve.args(["--silent-days", "2"]).env("ZONEWARD_TEST_NOTICE_DAY_MS", "2000");
    let (_server, told) = start(serve);
    b.write("src/a", "a");
    b.expect(0, &["init", "--target", told["url"].as_str().unwrap(), "--credentials-file", "credentials"]);
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["notify", "add", "webhook", &hook.url("/"), "--data", "server"]);
    assert_eq!(b.json(&["notify", "ls"])["channels"], json!([]), "the zone has channels of its own");

    let was = |account: &str, state: &str| {
        hook.told(&format!("account-silent#{account}")).iter().any(|told| told.0 == state).then_some(())
    };
    let wait = |what, look: &dyn Fn() -> Option<()>| until_or_tell(what, look, || format!("{:#?}", hook.requests()));
    wait("both are told", &|| was("ann", "new").and(was("bo", "new")));
    assert!(hook.last().json()["zone"].is_null() && hook.last().body.contains("account ann has stored nothing for"));
    wait("a reminder", &|| was("ann", "still"));
    wait("ann is back", &|| was("ann", "resolved").or_else(|| b.run(&["backup"]).status.code().and(None)));
    assert_eq!(was("bo", "resolved"), None);
    b.expect(0, &["target", "token", "remove", "--data", "server", &idle]);
    wait("bo is over", &|| was("bo", "resolved"));
}

#[test]
fn a_server_gets_no_command_and_its_user_owns_the_channels_that_root_adds() {
    let (b, hook) = (Bench::new(), Recorder::start());
    b.says(2, &["notify", "--data", "src", "ls"], "no target server keeps its data in src");
    b.expect(0, &["target", "token", "add", "--data", "server", "--account", "ann"]);
    b.says(2, &["notify", "--data", "server", "add", "command", "/bin/true"], "cannot run commands");
    let Some(()) = admit_ann(&b) else { return };
    give(&b.path("server"), ANN);
    b.expect(0, &["notify", "--data", "server", "add", "ping", &hook.url("/")]);
    let file = fs::metadata(b.path("server/server/notices.json")).unwrap();
    assert_eq!((file.uid(), file.mode() & 0o777), (ANN, 0o600));
}
