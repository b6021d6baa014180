//! The help as it is shown: in English as clap lays it out, or in Chinese.
//!
//! clap has its headings in English only, and breaks lines only at spaces. So the Chinese help is the English one
//! without line breaks, translated line by line and then wrapped.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::fd::AsFd;

use clap::CommandFactory;
use unicode_width::UnicodeWidthStr;
use zoneward_ops::words::{Lang, translated};

use super::Cli;
use crate::columns::{page_width, wrap};

/// The indent of a text that stands below its option, as in clap's long help.
const BELOW: &str = "          ";

/// The Chinese help for a command line that asks for help, if the reader of `stream` gets Chinese.
///
/// Scripts read the English help, so the locale counts on a terminal only. `--lang` counts everywhere.
pub(crate) fn chinese(args: &[OsString], stream: impl AsFd + IsTerminal) -> Option<String> {
    let lang = Lang::among(args).or_else(|| stream.is_terminal().then(|| Lang::chosen(None)));
    lang.filter(|lang| *lang == Lang::Zh).and_then(|_| in_chinese(args, page_width(stream)))
}

pub(super) fn in_chinese(args: &[OsString], width: usize) -> Option<String> {
    let english = Cli::command().term_width(0).try_get_matches_from(args).err()?.to_string();
    Some(english.lines().map(|line| line_in_chinese(line, width)).collect::<Vec<_>>().join("\n"))
}

fn line_in_chinese(line: &str, width: usize) -> String {
    let (label, text) = line.split_at(text_start(line));
    let text = translated(Lang::Zh, text);
    if label.width() > width / 2 && !text.is_empty() {
        return format!("{}\n{}", label.trim_end(), wrap(BELOW, &text, width));
    }
    wrap(label, &text, width)
}

/// The offset of a line's text: behind the indent, and behind the command, option or value that the text describes.
fn text_start(line: &str) -> usize {
    let rest = line.trim_start();
    let gap = if rest.starts_with("- ") { ": " } else { "  " };
    line.len() - rest.split_once(gap).map_or(rest, |(_, text)| text.trim_start()).len()
}
