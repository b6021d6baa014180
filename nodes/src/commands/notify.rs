//! `notify`: the channels by which people are told of troubles.

mod recovered;
mod server;
mod settings;

use std::collections::BTreeMap;
use std::io::IsTerminal;

use hyper::Method;
use serde_json::{Value, json};
use zoneward_actors::clock::now_ms;
use zoneward_actors::places::Places;
use zoneward_actors::sources::allowed;
use zoneward_actors::zone::Zone;
use zoneward_consensus::secrets::keepers;
use zoneward_ops::channels::delivery_state::{DeliveryFile, DeliveryState, Post};
use zoneward_ops::channels::send::{Message, send};
use zoneward_ops::channels::{CHANNELS_MAX, Channel, Service, Undelivered, Way};
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::escape::one_line;
use zoneward_ops::notices::{self, Sender};
use zoneward_ops::troubles::{Kind, Subject, Trouble, device_name};
use zoneward_ops::units::{local_time, utc_time};
use zoneward_ops::words::{Lang, local};
use zoneward_sectors::ids::NodeId;

pub(super) use self::recovered::inherit;
pub(super) use self::server::watch;
use self::settings::Settings;
use super::init::host_name;
use super::{home, node, open, serving, status};
use crate::cli::{BackupArgs, Global, NotifyAdd, NotifyArgs, NotifyCommand};
use crate::columns::{left, listed};
use crate::daemon::client::ClientError;
use crate::output::Out;

const NAME_LEN_MAX: usize = 40;

pub fn notify(g: &Global, out: Out, a: NotifyArgs) -> Result<i32, Failure> {
    let (opened, host, accounts);
    let run = match &a.data {
        Some(data) => {
            (host, accounts) = (host_name(), BTreeMap::new());
            let sender = Sender::Server { host: &host, accounts: &accounts };
            Run { g, out, zone: None, sender, shelf: server::shelf(data)? }
        }
        None => {
            opened = open(g)?;
            let sender = Sender::Node { state: opened.state(), me: opened.node() };
            Run { g, out, zone: Some(&opened), sender, shelf: DeliveryFile::of_home(opened.home.dir()) }
        }
    };
    run.shelf.read()?;
    // Another device may have changed the channels a moment ago.
    run.exchange()?;
    match a.command {
        NotifyCommand::Add(what) => run.add(&what),
        NotifyCommand::Ls => run.ls(),
        NotifyCommand::Remove { name } => run.remove(&name),
        NotifyCommand::Test { name } => run.test(name.as_deref()),
    }
}

/// Without a daemon, each backup ends with the notices that are due. They do not change its result.
pub fn after_backup(g: &Global, out: Out, a: &BackupArgs, failure: Option<&Failure>) {
    // Whoever typed the backup reads its error. And one that met another backup has not failed.
    let is_no_news = failure.is_some_and(|f| std::io::stderr().is_terminal() || f.exit == exit::BUSY);
    let tell = || -> Result<(), Failure> {
        if DeliveryFile::of_home(&home(g)?).read()?.live().next().is_none() || serving(g).is_some() {
            return Ok(());
        }
        // The backup has said why a zone does not open.
        let Some(zone) = super::open_home(g, super::Purpose::Change).ok().filter(|zone| zone.state().nodes.len() == 1)
        else {
            return Ok(());
        };
        let mut troubles = status::look(&zone, None, &Places::load(zone.home.dir())).troubles;
        troubles.extend(failure.map(|f| Trouble::new(Kind::BackupFailed { code: f.code }, Subject::Zone)));
        for (name, why) in notices::without_daemon(&zone, &troubles, &zoneward_ops::interrupt::stop())? {
            out.warn(format!("a notice did not arrive through {name}: {why}"));
        }
        Ok(())
    };
    if !a.dry_run
        && !is_no_news
        && !zoneward_ops::interrupt::is_set()
        && let Err(f) = tell()
    {
        out.warn(format!("no notice was sent: {}", f.why.unwrap_or(f.what)));
    }
}

/// Who has the channels after an exchange.
enum Reach {
    NoDaemon,
    OlderDaemon,
    /// This device, and these others.
    Also(Vec<NodeId>),
}

