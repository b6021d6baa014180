//! The help as it is shown. The program has about fifty commands, and some have thirty options, so a plain list hides
//! what a newcomer needs.
//!
//! The main help has [`groups`], and a command's `-h` is a [`summary`]. A command's `--help` is complete, as clap lays
//! it out. In other languages it is [`complete`]. Each text of the tree of commands is looked up in the catalog as a
//! whole, and its commands never get `sudo`.

mod complete;
pub(super) mod groups;
pub(crate) mod mistakes;
mod summary;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::fd::AsFd;

use clap::builder::StyledStr;
use clap::error::ErrorKind;
use clap::{Command, CommandFactory};
use zoneward_base::message::{Form, Text};
use zoneward_ops::i18n::{Lang, translated};

use super::Cli;
use crate::columns::{page_width, wrap};

/// The usual terminal. One of its 24 lines is the next prompt.
const SCREEN_WIDTH: usize = 80;
const SCREEN_LINES: usize = 23;

/// The help that a command line asks for, unless clap's own text will do for the reader of `stream`.
///
/// Scripts read the English help, so the locale counts on a terminal only. `--lang` counts everywhere.
pub(crate) fn for_reader(args: &[OsString], stream: impl AsFd + IsTerminal) -> Option<String> {
    let of_locale = if stream.is_terminal() { Lang::chosen(None) } else { Lang::En };
    text(args, Lang::among(args).unwrap_or(of_locale), page_width(stream))
}

/// `None` for the complete help of a command in English, which is clap's.
pub(crate) fn text(args: &[OsString], lang: Lang, width: usize) -> Option<String> {
    // With its name as its help, clap says which command is meant.
    let answer = with_names_as_help(Cli::command(), "zoneward").try_get_matches_from(args).err()?;
    let is_short = answer.kind() == ErrorKind::DisplayHelp && !args.iter().any(|arg| arg == "--help");
    let mut tree = Cli::command();
    tree.build();
    let mut command = &tree;
    for name in answer.to_string().split_whitespace().skip(1) {
        command = command.find_subcommand(name)?;
    }
    let page = HelpPage { lang, width: width.min(SCREEN_WIDTH) };
    if command.get_name() == tree.get_name() {
        Some(groups::lines(&tree, page, is_short).join("\n"))
    } else if is_short {
        Some(summary::lines(command, page).join("\n"))
    } else if lang != Lang::En {
        Some(complete::lines(command, HelpPage { lang, width }).join("\n"))
    } else {
        None
    }
}

fn with_names_as_help(command: Command, words: &str) -> Command {
    let inner = |inner: Command| {
        let words = format!("{words} {}", inner.get_name());
        with_names_as_help(inner, &words)
    };
    command.mut_subcommands(inner).override_help(words.to_owned())
}

/// A text of the tree of commands.
fn words(english: Option<&StyledStr>) -> Text {
    let template = english.map(ToString::to_string).unwrap_or_default();
    Form::Template { template: template.into(), arguments: Vec::new() }.into()
}

/// clap gives a command's usage only together with its English title.
fn usage(titled: &str) -> Text {
    t!("Usage: {}", titled.trim_start_matches("Usage:").trim_start())
}

/// The language and the columns of a help.
#[derive(Clone, Copy)]
struct HelpPage {
    lang: Lang,
    width: usize,
}

impl HelpPage {
    fn local(self, text: impl Into<Text>) -> String {
        translated(self.lang, text)
    }

    /// The text begins behind the label, and its further lines are indented as far.
    fn row(self, label: &str, text: &str) -> Vec<String> {
        wrap(label, text, self.width).lines().map(str::to_owned).collect()
    }

    /// Names in a row, behind a label that is still to be translated.
    fn names(self, label: &'static str, names: &[String]) -> Vec<String> {
        let label = self.local(label);
        // A wide colon brings its own space.
        let gap = if label.ends_with('：') { "" } else { " " };
        self.row(&format!("{label}{gap}"), &names.join(", "))
    }

    fn head(self, command: &Command) -> Vec<String> {
        let about = self.local(words(command.get_about()));
        let usage = self.local(usage(&command.clone().render_usage().to_string()));
        [self.row("", &about), vec![String::new()], self.row("", &usage)].concat()
    }
}
