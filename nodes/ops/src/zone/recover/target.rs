//! After a loss, people rarely know the exact folder of their target, and its marker file may be damaged. This file
//! finds the target near the path that was typed, and explains how to write the marker again.

use zoneward_base::message::Text;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{DirectoryTarget, TargetError, Url, marker_text};
use zoneward_zone::init::TargetAccess;

use crate::Reporter;
use crate::errors::{Failure, table};

/// Finds an existing target. The user may also name the disk that it is on, or a folder inside it.
pub fn existing(reporter: &dyn Reporter, place: TargetAccess) -> Result<TargetAccess, Failure> {
    let Url::File(folder) = &place.url else { return Ok(place) };
    let near = DirectoryTarget::near(folder);
    match near.as_slice() {
        [one] if one == folder => Ok(place),
        [one] => {
            reporter.say(&t!("the target is {}", one.display()));
            Ok(TargetAccess { url: Url::File(one.clone()), ..place })
        }
        // Only the marker is lost: opening the target says so.
        [] if folder.join("zones").is_dir() => Ok(place),
        [] => {
            let folder = folder.display();
            Err(Failure::new(table::TARGET_UNPLUGGED, t!("no Zoneward target was found in {folder}"))
                .why("there is no zoneward-target.json in this folder or in its subfolders")
                .help("is the right disk mounted? Specify the folder that contains zoneward-target.json and zones/"))
        }
        several => {
            let all: Vec<String> = several.iter().map(|t| t.display().to_string()).collect();
            Err(Failure::new(table::BAD_TARGET_URL, t!("found {} targets in {}", all.len(), folder.display()))
                .help(t!("specify the one you want: {}", Text::join(all.iter(), ", "))))
        }
    }
}

pub fn write_marker(id: TargetId) -> Text {
    t!(
        "write this as the only line of zoneward-target.json, next to zones/, and run the command again: {}",
        marker_text(id).trim_end()
    )
}

/// A target of a lost zone that does not open. Any marker lets a recovery read the backups, which know the right one.
pub fn unopened(e: TargetError) -> Failure {
    let failure = crate::errors::convert::from_target(&e);
    match e {
        TargetError::Unplugged { .. } | TargetError::BadMarker { .. } => failure.help(t!(
            "is this the right location? If it contains zones/ and only its marker file is lost or damaged, {}",
            write_marker(TargetId([0; 16]))
        )),
        _ => failure,
    }
}
