//! The names of the safety ratings, and the advice for each finding.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::NextStep;

/// Name and consequence, by number.
pub const RELIABILITY: [(&str, &str); 7] = [
    ("safe", "even the loss of the whole site, as by fire, loses nothing older than a day"),
    ("partly safe", "the loss of the whole site would lose some data; one device may fail"),
    ("exposed", "the loss of one device would lose data"),
    ("at risk", "the loss of one disk would lose data, but none that is important"),
    ("warning", "the loss of one disk would lose important data"),
    ("data lost", "some data is lost; the rest can be saved"),
    ("failed", "all data is lost as far as the zone knows: it cannot repair itself"),
];

/// Name and consequence, by number.
pub const AVAILABILITY: [(&str, &str); 7] = [
    ("normal", "everything works, and goes on if any device fails"),
    ("normal, settling", "everything works; more copies of the last backup are still to be made"),
    ("write risk", "the newest backups can be restored; if one more device fails, backups stop or wait"),
    ("mending", "changes wait for a moment; the zone recovers by itself"),
    (
        "read-only",
        "the zone stores no backup until somebody acts; existing backups can be restored from any target that answers",
    ),
    ("partly readable", "some backups cannot be restored now"),
    ("down", "nothing can be decided and nothing restored"),
];

/// The advice in words. The commands to type come after it.
pub fn next(step: &NextStep) -> Text {
    Text::from(match step {
        NextStep::Prove => "nothing has to be done; check now and then that all backups can be read",
        NextStep::Wait => "wait a moment and look again",
        NextStep::AddSource => "name a folder to back up",
        NextStep::AddTarget => "add a target",
        NextStep::AddTargetElsewhere => "add a target at another place and name the place",
        NextStep::AddTargetOnOtherDevice => "add a target that is not attached to this device",
        NextStep::AddTargetOnOtherDisk => "add a target on another disk",
        NextStep::FillTarget => "another target of the zone would mend this: the next backup fills it",
        NextStep::ChooseTargets { .. } => "another target of the zone would mend this: let the source use it",
        NextStep::AttachChosen { .. } => "bring back a target that the source has chosen, then back the source up",
        NextStep::RaiseCopies { .. } => "another target of the zone would mend this: ask for one more copy",
        NextStep::ConfirmKit => "print the recovery kit, and confirm it by typing its words",
        NextStep::PrintKit => "print the recovery kit again; its words stay the same",
        NextStep::DropTarget { .. } => {
            "attach it; if it is destroyed, remove it, so that its copies are made elsewhere"
        }
        NextStep::InviteHeir { .. } => "let a new device take the place of the lost one",
        NextStep::NameDisk { .. } => "add a target on another disk; if this one has its own disk, name that disk",
        NextStep::NamePlace { .. } => {
            "if it is in another building, name that place; if not, use site/NAME as the place"
        }
        NextStep::ResumeTarget { .. } => "let the target take backups again",
        NextStep::AttachTarget { .. } => "attach the target's disk, or bring back its network",
        NextStep::ReplaceTarget { .. } => "mount the right disk; if it is gone, replace the target",
        NextStep::Backup => "back up now",
        NextStep::MakeCopies => "a running daemon makes them by itself; without a daemon, a backup makes them",
        NextStep::StoreAgain => "back the source up again; a running daemon does that by itself",
        NextStep::FixPaths { .. } => "let the device read these paths, or exclude them, and back up again",
        NextStep::FixSource { .. } => "fix the cause, then back the source up",
        NextStep::LookAtCopies => "read a part of every copy; a running daemon does that by itself",
        NextStep::NameDamage => "see which files of which backups are affected; the newest backups are not among them",
        NextStep::Restore { .. } => "if the files are gone, restore them to a healthy disk, and back that up",
        NextStep::SaveWhatIsLeft { .. } => {
            "bring the device back if you can; otherwise see what is lost, save what is left, and forget the source"
        }
        NextStep::SaveAllThatIsLeft => "see what can still be read, and save it; then ask somebody who recovers disks",
        NextStep::UpgradeZone => "update and start all devices, then upgrade the zone on one of them",
        NextStep::StartDaemon => "run the daemon",
        NextStep::InviteNode => "add a device, or a witness (--witness): with three voters, backups go on if one fails",
        NextStep::StartNode { .. } => "start that device; if it is broken, mark it faulty",
        NextStep::StartVoter { .. } => {
            "start that device; if more than half of the votes are lost for good, the owner goes on without them"
        }
        NextStep::StartWitness { .. } => "start that witness; if it is broken, remove it and invite another",
        NextStep::ReplaceNode { .. } => "replace it with a new device",
        NextStep::Undrain { .. } => "let that device take work again, or have its sources read by another device",
        NextStep::ChangeReader { .. } => "choose another device that can read the source, and type the command there",
    })
}
