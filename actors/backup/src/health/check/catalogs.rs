//! Intact sectors restore nothing if the catalog that lists their files is unreadable, or points outside them. This
//! part of a check reads the catalog of every backup, in sweeps (see `sweep`), and verifies that each extent is inside
//! a known sector.
//!
//! It also lists the files affected by damage, finds backups that hold a zone's keys, and checks that the stored log of
//! a database has no gap. It must run after the copies were read, because it needs their damage. A write-only catalog
//! that cannot be opened here is counted, but is not a finding.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_sectors::beneath::split;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::scan::state_dirs::{KEYS, MARKS, StateDirFinder};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent};
use zoneward_sectors::tree::extents::Extents;
use zoneward_sources::kinds::database::log_archive::layout::LogLayout;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log;
use zoneward_zone::util::paths::absolute;

use super::lost::{DamageReach, layers_needing, reached, without_copy};
use super::sweep::{PrefixCompressedLines, SweepVisitor, batch_len, positions, sweep};
use super::{Checker, DamagedFile};

/// The most damaged files that a report names.
const FILES_MAX: usize = 1000;
/// Bytes of the parts that one sweep has open. Only their paths and [`EntryFacts`] stay in memory.
const SWEEP_LEN_MAX: u64 = 256 << 20;
/// An open layer counts as at least this many of those bytes.
const LAYER_LEN_MIN: u64 = 4096;

/// The chains of each source, with the numbers of their checkpoints.
fn chains_of(state: &State) -> BTreeMap<SourceId, BTreeMap<&[LayerId], Vec<u64>>> {
    let incomplete = layers_needing(state, &state.gone());
    let mut all: BTreeMap<_, BTreeMap<_, Vec<u64>>> = BTreeMap::new();
    for c in state.history() {
        for (source, chain) in c.chains() {
            // Forgetting a backup that has lost a sector ends the complaints about it.
            let is_given_up = c.forgotten.is_some() && chain.iter().any(|layer| incomplete.contains_key(layer));
            if !is_given_up {
                all.entry(source).or_default().entry(chain.as_slice()).or_default().push(c.seq);
            }
        }
    }
    all
}

fn longest_part(state: &State, layer: &LayerId) -> u64 {
    let parts = state.layers.get(layer).into_iter().flat_map(|layer| &layer.parts);
    parts.map(|part| part.length).fold(LAYER_LEN_MIN, u64::max)
}

impl Checker<'_> {
    /// Every catalog of every checkpoint that counts must be readable, and its extents must be inside known sectors.
    pub(super) fn catalogs(&mut self) -> Result<(), ZoneError> {
        self.sectors_without_copy();
        let zone = self.zone;
        let state = zone.state();
        let catalogs = zone.catalogs(self.opener);
        let sealed = state.sectors.values().filter(|s| s.is_sealed());
        let ends = sealed.map(|s| (zone.table().number(s.id), s.tar_len)).collect();
        let kits = zoneward_zone::home::kits::noted(zone.home.dir())?;
        let mut named = HashMap::new();
        for (source, all) in chains_of(state) {
            let source = state.source_ever(source);
            let top = source.map(|s| state.name_on(zone.node(), s)).unwrap_or_default();
            let mut is_open = HashMap::new();
            let mut chains = Vec::new();
            let mut seqs = Vec::new();
            for (chain, of_chain) in all {
                // A write-only catalog is checked only with the owner's key.
                let is_readable =
                    chain.iter().all(|id| *is_open.entry(*id).or_insert_with(|| catalogs.are_open(&[*id])));
                if is_readable {
                    self.report.catalogs += 1;
                    chains.push(chain);
                    seqs.push(of_chain);
                } else {
                    self.report.closed_catalogs += 1;
                }
            }
            let mut from = 0;
            while from < chains.len() {
                let to = from + batch_len(&chains[from..], SWEEP_LEN_MAX, |layer| longest_part(state, layer));
                let mut batch = ChainBatch {
                    checker: self,
                    ends: &ends,
                    kits: &kits,
                    named: &mut named,
                    top: &top,
                    seqs: &seqs[from..to],
                    database: source.filter(|s| s.is_database()),
                    seen: Seen::default(),
                };
                sweep(&chains[from..to], &mut batch)?;
                batch.finish()?;
                from = to;
            }
        }
        for file in &mut self.report.files {
            file.checkpoints.sort_unstable();
            file.checkpoints.dedup();
        }
        Ok(())
    }

    /// Reports the needed sectors that have no copy left to read, as after the loss of a target.
    fn sectors_without_copy(&mut self) {
        let seen = self.report.whole.iter().chain(self.lost.keys()).copied();
        let gone = without_copy(self.zone.state(), seen);
        for (sector, seqs) in gone {
            self.reach.insert(self.zone.table().number(sector), DamageReach::everywhere());
            let seqs: Vec<String> = seqs.iter().map(u64::to_string).collect();
            let what = t!(
                "no target has an intact copy of it, and these checkpoints need it: {}",
                Text::join(seqs.iter(), ", ")
            );
            self.find(None, Some(sector), None, what, true);
        }
    }
}

