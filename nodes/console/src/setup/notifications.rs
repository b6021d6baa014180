//! `notices`: who is notified of problems, and how. A channel that runs a program is added on the command line only.

use actix_web::web::Data;
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_base::message::Text;
use zoneward_http::api::Api;
use zoneward_http::api::actions::notifications::{self, ChannelView};
use zoneward_ops::errors::Failure;
use zoneward_ops::notifications::alerts::channel_editor::{bad, bot_token, check_keyword, secret};
use zoneward_ops::notifications::channels::{ChannelKind, Chat, ChatService, Mail, WebEndpoint};

use super::up;
use crate::visit::encoded;
use crate::widgets::addresses;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{self, StatusColor, back, callout, choice, english_sentence, heading, name, named, state};
use crate::widgets::retry::{FormRetry, untrimmed};
use crate::{MenuEntry, Page, PageRequest, PageResult};

/// Each kind, its name if all languages share that, and its fields.
pub const KINDS: [(&str, &str, &[&str]); 11] = [
    ("mail", "", &["to", "server", "user", "password"]),
    ("ntfy", "ntfy", &["url", "optional"]),
    ("telegram", "Telegram", &["token", "chat"]),
    ("wecom", "", &["url"]),
    ("dingtalk", "", &["url", "optional", "keyword"]),
    ("feishu", "", &["url", "optional", "keyword"]),
    ("slack", "Slack", &["url"]),
    ("discord", "Discord", &["url"]),
    ("gotify", "Gotify", &["url", "token"]),
    ("webhook", "Webhook", &["url", "token"]),
    ("ping", "", &["url"]),
];

#[get("/notices")]
pub async fn show(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let sent = fields.has("sent").then(|| (fields.text("sent"), None));
    v.show(&api, page(&v, &notifications::all(&api).await?, sent)).await
}

#[get("/notices/new")]
pub async fn ask(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    v.show(&api, form_page(&v, &fields.text("kind"), &FormRetry::default()).ok_or_else(addresses::no_page)?).await
}

#[post("/notices/new")]
pub async fn add(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let kind = fields.text("kind");
    match async { notifications::add(&api, way(&kind, &fields).map_err(notifications::refused)?, v.lang).await }.await {
        Ok(channel) => Ok(v.redirect(format!("notices?sent={}", encoded(channel)))),
        Err(problem) => {
            v.show(&api, form_page(&v, &kind, &FormRetry::of(fields, problem)).ok_or_else(addresses::no_page)?).await
        }
    }
}

#[post("/notices/test")]
pub async fn test(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    let failure = notifications::test(&api, fields.text("name")).await?;
    v.show(&api, page(&v, &notifications::all(&api).await?, Some((fields.text("name"), failure)))).await
}

#[post("/notices/report")]
pub async fn set_report(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    notifications::set_report(&api, fields.text("name"), fields.text("report") == "on").await?;
    Ok(v.redirect("notices"))
}

#[post("/notices/remove")]
pub async fn remove(api: Data<Api>, v: PageRequest, fields: Fields) -> PageResult {
    notifications::remove(&api, fields.text("name")).await?;
    Ok(v.redirect("notices"))
}

fn way(kind: &str, fields: &Fields) -> Result<ChannelKind, Failure> {
    let optional = |field| Some(fields.text(field)).filter(|text| !text.is_empty());
    let web = |key: Option<String>| {
        let web = WebEndpoint { url: fields.text("url"), secret: key.map(secret).transpose()?, ca: None };
        web.parsed().map_err(bad)?;
        Ok::<_, Failure>(web)
    };
    let robot = |service| {
        optional("keyword").as_deref().map(check_keyword).transpose()?;
        Ok(ChannelKind::Chat(Chat {
            service,
            web: web(optional("optional"))?,
            chat: None,
            keyword: optional("keyword"),
        }))
    };
    match kind {
        "mail" => {
            let to = fields.text("to").split(',').map(|one| one.trim().to_owned()).collect();
            let mut mail = Mail::new(to, None, (&fields.text("server"), None), optional("user")).map_err(bad)?;
            if let Some((_, password)) = &mut mail.login {
                *password = secret(untrimmed(fields, "password"))?;
            }
            Ok(ChannelKind::Mail(mail))
        }
        "ntfy" => {
            web(optional("optional")).and_then(|web| web.topic().map_err(bad).map(|_| ChannelKind::Ntfy(web.clone())))
        }
        "gotify" => web(Some(fields.text("token"))).map(ChannelKind::Gotify),
        "webhook" => web(Some(fields.text("token"))).map(ChannelKind::Webhook),
        "ping" => web(None).map(ChannelKind::Ping),
        "telegram" => {
            let web = WebEndpoint {
                url: ChatService::TELEGRAM.into(),
                secret: Some(bot_token(&fields.text("token"))?),
                ca: None,
            };
            Ok(ChannelKind::Chat(Chat {
                service: ChatService::Telegram,
                web,
                chat: Some(fields.text("chat")),
                keyword: None,
            }))
        }
        "wecom" => robot(ChatService::WeCom),
        "dingtalk" => robot(ChatService::DingTalk),
        "feishu" => robot(ChatService::Feishu),
        "slack" => robot(ChatService::Slack),
        "discord" => robot(ChatService::Discord),
        _ => Err(bad("choose one of the options on the page")),
    }
}

fn title(v: &PageRequest, kind: &str, brand: &str) -> Html {
    match kind {
        "mail" => html! { (say!(v, "Email")) },
        "ping" => html! { (say!(v, "External monitoring service")) },
        "wecom" => name(say!(v, "WeCom")),
        "dingtalk" => name(say!(v, "DingTalk")),
        "feishu" => name(say!(v, "Feishu or Lark")),
        _ => name(brand),
    }
}

