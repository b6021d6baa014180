//! Counts completed checkpoints. The state forgets them and their numbers have gaps, so the count is kept in the state
//! directory.

use std::path::Path;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_model::records::State;
use zoneward_zone::home::{HomeFile, files};

#[derive(Debug, Default, Serialize, Deserialize)]
struct Counted {
    complete: u64,
    /// The number of the last one counted. Checkpoints are completed in the order of their numbers.
    seq: u64,
}

#[derive(Debug, Default)]
pub struct Tally(Mutex<Option<Counted>>);

impl Tally {
    /// Adds the checkpoints that are new, and returns the sum. Without its file, the count starts from the state.
    pub fn complete(&self, home: &Path, state: &State) -> u64 {
        let file = HomeFile::of(&files::COUNTED, home);
        let mut kept = self.0.lock();
        let counted = kept.get_or_insert_with(|| file.load_if_readable().unwrap_or_default());
        let new: Vec<u64> = state.complete().iter().map(|c| c.seq).filter(|seq| *seq > counted.seq).collect();
        if let Some(&seq) = new.last() {
            *counted = Counted { complete: counted.complete.saturating_add(new.len() as u64), seq };
            zoneward_zone::util::log::dropped("save the count of backups", file.store(counted));
        }
        counted.complete
    }
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::CheckpointState::{Abandoned, Published, Running, Stored};
    use zoneward_ops::health::issues::fixtures::add_checkpoint;

    use super::*;

    #[test]
    fn the_count_does_not_fall_when_checkpoints_are_deleted_or_the_node_restarts() {
        let (home, tally, mut state) = (tempfile::tempdir().unwrap(), Tally::default(), State::default());
        for of in [Published, Abandoned, Stored, Running] {
            add_checkpoint(&mut state, 0).state = of;
        }
        assert_eq!(tally.complete(home.path(), &state), 2);
        state.checkpoints.retain(|_, c| c.seq != 1);
        assert_eq!(tally.complete(home.path(), &state), 2);
        state.next_seq += 5;
        add_checkpoint(&mut state, 0);
        assert_eq!(Tally::default().complete(home.path(), &state), 3);
    }
}
