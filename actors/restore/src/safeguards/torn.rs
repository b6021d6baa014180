//! A file that kept changing during its backup is *torn*: it may mix two states. It is restored under its own name,
//! because it is the newest data and belongs with the files around it. Its last intact version is restored beside it,
//! as `NAME.intact-DATE`, and both are reported.
//!
//! The intact version gets the owner and the permissions of the torn one, so it is never more widely readable.
//!
//! The files of a running database server may each be intact, and still not fit together. They are reported too.

use std::collections::VecDeque;

use zoneward_base::message::Text;
use zoneward_model::records::Task;
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::restore::{RestoreReport, TornFile, WantedEntry};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, is_at_or_below, path_cmp};
use zoneward_sources::kinds::folder::tree::server_file_in;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::seek::Seeker;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::chain;

use crate::tree::{below, join};
use crate::{HeldSource, date};

/// The longest file name that common file systems take, in bytes.
const NAME_LEN_MAX: usize = 255;

/// Finds the intact versions of torn files in earlier checkpoints.
struct IntactVersions<'a> {
    zone: &'a Zone,
    seeker: Seeker,
    checkpoint: CheckpointId,
    /// The locations of the stream's top in the checkpoint's tree, and of the sources.
    place: Vec<u8>,
    sources: Vec<(Vec<u8>, &'a HeldSource)>,
}

/// Notes the torn files in a stream of entries.
#[derive(Default)]
pub(crate) struct TornFiles<'a> {
    intact: Option<IntactVersions<'a>>,
    /// The path of the stream's top below the destination.
    top: Vec<u8>,
    torn: Vec<TornFile>,
    /// The displayed paths of the files that mark the folders of database servers.
    server_files: Vec<String>,
    /// The paths of those that were found.
    servers: Vec<Vec<u8>>,
    /// Torn files whose earlier versions could not be looked up, with the reason.
    unread: Vec<(Vec<u8>, Text)>,
    /// If the top itself is torn: the path below the destination for its intact version, and the entry to restore
    /// there.
    pub beside_top: Option<(Vec<u8>, Entry)>,
}

impl<'a> TornFiles<'a> {
    /// For a destination that must have exactly the stored files.
    pub fn only_named(top: &[u8]) -> Self {
        Self { top: top.to_vec(), ..Self::default() }
    }

