//! Parts of the sentences in the table.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::AffectedSources;
use zoneward_model::records::MemberState;
use zoneward_restore::recover::pending_items::PendingItemKind;
use zoneward_restore::rollback::RollbackPhase;

use crate::health::quotas::day;
use crate::text::units::{bytes, plural, show_path};

pub const MORE_SPACE: &str = "give it more space, permanently delete old checkpoints, or add another target";

pub fn work_held(device: &str, metered: bool, checkpoints: &[u64], targets: &[String]) -> Text {
    let mut work = Vec::from_iter(checkpoints.iter().map(|seq| t!("the backup for checkpoint {seq}")));
    work.extend(targets.iter().map(|name| t!("copies to {name}")));
    work.push("scheduled backups and checks".into());
    let work = Text::join(work, ", ");
    match metered {
        true => t!("work on {device} is waiting for an unmetered connection: {work}"),
        false => t!("work on {device} is waiting for AC power: {work}"),
    }
}

pub fn of_rollback(checkpoint: u64, phase: RollbackPhase) -> Text {
    match phase {
        RollbackPhase::Staging | RollbackPhase::Swapping => {
            t!("a rollback to checkpoint {checkpoint} is in progress, and backups are paused")
        }
        RollbackPhase::Undoing => {
            t!("a rollback to checkpoint {checkpoint} is being undone, and backups are paused")
        }
        RollbackPhase::Swapped => t!("a rollback to checkpoint {checkpoint} has finished; the replaced files are kept"),
        RollbackPhase::Undone => t!("a rollback to checkpoint {checkpoint} was undone; the restored files are kept"),
        RollbackPhase::Releasing => t!("the files kept by a rollback to checkpoint {checkpoint} are being deleted"),
    }
}

pub fn expires(name: &str, until_ms: u64, left: i64, paid: bool) -> Text {
    let at = day(until_ms);
    let days = plural(left.unsigned_abs(), "day", "days");
    match (paid, left >= 0) {
        (true, true) => t!("target {name} is paid until {at}: renew it within {days}"),
        (true, false) => t!("target {name} was paid until {at}, {days} ago: renew it"),
        (false, true) => {
            t!("access to target {name} expires on {at}, in {days}: ask its operator for a new token")
        }
        (false, false) => t!("access to target {name} expired on {at}: ask its operator for a new token"),
    }
}

pub fn not_back(part: PendingItemKind, name: &str) -> Text {
    match part {
        PendingItemKind::People => t!("the people who used to sign in on {name} cannot sign in yet"),
        PendingItemKind::Folder => t!("the files of {name} are not yet restored"),
        PendingItemKind::Consent => t!("{name} is not backed up until you allow it again"),
        PendingItemKind::NewConsent => t!("{name} is not being backed up: its new node has not allowed it"),
        PendingItemKind::UnsignedSource => {
            t!("{name} is not yet restored, and was not signed by any of the lost nodes. Allow it only if you \
                 recognize it")
        }
        PendingItemKind::UnsignedMirror => {
            t!("the mirror in {name} was not signed by any of the lost nodes. Add it only if you recognize it")
        }
        PendingItemKind::UnsignedStoreDisk => {
            t!("the store's disk in {name} was not signed by any of the lost nodes. Add it only if you recognize it")
        }
        PendingItemKind::Project => t!("the application {name} is not yet restored"),
        PendingItemKind::Database => t!("the database {name} is not yet restored"),
        PendingItemKind::Machine | PendingItemKind::QemuMachine => t!("the virtual machine {name} is not yet restored"),
        PendingItemKind::StoreDisk => t!("the store has no replacement for the disk {name} yet"),
        PendingItemKind::Bucket => t!("the objects of {name} are not yet restored"),
        PendingItemKind::Program => t!("the program of the mirrored folder {name} is not set up again yet"),
        PendingItemKind::Mirror => t!("the mirror in {name} is not yet restored"),
        PendingItemKind::Disk => t!("the disk image {name} is not yet restored to a disk or virtual machine"),
        PendingItemKind::Ruined => {
            t!("{name} was restored with files that look encrypted or damaged, possibly by ransomware")
        }
        PendingItemKind::Stream => t!("the stored output {name} is not yet restored"),
        PendingItemKind::Takeover => t!("the live folder is lost, and its mirror {name} has not taken over yet"),
        PendingItemKind::Device => {
            t!("node {name} is not yet restored, nor are any folders, mirrors or people that it had")
        }
        PendingItemKind::Target => {
            t!("target {name} does not respond. Connect it, or remove it if it was destroyed")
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

pub fn down(node: &str, member_state: MemberState) -> Text {
    match member_state {
        MemberState::Faulty => t!("node {node} is marked faulty and still belongs to the zone"),
        MemberState::Witness => t!("witness {node} is unreachable"),
        MemberState::Draining => t!("node {node}, which accepts no new work, is unreachable"),
        MemberState::Standby => t!("node {node}, which is on standby, is unreachable"),
        MemberState::Member => t!("node {node} is unreachable"),
    }
}

pub fn sizes(all: &[(String, u64)]) -> Text {
    Text::join(all.iter().map(|(name, len)| t!("{name} {}", bytes(*len))), ", ")
}
