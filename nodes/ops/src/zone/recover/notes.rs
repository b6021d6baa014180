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
pub const WAS_IT_YOU: &str = "Did one of you remove a device? [y/N]";

pub fn note(note: &SearchNote) -> Text {
    match note {
        SearchNote::NoHead { target } => {
            t!("target {target} shows no valid head. This is the newest system data among its sectors, \
             and newer data may lie elsewhere")
        }
        SearchNote::HeadAway { target, why } => t!(
            "target {target} does not let its head be read ({why}). This is the newest system data among its sectors, \
             and newer data may lie elsewhere"
        ),
        SearchNote::Unreadable { target, n, time_ms } => t!(
            "the newest system data that target {target} names ({n}, of {}) cannot be read there. Another target's \
             copy is used if there is one. Otherwise older data is used, and the next backup needs --allow-older-home",
            local_time(*time_ms)
        ),
        SearchNote::Older { target, n, time_ms } => {
            t!("target {target} shows an older state ({n}, of {}): it is behind, or rolled back", local_time(*time_ms))
        }
        SearchNote::Overruled { target, n, time_ms } => t!(
            "target {target} shows a state ({n}, of {}) signed by devices that no longer speak for the zone: it is \
             ignored",
            local_time(*time_ms)
        ),
        SearchNote::Unvouched { n } => t!(
            "head {n} is signed by a device of the zone, but nothing shows that most of its voters agreed: compare it \
             with the head code that you kept"
        ),
        SearchNote::Mandated { voters } => t!(
            "the zone's votes went to {} in a removal that the owner never confirmed. If none of you removed a device, \
             a thief did: then do not trust this state",
            Text::join(voters.iter(), ", ")
        ),
        SearchNote::Away { target, why } => {
            t!("target {target} cannot be asked, and may know of newer data: {why}")
        }
        SearchNote::Wasteful { target } => t!(
            "target {target} lists sectors that cannot be read, and was not looked through to its end: copies there \
             may wrongly count as lost"
        ),
        SearchNote::Unsearched { target } => {
            t!("target {target} has too many sectors to look through all of them for a state that overrules this one")
        }
        SearchNote::SideUnread { why } => {
            t!("a silent device may have made backups that the zone does not know: {why}")
        }
        SearchNote::Silent { target } => t!("target {target} shows no valid data of this zone"),
    }
}

pub fn side_note(OfflineBackup { device, time_ms, refused }: &OfflineBackup) -> Text {
    let time = local_time(*time_ms);
    match refused {
        None => {
            t!("{device} made a backup without the other devices on {time}. If a thief had it then: --no-side")
        }
        Some(why) => t!("a backup that {device} made without the other devices on {time} is left out: {why}"),
    }
}

pub fn failed(e: RecoverError) -> Failure {
    let why = chain(&e);
    match e {
        RecoverError::Zone(e) => e.into(),
        RecoverError::Target(e) => ZoneError::Target(e).into(),
        RecoverError::NothingFound => {
            Failure::new(table::SYSTEM_DATA_UNREADABLE, "no system data of this zone was found")
                .why(why)
                .help("try another target; docs/rescue/README.md shows how to read the remaining sectors")
        }
        RecoverError::Unreadable { .. } | RecoverError::State(_) => Failure::new(
            table::SYSTEM_DATA_UNREADABLE,
            "the newest system data cannot be read",
        )
        .why(why)
        .help(
            "make another target of the zone reachable, or name it with --target; --only-this-target leaves others out. If no other is left, --salvage with --to DIR gives the files that are whole",
        ),
        RecoverError::WrongMarker { right, .. } => {
            Failure::new(table::SYSTEM_DATA_UNREADABLE, "the target's marker is wrong")
                .why(why)
                .help(write_marker(right))
        }
        RecoverError::Unvouched { .. } => {
            Failure::new(table::NEWER_HEAD_UNSIGNED, "a target shows a newer head that the zone's voters did not sign")
                .why(why)
                .help(
                    "a stolen device may have forged it, or the voters changed while most of them were lost. Compare \
                     the head code that you kept; name the target that you trust with --target, and add \
                     --only-this-target",
                )
        }
        RecoverError::Forked { .. } => {
            Failure::new(table::HISTORIES_DIFFER, "the zone has two histories: you must choose which one counts")
                .why(why)
                .help("name the target that you trust with --target, and add --only-this-target")
        }
    }
}
