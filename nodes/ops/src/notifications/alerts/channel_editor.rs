//! Adds, tests and removes channels. Tests and the last messages to a removed channel are notifications.

use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_base::message::Text;
use zoneward_model::membership::secrets::keepers;
use zoneward_sectors::ids::NodeId;
use zoneward_sources::consent::allowed;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;

use super::changes::{self, ChangeKind};
use crate::errors::{Failure, table};
use crate::i18n::Lang;
use crate::notifications::alerts::{self, AlertSender};
use crate::notifications::channels::delivery_state::{ChannelDeliveries, DeliveryFile, DeliveryState};
use crate::notifications::channels::send::{Message, send};
use crate::notifications::channels::{CHANNELS_MAX, Channel, ChannelKind, ChatService, Undelivered};

const NAME_LEN_MAX: usize = 40;
const KEYWORD_LEN_MAX: usize = 40;

pub fn bad(why: impl Into<Text>) -> Failure {
    Failure::new(table::BAD_CHANNEL, "cannot add the notification channel with these settings")
        .why(why)
        .help("docs/everyday/notifications.md shows each kind of channel; nothing was changed")
}

pub fn secret(text: String) -> Result<String, Failure> {
    match text.is_empty() || text.chars().any(char::is_control) {
        true => Err(bad("the password or token is empty, or contains a control character")),
        false => Ok(text),
    }
}

pub fn check_keyword(word: &str) -> Result<(), Failure> {
    match (1..=KEYWORD_LEN_MAX).contains(&word.chars().count()) && !word.contains(char::is_control) {
        true => Ok(()),
        false => Err(bad(t!("a keyword must have 1 to {KEYWORD_LEN_MAX} characters, on one line"))),
    }
}

/// The token of a Telegram bot. In URLs it follows the word `bot`, which is often copied with it.
pub fn bot_token(typed: &str) -> Result<String, Failure> {
    let token = typed.trim().trim_start_matches("bot");
    if !token.contains(':') || !token.chars().all(|c| c.is_ascii_alphanumeric() || ":-_".contains(c)) {
        return Err(bad("a bot token consists of a number, a colon, and then letters, digits, - or _"));
    }
    Ok(token.to_owned())
}

fn after_failed_test(way: &ChannelKind) -> Text {
    let robot =
        if let ChannelKind::Webhook(web) = way { web.parsed().ok().as_ref().and_then(ChatService::of) } else { None };
    match (way, robot) {
        (_, Some(service)) => {
            t!("this bot accepts only its own message format: zoneward notify add {} --help", service.kind())
        }
        (ChannelKind::Command { .. }, _) => {
            t!("run the program manually: it must exit with code 0. --no-test skips the test")
        }
        (ChannelKind::Chat(chat), _) if matches!(chat.service, ChatService::DingTalk | ChatService::Feishu) => {
            t!("check the URL and this node's clock. If the bot requires a signature or a keyword, use \
                 --secret-file or --keyword")
        }
        _ => {
            t!("check the address and the password. --ca-file specifies your own certificate, and --no-test skips \
                 the test")
        }
    }
}

pub fn named(book: &DeliveryState, name: &str) -> Result<Vec<(String, Channel)>, Failure> {
    let all: Vec<_> = book.live().filter(|(_, c)| c.name == name).map(|(id, c)| (id.to_owned(), c.clone())).collect();
    if all.is_empty() {
        return Err(Failure::new(table::NO_SUCH_CHANNEL, t!("there is no notification channel named {name:?}"))
            .help("zoneward notify ls lists them"));
    }
    Ok(all)
}

/// Adds a channel, replacing those with its name or its destination. Returns its id and whether it replaces one.
fn enter(book: &mut DeliveryState, channel: &mut Channel, name: Option<&str>) -> Result<(String, bool), Failure> {
    let same = book.live().filter(|(_, c)| Some(c.name.as_str()) == name || c.leads_where(channel));
    let replaced: Vec<_> = same.map(|(id, c)| (id.to_owned(), c.name.clone())).collect();
    if book.live().count() - replaced.len() >= CHANNELS_MAX {
        return Err(bad(t!("a zone can have at most {CHANNELS_MAX} notification channels")));
    }
    let kind = channel.way.kind();
    let mut usual = std::iter::once(kind.to_owned()).chain((2..).map(|n| format!("{kind}-{n}")));
    let kept = name.map(str::to_owned).or_else(|| replaced.first().map(|(_, name)| name.clone()));
    channel.name = kept.or_else(|| usual.find(|name| book.live().all(|(_, c)| c.name != *name))).unwrap_or_default();
    for (id, _) in &replaced {
        book.channels.put(id, None, channel.added_ms);
    }
    let id = NodeId::random().to_string();
    book.channels.put(&id, Some(channel.clone()), channel.added_ms);
    Ok((id, !replaced.is_empty()))
}

