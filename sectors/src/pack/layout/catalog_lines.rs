//! Decides which line the catalog gets for each path, and fills the report. Reading a file may have failed, or the file
//! may have changed meanwhile.
//!
//! An unreadable path keeps its last version: a full layer repeats the base's entry, and any other layer has no line
//! for it. A hard link shares the fate of its first name, because it must never point to a missing entry. An entry
//! whose times may hide a change gets the inode 0, so that the next backup reads it again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_base::message::Text;

use super::{SectorFiller, UnreadPathAction};
use crate::limits::CATALOG_PART_MAX;
use crate::pack::repack::UnmovedContent;
use crate::pack::unit::UnitEvent;
use crate::pack::work::{LargeEnd, LargeFile};
use crate::pack::{PackContext, PackError, REPORT_MAX, SectorSupply};
use crate::path_display::show_path;
use crate::scan::walk::FallbackEntry;
use crate::tree::entry::{Entry, EntryKind, Extent, Meta};
use crate::tree::extents::Extents;

/// Why a hard link could not be stored.
const NO_HOLDER: &str =
    "a file with hard links is read through its first name, which no longer exists or cannot be read";

impl<S: SectorSupply> SectorFiller<'_, S> {
    pub(super) fn news(&mut self, news: UnitEvent, shared: &PackContext<'_>) -> Result<(), PackError> {
        match news {
            UnitEvent::Entry(entry) => self.write_new(entry, &FallbackEntry::default(), shared),
            UnitEvent::Link(link, fallback) if self.has_failed(&link.link) => {
                self.unread(link.path, NO_HOLDER.into(), fallback)
            }
            UnitEvent::Link(link, fallback) => self.write_new(link, &fallback, shared),
            // The first name's content is lost, and was to be stored again.
            UnitEvent::Kept(link) if link.meta.kind == EntryKind::HardLink && self.has_failed(&link.link) => {
                let path = link.path.clone();
                self.unread(path, NO_HOLDER.into(), FallbackEntry { lost: None, line: Some(Arc::new(link)) })
            }
            UnitEvent::Kept(entry) => self.write_again(&entry),
            UnitEvent::Moved(entry, unmoved) => {
                self.unmoved(unmoved);
                self.write_again(&entry)
            }
            UnitEvent::Unmoved(unmoved) => {
                self.unmoved(Some(unmoved));
                Ok(())
            }
            UnitEvent::MovedLarge(mut entry, unmoved) => {
                entry.extents = self.take_extents();
                self.unmoved(unmoved);
                self.write_again(&entry)
            }
            UnitEvent::Gone(path) => {
                self.line(|part| part.push_gone(&path), CATALOG_PART_MAX)?;
                Ok(())
            }
            UnitEvent::Extents(extents) => {
                if let Some(current) = &mut self.current {
                    for extent in extents {
                        current.extents.push(extent);
                    }
                }
                Ok(())
            }
            UnitEvent::Overlaps(_) => Ok(()),
            UnitEvent::Hashes { hashes, shares } => {
                if let Some(current) = &mut self.current {
                    current.tracker.add(&hashes, shares);
                }
                Ok(())
            }
            UnitEvent::LargeEnd(large, end) => self.large_end(&large, end, shared),
            UnitEvent::Failed { path, error, fallback } if error.kind() == std::io::ErrorKind::NotFound => {
                self.report.vanished += 1;
                // Its hard links would point to nothing: they wait for the next backup.
                self.fall_back(path, fallback)
            }
            UnitEvent::Failed { path, error, fallback } => self.unread(path, Text::of(&error), fallback),
            UnitEvent::Unsteady(path) => {
                self.unsteady(path);
                Ok(())
            }
        }
    }

    fn unmoved(&mut self, unmoved: Option<UnmovedContent>) {
        let Some(unmoved) = unmoved else { return };
        self.report.unmoved_bytes += unmoved.bytes;
        self.report.unmoved_why.get_or_insert(unmoved.why);
    }

    fn unsteady(&mut self, path: Vec<u8>) {
        self.report.unsteady_count += 1;
        if self.report.unsteady.len() < REPORT_MAX {
            self.report.unsteady.push(path);
        }
    }

    /// Reports a path as unreadable, and keeps its last version.
    fn unread(&mut self, path: Vec<u8>, why: Text, fallback: FallbackEntry) -> Result<(), PackError> {
        self.report.unread_count += 1;
        if self.report.unread.len() < REPORT_MAX {
            self.report.unread.push((path.clone(), why));
        }
        let lost = fallback.lost;
        self.fall_back(path.clone(), fallback)?;
        if self.action_of(&path) == Some(UnreadPathAction::Unlisted) {
            self.report.lacking.push((path, lost));
        }
        Ok(())
    }

    /// `None` unless reading the path has failed.
    fn action_of(&self, path: &[u8]) -> Option<UnreadPathAction> {
        self.current.as_ref()?.failed.get(path).copied()
    }

    fn has_failed(&self, path: &[u8]) -> bool {
        self.action_of(path).is_some()
    }

    /// Writes the base's entry in place of one that could not be read, if the layer is a full one and the base has any.
    fn fall_back(&mut self, path: Vec<u8>, fallback: FallbackEntry) -> Result<(), PackError> {
        if let Some(bytes) = fallback.lost {
            self.report.absent += 1;
            self.report.absent_bytes += bytes;
        }
        let line = match fallback.line {
            // A hard link stays only if the entry that it links to was written again too.
            Some(link)
                if link.meta.kind == EntryKind::HardLink
                    && self.action_of(&link.link) != Some(UnreadPathAction::Rewritten) =>
            {
                None
            }
            line => line,
        };
        let planned_action = if line.is_some() { UnreadPathAction::Rewritten } else { UnreadPathAction::Unlisted };
        if let Some(current) = &mut self.current {
            current.failed.insert(path, planned_action);
        }
        match line {
            Some(line) => self.write_again(&line),
            None => Ok(()),
        }
    }

    /// Takes the extents of the large file under way, and begins a new list.
    fn take_extents(&mut self) -> Extents {
        let next = self.table.extents();
        match &mut self.current {
            Some(current) => std::mem::replace(&mut current.extents, next).finish(),
            None => Extents::default(),
        }
    }

    /// Ends one reading of a large file. Its entry is written, unless it failed or is read again.
    fn large_end(&mut self, large: &Arc<LargeFile>, end: LargeEnd, shared: &PackContext<'_>) -> Result<(), PackError> {
        let extents = self.take_extents();
        let mut first_reading = None;
        if let Some(current) = &mut self.current {
            current.tracker.end(large.tracking, &extents, &end, &shared.hasher);
            first_reading = current.first_reading.take();
        }
        if let Some(error) = end.error {
            return self.unread(large.path.clone(), Text::of(&error), large.fallback.clone());
        }
        if end.again {
            if end.full
                && let Some(current) = &mut self.current
            {
                current.first_reading = Some((large.clone(), extents));
            }
            return Ok(());
        }
        let mut entry = Entry {
            path: large.path.clone(),
            meta: large.meta,
            xattrs: large.xattrs.clone(),
            link: Vec::new(),
            extents,
            unsteady: end.unsteady,
            form: end.form,
        };
        if end.unsteady {
            if end.full
                && let Some((first, first_extents)) = first_reading
                && first.path == large.path
                && begins_with(&entry.extents, &first_extents)
            {
                // The file was only appended to, so the first reading is consistent. The next backup reads it again.
                entry.meta = Meta { ino: 0, ..first.meta };
                entry.extents = first_extents;
                entry.unsteady = false;
            } else {
                self.unsteady(large.path.clone());
            }
        }
        self.write_new(entry, &large.fallback, shared)
    }

    /// Writes an entry that was just read. If no catalog part can hold it, it counts as unreadable.
    fn write_new(
        &mut self,
        mut entry: Entry,
        fallback: &FallbackEntry,
        shared: &PackContext<'_>,
    ) -> Result<(), PackError> {
        if shared.settings.is_racy(&entry.meta) || entry.unsteady {
            // It may change once more within the same tick of the clock. The inode 0 makes the next backup read it
            // again.
            entry.meta.ino = 0;
        }
        let fits = self.write_entry(&entry, self.bounds.part_len)?;
        if !fits {
            return self.unread(entry.path, t!("it has too many extents for one catalog part"), fallback.clone());
        }
        self.report.entries += 1;
        if entry.may_be_damaged() {
            self.report.odd += 1;
        }
        shared.progress.entries.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes the entry of an earlier backup again. It is kept even if it is too long for earlier releases.
    fn write_again(&mut self, entry: &Entry) -> Result<(), PackError> {
        let fits = self.write_entry(entry, CATALOG_PART_MAX)?;
        if fits { Ok(()) } else { Err(PackError::TooLong(show_path(&entry.path))) }
    }
}

