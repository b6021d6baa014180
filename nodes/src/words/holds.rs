//! Reasons why checkpoints are not forgotten without the owner. English only.

use zoneward_consensus::model::State;
use zoneward_consensus::retention_rules::{Hold, Sudden};

use crate::units::{bytes, show_path};

/// A sudden change in words.
pub(crate) fn sudden_text(state: &State, change: &Sudden) -> String {
    let path =
        state.source_ever(change.source).map_or_else(|| change.source.to_string(), |s| show_path(&state.full_name(s)));
    let Sudden { seq, files, of, .. } = change;
    format!("in checkpoint {seq}, {files} of {of} files of {path} had changed or gone at once")
}

/// Why forgetting waits for the owner.
pub(crate) fn hold_text(state: &State, hold: &Hold) -> String {
    match hold {
        Hold::LastVerified(source) => {
            let path =
                state.source_ever(*source).map_or_else(|| source.to_string(), |s| show_path(&state.full_name(s)));
            format!("{path} has no other checkpoint that was checked and found whole")
        }
        Hold::Pinned(change) => {
            format!("it holds the files from before a sudden change: {}", sudden_text(state, change))
        }
        Hold::Much { gone, of } => format!("{} of {} would no longer be needed", bytes(*gone), bytes(*of)),
    }
}
