//! The packer in `sectors` knows neither targets nor the zone's state. [`SectorProvider`] gives it sectors to write to:
//! it chooses their size and their first target, and records them in the state.
//!
//! A sector is recorded as open before its first byte is written, so that a crash leaves no unknown file. It is
//! recorded as sealed only after the target has made it durable.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::planning::size_classes::plan_sectors;
use zoneward_model::records::{LayerPart, Source, State};
use zoneward_model::sources::target_choice::TargetChoice;
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::format::encryption::stored_id;
use zoneward_sectors::format::sector_writer::{FinishedSector, SectorFacts};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, CopyId, LayerId, SectorId, TargetId};
use zoneward_sectors::limits::CLASS_LOG2_MAX;
use zoneward_sectors::pack::{OpenedSector, PackError, PlacedPart, SectorSupply};
use zoneward_zone::Zone;
use zoneward_zone::cache::{self, CacheLimit, TrimEffort};
use zoneward_zone::catalogs::local_form;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::clock::now_ms;

use crate::copies::first_target::{first_target_for, unchosen};
use crate::copies::hashing;
use crate::copies::new_copy::{TargetOut, mint_copy, record_stripes};
use crate::packing::sector_time::SectorTime;

/// After an interruption, sectors are this many classes smaller. Otherwise a node that never stays on for a whole large
/// sector would never seal one.
const SMALLER_CLASSES: u8 = 3;
/// They stay large enough for any piece that the packer places at once.
const SMALL_CLASS_MIN: u8 = 23;

/// All content of one sector has the same number of copies, the same targets, the same expiry and the same readers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SectorGroup {
    pub copies: u8,
    pub write_only: bool,
    pub targets: TargetChoice,
    pub assigned: TargetChoice,
}

impl SectorGroup {
    /// For content that has one copy on any target.
    pub fn single() -> Self {
        Self { copies: 1, write_only: false, targets: TargetChoice::new(), assigned: TargetChoice::new() }
    }

    pub fn of(state: &State, source: &Source) -> Self {
        Self {
            copies: state.copies_wanted(source),
            write_only: source.write_only,
            targets: source.targets.clone(),
            assigned: state.assigned_to(source.id),
        }
    }

    /// The sectors that this group must not deduplicate against: those with fewer copies, other targets or other
    /// readers, and those that the zone may delete before it learns of an offline backup.
    pub fn apart(&self, zone: &Zone) -> HashSet<u32> {
        let unheld = zoneward_model::planning::offline_backup::unheld(zone.state());
        let other = zone.state().sectors_placed(|it| {
            // One shared chunk would make all of that sector go to this group's targets too.
            let stays_elsewhere = !it.assigned.is_empty() && !self.assigned.is_subset(&it.assigned);
            let has_other_settings = it.write_only != self.write_only || it.targets != self.targets;
            it.copies_wanted < self.copies || has_other_settings || stays_elsewhere
        });
        other.union(&unheld).map(|id| zone.table().number(*id)).collect()
    }
}

type Hook<'a> = &'a dyn Fn(&mut Zone) -> Result<(), PackError>;

/// Opens and seals the sectors of one [`SectorGroup`] in one checkpoint.
pub struct SectorProvider<'a> {
    zone: &'a mut Zone,
    checkpoint: CheckpointId,
    group: SectorGroup,
    min_priority: i32,
    target: TargetId,
    /// Targets that are not chosen, or refused a sector.
    refused: BTreeSet<TargetId>,
    open: HashMap<SectorId, (CopyId, Arc<TargetOut>)>,
    /// Cached catalog parts whose sector is not sealed yet.
    unsealed_parts: HashSet<PathBuf>,
    /// Set once the cache was emptied to make space for a part.
    has_evicted: bool,
    /// The largest class after an interruption.
    small_class: Option<u8>,
    /// Written to disk after each sector, so that an interrupted file resumes from its last sealed chunk.
    pub index: Option<&'a ChunkIndex>,
    /// Set for work that resumes from its last sealed sector.
    pub time: Option<SectorTime>,
    /// Called before each sector is opened. It may wait, or end the packing.
    pub before_sector: Option<Hook<'a>>,
    opened: Instant,
    pub sectors: u64,
    pub stored_bytes: u64,
}

fn failed(what: &Text, e: impl Into<ZoneError>) -> PackError {
    PackError::Provider(what.to_owned(), Some(Box::new(e.into())))
}

