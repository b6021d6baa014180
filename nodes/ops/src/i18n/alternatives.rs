//! Advice with two commands of which a person types only one, and what each is for. All other commands are steps.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::NextStep;

/// The words before the first command, and those before the second.
pub type CommandLeadIns = [Text; 2];

pub(crate) fn either(first: &'static str, second: &'static str) -> Option<CommandLeadIns> {
    Some([first.into(), second.into()])
}

pub fn of_next(next: &NextStep) -> Option<CommandLeadIns> {
    match next {
        NextStep::StartNode { .. } => either("start it", "mark it faulty from another device, if it is broken"),
        NextStep::StartVoter { .. } => either(
            "start it",
            "go on with a device that is left, but only if more than half of the votes are lost for good",
        ),
        NextStep::FixSource { is_empty: true, .. } => {
            either("bring its files back, and back it up", "store it as it is, if you emptied it")
        }
        NextStep::DropTarget { .. } => either("attach it, and look again", "remove it, if it is destroyed"),
        NextStep::StartWitness { .. } => either("start it", "remove it on another device, if it is broken"),
        _ => None,
    }
}
