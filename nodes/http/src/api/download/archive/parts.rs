//! A download cannot be resumed, so a large folder comes in parts. Each is an archive of its own.
//!
//! The entries are split into parts in path order, by their sizes alone. So the node keeps nothing between two
//! requests, and a part has the same files each time, as long as `on` names a state that cannot change.

use std::time::Duration;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_ops::text::units::{count, show_path, utc_time};
use zoneward_restore::history::History;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::tree::entry::{EntryKind, Meta};
use zoneward_zone::errors::ZoneError;

use super::{DownloadAccess, no_folder};
use crate::api::Problem;
use crate::api::download::missing_in;
use crate::api::file_jobs::{FileJobLane, FileJobPending, run_job_at};
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::queries::files::{checkpoint, chosen, stored_name};

/// Bytes of a part, unless another size is asked for. It fits on FAT32, and needs no ZIP64.
pub const PART_SIZE: u64 = 2 << 30;
const PART_SIZE_MIN: u64 = 1 << 20;
/// Each entry counts for so many bytes more. That covers its headers, and keeps a usual part below 65,535 entries.
const ENTRY_COST: u64 = 36 << 10;
/// Parts that are listed.
const PARTS_MAX: usize = 10_000;

/// Gives each entry of a folder the number of its part, from 1.
pub struct ArchiveSplitter {
    size: u64,
    number: u64,
    filled: u64,
    has_file: bool,
}

impl ArchiveSplitter {
    pub fn new(size: u64) -> Self {
        Self { size, number: 1, filled: 0, has_file: false }
    }

    /// A file is never split, so a very large one is a part by itself.
    pub fn part_of(&mut self, meta: &Meta) -> u64 {
        let cost = meta.size.saturating_add(ENTRY_COST);
        if self.filled.saturating_add(cost) > self.size && (self.has_file || self.filled >= self.size) {
            *self = Self { number: self.number + 1, ..Self::new(self.size) };
        }
        self.filled = self.filled.saturating_add(cost);
        self.has_file |= is_file(meta);
        self.number
    }
}

pub fn is_file(meta: &Meta) -> bool {
    matches!(meta.kind, EntryKind::File | EntryKind::HardLink)
}

pub fn part_size(asked: Option<u64>) -> Result<u64, Problem> {
    match asked.unwrap_or(PART_SIZE) {
        ..PART_SIZE_MIN => Err(Problem::value("part_size", "the part size must be at least 1 MiB")),
        size => Ok(size),
    }
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ArchivePart)]
pub struct PartView {
    /// From 1.
    pub number: u64,
    pub files: u64,
    /// The sizes of its files. The archive is a little larger.
    pub bytes: u64,
    /// The path of its first file inside the folder. Empty if it has only folders.
    pub first: String,
}

/// The parts of a folder's archive.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ArchiveParts)]
pub struct PartsView {
    pub of: String,
    /// Give this as `on` with each part: a checkpoint's number or a time. It is `latest` only for a single part.
    pub on: String,
    /// The time of that checkpoint or recovery point.
    #[schema(format = DateTime)]
    pub at: String,
    pub part_size: u64,
    /// Set while the files are counted. `parts` is empty then.
    pub reading: Option<FileJobPending>,
    pub parts: Vec<PartView>,
    /// The sources that may have suspect files here.
    pub alarms: Vec<AlarmView>,
}

#[derive(Clone)]
struct Counted {
    parts: Vec<PartView>,
    taken: Vec<TakenView>,
    /// A time that selects this exact state, if it has recovery points.
    fixed_ms: Option<u64>,
}

