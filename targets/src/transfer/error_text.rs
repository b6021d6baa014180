//! A store's own error message. It is often the only hint at the cause, and it is untrusted.

use serde_json::Value;
use zoneward_base::message::Text;

use crate::transfer::xml;

/// Characters kept of a store's message.
const LEN_MAX: usize = 200;
/// A shorter secret would be found in any text.
const SECRET_LEN_MIN: usize = 4;
/// By these words a store says that it is full, where its code says only "denied" or "failed".
const NO_SPACE: [&str; 4] = ["storage cap exceeded", "no space left", "disk quota exceeded", "insufficient storage"];

/// One short line without terminal controls.
pub(crate) fn plain(text: &str) -> String {
    let turns_text = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words = text.split(|c: char| c.is_control() || c.is_whitespace() || turns_text(c)).filter(|w| !w.is_empty());
    words.flat_map(|word| std::iter::once(' ').chain(word.chars())).skip(1).take(LEN_MAX).collect()
}

/// The message in the body of a refusal, without these secrets: of XML, JSON or plain text. A web page has none.
pub(crate) fn in_body<'s>(body: &[u8], secrets: impl IntoIterator<Item = &'s str>) -> String {
    let text = String::from_utf8_lossy(body);
    let message = match text.trim_start().chars().next() {
        Some('<') => ["Message", "message"].iter().find_map(|name| xml::text_of(body, name)),
        Some('{') => serde_json::from_str::<Value>(&text).ok().and_then(|json| {
            ["message", "detail", "error"].iter().find_map(|name| json[name].as_str().map(str::to_owned))
        }),
        _ => Some(text.to_string()),
    };
    let secrets = secrets.into_iter().filter(|secret| secret.len() >= SECRET_LEN_MIN);
    plain(&secrets.fold(message.unwrap_or_default(), |text, secret| text.replace(secret, "…")))
}

/// The message as a suffix to one of ours.
pub(crate) fn after_colon(said: impl std::fmt::Display) -> Text {
    let said = Text::of(said);
    if said.is_empty() { said } else { t!(": {said}") }
}

pub(crate) fn reports_no_space(said: &str) -> bool {
    let said = said.to_lowercase();
    NO_SPACE.iter().any(|words| said.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_found_in_each_form_and_is_short_harmless_and_without_secrets() {
        for (body, wanted) in [
            ("<Error><Code>X</Code><Message>over &lt;the&gt; cap</Message></Error>", "over <the> cap"),
            ("<d:error><s:message>Account\n  disabled</s:message></d:error>", "Account disabled"),
            (r#"{"message": "pay\u001b[2J first"}"#, "pay [2J first"),
            ("wrong \u{202e}password hunter2\r\n", "wrong password …"),
            ("<html><title>403 Forbidden</title></html>", ""),
            ("{ cut", ""),
        ] {
            assert_eq!(in_body(body.as_bytes(), ["hunter2", "a"]), wanted);
        }
        assert_eq!(in_body("长".repeat(999).as_bytes(), []).chars().count(), LEN_MAX);
    }
}
