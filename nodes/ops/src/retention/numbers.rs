//! Writes and parses lists of checkpoints for a command line. Thousands of numbers do not fit there, so `7..900` stands
//! for a range. Such a list is given to `forget`, so a written range must never name more than it was made from.

use std::collections::BTreeSet;

use zoneward_model::records::{Checkpoint, NoSuchCheckpoint, State};
use zoneward_sectors::ids::CheckpointId;

use super::records;

/// A longer list is written with ranges.
const PLAIN_MAX: usize = 100;

/// The numbers of checkpoints, as they are typed in a command.
pub fn numbers(state: &State, ids: &[CheckpointId]) -> String {
    if ids.len() <= PLAIN_MAX {
        return Vec::from_iter(records(state, ids).map(|c| c.seq.to_string())).join(" ");
    }
    let ids = BTreeSet::from_iter(ids);
    let mut words = Vec::new();
    for run in state.complete().split(|c| !ids.contains(&c.id)) {
        match run {
            [] => {}
            [only] => words.push(only.seq.to_string()),
            [first, .., last] => words.push(format!("{}..{}", first.seq, last.seq)),
        }
    }
    words.join(" ")
}

/// The checkpoints that these words name, each once. Both ends of a range must exist.
pub fn find(state: &State, words: &[String]) -> Result<Vec<CheckpointId>, NoSuchCheckpoint> {
    find_where(state, words, |_| true)
}

/// Like [`find`], but a range names only those checkpoints for which `fits` is true.
pub fn find_where(
    state: &State,
    words: &[String],
    fits: impl Fn(&Checkpoint) -> bool,
) -> Result<Vec<CheckpointId>, NoSuchCheckpoint> {
    let mut ids = Vec::new();
    for word in words {
        let Some((first, last)) = word.split_once("..") else {
            ids.push(state.find_checkpoint(word)?.id);
            continue;
        };
        let range = end_of_range(state, first)?..=end_of_range(state, last)?;
        if range.is_empty() {
            return Err(NoSuchCheckpoint::Unknown(word.clone()));
        }
        ids.extend(range.flat_map(|seq| state.checkpoints.of(seq)).filter(|c| fits(c)).map(|c| c.id));
    }
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));
    Ok(ids)
}

/// An end is a number or `latest`, and never an id prefix.
fn end_of_range(state: &State, word: &str) -> Result<u64, NoSuchCheckpoint> {
    let seq = state.find_checkpoint(word)?.seq;
    let is_its_number = word.parse() == Ok(seq);
    if word == "latest" || is_its_number { Ok(seq) } else { Err(NoSuchCheckpoint::Unknown(word.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::issues::fixtures::add_checkpoint;

    #[test]
    fn the_number_of_a_deleted_backup_is_not_taken_for_the_beginning_of_an_id() {
        let mut state = State { next_seq: 0x11, ..State::default() };
        let id = add_checkpoint(&mut state, 0).id;
        assert_eq!(find(&state, &["1212".into()]), Ok(vec![id]));
        assert!(find(&state, &["1212..latest".into()]).is_err());
        state.next_seq = 1500;
        assert!(find(&state, &["1212".into()]).is_err());
        assert_eq!(find(&state, &["12121212".into()]), Ok(vec![id]));
    }

    #[test]
    fn a_long_list_is_written_with_ranges_that_name_the_same_checkpoints() {
        let mut state = State::default();
        let mut ids = Vec::from_iter((0..200).map(|_| add_checkpoint(&mut state, 0).id));
        state.checkpoints.remove(&ids.remove(149));
        ids.remove(1);
        assert_eq!(numbers(&state, &ids[..3]), "1 3 4");
        assert_eq!(numbers(&state, &ids), "1 3..200");
        assert_eq!(find_where(&state, &["1", "3..200"].map(String::from), |c| c.seq == 3), Ok(ids[..2].to_vec()));
        assert_eq!(find(&state, &["1", "3..200", "7"].map(String::from)), Ok(ids));
        for wrong in ["5..3", "..3", "3..", "3..201", "1..2..3"] {
            assert!(find(&state, &[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }
}
