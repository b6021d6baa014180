//! Asks the inviting user whether the joining node shows the same words.

use std::io::IsTerminal;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{QueueSelector, tcflush, tcgetpgrp};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::i18n::local;
use zoneward_ops::text::escape::one_line;
use zoneward_sectors::ids::NodeId;

use super::invite::InviteHost;
use crate::cli::InviteArgs;
use crate::commands::question::is_yes;
use crate::output::{Out, show};

/// Whether a person watches, and can be asked. A script may have a terminal too, but it takes the output.
pub(crate) fn is_watched(out: Out) -> bool {
    has_keyboard(out) && std::io::stdout().is_terminal()
}

/// Whether a user can type an answer and wants prompts, wherever the output goes.
pub(crate) fn has_keyboard(out: Out) -> bool {
    is_at_terminal() && !out.json && !out.quiet
}

/// Whether the input is a terminal that this process may read.
pub(crate) fn is_at_terminal() -> bool {
    let is_behind = tcgetpgrp(std::io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
    std::io::stdin().is_terminal() && !is_behind
}

/// The node that is joining with an invite.
struct JoiningNode {
    node: NodeId,
    from: String,
    words: Option<String>,
    is_confirmed: bool,
}

/// The question of one invite.
pub(super) struct WordComparison {
    out: Out,
    asks: bool,
    minutes: u16,
    /// The new node replaces a lost one.
    replaces: bool,
    visitor: Option<JoiningNode>,
}

impl WordComparison {
    /// Asks only if a person watches.
    pub fn new(out: Out, a: &InviteArgs) -> Self {
        Self {
            out,
            asks: is_watched(out) && !a.yes,
            minutes: a.ttl_minutes,
            replaces: a.replaces.is_some(),
            visitor: None,
        }
    }
}

impl InviteHost for WordComparison {
    fn offer(&mut self, code: &str) {
        let out = self.out;
        out.answer(code);
        out.say("");
        if !out.quiet && !out.json {
            out.head(zoneward_http::qr::terminal(code).unwrap_or_default());
        }
        out.say(match self.replaces {
            true => t!("on the new computer: zoneward join --restore {code:.16}…"),
            false => t!("on the new computer: zoneward join {code:.16}…"),
        });
        out.say(t!(
            "The code lets one computer join within {} min. Keep this command running: it signs the new node with \
             the owner's key. Ctrl-C cancels the invite.",
            self.minutes
        ));
    }

    fn is_confirmed(&mut self, node: NodeId, from: &str, words: Option<&str>) -> Result<bool, Failure> {
        if self.visitor.as_ref().is_none_or(|v| v.node != node) {
            self.withdraw()?;
            // A daemon of the first release knows no words, and does not wait for a person.
            let is_confirmed = !self.asks || words.is_none();
            if let Some(words) = words {
                self.out.say(t!("a computer at {} shows: {}", one_line(from), one_line(words)));
            }
            if !is_confirmed {
                // Earlier input was not meant as the answer.
                let _ = tcflush(std::io::stdin(), QueueSelector::IFlush);
                show(&format!("{} ", local("Does your new computer show the same words? [y/N]")));
            }
            self.visitor = Some(JoiningNode { node, from: from.into(), words: words.map(str::to_owned), is_confirmed });
        }
        let Some(visitor) = &mut self.visitor else { return Ok(false) };
        if !visitor.is_confirmed
            && let Some(answer) = typed_line()
        {
            if !is_yes(&answer) {
                return Err(Failure::new(
                    table::NOBODY_JOINED,
                    "the computer was rejected, and the invite is no longer valid",
                )
                .help(
                    "if that computer was not yours, somebody else has seen the code. zoneward node invite \
                         creates a new one",
                ));
            }
            visitor.is_confirmed = true;
        }
        Ok(visitor.is_confirmed)
    }

    fn withdraw(&mut self) -> Result<(), Failure> {
        if self.visitor.take_if(|v| !v.is_confirmed).is_some() {
            show("\n");
            self.out.say("that computer has disconnected; the code is still valid");
        }
        Ok(())
    }

    fn welcome(&mut self, node: NodeId, name: &str) {
        let (words, from) = self.visitor.as_ref().map(|v| (v.words.as_deref(), &v.from)).unzip();
        self.out.json(&serde_json::json!({
            "type": "summary", "schema": "zoneward.invite/1", "node": node, "name": name, "words": words.flatten(), "from": from,
        }));
        self.out.say(t!("node {name} ({:.8}) has joined the zone", node.to_string()));
    }
}

/// A line from the terminal, if one is complete. The end of input counts as an empty line.
fn typed_line() -> Option<String> {
    let stdin = std::io::stdin();
    let ready = poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&Timespec::default()));
    ready.is_ok_and(|n| n > 0).then(|| {
        let mut line = [0; 256];
        let len = rustix::io::read(&stdin, &mut line).unwrap_or(0);
        String::from_utf8_lossy(&line[..len]).into_owned()
    })
}
