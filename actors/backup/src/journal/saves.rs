//! Finds the files that moments hold. A backup may never have seen them.

use zoneward_consensus::model::Source;
use zoneward_sectors::catalog::Line;
use zoneward_sectors::entry::Meta;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::paths::absolute;

use super::changes::{Changes, of_catalog};
use super::folded::{Item, item_of};
use super::timeline::Timeline;

/// Tells of each entry that a kept moment of these folders has written: its name, and the moment's time.
pub fn each_save(zone: &Zone, sources: &[&Source], mut each: impl FnMut(Vec<u8>, u64, &Meta)) -> Result<(), ZoneError> {
    let mut sources = sources.to_vec();
    sources.retain(|source| source.workload().is_none() && !zone.state().bases(source.id).is_empty());
    if sources.is_empty() {
        return Ok(());
    }
    let (changes, opener) = (Changes::new(zone, Timeline::read(zone)), zone.opener());
    for source in sources {
        let (top, mut at_ms) = (zone.state().name_on(zone.node(), source), 0);
        let mut take = |item| match item {
            Item::Moment(moment) => at_ms = moment.at_ms,
            Item::Line(Line::Entry(entry)) => each(absolute(&top, &entry.path), at_ms, &entry.meta),
            Item::Line(_) => {}
        };
        for run in changes.timeline.runs(source.id) {
            for chain in &run.folds {
                for entry in zone.catalogs(&opener).entries(chain)? {
                    let item = entry.and_then(|entry| item_of(run.whole.run, entry)).map_err(of_catalog)?;
                    item.into_iter().for_each(&mut take);
                }
            }
            // No moment after an unreadable one can be restored.
            for (recorded, lines) in
                run.unfolded.iter().map_while(|one| Some((one, changes.lines(source.id, one).ok()?)))
            {
                take(Item::Moment(recorded.1.clone()));
                lines.into_iter().map(Item::Line).for_each(&mut take);
            }
        }
    }
    Ok(())
}

impl Timeline {
    /// Whether a journal within reach has records of a source.
    pub fn has_records_of(&self, source: SourceId) -> bool {
        self.journals.iter().flat_map(|journal| &journal.notes).any(|(_, note)| note.source == source)
    }
}
