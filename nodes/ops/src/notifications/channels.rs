//! Channels through which people get notifications. `docs/everyday/notifications.md` describes them.
//!
//! Their settings hold secrets, so no type here can be printed, and none is part of the zone's state. Each state
//! directory keeps them in its [`delivery_state`], daemons [`exchange`] states, and each checkpoint's zone metadata
//! holds one.

mod answer;
mod chat;
pub mod delivery_state;
pub mod exchange;
mod mail;
pub mod send;
mod web;

use serde::{Deserialize, Serialize};
use zoneward_base::message::{Text, messages};
use zoneward_sectors::ids::NodeId;

pub use self::chat::{Chat, ChatService};
pub use self::mail::{Mail, MailTls};
pub use self::web::{WebEndpoint, certificates};
use crate::i18n::Lang;

/// The channels that a zone may have.
pub const CHANNELS_MAX: usize = 16;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Channel {
    pub name: String,
    /// A [`Lang::code`], such as `en`.
    pub language: String,
    /// The node on which it was added. That one sends if it can, and only that one runs a command.
    pub device: NodeId,
    pub added_ms: u64,
    pub way: ChannelKind,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ChannelKind {
    Mail(Mail),
    Ntfy(WebEndpoint),
    Gotify(WebEndpoint),
    Webhook(WebEndpoint),
    Ping(WebEndpoint),
    Chat(Chat),
    Command { words: Vec<String> },
}

#[messages]
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{why}")]
pub struct Undelivered {
    pub why: Text,
    /// Some of the channel's recipients got it.
    pub in_part: bool,
}

impl From<Text> for Undelivered {
    fn from(why: Text) -> Self {
        Self { why, in_part: false }
    }
}

impl Channel {
    pub fn lang(&self) -> Lang {
        Lang::parse(&self.language).unwrap_or_default()
    }

    pub fn is_chat(&self) -> bool {
        matches!(self.way, ChannelKind::Chat(_))
    }

    pub fn can_be_used_by(&self, device: NodeId) -> bool {
        device == self.device || !matches!(self.way, ChannelKind::Command { .. })
    }

    /// Whether both would send the same notifications to the same recipient.
    pub fn leads_where(&self, other: &Self) -> bool {
        match (&self.way, &other.way) {
            (ChannelKind::Mail(a), ChannelKind::Mail(b)) => a.to == b.to,
            (ChannelKind::Command { words: a }, ChannelKind::Command { words: b }) => {
                a == b && self.device == other.device
            }
            (ChannelKind::Chat(a), ChannelKind::Chat(b)) => (&a.web.url, &a.chat) == (&b.web.url, &b.chat),
            // All applications of a Gotify server have one URL.
            (ChannelKind::Gotify(a), ChannelKind::Gotify(b)) => (&a.url, &a.secret) == (&b.url, &b.secret),
            (ChannelKind::Ntfy(a), ChannelKind::Ntfy(b))
            | (ChannelKind::Webhook(a), ChannelKind::Webhook(b))
            | (ChannelKind::Ping(a), ChannelKind::Ping(b)) => a.url == b.url,
            _ => false,
        }
    }
}

impl ChannelKind {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Mail(_) => "mail",
            Self::Ntfy(_) => "ntfy",
            Self::Gotify(_) => "gotify",
            Self::Webhook(_) => "webhook",
            Self::Ping(_) => "ping",
            Self::Chat(chat) => chat.service.kind(),
            Self::Command { .. } => "command",
        }
    }

    /// A ping carries no text, and its monitor would take a report for good news.
    pub fn can_report(&self) -> bool {
        !matches!(self, Self::Ping(_))
    }

    /// Where it leads, as far as that may be shown. A URL's path or a command's argument is often its password.
    pub fn destination(&self) -> String {
        match self {
            Self::Mail(mail) => mail.to.join(", "),
            Self::Ntfy(web) | Self::Gotify(web) | Self::Webhook(web) | Self::Ping(web) => web.origin(),
            Self::Chat(chat) => chat.web.origin(),
            Self::Command { words } => words.first().cloned().unwrap_or_default(),
        }
    }

    /// The texts that a server's answer must not bring into the log.
    fn secrets(&self) -> Vec<String> {
        match self {
            Self::Mail(mail) => mail.login.iter().map(|(_, password)| password.clone()).collect(),
            Self::Ntfy(web) | Self::Gotify(web) | Self::Webhook(web) | Self::Ping(web) => web.secrets(),
            Self::Chat(chat) => chat.web.secrets(),
            Self::Command { words } => words.iter().skip(1).cloned().collect(),
        }
    }
}