struct Run<'a> {
    g: &'a Global,
    out: Out,
    /// `None` for a target server.
    zone: Option<&'a Zone>,
    sender: Sender<'a>,
    shelf: DeliveryFile,
}

fn was_sent(answer: &str) -> String {
    if answer.is_empty() { "a test was sent".into() } else { format!("a test was sent, and the answer is: {answer}") }
}

fn after_failed_test(way: &Way) -> String {
    let robot = if let Way::Webhook(web) = way { web.parsed().ok().as_ref().and_then(Service::of) } else { None };
    match (way, robot) {
        (_, Some(service)) => format!("this robot takes only its own form: zoneward notify add {} --help", service.kind()),
        (Way::Command { .. }, _) => "run the program by hand: it must end with exit code 0. --no-test skips the test".into(),
        (Way::Chat(chat), _) if matches!(chat.service, Service::DingTalk | Service::Feishu) => {
            "check the URL and this device's clock. If the robot asks for a signature or a keyword, give --secret-file or --keyword".into()
        }
        _ => "check the address and the password. --ca-file names your own certificate, and --no-test skips the test".into(),
    }
}

fn named(book: &DeliveryState, name: &str) -> Result<Vec<(String, Channel)>, Failure> {
    let all: Vec<_> = book.live().filter(|(_, c)| c.name == name).map(|(id, c)| (id.to_owned(), c.clone())).collect();
    if all.is_empty() {
        return Err(Failure::new(table::NO_SUCH_CHANNEL, format!("no channel is called {name:?}"))
            .help("zoneward notify ls lists them"));
    }
    Ok(all)
}

/// Enters a channel, in the place of those with its name or its destination. Returns its id and whether it replaces one.
fn enter(book: &mut DeliveryState, channel: &mut Channel, name: Option<&str>) -> Result<(String, bool), Failure> {
    let same = book.live().filter(|(_, c)| Some(c.name.as_str()) == name || c.leads_where(channel));
    let replaced: Vec<_> = same.map(|(id, c)| (id.to_owned(), c.name.clone())).collect();
    if book.live().count() - replaced.len() >= CHANNELS_MAX {
        return Err(settings::bad(format!("a zone has at most {CHANNELS_MAX} channels")));
    }
    let kind = channel.way.kind();
    let mut usual = std::iter::once(kind.to_owned()).chain((2..).map(|n| format!("{kind}-{n}")));
    let kept = name.map(str::to_owned).or_else(|| replaced.first().map(|(_, name)| name.clone()));
    channel.name = kept.or_else(|| usual.find(|name| book.live().all(|(_, c)| c.name != *name))).unwrap_or_default();
    replaced.iter().for_each(|(id, _)| book.channels.put(id, None, channel.added_ms));
    let id = NodeId::random().to_string();
    book.channels.put(&id, Some(channel.clone()), channel.added_ms);
    Ok((id, !replaced.is_empty()))
}

