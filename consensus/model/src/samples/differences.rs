//! Checks that a base and its difference give the writer's state.

use std::collections::BTreeSet;

use crate::commands::apply::StateRow;
use crate::records::State;
use crate::records::export::{export_difference, export_state, import_difference, import_state};

/// True if a reader of `base` and these changes gets what a reader of the whole `state` gets, but for audits.
pub fn rebuilds(base: &State, changed: &BTreeSet<StateRow>, state: &State) -> bool {
    let mut json = Vec::new();
    export_difference(state, changed, &mut json).unwrap();
    import_difference(read_back(base), &json).is_ok_and(|read| without_audits(read) == without_audits(read_back(state)))
}

fn read_back(state: &State) -> State {
    let mut json = Vec::new();
    export_state(state, &mut json).unwrap();
    import_state(&json).unwrap()
}

fn without_audits(mut state: State) -> State {
    for copy in state.copies.select_mut(|copy| copy.is_stored()) {
        copy.verified_ms = None;
        copy.audited_ms = None;
        copy.read_ms = None;
        copy.silent = None;
        copy.trouble = None;
        copy.stripes = None;
    }
    state
}
