//! Operations on sources.

mod add;
pub mod applications;
pub mod bucket;
mod change;
mod choice;
pub mod consent;
mod continuous;
pub mod databases;
pub mod devices;
mod drills;
pub(crate) mod erased;
pub mod import;
mod inherit;
mod relocate;
pub mod remote;
mod settings;
mod workload;

use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::SourceId;

pub use self::add::{AddSource, IfKnown, SharedPath, SourceReaders, add};
pub use self::change::{ChangeSource, ChangedSource, SourceNote, change, forget_older_keys, hand_over, remove, undo};
pub use self::choice::earlier_copies;
pub use self::relocate::{MoveFolder, move_folder};
pub use self::settings::{FilterChange, PatternChange, ReadChange, SourceSettings};
pub use self::workload::has_parts;
use crate::errors::Failure;
use crate::paths::source_paths::no_source;

fn known(state: &State, id: SourceId) -> Result<&Source, Failure> {
    state.sources.get(&id).ok_or_else(|| no_source(&id.to_string()))
}
