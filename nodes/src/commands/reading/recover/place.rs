//! Asks which node the new one replaces.

use zoneward_model::records::State;
use zoneward_ops::i18n::local;
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::show_path;
use zoneward_ops::zone::recover::devices::readers;
use zoneward_sectors::ids::NodeId;

use crate::commands::question::{reply_to, show_at_keyboard};

/// Sources of a node that the question shows.
const SHOWN_MAX: usize = 3;

/// Asks until the answer is one of the list. `None` at the end of the input.
pub(super) fn ask(state: &State, offers_all: bool) -> Option<Option<NodeId>> {
    let mut devices: Vec<_> = state.nodes.keys().copied().chain(readers(state)).collect();
    devices.sort_by_key(|id| state.label(*id));
    devices.dedup();
    let tell = |line: &'static str| show_at_keyboard(&format!("{}\n", local(line)));
    tell("The zone had several nodes. This computer replaces one of them, and receives its files:");
    for (n, id) in (1..).zip(&devices) {
        let own = state.sources.values().filter(|s| s.is_on(*id));
        let paths: Vec<_> = own.map(|s| show_path(&s.path)).collect();
        let more = if paths.len() > SHOWN_MAX { ", …" } else { "" };
        let shown = paths.iter().take(SHOWN_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
        show_at_keyboard(&format!("  {n}  {}  {}{more}\n", one_line(&state.label(*id)), one_line(&shown)));
    }
    if offers_all {
        tell("  0  all of them: restore all their files to this computer");
    }
    loop {
        let said = reply_to(&t!("Which node does this computer replace? Enter its number or name:"))?;
        let number = zoneward_sectors::text::plain(&said).collect::<String>().parse::<usize>().ok();
        let by_number = || devices.get(number?.checked_sub(1)?).copied();
        match state.device_called(&said).or_else(by_number) {
            Some(id) => return Some(Some(id)),
            None if offers_all && number == Some(0) => return Some(None),
            None => {}
        }
    }
}
