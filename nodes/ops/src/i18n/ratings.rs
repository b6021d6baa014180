//! The names of the safety ratings, and the advice for each finding.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::NextStep;

/// Name and consequence, by number.
pub const RELIABILITY: [(&str, &str); 7] = [
    ("safe", "even if the whole site is lost, for example in a fire, no data older than a day is lost"),
    ("partly safe", "losing the whole site would lose some data; the failure of one node would not"),
    ("exposed", "the loss of one node would lose data"),
    ("at risk", "the loss of one disk would lose data, but no important data"),
    ("warning", "the loss of one disk would lose important data"),
    ("data lost", "some data is lost; the rest can be saved"),
    ("failed", "all data is lost as far as the zone knows: it cannot repair itself"),
];

/// Name and consequence, by number.
pub const AVAILABILITY: [(&str, &str); 7] = [
    ("normal", "everything works, and keeps working if any one node fails"),
    ("normal, settling", "everything works; more copies of the last checkpoint are still to be created"),
    ("write risk", "the newest checkpoints can be restored; if one more node fails, backups stop or wait"),
    ("mending", "changes are briefly delayed; the zone recovers automatically"),
    (
        "read-only",
        "no new backups are stored until the problem is fixed; existing checkpoints can be restored from any \
         reachable target",
    ),
    ("partly readable", "some checkpoints cannot be restored now"),
    ("down", "nothing can be changed or restored"),
];

/// The advice in words. The commands to type come after it.
pub fn next(step: &NextStep) -> Text {
    Text::from(match step {
        NextStep::Prove => "no action is needed; check occasionally that all backups are readable",
        NextStep::Wait => "wait a moment and check again",
        NextStep::AddSource => "add a folder to back up",
        NextStep::AddTarget => "add a target",
        NextStep::AddTargetElsewhere => "add a target at another location, and specify that location",
        NextStep::AddTargetOnOtherDevice => "add a target that is not attached to this node",
        NextStep::AddTargetOnOtherDisk => "add a target on another disk",
        NextStep::FillTarget => "another target of the zone can fix this: the next backup copies the data to it",
        NextStep::ChooseTargets { .. } => "another target of the zone can fix this: let the source use it",
        NextStep::AttachChosen { .. } => "reconnect a target that is selected for the source, then back the source up",
        NextStep::RaiseCopies { .. } => "another target of the zone can fix this: configure one more copy",
        NextStep::ConfirmKit => "print the recovery kit, and confirm it by entering its recovery words",
        NextStep::PrintKit => "print the recovery kit again; the recovery words stay the same",
        NextStep::DropTarget { .. } => {
            "connect it; if it is destroyed, remove it, so that its copies are recreated elsewhere"
        }
        NextStep::InviteHeir { .. } => "replace the lost node with a new one",
        NextStep::NameDisk { .. } => {
            "add a target on another disk; if this one already has its own disk, specify that disk"
        }
        NextStep::NamePlace { .. } => {
            "if it is in another building, specify that location; if not, use site/NAME as the location"
        }
        NextStep::ResumeTarget { .. } => "resume backups to the target",
        NextStep::AttachTarget { .. } => "connect the target's disk, or fix its network connection",
        NextStep::ReplaceTarget { .. } => "mount the right disk; if it is gone, replace the target",
        NextStep::Backup => "back up now",
        NextStep::MakeCopies => "a running daemon creates them automatically; without a daemon, the next backup does",
        NextStep::StoreAgain => "back the source up again; a running daemon does that automatically",
        NextStep::FixPaths { .. } => "give the node read access to these paths, or exclude them, and back up again",
        NextStep::FixSource { .. } => "fix the cause, then back the source up",
        NextStep::LookAtCopies => "read a sample of every copy; a running daemon does that automatically",
        NextStep::NameDamage => "list the affected files and checkpoints; the newest checkpoints are intact",
        NextStep::Restore { .. } => "if the files are gone, restore them to a healthy disk, and back that up",
        NextStep::SaveWhatIsLeft { .. } => {
            "bring the node back online if you can; otherwise see what is lost, save what is left, and forget the \
             source"
        }
        NextStep::SaveAllThatIsLeft => "see what can still be read, and save it; then contact a data recovery service",
        NextStep::UpgradeZone => "update and start all nodes, then upgrade the zone on one of them",
        NextStep::StartDaemon => "run the daemon",
        NextStep::InviteNode => {
            "add a node, or a witness (--witness): with three voting nodes, backups continue if one fails"
        }
        NextStep::StartNode { .. } => "start that node; if it is broken, mark it faulty",
        NextStep::StartVoter { .. } => {
            "start that node; if more than half of the voting nodes are permanently lost, the owner can continue \
             without them"
        }
        NextStep::StartWitness { .. } => "start that witness; if it is broken, remove it and invite another",
        NextStep::ReplaceNode { .. } => "replace it with a new node",
        NextStep::Undrain { .. } => "let that node accept work again, or have another node read its sources",
        NextStep::ChangeReader { .. } => "choose another node that can read the source, and run the command there",
    })
}