pub async fn parts(
    reader: DownloadAccess<'_>,
    of: &str,
    on: Option<&str>,
    size: Option<u64>,
    timeout: Duration,
) -> Result<PartsView, Problem> {
    let (api, share) = reader;
    let name = stored_name("of", of)?;
    let part_size = part_size(size)?;
    let (id, mut when) = chosen(&api.now(), on).map(|(c, when)| (c.id, when))?;
    let ask = |when: RestoreTime| {
        let state = (id, when, vec![name.clone()]);
        run_job_at(reader, (FileJobLane::Size, timeout), state, (name.clone(), part_size), cut)
    };
    let mut counted = ask(when).await?;
    // The newest recovery point may change before the second part.
    if when == RestoreTime::Newest
        && let Ok(Ok(newest)) = &counted
        && newest.parts.len() > 1
    {
        when = newest.fixed_ms.map_or(RestoreTime::Checkpoint, RestoreTime::At);
        counted = ask(when).await?;
    }
    let (seq, date_ms) = checkpoint(&api.now(), Some(&id.to_string())).map(|c| (c.seq, c.date_ms()))?;
    let on = match when {
        RestoreTime::Checkpoint => seq.to_string(),
        RestoreTime::Newest => "latest".into(),
        RestoreTime::At(ms) => utc_time(ms),
    };
    let at = utc_time(when.at_ms().unwrap_or(date_ms));
    let view = PartsView { of: show_path(&name), on, at, part_size, ..PartsView::default() };
    let Counted { parts, taken, fixed_ms } = match counted {
        Ok(counted) => counted?,
        Err(reading) => return Ok(PartsView { reading: Some(reading), ..view }),
    };
    let alarms = alarms::around((api, share), (id, when), &taken, &[name]);
    Ok(PartsView { parts, alarms, at: fixed_ms.map_or(view.at.clone(), utc_time), ..view })
}

fn cut(
    view: &ZoneAtTime,
    history: &History,
    (name, size): (Vec<u8>, u64),
) -> Result<Result<Counted, Problem>, ZoneError> {
    let mut cutter = ArchiveSplitter::new(size);
    let mut parts: Vec<PartView> = Vec::new();
    for entry in history.subtree(&view.zone, view.checkpoint, &name)? {
        let entry = entry?;
        if entry.path.is_empty() && entry.meta.kind != EntryKind::Dir {
            return Ok(Err(no_folder()));
        }
        let number = cutter.part_of(&entry.meta);
        if number > PARTS_MAX as u64 {
            let why =
                t!("the archive would have more than {} parts: choose a larger part size", count(PARTS_MAX as u64));
            return Ok(Err(Problem::value("part_size", why)));
        }
        if number > parts.len() as u64 {
            parts.push(PartView { number, ..PartView::default() });
        }
        if is_file(&entry.meta)
            && let Some(part) = parts.last_mut()
        {
            if part.files == 0 {
                part.first = show_path(&entry.path);
            }
            part.files += 1;
            part.bytes = part.bytes.saturating_add(entry.meta.size);
        }
    }
    if parts.is_empty() {
        return Ok(Err(missing_in(&view.zone, view.checkpoint, &name)));
    }
    let taken = TakenView::all(view.zone.state(), view.zone.node(), &view.taken);
    Ok(Ok(Counted { parts, taken, fixed_ms: fixed_time(view) }))
}

/// `None` also if the recovery points of two sources end at different times: one does not cover the later time.
fn fixed_time(view: &ZoneAtTime) -> Option<u64> {
    view.moment_ms()?;
    let newest_ms = view.taken.iter().map(|taken| taken.at_ms).max()?;
    let is_covered = view.taken.iter().all(|taken| !taken.is_moment || taken.at_ms == newest_ms);
    if is_covered { Some(newest_ms) } else { None }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::tree::entry::Stamp;

    use super::*;

    /// The parts of files of these sizes in KiB. `None` is a folder.
    fn numbers(sizes: &[Option<u64>]) -> Vec<u64> {
        let mut cutter = ArchiveSplitter::new(PART_SIZE_MIN);
        let time = Stamp::default();
        let meta = |size: &Option<u64>| {
            let kind = if size.is_some() { EntryKind::File } else { EntryKind::Dir };
            let size = size.unwrap_or(0) << 10;
            Meta { kind, mode: 0, uid: 0, gid: 0, mtime: time, ctime: time, ino: 0, nlink: 1, size, rdev: (0, 0) }
        };
        sizes.iter().map(|size| cutter.part_of(&meta(size))).collect()
    }

    #[test]
    fn a_part_is_limited_in_bytes_and_in_names_and_a_large_file_comes_alone() {
        assert_eq!(numbers(&[None, Some(400), Some(400), Some(400), Some(5000), Some(0)]), [1, 1, 1, 2, 3, 4]);
        assert_eq!(numbers(&[None, None, Some(5000)]), [1, 1, 1]);
        assert_eq!(numbers(&[None; 100]).last(), Some(&4));
    }
}
