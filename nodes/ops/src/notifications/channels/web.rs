//! ntfy, Gotify, webhooks, pings and chats: one POST each.

use aws_lc_rs::hmac;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Certificate, RequestBuilder, Response, Url};
use serde::{Deserialize, Serialize};
use serde_json::json;
use zoneward_base::message::Text;
use zoneward_targets::how_to_certify;
use zoneward_targets::http_client::{HttpRoute, is_loopback};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use super::ChannelKind;
use super::answer::WebAnswer;
use super::send::{LIMIT, Message, MessageUrgency};

/// Bytes of an answer that are read. A chat's acknowledgement repeats the message.
const ANSWER_LEN_MAX: usize = 64 << 10;
/// A shorter part of a URL is no secret, and would be found in any text.
const SECRET_LEN_MIN: usize = 6;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct WebEndpoint {
    pub url: String,
    /// A token, or the key of a webhook's signature.
    pub secret: Option<String>,
    /// Further certificates to trust, in PEM.
    pub ca: Option<String>,
}

pub fn certificates(pem: &str) -> Result<Vec<Certificate>, Text> {
    let all = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| t!("it contains no certificate in PEM format"))
}

impl WebEndpoint {
    /// The URL, if it can be used. An error does not repeat it.
    pub fn parsed(&self) -> Result<Url, Text> {
        let url = Url::parse(&self.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("the URL must begin with https:// or http:// and a host name")?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(t!("the URL contains a user name or a password"));
        }
        Ok(url)
    }

    /// The root of an ntfy server, and the topic.
    pub fn topic(&self) -> Result<(Url, String), Text> {
        let mut url = self.parsed()?;
        let path = url.path().trim_end_matches('/').to_owned();
        let is_topic = |t: &str| t.len() <= 64 && t.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        let parts = path.rsplit_once('/').filter(|(_, topic)| is_topic(topic));
        let (root, topic) = parts.ok_or("the URL does not end with a topic of letters, digits, - and _")?;
        url.set_path(&format!("{root}/"));
        Ok((url, topic.to_owned()))
    }

    /// Whether others on the network can read what is sent.
    pub fn is_readable(&self) -> bool {
        self.parsed().is_ok_and(|url| url.scheme() == "http" && !url.host_str().is_some_and(is_loopback))
    }

    pub(super) fn origin(&self) -> String {
        self.parsed().map(|url| url.origin().ascii_serialization()).unwrap_or_default()
    }

    pub(super) fn secrets(&self) -> Vec<String> {
        // An answer may spell the colon of a bot's token as `%3A`.
        let halves = self.secret.iter().flat_map(|secret| secret.split(':'));
        let parts =
            self.url.split(['/', '?', '&', '=']).skip(3).chain(halves).filter(|part| part.len() >= SECRET_LEN_MIN);
        self.secret.iter().cloned().chain(parts.map(str::to_owned)).collect()
    }

    pub(super) fn below(&self, name: &str) -> Result<Url, Text> {
        let mut url = self.parsed()?;
        url.set_path(&format!("{}/{name}", url.path().trim_end_matches('/')));
        Ok(url)
    }

    fn post(&self, url: Url) -> Result<RequestBuilder, Text> {
        let own = self.ca.as_deref().map(certificates).transpose()?.unwrap_or_default();
        let client = HttpRoute::to(&url).client(own).timeout(LIMIT);
        Ok(client.build().map_err(|e| chain(&e))?.post(url))
    }

    fn post_json(&self, url: Url, body: String) -> Result<RequestBuilder, Text> {
        Ok(self.post(url)?.header(CONTENT_TYPE, "application/json").body(body))
    }

    fn secret(&self) -> &str {
        self.secret.as_deref().unwrap_or_default()
    }
}

fn request(way: &ChannelKind, m: &Message) -> Result<RequestBuilder, Text> {
    let (ntfy, gotify) = match m.urgency {
        MessageUrgency::Low => (2, 2),
        MessageUrgency::Usual => (3, 5),
        MessageUrgency::High => (5, 8),
    };
    Ok(match way {
        ChannelKind::Ntfy(web) => {
            let (root, topic) = web.topic()?;
            let body = json!({"topic": topic, "title": m.title, "message": m.text, "priority": ntfy});
            web.secret.iter().fold(web.post_json(root, body.to_string())?, RequestBuilder::bearer_auth)
        }
        ChannelKind::Gotify(web) => {
            let body = json!({"title": m.title, "message": m.text, "priority": gotify});
            web.post_json(web.below("message")?, body.to_string())?.header("X-Gotify-Key", web.secret())
        }
        ChannelKind::Webhook(web) => {
            let body = m.json.to_string();
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, web.secret().as_bytes()), body.as_bytes());
            let tag: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
            web.post_json(web.parsed()?, body)?.header("X-Zoneward-Signature", format!("sha256={tag}"))
        }
        ChannelKind::Ping(web) => web
            .post(if m.well { web.parsed()? } else { web.below("fail")? })?
            .header(CONTENT_TYPE, "text/plain; charset=utf-8")
            .body(format!("{}\n\n{}", m.title, m.text)),
        ChannelKind::Chat(chat) => {
            let (url, body) = chat.request(m, now_ms())?;
            chat.web.post_json(url, body.to_string())?
        }
        ChannelKind::Mail(_) | ChannelKind::Command { .. } => return Err(t!("the channel has no URL")),
    })
}

async fn read(mut response: Response) -> WebAnswer {
    let mut body = Vec::new();
    let all = async {
        while body.len() < ANSWER_LEN_MAX
            && let Ok(Some(piece)) = response.chunk().await
        {
            body.extend_from_slice(&piece);
        }
    };
    // A slow body is judged by the part that has come.
    let _ = tokio::time::timeout(LIMIT / 3, all).await;
    WebAnswer { status: response.status(), body: String::from_utf8_lossy(&body).trim().to_owned() }
}

pub(super) fn send(way: &ChannelKind, message: &Message) -> Result<String, Text> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| Text::of(&e))?;
    let failed = |e: reqwest::Error| {
        let host = e.url().and_then(Url::host_str).unwrap_or_default().to_owned();
        let why = chain(&e.without_url());
        how_to_certify(&why, &host).unwrap_or_else(|| t!("{}: {why}", way.destination()))
    };
    let answer =
        runtime.block_on(async { Ok::<_, Text>(read(request(way, message)?.send().await.map_err(failed)?).await) })?;
    let is_taken = match way {
        ChannelKind::Chat(chat) => chat.service.confirms(&answer),
        // An HTML page comes from a login in front of them, or from a wrong URL.
        ChannelKind::Ntfy(_) | ChannelKind::Gotify(_) => !answer.is_page(),
        _ => true,
    };
    if is_taken && !answer.refuses() { Ok(answer.as_receipt()) } else { Err(answer.as_refusal()) }
}
