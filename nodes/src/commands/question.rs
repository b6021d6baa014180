//! Questions that a person answers on a terminal. Some ask for consent to a step that cannot be undone.
//!
//! Only an explicit yes is consent: the end of the input, a read error and every other answer mean no. The question
//! goes to the terminal also when the output is redirected, so that the command does not seem to hang.

use std::fs::File;
use std::io::{BufRead, IsTerminal, Read, Write};
use std::os::fd::AsFd;

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::i18n::local;

use crate::cli::GlobalArgs;
use crate::commands::access::keys;
use crate::commands::cluster::node;
use crate::output::{Out, show};
use crate::passphrase;

/// True if a person watches, and no script gave the passphrase.
pub(super) fn is_person(g: &GlobalArgs, out: Out) -> bool {
    node::is_watched(out) && !passphrase::is_given(g.passphrase_file.as_deref(), keys::VARIABLE)
}

/// Bytes of an answer. The longest is the code of a target.
const ANSWER_LEN_MAX: usize = zoneward_targets::limits::CODE_TEXT_MAX;

/// Asks, and waits for a line. `None` at the end of the input, or if it cannot be read.
pub(super) fn reply_to(question: &Text) -> Option<String> {
    show_at_keyboard(&format!("{} ", local(question)));
    let mut answer = String::new();
    match std::io::stdin().read_line(&mut answer) {
        Ok(0) | Err(_) => None,
        Ok(_) => Some(answer.trim().to_owned()),
    }
}

pub(super) fn agrees(question: &Text) -> bool {
    reply_to(question).is_some_and(|answer| is_yes(&answer))
}

/// Shows a text to the person who answers, also if the output goes into a pipe or a file.
pub(super) fn show_at_keyboard(text: &str) {
    let keyboard = std::io::stdin();
    if keyboard.is_terminal() && !std::io::stderr().is_terminal() {
        let terminal = keyboard.as_fd().try_clone_to_owned().map(File::from);
        if terminal.and_then(|mut terminal| terminal.write_all(text.as_bytes())).is_ok() {
            return;
        }
    }
    show(text);
}

/// Asks for a code, which may come on several lines: more is read while it `is_cut`, up to an empty line. The text is
/// empty at the end of the input.
pub(super) fn code(name: &'static str, is_cut: impl Fn(&str) -> bool) -> std::io::Result<Zeroizing<String>> {
    // Space for all of it at once: a text that grows leaves copies behind.
    let mut text = Zeroizing::new(String::with_capacity(ANSWER_LEN_MAX));
    show(&format!("{}: ", local(name)));
    loop {
        let mut line = Zeroizing::new(Vec::with_capacity(ANSWER_LEN_MAX));
        std::io::stdin().lock().take(ANSWER_LEN_MAX.saturating_sub(text.len()) as u64).read_until(b'\n', &mut line)?;
        text.push_str(&String::from_utf8_lossy(&line));
        if line.trim_ascii().is_empty() || !is_cut(&text) {
            return Ok(text);
        }
        show(&format!("{}: ", local("next line, or Enter if there is none")));
    }
}

pub(super) fn is_yes(answer: &str) -> bool {
    let answer: String = zoneward_sectors::text::plain(answer).collect();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes" | "是")
}
