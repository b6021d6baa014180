//! Rebuilds the chunk index. It is a cache, which a recovered home or a node that never packed does not have.

use zoneward_sectors::entry::Extent;
use zoneward_sectors::ids::{LayerId, SectorId};
use zoneward_sectors::index::{ChunkIndex, ChunkLocation};
use zoneward_sectors::limits::CHUNK_MIN;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// Puts every chunk of these chains that lies in an `alive` sector into an index.
pub(crate) fn learn<'a>(
    zone: &Zone,
    index: &ChunkIndex,
    chains: impl Iterator<Item = &'a Vec<LayerId>>,
    alive: &dyn Fn(SectorId) -> bool,
) -> Result<(), ZoneError> {
    let counts = |n: u32| zone.table().id(n).is_some_and(alive);
    for chain in chains {
        let opener = zone.opener();
        let catalogs = zone.catalogs(&opener);
        // Content of an unreadable catalog is stored again if its source still has it.
        let Ok(entries) = catalogs.entries(chain) else { continue };
        let source = chain.first().and_then(|layer| zone.state().source_ever(zone.state().layers.get(layer)?.source));
        let is_dumped = source.is_some_and(|source| source.is_dumped());
        for entry in entries.map_while(Result::ok) {
            let mut extents = entry.extents.iter().map_while(Result::ok).peekable();
            while let Some(x) = &extents.next() {
                // In a file, the chunker cuts a short chunk only where data ends. Other short extents are patches.
                let is_patch = x.len() < CHUNK_MIN as u64 && matches!(extents.peek(), Some(Extent::Data { .. }));
                if (is_dumped || !is_patch)
                    && let Extent::Data { sector, offset, len, fingerprint } = x
                    && let Ok(len) = u32::try_from(*len)
                    && counts(*sector)
                {
                    let place = ChunkLocation { sector: *sector, offset: *offset, len };
                    index
                        .insert(*fingerprint, place)
                        .map_err(zoneward_zone::home::io_at("write", &zone.home.index()))?;
                }
            }
        }
    }
    Ok(())
}