fn is_full(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The largest class of each target whose file system limits file size. An offline target counts as last seen, because
/// it gets its copies later.
fn short_targets(zone: &Zone) -> BTreeMap<TargetId, u8> {
    let file = HomeFile::of(&files::SHORT_TARGETS, zone.home.dir());
    let known: BTreeMap<TargetId, u8> = file.load_if_readable().unwrap_or_default();
    let mut all = known.clone();
    all.retain(|id, _| zone.state().targets.contains_key(id) && zone.target(*id).is_none());
    let classes = zone.targets().iter().map(|(id, t)| (*id, t.capabilities().max_class_log2));
    all.extend(classes.filter(|(_, class_log2)| *class_log2 < CLASS_LOG2_MAX));
    if all != known {
        // If that cannot be recorded, such a target is reported when it lacks copies.
        zoneward_zone::util::log::dropped("record which targets reject large sectors", file.store(&all));
    }
    all
}

impl<'a> SectorProvider<'a> {
    pub fn new(
        zone: &'a mut Zone,
        checkpoint: CheckpointId,
        group: SectorGroup,
        min_priority: i32,
    ) -> Result<Self, ZoneError> {
        let refused = unchosen(zone, &group.targets);
        let target = first_target_for(zone, &group.assigned, &refused, 0)?;
        Ok(Self {
            zone,
            checkpoint,
            group,
            min_priority,
            target,
            refused,
            open: HashMap::new(),
            unsealed_parts: HashSet::new(),
            has_evicted: false,
            small_class: None,
            index: None,
            time: None,
            before_sector: None,
            opened: Instant::now(),
            sectors: 0,
            stored_bytes: 0,
        })
    }

    /// The largest class that fits every target which may get a copy. All copies are as long as the first one.
    fn largest_class(&self) -> u8 {
        let mut classes = Vec::new();
        for (id, class_log2) in short_targets(self.zone) {
            let may_get_further_copy =
                self.group.copies > 1 && self.zone.state().usable_of(&self.group.targets).any(|target| target.id == id);
            if id == self.target || may_get_further_copy {
                classes.push(class_log2);
            }
        }
        classes.into_iter().min().unwrap_or(CLASS_LOG2_MAX)
    }

    /// The class of the next sector, if about `estimate` bytes remain and `at_least` so many must fit.
    fn next_class(&mut self, estimate: u64, at_least: u64) -> u8 {
        let (zone_min, zone_max) = match &self.zone.state().zone {
            Some(zone) => (zone.sector_min_log2, zone.sector_max_log2),
            None => (31, 36),
        };
        let max = self.largest_class().min(zone_max);
        // A disk's limit may be below the zone's smallest.
        let min = zone_min.min(max);
        let mut class = plan_sectors(estimate.max(at_least), min, max).first().copied().unwrap_or(min);
        let was_interrupted = self.zone.state().checkpoints.get(&self.checkpoint).is_some_and(|c| c.interrupted);
        if was_interrupted {
            let smaller = class.saturating_sub(SMALLER_CLASSES).max(min).max(SMALL_CLASS_MIN);
            class = class.min(*self.small_class.get_or_insert(smaller));
        }
        class.max(at_least.next_power_of_two().trailing_zeros() as u8)
    }

    pub fn abandon(&mut self) {
        for path in self.unsealed_parts.drain() {
            zoneward_zone::util::log::dropped("remove a cached catalog", fsx::remove_file(&path));
        }
        for (sector, (_, out)) in self.open.drain() {
            out.abandon();
            // If even this cannot be recorded, the next run finds the open sector and abandons it.
            zoneward_zone::util::log::dropped("abandon a sector", self.zone.propose(Command::AbandonSector { sector }));
        }
    }

    /// Opens a sector on the target for its first copy. If a target cannot open one, the next is tried.
    fn open_sector(&mut self, class_log2: u8) -> Result<OpenedSector, ZoneError> {
        loop {
            let sector = SectorId::random();
            match self.open_on_target(sector, class_log2) {
                Err(e @ ZoneError::Target(_)) => {
                    self.zone.propose(Command::AbandonSector { sector })?;
                    self.refused.insert(self.target);
                    // The first reason is the most useful.
                    self.target =
                        first_target_for(self.zone, &self.group.assigned, &self.refused, class_log2).map_err(|_| e)?;
                }
                done => return done,
            }
        }
    }

    fn open_on_target(&mut self, sector: SectorId, class_log2: u8) -> Result<OpenedSector, ZoneError> {
        fsx::point("open-sector:before");
        self.zone.propose(Command::OpenSector {
            sector,
            checkpoint: self.checkpoint,
            class_log2,
            system: false,
            copies_wanted: self.group.copies,
            targets: self.group.targets.clone(),
            assigned: self.group.assigned.clone(),
            min_priority: self.min_priority,
            write_only: self.group.write_only,
            form: None,
        })?;
        fsx::point("open-sector:after");
        let minted = mint_copy(self.zone, sector, class_log2, self.target)?;
        self.open.insert(sector, (minted.copy, minted.out.clone()));
        self.opened = Instant::now();
        let facts = SectorFacts {
            zone: self.zone.keys().zone(),
            sector,
            checkpoint: self.checkpoint,
            packer: self.zone.node(),
            epoch: self.zone.keys().epoch(),
            system: false,
            created_ms: now_ms(),
        };
        let spare = hashing::spare(self.zone.state(), sector);
        Ok(OpenedSector { facts, header: minted.header, keys: minted.keys, out: minted.out, spare })
    }

    fn seal_sector(&mut self, sector: SectorId, done: FinishedSector, parts: Vec<PlacedPart>) -> Result<(), ZoneError> {
        let Some((copy, out)) = self.open.remove(&sector) else {
            return Err(ZoneError::Sector(t!("sector {sector} is not open")));
        };
        let mut placed = Vec::with_capacity(parts.len());
        let mut entries = 0;
        let mut refs: BTreeMap<LayerId, BTreeSet<SectorId>> = BTreeMap::new();
        for written in parts {
            let PlacedPart { layer, part, offset, length, .. } = written;
            entries += written.entries;
            refs.entry(layer).or_default().extend(written.refs);
            placed.push((layer, LayerPart { sector, part, offset, length, entries: written.entries }));
        }
        fsx::point("seal:before");
        out.seal(done.file_len)?;
        fsx::point("seal:after");
        // The cached parts stay from here on: a proposal that fails may still be recorded.
        for (layer, part) in &placed {
            self.unsealed_parts.remove(&self.zone.home.catalog_part(*layer, part.part));
        }
        self.zone.propose(Command::SealSector {
            sector,
            raw_id: done.raw_id,
            raw_len: done.raw_len,
            tar_len: done.tar_len,
            index: done.index,
            seek_table: done.seek_table,
            entries,
            parts: placed,
            refs,
            copy,
            stored_len: done.file_len,
            stored_id: done.pieces.as_deref().map(stored_id),
        })?;
        if self.group.write_only
            && let Some(pieces) = &done.pieces
        {
            crate::copies::keyless::keep(&self.zone.home, pieces);
        }
        if let Some(index) = self.index {
            index.commit().map_err(zoneward_zone::home::io_at("write", &self.zone.home.index()))?;
        }
        fsx::point("seal-recorded:after");
        record_stripes(self.zone, copy, &out, done.file_len)?;
        self.sectors += 1;
        self.stored_bytes += done.file_len;
        Ok(())
    }
}

impl SectorSupply for SectorProvider<'_> {
    fn open(&mut self, estimate: u64, at_least: u64) -> Result<OpenedSector, PackError> {
        if let Some(hook) = self.before_sector {
            hook(self.zone)?;
        }
        // A more important backup may wait. Between two sectors nothing is lost, and each turn stores at least one.
        let state = self.zone.state();
        if self.sectors > 0
            && let Some(checkpoint) = state.checkpoints.get(&self.checkpoint)
            && state.should_make_way(self.zone.node(), checkpoint, now_ms())
        {
            return Err(PackError::Interrupted);
        }
        let class = self.next_class(estimate, at_least);
        if class > 36 {
            return Err(PackError::Provider(t!("no sector size class is large enough"), None));
        }
        if let Some(target) = self.zone.target(self.target) {
            target.connection().prepare_for(estimate);
        }
        self.open_sector(class).map_err(|e| failed(&t!("cannot open a sector"), e))
    }

    fn next_part(&self, layer: LayerId) -> u32 {
        self.zone.state().layers.get(&layer).map_or(0, |layer| layer.parts.len() as u32)
    }

    fn is_due(&self, len: u64) -> bool {
        self.time.is_some_and(|time| time.is_due(self.opened.elapsed(), len))
    }

    fn lists_starts(&self) -> bool {
        true
    }

    fn cache_part(&mut self, part: &PlacedPart, frames: &[u8]) -> Result<(), PackError> {
        let path = self.zone.home.catalog_part(part.layer, part.part);
        self.unsealed_parts.insert(path.clone());
        let packed = local_form(frames);
        let limit = if self.group.write_only { CacheLimit::Essential } else { CacheLimit::Floor };
        let store = || cache::store(&self.zone.home, &path, &packed, limit);
        let mut stored = store();
        if let Err(e) = &stored
            && is_full(e)
            && !self.has_evicted
        {
            self.has_evicted = true;
            cache::trim(self.zone, TrimEffort::All);
            stored = store();
            if stored.is_err() {
                tracing::warn!("the home's disk has no room for the catalog of this backup");
            }
        }
        match stored {
            // The sector has the part too. The next backup fetches it, or says that it cannot and stores all again.
            Err(e) if is_full(&e) => Ok(()),
            Err(e) => Err(failed(&t!("cannot write the catalog"), zoneward_zone::home::io_at("write", &path)(e))),
            Ok(()) => Ok(()),
        }
    }

    fn seal(&mut self, sector: SectorId, done: FinishedSector, parts: Vec<PlacedPart>) -> Result<(), PackError> {
        self.seal_sector(sector, done, parts).map_err(|e| failed(&t!("cannot seal a sector"), e))
    }
}
