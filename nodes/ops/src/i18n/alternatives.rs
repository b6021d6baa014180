//! Advice with two alternative commands, and what each is for. All other commands are steps.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::NextStep;

/// The words before the first command, and those before the second.
pub type CommandLeadIns = [Text; 2];

pub(crate) fn either(first: &'static str, second: &'static str) -> Option<CommandLeadIns> {
    Some([first.into(), second.into()])
}

pub fn of_next(next: &NextStep) -> Option<CommandLeadIns> {
    match next {
        NextStep::StartNode { .. } => either("start it", "mark it faulty from another node, if it is broken"),
        NextStep::StartVoter { .. } => either(
            "start it",
            "continue on a remaining node, but only if more than half of the voting nodes are permanently lost",
        ),
        NextStep::FixSource { is_empty: true, .. } => {
            either("restore its files, and back it up", "back it up as it is, if you emptied it yourself")
        }
        NextStep::DropTarget { .. } => either("connect it, and check again", "remove it, if it is destroyed"),
        NextStep::StartWitness { .. } => either("start it", "remove it from another node, if it is broken"),
        _ => None,
    }
}
