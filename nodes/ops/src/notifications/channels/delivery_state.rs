//! The delivery state: the zone's channels, the problems to report, and what each channel was sent.
//!
//! Each node changes its own copy. Copies merge entry by entry, in any order, and the later entry wins.
//!
//! A new kind of channel needs its own part of the file, because the previous release treats a file that it cannot
//! parse as no answer.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use zoneward_base::message::{Text, messages, serialize_in_full};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::home::{HomeFile, LoadError, StateDir, files};
use zoneward_zone::util::log::chain;

use super::{Channel, ChannelKind};
use crate::errors::{Failure, table};
use crate::i18n::{Lang, translated};

/// Removed channels and closed cases that are remembered, so that an old copy cannot bring them back.
const GONE_MAX: usize = 128;

/// Entries with the stamp of their last change.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Entries<V>(BTreeMap<String, (u64, V)>);

impl<V> Default for Entries<V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<V: Serialize + PartialEq> Entries<V> {
    pub fn get(&self, key: &str) -> Option<&V> {
        self.0.get(key).map(|(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        self.0.iter().map(|(key, (_, value))| (key.as_str(), value))
    }

    /// Changes an entry. The new stamp is later than the old one, whatever the clock says.
    pub fn put(&mut self, key: &str, value: V, now_ms: u64) {
        let old = self.0.get(key);
        if old.is_none_or(|(_, old)| *old != value) {
            let stamp = old.map_or(0, |(stamp, _)| stamp.saturating_add(1)).max(now_ms);
            self.0.insert(key.to_owned(), (stamp, value));
        }
    }

    fn merge(&mut self, other: Self) {
        let text = |value: &V| serde_json::to_string(value).ok();
        for (key, (stamp, value)) in other.0 {
            let wins = |(own, old): &(u64, V)| stamp > *own || (stamp == *own && text(&value) > text(old));
            if self.0.get(&key).is_none_or(wins) {
                self.0.insert(key, (stamp, value));
            }
        }
    }

    fn forget_oldest(&mut self, is_gone: impl Fn(&V) -> bool) {
        let mut gone: Vec<_> = self.0.iter().filter(|(_, e)| is_gone(&e.1)).map(|(k, e)| (e.0, k.clone())).collect();
        gone.sort_unstable();
        for (_, key) in gone.iter().rev().skip(GONE_MAX) {
            self.0.remove(key);
        }
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryState {
    /// By a random id. `None` was removed.
    #[serde(flatten, with = "chats_apart")]
    pub channels: Entries<Option<Channel>>,
    /// By the key of the problem.
    pub cases: Entries<AlertOccurrence>,
    /// The names in each unreported change, by the key of its case.
    pub changed: Entries<Vec<String>>,
    /// By the id of the channel.
    pub posts: Entries<ChannelDeliveries>,
    /// By [`told_key`].
    pub told: Entries<DeliveredCase>,
    /// Whether each node is often off, as it last reported. Unlike reports, this survives a restart.
    pub sleepers: Entries<bool>,
    /// Whether a channel gets the nightly report. It goes by the channel's name, so it outlasts a change of password.
    /// It is no field of [`Channel`], which must be the same on nodes of release 0.5.0. They drop these two fields.
    pub reports: Entries<bool>,
    /// By the name of the channel.
    pub reported: Entries<ReportDeliveries>,
}

/// The file lists chats apart from other channels. The digest of the settings covers both lists, and must be the same
/// on nodes of the previous release.
mod chats_apart {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Channel, Entries};

    type List = Entries<Option<Channel>>;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Lists {
        channels: List,
        chats: List,
    }

    pub fn serialize<S: Serializer>(all: &List, to: S) -> Result<S::Ok, S::Error> {
        let (chats, others) =
            all.0.clone().into_iter().partition(|(_, (_, c))| c.as_ref().is_some_and(Channel::is_chat));
        Lists { channels: Entries(others), chats: Entries(chats) }.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<List, D::Error> {
        let Lists { mut channels, chats } = Lists::deserialize(from)?;
        channels.merge(chats);
        Ok(channels)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertOccurrence {
    /// When a node first saw it.
    pub opened_ms: u64,
    /// When it began, as far as that is known.
    pub since_ms: u64,
    /// The only node that can see it.
    pub owner: Option<NodeId>,
    pub stage: CaseStage,
    pub repeat: CaseRepeat,
    pub line: CaseSummary,
    /// When the line was written.
    pub worded_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CaseStage {
    /// It may still resolve itself.
    Waiting,
    /// Since this time it is included in any message, but triggers none.
    Gathering(u64),
    Open,
    /// It has been absent since this time, and may come back.
    Well(u64),
    /// It ended at this time.
    Over(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CaseRepeat {
    /// After one, three and seven days, then weekly.
    Often,
    /// Advice, for which backups do not wait.
    Monthly,
    /// Something that happened. It is repeated once and never resolved.
    Event,
}

/// The part of a problem that may leave the zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CaseSummary {
    pub kind: String,
    pub severity: String,
    pub subject: Value,
    pub device: Option<String>,
    /// Release 0.5.0 drops this field. It stands before `commands`, so that a copy with it wins a tie in a merge.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "serialize_in_full")]
    text: Option<CaseText>,
    /// The same as finished strings. Release 0.5.0 reads no state without these three, from a file or from a node.
    commands: Vec<String>,
    en: (String, Option<String>),
    zh: (String, Option<String>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CaseText {
    pub what: Text,
    /// The advice, if that is a sentence of its own.
    pub advice: Option<Text>,
    pub commands: Vec<Text>,
}

/// A command that the state holds as a string. It gets `sudo` like any other.
pub fn stored_command(command: &str) -> Text {
    command.strip_prefix("zoneward ").map_or_else(|| Text::plain(command), |arguments| t!("zoneward {arguments}"))
}

impl CaseSummary {
    pub fn new(kind: &str, severity: &str, subject: Value, device: Option<String>, text: CaseText) -> Self {
        let finished = |lang| (translated(lang, &text.what), text.advice.as_ref().map(|it| translated(lang, it)));
        Self {
            kind: kind.into(),
            severity: severity.into(),
            subject,
            device,
            commands: text.commands.iter().map(Text::to_string).collect(),
            en: finished(Lang::En),
            zh: finished(Lang::Zh),
            text: Some(text),
        }
    }

    /// A case from release 0.5.0 is shown in English.
    pub fn text(&self) -> CaseText {
        self.text.clone().unwrap_or_else(|| CaseText {
            what: Text::plain(&self.en.0),
            advice: self.en.1.as_ref().map(Text::plain),
            commands: self.commands.iter().map(|command| stored_command(command)).collect(),
        })
    }

    pub fn is_error(&self) -> bool {
        self.severity == "error"
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeliveredCase {
    pub first_ms: u64,
    pub last_ms: u64,
    pub as_error: bool,
    pub resolved: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChannelDeliveries {
    /// The last few messages that arrived, oldest first. Tests do not count.
    pub sent_ms: Vec<u64>,
    /// The same for the messages that report changes.
    pub changes_ms: Vec<u64>,
    /// The last arrival of any message.
    pub arrived_ms: Option<u64>,
    /// Tries since then, and the start of the last one.
    pub tries: u32,
    pub tried_ms: u64,
    pub failing_ms: Option<u64>,
    /// The last heartbeat message.
    pub proof_ms: u64,
    /// The report of the last ping.
    pub well: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportDeliveries {
    /// When the last report arrived; 0 if none did.
    pub sent_ms: u64,
    /// It had the backups that ended until this time.
    pub covered_ms: u64,
    /// Tries since then, and the start of the last one.
    pub tries: u32,
    pub tried_ms: u64,
}

pub fn told_key(channel: &str, case: &str) -> String {
    format!("{channel} {case}")
}

impl DeliveryState {
    /// The channels with their ids.
    pub fn live(&self) -> impl Iterator<Item = (&str, &Channel)> {
        self.channels.iter().filter_map(|(id, channel)| Some((id, channel.as_ref()?)))
    }

    pub fn post(&self, channel: &str) -> ChannelDeliveries {
        self.posts.get(channel).cloned().unwrap_or_default()
    }

    pub fn gets_report(&self, name: &str) -> bool {
        self.reports.get(name) == Some(&true)
    }

    pub fn set_report(&mut self, name: &str, is_on: bool, now_ms: u64) {
        if self.gets_report(name) != is_on {
            self.reports.put(name, is_on, now_ms);
        }
    }

    /// Records whether a message arrived.
    pub fn note(&mut self, channel: &str, arrived: bool, now_ms: u64) {
        let post = self.post(channel);
        let post = match arrived {
            true => ChannelDeliveries { arrived_ms: Some(now_ms), tries: 0, failing_ms: None, ..post },
            false => ChannelDeliveries { failing_ms: post.failing_ms.or(Some(now_ms)), ..post },
        };
        self.posts.put(channel, post, now_ms);
    }

    /// Records that a message reached only some recipients. The channel has been failing since `failing_ms`.
    pub fn note_in_part(&mut self, channel: &str, failing_ms: Option<u64>, now_ms: u64) {
        self.note(channel, true, now_ms);
        self.posts.put(
            channel,
            ChannelDeliveries { failing_ms: failing_ms.or(Some(now_ms)), ..self.post(channel) },
            now_ms,
        );
    }

    pub fn merge(&mut self, other: Self) {
        self.channels.merge(other.channels);
        self.cases.merge(other.cases);
        self.changed.merge(other.changed);
        self.posts.merge(other.posts);
        self.told.merge(other.told);
        self.sleepers.merge(other.sleepers);
        self.reports.merge(other.reports);
        self.reported.merge(other.reported);
    }

    /// The state of a recovered zone: the channels that any node can use. Returns the others too.
    pub fn after_loss(&self, now_ms: u64) -> (Self, Vec<Channel>) {
        let mut book = Self::default();
        let mut left = Vec::new();
        for (id, channel) in self.live() {
            match channel.way {
                ChannelKind::Command { .. } => left.push(channel.clone()),
                _ => {
                    book.channels.put(id, Some(channel.clone()), now_ms);
                    book.set_report(&channel.name, self.gets_report(&channel.name), now_ms);
                }
            }
        }
        (book, left)
    }

    /// Drops what nothing needs any more.
    pub fn tidy(&mut self) {
        self.channels.forget_oldest(Option::is_none);
        self.cases.forget_oldest(|case| matches!(case.stage, CaseStage::Over(_)));
        if self.live().next().is_none() {
            self.cases.0.clear();
        }
        self.reports.forget_oldest(|is_on| !is_on);
        self.reported.0.retain(|name, _| self.reports.get(name).is_some());
        self.changed.0.retain(|key, _| self.cases.get(key).is_some_and(|case| case.stage == CaseStage::Open));
        let is_live = |id: &str| self.channels.get(id).is_some_and(Option::is_some);
        self.posts.0.retain(|id, _| is_live(id));
        self.told
            .0
            .retain(|key, _| key.split_once(' ').is_some_and(|(id, c)| is_live(id) && self.cases.get(c).is_some()));
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used", .path.display())]
pub struct DeliveryStateError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl From<DeliveryStateError> for Failure {
    fn from(e: DeliveryStateError) -> Self {
        Failure::new(table::CHANNELS_UNUSABLE, "the list of notification channels cannot be used").why(chain(&e)).help(
            "check the disk. If the file is damaged, delete it: the channels are then synced from another node, or \
             you can add them again",
        )
    }
}

#[derive(Clone, Debug)]
pub struct DeliveryFile {
    path: PathBuf,
    home: Option<PathBuf>,
}

impl DeliveryFile {
    pub fn of_home(home: &Path) -> Self {
        Self { path: StateDir::guest(home).notices(), home: Some(home.to_owned()) }
    }

    pub fn of_server(data: &Path) -> Self {
        Self { path: zoneward_targets::server::own_folder(data).join("notices.json"), home: None }
    }

    /// The state directory that says which commands may run. A server has none: others talk to it, and root may read
    /// its state.
    pub fn home(&self) -> Option<&Path> {
        self.home.as_deref()
    }

    pub fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn failed(&self) -> impl FnOnce(io::Error) -> DeliveryStateError {
        |source| DeliveryStateError { path: self.path.clone(), source }
    }

    fn file(&self) -> HomeFile<DeliveryState> {
        HomeFile::at(&files::NOTICES, self.path.clone())
    }

    /// An empty state if there is no file.
    pub fn read(&self) -> Result<DeliveryState, DeliveryStateError> {
        let cause = |e| match e {
            LoadError::Read(e) => e.into(),
            // The parser's message may quote a secret.
            LoadError::Damaged(_) => {
                io::Error::new(io::ErrorKind::InvalidData, t!("it is damaged, or a newer release wrote it"))
            }
        };
        self.file().load().map(Option::unwrap_or_default).map_err(cause).map_err(self.failed())
    }

    /// Changes the state. A lock on its folder serializes commands and the daemon.
    pub fn edit<T>(&self, change: impl FnOnce(&mut DeliveryState) -> T) -> Result<T, DeliveryStateError> {
        let _turn =
            File::open(self.folder()).and_then(|folder| folder.lock().map(|()| folder)).map_err(self.failed())?;
        let before = self.read()?;
        let mut book = before.clone();
        let answer = change(&mut book);
        book.tidy();
        if book != before {
            self.file().store(&book).map_err(io::Error::from).map_err(self.failed())?;
        }
        Ok(answer)
    }
}
