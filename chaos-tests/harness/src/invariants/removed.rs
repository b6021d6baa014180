//! A removed device may still reach the targets, and its keys still sign. No restore may bring what it wrote since.

use super::{Invariant, Violation, broken};
use crate::history::{History, Operation, What};

pub const IT: Invariant =
    Invariant { name: "removed", holds: "Nothing that a device wrote after its removal is ever restored.", check };

fn check(history: &History) -> Result<(), Violation> {
    for (line, event) in history.events.iter().enumerate() {
        let What::Stray { version } = &event.what else { continue };
        let brings = |o: &&Operation| o.answer.folders.values().flat_map(|files| files.values()).any(|v| v == version);
        if let Some(o) = history.operations.iter().find(brings) {
            return broken(&[line, o.call], format!("{} restores what {} wrote after its removal", o.host, event.host));
        }
    }
    Ok(())
}
