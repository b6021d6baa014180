//! Takes one database out of a dump of several, under a new name. Its views, triggers and routines get the new name
//! too, so that the copy does not change the live database.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Cursor, Read};

use super::quoted;
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, unexpected};

/// Bytes of a row's line that are passed on together.
pub(super) const PIECE_LEN: u64 = 64 << 10;
/// After these words, `a.b` is an object of a database, and no column of a table.
const BEFORE_OBJECT: [&str; 8] = ["call", "exists", "from", "into", "join", "table", "trigger", "update"];

pub(super) struct Rename<'a> {
    pub old: &'a str,
    pub new: &'a str,
    /// The tables and sequences of the database.
    pub tables: BTreeSet<String>,
    /// Views are defined in a second section, and may need other databases.
    pub with_views: bool,
}

impl Rename<'_> {
    /// `all` are the names of the dump's databases.
    pub fn apply(&self, mut dump: impl BufRead + Send, all: &[&String]) -> impl Read + Send {
        let first_line = |text: String| text.split_inclusive('\n').next().unwrap_or_default().as_bytes().to_vec();
        let switch = move |name: &str| first_line(format!("USE {};\n", quoted(name, "`")));
        let switches = Vec::from_iter(all.iter().map(|name| switch(name)));
        let own_switch = switch(self.old);
        // The lines before the first database set up the session.
        let mut is_wanted = true;
        let mut is_line_start = true;
        let mut is_program = false;
        let mut sections = 0;
        // The lines of a program are renamed together, because a text or a comment may span them.
        let mut last_word = Vec::new();
        let mut held = Vec::new();
        let mut next = move || -> io::Result<Option<Vec<u8>>> {
            let mut piece = Vec::new();
            if (&mut dump).take(PIECE_LEN).read_until(b'\n', &mut piece)? == 0 {
                return if is_program { Err(unexpected("mariadb-dump").into()) } else { Ok(None) };
            }
            let is_row = !is_program && (piece.starts_with(b"INSERT INTO ") || piece.starts_with(b"("));
            if is_line_start && !is_row {
                if !piece.ends_with(b"\n") {
                    (&mut dump).take(ANSWER_LEN_MAX).read_until(b'\n', &mut piece)?;
                }
                if switches.contains(&piece) || piece.starts_with(b"CREATE DATABASE /*!32312 ") {
                    if is_program {
                        return Err(unexpected("mariadb-dump").into());
                    }
                    sections += usize::from(piece == own_switch);
                    is_wanted = piece == own_switch && (self.with_views || sections == 1);
                } else if let Some(delimiter) = piece.strip_prefix(b"DELIMITER ") {
                    is_program = delimiter != b";\n";
                }
                held.append(&mut piece);
                if held.len() as u64 > ANSWER_LEN_MAX {
                    return Err(unexpected("mariadb-dump").into());
                }
                if is_program {
                    return Ok(Some(Vec::new()));
                }
                piece = std::mem::take(&mut held);
                if self.old != self.new {
                    piece = self.renamed(&piece, &mut last_word);
                }
            }
            is_line_start = piece.ends_with(b"\n");
            Ok(Some(if is_wanted { piece } else { Vec::new() }))
        };
        JoinedReader::new(std::iter::from_fn(move || next().transpose()).map(|piece| Ok(Cursor::new(piece?))))
    }

    /// A program or a line of a definition, with the new name. `last_word` is carried from line to line.
    fn renamed(&self, line: &[u8], last_word: &mut Vec<u8>) -> Vec<u8> {
        let all = tokens(line);
        let mut out = Vec::new();
        for (at, token) in all.iter().enumerate() {
            let follows = |words: &[&str]| words.iter().any(|word| last_word.eq_ignore_ascii_case(word.as_bytes()));
            let is_database = || match Vec::from_iter(all[at + 1..].iter().copied().filter(|t| !is_blank(t)).take(3))[..]
            {
                _ if follows(&["."]) => false,
                [b".", _, b"." | b"(", ..] => true,
                [b".", object, ..] => follows(&BEFORE_OBJECT) || self.tables.contains(&unquoted(object)),
                _ => follows(&["use", "database"]),
            };
            if unquoted(token) == self.old && is_database() {
                out.extend(quoted(self.new, "`").bytes());
            } else if *token == b"ENABLE" && follows(&["preserve"]) {
                // An event of the copy could write to other databases.
                out.extend(b"DISABLE");
            } else {
                out.extend(*token);
            }
            if !is_blank(token) && *token != b"(" {
                *last_word = token.to_vec();
            }
        }
        out
    }
}

fn holds_statements(text: &[u8]) -> bool {
    text.starts_with(b"/*!") || text.starts_with(b"/*M!")
}

