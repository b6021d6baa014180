//! A stored folder as a ZIP file. Its content is sent while it is read; only its list of names stays in memory.
//!
//! It holds files and folders, under names that every system can take, all in one top folder. A link could lead whoever
//! unpacks it elsewhere, so links and special files are only named in a note.

use std::cell::Cell;
use std::collections::HashSet;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use actix_web::web::{Bytes, Data};
use tokio::sync::mpsc;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipWriter};
use zoneward_ops::units::{count, show_path};
use zoneward_restore::history::{History, Order, each_below};
use zoneward_restore::moment::View;
use zoneward_sectors::entry::{Kind, Meta};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::{AHEAD_LEN, Alarms, Piece, Reader, begin, missing, open, saved_as};
use crate::api::file_jobs::unread;
use crate::api::queries::alarms::ruin::{examine, shared_source};
use crate::api::queries::files::{chosen, stored_name};
use crate::api::{Api, HttpResult, Problem};

/// Entries of one archive, and the bytes of their names.
const ENTRIES_MAX: u64 = 100_000;
const NAMES_LEN_MAX: usize = 16 << 20;
/// Bytes of one piece.
const PIECE_LEN: usize = 256 << 10;
/// A file from this size on needs the wide fields of ZIP64.
const LARGE_LEN: u64 = 0xffff_0000;

/// `note` is the first line of the list of what was left out.
pub async fn archive((api, share): Reader<'_>, of: &str, on: Option<&str>, note: String) -> HttpResult {
    let name = stored_name("of", of)?;
    let on = chosen(&api.now(), on).map(|(c, when)| (c.id, when))?;
    let share = share.clone();
    send(api, name.clone(), note, move |api, alarms| open(api, &share, on, &name, alarms)).await
}

/// The good versions of a source's ruined files, and no other file.
pub async fn good_versions((api, share): Reader<'_>, source: &str) -> HttpResult {
    let state = api.now();
    let name = state.name_on(api.node.id(), shared_source(&state, share, source)?);
    let share = share.clone();
    let source = source.to_owned();
    let open = move |api: &Api, _: &Alarms| {
        let found = examine(api, &share, &source, &api.node.stop)?;
        match found.ruin.files.len() as u64 {
            0 => Err(Problem::not_found("no ruined file was found")),
            ENTRIES_MAX.. => Err(Problem::conflict("these are too many files for an archive: put them into a folder")),
            _ => found.view(&api.node.stop).map_err(|e| unread(api, e)),
        }
    };
    // It has no links, so nothing is left out.
    send(api, name, String::new(), open).await
}

/// Sends a folder of the view that `open` gives.
async fn send(
    api: &Data<Api>,
    name: Vec<u8>,
    note: String,
    open: impl FnOnce(&Api, &Alarms) -> Result<View, Problem> + Send + 'static,
) -> HttpResult {
    let top = safe_name(name.rsplit(|b| *b == b'/').next().unwrap_or_default());
    let file_name = format!("{top}.zip");
    let read = move |api: &Api, alarms: &Alarms, to: &mpsc::Sender<Piece>| {
        let failed = |e: ZoneError| unread(api, e);
        let View { zone, checkpoint, .. } = open(api, alarms)?;
        check(&zone, checkpoint, &name).map_err(failed)??;
        match write(&zone, (checkpoint, &name), (&top, &note), to) {
            Ok(()) => {
                // Nobody may be there to take it.
                let _ = to.blocking_send(Ok((Bytes::new(), None)));
                Ok(())
            }
            Err(Stop::Unread(e)) => Err(failed(e)),
            Err(Stop::Unsent(e)) => Err(Problem::internal(e.to_string())),
        }
    };
    saved_as("application/zip", file_name.as_bytes(), begin(api, read).await?)
}

/// Refuses what is no folder, or too large for one archive.
fn check(zone: &Zone, checkpoint: CheckpointId, name: &[u8]) -> Result<Result<(), Problem>, ZoneError> {
    let (history, mut entries, mut len) = (History::watched(zone, Arc::default()), 0, 0);
    for item in history.list(checkpoint, &[name.to_vec()], Order::ByPath) {
        let item = item?;
        (entries, len) = (entries + 1, len + item.name.len());
        if item.name == name && item.meta.kind != Kind::Dir {
            return Ok(Err(Problem::value("of", "only a folder comes as an archive")));
        } else if entries > ENTRIES_MAX || len > NAMES_LEN_MAX {
            let why =
                format!("an archive holds at most {} names: take the folders in it one by one", count(ENTRIES_MAX));
            return Ok(Err(Problem::value("of", why)));
        }
    }
    Ok(if entries == 0 { Err(missing()) } else { Ok(()) })
}

enum Stop {
    Unread(ZoneError),
    Unsent(io::Error),
}

impl From<ZoneError> for Stop {
    fn from(e: ZoneError) -> Self {
        Self::Unread(e)
    }
}

fn unsent(e: impl Into<io::Error>) -> Stop {
    Stop::Unsent(e.into())
}

