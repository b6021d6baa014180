//! `notify`: the channels through which people are alerted to problems.

mod server;
pub(crate) mod settings;

use std::collections::BTreeMap;
use std::io::IsTerminal;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::membership::secrets::keepers;
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Subject, device_name};
use zoneward_ops::i18n::{Lang, local};
use zoneward_ops::notifications::alerts::channel_editor::{AddedChannel, ChannelEditor, named};
use zoneward_ops::notifications::alerts::{self, AlertSender, channel_editor};
use zoneward_ops::notifications::channels::delivery_state::{DeliveryFile, DeliveryState};
use zoneward_ops::notifications::channels::{Channel, ChannelKind};
use zoneward_ops::process::machine::host_name;
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::{local_time, utc_time};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::locations::Locations;

use self::settings::ChannelSettings;
use crate::cli::{BackupArgs, GlobalArgs, NotifyAdd, NotifyArgs, NotifyCommand};
use crate::columns::{left, listed};
use crate::commands::cluster::node;
use crate::commands::daemon;
use crate::commands::daemon::serving;
use crate::commands::health::status;
use crate::commands::{home, open};
use crate::daemon::client::ClientError;
use crate::output::Out;

pub(crate) use self::server::watch;

pub fn notify(g: &GlobalArgs, out: Out, a: NotifyArgs) -> Result<i32, Failure> {
    let (opened, host, accounts);
    let run = match &a.data {
        Some(data) => {
            host = host_name();
            accounts = BTreeMap::new();
            let sender = AlertSender::Server { host: &host, accounts: &accounts };
            NotifyContext { g, out, zone: None, sender, shelf: server::shelf(data)? }
        }
        None => {
            opened = open(g)?;
            let sender = AlertSender::Node { state: opened.state(), me: opened.node() };
            NotifyContext { g, out, zone: Some(&opened), sender, shelf: DeliveryFile::of_home(opened.home.dir()) }
        }
    };
    run.shelf.read()?;
    // Another node may have just changed the channels.
    run.exchange()?;
    match a.command {
        NotifyCommand::Add(what) => run.add(&what),
        NotifyCommand::Ls => run.ls(),
        NotifyCommand::Remove { name } => run.remove(&name),
        NotifyCommand::Report { name, off } => run.set_report(&name, !off),
        NotifyCommand::Test { name } => run.test(name.as_deref()),
    }
}

/// Without a daemon, each backup ends with the notifications that are due. They do not change its result.
pub fn after_backup(g: &GlobalArgs, out: Out, a: &BackupArgs, failure: Option<&Failure>) {
    // Whoever typed the backup reads its error. And one that met another backup has not failed.
    let is_no_news = failure.is_some_and(|f| std::io::stderr().is_terminal() || f.exit == exit::BUSY);
    let tell = || -> Result<(), Failure> {
        if DeliveryFile::of_home(&home(g)?).read()?.live().next().is_none() || serving(g).is_some() {
            return Ok(());
        }
        // The backup has said why a zone does not open.
        let Some(zone) = crate::commands::open_home(g, crate::commands::ZoneUse::Change)
            .ok()
            .filter(|zone| zone.state().nodes.len() == 1)
        else {
            return Ok(());
        };
        let mut troubles = status::look(&zone, None, &Locations::load(zone.home.dir())).troubles;
        troubles
            .extend(failure.map(|f| HealthIssue::new(HealthIssueKind::BackupFailed { code: f.code }, Subject::Zone)));
        for (name, why) in alerts::without_daemon(&zone, &troubles, &zoneward_ops::process::interrupt::stop())? {
            out.warn(t!("could not deliver a notification through {name}: {why}"));
        }
        Ok(())
    };
    if !a.dry_run
        && !is_no_news
        && !zoneward_ops::process::interrupt::is_set()
        && let Err(f) = tell()
    {
        out.warn(t!("no notification was sent: {}", f.why.unwrap_or(f.what)));
    }
}

/// Reports what a command has changed. A daemon sends that itself, but the other nodes get it now: it may be stopped
/// next.
pub fn after_change(g: &GlobalArgs) {
    let tell = || -> Result<(), Failure> {
        let dir = home(g)?;
        if !alerts::has_untold_changes(&DeliveryFile::of_home(&dir).read()?) {
            return Ok(());
        }
        if daemon::post(g, "/local/notices", &()).map_err(node::client_failed)?.is_some() {
            return Ok(());
        }
        let zone = Zone::read_only_without_targets(&dir)?;
        for (name, why) in alerts::changes_without_daemon(&zone, &zoneward_ops::process::interrupt::stop())? {
            g.out().warn(t!("could not deliver a notification through {name}: {why}"));
        }
        Ok(())
    };
    if let Err(f) = tell() {
        g.out().warn(t!("no notification was sent: {}", f.why.unwrap_or(f.what)));
    }
}

