//! A zone may have lost several nodes, and the new machine is only one. Two of them may have had a source at the same
//! path, and their files must not be mixed. So this file decides which node the machine replaces, and at the end
//! reports the remaining steps.

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;

use super::{RecoveryUi, pending};
use crate::errors::{Failure, table, typed};
use crate::health::issues::Subject;
use crate::paths::stored_names::listed;
use crate::text::escape::one_line;

pub const STOP_OLD_NODES: &str =
    "do not use any node of the old zone that still runs: it would go on writing to the same targets";

/// The lost node that this one replaces. `None` means all of them, which works only if no sources clash. The user is
/// asked if several nodes had sources, unless the files only go into a folder and none clash.
pub fn replaced(
    state: &State,
    named: Option<&str>,
    in_place: bool,
    person: &dyn RecoveryUi,
) -> Result<Option<NodeId>, Failure> {
    let choices: Vec<Text> = state.devices().into_iter().map(|id| t!("--as {}", typed(&state.label(id)))).collect();
    let help =
        t!("specify which node this computer replaces: {}. Nothing was changed", Text::join(choices.iter(), ", or "));
    if let Some(name) = named {
        return match state.device_called(name) {
            Some(device) => Ok(Some(device)),
            None => Err(Failure::new(table::DEVICE_NEEDED, t!("the zone had no node named {name:?}")).help(help)),
        };
    }
    let clashing = state.sources.values().filter(|s| state.sources.values().any(|other| s.clashes(other)));
    let names: Vec<Vec<u8>> = clashing.map(|s| state.full_name(s)).collect();
    let can_replace_all = names.is_empty();
    let choice_matters = in_place || !can_replace_all;
    if person.is_asked() && readers(state).len() > 1 && choice_matters {
        let unanswered = || Failure::new(table::DEVICE_NEEDED, "no node was selected").help(help);
        return person.choose_device(state, can_replace_all).ok_or_else(unanswered);
    }
    if can_replace_all {
        return Ok(None);
    }
    Err(Failure::new(table::DEVICE_NEEDED, "several nodes had the same path").why(listed(&names)).help(help))
}

/// The nodes that read a source, sorted by name.
pub fn readers(state: &State) -> Vec<NodeId> {
    let mut all: Vec<_> =
        state.devices().into_iter().filter(|id| state.sources.values().any(|s| s.is_on(*id))).collect();
    all.sort_by_key(|id| state.label(*id));
    all
}

/// Reports the steps that remain once the files are restored, in order.
pub fn report_steps(person: &dyn RecoveryUi, zone: &Zone) {
    let list = pending::list(zone);
    if list.is_empty() && zone.state().sources.keys().all(|id| zone.state().alarm_of(*id).is_none()) {
        person.say(&t!("the zone is working normally again, with this node as its only node"));
    }
    pending::tell(person, zone, &list);
    let state = zone.state();
    for target in zone.unavailable_targets() {
        for source in state.sources.values().filter(|s| state.is_last_of(&s.targets, target.target)) {
            let name = one_line(&target.name);
            let path = crate::i18n::next_commands::path(&state.full_name(source));
            person.say(&t!(
                "before you remove {name}, assign other targets to this source: zoneward source set {path} --target \
                 NAME"
            ));
        }
    }
    let lacks_a_source = list.iter().any(|row| matches!(row.subject, Subject::Source(_)));
    if !lacks_a_source {
        person.say(&t!("next: zoneward backup"));
    }
    if !person.has_service() {
        person.say(&t!("next: zoneward up"));
    }
}
