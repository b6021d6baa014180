//! Invariant 3: excluded, erased and restricted content is not stored where it must not be.
//!
//! Each new sector is decrypted once, and searched for the markers that all content begins with.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::{CopyId, SectorId, SourceId, TargetId};
use zoneward_zone::Zone;

use super::erasures::Need;
use super::reading::Reading;
use super::tree::{Marker, markers_in};
use super::{Change, Oracle, Symptom};
use crate::history::FIRST_NODE;
use crate::world::World;

#[derive(Default)]
pub struct Sectors {
    /// The content of each sector that has ever been seen.
    pub markers: BTreeMap<SectorId, BTreeSet<Marker>>,
    /// Those that backups have made, and not prunes.
    pub of_backups: BTreeSet<SectorId>,
    /// The sector of each copy that has ever been seen.
    copies: BTreeMap<CopyId, SectorId>,
    /// The sources that may have read each marker.
    readers: BTreeMap<Marker, BTreeSet<SourceId>>,
    permits: BTreeMap<(Marker, SourceId), Permit>,
}

/// The widest settings that a source has had since it read some content.
#[derive(Default)]
struct Permit {
    is_for_all_targets: bool,
    targets: BTreeSet<TargetId>,
    is_readable: bool,
}

impl Permit {
    fn widen(&mut self, source: &Source) {
        self.is_for_all_targets |= source.targets.is_empty();
        self.targets.extend(&source.targets);
        self.is_readable |= !source.write_only;
    }
}

impl Sectors {
    pub fn permit(&mut self, reading: &Reading) {
        let source = &reading.settings;
        for marker in reading.stored_files().flat_map(|(_, file)| &file.markers) {
            self.readers.entry(*marker).or_default().insert(source.id);
            self.permits.entry((*marker, source.id)).or_default().widen(source);
        }
    }

    fn permits_of(&self, marker: Marker) -> impl Iterator<Item = &Permit> {
        self.readers.get(&marker).into_iter().flatten().filter_map(move |source| self.permits.get(&(marker, *source)))
    }

    /// The content of each sector file on a target that is plugged in.
    pub fn on(&self, world: &World, target: &str) -> Result<Vec<(CopyId, &BTreeSet<Marker>)>> {
        let files = world.sector_files(target)?;
        Ok(files.into_iter().filter_map(|(copy, _)| Some((copy, self.markers.get(self.copies.get(&copy)?)?))).collect())
    }
}

/// `None` if this handle cannot read the sector.
fn read(zone: &Zone, sector: SectorId) -> Result<Option<BTreeSet<Marker>>> {
    let Ok(reader) = zone.opener().sector(zone.table().number(sector)) else { return Ok(None) };
    let mut compressed = Vec::new();
    for segment in 0..reader.layout().segments() {
        let mut plain = vec![0; reader.layout().segment_len(segment)];
        reader.read_segment(segment, &mut Vec::new(), &mut plain)?;
        compressed.extend(plain);
    }
    Ok(Some(markers_in(&zstd::decode_all(&compressed[..])?)))
}

fn content_sectors(state: &State) -> impl Iterator<Item = SectorId> {
    state.sectors.values().filter(|sector| sector.is_sealed() && !sector.system).map(|sector| sector.id)
}

impl Oracle {
    /// A file that has had a marker.
    pub(super) fn name_of(&self, marker: Marker) -> String {
        let mut files = self.readings.values().flat_map(|reading| super::tree::files(&reading.tree));
        let path = files.find(|(_, file)| file.markers.contains(&marker)).map(|(path, _)| path.display().to_string());
        format!("content {marker} of {}", path.unwrap_or_else(|| "a file".to_owned()))
    }

    pub(super) fn check_sectors(&mut self, world: &mut World, change: &Change<'_>) -> Result<()> {
        let state = &change.state;
        for ((_, source), permit) in &mut self.sectors.permits {
            state.sources.get(source).into_iter().for_each(|source| permit.widen(source));
        }
        self.sectors.copies.extend(state.copies.values().map(|copy| (copy.id, copy.sector)));
        let new = Vec::from_iter(content_sectors(state).filter(|id| !self.sectors.markers.contains_key(id)));
        if !new.is_empty() {
            world.observe(&world.living_targets(), |world| {
                let mut zone = Zone::read_only(&world.home(FIRST_NODE))?;
                zone.use_owner_keys(world.owner.clone());
                for id in new {
                    self.sectors.markers.extend(read(&zone, id)?.map(|markers| (id, markers)));
                    let checkpoint =
                        state.sectors.get(&id).and_then(|sector| state.checkpoints.get(&sector.checkpoint));
                    if checkpoint.is_none_or(|checkpoint| !checkpoint.is_prune()) {
                        self.sectors.of_backups.insert(id);
                    }
                }
                Ok(())
            })?;
        }
        for copy in state.copies.values().filter(|copy| copy.is_stored()) {
            for marker in self.sectors.markers.get(&copy.sector).cloned().unwrap_or_default() {
                let is_allowed = |permit: &Permit| permit.is_for_all_targets || permit.targets.contains(&copy.target);
                let symptom = match self.sectors.permits_of(marker).map(is_allowed).max() {
                    Some(true) => continue,
                    Some(false) => Symptom::OnWrongTarget,
                    None => Symptom::ExcludedStored,
                };
                let target = state.targets.get(&copy.target).map_or("?", |target| &target.name);
                self.fail(world, symptom, [], format!("target {target} has {}", self.name_of(marker)));
            }
        }
        if self.erasures.is_any_done() {
            world.observe(&world.living_targets(), |world| self.check_erased(world))?;
        }
        Ok(())
    }

    /// No target has content whose every name is erased.
    fn check_erased(&mut self, world: &World) -> Result<()> {
        let mut needs: BTreeMap<Marker, Need> = BTreeMap::new();
        for (version, reading) in &self.readings {
            for (path, file) in reading.stored_files() {
                let need = self.erasures.need(*version, reading, path);
                for marker in &file.markers {
                    needs.entry(*marker).and_modify(|least| *least = need.min(*least)).or_insert(need);
                }
            }
        }
        for target in world.living_targets() {
            let mut stored = self.sectors.on(world, &target)?.into_iter().flat_map(|(_, markers)| markers).copied();
            if let Some(marker) = stored.find(|marker| needs.get(marker) == Some(&Need::Forbidden)) {
                drop(stored);
                self.fail(
                    world,
                    Symptom::ErasedStays,
                    [],
                    format!("target {target} still has {}", self.name_of(marker)),
                );
            }
        }
        Ok(())
    }

    /// Once all copies are made, only the owner can read what only write-only sources have read.
    pub fn check_write_only(&mut self, world: &mut World) -> Result<()> {
        let state = world.state();
        let is_secret =
            |marker: &&Marker| self.sectors.permits_of(**marker).map(|permit| permit.is_readable).max() == Some(false);
        let secret_in = |id| Some((id, *self.sectors.markers.get(&id)?.iter().find(is_secret)?));
        let secrets = Vec::from_iter(content_sectors(&state).filter_map(secret_in));
        world.observe(&world.living_targets(), |world| {
            let zone = Zone::read_only(&world.home(FIRST_NODE))?;
            for (sector, marker) in secrets {
                if read(&zone, sector)?.is_some() {
                    self.fail(
                        world,
                        Symptom::ReadableWithoutOwner,
                        [],
                        format!("the zone can read {}", self.name_of(marker)),
                    );
                }
            }
            Ok(())
        })
    }
}