fn about(v: &PageRequest, kind: &str) -> String {
    match kind {
        "mail" => say!(v, "Through your email provider"),
        "ntfy" | "gotify" => say!(v, "To an app on your phone"),
        "webhook" => say!(v, "To your own program"),
        "ping" => say!(v, "Alerts you when all computers stop reporting"),
        _ => say!(v, "To a chat"),
    }
}

/// `tested` is a channel's name, and why its test did not arrive.
pub fn page(v: &PageRequest, all: &[ChannelView], tested: Option<(String, Option<Text>)>) -> Page {
    let first = match all {
        [] => say!(v, "No alerts are set up"),
        _ if all.iter().any(|c| c.failing_ms.is_some()) => say!(v, "Some alerts are not being delivered"),
        _ => say!(v, "Alerts are set up"),
    };
    let second = say!(
        v,
        "A notification is sent when backups stop, a disk is full or a copy is damaged, and again when the \
             problem is resolved."
    );
    let body = html! {
        (up(v))
        (heading(first, second))
        @match tested.filter(|(name, _)| all.iter().any(|c| c.name == *name)) {
            Some((channel, None)) => div role="status" { (callout(StatusColor::Good, html! {
                p { (named(say!(v, "A test notification was sent through @. Check that you received it."), &[&channel])) }
            })) },
            Some((channel, Some(why))) => div role="alert" { (callout(StatusColor::Bad, html! {
                p { strong { (named(say!(v, "The test notification through @ was not delivered."), &[&channel])) } }
                p { (english_sentence(v, &why)) }
            })) },
            None => {},
        }
        section #channels data-live { @for channel in all { (card(v, channel)) } }
        section {
            h2 { (say!(v, "Add a notification channel")) }
            ul.choices { @for (kind, brand, _) in KINDS { (choice(&v.to(format!("notices/new?kind={kind}")), title(v, kind, brand), about(v, kind))) } }
        }
    };
    Page::new(MenuEntry::Setup, say!(v, "Alerts"), body)
}

fn card(v: &PageRequest, c: &ChannelView) -> Html {
    let labelled = |label: String| html! { (label) span.unseen { " " (name(&c.name)) } };
    let button = |page, label| parts::post(v, page, labelled(label), true, &[("name", &c.name)]);
    let report =
        |to, label| parts::post(v, "notices/report", labelled(label), true, &[("name", &c.name), ("report", to)]);
    html! {
        div.card.last {
            div {
                p { strong { (name(&c.name)) } " " span.hush { (name(&c.to)) (parts::on_devices(v, c.only_on.as_slice())) } }
                p { @match (c.failing_ms, c.arrived_ms) {
                    (Some(at), _) => (state(StatusColor::Bad, say!(v, "Failing since {at}", at = v.when(&at)))),
                    (None, Some(at)) => (state(StatusColor::Good, say!(v, "Last notification: {at}", at = v.when(&at)))),
                    (None, None) => (state(StatusColor::Plain, say!(v, "No notifications sent yet"))),
                } }
            }
            div.row {
                @if c.only_on.is_none() { (button("notices/test", say!(v, "Send a test"))) }
                @match c.report {
                    Some(true) => (report("off", say!(v, "Stop the nightly report"))),
                    Some(false) => (report("on", say!(v, "Send a nightly report"))),
                    None => {},
                }
                (button("notices/remove", say!(v, "Remove")))
            }
        }
    }
}

/// No secret comes back into a field, and an address may be one.
pub fn form_page(v: &PageRequest, kind: &str, retry: &FormRetry) -> Option<Page> {
    let (_, brand, fields) = KINDS.into_iter().find(|(known, ..)| *known == kind)?;
    let example = |text: &str| html! { (say!(v, "For example ")) (name(text)) };
    let field = |field: &'static str| {
        let plain = |labelled: Field| labelled.input("text", &retry.value(field, ""));
        let new = |label| Field::new(field, label);
        match (field, kind) {
            ("to", _) => {
                plain(new(say!(v, "Recipient email addresses")).hint(say!(v, "Separate addresses with commas.")))
            }
            ("server", _) => plain(new(say!(v, "Outgoing mail server (SMTP)")).hint(example("smtp.example.org:587"))),
            ("user", _) => plain(new(say!(v, "User"))),
            ("chat", _) => plain(new(say!(v, "Chat ID"))),
            ("keyword", _) => plain(new(say!(v, "Keyword, if the bot requires one"))),
            ("url", "ntfy") => {
                new(say!(v, "Topic URL")).hint(example("https://ntfy.example.org/family")).input("text", "")
            }
            ("url", _) => new(say!(v, "Address")).hint(say!(v, "Copy it from that service.")).input("text", ""),
            ("password", _) => {
                new(say!(v, "Password")).hint(say!(v, "Many providers require an app password here.")).new_password()
            }
            ("token", "webhook") => new(say!(v, "Signing key")).new_password(),
            ("token", _) => new(say!(v, "Token")).new_password(),
            (_, "ntfy") => new(say!(v, "Token, if the topic requires one")).new_password(),
            _ => new(say!(v, "Signing secret, if the bot has one")).new_password(),
        }
    };
    let body = html! {
        (back(v, "notices", say!(v, "Alerts")))
        (heading(title(v, kind, brand), say!(v, "The channel is added after a test notification is delivered. Notifications use the language of this page.")))
        (retry.notice(v, &[]))
        form.card method="post" action=(v.to("notices/new")) autocomplete="off" {
            input type="hidden" name="kind" value=(kind);
            @for one in fields { (field(one)) }
            div { button { (say!(v, "Test and add")) } }
        }
    };
    Some(retry.finish(Page::new(MenuEntry::Setup, say!(v, "Alerts"), body)))
}
