//! Text in the columns of a terminal: widths, wrapping, and the cells of tables.
//!
//! Tables are translated on a terminal only. Scripts read them from a pipe, and were promised English.

use std::io::IsTerminal;
use std::os::fd::AsFd;
use std::sync::LazyLock;

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};
use zoneward_base::message::Text;
use zoneward_ops::i18n::{Lang, local, shown};

/// The width of wrapped text where there is no terminal. clap uses the same.
const WIDTH_USUAL: usize = 100;
/// Chinese signs that must not begin a line, and those that must not end one.
const CLOSING: &str = "，。、；：？！）”";
const OPENING: &str = "（“[";

/// A text of a table, in the language of its reader.
pub fn listed(text: impl Into<Text>) -> String {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());
    if *IS_TERMINAL { local(text) } else { shown(Lang::En, text) }
}

/// Like [`listed`], for a word such as `data`. The catalog may give it a meaning of its own in the context `{cell}`.
pub fn word(cell: &'static str) -> String {
    listed(t!("{cell:t}"))
}

/// Pads a text on its right, to `width` columns.
pub fn left(text: &str, width: usize) -> String {
    format!("{text}{}", " ".repeat(width.saturating_sub(text.width())))
}

/// Pads a text on its left, to `width` columns.
pub fn right(text: &str, width: usize) -> String {
    format!("{}{text}", " ".repeat(width.saturating_sub(text.width())))
}

/// The beginning of a text that fits into `width` columns.
pub fn cut(text: &str, width: usize) -> String {
    let mut used = 0;
    let fits = |c: &char| {
        used += c.width().unwrap_or(0);
        used <= width
    };
    text.chars().take_while(fits).collect()
}

/// The columns of the terminal behind a stream, if it is one.
pub fn of_terminal(stream: impl AsFd) -> Option<usize> {
    // A terminal that was never given a size reports 0.
    rustix::termios::tcgetwinsize(stream).ok().map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

/// The width to which text for a stream is wrapped.
pub fn page_width(stream: impl AsFd) -> usize {
    of_terminal(stream).unwrap_or(WIDTH_USUAL)
}

/// Wraps `text` to `width` columns. The first line begins with `label`, and the others are indented as far.
pub fn wrap(label: &str, text: &str, width: usize) -> String {
    let mut lines = Vec::new();
    let mut line = String::new();
    for piece in pieces(text) {
        if !line.is_empty() && label.width() + line.width() + piece.trim_end().width() > width {
            lines.push(std::mem::take(&mut line).trim_end().to_owned());
        }
        line.push_str(piece);
    }
    lines.push(line);
    format!("{label}{}", lines.join(&format!("\n{}", " ".repeat(label.width()))))
}

/// Splits a text where a line may end: after spaces, and beside wide characters, because Chinese has no spaces.
fn pieces(text: &str) -> Vec<&str> {
    let is_wide = |c: char| c.width() == Some(2);
    let mut all = Vec::new();
    let mut start = 0;
    for (before, (at, after)) in text.chars().zip(text.char_indices().skip(1)) {
        let is_bound = after == ' ' || after == ']' || CLOSING.contains(after) || OPENING.contains(before);
        if !is_bound && (before == ' ' || is_wide(before) || is_wide(after)) {
            all.push(&text[start..at]);
            start = at;
        }
    }
    all.push(&text[start..]);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_padded_and_cut_by_columns() {
        assert_eq!([left("照片", 6), right("照片", 6), left("照片", 3)], ["照片  ", "  照片", "照片"]);
        // A combining accent takes no column, and half-width kana take one.
        assert_eq!([left("e\u{301}", 3), left("ｶﾅ", 3)], ["e\u{301}  ", "ｶﾅ "]);
        assert_eq!([cut("a照片", 4), cut("a照片", 5)], ["a照", "a照片"]);
    }

    #[test]
    fn lines_break_between_words_and_chinese_characters() {
        assert_eq!(wrap("do  ", "run it once more", 11), "do  run it\n    once\n    more");
        assert_eq!(wrap("处理  ", "请等待，再用 --apply", 12), "处理  请等\n      待，再\n      用\n      --apply");
        assert_eq!(wrap("", "文件（可重复）", 6), "文件\n（可重\n复）");
        assert_eq!(wrap("a long label  ", "x y", 3), "a long label  x\n              y");
    }
}