    pub fn with_intact_versions(
        (zone, opener): (&'a Zone, &SectorOpener),
        checkpoint: CheckpointId,
        place: Vec<u8>,
        sources: Vec<(Vec<u8>, &'a HeldSource)>,
        top: &[u8],
    ) -> Self {
        let seeker = zone.catalogs(opener).seeker();
        let mut server_files = Vec::new();
        for (at, held) in &sources {
            let task = zone.state().checkpoints.get(&checkpoint).and_then(|record| record.task(held.source));
            for file in
                task.iter().flat_map(|task| task.warnings.iter()).filter_map(|text| server_file_in(text.english()))
            {
                server_files.push(if at.is_empty() { file.to_owned() } else { format!("{}/{file}", show_path(at)) });
            }
        }
        let intact = Some(IntactVersions { zone, seeker, checkpoint, place, sources });
        Self { intact, server_files, ..Self::only_named(top) }
    }

    /// The entries, with the intact versions among them in path order.
    pub fn added_to(
        &mut self,
        wishes: impl Iterator<Item = Result<WantedEntry, CatalogError>>,
    ) -> impl Iterator<Item = Result<WantedEntry, CatalogError>> {
        let mut wishes = wishes.peekable();
        let mut waiting: VecDeque<Entry> = VecDeque::new();
        std::iter::from_fn(move || {
            let is_intact_next = match (waiting.front(), wishes.peek()) {
                (Some(intact), Some(Ok(next))) => path_cmp(&intact.path, &next.entry.path).is_le(),
                (intact, _) => intact.is_some(),
            };
            if is_intact_next {
                let intact = waiting.pop_front()?;
                // The backup has the copy that an earlier restore made.
                let stored = wishes.next_if(|next| matches!(next, Ok(next) if next.entry.path == intact.path));
                return stored.or(Some(Ok(intact.into())));
            }
            let wish = wishes.next()?;
            if let Ok(wish) = &wish
                && !self.server_files.is_empty()
                && let Some(intact) = &self.intact
                && self.server_files.contains(&show_path(&join(&intact.place, &wish.entry.path)))
            {
                self.servers.push(join(&self.top, &wish.entry.path));
            }
            if let Ok(wish) = &wish
                && wish.entry.unsteady
                && let Some(intact) = self.note(&wish.entry)
            {
                waiting.insert(waiting.partition_point(|other| path_cmp(&other.path, &intact.path).is_lt()), intact);
            }
            Some(wish)
        })
    }

    pub fn report(self, report: &mut RestoreReport) {
        for file in self.torn {
            report.note_torn(file);
        }
        for path in self.servers {
            let why = "the files of this database server were copied one by one, and may be inconsistent. Restore the server from its own source, if it has one";
            report.warn(&path, why.into());
        }
        for (path, why) in self.unread {
            report.warn(&path, t!("cannot read its earlier versions: {why}"));
        }
    }

    /// Records a torn file, and returns the entry to add to the stream.
    fn note(&mut self, torn: &Entry) -> Option<Entry> {
        let path = join(&self.top, &torn.path);
        let found = self.intact.as_ref().map_or(Ok(None), |intact| intact.find(torn)).unwrap_or_else(|e| {
            self.unread.push((path.clone(), chain(&e)));
            None
        });
        let Some((suffix, intact)) = found else {
            self.torn.push(TornFile { path, intact: None });
            return None;
        };
        let beside = with_suffix(&path, &suffix);
        self.torn.push(TornFile { path, intact: Some(beside.clone()) });
        let meta = Meta { size: intact.meta.size, mtime: intact.meta.mtime, ino: 0, nlink: 1, ..torn.meta };
        let intact = Entry { path: below(&beside, &self.top).to_vec(), meta, xattrs: torn.xattrs.clone(), ..intact };
        if torn.path.is_empty() {
            self.beside_top = Some((beside, Entry { path: Vec::new(), ..intact }));
            return None;
        }
        Some(intact)
    }
}

impl IntactVersions<'_> {
    /// The last intact version of a torn file, and the suffix for its name.
    fn find(&self, torn: &Entry) -> Result<Option<(String, Entry)>, ZoneError> {
        let place = join(&self.place, &torn.path);
        for (at, held) in &self.sources {
            if !is_at_or_below(&place, at) {
                continue;
            }
            let path = below(&place, at);
            let Some(intact) = self.last_intact(held, path)? else { continue };
            let mut suffix =
                format!(".intact-{}", date(u64::try_from(intact.meta.mtime.secs).unwrap_or(0).saturating_mul(1000)));
            let catalog = self.seeker.chain(self.zone.state(), &held.layers)?;
            let is_other =
                |stored: Entry| (stored.meta.size, stored.meta.mtime) != (intact.meta.size, intact.meta.mtime);
            while !path.is_empty() && catalog.get(&with_suffix(path, &suffix))?.is_some_and(is_other) {
                suffix.push('_');
            }
            return Ok(Some((suffix, intact)));
        }
        Ok(None)
    }

    /// Looks back through the backups of one source, as far as they have the file.
    fn last_intact(&self, held: &HeldSource, path: &[u8]) -> Result<Option<Entry>, ZoneError> {
        for (layers, is_complete) in self.earlier_catalogs(held) {
            let catalog = self.seeker.chain(self.zone.state(), layers)?;
            let entry = match catalog.get(path)? {
                Some(link) if link.meta.kind == EntryKind::HardLink => catalog.get(&link.link)?,
                entry => entry,
            };
            match entry {
                Some(entry) if entry.meta.kind == EntryKind::File && !entry.unsteady => return Ok(Some(entry)),
                None if is_complete => break,
                _ => {}
            }
        }
        Ok(None)
    }

    /// The catalogs of a source before the restored one, the newest first. Each comes with whether a file that it lacks
    /// did not exist.
    fn earlier_catalogs<'s>(&'s self, held: &'s HeldSource) -> Vec<(&'s [LayerId], bool)> {
        let state = self.zone.state();
        let mut all = Vec::new();
        // A recovery point of a continuous source is one more layer on its backup, and hides that backup's record.
        if let Some((last, base)) = held.layers.split_last()
            && !base.is_empty()
            && state.source_ever(held.source).is_some_and(|source| source.continuous)
            && state.layers.get(last).is_some_and(|layer| layer.checkpoint == self.checkpoint)
        {
            all.push((base, false));
        }
        let seq = state.checkpoints.get(&self.checkpoint).map_or(0, |checkpoint| checkpoint.seq);
        let is_complete = |task: &Task| task.stats.is_whole() && task.stats.unread == 0;
        for checkpoint in state.complete().into_iter().rev().filter(|checkpoint| checkpoint.seq < seq) {
            if let Some(task) = checkpoint.task(held.source)
                && !task.layers.is_empty()
            {
                all.push((&task.layers[..], is_complete(task)));
            }
        }
        all.dedup();
        all
    }
}

/// Appends a suffix to the last name of a path. A name that would get too long loses its end, and gets a hash of it.
fn with_suffix(path: &[u8], suffix: &str) -> Vec<u8> {
    let name = split(path).1;
    if name.len() + suffix.len() <= NAME_LEN_MAX {
        return [path, suffix.as_bytes()].concat();
    }
    let suffix = format!("~{:.8}{suffix}", zoneward_sectors::crypto::sha256(&[name]).to_string());
    let excess = name.len() + suffix.len() - NAME_LEN_MAX;
    let mut end = path.len().saturating_sub(excess);
    let is_inside_character = |byte: &u8| byte & 0xc0 == 0x80;
    while end > 0 && path.get(end).is_some_and(is_inside_character) {
        end -= 1;
    }
    [&path[..end], suffix.as_bytes()].concat()
}