/// Who has the channels after an exchange.
enum ChannelSyncResult {
    NoDaemon,
    OlderDaemon,
    /// This node, and these others.
    Also(Vec<NodeId>),
}

struct NotifyContext<'a> {
    g: &'a GlobalArgs,
    out: Out,
    /// `None` for a target server.
    zone: Option<&'a Zone>,
    sender: AlertSender<'a>,
    shelf: DeliveryFile,
}

fn was_sent(answer: &str) -> Text {
    if answer.is_empty() { t!("sent a test message") } else { t!("sent a test message; the response was: {answer}") }
}

impl NotifyContext<'_> {
    fn exchange(&self) -> Result<ChannelSyncResult, Failure> {
        if self.zone.is_none() {
            return Ok(ChannelSyncResult::NoDaemon);
        }
        match daemon::post(self.g, "/local/notices", &()) {
            Ok(None) => Ok(ChannelSyncResult::NoDaemon),
            Err(ClientError::NotFound) => Ok(ChannelSyncResult::OlderDaemon),
            answer => {
                let others =
                    answer.and_then(|b| b.and_then(|b| serde_json::from_slice(&b).ok()).ok_or(ClientError::Answer));
                Ok(ChannelSyncResult::Also(others.map_err(node::client_failed)?))
            }
        }
    }

    /// Sends a change to the other nodes, and says which will not notify.
    fn spread(&self) -> Result<(), Failure> {
        let Some(zone) = self.zone else {
            self.out.say(
                "while the server is running, it sends an alert when an account stores nothing for 3 days \
                 (target serve --silent-days)",
            );
            return Ok(());
        };
        let state = zone.state();
        let out = self.out;
        match self.exchange()? {
            ChannelSyncResult::NoDaemon if state.nodes.len() == 1 => out.say(
                "no daemon is running, so notifications are sent only at the end of each backup. If backups stop, \
                 only a ping monitor can alert you",
            ),
            ChannelSyncResult::NoDaemon => {
                out.warn("no daemon is running here, so other nodes do not get this change until you run: zoneward up")
            }
            ChannelSyncResult::OlderDaemon => {
                out.warn("the daemon here runs a release that cannot send notifications: restart it")
            }
            ChannelSyncResult::Also(others) => {
                let behind = keepers(state).into_iter().filter(|id| *id != zone.node() && !others.contains(id));
                for name in behind.map(|id| device_name(state, id)) {
                    out.say(t!("{name} gets this change once it is reachable and runs this release"));
                }
            }
        }
        Ok(())
    }

    fn edit<T>(&self, work: impl FnOnce(&ChannelEditor) -> T) -> T {
        let stop = zoneward_ops::process::interrupt::stop();
        work(&ChannelEditor { shelf: &self.shelf, sender: self.sender, stop: &stop, say: &|line| self.out.say(line) })
    }

    fn add(&self, what: &NotifyAdd) -> Result<i32, Failure> {
        // Before a password is asked for.
        channel_editor::must_keep_data(self.sender)?;
        let out = self.out;
        let ChannelSettings { way, args, new_key } = settings::of(self.out, what)?;
        if args.report {
            self.edit(|editor| editor.check_report(&way))?;
        }
        let AddedChannel { id, channel, replaces, answer } =
            self.edit(|editor| editor.add(way, args.name.as_deref(), Lang::chosen(self.g.lang), !args.no_test))?;
        if args.report {
            self.edit(|editor| editor.set_report(&channel.name, true))?;
        }
        let about = self.json(&self.shelf.read()?, &id, &channel);
        out.json(&json!({"schema": "zoneward.notify-add/1", "channel": about, "answer": answer, "secret": new_key}));
        let name = &channel.name;
        let to = one_line(&channel.way.destination());
        out.say(match replaces {
            true => t!("replaced channel {name}, which now sends to {to}"),
            false => t!("added channel {name}, which sends to {to}"),
        });
        if let Some(answer) = answer {
            out.say(was_sent(&answer));
        }
        if let Some(key) = new_key {
            let line = t!("its signing key, shown only once: {key}");
            out.answer(local(&line));
        }
        self.spread()?;
        if self.zone.is_some() && !self.shelf.read()?.live().any(|(_, c)| matches!(c.way, ChannelKind::Ping(_))) {
            out.say(
                "if all nodes fail at once, none can alert you. An external monitor can: zoneward notify add ping URL",
            );
        }
        Ok(exit::OK)
    }

    fn json(&self, book: &DeliveryState, id: &str, channel: &Channel) -> Value {
        let post = book.post(id);
        json!({
            "name": channel.name, "kind": channel.way.kind(), "to": channel.way.destination(),
            "language": channel.language, "device": self.sender.name_of(channel.device),
            "added": utc_time(channel.added_ms), "last_arrived": post.arrived_ms.map(utc_time),
            "failing_since": post.failing_ms.map(utc_time), "report": book.gets_report(&channel.name),
        })
    }

    fn list_json(&self, book: &DeliveryState) {
        let mut all: Vec<_> = book.live().map(|(id, channel)| self.json(book, id, channel)).collect();
        all.sort_by_key(|channel| channel["name"].to_string());
        self.out.json(&json!({"schema": "zoneward.notify-ls/1", "channels": all}));
    }

    fn ls(&self) -> Result<i32, Failure> {
        let book = self.shelf.read()?;
        self.list_json(&book);
        let mut all: Vec<_> = book.live().collect();
        all.sort_by_key(|(_, channel)| &channel.name);
        if all.is_empty() {
            self.out.say("no notification channels are configured: zoneward notify add --help");
        }
        for (id, channel) in all {
            let post = book.post(id);
            let name = &channel.name;
            let kind = channel.way.kind();
            let how = match (post.failing_ms, post.arrived_ms) {
                (Some(ms), _) => t!("FAILING since {}", local_time(ms)),
                (None, Some(ms)) => t!("last message {}", local_time(ms)),
                (None, None) => t!("no message yet"),
            };
            let mut to = channel.way.destination();
            if matches!(channel.way, ChannelKind::Command { .. }) {
                to = format!("{}:{to}", self.sender.name_of(channel.device));
            }
            let how = if book.gets_report(name) { t!("{how}; gets the nightly report") } else { how };
            let name = left(name, 12);
            let how = listed(&how);
            self.out.answer(one_line(&format!("{name}  {kind:<8}  {}  {to}  {how}", channel.language)));
        }
        Ok(exit::OK)
    }

    fn remove(&self, name: &str) -> Result<i32, Failure> {
        self.edit(|editor| editor.remove(name))?;
        self.list_json(&self.shelf.read()?);
        self.out.say(t!("removed channel {name}"));
        if self.zone.is_some_and(|zone| zone.state().nodes.len() > 1) {
            self.spread()?;
        }
        Ok(exit::OK)
    }

    fn set_report(&self, name: &str, is_on: bool) -> Result<i32, Failure> {
        self.edit(|editor| editor.set_report(name, is_on))?;
        self.list_json(&self.shelf.read()?);
        self.out.say(match is_on {
            true => t!("channel {name} now gets a report of each night"),
            false => t!("channel {name} no longer gets the nightly report"),
        });
        if self.zone.is_some() {
            self.spread()?;
        }
        Ok(exit::OK)
    }

    fn test(&self, name: Option<&str>) -> Result<i32, Failure> {
        let book = self.shelf.read()?;
        let all = || Ok(book.live().map(|(id, channel)| (id.to_owned(), channel.clone())).collect());
        let mut channels = name.map_or_else(all, |name| named(&book, name))?;
        channels.sort_by_key(|(_, channel)| channel.name.clone());
        let mut results = Vec::new();
        let mut failed = false;
        for (id, channel) in &channels {
            let name = &channel.name;
            if !channel.can_be_used_by(self.sender.id()) {
                let device = self.sender.name_of(channel.device);
                self.out
                    .warn(t!("only {device} runs that command. Run this there: zoneward notify test {}", typed(name)));
                continue;
            }
            let sent = self.edit(|editor| editor.test(id, channel))?;
            let line = sent.as_deref().map_or_else(|why| t!("the test FAILED: {why}"), was_sent);
            self.out.answer(format!("{}  {}", left(name, 12), listed(&line)));
            failed |= sent.is_err();
            results.push(
                json!({"name": name, "arrived": sent.is_ok(), "answer": sent.unwrap_or_else(|why| why.to_string())}),
            );
        }
        if results.is_empty() {
            return Err(Failure::new(table::NO_SUCH_CHANNEL, "this node has no notification channel to test")
                .help("add one: zoneward notify add --help"));
        }
        self.exchange()?;
        self.out.json(&json!({"schema": "zoneward.notify-test/1", "channels": results}));
        Ok(if failed { table::NOTICE_UNDELIVERED.exit } else { exit::OK })
    }
}
