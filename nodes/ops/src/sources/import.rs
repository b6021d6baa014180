//! Imports the old backups of another program, with their dates.
//!
//! Each is a folder. A source stands for all of one series, and reads one after another.

mod series;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;

use jiff::tz::TimeZone;
use jiff::{Timestamp, civil};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_sectors::ids::SourceId;
use zoneward_sources::kinds::import::FolderStamp;
use zoneward_sources::link::follow;
use zoneward_zone::mounts::{mount_of, mounts};
use zoneward_zone::util::clock::now_ms;

use self::series::BackupOutline;
use super::change::{ChangedSource, SourcePut};
use super::settings::SourceSettings;
use crate::OpContext;
use crate::errors::{Failure, table};
use crate::text::time_input;
use crate::text::units::{show_path, shown};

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
    /// As it was typed, and with the links above the backup followed.
    pub folder: PathBuf,
    place: PathBuf,
    /// Counted from 1. Retention treats each series separately.
    pub series: usize,
    /// The folders that must stay as they are while it is read.
    stamps: Vec<FolderStamp>,
}

fn unfit(what: Text) -> Failure {
    Failure::new(table::BAD_COMMAND_LINE, what)
}

fn unreadable(folder: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |e| Failure::new(table::SOURCE_UNREADABLE, t!("cannot read {}", shown(folder))).why(Text::of(&e))
}

const GIVE_DATES: &str = "--dates mtime uses the folders' modification times, and DIR@TIME sets a date explicitly, as in \
     old@2024-05-01T03:00";

/// Reads `2024-05-01`, with a time and an offset if they follow, from the beginning of a name.
fn date_at(text: &str, zone: &TimeZone) -> Option<u64> {
    let number = |from: usize, len: usize| {
        text.get(from..from + len).filter(|digits| digits.bytes().all(|b| b.is_ascii_digit()))?.parse::<i16>().ok()
    };
    let small = |from| number(from, 2).map(|n| n as i8);
    let is = |at: usize, marks: &str| text.as_bytes().get(at).is_some_and(|b| marks.as_bytes().contains(b));
    if !is(4, "-") || !is(7, "-") {
        return None;
    }
    let date = civil::Date::new(number(0, 4)?, small(5)?, small(8)?).ok()?;
    // The hour, and then minutes and seconds with or without a separator.
    let mut at = 10;
    let mut time = [0; 3];
    for (n, part) in time.iter_mut().enumerate() {
        let from = at + usize::from(is(at, if n == 0 { "T_ -" } else { ":-." }));
        let is_hour_without_mark = n == 0 && from == at;
        if is_hour_without_mark {
            break;
        }
        let Some(value) = small(from) else { break };
        *part = value;
        at = from + 2;
    }
    let rest =
        text[at..].strip_prefix('.').map_or(&text[at..], |rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
    let local = date.to_datetime(civil::Time::new(time[0], time[1], time[2], 0).ok()?);
    let offset = if rest.starts_with('Z') {
        Some("Z")
    } else if at > 10 && rest.starts_with(['+', '-']) {
        rest.get(..6)
    } else {
        None
    };
    let exact = offset.and_then(|offset| format!("{local}{offset}").parse::<Timestamp>().ok());
    // restic numbers further snapshots of one second. Each gets a millisecond of its own.
    let further = offset.and_then(|offset| rest.strip_prefix(offset)?.strip_prefix('-')?.parse::<u8>().ok());
    let ms = u64::try_from(exact.or_else(|| zone.to_timestamp(local).ok())?.as_millisecond()).ok()?;
    Some(ms + u64::from(further.unwrap_or(0)))
}

/// The first date in the name of a folder, preceded by its offset.
fn first_date(name: &str) -> Option<(usize, u64)> {
    name.char_indices().find_map(|(at, _)| Some((at, date_at(&name[at..], &TimeZone::system())?)))
}

fn date_in(name: &OsStr) -> Option<u64> {
    first_date(&name.to_string_lossy()).map(|(_, ms)| ms)
}

/// The outermost folder of a path that not all paths share.
fn own_part<'a>(path: &'a Path, all: &[PathBuf]) -> &'a Path {
    let own = path.ancestors().take_while(|above| all.iter().any(|other| !other.starts_with(above)));
    own.last().unwrap_or(path)
}