/// The part of an entry that a check needs.
struct EntryFacts {
    /// If it is damaged: whether other copies hold it intact.
    other_copy: Option<bool>,
    has_links: bool,
    rare: Option<Box<RareFacts>>,
}

/// Few entries have these, so they are boxed.
#[derive(Default, PartialEq)]
struct RareFacts {
    /// Why its content is in no known sector.
    outside: Option<&'static str>,
    /// The target of a hard link, if anything is damaged.
    holder: Option<Vec<u8>>,
    /// The length of a database's file.
    len: Option<u64>,
}

/// The check of some chains of one source.
struct ChainBatch<'a, 'z> {
    checker: &'a mut Checker<'z>,
    /// The length of each sector's tar stream.
    ends: &'a HashMap<u32, u64>,
    kits: &'a BTreeSet<PathBuf>,
    /// The positions of the report's files, by path and `other_copy`.
    named: &'a mut HashMap<(Vec<u8>, bool), usize>,
    /// The source's path.
    top: &'a [u8],
    /// The checkpoints of each chain.
    seqs: &'a [Vec<u64>],
    database: Option<&'a Source>,
    seen: Seen,
}

#[derive(Default)]
struct Seen {
    broken: BTreeSet<usize>,
    homes: BTreeMap<usize, StateDirFinder>,
    /// Damaged files with hard links, which are equally damaged: their chains, and `other_copy`.
    holders: HashMap<Vec<u8>, Vec<(Range<usize>, bool)>>,
    /// The last damaged path beyond [`FILES_MAX`] that other copies hold intact, and the last that none does. The
    /// versions of a path count as one file.
    last_counted_held: Vec<u8>,
    last_counted_lost: Vec<u8>,
    database_files: Vec<DatabaseFile>,
}

struct DatabaseFile {
    chains: Range<usize>,
    path: Vec<u8>,
    len: u64,
}

impl SweepVisitor for ChainBatch<'_, '_> {
    type Facts = EntryFacts;

    fn read(
        &mut self,
        id: LayerId,
        part: usize,
        into: &mut PrefixCompressedLines<EntryFacts>,
    ) -> Result<bool, ZoneError> {
        self.fail_if_stopped()?;
        let catalogs = self.checker.zone.catalogs(self.checker.opener);
        let layer = catalogs.state.layers.get(&id).ok_or(CatalogsError::UnknownLayer(id))?;
        if part >= layer.parts.len() {
            return Ok(false);
        }
        for line in catalogs.parts(layer, vec![part], None) {
            match line? {
                CatalogLine::Gone(path) => into.push(path, None)?,
                CatalogLine::Entry(entry) => {
                    let facts = self.facts_of(&entry)?;
                    into.push(entry.path, Some(facts))?;
                }
            }
        }
        Ok(true)
    }

    fn entry(&mut self, path: &[u8], facts: &EntryFacts, chains: &[usize]) {
        let span = chains[0]..chains[chains.len() - 1] + 1;
        self.checker.report.entries += chains.len() as u64;
        self.look_for_keys(path, chains);
        if let Some(other_copy) = facts.other_copy {
            self.damaged_file(path, chains, other_copy);
            if facts.has_links {
                self.seen.holders.entry(path.to_vec()).or_default().push((span.clone(), other_copy));
            }
        }
        let Some(rare) = &facts.rare else { return };
        if let Some(what) = rare.outside {
            let shown = show_path(&[self.top, b"/", path].concat());
            self.checker.find(None, None, None, t!("{shown}: {what:t}"), true);
        }
        if let Some(holder) = &rare.holder {
            for (damaged, other_copy) in self.seen.holders.get(holder).cloned().unwrap_or_default() {
                let both = &chains[positions(chains, &damaged)];
                if !both.is_empty() {
                    self.damaged_file(path, both, other_copy);
                }
            }
        }
        if let Some(len) = rare.len {
            self.seen.database_files.push(DatabaseFile { chains: span, path: path.to_vec(), len });
        }
    }

