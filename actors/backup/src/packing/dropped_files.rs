//! Files can leave the backups unnoticed: a new mount point or pattern hides them, or most of a source is deleted. Once
//! retention has forgotten the older backups, they are lost. So the backup that drops them gets a warning.
//!
//! Other code recognises these warnings by their first words, also in stored checkpoints. Those words must not change.

use zoneward_base::message::Text;
use zoneward_model::retention::retention_policy::{FILES_MIN, MOST_CHANGED, MOST_GONE};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::scan::diff::{DiffCounts, DropReason, DroppedFiles};
use zoneward_sectors::scan::walk::SkipReason;
use zoneward_sources::kinds::remote::{CUT, HIDES};

/// Bytes of a path in a warning, so that several fit.
const SHOWN_LEN_MAX: usize = 150;

/// The prefix of the warning that lists what is now excluded.
const NO_LONGER: &str = "stored files that are no longer backed up: ";

const MAYBE_OLDER: &str = r"it may be an older copy: ";

pub fn is_note(warning: &str) -> bool {
    [NO_LONGER, MOST_GONE, MOST_CHANGED, MAYBE_OLDER, CUT, HIDES].iter().any(|start| warning.starts_with(start))
}

/// The warning that raises the alarm for a dump or an image.
pub(super) fn most_changed(percent: u64) -> Text {
    t!("most stored data has changed or gone: {percent} percent. Earlier backups hold it")
}

/// The warning for a source that came to this node other than by a restore.
pub(super) fn maybe_older(seq: u64) -> Text {
    t!("it may be an older copy: there is no record that it was restored on its new node. Checkpoint {seq} has its \
         previous state")
}

/// The warnings for a source that held `before` files at its last backup.
pub(super) fn notes(before: u64, counts: &DiffCounts) -> Vec<Text> {
    counts.dropped.iter().map(left_out).chain(most_gone(before, counts)).collect()
}

fn left_out(dropped: &DroppedFiles) -> Text {
    let name = |path: &Vec<u8>| {
        if path.is_empty() { ".".into() } else { Text::plain(show_path(path)).shortened(SHOWN_LEN_MAX) }
    };
    let mut names: Vec<Text> = dropped.paths.iter().map(name).collect();
    if dropped.more {
        names.push("…".into());
    }
    let paths = Text::join(names, ", ");
    let why = match dropped.why {
        DropReason::Mount => "they are hidden by a file system that was mounted there after the last backup",
        DropReason::Link => {
            "the path is now a symlink, and symlinks are not followed: if the folder it points to is not backed up, \
             add that as a source"
        }
        DropReason::Skipped(SkipReason::OtherFileSystem) => {
            "the path is now on another file system, and the source uses --one-file-system"
        }
        DropReason::Skipped(SkipReason::Cache) => {
            "a CACHEDIR.TAG marks the folder as a cache, and the source uses --exclude-caches"
        }
        DropReason::Skipped(SkipReason::Kernel) => "a file system of a type that is never backed up is mounted there",
        DropReason::Skipped(SkipReason::Restricted) => {
            "from now on, they are backed up only as part of their own source"
        }
        DropReason::Skipped(SkipReason::Own) => "they are Zoneward's own files",
        DropReason::Skipped(SkipReason::Excluded | SkipReason::Socket | SkipReason::Database) => {
            "they are now excluded"
        }
    };
    t!("stored files that are no longer backed up: {} ({paths}): {why:t}", dropped.files)
}

/// A full backup compares with nothing, so the files are counted. An unreadable file is not gone.
fn most_gone(before: u64, counts: &DiffCounts) -> Option<Text> {
    let mut missing = before.saturating_sub(counts.files);
    if counts.unread > 0 {
        missing = missing.min(counts.gone);
    }
    let skipped: u64 = counts.dropped.iter().filter(|d| matches!(d.why, DropReason::Skipped(_))).map(|d| d.files).sum();
    let gone = missing.saturating_sub(skipped);
    // A source of a few files gets the warning only if none is left.
    let is_telling = before >= FILES_MIN || counts.files == 0;
    if gone <= before / 2 || !is_telling {
        return None;
    }
    Some(t!("most stored files are gone: {gone} of {before}. Earlier backups hold them"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_is_recognised_by_its_first_words() {
        let dropped = DroppedFiles { why: DropReason::Mount, files: 1, paths: Vec::new(), more: false };
        for warning in [left_out(&dropped), maybe_older(1), most_changed(90)] {
            assert!(is_note(warning.english()), "{warning}");
        }
    }

    #[test]
    fn files_are_gone_only_if_they_are_neither_left_out_nor_unreadable() {
        for (before, files, gone, unread, excluded, reported) in [
            (100, 50, 50, 0, 0, None),
            (100, 49, 51, 0, 0, Some("51 of 100")),
            (100, 1, 0, 0, 0, Some("99 of 100")),
            (100, 1, 0, 1, 0, None),
            (100, 1, 99, 0, 60, None),
            (10, 1, 9, 0, 0, None),
            (1, 0, 1, 0, 0, Some("1 of 1")),
            (0, 0, 0, 0, 0, None),
        ] {
            let dropped = vec![DroppedFiles {
                why: DropReason::Skipped(SkipReason::Excluded),
                files: excluded,
                paths: Vec::new(),
                more: false,
            }];
            let said = most_gone(before, &DiffCounts { files, gone, unread, dropped, ..DiffCounts::default() });
            assert_eq!(
                said,
                reported.map(|n| Text::plain(format!("{MOST_GONE}{n}. Earlier backups hold them"))),
                "{files} left"
            );
        }
    }
}
