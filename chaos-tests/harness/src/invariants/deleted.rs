//! What a person has deleted is gone. The functions beside the check tell `backups` what it may miss.

use super::{Invariant, Violation, broken};
use crate::history::{History, Op, Operation};

pub const IT: Invariant =
    Invariant { name: "deleted", holds: "No restore or recovery brings a file whose erasure is complete.", check };

fn check(history: &History) -> Result<(), Violation> {
    for erasure in history.acknowledged() {
        let Op::Erase { folder, file } = erasure.op else { continue };
        let has_file = |o: &&Operation| o.answer.folders.get(folder).is_some_and(|files| files.contains_key(file));
        if let Some(restore) = history.acknowledged().filter(has_file).find(|o| o.call > erasure.end) {
            return broken(&[erasure.call, restore.call], format!("the erased file {file} of {folder} is restored"));
        }
    }
    Ok(())
}

/// The files of a folder that anybody has tried to erase.
pub(super) fn erased_files<'a>(history: &History<'a>, of: &str) -> Vec<&'a String> {
    let erased = history.operations.iter().filter_map(|o| match o.op {
        Op::Erase { folder, file } if folder == of => Some(file),
        _ => None,
    });
    erased.collect()
}

/// True if the policy of a folder may have deleted its version from a checkpoint, before a line of the history. That is
/// so unless the checkpoint was made with or after the oldest version that the policy kept.
pub(super) fn may_have_expired(history: &History, of: &str, checkpoint: &str, line: usize) -> bool {
    let backups = || history.acknowledged().filter(|o| matches!(o.op, Op::Backup { .. }));
    history.operations.iter().filter(|o| o.call < line).any(|expiry| {
        let Op::Expire { folder, last } = expiry.op else { return false };
        let own = Op::Backup { folder: of.into() };
        let versions = Vec::from_iter(backups().filter(|o| *o.op == own && o.end < expiry.call));
        let Some(oldest_kept) = versions.iter().rev().take(*last).next_back() else { return false };
        folder == of && !backups().any(|o| o.answer.checkpoint == checkpoint && o.call >= oldest_kept.call)
    })
}
