//! Gives a zone a long history without packing anything, for measurements (`chaos-tests/bench/many_files_console.py --history`).
//!
//!     many_checkpoints HOME COUNT
//!
//! The zone must have one backup. Each further checkpoint is made by the commands of a real one. It changes one file
//! of each source, has a sector with one copy, and has full layers as often as real backups do.
//! Its catalogs are real, but lie in the home only: the
//! sectors are filled with zeros. Never use it on a zone that matters.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{CheckpointKind, Copy, Part, RawSector, Task, TaskStats};
use zoneward_consensus::plan::Work;
use zoneward_sectors::catalog::PartWriter;
use zoneward_sectors::entry::{Entry, Extent, Kind};
use zoneward_sectors::ids::{CheckpointId, CopyId, LayerId, SectorId};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::local_form;

type Done<T = ()> = Result<T, Box<dyn Error>>;

const FULL_EVERY: usize = 16;
const STORED_LEN: u64 = 4096;

/// A source as the real backup holds it, and its entries now.
struct Tree {
    task: Task,
    entries: Vec<Entry>,
    /// The sector with the newest content of each changed file.
    changed: BTreeMap<usize, SectorId>,
}

fn main() -> Done {
    let args: Vec<String> = std::env::args().collect();
    let [_, home, count] = &args[..] else { return Err("usage: many_checkpoints HOME COUNT".into()) };
    let mut zone = Zone::open(home.as_ref())?;
    let (mut trees, opener) = (Vec::new(), zone.opener());
    for task in zone.state().find_checkpoint("latest")?.tasks.clone() {
        let entries = zone.catalogs(&opener).entries(&task.layers)?.collect::<Result<_, _>>()?;
        trees.push(Tree { task, entries, changed: BTreeMap::new() });
    }
    let real = zone.state().sectors.values().find(|s| !s.system).ok_or("the backup has no sector")?.clone();
    let copy = zone.state().copies.values().find(|c| c.sector == real.id).ok_or("the sector has no copy")?.clone();
    for number in zone.state().checkpoints.len()..count.parse()? {
        checkpoint(&mut zone, &mut trees, (&real, &copy), number)?;
    }
    Ok(())
}

fn checkpoint(zone: &mut Zone, trees: &mut [Tree], (real, like): (&RawSector, &Copy), number: usize) -> Done {
    let (checkpoint, sector, copy) = (CheckpointId::random(), SectorId::random(), CopyId::random());
    let (sources, full): (Vec<_>, _) =
        (trees.iter().map(|t| t.task.source).collect(), number.is_multiple_of(FULL_EVERY));
    let work = sources.iter().map(|source| Work::Pack { checkpoint, source: *source }).collect();
    let checkpoint_kind = CheckpointKind::Incremental;
    zone.propose(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false })?;
    zone.propose(Command::Claim { incarnation: zone.state().nodes[&zone.node()].incarnation, work })?;
    let (epoch, mut commands) = (zone.state().revision, Vec::new());
    let (mut parts, mut refs, mut finish) = (Vec::new(), BTreeMap::new(), Vec::new());
    for tree in trees {
        let (layer, source) = (LayerId::random(), tree.task.source);
        commands.push(Command::OpenLayer { layer, checkpoint, source, full });
        let file = tree.change(number, sector, zone.table().number(sector))?;
        let mut writer = PartWriter::new(zone.table(), sector, source, layer, 0);
        tree.entries[if full { 0..tree.entries.len() } else { file..file + 1 }]
            .iter()
            .try_for_each(|e| writer.push(e))?;
        let (bytes, entries) = writer.finish();
        std::fs::write(zone.home.catalog_part(layer, 0), local_form(&zstd::bulk::compress(&bytes, 1)?))?;
        parts.push((layer, Part { sector, part: 0, offset: 0, length: bytes.len() as u64, entries }));
        refs.insert(layer, tree.changed.values().copied().chain([real.id]).filter(|_| full).collect::<BTreeSet<_>>());
        let stats = TaskStats { new_files: 0, changed_files: 1, ..tree.task.stats.clone() };
        let entries = tree.entries.len() as u64;
        finish.push(Command::FinishTask { checkpoint, source, stats, warnings: Vec::new(), ground: None, entries });
    }
    let Copy { target, alias, header, header_hash, sealed_dek, .. } = like.clone();
    let RawSector { class_log2, min_priority, raw_len, index, seek_table, entries, .. } = *real;
    let (raw_id, tar_len) = (real.raw_id.ok_or("the sector is not sealed")?, 1 << 30);
    let (stored_len, stored_id) = (STORED_LEN, None);
    commands.extend([
        Command::OpenSector {
            sector,
            checkpoint,
            class_log2,
            system: false,
            copies_wanted: 1,
            targets: Default::default(),
            min_priority,
            write_only: false,
        },
        Command::OpenCopy { copy, sector, target, alias, header, header_hash, sealed_dek, relayed: None },
        Command::SealSector {
            sector,
            raw_id,
            raw_len,
            tar_len,
            index,
            seek_table,
            entries,
            parts,
            refs,
            copy,
            stored_len,
            stored_id,
        },
    ]);
    // The daemon would miss a copy that its target does not list.
    let file = zone.target(target).ok_or("the target is away")?.open(alias, copy)?;
    file.write_at(0, &[0; STORED_LEN as usize])?;
    file.seal(STORED_LEN)?;
    for command in commands.into_iter().chain(finish) {
        zone.propose(Command::Under { epoch, command: Box::new(command) })?;
    }
    for command in
        [Command::EndLease { epoch }, Command::StoreCheckpoint { checkpoint }, Command::FinishCheckpoint { checkpoint }]
    {
        zone.propose(command)?;
    }
    Ok(())
}

impl Tree {
    /// Gives the next file new content in a sector, and returns its position.
    fn change(&mut self, number: usize, sector: SectorId, known_as: u32) -> Done<usize> {
        let files: Vec<usize> = (0..self.entries.len()).filter(|i| self.entries[*i].meta.kind == Kind::File).collect();
        let file = files[number.checked_rem(files.len()).ok_or("a source has no file")?];
        let fingerprint = *blake3::hash(&number.to_le_bytes()).as_bytes();
        self.entries[file].extents = vec![Extent::Data { sector: known_as, offset: 0, len: 1, fingerprint }].into();
        self.entries[file].meta.size = 1;
        self.changed.insert(file, sector);
        Ok(file)
    }
}