fn date_of(path: &Path, all: &[PathBuf], dates: Dates) -> Result<u64, Failure> {
    let own = own_part(path, all);
    let undated = || unfit(t!("{} has no date in its path", shown(path))).help(GIVE_DATES);
    if dates == Dates::Mtime {
        let since =
            own.metadata().and_then(|meta| meta.modified()).ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        return since.map(|since| since.as_secs() * 1000).ok_or_else(undated);
    }
    // A date in the part that they share would be the same for all.
    let shared = if all.len() > 1 { own.components().count() - 1 } else { 0 };
    match Vec::from_iter(path.components().skip(shared).filter_map(|part| date_in(part.as_os_str())))[..] {
        [] => Err(undated()),
        [_, _, ..] if all.len() == 1 => Err(unfit(t!("{} has two dates in its path", shown(path))).help(GIVE_DATES)),
        [first, ..] => Ok(first),
    }
}

/// Takes `DIR@TIME` apart, unless a folder has that whole name.
fn split(given: &Path) -> Result<(PathBuf, Option<u64>), Failure> {
    let bytes = given.as_os_str().as_bytes();
    let (folder, time) = match bytes.iter().rposition(|b| *b == b'@') {
        Some(at) if !given.exists() => {
            (Path::new(OsStr::from_bytes(&bytes[..at])), Some(String::from_utf8_lossy(&bytes[at + 1..])))
        }
        _ => (given, None),
    };
    let whole = folder.read_dir().and_then(|_| std::path::absolute(folder)).map_err(unreadable(folder))?;
    Ok((whole, time.map(|time| time_input::parse(&time).map_err(unfit)).transpose()?))
}

/// The outermost folder of a path that belongs to an old backup: it has a date in its name, or distinguishes that one
/// from the others.
fn top_of<'a>(path: &'a Path, all: &[PathBuf]) -> &'a Path {
    let is_dated = |above: &Path| above.file_name().and_then(date_in).is_some();
    let is_own = |above: &Path| all.iter().any(|other| !other.starts_with(above));
    path.ancestors().filter(|above| is_dated(above) || is_own(above)).last().unwrap_or(Path::new("/"))
}

/// The folder that is read. A link in an old backup leads to files of today, so it is refused.
fn place_of(path: &Path, all: &[PathBuf]) -> Result<PathBuf, Failure> {
    let top = top_of(path, all);
    // A slash at its end would have the last link followed.
    for inside in PathBuf::from_iter(path).ancestors().take_while(|above| above.starts_with(top)) {
        if let Ok(to) = inside.read_link() {
            return Err(unfit(t!(
                "{} is a link to {}, and an import does not follow links",
                shown(inside),
                shown(&to)
            ))
            .help("skip that date, or specify the folder in the old backup that contains its files"));
        }
    }
    Ok(follow(path)?.path)
}

/// The backups in these folders, one series after another, and in each the oldest first.
pub fn dated(given: &[PathBuf], dates: Dates) -> Result<Vec<OldBackup>, Failure> {
    let (folders, times): (Vec<_>, Vec<_>) = given.iter().map(|path| split(path)).collect::<Result<_, _>>()?;
    let mut all = Vec::new();
    for (folder, time) in folders.iter().zip(times) {
        let place = place_of(folder, &folders)?;
        let mut stamps = vec![FolderStamp::of(&place).map_err(unreadable(folder))?];
        if dates == Dates::Mtime && time.is_none() {
            // Before its time is read, so that no rotation comes between.
            stamps.push(FolderStamp::of(own_part(folder, &folders)).map_err(unreadable(folder))?);
        }
        let taken_ms = time.map_or_else(|| date_of(folder, &folders, dates), Ok)?;
        if taken_ms > now_ms() {
            return Err(unfit(t!("the date of {} is in the future", shown(folder))).help(GIVE_DATES));
        }
        all.push(OldBackup { taken_ms, folder: folder.clone(), place, series: 1, stamps });
    }
    all.sort_by_key(|old| old.taken_ms);
    all.dedup();
    if let Some([one, other]) = all.windows(2).find(|pair| pair[0].taken_ms == pair[1].taken_ms) {
        let what = t!("{} and {} have the same date", shown(&one.folder), shown(&other.folder));
        return Err(unfit(what).help(GIVE_DATES));
    }
    let mut outlines = Vec::new();
    for old in &all {
        outlines
            .push(BackupOutline::of(&old.folder, own_part(&old.folder, &folders)).map_err(unreadable(&old.folder))?);
    }
    let mut older = None;
    for (old, series) in all.iter_mut().zip(series::numbers(&outlines)) {
        old.series = series;
        // rsnapshot may write into `daily.0` in place, and date it only at its end. But it has moved `daily.1` before
        // that.
        if own_part(&old.folder, &folders).file_name().and_then(date_in).is_none() {
            let before = std::mem::replace(&mut older, old.stamps.first().cloned());
            old.stamps.extend(before);
        }
    }
    all.sort_by_key(|old| old.series);
    Ok(all)
}

