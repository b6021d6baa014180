//! Moves the old backups of another program in, with their dates (decision 0353).
//!
//! Each is a folder. A source stands for them all, and reads one after another as its snapshot.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;

use jiff::tz::TimeZone;
use jiff::{Timestamp, civil};
use zoneward_consensus::model::{Checkpoint, Source, State};
use zoneward_consensus::reading::SnapshotKind;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::clock::now_ms;

use super::change::{Change, Put};
use super::settings::{ReadChange, Settings};
use crate::Context;
use crate::errors::{Failure, table, typed};
use crate::moments::typed_time;
use crate::units::{show_path, shown};

/// Where the date of a folder comes from, unless it is given as `DIR@TIME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dates {
    Path,
    /// The time of the outermost folder by which the paths differ.
    Mtime,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldBackup {
    pub taken_ms: u64,
    pub folder: PathBuf,
}

fn unfit(what: String) -> Failure {
    Failure::new(table::BAD_COMMAND_LINE, what)
}

const GIVE_DATES: &str =
    "--dates mtime takes the times of the folders, and DIR@TIME gives one, as in old@2024-05-01T03:00";

/// Reads `2024-05-01`, with a time and an offset if they follow, from the beginning of a name.
fn date_at(text: &str, zone: &TimeZone) -> Option<u64> {
    let number = |from: usize, len: usize| {
        text.get(from..from + len).filter(|digits| digits.bytes().all(|b| b.is_ascii_digit()))?.parse::<i16>().ok()
    };
    let small = |from| number(from, 2).map(|n| n as i8);
    let is = |at: usize, marks: &str| text.as_bytes().get(at).is_some_and(|b| marks.as_bytes().contains(b));
    let date = civil::Date::new(number(0, 4)?, small(5)?, small(8)?).ok().filter(|_| is(4, "-") && is(7, "-"))?;
    // The hour, and then minutes and seconds with or without a mark before them.
    let (mut at, mut time) = (10, [0; 3]);
    for (n, part) in time.iter_mut().enumerate() {
        let from = at + usize::from(is(at, if n == 0 { "T_ -" } else { ":-." }));
        let Some(value) = small(from).filter(|_| n > 0 || from > at) else { break };
        (*part, at) = (value, from + 2);
    }
    let rest =
        text[at..].strip_prefix('.').map_or(&text[at..], |rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
    let local = date.to_datetime(civil::Time::new(time[0], time[1], time[2], 0).ok()?);
    let offset = if rest.starts_with('Z') {
        Some("Z")
    } else {
        rest.get(..6).filter(|_| at > 10 && rest.starts_with(['+', '-']))
    };
    let exact = offset.and_then(|offset| format!("{local}{offset}").parse::<Timestamp>().ok());
    u64::try_from(exact.or_else(|| zone.to_timestamp(local).ok())?.as_millisecond()).ok()
}

/// The outermost folder of a path that not all paths share.
fn own_part<'a>(path: &'a Path, all: &[PathBuf]) -> &'a Path {
    let own = path.ancestors().take_while(|above| all.iter().any(|other| !other.starts_with(above)));
    own.last().unwrap_or(path)
}

fn date_of(path: &Path, all: &[PathBuf], dates: Dates) -> Result<u64, Failure> {
    let own = own_part(path, all);
    let undated = || unfit(format!("{} has no date in its path", shown(path))).help(GIVE_DATES);
    if dates == Dates::Mtime {
        let since =
            own.metadata().and_then(|meta| meta.modified()).ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        return since.map(|since| since.as_secs() * 1000).ok_or_else(undated);
    }
    let date_in = |part: Component<'_>| {
        let name = part.as_os_str().to_string_lossy();
        name.char_indices().find_map(|(at, _)| date_at(&name[at..], &TimeZone::system()))
    };
    // A date in the part that they share would be the same for all.
    let shared = if all.len() > 1 { own.components().count() - 1 } else { 0 };
    match Vec::from_iter(path.components().skip(shared).filter_map(date_in))[..] {
        [] => Err(undated()),
        [_, _, ..] if all.len() == 1 => {
            Err(unfit(format!("{} has two dates in its path", shown(path))).help(GIVE_DATES))
        }
        [first, ..] => Ok(first),
    }
}

/// Takes `DIR@TIME` apart, unless a folder has that whole name.
fn split(given: &Path) -> Result<(PathBuf, Option<u64>), Failure> {
    let bytes = given.as_os_str().as_bytes();
    let (folder, time) = match bytes.iter().rposition(|b| *b == b'@').filter(|_| !given.exists()) {
        Some(at) => (Path::new(OsStr::from_bytes(&bytes[..at])), Some(String::from_utf8_lossy(&bytes[at + 1..]))),
        None => (given, None),
    };
    let unreadable = |e: std::io::Error| {
        Failure::new(table::SOURCE_UNREADABLE, format!("cannot read {}", shown(folder))).why(e.to_string())
    };
    let whole = folder.read_dir().and_then(|_| std::path::absolute(folder)).map_err(unreadable)?;
    // It is handed to the packer as the last line of a command.
    if whole.to_str().is_none_or(|text| text.contains(['\n', '\r']) || text != text.trim()) {
        return Err(unfit(format!("the path {} is not plain text: name a link to that folder", shown(&whole))));
    }
    Ok((whole, time.map(|time| typed_time::parse(&time).map_err(unfit)).transpose()?))
}

