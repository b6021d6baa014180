//! `[[notify]]`: `notify add` and `notify remove`.
//!
//! A table replaces its channel as a whole, as the command does. Only the secrets that it does not name are kept, so
//! that an export can be applied as it is. They never follow a channel to another server or program.

use clap::Args;
use zeroize::Zeroizing;
use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::Lang;
use zoneward_ops::notifications::alerts::AlertSender;
use zoneward_ops::notifications::alerts::channel_editor::ChannelEditor;
use zoneward_ops::notifications::channels::delivery_state::{DeliveryFile, DeliveryState};
use zoneward_ops::notifications::channels::{Channel, ChannelKind, ChatService, MailTls, WebEndpoint};
use zoneward_sources::consent::allowed::is_allowed_for_notices;
use zoneward_zone::Zone;

use super::{ConfigTable, waits_for_own_device};
use crate::cli::{GlobalArgs, NotifyAdd};
use crate::commands::cluster::node::client_failed;
use crate::commands::config::file::{ConfigEntry, lacks};
use crate::commands::config::keys::KIND;
use crate::commands::config::plan::{ConfigSession, twice};
use crate::commands::config::record::ConfigRecord;
use crate::commands::daemon;
use crate::commands::health::notify::settings;

pub static TABLE: ConfigTable = ConfigTable {
    name: "notify",
    is_list: true,
    options: ChannelEntry::augment_args,
    left_out: &[],
    all,
    find: |session, entry| known(session, entry).map(|channel| record(session, channel)).transpose(),
    waits: waits_for_own_device,
    put,
    remove: Some(remove),
};

const ALLOWED: &str = "allowed-here";
const REPORT: &str = "report";

#[derive(Args)]
struct ChannelEntry {
    #[command(subcommand)]
    way: NotifyAdd,
    /// Node that reads its secrets, sends first, and runs its command
    #[arg(long, global = true)]
    node: Option<String>,
    /// Language of its notifications: en or zh [in a new channel: that of the command]
    #[arg(long, global = true, value_parser = Lang::parse)]
    language: Option<Lang>,
}

/// Has the daemon compare the channels with those of the other nodes.
fn exchange(g: &GlobalArgs) -> Result<(), Failure> {
    daemon::post(g, "/local/notices", &()).map(drop).map_err(client_failed)
}

pub fn newest(g: &GlobalArgs, zone: &Zone) -> Result<DeliveryState, Failure> {
    exchange(g)?;
    Ok(DeliveryFile::of_home(zone.home.dir()).read()?)
}

/// The server or program that gets a channel's secrets.
fn receiver(way: &ChannelKind) -> String {
    match way {
        ChannelKind::Mail(mail) => mail.host.to_lowercase(),
        other => other.destination(),
    }
}

/// Whether a URL names only its server, so that it can be shown.
fn is_bare(way: &ChannelKind, web: &WebEndpoint) -> bool {
    web.url.trim_end_matches('/') == way.destination()
}

/// The parts of a channel that a table gets from files, by their keys. A URL's path is often its password.
fn secrets(way: &ChannelKind) -> Vec<(&'static str, &str)> {
    let (web, url, key) = match way {
        ChannelKind::Mail(mail) => {
            let password = mail.login.iter().map(|(_, password)| ("password-file", password.as_str()));
            return password.chain(mail.ca.as_deref().map(|pem| ("ca-file", pem))).collect();
        }
        ChannelKind::Command { .. } => return Vec::new(),
        ChannelKind::Gotify(web) if is_bare(way, web) => (web, None, "token-file"),
        ChannelKind::Ntfy(web) | ChannelKind::Gotify(web) => (web, Some(&web.url), "token-file"),
        ChannelKind::Webhook(web) | ChannelKind::Ping(web) => (web, Some(&web.url), "secret-file"),
        ChannelKind::Chat(chat) if chat.service == ChatService::Telegram => (&chat.web, None, "token-file"),
        ChannelKind::Chat(chat) => (&chat.web, Some(&chat.web.url), "secret-file"),
    };
    let all = [("url-file", url), (key, web.secret.as_ref()), ("ca-file", web.ca.as_ref())];
    all.into_iter().filter_map(|(key, text)| Some((key, text?.as_str()))).collect()
}

fn record(session: &ConfigSession, channel: &Channel) -> Result<ConfigRecord, Failure> {
    let mut record = ConfigRecord::new(&channel.name, &channel.name)
        .plain("name", channel.name.as_str())
        .plain(KIND, channel.way.kind())
        .plain("node", session.state().label(channel.device))
        .plain("language", channel.language.as_str())
        .optional(REPORT, session.channels.gets_report(&channel.name), false);
    record = match &channel.way {
        ChannelKind::Mail(mail) => {
            let host = if mail.host.contains(':') { format!("[{}]", mail.host) } else { mail.host.clone() };
            let tls = match mail.tls {
                MailTls::Implicit => "implicit",
                MailTls::Starttls => "starttls",
                MailTls::None => "none",
            };
            record
                .plain("to", mail.to.clone())
                .plain("from", mail.from.as_str())
                .plain("server", format!("{host}:{}", mail.port))
                .plain("tls", tls)
                .plain("user", mail.login.as_ref().map(|(user, _)| user.as_str()))
        }
        ChannelKind::Gotify(web) => record.plain("url", is_bare(&channel.way, web).then_some(web.url.as_str())),
        ChannelKind::Chat(chat) => record
            .plain("chat", chat.chat.as_deref())
            .plain("server", (chat.service == ChatService::Telegram).then_some(chat.web.url.as_str()))
            .plain("keyword", chat.keyword.as_deref()),
        ChannelKind::Command { words } => {
            // An argument is often a password.
            let args = Zeroizing::new(words.get(1..).unwrap_or_default().join("\0"));
            record
                .plain("program", words.first().map(String::as_str))
                .secret("args", (words.len() > 1).then_some(args.as_bytes()))
                .implied(ALLOWED, is_allowed_for_notices(session.zone.home.dir(), words)?)
        }
        ChannelKind::Ntfy(_) | ChannelKind::Webhook(_) | ChannelKind::Ping(_) => record,
    };
    for (key, text) in secrets(&channel.way) {
        record = record.secret(key, Some(text.as_bytes()));
    }
    Ok(record)
}

