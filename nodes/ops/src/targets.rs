//! Names, addresses and tests of targets, for the command line and the API.

pub mod folder;
pub mod place;
pub mod probe;

use zoneward_consensus::model::State;

use crate::errors::{Failure, table};

/// A name is typed in commands and shown in lines: it looks neither like a path nor like an option.
pub fn name_fits(name: &str) -> Result<(), Failure> {
    let plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    if name.chars().all(plain) && name.starts_with(char::is_alphanumeric) && name.len() <= 64 {
        return Ok(());
    }
    Err(Failure::new(table::BAD_TARGET_NAME, format!("{name:?} is not a valid name for a target"))
        .help("begin with a letter or digit, then use letters, digits, -, _ or .; at most 64 bytes"))
}

/// A name for a target that was given none. After a removal, the next number may be in use.
pub fn free_name(state: &State) -> String {
    let count = state.targets.len();
    let mut names = (count + 1..=2 * count + 1).map(|n| format!("target-{n}"));
    names.find(|name| state.targets.values().all(|t| t.name != *name)).unwrap_or_default()
}
