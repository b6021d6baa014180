//! `-h` of a command: what it does, and its usual options, on one screen.
//!
//! Each entry gets the first sentence of its text. The entries are described in the order of their declaration for as
//! long as they fit, and the others are only named. So declare the usual options first.

use clap::{Arg, ArgAction, Command};
use unicode_width::UnicodeWidthStr;

use super::{HelpPage, SCREEN_LINES, words};
use crate::columns::left;

/// The ends of a first sentence, in both languages. A default in brackets is no part of it.
const ENDS: [&str; 4] = [". ", " [", "。", "… "];

struct SummaryEntry {
    heading: &'static str,
    /// As in `--to`.
    name: String,
    /// As in `--to <DIR>`.
    label: String,
    text: String,
}

pub(super) fn lines(command: &Command, page: HelpPage) -> Vec<String> {
    let entries = entries(command, page);
    let head = page.head(command);
    let mut described = entries.len();
    loop {
        let lines = [head.clone(), list(&entries, described, page)].concat();
        if lines.len() <= SCREEN_LINES || described == 0 {
            return lines;
        }
        described -= 1;
    }
}

fn entries(command: &Command, page: HelpPage) -> Vec<SummaryEntry> {
    let mut all = Vec::new();
    for inner in command.get_subcommands() {
        let name = inner.get_name().to_owned();
        let text = first_sentence(inner.get_about(), page);
        all.push(SummaryEntry { heading: "Commands:", label: name.clone(), name, text });
    }
    let is_own =
        |arg: &&Arg| !arg.is_global_set() && !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help);
    for arg in command.get_positionals().filter(is_own) {
        let text = first_sentence(arg.get_help(), page);
        all.push(SummaryEntry { heading: "Arguments:", name: arg.to_string(), label: arg.to_string(), text });
    }
    let mut options = Vec::from_iter(command.get_arguments().filter(is_own));
    // Those for experts come last.
    options.sort_by_key(|arg| arg.get_help_heading().is_some());
    for arg in options {
        let Some(long) = arg.get_long() else { continue };
        let short = arg.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
        let text = first_sentence(arg.get_help(), page);
        all.push(SummaryEntry { heading: "Options:", name: format!("--{long}"), label: format!("{short}{arg}"), text });
    }
    all
}

fn first_sentence(english: Option<&clap::builder::StyledStr>, page: HelpPage) -> String {
    let text = page.local(words(english));
    let end_at = |end: &&str| Some(text.find(*end)? + if end.starts_with('…') { end.len() } else { 0 });
    let end = ENDS.iter().filter_map(end_at).min().unwrap_or(text.len());
    text[..end].trim_end().to_owned()
}

fn list(entries: &[SummaryEntry], described: usize, page: HelpPage) -> Vec<String> {
    let (described, named) = entries.split_at(described);
    let width = described.iter().map(|entry| entry.label.width()).max().unwrap_or(0);
    let mut lines = Vec::new();
    let mut heading = "";
    for entry in described {
        if entry.heading != heading {
            heading = entry.heading;
            lines.extend([String::new(), page.local(heading)]);
        }
        lines.extend(page.row(&format!("  {}  ", left(&entry.label, width)), &entry.text));
    }
    if !named.is_empty() {
        lines.extend(page.row("  ", &Vec::from_iter(named.iter().map(|entry| entry.name.as_str())).join(", ")));
    }
    lines.extend([String::new(), page.local("Use --help for full descriptions and the global options.")]);
    lines
}