/// The backups in these folders, the oldest first.
pub fn dated(given: &[PathBuf], dates: Dates) -> Result<Vec<OldBackup>, Failure> {
    let (folders, times): (Vec<_>, Vec<_>) = given.iter().map(|path| split(path)).collect::<Result<_, _>>()?;
    let mut all = Vec::new();
    for (folder, time) in folders.iter().zip(times) {
        let taken_ms = time.map_or_else(|| date_of(folder, &folders, dates), Ok)?;
        if taken_ms > now_ms() {
            return Err(unfit(format!("the date of {} lies in the future", shown(folder))).help(GIVE_DATES));
        }
        all.push(OldBackup { taken_ms, folder: folder.clone() });
    }
    all.sort_by_key(|old| old.taken_ms);
    all.dedup();
    match all.windows(2).find(|pair| pair[0].taken_ms == pair[1].taken_ms) {
        Some([one, other]) => {
            Err(unfit(format!("{} and {} have the same date", shown(&one.folder), shown(&other.folder)))
                .help(GIVE_DATES))
        }
        _ => Ok(all),
    }
}

/// The stored form of the name under which they are kept. It must be of no living source.
pub fn name(state: &State, typed_name: &Path) -> Result<Vec<u8>, Failure> {
    let is_plain = typed_name.is_absolute() && typed_name.components().all(|part| part != Component::ParentDir);
    let path = PathBuf::from_iter(typed_name.components());
    if !is_plain {
        return Err(unfit("the name is an absolute path, as in /old/laptop. It need not exist".into()));
    }
    match state.sources.values().find(|source| source.path == path.as_os_str().as_bytes() && source.taken_ms.is_none())
    {
        Some(source) => Err(Failure::new(table::CONFLICT, format!("{} is a source", show_path(&source.path)))
            .help("its own backups would mix with the old ones: choose another name, as in /old/laptop")),
        None => Ok(path.into_os_string().into_encoded_bytes()),
    }
}

/// The newest backup of this name and date.
pub fn stored<'a>(state: &'a State, name: &[u8], old: &OldBackup) -> Option<&'a Checkpoint> {
    let is_of_name = |id| state.source_ever(id).is_some_and(|source| source.path == name);
    let all = state.checkpoints.values().filter(|c| c.is_complete() && c.taken_ms == Some(old.taken_ms));
    all.filter(|c| c.reads().any(is_of_name)).max_by_key(|c| c.seq)
}

/// Whether an import could read all.
pub fn is_whole(imported: &Checkpoint) -> bool {
    imported.reads().filter_map(|source| imported.content_of(source)).all(|task| task.stats.unread == 0)
}

/// The source of an import that has not ended.
pub fn unfinished<'a>(state: &'a State, name: &[u8]) -> Option<&'a Source> {
    state.sources.values().find(|source| source.path == name && source.taken_ms.is_some())
}

/// Has the next backup of the source with this name read an old one.
pub fn point_at(cx: &Context, name: &[u8], old: &OldBackup, mut settings: Settings) -> Result<Change, Failure> {
    let state = cx.state();
    let before = unfinished(&state, name).cloned();
    let source = before.clone().unwrap_or_else(|| Source::new(SourceId::random(), name.to_vec(), vec![cx.me()]));
    let command = format!("printf '%s\\n' {}", typed(&old.folder.to_string_lossy()));
    settings.taken_ms = Some(old.taken_ms);
    settings.reading =
        ReadChange { snapshot: Some(SnapshotKind::Command), snapshot_command: Some(command), ..ReadChange::default() };
    Put { settings: &settings, dry_run: false, seen: None, notes: Vec::new() }.run(cx, before, source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_as_each_program_writes_them() {
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let read = |name| date_at(name, &zone).map(|ms| Timestamp::from_millisecond(ms as i64).unwrap().to_string());
        for (name, utc) in [
            ("2024-05-01T03:04:05Z", "2024-05-01T03:04:05Z"),
            ("2024-05-01T03:04:05-07:00", "2024-05-01T10:04:05Z"),
            ("2024-05-01T03:04:05.123456+01:00", "2024-05-01T02:04:05Z"),
            ("2024-05-01T03:04:05", "2024-05-01T01:04:05Z"),
            ("2024-05-01_03-04-05", "2024-05-01T01:04:05Z"),
            ("2024-05-01-030405.backup", "2024-05-01T01:04:05Z"),
            ("2024-05-01 03:04", "2024-05-01T01:04:00Z"),
            ("2024-05-01", "2024-04-30T22:00:00Z"),
            ("2024-05-01 旧", "2024-04-30T22:00:00Z"),
        ] {
            assert_eq!(read(name).as_deref(), Some(utc), "{name}");
        }
        for name in ["2024-13-01", "2024-05", "20240501", "1960-01-01", "2024-05-01T25:00", "二〇二四年五月"] {
            assert_eq!(read(name), None, "{name}");
        }
    }

    #[test]
    fn the_date_is_that_of_the_folder_by_which_the_paths_differ() {
        let all = ["/b/2020-01-01/2024-05-01T00:00Z/a/1999-01-01", "/b/2020-01-01/2024-05-02T00:00Z/a/1999-01-01"]
            .map(PathBuf::from);
        assert_eq!(own_part(&all[0], &all), Path::new("/b/2020-01-01/2024-05-01T00:00Z"));
        assert_eq!(date_of(&all[1], &all, Dates::Path).ok(), Some(1_714_608_000_000));
    }
}
