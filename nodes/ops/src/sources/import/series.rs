//! One repository often holds several series, such as the documents and the pictures of each night, or two computers.
//! If retention counted them together, each day's last backup would push out all others.
//!
//! A folder does not say which command made it, so the series is inferred from its path and its top entries. In doubt
//! they are split: that only keeps more.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::first_date;

/// A folder with more entries says nothing about its series. That bounds the memory.
const ENTRIES_MAX: usize = 1000;

/// The features by which an old backup is assigned to a series.
pub(super) struct BackupOutline {
    /// Its path, without what changes from date to date.
    label: Vec<String>,
    /// Its top entries, and whether each is a folder. A folder that stands alone is entered.
    entries: BTreeMap<PathBuf, bool>,
}

/// The name of a backup without its date or number. rsnapshot's `daily.0` and `weekly.1` are of one series.
fn stem(name: &str) -> String {
    if let Some((at, _)) = first_date(name) {
        let rest = name[at..].trim_start_matches(|c: char| c.is_ascii_digit() || "TZ:._+- ".contains(c));
        return [&name[..at], rest].concat();
    }
    let words = name.trim_end_matches(|c: char| c.is_ascii_digit());
    if words.ends_with('.') || !name.contains(|c: char| c.is_ascii_digit()) {
        return String::new();
    }
    name.replace(|c: char| c.is_ascii_digit(), "")
}

/// The computers under which restic's mount shows a snapshot of this name.
fn hosts_of(snapshot: &Path) -> Option<Vec<String>> {
    let list = snapshot.parent().filter(|list| list.ends_with("snapshots"))?;
    let name = snapshot.file_name()?;
    let hosts = list.with_file_name("hosts").read_dir().ok()?.flatten().filter(|host| host.path().join(name).exists());
    let mut hosts = Vec::from_iter(hosts.map(|host| host.file_name().to_string_lossy().into_owned()));
    hosts.sort();
    Some(hosts)
}

fn label(folder: &Path, own_part: &Path) -> Vec<String> {
    let shared = own_part.iter().count().saturating_sub(1);
    let mut names = Vec::from_iter(folder.iter().skip(shared).map(|name| name.to_string_lossy().into_owned()));
    let dated = names.iter().position(|name| first_date(name).is_some());
    if let Some(name) = names.get_mut(dated.unwrap_or(0)) {
        *name = stem(name);
    }
    names.extend(hosts_of(own_part).unwrap_or_default());
    names
}

fn top_entries(folder: &Path) -> io::Result<BTreeMap<PathBuf, bool>> {
    let mut entries = BTreeMap::new();
    let mut inside = PathBuf::new();
    loop {
        let listing = match folder.join(&inside).read_dir() {
            Ok(listing) => listing,
            // The backup names what it cannot read.
            Err(_) if !entries.is_empty() => return Ok(entries),
            Err(e) => return Err(e),
        };
        let mut found = Vec::new();
        for entry in listing.take(ENTRIES_MAX + 1) {
            let entry = entry?;
            found.push((inside.join(entry.file_name()), entry.file_type()?.is_dir()));
        }
        if found.len() <= ENTRIES_MAX {
            entries.extend(found.iter().cloned());
        }
        let [(only, true)] = &found[..] else { return Ok(entries) };
        inside.clone_from(only);
    }
}

impl BackupOutline {
    /// `own_part` is the outermost folder of the path that not all backups share.
    pub fn of(folder: &Path, own_part: &Path) -> io::Result<Self> {
        Ok(Self { label: label(folder, own_part), entries: top_entries(folder)? })
    }

    fn lacks<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a PathBuf, &'a bool)> {
        other.entries.iter().filter(|(path, _)| !self.entries.contains_key(*path))
    }

    /// Whether this can be the next date after `last`. `later` are the backups that follow this one.
    fn continues(&self, last: &Self, later: &[Self]) -> bool {
        if self.label != last.label {
            return false;
        }
        let lacking = Vec::from_iter(self.lacks(last));
        let returns = |path: &PathBuf| later.iter().any(|it| it.label == self.label && it.entries.contains_key(path));
        // Single files come and go. A folder that comes back was not deleted, but belongs to another command.
        let lacks_all = lacking.len() == last.entries.len();
        let alternates = lacking.iter().any(|(path, is_dir)| (**is_dir || lacks_all) && returns(path));
        let lacks_much = lacking.iter().any(|(_, is_dir)| **is_dir) && 2 * lacking.len() >= last.entries.len();
        !alternates && !lacks_much
    }
}

