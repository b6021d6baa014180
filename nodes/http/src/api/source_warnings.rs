//! Warnings from the moment when a source was set on this node. They are sent with the source until its patterns
//! change, so a repeated request gets the same answer.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::SourceId;

/// Warnings, and the patterns that they are about.
struct Note {
    excludes: Vec<String>,
    warnings: Vec<Text>,
}

/// The warnings of each source.
#[derive(Default)]
pub struct SourceWarnings(Mutex<BTreeMap<SourceId, Note>>);

impl SourceWarnings {
    /// Replaces the warnings of a source. They hold for its current patterns.
    pub fn put(&self, state: &State, id: SourceId, warnings: Vec<Text>) {
        let mut all = self.0.lock();
        all.retain(|known, _| *known != id && state.sources.contains_key(known));
        if !warnings.is_empty()
            && let Some(s) = state.sources.get(&id)
        {
            all.insert(id, Note { excludes: s.excludes.clone(), warnings });
        }
    }

    pub fn of(&self, source: &Source) -> Vec<Text> {
        let all = self.0.lock();
        let said = all.get(&source.id).filter(|note| note.excludes == source.excludes);
        said.map(|note| note.warnings.clone()).unwrap_or_default()
    }
}