fn comment_len(text: &[u8]) -> Option<usize> {
    let line_len = || text.iter().take_while(|b| **b != b'\n').count();
    match text {
        [b'#', ..] => Some(line_len()),
        [b'-', b'-', next, ..] if next.is_ascii_whitespace() => Some(line_len().max(3)),
        _ if holds_statements(text) => None,
        [b'/', b'*', rest @ ..] => rest.windows(2).position(|pair| pair == b"*/").map(|at| at + 4),
        _ => None,
    }
}

pub(super) fn is_blank(token: &[u8]) -> bool {
    token.trim_ascii().is_empty() || comment_len(token).is_some()
}

/// Splits lines into words, quoted strings, comments and single symbols. An unmatched quote is a symbol.
pub(super) fn tokens(mut line: &[u8]) -> Vec<&[u8]> {
    let is_of_word = |b: &&u8| b.is_ascii_alphanumeric() || !b.is_ascii() || b"_$".contains(b);
    let mut all = Vec::new();
    // The quotes found unclosed. None is searched for again.
    let mut unclosed = Vec::new();
    while let [first, ..] = line {
        let is_hopeless = unclosed.contains(first);
        let comment = if is_hopeless { None } else { comment_len(line) };
        if comment.is_none() && !is_hopeless && line.starts_with(b"/*") && !holds_statements(line) {
            unclosed.push(*first);
        }
        let mut len = comment.unwrap_or_else(|| line.iter().take_while(is_of_word).count().max(1));
        while b"`'\"".contains(first) && !is_hopeless {
            match &line[len..] {
                [a, b, ..] if (a == first && b == first) || (*a == b'\\' && *first != b'`') => len += 2,
                [a, ..] if a != first => len += 1,
                rest => {
                    if rest.is_empty() {
                        unclosed.push(*first);
                    }
                    len = if rest.is_empty() { 1 } else { len + 1 };
                    break;
                }
            }
        }
        all.extend(line.split_off(..len));
    }
    all
}

pub(super) fn unquoted(token: &[u8]) -> String {
    let text = String::from_utf8_lossy(token);
    let inside = |mark: &str| Some(text.strip_prefix(mark)?.strip_suffix(mark)?.replace(&mark.repeat(2), mark));
    inside("`").or_else(|| inside("\"")).unwrap_or_else(|| text.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(dump: &str, new: &str, with_views: bool) -> String {
        let (all, tables) = (["a", "b", "c\nd"].map(String::from), ["t".into(), "a".into()].into());
        io::read_to_string(Rename { old: "a", new, tables, with_views }.apply(dump.as_bytes(), &all.each_ref()))
            .unwrap()
    }

    #[test]
    fn both_sections_of_a_database_are_renamed_and_its_rows_are_not() {
        let row = format!("({}USE `b`;\n", "x".repeat(PIECE_LEN as usize - 1));
        let dump = format!(
            "SET x;\nCREATE DATABASE /*!32312 IF NOT EXISTS*/ `a`;\nUSE `a`;\n{row}('`a`.t');\nALTER DATABASE `a` CHARACTER SET x ;\n\
             CREATE DATABASE /*!32312 IF NOT EXISTS*/ `b`;\nUSE `b`;\ntable of b\nUSE `a`;\nview of a\nUSE `c\nd`;\nview of c\n"
        );
        let first = format!("SET x;\nUSE `n``w`;\n{row}('`a`.t');\nALTER DATABASE `n``w` CHARACTER SET x ;\n");
        assert_eq!(taken(&dump, "n`w", false), first);
        assert_eq!(taken(&dump, "n`w", true), first + "USE `n``w`;\nview of a\n");
    }

    #[test]
    fn only_the_name_of_the_database_changes_in_a_definition() {
        let long = format!("select {}from @.t", " ".repeat(PIECE_LEN as usize));
        for text in [
            "create TRIGGER\n@.tr before update\non @.t",
            "DELIMITER ;;\nINSERT INTO @.t\n(select @.f(1));;\nDELIMITER ;\n",
            "DELIMITER ;;\nselect 'one\nfrom a.t', @.f('x'); # it's\ncall @.p; -- it's\ncall @.p('y');;\nDELIMITER ;\n",
            "/* it's */ insert into /* a.t */ @.v select '4' from @ . t",
            "select a.id, @.a.id, b.a.t from ((@.v join b.t a on a.id = 1))",
            r"c enum('a.t', 'it''s a.t', '\' a.t') default nextval(@.t)",
            "/* it's */ call @.p",
            &long,
        ] {
            for name in ["a", "`a`", "\"a\""] {
                assert_eq!(taken(&text.replace('@', name), "n", true), text.replace('@', "`n`"));
            }
        }
    }
}