/// The series of each backup, which are given by their dates. They count from 1, and the one with the newest date is
/// the last.
pub(super) fn numbers(all: &[BackupOutline]) -> Vec<usize> {
    let mut series = Vec::<Vec<usize>>::new();
    for (at, outline) in all.iter().enumerate() {
        let fitting = series.iter().enumerate().filter_map(|(index, members)| {
            let last = &all[*members.last()?];
            let distance = outline.lacks(last).count() + last.lacks(outline).count();
            outline.continues(last, &all[at + 1..]).then_some((distance, index))
        });
        match fitting.min() {
            Some((_, index)) => series[index].push(at),
            None => series.push(vec![at]),
        }
    }
    series.sort_by_key(|members| members.last().copied());
    let mut numbers = vec![0; all.len()];
    for (index, members) in series.iter().enumerate() {
        for at in members {
            numbers[*at] = index + 1;
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each backup is its folder, and its files with spaces between them.
    fn series(backups: &[(&str, &str)]) -> Vec<usize> {
        let dir = tempfile::tempdir().unwrap();
        let mut folders = Vec::new();
        for (folder, files) in backups {
            let folder = dir.path().join(folder);
            for file in files.split(' ').map(|file| folder.join(file)) {
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, "").unwrap();
            }
            folders.push(folder);
        }
        let outline = |folder: &PathBuf| BackupOutline::of(folder, super::super::own_part(folder, &folders)).unwrap();
        numbers(&Vec::from_iter(folders.iter().map(outline)))
    }

    fn by_content(all: &[&str]) -> Vec<usize> {
        let names = ["2024-05-01", "2024-05-02", "2024-05-03", "2024-05-04"];
        series(&Vec::from_iter(names.into_iter().zip(all.iter().copied())))
    }

    fn by_name(all: &[&str]) -> Vec<usize> {
        series(&Vec::from_iter(all.iter().map(|name| (*name, "Documents/a"))))
    }

    #[test]
    fn backups_of_other_folders_are_other_series() {
        for pair in [
            ["Documents/a", "Pictures/b"],
            ["home/ann/Documents/a", "home/ann/Pictures/b"],
            ["Documents/a Music/b Pictures/c", "Documents/a Music/b"],
            ["Documents/a Music/b Pictures/c", "Pictures/c"],
            ["mail.tar", "shop.sql"],
        ] {
            assert_eq!(by_content(&[pair, pair].concat()), [1, 2, 1, 2], "{pair:?}");
        }
        assert_eq!(by_content(&["Documents/a", "Documents/b", "Pictures/c"]), [1, 1, 2]);
        assert_eq!(by_content(&["Documents/a", "Pictures/c", "Documents/a"]), [2, 1, 2]);
    }

    #[test]
    fn everyday_changes_begin_no_series() {
        assert_eq!(by_content(&["A/a B/b C/c lock", "A/a B/b C/c D/d", "A/a B/b D/d lock"]), [1, 1, 1]);
        assert_eq!(by_content(&["dump-1", "dump-2", "dump-3"]), [1, 1, 1]);
        assert_eq!(by_name(&["weekly.0/localhost", "daily.1/localhost", "daily.0/localhost"]), [1, 1, 1]);
        assert_eq!(by_name(&["2024-01-01T03:00:00Z/home", "2024-07-01T03:00:00+01:00/home"]), [1, 1]);
    }

    #[test]
    fn backups_under_other_names_are_other_series() {
        for all in [
            ["pc1-2024-05-01", "pc2-2024-05-02", "pc1-2024-05-03"],
            ["2024-05-01-desk", "2024-05-02-laptop", "2024-05-03-desk"],
            ["desk-20240501", "laptop-20240502", "desk-20240503"],
            ["hosts/desk/2024-05-01", "hosts/laptop/2024-05-02", "hosts/desk/2024-05-03"],
            ["2024-05-01/home/ann", "2024-05-02/home/bo", "2024-05-03/home/ann"],
        ] {
            assert_eq!(by_name(&all), [2, 1, 2], "{all:?}");
        }
    }
}
