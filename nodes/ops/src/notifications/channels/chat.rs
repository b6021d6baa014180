//! Bots in group chats. Each service has its own format, length limit, signature and acknowledgement.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::{StatusCode, Url};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zoneward_base::message::Text;

use super::WebEndpoint;
use super::answer::WebAnswer;
use super::send::Message;

/// The last line of a text that was too long.
const REST: &str = "… zoneward status";
/// Discord's flag for a message without previews of links.
const NO_PREVIEWS: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChatService {
    WeCom,
    DingTalk,
    Feishu,
    Slack,
    Discord,
    Telegram,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Chat {
    pub service: ChatService,
    /// The bot's URL and signing key. For Telegram, the server and the bot's token.
    pub web: WebEndpoint,
    /// Telegram's id of the chat.
    pub chat: Option<String>,
    /// A word without which the bot accepts no message.
    pub keyword: Option<String>,
}

impl ChatService {
    pub const TELEGRAM: &str = "https://api.telegram.org";

    /// Its word in `notify add`.
    pub fn kind(self) -> &'static str {
        match self {
            Self::WeCom => "wecom",
            Self::DingTalk => "dingtalk",
            Self::Feishu => "feishu",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Telegram => "telegram",
        }
    }

    /// The service whose bots have such URLs.
    pub fn of(url: &Url) -> Option<Self> {
        let starts = [
            ("/cgi-bin/webhook/send", Self::WeCom),
            ("/robot/send", Self::DingTalk),
            ("/open-apis/bot/", Self::Feishu),
            ("/services/T", Self::Slack),
            ("/api/webhooks/", Self::Discord),
        ];
        let known = starts.into_iter().find(|(start, _)| url.path().starts_with(start)).map(|(_, service)| service);
        known.or(url.path().ends_with("/sendMessage").then_some(Self::Telegram))
    }

    /// The longest text, as [`Self::len`] counts it.
    fn len_max(self) -> usize {
        match self {
            Self::WeCom => 2048,
            Self::Discord => 2000,
            Self::Slack => 4000,
            Self::Telegram => 4096,
            // They take 20 KB for the whole request.
            Self::DingTalk | Self::Feishu => 8000,
        }
    }

    fn len(self, text: &str) -> usize {
        match self {
            Self::WeCom | Self::DingTalk | Self::Feishu => text.len(),
            Self::Slack | Self::Discord | Self::Telegram => text.encode_utf16().count(),
        }
    }

    /// A line that is shown literally. A name must not become markup or mention everybody.
    fn literal(self, line: &str) -> String {
        match self {
            Self::Slack => line.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
            Self::Discord => {
                line.chars().flat_map(|c| r"\*_~`|<[#".contains(c).then_some('\\').into_iter().chain([c])).collect()
            }
            Self::Feishu => line.replace("<at ", "< at "),
            Self::WeCom | Self::DingTalk | Self::Telegram => line.to_owned(),
        }
    }

    /// Whether an answer is this service's acknowledgement. Anything else may come from a proxy or a wrong URL.
    pub(super) fn confirms(self, answer: &WebAnswer) -> bool {
        let json = answer.json();
        match self {
            Self::WeCom | Self::DingTalk => json["errcode"] == 0,
            Self::Feishu => *json.get("code").unwrap_or(&json["StatusCode"]) == 0,
            Self::Slack => answer.body == "ok",
            Self::Discord => json["id"].is_string() || answer.status == StatusCode::NO_CONTENT,
            Self::Telegram => json["ok"] == true,
        }
    }
}

fn signature(key: &str, text: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), text.as_bytes()))
}

impl Chat {
    /// The message in whole lines, so that no command is truncated.
    fn text(&self, message: &Message) -> String {
        let service = self.service;
        let title = self.keyword.iter().chain([&message.title]).cloned().collect::<Vec<_>>().join(" ");
        let lines = [title.as_str(), ""].into_iter().chain(message.text.lines());
        let mut text = lines.map(|line| service.literal(line)).collect::<Vec<_>>().join("\n");
        if service.len(&text) <= service.len_max() {
            return text;
        }
        while service.len(&text) + service.len(REST) >= service.len_max() {
            text.truncate(text.rfind('\n').unwrap_or(0));
        }
        [text.as_str(), REST].join("\n")
    }

