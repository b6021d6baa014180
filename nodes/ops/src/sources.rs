//! Operations on sources, and the paths and patterns of sources as a person gives them.

mod add;
pub mod applications;
pub mod bucket;
mod change;
pub(crate) mod choice;
pub mod consent;
mod continuous;
pub mod devices;
mod drills;
pub mod import;
pub mod paths;
pub mod patterns;
pub mod remote;
mod settings;
pub mod typed_patterns;
mod workload;

use zoneward_consensus::model::{Source, State};
use zoneward_sectors::ids::SourceId;

pub use self::add::{AddSource, IfKnown, Readers, SharedPath, add};
pub use self::change::{Change, ChangeSource, Note, change, forget_older_keys, hand_over, remove, undo};
pub use self::settings::{PatternChange, ReadChange, Settings};
pub use self::workload::has_parts;
use crate::errors::{Failure, table};

/// The failure for a path or id that means no source.
pub fn no_source(shown: &str) -> Failure {
    // People type URLs with passwords in place of a source's name.
    let parts = shown.split_once("://").and_then(|(kind, rest)| Some((kind, rest.rsplit_once('@')?.1)));
    let shown = parts.map_or_else(|| shown.to_owned(), |(kind, place)| format!("{kind}://…@{place}"));
    Failure::new(table::NO_SUCH_SOURCE, format!("{shown} is not a source"))
        .help("zoneward source ls lists them; zoneward find PATTERN looks for files")
        .missing("no source has this id")
}

fn known(state: &State, id: SourceId) -> Result<&Source, Failure> {
    state.sources.get(&id).ok_or_else(|| no_source(&id.to_string()))
}