    fn broken(&mut self, chains: &[usize], e: &ZoneError) {
        self.checker.report.lacks_catalog |= e.is_damage();
        self.seen.broken.extend(chains);
        for seqs in chains.iter().map(|chain| &self.seqs[*chain]) {
            let what = t!("cannot read the catalog of checkpoint {seqs:?}: {}", log::chain(e));
            self.checker.find(None, None, None, what, e.is_damage());
        }
    }
}

impl ChainBatch<'_, '_> {
    fn fail_if_stopped(&self) -> Result<(), ZoneError> {
        if self.checker.progress.stop.load(Ordering::Relaxed) { Err(ZoneError::Interrupted) } else { Ok(()) }
    }

    fn facts_of(&self, entry: &Entry) -> Result<EntryFacts, CatalogError> {
        let mut rare = RareFacts { outside: outside(&entry.extents, self.ends)?, ..RareFacts::default() };
        match entry.meta.kind {
            EntryKind::HardLink if !self.checker.reach.is_empty() => rare.holder = Some(entry.link.clone()),
            EntryKind::File if self.database.is_some() => rare.len = Some(entry.meta.size),
            _ => {}
        }
        Ok(EntryFacts {
            other_copy: reached(&entry.extents, &self.checker.reach)?,
            has_links: entry.meta.nlink > 1,
            rare: if rare == RareFacts::default() { None } else { Some(Box::new(rare)) },
        })
    }

    fn look_for_keys(&mut self, path: &[u8], chains: &[usize]) {
        let name = split(path).1;
        if name == KEYS || MARKS.contains(&name) {
            for chain in chains {
                self.seen.homes.entry(*chain).or_default().see(path);
            }
        }
        if !self.kits.is_empty() && self.kits.contains(Path::new(OsStr::from_bytes(&absolute(self.top, path)))) {
            self.holds_keys(path, chains);
        }
    }

    fn holds_keys(&mut self, path: &[u8], chains: &[usize]) {
        let seqs = chains.iter().flat_map(|chain| &self.seqs[*chain]);
        self.checker.report.secrets.entry(absolute(self.top, path)).or_default().extend(seqs);
    }

    fn damaged_file(&mut self, path: &[u8], chains: &[usize], other_copy: bool) {
        let report = &mut self.checker.report;
        let key = ([self.top, b"/", path].concat(), other_copy);
        let seqs = chains.iter().flat_map(|chain| &self.seqs[*chain]).copied();
        let last_counted = if other_copy { &mut self.seen.last_counted_held } else { &mut self.seen.last_counted_lost };
        if let Some(at) = self.named.get(&key) {
            report.files[*at].checkpoints.extend(seqs);
        } else if report.files.len() < FILES_MAX {
            report.files_count += 1;
            self.named.insert(key.clone(), report.files.len());
            report.files.push(DamagedFile { path: key.0, checkpoints: seqs.collect(), other_copy });
        } else if *last_counted != key.0 {
            report.files_count += 1;
            *last_counted = key.0;
        }
    }

    /// Reports what only a complete chain shows: state directories, and gaps in a database's log.
    fn finish(mut self) -> Result<(), ZoneError> {
        let mut seen = std::mem::take(&mut self.seen);
        for (chain, finder) in seen.homes {
            for home in finder.found() {
                self.holds_keys(&home, &[chain]);
            }
        }
        let Some(source) = self.database else { return Ok(()) };
        seen.database_files.sort_by_key(|file| std::cmp::Reverse(file.chains.start));
        let mut files = BTreeMap::new();
        for chain in (0..self.seqs.len()).filter(|chain| !seen.broken.contains(chain)) {
            self.fail_if_stopped()?;
            while let Some(file) = seen.database_files.pop_if(|file| file.chains.start <= chain) {
                files.insert(file.path.clone(), file);
            }
            files.retain(|_, file| file.chains.contains(&chain));
            let mut layout = LogLayout::default();
            for file in files.values() {
                layout.see_file(&file.path, file.len);
            }
            if let Err(hole) = layout.check(source) {
                self.checker.find(None, None, None, t!("{}: {hole}", show_path(self.top)), true);
            }
        }
        Ok(())
    }
}

/// Why some of this content cannot be there. `ends` has the tar length of each sealed sector.
fn outside(extents: &Extents, ends: &HashMap<u32, u64>) -> io::Result<Option<&'static str>> {
    for extent in extents {
        let Extent::Data { sector, offset, len, .. } = extent? else { continue };
        match ends.get(&sector) {
            None => return Ok(Some("its content is in a sector that the zone does not have")),
            Some(end) if offset + len > *end => return Ok(Some("its content extends beyond the end of its sector")),
            Some(_) => {}
        }
    }
    Ok(None)
}