fn all(session: &ConfigSession) -> Result<Vec<ConfigRecord>, Failure> {
    let mut all = Vec::from_iter(session.channels.live().map(|(_, channel)| channel));
    all.sort_by_key(|channel| &channel.name);
    all.dedup_by_key(|channel| channel.name.clone());
    all.into_iter().map(|channel| record(session, channel)).collect()
}

fn kind(entry: &ConfigEntry) -> String {
    entry.text(KIND).unwrap_or_default().to_lowercase()
}

fn name(entry: &ConfigEntry) -> String {
    entry.text("name").map_or_else(|| kind(entry), str::to_owned)
}

fn known<'s>(session: &'s ConfigSession, entry: &ConfigEntry) -> Option<&'s Channel> {
    let name = name(entry);
    session.channels.live().map(|(_, channel)| channel).find(|channel| channel.name == name)
}

/// The entry, with the old channel's secrets filled in for those that it does not name.
fn with_secrets(session: &ConfigSession, entry: &ConfigEntry, old: Option<&Channel>) -> Result<ConfigEntry, Failure> {
    let kind = kind(entry);
    let mut whole = entry.clone();
    if let Some(old) = old {
        for (key, text) in secrets(&old.way) {
            let is_unwanted = (key == "url-file" && entry.has("url")) || (key == "password-file" && !entry.has("user"));
            if !entry.has(key) && !is_unwanted {
                whole.set(key, vec![session.file.in_memory(text.as_bytes())?.display().to_string()]);
            }
        }
        // Another node may have chosen the arguments of a command that is not allowed here.
        if let ChannelKind::Command { words } = &old.way
            && !entry.has("args")
            && is_allowed_for_notices(session.zone.home.dir(), words)?
        {
            whole.set("args", words.iter().skip(1).cloned().collect());
        }
    }
    // The command would ask for these, or print a new one.
    let needed = match kind.as_str() {
        "mail" if entry.has("user") => "password-file",
        "gotify" | "telegram" => "token-file",
        "webhook" => "secret-file",
        "wecom" | "dingtalk" | "feishu" | "slack" | "discord" => "url-file",
        _ => return Ok(whole),
    };
    if whole.has(needed) { Ok(whole) } else { Err(lacks(needed)) }
}

fn parse(session: &ConfigSession, entry: &ConfigEntry) -> Result<ChannelEntry, Failure> {
    if let Some(old) = known(session, entry).filter(|old| old.way.kind() == kind(entry)) {
        let kept: ChannelEntry = session.parse(&with_secrets(session, entry, Some(old))?)?;
        let new = settings::of(session.g.out(), &kept.way)?.way;
        if receiver(&new) == receiver(&old.way) {
            return Ok(kept);
        }
    }
    session.parse(&with_secrets(session, entry, None)?)
}

fn edit<T>(session: &ConfigSession, work: impl FnOnce(&ChannelEditor) -> T) -> T {
    let shelf = DeliveryFile::of_home(session.zone.home.dir());
    let sender = AlertSender::Node { state: session.state(), me: session.me() };
    let stop = zoneward_ops::process::interrupt::stop();
    work(&ChannelEditor { shelf: &shelf, sender, stop: &stop, say: &|line| session.g.out().say(line) })
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let ChannelEntry { way, language, .. } = parse(session, entry)?;
    let settings::ChannelSettings { way, args, .. } = settings::of(session.g.out(), &way)?;
    let name = name(entry);
    let lang = language.or(known(session, entry).map(Channel::lang)).unwrap_or_else(|| Lang::chosen(session.g.lang));
    // A command can be tested only once it is allowed. Any other channel gets its one test in the online dry run.
    let is_command = matches!(way, ChannelKind::Command { .. });
    let gets_report =
        if entry.has(REPORT) { args.report } else { way.can_report() && session.channels.gets_report(&name) };
    if gets_report {
        edit(session, |editor| editor.check_report(&way))?;
    }
    if session.is_real() {
        let added = edit(session, |editor| editor.add(way, Some(&name), lang, is_command && !args.no_test))?;
        edit(session, |editor| editor.set_report(&name, gets_report))?;
        session.channels = newest(session.g, session.zone)?;
        return record(session, &added.channel);
    }
    let mut book = session.channels.clone();
    let channel = edit(session, |editor| editor.rehearse(&mut book, way, Some(&name), lang))?;
    // Each would replace the other at every run.
    if session.channels.live().any(|(_, other)| other.leads_where(&channel) && session.is_named(&TABLE, &other.name)) {
        return Err(twice());
    }
    if !session.is_offline() && !is_command && !args.no_test {
        edit(session, |editor| editor.try_out(&session.channels, &channel))?;
    }
    book.set_report(&name, gets_report, channel.added_ms);
    session.channels = book;
    let mut after = record(session, &channel)?;
    after.predict(ALLOWED, true);
    Ok(after)
}

fn remove(session: &mut ConfigSession, record: &ConfigRecord) -> Result<(), Failure> {
    if session.is_real() {
        edit(session, |editor| editor.remove(&record.name))?;
        session.channels = newest(session.g, session.zone)?;
    }
    Ok(())
}
