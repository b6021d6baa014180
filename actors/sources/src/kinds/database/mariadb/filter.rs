//! Adapts a dump to another server. Its tables lose their storage locations: a folder that they name belongs to the
//! live server.

use std::io::{self, BufRead, Read};

use super::rename::{PIECE_LEN, is_blank, tokens};

pub(super) struct DumpFilter<R> {
    dump: R,
    /// Statements for before and after each routine, trigger and event.
    around_programs: [&'static str; 2],
    piece: io::Cursor<Vec<u8>>,
    is_table: bool,
    is_program: bool,
    line_len: u64,
    /// Bytes of the longest line so far.
    pub longest: u64,
}

impl<R: BufRead> DumpFilter<R> {
    pub fn new(dump: R, around_programs: [&'static str; 2]) -> Self {
        let piece = io::Cursor::default();
        Self { dump, around_programs, piece, is_table: false, is_program: false, line_len: 0, longest: 0 }
    }

    /// A line, or a part of a long one. Only rows and programs have those.
    fn next_piece(&mut self) -> io::Result<Vec<u8>> {
        let mut piece = Vec::new();
        (&mut self.dump).take(PIECE_LEN).read_until(b'\n', &mut piece)?;
        let is_whole = self.line_len == 0 && piece.ends_with(b"\n");
        self.is_table |= self.line_len == 0 && !self.is_program && piece.starts_with(b"CREATE TABLE ");
        self.line_len += piece.len() as u64;
        self.longest = self.longest.max(self.line_len);
        if piece.ends_with(b"\n") {
            self.line_len = 0;
        }
        if self.is_table {
            self.is_table = !piece.ends_with(b";\n");
            return Ok(if is_whole { without_places(&piece) } else { piece });
        }
        if !is_whole {
            return Ok(piece);
        }
        let Some(delimiter) = piece.strip_prefix(b"DELIMITER ") else { return Ok(piece) };
        self.is_program = delimiter != b";\n";
        let [before, after] = self.around_programs.map(str::as_bytes);
        Ok(if self.is_program { [before, &piece].concat() } else { [&piece, after].concat() })
    }
}

impl<R: BufRead> Read for DumpFilter<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut len = self.piece.read(buf)?;
        while len < buf.len() {
            self.piece = io::Cursor::new(self.next_piece()?);
            match self.piece.read(&mut buf[len..])? {
                0 => break,
                more => len += more,
            }
        }
        Ok(len)
    }
}

/// A line of a table's definition, without `DATA DIRECTORY`, `INDEX DIRECTORY` and `TABLESPACE`.
fn without_places(line: &[u8]) -> Vec<u8> {
    let mut kept: Vec<&[u8]> = Vec::new();
    for token in tokens(line) {
        kept.push(token);
        if is_blank(token) {
            continue;
        }
        let last = kept.iter().copied().enumerate().rev().filter(|(_, token)| !is_blank(token));
        let (places, words): (Vec<usize>, Vec<&[u8]>) = last.take(4).unzip();
        let count = match words[..] {
            [[b'\'', ..], b"=", b"DIRECTORY", b"DATA" | b"INDEX"] => 4,
            [[b'`', ..], b"=", b"TABLESPACE", ..] => 3,
            [[b'`', ..], b"TABLESPACE", ..] => 2,
            _ => continue,
        };
        kept.truncate(places[count - 1]);
    }
    kept.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_definitions_lose_their_places() {
        let dump = |[table, index, part, space]: [&str; 4], [before, after]: [&str; 2]| {
            format!(
                "CREATE TABLE `t` (\n  `a` int COMMENT 'DATA DIRECTORY=''/x'''\n) ENGINE=MyISAM {table} {index}\n\
                 (PARTITION `p` {part} ENGINE = InnoDB) /*!50100 {space} */;\n\
                 INSERT INTO `t` VALUES ('{long}', DATA DIRECTORY='/row');\n\
                 {before}DELIMITER ;;\nCREATE TABLE u DATA DIRECTORY='/program';\nDELIMITER ;\n{after}-- end",
                long = "x".repeat(3 * PIECE_LEN as usize)
            )
        };
        let places = [r"DATA DIRECTORY='/it\'s/'", "INDEX DIRECTORY='/i'", "DATA DIRECTORY = '/p'", "TABLESPACE `s`"];
        let stored = dump(places, ["", ""]);
        let mut filter = DumpFilter::new(stored.as_bytes(), ["on;\n", "off;\n"]);
        assert!(io::read_to_string(&mut filter).unwrap() == dump([""; 4], ["on;\n", "off;\n"]));
        assert_eq!(filter.longest / PIECE_LEN, 3);
    }
}
