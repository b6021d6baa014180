//! `recover --finish`: the user declares that they have put the files in place themselves.
//!
//! They may have put an older copy there, and its first backup would hide the newer files. So each folder is compared
//! with its newest stored state. A difference is always reported. Unless the recovery explains it, the folder does not
//! count as restored, and its first backup must pass the checks for a new node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_restore::RestoreOptions;
use zoneward_restore::recover::pending_items::is_held_back;
use zoneward_restore::recover::{PendingRecovery, finish, pending};
use zoneward_sectors::restore::{PlannedAction, RestoreProgress};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::sanity::{note_back, noted_back};
use zoneward_sources::source_path;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::util::log::dropped;

use super::files::SilentReporter;
use super::pending::ReplacementUi;
use crate::errors::{Failure, exit, table};
use crate::paths::stored_names::{DeviceScope, view_of};
use crate::restore::{CheckedRestore, FileSelection, RestorePlace};
use crate::text::escape::one_line;
use crate::text::units::{count, show_path};
use crate::{Reporter, moments};

/// The stored files that a folder lacks, or has with other content.
#[derive(Default)]
struct Differences {
    missing: u64,
    changed: u64,
    /// The path of the first of them.
    first: Option<Vec<u8>>,
    /// Why some files could not be compared.
    obstacle: Option<Text>,
}

/// Ends a recovery. [`super::report_steps`] names what comes next.
pub fn end(home: &Path, successor: &dyn ReplacementUi) -> Result<(), Failure> {
    let Some(recovery) = pending(home)? else {
        return Err(Failure::new(table::NOT_RECOVERING, "no zone is being recovered in this state directory"));
    };
    let mut zone = successor.open()?;
    let records = DeviceRecords::read(home);
    let restored_in_place = noted_back(home);
    let mut waiting = Vec::from_iter(zone.state().sources.values().filter(|it| it.is_on(zone.node())).cloned());
    waiting.retain(|it| !restored_in_place.contains(&it.id) && !is_held_back(&records, zone.node(), it.id));
    if waiting.iter().any(|source| source.write_only) {
        match successor.owner_keys(&zone) {
            Ok(keys) => zone.use_owner_keys(Arc::new(keys)),
            Err(failure) if failure.exit == exit::INTERRUPTED => return Err(failure),
            // Each folder that cannot be compared is named below.
            Err(failure) => successor.warn(&failure.what),
        }
    }
    let mut back = Vec::new();
    for source in &waiting {
        if is_back(&zone, source, &recovery, successor)? {
            back.push(source.id);
        }
    }
    // Without the note, a backup asks about missing files once more.
    dropped("record that sources were restored", note_back(&zone, &back));
    Ok(finish(home)?)
}

/// Compares a folder with its newest stored state, warns of differences, and returns whether it counts as restored.
fn is_back(zone: &Zone, source: &Source, recovery: &PendingRecovery, reporter: &dyn Reporter) -> Result<bool, Failure> {
    let Some(newest) = zone.state().newest_version_or_part(source.id) else { return Ok(true) };
    if !zone.state().is_folder(source) {
        return Ok(true);
    }
    let name = one_line(&show_path(&source.path));
    reporter.say(&t!("comparing {name} with its newest checkpoint …"));
    let found = match compare(zone, &[source_path(source)]) {
        Ok(found) => found,
        Err(failure) if failure.exit == exit::INTERRUPTED => return Err(failure),
        Err(failure) => Differences { obstacle: Some(failure.what), ..Differences::default() },
    };
    if let Some(why) = &found.obstacle {
        reporter.warn(&t!("{name} could not be compared with its checkpoint, so it may be an older copy: {why}"));
    }
    if let Some(first) = &found.first {
        reporter.warn(&t!(
            "{name} differs from its newest checkpoint. Missing files: {}. Changed files: {}. The first is {}",
            count(found.missing),
            count(found.changed),
            one_line(&show_path(first))
        ));
        // After the next backup, `latest` has the folder as it is now.
        let stored = if source.continuous { "latest".to_owned() } else { newest.seq.to_string() };
        let mut command = t!("zoneward restore {stored} {} --in-place", crate::i18n::next_commands::path(&source.path));
        if source.write_only {
            command += " --with-owner-key";
        }
        reporter.warn(&t!("if it is an older copy, run this now: {command}"));
    }
    Ok(counts_as_back(&found, recovery.restored.get(&source.id).copied(), newest.seq))
}

/// `restored_seq` is the backup from which this recovery has restored the source, if it has.
fn counts_as_back(found: &Differences, restored_seq: Option<u64>, newest_seq: u64) -> bool {
    match restored_seq {
        // The person has asked for an older backup.
        Some(seq) if seq < newest_seq => true,
        // They had all files that could be restored, and may have left some out.
        Some(_) => found.changed == 0,
        None => found.first.is_none() && found.obstacle.is_none(),
    }
}

/// A dry run of a restore in place. It reads only files whose size is right and whose time is not.
fn compare(own: &Zone, paths: &[PathBuf]) -> Result<Differences, Failure> {
    let latest = own.state().find_checkpoint("latest")?.id;
    let view =
        view_of(own, latest, moments::when(own.state(), "latest", None)?, paths, DeviceScope::One, &SilentReporter)?;
    let (zone, checkpoint) = match &view {
        Some(view) => (&view.zone, view.checkpoint),
        None => (own, latest),
    };
    let selection = FileSelection::of_paths(zone, checkpoint, paths)?;
    let options = RestoreOptions { other_disk: true, ..RestoreOptions::default() };
    let plan = CheckedRestore::new(zone, checkpoint, selection, RestorePlace::Own, options, &SilentReporter)?;
    let mut found = Differences::default();
    plan.predict(zone, &RestoreProgress::default(), &mut |path, planned_action, wish| {
        let kind = match wish {
            Some(wish) => wish.entry.meta.kind,
            None => EntryKind::Dir,
        };
        match planned_action {
            PlannedAction::New if kind != EntryKind::Dir => found.missing += 1,
            // A plain copy splits hard links. Their content is compared under its first name.
            PlannedAction::Replaces { .. } if !matches!(kind, EntryKind::Dir | EntryKind::HardLink) => {
                found.changed += 1
            }
            PlannedAction::Cannot(why) => {
                found.obstacle.get_or_insert(why);
                return;
            }
            _ => return,
        }
        found.first.get_or_insert_with(|| path.to_vec());
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_differs_is_back_only_if_the_recovery_explains_it() {
        let same = Differences::default();
        let lacking = Differences { missing: 1, first: Some(b"a".to_vec()), ..Differences::default() };
        let changed = Differences { changed: 1, first: Some(b"a".to_vec()), ..Differences::default() };
        let unread = Differences { obstacle: Some(Text::default()), ..Differences::default() };
        for (restored_seq, expected) in [
            (None, [true, false, false, false]),
            (Some(6), [true, true, true, true]),
            (Some(7), [true, true, false, true]),
        ] {
            let are_back = [&same, &lacking, &changed, &unread].map(|found| counts_as_back(found, restored_seq, 7));
            assert_eq!(are_back, expected, "{restored_seq:?}");
        }
    }
}
