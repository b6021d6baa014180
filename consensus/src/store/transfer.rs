//! Transfers the state from the daemon to a CLI command: only the rows that the command does not have yet.
//!
//! Each line is a key, a space and the record's JSON. A key alone removes its record. The last line has the key `end`.

use std::io::{self, BufRead, Write};

use zoneward_model::limits::SNAPSHOT_LINE_LEN_MAX;
use zoneward_model::records::State;

use super::rows::{self, StateLoader};

const END: &str = "end";

#[derive(serde::Serialize, serde::Deserialize)]
struct End {
    revision: u64,
    next_seq: u64,
    last_time_ms: u64,
}

/// Writes the rows that turn `known` into `state`.
pub fn send(known: &State, state: &State, out: &mut dyn Write) -> io::Result<()> {
    for row in rows::between(known, state) {
        write_line(out, &rows::key(&row), rows::value(state, &row)?)?;
    }
    let end = End { revision: state.revision, next_seq: state.next_seq, last_time_ms: state.last_time_ms };
    write_line(out, END, Some(serde_json::to_vec(&end)?))?;
    out.flush()
}

fn write_line(out: &mut dyn Write, key: &str, value: Option<Vec<u8>>) -> io::Result<()> {
    out.write_all(key.as_bytes())?;
    if let Some(value) = value {
        out.write_all(b" ")?;
        out.write_all(&value)?;
    }
    out.write_all(b"\n")
}

/// Reads what [`send`] wrote, in pieces of any length.
pub struct StateReceiver {
    loader: StateLoader,
    line: Vec<u8>,
    end: Option<End>,
}

impl StateReceiver {
    pub fn new(known: State) -> Self {
        Self { loader: StateLoader::changing(known), line: Vec::new(), end: None }
    }

    pub fn feed(&mut self, mut piece: &[u8]) -> io::Result<()> {
        while piece.read_until(b'\n', &mut self.line)? > 0 {
            if self.line.len() as u64 > SNAPSHOT_LINE_LEN_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            let Some(line) = self.line.strip_suffix(b"\n") else { break };
            let mut parts = line.splitn(2, |byte| *byte == b' ');
            let key = String::from_utf8_lossy(parts.next().unwrap_or_default());
            match parts.next() {
                Some(value) if key == END => self.end = Some(serde_json::from_slice(value)?),
                value => self.loader.put(&key, value).map_err(io::Error::other)?,
            }
            self.line.clear();
        }
        Ok(())
    }

    pub fn finish(self) -> io::Result<State> {
        let end = self.end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let state = self.loader.finish().map_err(io::Error::other)?;
        Ok(State { revision: end.revision, next_seq: end.next_seq, last_time_ms: end.last_time_ms, ..state })
    }
}
