//! Parts of the sentences in the table.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::AffectedSources;
use zoneward_model::records::MemberState;
use zoneward_restore::recover::pending_items::PendingItemKind;
use zoneward_restore::rollback::RollbackPhase;

use crate::health::quotas::day;
use crate::text::units::{bytes, plural, show_path};

pub const MORE_SPACE: &str = "give it more room, delete old backups for good, or add another target";

pub fn work_held(device: &str, metered: bool, checkpoints: &[u64], targets: &[String]) -> Text {
    let mut work = Vec::from_iter(checkpoints.iter().map(|seq| t!("backup {seq}")));
    work.extend(targets.iter().map(|name| t!("copies to {name}")));
    work.push("scheduled backups and checks".into());
    let work = Text::join(work, ", ");
    match metered {
        true => t!("work on {device} waits for a line that is not metered: {work}"),
        false => t!("work on {device} waits for mains power: {work}"),
    }
}

pub fn of_rollback(checkpoint: u64, phase: RollbackPhase) -> Text {
    match phase {
        RollbackPhase::Staging | RollbackPhase::Swapping => {
            t!("a rollback to backup {checkpoint} is under way, nothing is backed up meanwhile")
        }
        RollbackPhase::Undoing => {
            t!("a rollback to backup {checkpoint} is being undone, nothing is backed up meanwhile")
        }
        RollbackPhase::Swapped => t!("a rollback to backup {checkpoint} is done; the replaced files are kept"),
        RollbackPhase::Undone => t!("a rollback to backup {checkpoint} is undone; the restored files are kept"),
        RollbackPhase::Releasing => t!("the files that a rollback to backup {checkpoint} kept are being deleted"),
    }
}

pub fn expires(name: &str, until_ms: u64, left: i64, paid: bool) -> Text {
    let at = day(until_ms);
    let days = plural(left.unsigned_abs(), "day", "days");
    match (paid, left >= 0) {
        (true, true) => t!("target {name} is paid until {at}: renew it in {days}"),
        (true, false) => t!("target {name} was paid until {at}, {days} ago: renew it"),
        (false, true) => {
            t!("target {name} lets this zone in until {at}, {days} from now: ask its operator for a new token")
        }
        (false, false) => t!("target {name} let this zone in until {at}: ask its operator for a new token"),
    }
}

pub fn not_back(part: PendingItemKind, name: &str) -> Text {
    match part {
        PendingItemKind::People => t!("the people who signed in on {name} cannot sign in yet"),
        PendingItemKind::Folder => t!("the files of {name} are not back yet"),
        PendingItemKind::Consent => t!("{name} has no new backups until you agree again"),
        PendingItemKind::NewConsent => t!("{name} has no new backups: its new device has not allowed it"),
        PendingItemKind::UnsignedSource => {
            t!("{name} is not back, and no lost device has signed for it. Allow it only if you know it")
        }
        PendingItemKind::UnsignedMirror => {
            t!("no lost device has signed for the mirror in {name}. Add it only if you know it")
        }
        PendingItemKind::UnsignedStoreDisk => {
            t!("no lost device has signed for the store's disk in {name}. Add it only if you know it")
        }
        PendingItemKind::Project => t!("the application {name} is not back yet"),
        PendingItemKind::Database => t!("the database {name} is not back yet"),
        PendingItemKind::Machine | PendingItemKind::QemuMachine => t!("the machine {name} is not back yet"),
        PendingItemKind::StoreDisk => t!("the store has no disk in the place of {name} yet"),
        PendingItemKind::Bucket => t!("the objects of {name} are not back yet"),
        PendingItemKind::Program => t!("the program of the mirrored folder {name} is not set up again yet"),
        PendingItemKind::Mirror => t!("the mirror in {name} is not back yet"),
        PendingItemKind::Disk => t!("the stored disk {name} is on no disk or machine yet"),
        PendingItemKind::Ruined => t!("{name} came back with files that look ruined, as by ransomware"),
        PendingItemKind::Stream => t!("the stored output {name} is not back yet"),
        PendingItemKind::Takeover => t!("the live folder is lost, and its mirror {name} has not taken over yet"),
        PendingItemKind::Device => {
            t!("the device {name} is not back yet, nor are any folders, mirrors or people that it had")
        }
        PendingItemKind::Target => {
            t!("target {name} does not answer. Attach it, or remove it if it was destroyed")
        }
    }
}

pub fn sources(affected: &AffectedSources) -> Text {
    let path = show_path(&affected.path);
    match affected.others {
        0 => Text::plain(path),
        n => t!("{path} and {others}", others = plural(n as u64, "other source", "other sources")),
    }
}

pub fn down(node: &str, standing: MemberState) -> Text {
    match standing {
        MemberState::Faulty => t!("device {node} is marked faulty and still belongs to the zone"),
        MemberState::Witness => t!("witness {node} is not heard"),
        MemberState::Draining => t!("device {node}, which takes no new work, is not heard"),
        MemberState::Standby => t!("device {node}, which is on standby, is not heard"),
        MemberState::Member => t!("device {node} is not heard"),
    }
}

/// Names with their sizes.
pub fn sizes(all: &[(String, u64)]) -> Text {
    Text::join(all.iter().map(|(name, len)| t!("{name} {}", bytes(*len))), ", ")
}
