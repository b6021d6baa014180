//! A computer is often wiped because of ransomware, and its newest backup then has the corrupted files.
//!
//! An alarm may be false, so a recovery still restores the newest files. But it warns, adds a row to the pending
//! recovery list, and offers the undo. It asks before the restore, because that may take a night.

use zoneward_backup::ransomware::has_files;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_restore::history::History;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::recover::pending_items::note_corrupted;
use zoneward_restore::recover::take_over;
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_sources::ReadingDevice;
use zoneward_sources::kinds::shared::scratch::Scratch;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use super::LostZone;
use super::notes::failed;
use super::pending::ReplacementUi;
use crate::Reporter;
use crate::errors::convert::doubt_text;
use crate::errors::{Failure, exit, table};
use crate::health::alarms;
use crate::i18n::next_commands;
use crate::text::escape::one_line;
use crate::text::units::show_path;

/// Warns of a backup's alarms where there is no state directory yet. Returns the corrupted sources, as command
/// arguments.
pub fn predict(reporter: &dyn Reporter, state: &State, checkpoint: &Checkpoint) -> Vec<String> {
    let mut ruined = Vec::new();
    for alarm in state.alarms_in(checkpoint) {
        let Some(source) = state.source_ever(alarm.source) else { continue };
        let device = source.nodes.first().copied().unwrap_or(NodeId([0; 16]));
        if let Some(finding) = alarms::warning(state, device, source, &alarm).first() {
            reporter.warn(finding);
        }
        if let Some(good) = alarms::last_good(state, &alarm) {
            reporter.warn(&t!("to get its last intact checkpoint, recover with --checkpoint {}", good.seq));
            if alarm.is_of_corruption() {
                ruined.push(next_commands::path(&state.name_on(device, source)));
            }
        }
    }
    ruined
}

/// Warns of corruption that only the newest recovery points hold. Journals are read through a state directory, so this
/// creates a temporary one.
pub fn predict_moments(reporter: &dyn Reporter, seen: LostZone) -> Result<(), Failure> {
    let LostZone { target, place, chosen, found } = seen;
    let state = found.state.clone();
    let mut sources = Vec::from_iter(state.sources.values());
    sources.retain(|source| source.continuous && has_files(source));
    if sources.is_empty() {
        return Ok(());
    }
    let scratch = temporary_home()?;
    // If it replaced all nodes, sources with the same path would clash.
    let replaces = state.devices().into_iter().next();
    take_over(&scratch.folder(), found, &chosen.keys, (&chosen.file, false), (target.id(), &place), "list", replaces)
        .map_err(failed)?;
    let mut zone = Zone::read_only(&scratch.folder())?;
    zone.use_owner_keys(chosen.keys);
    let history = History::new(&zone).with_moments(&zone, &Vec::from_iter(sources.iter().map(|source| source.id)))?;
    for ruin in history.corrupted_moments(&zone)? {
        let Some(source) = state.source_ever(ruin.source) else { continue };
        reporter.warn(&alarms::moments_warning(&state.full_name(source), &ruin));
        reporter.warn(&t!("to get its last intact checkpoint, recover with --checkpoint {}", ruin.good.seq));
        let name = next_commands::path(&source.path);
        reporter.warn(&t!("or keep all later changes, and run this after the recovery: zoneward undo {name}"));
    }
    for why in history.doubts() {
        reporter.warn(&doubt_text(&why));
    }
    Ok(())
}

/// A scratch folder for a state directory. Ctrl-C is caught from here on, so that the folder is still deleted. Its node
/// id is fixed, so that the next run deletes the folder of a killed one.
pub fn temporary_home() -> Result<Scratch, Failure> {
    crate::process::interrupt::stop();
    Scratch::new(NodeId([0; 16])).map_err(|e| Failure::new(table::WORKLOAD_UNFIT, Text::of(&e)))
}

/// Warns of the alarms of sources that are about to be restored. Returns the corrupted ones, which are on the list from
/// now on. The warning for corruption in the recovery points of `view` is left to the caller.
pub(super) fn announce(
    reporter: &dyn Reporter,
    own: &Zone,
    backup: CheckpointId,
    view: Option<&ZoneAtTime>,
    sources: &[&Source],
) -> Result<Vec<Source>, Failure> {
    let (state, checkpoint, taken) = match view {
        Some(view) => (view.zone.state(), view.checkpoint, &view.taken[..]),
        None => (own.state(), backup, &[][..]),
    };
    for line in alarms::warnings(state, own.node(), checkpoint, sources) {
        reporter.warn(&line);
    }
    let alarms = state.checkpoints.get(&checkpoint).map(|c| state.alarms_in(c)).unwrap_or_default();
    let mut ruined = Vec::new();
    for &source in sources {
        let is_corrupted_in_backup = alarms.iter().any(|alarm| alarm.source == source.id && alarm.is_of_corruption());
        let is_corrupted_in_moment = taken.iter().any(|taken| taken.source == source.id && taken.ruined > 0);
        if is_corrupted_in_backup || is_corrupted_in_moment {
            note_corrupted(ReadingDevice::of(own), source.id, now_ms())?;
            ruined.push(source.clone());
        }
    }
    Ok(ruined)
}

/// Asks whether to undo the corruption of a source, if that can be done in place.
pub(super) fn wants_undo(successor: &dyn ReplacementUi, zone: &Zone, source: &Source) -> bool {
    let is_own_folder = source.is_on(zone.node()) && zone.state().is_folder(source);
    is_own_folder && successor.agrees_to_undo(&one_line(&show_path(&source.path)))
}

/// Returns the exit code. An undo that fails leaves its row on the list, and the recovery goes on.
pub(super) fn undo(successor: &dyn ReplacementUi, zone: &mut Zone, sources: &[Source]) -> Result<i32, Failure> {
    let mut code = exit::OK;
    for source in sources {
        let undone = match alarms::examine(zone, source, &crate::process::interrupt::stop()) {
            Ok(found) => successor.undo(zone, &found),
            Err(failure) => Err(failure),
        };
        match undone {
            Ok(undo_code) => code = code.max(undo_code),
            Err(failure) if failure.exit == exit::INTERRUPTED => return Err(failure),
            Err(failure) => {
                successor.report_failure(&failure);
                code = code.max(exit::INCOMPLETE);
            }
        }
    }
    Ok(code)
}
