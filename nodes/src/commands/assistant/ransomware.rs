//! The two answers for a folder that a recovery has restored with corrupted files.

use zoneward_backup::repack::readers::ReaderLock;
use zoneward_console::assistant::pending::{CorruptedFolder, UndoneView};
use zoneward_http::api::queries::alarms::AlarmView;
use zoneward_model::records::Source;
use zoneward_ops::errors::Failure;
use zoneward_ops::health::alarms;
use zoneward_ops::health::issues;
use zoneward_ops::process::interrupt::stop;
use zoneward_ops::retention;
use zoneward_ops::text::units::show_path;
use zoneward_restore::recover::pending_items::PendingItem;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::device_records::LostItem;

use super::{AssistantDesk, first};
use crate::commands::{open, operate};

/// The source of a row of corruption, if this computer can repair it in place.
pub fn folder_of<'a>(zone: &'a Zone, row: &PendingItem) -> Option<&'a Source> {
    let LostItem::Ruin(id) = &row.item else { return None };
    zone.state().sources.get(id).filter(|source| source.is_on(zone.node()) && zone.state().is_folder(source))
}

pub fn folders(zone: &Zone) -> Vec<CorruptedFolder> {
    let state = zone.state();
    let view = |source: &Source| CorruptedFolder {
        source: source.id.to_string(),
        name: show_path(&source.path),
        alarm: state.alarm_of(source.id).map(|alarm| AlarmView::of(state, zone.node(), source, &alarm)),
    };
    issues::not_back_rows(zone).iter().filter_map(|row| folder_of(zone, row)).map(view).collect()
}

/// `None` after a second click: the row has ended.
fn listed(zone: &Zone, id: &str) -> Option<Source> {
    issues::not_back_rows(zone)
        .iter()
        .filter_map(|row| folder_of(zone, row))
        .find(|source| source.id.to_string() == id)
        .cloned()
}

pub fn undo(desk: &AssistantDesk, id: &str) -> Result<(), Failure> {
    let _reader = ReaderLock::in_home(&desk.home);
    let mut zone = open(&desk.g)?;
    let Some(source) = listed(&zone, id) else { return Ok(()) };
    desk.rest.works_on(&show_path(&source.path));
    let found = alarms::examine(&zone, &source, &stop())?;
    let progress = RestoreProgress { stop: stop(), ..RestoreProgress::default() };
    let mut report = RestoreReport::default();
    let has_ended = operate(&desk.g, &mut zone, |cx| alarms::undo(cx, &found, None, &progress, &mut report));
    let (undone, warnings) = UndoneView::of(&found, &report, matches!(has_ended, Ok(true)));
    for line in warnings {
        desk.g.out().warn(line);
    }
    desk.rest.show_undone(undone);
    report.is_reported();
    has_ended?;
    // Both hold the state directory's lock.
    drop((found, zone));
    first::back_up(desk)
}

pub fn that_was_me(desk: &AssistantDesk, id: &str) -> Result<(), Failure> {
    let mut zone = open(&desk.g)?;
    let Some(source) = listed(&zone, id) else { return Ok(()) };
    if let Some(alarm) = zone.state().alarm_of(source.id) {
        let until_seq = zone.state().newest().map_or(alarm.seq, |newest| newest.seq);
        operate(&desk.g, &mut zone, |cx| retention::that_was_me(cx, source.id, until_seq, None))?;
    }
    alarms::note_undone(&desk.home, source.id);
    Ok(())
}