fn write(
    zone: &Zone,
    folder: (CheckpointId, &[u8]),
    (top, note): (&str, &str),
    to: &mpsc::Sender<Piece>,
) -> Result<(), Stop> {
    let is_cut = Cell::new(false);
    let mut zip = ZipWriter::new_stream(BufWriter::with_capacity(PIECE_LEN, Line { to, is_cut: &is_cut }));
    let plain = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let (mut taken, mut left_out) = (Names::default(), String::new());
    let mut fill = || {
        zip.add_directory(top, plain).map_err(unsent)?;
        each_below::<Stop>(zone, folder, AHEAD_LEN, |path, meta, pieces| {
            let options = plain.last_modified_time(changed(&meta)).unix_permissions(meta.mode & 0o777);
            match pieces {
                Some(pieces) => {
                    let name = format!("{top}/{}", taken.of_file(path));
                    zip.start_file(name, options.large_file(meta.size >= LARGE_LEN)).map_err(unsent)?;
                    for piece in pieces {
                        zip.write_all(&piece.map_err(ZoneError::from)?).map_err(unsent)?;
                    }
                }
                None if meta.kind == Kind::Dir => {
                    if let Some(name) = taken.of_folder(path) {
                        zip.add_directory(format!("{top}/{name}"), options).map_err(unsent)?;
                    }
                }
                None => left_out += &format!("{}\n", show_path(path)),
            }
            Ok(())
        })?;
        if !left_out.is_empty() {
            zip.start_file(format!("{top}-left-out.txt"), plain).map_err(unsent)?;
            write!(zip, "{note}\n\n{left_out}").map_err(unsent)?;
        }
        Ok::<(), Stop>(())
    };
    // A writer that is dropped ends its archive. A part must not get that end, or it would open like the whole.
    fill().inspect_err(|_| is_cut.set(true))?;
    zip.finish().map_err(unsent)?.flush().map_err(unsent)
}

/// The way to the client.
struct Line<'a> {
    to: &'a mpsc::Sender<Piece>,
    is_cut: &'a Cell<bool>,
}

impl Write for Line<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_LEN)];
        if !self.is_cut.get()
            && !piece.is_empty()
            && self.to.blocking_send(Ok((Bytes::copy_from_slice(piece), None))).is_err()
        {
            self.is_cut.set(true);
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// In local time, as ZIP has it. It knows only the years from 1980 to 2107.
fn changed(meta: &Meta) -> DateTime {
    let local = jiff::Timestamp::from_second(meta.mtime.secs).map(|t| t.to_zoned(jiff::tz::TimeZone::system()));
    let fitting = |t: jiff::Zoned| {
        let [month, day, hour, minute, second] =
            [t.month(), t.day(), t.hour(), t.minute(), t.second()].map(i8::unsigned_abs);
        DateTime::from_date_and_time(t.year().try_into().ok()?, month, day, hour, minute, second).ok()
    };
    local.ok().and_then(fitting).unwrap_or_default()
}

/// One name, with `_` for all that has a meaning to a system or a terminal.
fn safe_name(name: &[u8]) -> String {
    let turns_text = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_unsafe = |c: char| c.is_control() || turns_text(c) || "/\\:*?\"<>|\u{fffd}".contains(c);
    let mut name = String::from_utf8_lossy(name).replace(is_unsafe, "_");
    // Windows drops these at the end, which would make `.. ` the folder above.
    if name.is_empty() || name.ends_with(['.', ' ']) {
        name.push('_');
    }
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_uppercase();
    let is_port = ["COM", "LPT"]
        .iter()
        .any(|port| stem.strip_prefix(port).is_some_and(|n| n.len() == 1 && n.parse::<u8>().is_ok()));
    if is_port || ["CON", "PRN", "AUX", "NUL"].contains(&stem.as_str()) { format!("_{name}") } else { name }
}

/// The paths in an archive, in lower case: many disks take `a` and `A` for one.
#[derive(Default)]
struct Names {
    files: HashSet<String>,
    folders: HashSet<String>,
}

impl Names {
    /// A safe path that leads through no file.
    fn path(&self, stored: &[u8]) -> String {
        let mut path = String::new();
        for name in stored.split(|b| *b == b'/') {
            if !path.is_empty() {
                path = self.past_files(path) + "/";
            }
            path += &safe_name(name);
        }
        path
    }

    fn past_files(&self, mut folder: String) -> String {
        while self.files.contains(&folder.to_lowercase()) {
            folder.push('_');
        }
        folder
    }

    /// `None` if the archive has a folder of this name already.
    fn of_folder(&mut self, stored: &[u8]) -> Option<String> {
        let path = self.past_files(self.path(stored));
        self.folders.insert(path.to_lowercase()).then_some(path)
    }

    /// A name that is taken gets a number before its ending.
    fn of_file(&mut self, stored: &[u8]) -> String {
        let first = self.path(stored);
        let (stem, ending) =
            first.split_at(first.rfind('.').filter(|at| !first[*at..].contains('/')).unwrap_or(first.len()));
        let mut path = first.clone();
        // The count is new for each file, so the first number is nearly always free.
        let mut number = self.files.len();
        while self.folders.contains(&path.to_lowercase()) || !self.files.insert(path.to_lowercase()) {
            number += 1;
            path = format!("{stem} ({number}){ending}");
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leaves_its_folder_or_replaces_another() {
        for (stored, safe) in [
            (&br"..\..\x"[..], ".._.._x"),
            (b".. ", ".. _"),
            (b"C:", "C_"),
            (b"nul.txt", "_nul.txt"),
            (b"com1", "_com1"),
            (b"a\x1b[2J\xff", "a_[2J_"),
            ("照片 1.jpg".as_bytes(), "照片 1.jpg"),
        ] {
            assert_eq!(safe_name(stored), safe);
        }
        let mut names = Names::default();
        assert_eq!([b"a?.txt", b"a*.txt", b"A_.TXT"].map(|n| names.of_file(n)), ["a_.txt", "a_ (2).txt", "A_ (3).TXT"]);
        assert_eq!((names.of_file(b"B"), names.of_folder(b"b")), ("B".into(), Some("b_".into())));
        assert_eq!((names.of_file(b"b/c"), names.of_folder(b"b?")), ("b_/c".into(), None));
    }
}
