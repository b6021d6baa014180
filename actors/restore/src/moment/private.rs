//! Makes the changes up to a recovery point readable like any backup.
//!
//! Readers need a catalog and sectors, but a recovery point is in journals and compactions. So its changes are packed
//! into one more layer, in encrypted temporary files of the state directory. Only a private copy of the state knows
//! them. Nothing is written to a target, and no command reaches the zone.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::copies::new_copy::mint_header;
use zoneward_backup::journal::changes::{TimelineSectors, of_catalog};
use zoneward_backup::journal::files::temporary;
use zoneward_model::records::{Checkpoint, Copy, CopyState, Layer, LayerPart, RawSector, State, Task};
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::format::encryption::RecordKeys;
use zoneward_sectors::format::sector_writer::{FinishedSector, SectorFacts, SectorWriteError, SkippedHashing};
use zoneward_sectors::ids::{CheckpointId, CopyId, LayerId, SectorId};
use zoneward_sectors::limits::CLASS_LOG2_MAX;
use zoneward_sectors::pack::{
    self, OpenedSector, PackError, PackProgress, PackSettings, Packer, PlacedPart, SectorSupply,
};
use zoneward_sources::kinds::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::accounts_of;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::StagedFile;
use zoneward_zone::util::clock::now_ms;

/// A private copy of the state, and the temporary sectors that were added to it.
pub(crate) struct PrivateState<'a> {
    zone: &'a Zone,
    checkpoint: CheckpointId,
    state: State,
    files: HashMap<CopyId, Arc<StagedFile>>,
    /// The copy that the packer is writing.
    open: Option<Copy>,
}

impl<'a> PrivateState<'a> {
    pub fn new(zone: &'a Zone, checkpoint: CheckpointId) -> Self {
        Self { zone, checkpoint, state: zone.state().clone(), files: HashMap::new(), open: None }
    }

    /// Lays these lines over a task's catalog.
    pub fn add_layer(
        &mut self,
        task: &mut Task,
        changes: &TimelineSectors,
        lines: Vec<CatalogLine>,
        stop: &Arc<AtomicBool>,
    ) -> Result<(), ZoneError> {
        let zone = self.zone;
        let id = LayerId::random();
        if lines.is_empty() {
            return Ok(());
        }
        let Some(source) = zone.state().source_ever(task.source) else { return Ok(()) };
        let accounts = accounts_of(zone.state(), &zone.opener(), &task.layers).map_err(of_catalog)?;
        let layer = Layer {
            id,
            source: source.id,
            checkpoint: self.checkpoint,
            full: false,
            parts: Vec::new(),
            refs: Some(BTreeSet::new()),
        };
        self.state.layers.insert(id, layer);
        task.layers.push(id);
        let settings = PackSettings::of_stored(1, 1);
        let keys = zone.keys();
        let index = ChunkIndex::temporary(&zone.home.index(), zone.table());
        let mut packer = Packer::new(&settings, &index, zone.table(), keys.gear(), *keys.fingerprint_key(), self)?;
        let task = pack::PackTask { accounts, ..workload::task(source, id, 0) };
        let progress = PackProgress { stop: stop.clone(), ..PackProgress::default() };
        match packer.run_moving(&task, lines.into_iter().map(Ok), changes.moving(), 0, &progress)?.unmoved_why {
            Some(why) => Err(ZoneError::Sector(why)),
            None => Ok(packer.finish()?),
        }
    }

    /// A handle in which this checkpoint replaces the one of its id.
    pub fn finish(mut self, checkpoint: Checkpoint) -> Result<Zone, ZoneError> {
        self.state.checkpoints.insert(checkpoint.id, checkpoint);
        self.zone.with_private(self.state, Arc::new(self.files))
    }
}

impl SectorSupply for PrivateState<'_> {
    fn open(&mut self, _: u64, _: u64) -> Result<OpenedSector, PackError> {
        let zone = self.zone;
        let keys = self.zone.keys();
        let id = CopyId::random();
        let sector = SectorId::random();
        let dek = Secret32::random();
        // Readers check whether a copy's target is available. They never read this copy there.
        let target = zone.targets().keys().min().copied().unwrap_or_default();
        let header = mint_header(zone, (target, id), CLASS_LOG2_MAX, &dek);
        let copy = Copy::new(id, sector, (target, keys.alias(target)), (STANDARD.encode(header.used()), header.hash()));
        self.open =
            Some(Copy { state: CopyState::Stored, sealed_dek: STANDARD.encode(keys.seal_dek(id, &dek)), ..copy });
        let out = Arc::new(StagedFile(temporary(zone.home.dir()).map_err(SectorWriteError::Io)?));
        self.files.insert(id, out.clone());
        let facts = SectorFacts {
            zone: keys.zone(),
            sector,
            checkpoint: self.checkpoint,
            packer: zone.node(),
            epoch: keys.epoch(),
            system: false,
            created_ms: now_ms(),
        };
        Ok(OpenedSector {
            facts,
            keys: RecordKeys::derive(&dek, &header),
            header,
            out,
            spare: SkippedHashing { leaves: false, pieces: true },
        })
    }

    fn is_due(&self, _: u64) -> bool {
        false
    }

    fn cache_part(&mut self, _: &PlacedPart, _: &[u8]) -> Result<(), PackError> {
        Ok(())
    }

    fn seal(&mut self, sector: SectorId, done: FinishedSector, parts: Vec<PlacedPart>) -> Result<(), PackError> {
        let copy = self.open.take().ok_or(PackError::Threads)?;
        self.state.copies.insert(copy.id, Copy { stored_len: done.file_len, ..copy });
        let record = RawSector {
            id: sector,
            checkpoint: self.checkpoint,
            class_log2: CLASS_LOG2_MAX,
            system: false,
            state: zoneward_model::records::SectorState::Sealed,
            raw_id: Some(done.raw_id),
            raw_len: done.raw_len,
            tar_len: done.tar_len,
            index: done.index,
            seek_table: done.seek_table,
            entries: parts.iter().map(|part| part.entries).sum(),
            min_priority: 0,
            copies_wanted: 1,
            targets: Default::default(),
            assigned: Default::default(),
            created_ms: now_ms(),
            staged: Default::default(),
            lease: None,
            write_only: false,
            base: None,
        };
        self.state.sectors.insert(sector, record);
        for PlacedPart { layer, part, offset, length, entries, refs, .. } in parts {
            let layer = self.state.layers.get_mut(&layer).ok_or(PackError::Threads)?;
            layer.parts.push(LayerPart { sector, part, offset, length, entries });
            layer.refs.get_or_insert_default().extend(refs);
        }
        Ok(())
    }
}
