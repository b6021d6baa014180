//! Robots in group chats, against a server that answers as each service is documented to.

use serde_json::json;

use super::channels::{add, bench, fail_backup, names, secret};
use super::servers::Recorder;

#[test]
fn each_service_gets_its_own_form_and_only_its_receipt_counts() {
    let b = bench();
    let errcode = (r#"{"errcode":0}"#, r#"{"errcode":93000,"errmsg":"no robot planted-token"}"#);
    let services = [
        ("wecom --url-file secret", "/text/content", errcode),
        ("dingtalk --url-file secret --secret-file secret --keyword 告警", "/text/content", errcode),
        ("feishu --url-file secret", "/content/text", (r#"{"code":0}"#, r#"{"code":19001,"msg":"no robot"}"#)),
        ("slack --url-file secret", "/text", ("ok", "no robot")),
        ("discord --url-file secret", "/content", (r#"{"id":"1"}"#, r#"{"message":"no robot"}"#)),
        (
            "telegram --token-file secret --chat -100",
            "/text",
            (r#"{"ok":true}"#, r#"{"ok":false,"description":"no robot 12%3Aplanted-token"}"#),
        ),
    ];
    let servers = services.map(|(line, _, (receipt, refusal))| {
        let (server, is_bot) = (Recorder::start(), line.starts_with("telegram"));
        let line = if is_bot { format!("{line} --server {}", server.url("")) } else { line.to_owned() };
        secret(&b, &if is_bot { "12:planted-token".into() } else { server.url("/hook?key=planted-token") });
        server.say(refusal);
        assert!(add(&b, 7, &line).contains("no robot"), "{line}");
        server.say(receipt);
        add(&b, 0, &line);
        server
    });
    assert_eq!(names(&b), ["dingtalk", "discord", "feishu", "slack", "telegram", "wecom"].map(|name| json!(name)));

    fail_backup(&b);
    let got = servers.each_ref().map(Recorder::last);
    for ((line, place, _), request) in services.iter().zip(&got) {
        let text = request.json().pointer(place).unwrap().as_str().unwrap().to_owned();
        assert!(text.contains("备份: 1 new problem") && text.contains("ZW-1401"), "{line}: {text}");
        assert_eq!(text.starts_with("告警 Zoneward"), line.contains("--keyword"));
    }
    assert!(got[1].line.contains("&sign=") && got[4].line.ends_with("&wait=true"));
    assert_eq!((&*got[5].line, &got[5].json()["chat_id"]), ("POST /bot12:planted-token/sendMessage", &json!("-100")));

    servers[0].say("");
    b.expect(7, &["notify", "test", "wecom"]);
    assert!(add(&b, 2, &format!("slack {}", servers[3].url("/planted"))).contains("--url-file"));
}
