//! English.

use zoneward_consensus::levels::{AffectedSources, LevelCause, NextStep};
use zoneward_consensus::model::Standing;

use crate::units::{count, duration, plural, show_path};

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

fn source(s: &AffectedSources) -> String {
    match s.others {
        0 => show_path(&s.path),
        n => format!("{} and {}", show_path(&s.path), plural(n as u64, "other source", "other sources")),
    }
}

/// `is` or `are`.
fn is(s: &AffectedSources) -> &'static str {
    if s.others == 0 { "is" } else { "are" }
}

pub fn age(ms: u64) -> String {
    match ms / 3_600_000 {
        0..=1 => duration(ms as f64 / 1000.0),
        hours @ 2..=47 => format!("{hours} hours"),
        hours => format!("{} days", hours / 24),
    }
}

fn down(node: &str, standing: Standing) -> String {
    match standing {
        Standing::Faulty => format!("device {node} is marked faulty and still belongs to the zone"),
        Standing::Witness => format!("witness {node} is not heard"),
        Standing::Draining => format!("device {node}, which takes no new work, is not heard"),
        Standing::Standby => format!("device {node}, which is on standby, is not heard"),
        Standing::Member => format!("device {node} is not heard"),
    }
}

pub fn cause(c: &LevelCause) -> String {
    match c {
        LevelCause::AllSurvives => "every source has a whole copy outside the site, not older than a day".into(),
        LevelCause::NoSources => "no folder is chosen to be backed up".into(),
        LevelCause::NoTargets => "there is no target for backups".into(),
        LevelCause::NeverStored { source: s } => format!("{} {} in no backup yet", source(s), is(s)),
        LevelCause::OnlyPart { source: s, files, bytes } => format!(
            "only a part of {} is backed up so far; still to come: {}, {}",
            source(s),
            plural(*files, "file", "files"),
            crate::units::bytes(*bytes)
        ),
        LevelCause::StoredInPart { source: s } => {
            format!("the backup of {} is not whole: copies are damaged or lost", source(s))
        }
        LevelCause::Stale { source: s, age_ms } => {
            format!("the newest whole backup of {} is {} old", source(s), age(*age_ms))
        }
        LevelCause::OneDisk { source: s, target } => {
            format!("{} {} no longer backed up, and all copies may be on one disk (target {target})", source(s), is(s))
        }
        LevelCause::OneDevice { source: s, device, .. } => {
            format!("one device ({device}) holds the files and all recent copies of {}", source(s))
        }
        LevelCause::SameDisk { source: s, target, .. } => {
            format!("the files of {} are on the same disk as their recent copies (target {target})", source(s))
        }
        LevelCause::DiskUnknown { source: s, target, .. } => {
            format!("the files of {} may be on the same disk as their recent copies (target {target})", source(s))
        }
        LevelCause::PlaceUnknown { source: s, target } => {
            format!("target {target} holds {}, but it may be in the same house", source(s))
        }
        LevelCause::OneSite { source: s, .. } => format!("no target outside the site has all of {}", source(s)),
        LevelCause::Unread { source: s, paths, first } => {
            let paths = plural(*paths, "path", "paths");
            format!(
                "{paths} of {} could not be read and so cannot be restored in the current state: {first}",
                source(s)
            )
        }
        LevelCause::Lost { source: s } => {
            format!("the device that held {} is gone, and the backup is incomplete", source(s))
        }
        LevelCause::AllLost => "all sources are gone, and none has a whole backup left".into(),
        LevelCause::CopiesMissing { copies, short: false } => {
            format!("{} still to be made", plural(*copies, "copy is", "copies are"))
        }
        LevelCause::CopiesMissing { copies, short: true } => {
            format!("{} missing, and there are too few targets for them", plural(*copies, "copy is", "copies are"))
        }
        LevelCause::CopiesDamaged { copies, targets } => format!(
            "{} damaged or lost and not replaced yet; on {}",
            plural(*copies, "copy is", "copies are"),
            targets.join(", ")
        ),
        LevelCause::Unaudited { copies, target } => format!(
            "{} not been checked for a long time; the oldest check is on {target}",
            plural(*copies, "copy has", "copies have")
        ),
        LevelCause::OlderDamaged { sectors } => format!(
            "older backups cannot be restored in full: no readable copy is left of {}",
            plural(*sectors, "sector", "sectors")
        ),
        LevelCause::OriginalGone { source: s, node } => {
            format!("device {node} is gone, and with it {}: only the backup is left", source(s))
        }
        LevelCause::Refused { source: s, code, why } => {
            format!("the last backup could not update {} (ZW-{code}): {why}", source(s))
        }
        LevelCause::WrongTarget { target } => {
            format!("another store is at the address of target {target}, so its copies do not count")
        }
        LevelCause::TargetMissing { target } => {
            format!("target {target} may be lost, so its copies do not count until it answers")
        }
        LevelCause::LoginUnprinted { target } => {
            format!("the recovery kit lacks the login of target {target}: after a fire, nobody could get in")
        }
        LevelCause::KitUnconfirmed { node } => format!(
            "the recovery kit may exist only on {node}: if all devices were lost, nobody could read the backups"
        ),
        LevelCause::AllWorks => "all needed devices and targets answer, with one device to spare".into(),
        LevelCause::OneWay { node } => {
            format!("only {node} reaches a target by itself: backups stop if this device fails")
        }
        LevelCause::OneNode => "the zone has only one device".into(),
        LevelCause::FewNodes { working: 1, .. } => "only one device takes work".into(),
        LevelCause::FewNodes { voters, .. } => {
            format!("{}: too few to go on without one", plural(*voters as u64, "device votes", "devices vote"))
        }
        LevelCause::NodeDown { node, standing } => down(node, *standing),
        LevelCause::SourceWaits { source: s, node, standing } => match standing {
            Some(Standing::Standby) => format!("the backup of {} waits: device {node} is on standby", source(s)),
            Some(Standing::Draining) => format!("the backup of {} waits: device {node} takes no work", source(s)),
            Some(Standing::Member) => format!("the backup of {} waits: device {node} is not heard", source(s)),
            _ => format!("the backup of {} waits: no device is left to make it ({node})", source(s)),
        },
        LevelCause::Electing => "the devices are choosing a leader".into(),
        LevelCause::UpgradeNeeded { node } => format!("{node} makes only offline backups until the zone is upgraded"),
        LevelCause::NoDaemon => {
            "the zone has several devices, and no daemon runs on this one: this status may be out of date".into()
        }
        LevelCause::NobodyWorks { node } => format!("no device takes work: {node} was told not to"),
        LevelCause::NoMajority { heard, voters, node, standing } => {
            format!(
                "{} of {} {} heard: no majority; {}",
                count(*heard as u64),
                plural(*voters as u64, "voting device", "voting devices"),
                if *heard == 1 { "is" } else { "are" },
                down(node, *standing)
            )
        }
        LevelCause::AllPaused { target } => format!("all targets are paused, including {target}"),
        LevelCause::TargetAway { target, all: true } => {
            format!("no target that takes backups answers, including {target}")
        }
        LevelCause::TargetAway { target, all: false } => format!("target {target} does not answer"),
        LevelCause::Unreadable { source: s, target: Some(t), .. } => {
            format!("{} cannot be restored in full while target {t} does not answer", source(s))
        }
        LevelCause::Unreadable { source: s, target: None, .. } => {
            format!("{} cannot be restored in full: no readable copy is left of a part", source(s))
        }
        LevelCause::NothingWorks { node, standing } => {
            format!("no majority of the devices is heard, and no target answers; {}", down(node, *standing))
        }
    }
}

pub fn next(n: &NextStep) -> &'static str {
    match n {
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
    }
}