/// Fails on a node whose state the others no longer accept.
pub fn must_keep_data(sender: AlertSender<'_>) -> Result<(), Failure> {
    match sender {
        AlertSender::Node { state, me } if !keepers(state).contains(&me) => Err(Failure::new(
            table::BAD_CHANNEL,
            "a node that is on standby or marked faulty cannot change notification channels",
        )
        .help("run the command on another node")),
        _ => Ok(()),
    }
}

pub struct AddedChannel {
    pub id: String,
    pub channel: Channel,
    /// It replaced another one.
    pub replaces: bool,
    /// The server's answer to the test.
    pub answer: Option<String>,
}

/// The channels of one node or target server. Other nodes learn of a change by an
/// [`exchange`](crate::notifications::channels::exchange).
pub struct ChannelEditor<'a> {
    pub shelf: &'a DeliveryFile,
    pub sender: AlertSender<'a>,
    pub stop: &'a AtomicBool,
    /// Receives messages for the user about a test.
    pub say: &'a dyn Fn(&Text),
}

impl ChannelEditor<'_> {
    fn send_test(&self, book: &DeliveryState, channel: &Channel) -> Result<String, Undelivered> {
        let well = alerts::test_is_well(book, channel, now_ms());
        if !well && matches!(channel.way, ChannelKind::Ping(_)) {
            (self.say)(&t!(
                "there is an unresolved problem, or the daily ping was missed, so the test reports a failure to the \
                 monitor"
            ));
        }
        let message = Message { well, ..alerts::test_message(self.sender, channel.lang(), now_ms()) };
        send(&channel.way, self.shelf.home(), &message, self.stop)
    }

    /// Adds a channel to a copy of the state, and stores nothing.
    pub fn rehearse(
        &self,
        book: &mut DeliveryState,
        way: ChannelKind,
        name: Option<&str>,
        lang: Lang,
    ) -> Result<Channel, Failure> {
        must_keep_data(self.sender)?;
        let is_plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
        if name.is_some_and(|n| !(1..=NAME_LEN_MAX).contains(&n.chars().count()) || !n.chars().all(is_plain)) {
            return Err(bad(t!("a name must have 1 to {NAME_LEN_MAX} letters, digits, dots, - or _")));
        }
        let language = lang.code().to_owned();
        let mut channel = Channel { name: String::new(), language, device: self.sender.id(), added_ms: now_ms(), way };
        enter(book, &mut channel, name)?;
        Ok(channel)
    }

    /// Sends a test through a channel that is not added yet. Returns the server's answer.
    pub fn try_out(&self, book: &DeliveryState, channel: &Channel) -> Result<String, Failure> {
        self.send_test(book, channel).map_err(|e| {
            Failure::new(table::NOTICE_UNDELIVERED, "the test message was not delivered, so the channel was not added")
                .why(e.why)
                .help(after_failed_test(&channel.way))
        })
    }

    /// With `tests`, the channel is added only if a test arrives.
    pub fn add(&self, way: ChannelKind, name: Option<&str>, lang: Lang, tests: bool) -> Result<AddedChannel, Failure> {
        // A trial on a copy, so that no test goes out for a channel that is refused.
        let book = self.shelf.read()?;
        let mut trial = book.clone();
        let mut channel = self.rehearse(&mut trial, way, name, lang)?;
        if let ChannelKind::Command { words } = &channel.way {
            let home = self.shelf.home().ok_or_else(|| bad("a target server cannot run commands"))?;
            allowed::allow_for_notices(home, words)?;
        }
        let answer = if tests { Some(self.try_out(&book, &channel)?) } else { None };
        let goes =
            |(id, old): &(&str, &Channel)| matches!(trial.channels.get(id), Some(None)) && old.way != channel.way;
        let replaced = Vec::from_iter(book.live().filter(goes).map(|(id, old)| (id.to_owned(), old.clone())));
        let reported = self.take_leave(&replaced, ChangeKind::ChannelReplaced)?;
        let (id, replaces) = self.shelf.edit(|book| -> Result<(String, bool), Failure> {
            let (id, replaces) = enter(book, &mut channel, name)?;
            if let Some(key) = &reported {
                changes::skip(book, &id, key, channel.added_ms);
            }
            if answer.is_some() {
                book.note(&id, true, channel.added_ms);
            }
            Ok((id, replaces))
        })??;
        Ok(AddedChannel { id, channel, replaces, answer })
    }

    /// Sends channels a removal notification, and all else that is pending. A broken one can still be removed. Returns
    /// the key of the change, which the other channels receive as usual.
    fn take_leave(&self, going: &[(String, Channel)], kind: ChangeKind) -> Result<Option<String>, Failure> {
        let AlertSender::Node { state, me } = self.sender else { return Ok(None) };
        if going.is_empty() || state.newest().is_none() {
            return Ok(None);
        }
        let names = going.iter().map(|(_, channel)| channel.name.clone()).collect();
        let key = self.shelf.edit(|book| changes::enter(book, state, me, kind, names, now_ms()))?;
        let book = self.shelf.read()?;
        for (id, channel) in going {
            for message in changes::last_messages(&book, id, channel, self.sender) {
                if let Err(Undelivered { why, .. }) = send(&channel.way, self.shelf.home(), &message, self.stop) {
                    tracing::warn!(channel = channel.name, error = %why, "a notice did not arrive");
                    (self.say)(&t!("could not deliver a notification through {}: {why}", channel.name));
                    break;
                }
            }
        }
        // Ctrl-C must not remove a channel in silence.
        if self.stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted.into());
        }
        Ok(Some(key))
    }

    pub fn remove(&self, name: &str) -> Result<(), Failure> {
        must_keep_data(self.sender)?;
        self.take_leave(&named(&self.shelf.read()?, name)?, ChangeKind::ChannelRemoved)?;
        self.shelf.edit(|book| -> Result<(), Failure> {
            for (id, _) in named(book, name)? {
                book.channels.put(&id, None, now_ms());
            }
            book.set_report(name, false, now_ms());
            Ok(())
        })?
    }

    /// Fails unless a channel of this kind can get the nightly report.
    pub fn check_report(&self, way: &ChannelKind) -> Result<(), Failure> {
        let why = match self.sender {
            AlertSender::Server { .. } => t!("a target server does not know the sources of its accounts"),
            AlertSender::Node { .. } if !way.can_report() => t!("a ping carries no text"),
            AlertSender::Node { .. } => return Ok(()),
        };
        Err(Failure::new(table::BAD_CHANNEL, "this channel cannot get the nightly report").why(why))
    }

    pub fn set_report(&self, name: &str, is_on: bool) -> Result<(), Failure> {
        must_keep_data(self.sender)?;
        self.shelf.edit(|book| -> Result<(), Failure> {
            for (_, channel) in named(book, name)? {
                if is_on {
                    self.check_report(&channel.way)?;
                }
            }
            book.set_report(name, is_on, now_ms());
            Ok(())
        })?
    }

    /// Sends a test and records the outcome. Returns the server's answer, or why the test did not arrive.
    pub fn test(&self, id: &str, channel: &Channel) -> Result<Result<String, Text>, Failure> {
        let sent = self.send_test(&self.shelf.read()?, channel);
        self.shelf.edit(|book| {
            match &sent {
                Err(e) if e.in_part => book.note_in_part(id, book.post(id).failing_ms, now_ms()),
                sent => book.note(id, sent.is_ok(), now_ms()),
            }
            if sent.is_ok() {
                // The next round corrects what the test has reported to a ping's monitor.
                let well = alerts::test_is_well(book, channel, now_ms());
                book.posts.put(id, ChannelDeliveries { well: Some(well), ..book.post(id) }, now_ms());
            }
        })?;
        Ok(sent.map_err(|e| e.why))
    }
}
