//! Puts the writes of several threads in order, for stores that only append.

use parking_lot::{Condvar, MutexGuard};

use crate::limits::TURN_TIME;

/// Waits until other threads have written all before `offset`, but no longer than [`TURN_TIME`] without progress. `end`
/// says how far they are, or `None` after a failure.
pub(crate) fn wait_for_turn<'a, S>(
    mut state: MutexGuard<'a, S>,
    moved: &Condvar,
    offset: u64,
    end: impl Fn(&S) -> Option<u64>,
) -> MutexGuard<'a, S> {
    while let Some(before) = end(&state).filter(|end| *end < offset) {
        if moved.wait_for(&mut state, TURN_TIME).timed_out() && end(&state) == Some(before) {
            break;
        }
    }
    state
}