    pub(super) fn request(&self, message: &Message, now_ms: u64) -> Result<(Url, Value), Text> {
        let mut url = self.web.parsed()?;
        let text = self.text(message);
        let secret = self.web.secret.as_deref();
        let mut body = match self.service {
            ChatService::WeCom | ChatService::DingTalk => json!({"msgtype": "text", "text": {"content": text}}),
            ChatService::Feishu => json!({"msg_type": "text", "content": {"text": text}}),
            ChatService::Slack => json!({"text": text, "mrkdwn": false}),
            ChatService::Discord => json!({"content": text, "allowed_mentions": {"parse": []}, "flags": NO_PREVIEWS}),
            ChatService::Telegram => json!({"chat_id": self.chat, "text": text, "disable_web_page_preview": true}),
        };
        match (self.service, secret) {
            (ChatService::DingTalk, Some(key)) => {
                let sign = signature(key, &format!("{now_ms}\n{key}"));
                url.query_pairs_mut().append_pair("timestamp", &now_ms.to_string()).append_pair("sign", &sign);
            }
            (ChatService::Feishu, Some(key)) => {
                let now = (now_ms / 1000).to_string();
                (body["sign"], body["timestamp"]) = (signature(&format!("{now}\n{key}"), "").into(), now.into());
            }
            (ChatService::Telegram, Some(token)) => url = self.web.below(&format!("bot{token}/sendMessage"))?,
            // Without it, Discord answers before it has stored the message.
            (ChatService::Discord, _) => _ = url.query_pairs_mut().append_pair("wait", "true"),
            _ => {}
        }
        Ok((url, body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notifications::channels::send::MessageUrgency;

    fn chat(service: ChatService) -> Chat {
        let web =
            WebEndpoint { url: "https://chat.example/hook?key=k".into(), secret: Some("SECkey".into()), ca: None };
        Chat { service, web, chat: None, keyword: None }
    }

    fn message(text: &str) -> Message {
        Message {
            title: "Title".into(),
            text: text.into(),
            urgency: MessageUrgency::Low,
            well: true,
            json: Value::Null,
        }
    }

    /// The values are those of `openssl dgst -sha256 -hmac`.
    #[test]
    fn dingtalk_signs_with_its_key_and_feishu_with_time_and_key() {
        let of = |service| chat(service).request(&message(""), 1_700_000_000_123).unwrap();
        assert_eq!(
            of(ChatService::DingTalk).0.query(),
            Some("key=k&timestamp=1700000000123&sign=0TVkYRBCO7MqlH0UoVlUcu2w8GSt%2BXXc%2FOGTtHfVRno%3D")
        );
        let body = of(ChatService::Feishu).1;
        assert_eq!(
            (&body["timestamp"], &body["sign"]),
            (&json!("1700000000"), &json!("X3PRhuTg+jduG7PhnBDPB3AdIjFS67kt0BWmF47Vh8c="))
        );
    }

    #[test]
    fn a_long_text_ends_with_a_whole_line_within_the_services_limit() {
        let long = message(&"备份 a_b <c> 🙂\n".repeat(900));
        for (service, line, max) in [
            (ChatService::WeCom, "备份 a_b <c> 🙂", 2048),
            (ChatService::Slack, "备份 a_b &lt;c&gt; 🙂", 4000),
            (ChatService::Discord, r"备份 a\_b \<c> 🙂", 2000),
            (ChatService::Telegram, "备份 a_b <c> 🙂", 4096),
        ] {
            let text = chat(service).text(&long);
            let len = if service == ChatService::WeCom { text.len() } else { text.encode_utf16().count() };
            assert!(
                (max - 50..=max).contains(&len) && text.ends_with(&format!("\n{line}\n{REST}")),
                "{service:?}: {len}"
            );
        }
        assert_eq!(chat(ChatService::WeCom).text(&message("short")), "Title\n\nshort");
    }
}
