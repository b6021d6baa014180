//! Takes one database out of a dump of several, under a new name. No line that leads to an old database gets through.

use std::io::{BufRead, Cursor, Read};

use super::quoted;
use crate::sources::database::stored::Joined;

/// Bytes of a line that are looked at together. Rows make longer lines, which are passed on in pieces.
const PIECE_LEN: u64 = 64 << 10;

/// `all` are the names of the dump's databases.
pub(super) fn one_database<'a, R: BufRead + Send, I: Iterator<Item = &'a String>>(
    mut dump: R,
    all: I,
    old: &str,
    new: &str,
) -> impl Read + Send + use<R, I> {
    let first_line = |text: String| text.split_inclusive('\n').next().unwrap_or_default().as_bytes().to_vec();
    let (from, to) = (quoted(old, "`"), quoted(new, "`"));
    let switches: Vec<Vec<u8>> = all.map(|name| first_line(format!("USE {};\n", quoted(name, "`")))).collect();
    let own_switch = format!("USE {from};\n");
    // The beginning of a line, a text in it, and its replacement.
    let trigger = "/*!50003 CREATE*/";
    let mut edits = vec![
        (own_switch.clone(), from.clone(), to.clone()),
        (format!("ALTER DATABASE {from} "), from.clone(), to.clone()),
        ("  `".into(), format!("nextval({from}."), format!("nextval({to}.")),
        // An event of the copy could write to the live database.
        ("/*!50106 CREATE*/".into(), " PRESERVE ENABLE ".into(), " PRESERVE DISABLE ".into()),
    ];
    for (key, name) in ["TRIGGER", "trigger", "ON", "on"].into_iter().flat_map(|key| [(key, &*from), (key, old)]) {
        edits.push((trigger.into(), format!(" {key} {name}."), format!(" {key} {to}.")));
    }
    edits.retain(|_| old != new);
    // The lines before the first database set up the session.
    let (mut is_wanted, mut is_line_start) = (true, true);
    Joined::new(std::iter::from_fn(move || {
        let mut piece = Vec::new();
        match (&mut dump).take(PIECE_LEN).read_until(b'\n', &mut piece) {
            Ok(0) => return None,
            Ok(_) => {}
            Err(e) => return Some(Err(e.into())),
        }
        if std::mem::replace(&mut is_line_start, piece.ends_with(b"\n")) {
            if switches.contains(&piece) || piece.starts_with(b"CREATE DATABASE /*!32312 ") {
                is_wanted = piece == own_switch.as_bytes();
            }
            for (start, text, replacement) in &edits {
                if piece.starts_with(start.as_bytes())
                    && let Some(at) = piece.windows(text.len()).position(|w| w == text.as_bytes())
                {
                    piece.splice(at..at + text.len(), replacement.bytes());
                }
            }
        }
        Some(Ok(Cursor::new(if is_wanted { piece } else { Vec::new() })))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sections_of_a_database_are_renamed_and_its_rows_are_not() {
        let row = format!("({}USE `b`;\n", "x".repeat(PIECE_LEN as usize - 1));
        let dump = format!(
            "SET x;\nCREATE DATABASE /*!32312 IF NOT EXISTS*/ `a`;\nUSE `a`;\n{row}('`a`.t');\nALTER DATABASE `a` CHARACTER SET x ;\n\
             CREATE DATABASE /*!32312 IF NOT EXISTS*/ `b`;\nUSE `b`;\ntable of b\nUSE `a`;\nview of a\nUSE `c\nd`;\nview of c\n"
        );
        let all = ["a", "b", "c\nd"].map(String::from);
        let taken = std::io::read_to_string(one_database(dump.as_bytes(), all.iter(), "a", "n`w")).unwrap();
        assert_eq!(
            taken,
            format!(
                "SET x;\nUSE `n``w`;\n{row}('`a`.t');\nALTER DATABASE `n``w` CHARACTER SET x ;\nUSE `n``w`;\nview of a\n"
            )
        );
    }
}
