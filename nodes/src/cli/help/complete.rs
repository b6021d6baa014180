//! `--help` of a command in a language other than English. It follows clap's layout, which has English headings only
//! and breaks lines only at spaces.

use clap::builder::PossibleValue;
use clap::{Arg, Command};
use zoneward_base::message::Text;

use super::{HelpPage, words};
use crate::columns::left;

/// The indent of a text that stands below its option.
const BELOW: &str = "          ";

pub(super) fn lines(command: &Command, page: HelpPage) -> Vec<String> {
    let mut lines = page.head(command);
    if let Some(width) = command.get_subcommands().map(|inner| inner.get_name().len()).max() {
        lines.extend([String::new(), page.local("Commands:")]);
        for inner in command.get_subcommands() {
            let mut text = words(inner.get_about());
            for alias in inner.get_visible_aliases() {
                text += t!(" [alias: {alias}]");
            }
            lines.extend(page.row(&format!("  {}  ", left(inner.get_name(), width)), &page.local(text)));
        }
    }
    for heading in ["Arguments:", "Options:", "Options for experts:", "Global options:"] {
        let below = command.get_arguments().filter(|arg| !arg.is_hide_set() && heading_of(arg) == heading);
        let below = Vec::from_iter(below);
        // A longer label gets a line of its own.
        let width = below.iter().map(|arg| label(arg).len()).filter(|len| *len <= page.width / 2).max().unwrap_or(0);
        if !below.is_empty() {
            lines.extend([String::new(), page.local(heading)]);
        }
        lines.extend(below.into_iter().flat_map(|arg| entry(arg, width, page)));
    }
    lines
}

fn heading_of(arg: &Arg) -> &'static str {
    if arg.is_positional() {
        "Arguments:"
    } else if arg.is_global_set() {
        "Global options:"
    } else if arg.get_help_heading().is_some() {
        "Options for experts:"
    } else {
        "Options:"
    }
}

fn label(arg: &Arg) -> String {
    match arg.get_short() {
        Some(letter) => format!("  -{letter}, {arg}  "),
        None if arg.is_positional() => format!("  {arg}  "),
        None => format!("      {arg}  "),
    }
}

fn entry(arg: &Arg, width: usize, page: HelpPage) -> Vec<String> {
    let mut parts = vec![words(arg.get_long_help().or(arg.get_help()))];
    parts.extend(arg.get_env().map(|name| t!("[env: {}]", name.display())));
    // A flag has the default `false`.
    if arg.get_action().takes_values() && !arg.get_default_values().is_empty() {
        let defaults = Text::join(arg.get_default_values().iter().map(|value| value.to_string_lossy()), ", ");
        parts.push(t!("[default: {}]", defaults));
    }
    let mut values = arg.get_possible_values();
    values.retain(|value| !value.is_hide_set() && !arg.is_hide_possible_values_set());
    let are_described = values.iter().any(|value| value.get_help().is_some());
    if !values.is_empty() && !are_described {
        parts.push(t!("[possible values: {}]", Text::join(values.iter().map(PossibleValue::get_name), ", ")));
    }
    let text = page.local(Text::join(parts, " "));
    let label = label(arg);
    let mut lines = if label.len() <= width {
        page.row(&left(&label, width), &text)
    } else {
        [vec![label.trim_end().to_owned()], page.row(BELOW, &text)].concat()
    };
    if are_described {
        lines.extend(page.row(BELOW, &page.local("Possible values:")));
        for value in &values {
            lines.extend(page.row(&format!("{BELOW}- {}: ", value.get_name()), &page.local(words(value.get_help()))));
        }
    }
    lines
}
