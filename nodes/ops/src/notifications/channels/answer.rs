//! Reads the answer of a web server. Many refuse a message with status 200, and say so only in the body.

use reqwest::StatusCode;
use serde_json::Value;
use zoneward_base::message::Text;

/// The words by which receivers accept a message, whatever code accompanies them.
const FINE: [&str; 3] = ["ok", "success", "成功"];

pub(super) struct WebAnswer {
    pub status: StatusCode,
    /// Its beginning, without blanks around it.
    pub body: String,
}

impl WebAnswer {
    /// `Null` if the body is no JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    pub fn is_page(&self) -> bool {
        let start = self.body.chars().take(16).collect::<String>().to_lowercase();
        start.starts_with("<!doctype html") || start.starts_with("<html")
    }

    /// Whether the status or the body is a refusal, in one of the forms that are in use.
    pub fn refuses(&self) -> bool {
        let json = self.json();
        let is_set = |name: &str| json[name].as_i64().is_some_and(|code| code != 0);
        let words = ["msg", "message"].iter().find_map(|name| json[name].as_str()).map(str::to_lowercase);
        // `code` alone says little: 0, 1, 200 and 10000 all stand for success somewhere.
        let has_bad_code = json["code"].as_i64().is_some_and(|code| !(0..300).contains(&code))
            && words.is_some_and(|words| !FINE.iter().any(|fine| words.starts_with(fine) || words.ends_with(fine)));
        !self.status.is_success()
            // Healthchecks: "OK (not found)", "OK (rate limited)".
            || self.body.starts_with("OK (")
            || is_set("errcode")
            || has_bad_code
            || json["ok"] == false
            || json["success"] == false
            || json["status"] == "error"
            || json["error"].is_object()
            || json["error"].as_str().is_some_and(|why| !why.is_empty())
    }

    pub fn as_refusal(&self) -> Text {
        let status = self.status;
        match self.is_page() {
            _ if status.is_redirection() => {
                t!("the server returned {status}, and redirects are not followed: use the final URL")
            }
            true if status.is_success() => t!("the server returned a web page: check the URL"),
            _ if status.is_success() => {
                t!("the server returned {status}, but did not accept the message: {}", self.body)
            }
            _ if self.body.trim().is_empty() => t!("the server returned {status}"),
            _ => t!("the server returned {status}: {}", self.body),
        }
    }

    /// The status, with the body if that says more than "OK". It may be a nonstandard refusal.
    pub fn as_receipt(&self) -> String {
        let is_text = !self.body.is_empty() && !self.body.starts_with(['{', '[', '<']);
        match is_text && !self.body.eq_ignore_ascii_case("ok") {
            true => format!("{}: {}", self.status, self.body),
            false => self.status.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(body: &str) -> WebAnswer {
        WebAnswer { status: StatusCode::OK, body: body.into() }
    }

    #[test]
    fn a_refusal_is_found_in_the_body_and_a_success_is_never_taken_for_one() {
        for body in [
            "OK (rate limited)",
            r#"{"errcode": 310000, "errmsg": "keywords not in content"}"#,
            r#"{"code": 19024, "msg": "Key Words Not Found"}"#,
            r#"{"ok": false}"#,
            r#"{"success": false}"#,
            r#"{"status": "error"}"#,
            r#"{"error": "no such hook"}"#,
        ] {
            assert!(of(body).refuses(), "{body}");
        }
        for body in [
            "",
            "OK",
            "[1]",
            r#"{"errcode": 0}"#,
            r#"{"code": 200, "message": "queued"}"#,
            r#"{"code": 10000, "msg": "Success"}"#,
            r#"{"ok": true, "error": null}"#,
        ] {
            assert_eq!((of(body).refuses(), of(body).as_receipt()), (false, "200 OK".into()), "{body}");
        }
        assert_eq!(of("who are you?").as_receipt(), "200 OK: who are you?");
    }
}
