//! An archive that lacks something must say so, also to a person who opens it a year later. So it ends with a text file
//! that lists what is missing, and what has another name. Without such entries, it has no such file.

use std::io::{self, Write};
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::Task;
use zoneward_ops::i18n::{Lang, translated};
use zoneward_ops::text::units::{count, show_path};
use zoneward_restore::history::History;
use zoneward_restore::sources_of;
use zoneward_restore::tree::below;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::entry::Stamp;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within;

use super::spool::ArchiveSpool;
use super::writer::{ZipHeader, ZipWriter};
use crate::api::share::deleted_around;

/// Bytes of each list that stay in memory.
const MEMORY_MAX: usize = 1 << 20;

#[derive(Clone, Copy)]
pub enum ArchiveNote {
    Unreadable,
    Torn,
    NotStored,
    Renamed,
    Special,
}

/// In the order of [`ArchiveNote`].
const HEADINGS: [&str; 5] = [
    "These files are missing, because they cannot be read from the checkpoint.",
    "These files changed while they were being backed up, and may be corrupt. A restore also provides their last \
     intact versions.",
    "These paths were skipped during the backup. The archive contains an older version if there is one.",
    "These paths were renamed in the archive, for compatibility with Windows and macOS.",
    "These links and special files are not in the archive. Use a restore to get them.",
];

pub struct ArchiveNotes {
    lang: Lang,
    lists: [ArchiveSpool; 5],
}

impl ArchiveNotes {
    pub fn new(lang: Lang, scratch: &Path) -> Self {
        Self { lang, lists: std::array::from_fn(|_| ArchiveSpool::new(scratch.to_owned(), MEMORY_MAX)) }
    }

    pub fn add(&mut self, note: ArchiveNote, line: &str) -> io::Result<()> {
        let list = &mut self.lists[note as usize];
        if list.is_empty() {
            list.push(format!("{}\n\n", translated(self.lang, HEADINGS[note as usize])).as_bytes())?;
        }
        list.push(format!("{line}\n").as_bytes())
    }

    /// `why` is in English.
    pub fn add_with_reason(&mut self, note: ArchiveNote, path: &str, why: &Text) -> io::Result<()> {
        let line = format!("{path}: {}", translated(self.lang, why));
        self.add(note, &line)
    }

    /// Adds what the backups of the sources in and around a folder have left out.
    pub fn add_gaps(&mut self, zone: &Zone, history: &History, on: CheckpointId, folder: &[u8]) -> io::Result<()> {
        let state = zone.state();
        let closed = history.closed(on);
        for warning in deleted_around(zone, on, folder) {
            self.add_with_reason(ArchiveNote::Unreadable, &show_path(folder), &warning)?;
        }
        for held in sources_of(zone, on) {
            let is_inside = is_within(&held.name, folder);
            if !is_inside && !is_within(folder, &held.name) {
                continue;
            }
            let source = show_path(&held.name);
            if closed.iter().any(|closed| closed.source == held.source) {
                self.add_with_reason(
                    ArchiveNote::Unreadable,
                    &source,
                    &t!("this source can only be read with the owner's key"),
                )?;
                continue;
            }
            let Some(task) = state.checkpoints.get(&on).and_then(|c| c.task(held.source)) else { continue };
            let inner = if is_inside { String::new() } else { show_path(below(folder, &held.name)) };
            self.add_unread(task, &source, &inner)?;
            // No catalog has the names that a pattern excluded.
            if is_inside
                && task.stats.excluded > 0
                && let Some(record) = state.source_ever(held.source)
            {
                self.add_with_reason(ArchiveNote::NotStored, &source, &t!("everything that its settings exclude"))?;
                for pattern in &record.excludes {
                    self.add(ArchiveNote::NotStored, &format!("    {}", show_path(pattern.as_bytes())))?;
                }
            }
        }
        Ok(())
    }

    /// `inner` is the archive's folder as a path in the source.
    fn add_unread(&mut self, task: &Task, source: &str, inner: &str) -> io::Result<()> {
        // The first warnings of a backup name the paths that it could not read.
        let named = (task.warnings.len() as u64).min(task.stats.unread);
        for warning in task.warnings.iter().take(named as usize) {
            if let Some((path, why)) = warning.english().split_once(": ")
                && concerns(warning.english(), inner)
            {
                let path = format!("{}/{path}", source.trim_end_matches('/'));
                // A recovery point names its late files without a reason.
                let why = match warning.argument("why") {
                    _ if why.is_empty() => t!("its last change was not stored"),
                    Some(why) => why.clone(),
                    None => Text::plain(why),
                };
                self.add_with_reason(ArchiveNote::NotStored, &path, &why)?;
            }
        }
        if task.stats.unread > named {
            let why = t!("{} more paths could not be read", count(task.stats.unread - named));
            self.add_with_reason(ArchiveNote::NotStored, source, &why)?;
        }
        if !task.stats.is_whole() {
            self.add_with_reason(ArchiveNote::NotStored, source, &t!("the backup ended before all files were stored"))?;
        }
        Ok(())
    }

    pub fn write(&self, zip: &mut ZipWriter<impl Write>, name: &str, mtime: Stamp) -> io::Result<()> {
        let lists: Vec<&ArchiveSpool> = self.lists.iter().filter(|list| !list.is_empty()).collect();
        if lists.is_empty() {
            return Ok(());
        }
        let len_max = lists.iter().map(|list| list.len() + 1).sum();
        let mut file = zip.file(ZipHeader { name, mode: 0o644, mtime, len_max });
        for (at, list) in lists.iter().enumerate() {
            if at > 0 {
                file.write(b"\n")?;
            }
            list.read(|bytes| file.write(bytes))?;
        }
        file.finish()
    }
}

/// Whether a warning is about a path in the folder, or around it. A path may itself hold the `: ` that ends it.
fn concerns(warning: &str, folder: &str) -> bool {
    let is_under = |path: &str, top: &str| top.is_empty() || is_within(path.as_bytes(), top.as_bytes());
    let mut paths = warning.match_indices(": ").map(|(end, _)| &warning[..end]);
    paths.any(|path| is_under(path, folder) || is_under(folder, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_concerns_the_folders_in_and_around_its_path() {
        let of = |folder| concerns("a/b: c: cannot list: no", folder);
        assert_eq!(["", "a", "a/b: c", "a/b: c/d"].map(of), [true; 4]);
        assert_eq!(["ab", "a/c"].map(of), [false; 2]);
    }
}
