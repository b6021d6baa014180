//! The search for a lost zone's state returns typed notes and errors. This file words them for the terminal and the
//! browser alike, and gives each error its number and its advice.

use zoneward_backup::heads::offline_import::OfflineBackup;
use zoneward_base::message::Text;
use zoneward_restore::recover::{RecoverError, SearchNote};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use super::target::write_marker;
use crate::errors::{Failure, table};
use crate::text::units::local_time;

/// The question that follows [`SearchNote::Mandated`].
pub const WAS_IT_YOU: &str = "Did you or someone you trust remove a node? [y/N]";

pub fn note(note: &SearchNote) -> Text {
    match note {
        SearchNote::NoHead { target } => {
            t!("target {target} has no valid head record. Using the newest zone metadata found in its sectors; \
                 newer data may be stored elsewhere")
        }
        SearchNote::HeadAway { target, why } => {
            t!("cannot read the head record on target {target} ({why}). Using the newest zone metadata found in its \
             sectors; newer data may be stored elsewhere")
        }
        SearchNote::Unreadable { target, n, time_ms } => t!(
            "the newest zone metadata that target {target} refers to ({n}, from {}) cannot be read there. Another \
             target's copy is used if there is one. Otherwise older metadata is used, and the next backup needs \
             --allow-older-home",
            local_time(*time_ms)
        ),
        SearchNote::Older { target, n, time_ms } => {
            t!(
                "target {target} has older zone metadata ({n}, from {}): it is out of date, or was rolled back",
                local_time(*time_ms)
            )
        }
        SearchNote::Overruled { target, n, time_ms } => t!(
            "target {target} has zone metadata ({n}, from {}) signed by nodes that are no longer authorised to sign \
             for the zone: it is ignored",
            local_time(*time_ms)
        ),
        SearchNote::Unvouched { n } => t!(
            "head record {n} is signed by a node of the zone, but there is no proof that a quorum agreed: compare it \
             with the head code that you saved"
        ),
        SearchNote::Mandated { voters } => t!(
            "a node removal that the owner never confirmed changed the voting nodes to {}. If neither you nor \
             someone you trust removed a node, a thief did: in that case do not trust this zone metadata",
            Text::join(voters.iter(), ", ")
        ),
        SearchNote::Away { target, why } => {
            t!("target {target} cannot be reached, and may have newer data: {why}")
        }
        SearchNote::Wasteful { target } => t!(
            "target {target} lists sectors that cannot be read, and was not scanned completely: copies on it may be \
             wrongly reported as lost"
        ),
        SearchNote::Unsearched { target } => {
            t!("target {target} has too many sectors to scan them all for zone metadata that supersedes this version")
        }
        SearchNote::SideUnread { why } => {
            t!("a node may have made offline backups that are unknown to the zone: {why}")
        }
        SearchNote::Silent { target } => t!("target {target} has no valid data for this zone"),
    }
}

pub fn offline_note(OfflineBackup { device, time_ms, refused }: &OfflineBackup) -> Text {
    let time = local_time(*time_ms);
    match refused {
        None => {
            t!("{device} made an offline backup on {time}. If the node had been stolen by then, use: --no-side")
        }
        Some(why) => t!("skipped an offline backup that {device} made on {time}: {why}"),
    }
}

pub fn failed(e: RecoverError) -> Failure {
    let why = chain(&e);
    match e {
        RecoverError::Zone(e) => e.into(),
        RecoverError::Target(e) => ZoneError::Target(e).into(),
        RecoverError::NothingFound => {
            Failure::new(table::SYSTEM_DATA_UNREADABLE, "no metadata for this zone was found")
                .why(why)
                .help("try another target; docs/rescue/README.md shows how to read the remaining sectors")
        }
        RecoverError::Unreadable { .. } | RecoverError::State(_) => Failure::new(
            table::SYSTEM_DATA_UNREADABLE,
            "cannot read the newest zone metadata",
        )
        .why(why)
        .help(
            "connect another target of the zone, or specify it with --target; --only-this-target ignores the others. \
             If no other target is left, --salvage with --to DIR restores the files that are intact",
        ),
        RecoverError::WrongMarker { right, .. } => {
            Failure::new(table::SYSTEM_DATA_UNREADABLE, "the target's marker file is wrong")
                .why(why)
                .help(write_marker(right))
        }
        RecoverError::Unvouched { .. } => Failure::new(
            table::NEWER_HEAD_UNSIGNED,
            "a target has a newer head record that the zone's voting nodes did not sign",
        )
        .why(why)
        .help(
            "it may have been forged on a stolen node, or the voting nodes were changed while most of them \
                     were lost. Compare it with the head code that you saved; specify the target that you trust with \
                     --target, and add --only-this-target",
        ),
        RecoverError::Forked { .. } => Failure::new(
            table::HISTORIES_DIFFER,
            "the zone has two histories that have diverged: you must choose which one to use",
        )
        .why(why)
        .help("specify the target that you trust with --target, and add --only-this-target"),
    }
}