/// Whether the second reading of a file begins with the content of the first. Unreadable lists never match.
fn begins_with(second: &Extents, first: &Extents) -> bool {
    if second.len() < first.len() {
        return false;
    }
    for (index, pair) in second.iter().zip(first).enumerate() {
        let is_last = index + 1 == first.len();
        let is_same = match pair {
            (
                Ok(Extent::Data { len, fingerprint, .. }),
                Ok(Extent::Data { len: first_len, fingerprint: first_fingerprint, .. }),
            ) => len == first_len && fingerprint == first_fingerprint,
            // A hole at the end may have grown.
            (Ok(Extent::Hole(len)), Ok(Extent::Hole(first_len))) if is_last => len >= first_len,
            (Ok(Extent::Hole(len)), Ok(Extent::Hole(first_len))) => len == first_len,
            _ => false,
        };
        if !is_same {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_was_only_appended_to_if_its_first_extents_came_again() {
        let data =
            |sector: u32, len: u64, content: u8| Extent::Data { sector, offset: 0, len, fingerprint: [content; 32] };
        let first = Extents::from(vec![Extent::Hole(5), data(1, 10, 1), Extent::Hole(5)]);
        let cases = [
            (vec![Extent::Hole(5), data(1, 10, 1), Extent::Hole(5)], true),
            (vec![Extent::Hole(5), data(2, 10, 1), Extent::Hole(5), data(2, 3, 2)], true),
            (vec![Extent::Hole(5), data(1, 10, 1), Extent::Hole(6)], true),
            (vec![Extent::Hole(5), data(1, 10, 1), Extent::Hole(4)], false),
            (vec![Extent::Hole(6), data(1, 10, 1), Extent::Hole(5)], false),
            (vec![Extent::Hole(5), data(1, 10, 2), Extent::Hole(5)], false),
            (vec![Extent::Hole(5), data(1, 11, 1), Extent::Hole(5)], false),
            (vec![Extent::Hole(5), data(1, 10, 1), data(1, 5, 0)], false),
            (vec![Extent::Hole(5), data(1, 10, 1)], false),
        ];
        for (case, (second, expected)) in cases.into_iter().enumerate() {
            assert_eq!(begins_with(&Extents::from(second), &first), expected, "case {case}");
        }
    }
}
