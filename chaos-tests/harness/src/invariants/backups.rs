//! Files change while they are backed up, so each file may have any version that it had between the call and the answer.
//! One that is deleted between the scan and its reading keeps the version of an earlier backup, as an unreadable one does.

use std::collections::{BTreeMap, BTreeSet};

use super::deleted::{erased_files, may_have_expired};
use super::{Invariant, Violation, broken};
use crate::history::{Folder, History, Op, Operation};

pub const IT: Invariant = Invariant {
    name: "backups",
    holds: "Each acknowledged, kept backup restores. Each file has a content, mode and time that it had during that backup.",
    check,
};

/// The checkpoints that were acknowledged, and that nobody tried to forget.
pub fn owed(history: &History) -> BTreeSet<String> {
    let backups = history.acknowledged().filter(|o| match o.op {
        Op::Backup { folder } => !may_have_expired(history, folder, &o.answer.checkpoint, usize::MAX),
        _ => false,
    });
    let mut owed: BTreeSet<String> = backups.map(|o| o.answer.checkpoint.clone()).collect();
    for o in &history.operations {
        if let Op::Forget { checkpoints } = o.op {
            owed.retain(|id| !checkpoints.contains(id));
        }
    }
    owed
}

fn check(history: &History) -> Result<(), Violation> {
    let mut first = BTreeMap::new();
    for restore in history.acknowledged() {
        let Op::Restore { checkpoint } = restore.op else { continue };
        let folders = &restore.answer.folders;
        if let Some(earlier) = first.insert(checkpoint, restore) {
            let own = side_folder(history, checkpoint);
            let mut fixed = earlier.answer.folders.iter().filter(|(name, _)| own.is_none_or(|own| own == *name));
            let differs = |(name, files): (&String, &Folder)| match folders.get(name) {
                Some(later) => without_erased(history, name, later) != without_erased(history, name, files),
                None => !may_have_expired(history, name, checkpoint, restore.end),
            };
            if fixed.any(differs) {
                return broken(&[earlier.call, restore.call], format!("two restores of {checkpoint} differ"));
            }
        }
        if let Some(what) = folders.iter().find_map(|(name, files)| misfit(history, name, files, 0, restore.end)) {
            return broken(&[restore.call], format!("in checkpoint {checkpoint}, {what}"));
        }
        for backup in history.acknowledged().filter(|o| o.answer.checkpoint == *checkpoint) {
            let Op::Backup { folder } = backup.op else { continue };
            let from = if backup.answer.resumed { 0 } else { backup.call };
            let wrong = match folders.get(folder) {
                Some(files) => misfit(history, folder, files, from, backup.end),
                None if may_have_expired(history, folder, checkpoint, restore.end) => None,
                None => Some(format!("the folder of {folder} is missing")),
            };
            if let Some(what) = wrong {
                return broken(
                    &[backup.call, restore.call],
                    format!("in the acknowledged backup {checkpoint}, {what}"),
                );
            }
        }
    }
    Ok(())
}

fn without_erased(history: &History, folder: &str, files: &Folder) -> Folder {
    let mut rest = files.clone();
    for file in erased_files(history, folder) {
        rest.remove(file);
    }
    rest
}

/// The folder of a backup that was made without a majority. When the zone adopts that backup, it takes over the zone's
/// newest versions of all other folders.
fn side_folder<'a>(history: &History<'a>, checkpoint: &str) -> Option<&'a String> {
    // The second wording is that of releases up to 0.5.
    let is_offline = |said: &str| said.contains("do not know about this backup") || said.contains("do not know it yet");
    history.acknowledged().find_map(|o| match o.op {
        Op::Backup { folder } if o.answer.checkpoint == checkpoint && is_offline(&o.answer.text) => Some(folder),
        _ => None,
    })
}

/// Names a file that was never so between two lines of the history.
pub(super) fn misfit(history: &History, folder: &str, files: &Folder, from: usize, to: usize) -> Option<String> {
    let mut possible: BTreeMap<&String, Vec<Option<&String>>> = files.keys().map(|file| (file, Vec::new())).collect();
    let writes = || history.operations.iter().filter(|o| o.host == folder && o.call < to);
    let meanwhile: Vec<&Op> = writes().filter(|o| o.end >= from).map(|o| o.op).collect();
    for Operation { op, end, .. } in writes() {
        if let Op::Write { file, version } = op {
            let versions = possible.entry(file).or_insert_with(|| vec![None]);
            if *end < from && !meanwhile.contains(&&Op::Write { file: file.clone(), version: None }) {
                versions.clear();
            }
            versions.push(version.as_ref());
        }
    }
    for file in erased_files(history, folder) {
        possible.entry(file).or_default().push(None);
    }
    let (file, _) = possible.iter().find(|(file, versions)| !versions.contains(&files.get(**file)))?;
    Some(match files.get(*file) {
        Some(version) => format!("{file} of {folder} has a version that it did not have then ({version})"),
        None => format!("{file} of {folder} is missing"),
    })
}
