//! Turns a [`Text`] into the string that a person reads. Only templates are looked up and completed. A plain argument
//! stays as it is, whatever words it holds.

use zoneward_base::message::{Form, Piece, Text, grouped, pieces};

use super::Lang;
use crate::text::advice::Reader;

pub(super) fn render(lang: Lang, reader: Option<&Reader>, text: &Text) -> String {
    let mut renderer = Renderer { lang, reader, out: String::new() };
    renderer.text(text, false);
    renderer.out
}

struct Renderer<'a> {
    lang: Lang,
    reader: Option<&'a Reader>,
    out: String,
}

impl Renderer<'_> {
    fn translations(&self, english: &str) -> &'static [&'static str] {
        let catalog = self.lang.catalog();
        catalog.binary_search_by_key(&english, |entry| entry.0).map_or(&[], |at| catalog[at].1)
    }

    fn translation<'t>(&self, english: &'t str) -> &'t str {
        self.translations(english).first().copied().unwrap_or(english)
    }

    /// A short word can mean something else in each template. Its entry then has that template as its `msgctxt`.
    fn in_context(&self, template: &str, argument: &Text) -> Option<&'static str> {
        let Form::Template { template: words, arguments } = argument.form() else { return None };
        if self.lang == Lang::En || !arguments.is_empty() {
            return None;
        }
        self.translations(&[template, "\u{4}", words].concat()).first().copied()
    }

    fn text(&mut self, text: &Text, is_elsewhere: bool) {
        match text.form() {
            Form::Plain(plain) => self.plain(plain),
            Form::Template { template, arguments } => {
                let pieces = pieces(self.translation(template), arguments);
                for (index, piece) in pieces.iter().enumerate() {
                    match (piece, self.reader) {
                        (Piece::Argument(argument), _) => match self.in_context(template, argument) {
                            Some(words) => self.push(words),
                            None => self.text(argument, is_elsewhere),
                        },
                        (Piece::Words(words), None) => self.push(words),
                        (Piece::Words(words), Some(reader)) => {
                            let next = if let Some(Piece::Argument(next)) = pieces.get(index + 1) {
                                next.english()
                            } else {
                                ""
                            };
                            self.push(&reader.complete(words, next, is_elsewhere));
                        }
                    }
                }
            }
            Form::Count { n, many, .. } => {
                match self.translations(&["{0} ", many].concat()).get(self.lang.plural_form(*n)) {
                    Some(template) => {
                        let (before, after) = template.split_once("{0}").unwrap_or((template, ""));
                        [before, &grouped(*n), after].into_iter().for_each(|piece| self.push(piece));
                    }
                    None => self.push(text.english()),
                }
            }
            Form::List { separator, items } => {
                for (index, item) in items.iter().enumerate() {
                    self.push(if index == 0 { "" } else { self.translation(separator) });
                    self.text(item, is_elsewhere);
                }
            }
            Form::Elsewhere(text) => self.text(text, true),
        }
    }

    /// The system's errors reach us as finished English, such as `Permission denied (os error 13)`.
    fn plain(&mut self, plain: &str) {
        let Some((start, number)) = plain.strip_suffix(')').and_then(|rest| rest.rsplit_once(" (os error ")) else {
            return self.push(plain);
        };
        let (context, reason) = start.split_at(start.rfind(": ").map_or(0, |at| at + 2));
        self.push(context);
        self.text(&t!("{reason} (os error {number})", reason = Text::words(reason)), false);
    }

    /// Chinese has a space between its own characters and Latin ones.
    fn push(&mut self, piece: &str) {
        let is_han = |c: char| ('\u{4e00}'..='\u{9fff}').contains(&c);
        if self.lang == Lang::Zh
            && let Some((last, first)) = self.out.chars().next_back().zip(piece.chars().next())
            && (is_han(last) && first.is_ascii_graphic() || last.is_ascii_graphic() && is_han(first))
        {
            self.out.push(' ');
        }
        self.out.push_str(piece);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_templates_are_completed_and_arguments_never_are() {
        let reader = Reader::with_sudo_and_home("/srv/z");
        let name = "my folder, zoneward backup";
        for (text, wanted) in [
            (t!("  zoneward backup /a, then zoneward status."), "  @ backup /a, then @ status."),
            (t!("请运行：zoneward node ls。"), "请运行：@ node ls。"),
            (t!("zoneward ls 1 {name} && zoneward prune"), "@ ls 1 my folder, zoneward backup && @ prune"),
            (t!("{name}: {}", t!("run zoneward {}", "prune")), "my folder, zoneward backup: run @ prune"),
            (t!("on the new device: zoneward join zw1"), "on the new device: sudo zoneward join zw1"),
            (t!("zoneward up, {}", t!("there: zoneward up").elsewhere()), "@ up, there: sudo zoneward up"),
            (t!("sudo zoneward --home ~/.zoneward up"), "sudo zoneward --home ~/.zoneward up"),
            (t!("zoneward {} is too old", "0.4.0"), "zoneward 0.4.0 is too old"),
            (t!("a newer zoneward on that server"), "a newer zoneward on that server"),
            (t!("/var/lib/zoneward status"), "/var/lib/zoneward status"),
        ] {
            assert_eq!(render(Lang::En, Some(&reader), &text), wanted.replace('@', "sudo zoneward --home /srv/z"));
        }
    }

    #[test]
    fn a_name_that_looks_like_a_message_is_not_translated() {
        let words = "Permission denied";
        assert_eq!(render(Lang::Zh, None, &t!("{words:t} {}", words.to_owned())), "权限不足 Permission denied");
    }

    #[test]
    fn errors_of_the_system_are_translated_and_keep_their_number() {
        let text = Text::of(std::io::Error::from_raw_os_error(13));
        assert_eq!(render(Lang::Zh, None, &text), "权限不足（系统错误 13）");
        assert_eq!(render(Lang::En, None, &text), "Permission denied (os error 13)");
    }

    #[test]
    fn counts_and_lists_follow_the_language() {
        let text = Text::join([Text::count(1, "file", "files"), Text::count(1200, "file", "files")], ", ");
        assert_eq!(render(Lang::En, None, &text), "1 file, 1,200 files");
        assert_eq!(render(Lang::Zh, None, &text), "1 个文件、1,200 个文件");
    }
}
