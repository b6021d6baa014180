//! Checks the catalogs, and finds the files that damage reaches.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_sectors::catalog::{Line, Merge};
use zoneward_sectors::entry::{Extent, Kind};
use zoneward_sectors::extents::Extents;
use zoneward_sectors::homes::Finder;
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::shown::show_path;
use zoneward_sources::database::log_archive::layout::Layout;
use zoneward_zone::catalogs::{Catalogs, CatalogsError, LayerLines};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::paths::absolute;

use super::lost::{Reach, reached, without_copy};
use super::{Checker, DamagedFile};

/// Files named at most.
const FILES_MAX: usize = 1000;
/// Bytes of a layer that stays in memory for the next chain.
const KEPT_LEN_MAX: u64 = 1 << 20;
const KEPT_MAX: usize = 32;

/// The lines of the last chain's short layers. Sorted chains mostly differ in their last layer, so each is read once.
#[derive(Default)]
struct KeptLayers(HashMap<LayerId, Arc<[Line]>>);

impl KeptLayers {
    fn entries(&mut self, catalogs: Catalogs<'_>, chain: &[LayerId]) -> Result<Merge, CatalogsError> {
        self.0.retain(|id, _| chain.contains(id));
        let mut all: Vec<LayerLines> = Vec::new();
        for id in chain {
            let layer = catalogs.state.layers.get(id).ok_or(CatalogsError::UnknownLayer(*id))?;
            let read = || catalogs.parts(layer, (0..layer.parts.len()).collect(), None);
            let is_short = layer.parts.iter().map(|part| part.length).sum::<u64>() <= KEPT_LEN_MAX;
            if is_short && self.0.len() < KEPT_MAX && !self.0.contains_key(id) {
                // A faulty layer is read again below: the entries before its fault count.
                if let Ok(lines) = read().collect::<Result<_, _>>() {
                    self.0.insert(*id, lines);
                }
            }
            match self.0.get(id).cloned() {
                Some(lines) => all.push(Box::new((0..lines.len()).map(move |i| Ok(lines[i].clone())))),
                None => all.push(read()),
            }
        }
        Ok(Merge::new(all)?)
    }
}

impl Checker<'_> {
    /// Every catalog of every checkpoint that counts must be readable, and its extents must lie inside known sectors.
    pub(super) fn catalogs(&mut self) -> Result<(), ZoneError> {
        self.sectors_without_copy();
        let catalogs = self.zone.catalogs(self.opener);
        let ends: HashMap<u32, u64> = self
            .zone
            .state()
            .sectors
            .values()
            .filter(|s| s.is_sealed())
            .map(|s| (self.zone.table().number(s.id), s.tar_len))
            .collect();
        let mut chains: BTreeMap<(SourceId, &Vec<LayerId>), Vec<u64>> = BTreeMap::new();
        let state = self.zone.state();
        let gone = state.gone();
        for c in state.history() {
            for (source, chain) in c.chains() {
                // To forget a backup is the way out of its loss.
                let is_given_up =
                    c.forgotten.is_some() && !gone.is_empty() && !state.needed_by(chain).0.is_disjoint(&gone);
                if !is_given_up {
                    chains.entry((source, chain)).or_default().push(c.seq);
                }
            }
        }
        let kits = zoneward_zone::home::kits::noted(self.zone.home.dir())?;
        let mut kept = KeptLayers::default();
        for ((source, layers), seqs) in chains {
            if self.progress.stop.load(Ordering::Relaxed) {
                return Err(ZoneError::Interrupted);
            }
            // A write-only catalog is checked only with the owner's key.
            if !catalogs.are_open(layers) {
                self.report.closed_catalogs += 1;
                continue;
            }
            self.report.catalogs += 1;
            let top = self
                .zone
                .state()
                .source_ever(source)
                .map(|s| self.zone.state().name_on(self.zone.node(), s))
                .unwrap_or_default();
            let entries = match kept.entries(catalogs, layers) {
                Ok(e) => e,
                Err(e) => {
                    self.unreadable_catalog(&seqs, &e.into());
                    continue;
                }
            };
            let mut finder = Finder::default();
            let database = self.zone.state().source_ever(source).filter(|s| s.is_database());
            let mut history = database.map(|source| (source.clone(), Layout::default()));
            // Damaged files that have further names, which are as damaged.
            let mut holders: HashMap<Vec<u8>, bool> = HashMap::new();
            for entry in entries {
                let looked =
                    entry.and_then(|e| Ok((outside(&e.extents, &ends)?, reached(&e.extents, &self.reach)?, e)));
                match looked {
                    Err(e) => {
                        self.unreadable_catalog(&seqs, &e.into());
                        history = None;
                        break;
                    }
                    Ok((outside, reached, e)) => {
                        self.report.entries += 1;
                        let path = || [&top[..], b"/", &e.path].concat();
                        finder.see(&e.path);
                        history.iter_mut().for_each(|(_, layout)| layout.see(&e));
                        if !kits.is_empty() && kits.contains(Path::new(OsStr::from_bytes(&absolute(&top, &e.path)))) {
                            self.report.secrets.entry(absolute(&top, &e.path)).or_default().extend(&seqs);
                        }
                        if let Some(what) = outside {
                            let shown = show_path(&path());
                            self.find(None, None, None, format!("{shown}: {what}"), true);
                        }
                        let holder = || holders.get(&e.link).copied().filter(|_| e.meta.kind == Kind::HardLink);
                        if let Some(other_copy) = reached.or_else(holder) {
                            self.damaged_file(path(), &seqs, other_copy);
                            if e.meta.nlink > 1 {
                                holders.insert(e.path, other_copy);
                            }
                        }
                    }
                }
            }
            if let Some(hole) = history.and_then(|(source, layout)| layout.check(&source).err()) {
                self.find(None, None, None, format!("{}: {hole}", show_path(&top)), true);
            }
            for home in finder.found() {
                self.report.secrets.entry(absolute(&top, &home)).or_default().extend(&seqs);
            }
        }
        Ok(())
    }

    /// Finds the sectors that no look at a copy has told of, as after the loss of a target.
    fn sectors_without_copy(&mut self) {
        let seen = self.report.whole.iter().chain(self.lost.keys()).copied();
        let gone = without_copy(self.zone.state(), seen);
        for (sector, seqs) in gone {
            self.reach.insert(self.zone.table().number(sector), Reach::everywhere());
            let seqs: Vec<String> = seqs.iter().map(u64::to_string).collect();
            let what = format!("no target has a whole copy of it, and these backups need it: {}", seqs.join(", "));
            self.find(None, Some(sector), None, what, true);
        }
    }

    fn damaged_file(&mut self, path: Vec<u8>, seqs: &[u64], other_copy: bool) {
        let same = |f: &&mut DamagedFile| f.path == path && f.other_copy == other_copy;
        if let Some(known) = self.report.files.iter_mut().find(same) {
            known.checkpoints.extend_from_slice(seqs);
            return;
        }
        self.report.files_count += 1;
        if self.report.files.len() < FILES_MAX {
            self.report.files.push(DamagedFile { path, checkpoints: seqs.to_vec(), other_copy });
        }
    }
}

fn outside(extents: &Extents, ends: &HashMap<u32, u64>) -> io::Result<Option<&'static str>> {
    for x in extents {
        let Extent::Data { sector, offset, len, .. } = x? else { continue };
        match ends.get(&sector) {
            None => return Ok(Some("its content lies in a sector that the zone does not hold")),
            Some(end) if offset + len > *end => return Ok(Some("its content lies beyond the end of its sector")),
            Some(_) => {}
        }
    }
    Ok(None)
}
