//! Hands one message to one channel.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde_json::Value;
use zoneward_base::message::Text;
use zoneward_sectors::child::{ChildRole, run_with_input};
use zoneward_sectors::kernel::memory_file;
use zoneward_sources::consent::allowed;
use zoneward_zone::util::log::chain;

use super::{ChannelKind, Undelivered};

/// Time for a whole delivery.
pub(super) const LIMIT: Duration = Duration::from_secs(30);
/// Characters of an answer that are shown.
const SAID_MAX: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageUrgency {
    Low,
    Usual,
    High,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub title: String,
    pub text: String,
    pub urgency: MessageUrgency,
    /// The report of a ping.
    pub well: bool,
    /// The form for programs.
    pub json: Value,
}

/// Sends a message. Returns the other side's answer or the cause of the failure, as one line without secrets.
pub fn send(
    way: &ChannelKind,
    home: Option<&Path>,
    message: &Message,
    stop: &AtomicBool,
) -> Result<String, Undelivered> {
    let said = match way {
        ChannelKind::Command { words } => command(words, home, message, stop).map_err(Undelivered::from),
        _ => {
            let way = way.clone();
            let message = message.clone();
            within_limit(stop, move || match &way {
                ChannelKind::Mail(mail) => mail.send(&message),
                way => Ok(super::web::send(way, &message)?),
            })
        }
    };
    let secrets = way.secrets();
    said.map(|answer| without(&secrets, &answer)).map_err(|e| {
        // A message stays translatable unless something must be taken out of it.
        let why = without(&secrets, e.why.english());
        if why == e.why.english() { e } else { Undelivered { why: Text::plain(why), ..e } }
    })
}

fn without(secrets: &[String], text: &str) -> String {
    let text = secrets.iter().filter(|s| !s.is_empty()).fold(text.to_owned(), |text, secret| text.replace(secret, "…"));
    let text = text.split(|c: char| c.is_control() || c == ' ').filter(|w| !w.is_empty()).collect::<Vec<_>>().join(" ");
    text.chars().take(SAID_MAX).collect()
}

/// Waits for work on another thread, so that neither DNS nor a slowly responding server can block this one.
fn within_limit(
    stop: &AtomicBool,
    work: impl FnOnce() -> Result<String, Undelivered> + Send + 'static,
) -> Result<String, Undelivered> {
    let (tell, done) = channel();
    let begun = Instant::now();
    std::thread::Builder::new().name("send".into()).spawn(move || tell.send(work())).map_err(|e| Text::of(&e))?;
    while !stop.load(Ordering::Relaxed) {
        match done.recv_timeout(Duration::from_millis(50)) {
            Ok(answer) => return answer,
            Err(RecvTimeoutError::Timeout) if begun.elapsed() < LIMIT => {}
            Err(_) => return Err(t!("the server did not respond within {} s", LIMIT.as_secs()).into()),
        }
    }
    Err(t!("interrupted").into())
}

fn command(words: &[String], home: Option<&Path>, message: &Message, stop: &AtomicBool) -> Result<String, Text> {
    let is_allowed =
        home.map_or(Ok(false), |home| allowed::is_allowed_for_notices(home, words)).map_err(|e| chain(&e))?;
    let (program, args) = match words.split_first() {
        Some(split) if is_allowed => split,
        _ => return Err(t!("the command is not allowed on this node: add the channel again on this node")),
    };
    // A file instead of a pipe, so that a program that does not read it blocks nobody.
    let input = || -> io::Result<File> {
        let mut file = memory_file("notice")?;
        writeln!(file, "{}", message.json)?;
        file.rewind().map(|()| file)
    };
    let input = input().map_err(|e| Text::of(&e))?;
    let said = run_with_input(ChildRole::Personal, Command::new(program).args(args), input.into(), LIMIT, Some(stop));
    said.map(|out| String::from_utf8_lossy(&out).into_owned()).map_err(|e| chain(&e))
}