/// Borg's mount hides ACLs. Without its ACL, a file gives its group the permissions of the ACL's mask, which may be far
/// more.
pub fn refuse_borg_mount(all: &[OldBackup]) -> Result<(), Failure> {
    let mounts = mounts().map_err(unreadable(Path::new("/proc/self/mountinfo")))?;
    let is_of_borg =
        |old: &&OldBackup| mount_of(&mounts, &old.place).is_some_and(|mount| mount.device == Path::new("borgfs"));
    let Some(old) = all.iter().find(is_of_borg) else { return Ok(()) };
    Err(Failure::new(table::CONFLICT, t!("{} is in a BorgBackup mount, which hides ACLs", shown(&old.folder)))
        .why("without its ACL, a private file can become readable by its group")
        .help("import the archives with borg extract, as docs/getting-started/migrating.md shows. If no file has an ACL, add --without-acls"))
}

/// The stored form of the name under which they are kept. No active source may have it.
pub fn name(state: &State, typed_name: &Path) -> Result<Vec<u8>, Failure> {
    let is_plain = typed_name.is_absolute() && typed_name.components().all(|part| part != Component::ParentDir);
    let path = PathBuf::from_iter(typed_name.components());
    if !is_plain {
        return Err(unfit(t!("the name must be an absolute path, such as /old/laptop. It does not have to exist")));
    }
    match state.sources.values().find(|source| source.path == path.as_os_str().as_bytes() && source.taken_ms.is_none())
    {
        Some(source) => Err(Failure::new(table::CONFLICT, t!("{} is already a source", show_path(&source.path)))
            .help("its own backups would be mixed with the imported ones: choose another name, such as /old/laptop")),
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

/// That source, if it has read another series than the one of `old`. It must end first.
pub fn of_other_series(state: &State, name: &[u8], all: &[OldBackup], old: &OldBackup) -> Option<SourceId> {
    let source = unfinished(state, name)?;
    let last = all.iter().find(|last| Some(last.taken_ms) == source.taken_ms)?;
    if last.series == old.series { None } else { Some(source.id) }
}

/// Has the next backup of the source with this name read an old one.
pub fn point_at(
    cx: &OpContext,
    name: &[u8],
    old: &OldBackup,
    mut settings: SourceSettings,
) -> Result<ChangedSource, Failure> {
    let state = cx.state();
    let before = unfinished(&state, name).cloned();
    let source = before.clone().unwrap_or_else(|| Source::new(SourceId::random(), name.to_vec(), vec![cx.me()]));
    zoneward_sources::kinds::import::point_at(cx.home(), source.id, &old.place, old.taken_ms, &old.stamps)?;
    settings.taken_ms = Some(old.taken_ms);
    SourcePut { settings: &settings, dry_run: false, seen: None, notes: Vec::new() }.run(cx, before, source)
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
            ("2024-05-01T03:04:05Z-1", "2024-05-01T03:04:05.001Z"),
            ("2024-05-01T03:04:05-07:00-2", "2024-05-01T10:04:05.002Z"),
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
    fn only_links_above_the_old_backups_are_followed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        for folder in ["disk/2020-01-01/ann", "disk/2021-01-01", "disk/daily.0/ann", "today"] {
            std::fs::create_dir_all(at(folder)).unwrap();
        }
        for (link, to) in [("mnt", "disk"), ("disk/2021-01-01/ann", "today"), ("disk/daily.1", "disk/daily.0")] {
            std::os::unix::fs::symlink(at(to), at(link)).unwrap();
        }
        let place = |all: &[&str]| place_of(&at(all[0]), &Vec::from_iter(all.iter().map(|name| at(name)))).ok();
        assert_eq!(place(&["mnt/2020-01-01/ann"]), Some(at("disk/2020-01-01/ann")));
        assert_eq!(place(&["mnt/daily.0/ann", "mnt/daily.1/ann"]), Some(at("disk/daily.0/ann")));
        assert_eq!(place(&["mnt/daily.1/ann", "mnt/daily.0/ann"]), None);
        assert_eq!(place(&["disk/2021-01-01/ann/"]), None);
        // Nothing tells where this backup begins.
        assert_eq!(place(&["mnt/daily.0/ann"]), None);
    }

    #[test]
    fn the_date_is_that_of_the_folder_by_which_the_paths_differ() {
        let all = ["/b/2020-01-01/2024-05-01T00:00Z/a/1999-01-01", "/b/2020-01-01/2024-05-02T00:00Z/a/1999-01-01"]
            .map(PathBuf::from);
        assert_eq!(own_part(&all[0], &all), Path::new("/b/2020-01-01/2024-05-01T00:00Z"));
        assert_eq!(date_of(&all[1], &all, Dates::Path).ok(), Some(1_714_608_000_000));
    }
}