impl Run<'_> {
    fn exchange(&self) -> Result<Reach, Failure> {
        let Some(daemon) = self.zone.and_then(|_| serving(self.g)) else { return Ok(Reach::NoDaemon) };
        match daemon.send(Method::POST, "/local/notices", &()) {
            Err(ClientError::NotFound) => Ok(Reach::OlderDaemon),
            answer => {
                let others =
                    answer.and_then(|b| b.and_then(|b| serde_json::from_slice(&b).ok()).ok_or(ClientError::Answer));
                Ok(Reach::Also(others.map_err(node::client_failed)?))
            }
        }
    }

    /// Hands a change to the other devices, and says who will not tell.
    fn spread(&self) -> Result<(), Failure> {
        let Some(zone) = self.zone else {
            self.out.say("while the server runs, it tells of accounts that store nothing for 3 days (target serve --silent-days)");
            return Ok(());
        };
        let (state, out) = (zone.state(), self.out);
        match self.exchange()? {
            Reach::NoDaemon if state.nodes.len() == 1 => out.say(
                "no daemon runs, so notices go out only at the end of each backup. If backups stop, only a ping tells",
            ),
            Reach::NoDaemon => out.warn("no daemon runs here, so no other device learns of this until: zoneward up"),
            Reach::OlderDaemon => out.warn("the daemon here runs a release that sends no notices: restart it"),
            Reach::Also(others) => {
                let behind = keepers(state).into_iter().filter(|id| *id != zone.node() && !others.contains(id));
                for name in behind.map(|id| device_name(state, id)) {
                    out.say(format!("{name} learns of this when it is heard and runs this release"));
                }
            }
        }
        Ok(())
    }

    /// Fails on a device whose state the others no longer take.
    fn must_keep_data(&self) -> Result<(), Failure> {
        if self.zone.is_none_or(|zone| keepers(zone.state()).contains(&zone.node())) {
            return Ok(());
        }
        Err(Failure::new(table::BAD_CHANNEL, "a device that is on standby or marked faulty cannot change channels")
            .help("type it on another device"))
    }

    fn send_test(&self, book: &DeliveryState, channel: &Channel) -> Result<String, Undelivered> {
        let well = notices::test_is_well(book, channel, now_ms());
        if !well && matches!(channel.way, Way::Ping(_)) {
            self.out.say("a trouble is open, or the daily ping was missed. So the test tells the monitor of a failure");
        }
        let message = Message { well, ..notices::test_message(self.sender, channel.lang(), now_ms()) };
        send(&channel.way, self.shelf.home(), &message, &zoneward_ops::interrupt::stop())
    }

    fn add(&self, what: &NotifyAdd) -> Result<i32, Failure> {
        self.must_keep_data()?;
        let (out, Settings { way, args, new_key }) = (self.out, settings::of(self.out, what)?);
        let is_plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
        let name = args.name.as_deref();
        if name.is_some_and(|n| !(1..=NAME_LEN_MAX).contains(&n.chars().count()) || !n.chars().all(is_plain)) {
            return Err(settings::bad(format!("a name has 1 to {NAME_LEN_MAX} letters, digits, dots, - or _")));
        }
        let language = if Lang::chosen(self.g.lang) == Lang::Zh { "zh" } else { "en" }.to_owned();
        let mut channel = Channel { name: String::new(), language, device: self.sender.id(), added_ms: now_ms(), way };
        // A trial on a copy, so that no test goes out for a channel that is refused.
        let book = self.shelf.read()?;
        enter(&mut book.clone(), &mut channel, name)?;
        if let Way::Command { words } = &channel.way {
            let home = self.shelf.home().ok_or_else(|| settings::bad("a target server runs no commands"))?;
            allowed::allow_for_notices(home, words)?;
        }
        let answer = (!args.no_test).then(|| self.send_test(&book, &channel)).transpose().map_err(|e| {
            Failure::new(table::NOTICE_UNDELIVERED, "the test did not arrive, so the channel was not added")
                .why(e.why)
                .help(after_failed_test(&channel.way))
        })?;
        let (id, replaces) = self.shelf.edit(|book| {
            let entered = enter(book, &mut channel, name);
            entered.inspect(|(id, _)| answer.iter().for_each(|_| book.note(id, true, channel.added_ms)))
        })??;
        let about = self.json(&channel, &self.shelf.read()?.post(&id));
        out.json(&json!({"schema": "zoneward.notify-add/1", "channel": about, "answer": answer, "secret": new_key}));
        let (name, to) = (&channel.name, one_line(&channel.way.destination()));
        out.say(match replaces {
            true => format!("channel {name} is replaced, and leads to {to}"),
            false => format!("channel {name} is added, and leads to {to}"),
        });
        if let Some(answer) = answer {
            out.say(was_sent(&answer));
        }
        if let Some(key) = new_key {
            let line = format!("the key of its signatures, shown only once: {key}");
            out.answer(local(&line));
        }
        self.spread()?;
        if self.zone.is_some() && !self.shelf.read()?.live().any(|(_, c)| matches!(c.way, Way::Ping(_))) {
            out.say(
                "if all devices fail at once, none can tell you. A monitor elsewhere can: zoneward notify add ping URL",
            );
        }
        Ok(exit::OK)
    }

    fn json(&self, channel: &Channel, post: &Post) -> Value {
        json!({
            "name": channel.name, "kind": channel.way.kind(), "to": channel.way.destination(),
            "language": channel.language, "device": self.sender.name_of(channel.device),
            "added": utc_time(channel.added_ms), "last_arrived": post.arrived_ms.map(utc_time),
            "failing_since": post.failing_ms.map(utc_time),
        })
    }

    fn list_json(&self, book: &DeliveryState) {
        let mut all: Vec<_> = book.live().map(|(id, channel)| self.json(channel, &book.post(id))).collect();
        all.sort_by_key(|channel| channel["name"].to_string());
        self.out.json(&json!({"schema": "zoneward.notify-ls/1", "channels": all}));
    }

    fn ls(&self) -> Result<i32, Failure> {
        let book = self.shelf.read()?;
        self.list_json(&book);
        let mut all: Vec<_> = book.live().collect();
        all.sort_by_key(|(_, channel)| &channel.name);
        if all.is_empty() {
            self.out.say("nobody is told of troubles: zoneward notify add --help");
        }
        for (id, channel) in all {
            let (post, name, kind) = (book.post(id), &channel.name, channel.way.kind());
            let how = match (post.failing_ms, post.arrived_ms) {
                (Some(ms), _) => format!("FAILS since {}", local_time(ms)),
                (None, Some(ms)) => format!("last message {}", local_time(ms)),
                (None, None) => "no message yet".into(),
            };
            let mut to = channel.way.destination();
            if matches!(channel.way, Way::Command { .. }) {
                to = format!("{}:{to}", self.sender.name_of(channel.device));
            }
            let (name, how) = (left(name, 12), listed(&how));
            self.out.answer(one_line(&format!("{name}  {kind:<8}  {}  {to}  {how}", channel.language)));
        }
        Ok(exit::OK)
    }

    fn remove(&self, name: &str) -> Result<i32, Failure> {
        self.must_keep_data()?;
        self.shelf.edit(|book| {
            named(book, name).map(|all| all.iter().for_each(|(id, _)| book.channels.put(id, None, now_ms())))
        })??;
        self.list_json(&self.shelf.read()?);
        self.out.say(format!("channel {name} is removed"));
        if self.zone.is_some_and(|zone| zone.state().nodes.len() > 1) {
            self.spread()?;
        }
        Ok(exit::OK)
    }

    fn test(&self, name: Option<&str>) -> Result<i32, Failure> {
        let book = self.shelf.read()?;
        let all = || Ok(book.live().map(|(id, channel)| (id.to_owned(), channel.clone())).collect());
        let mut channels = name.map_or_else(all, |name| named(&book, name))?;
        channels.sort_by_key(|(_, channel)| channel.name.clone());
        let (mut results, mut failed) = (Vec::new(), false);
        for (id, channel) in &channels {
            let name = &channel.name;
            if !channel.can_be_used_by(self.sender.id()) {
                let device = self.sender.name_of(channel.device);
                self.out
                    .warn(format!("only {device} runs that command. Type there: zoneward notify test {}", typed(name)));
                continue;
            }
            let sent = self.send_test(&book, channel);
            self.shelf.edit(|book| {
                match &sent {
                    Err(e) if e.in_part => book.note_in_part(id, book.post(id).failing_ms, now_ms()),
                    sent => book.note(id, sent.is_ok(), now_ms()),
                }
                if sent.is_ok() {
                    // The next round corrects what the test has told a ping's monitor.
                    let well = notices::test_is_well(book, channel, now_ms());
                    book.posts.put(id, Post { well: Some(well), ..book.post(id) }, now_ms());
                }
            })?;
            let sent = sent.map_err(|e| e.why);
            let line = sent.as_deref().map_or_else(|why| format!("the test FAILED: {why}"), was_sent);
            self.out.answer(format!("{}  {}", left(name, 12), listed(&line)));
            failed |= sent.is_err();
            results.push(json!({"name": name, "arrived": sent.is_ok(), "answer": sent.unwrap_or_else(|why| why)}));
        }
        if results.is_empty() {
            return Err(Failure::new(table::NO_SUCH_CHANNEL, "this device has no channel to test")
                .help("add one: zoneward notify add --help"));
        }
        self.exchange()?;
        self.out.json(&json!({"schema": "zoneward.notify-test/1", "channels": results}));
        Ok(if failed { table::NOTICE_UNDELIVERED.exit } else { exit::OK })
    }
}
