//! The zone's replicated state machine: its records, the commands that change them, and the rules that read them.
//!
//! Every node replays the same log, perhaps with another release, and must reach the same state. So all of this is
//! pure: nothing here reads a clock, uses random numbers, or knows the store and raft. `clippy.toml` forbids the
//! functions that would break this. A rule that a command uses must give the same result as in every released version.
//!
//! Start at [`records::State`], then [`commands::Command`] and [`commands::apply::apply`]. [`planning::plan::plan`]
//! names the work that is still to be done.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod commands;
pub mod health;
pub mod limits;
pub mod membership;
pub mod planning;
pub mod planted;
pub mod records;
pub mod retention;
#[cfg(any(test, feature = "sim"))]
#[cfg_attr(not(test), allow(dead_code, clippy::unwrap_used))]
pub mod samples;
pub mod sources;

pub use commands::apply::{CommandOutcome, Refusal};
pub use commands::refusal_code::RefusalCode;

#[cfg(test)]
mod tests {
    use std::any::type_name_of_val;

    use zoneward_base::crypto::{Secret32, fill_random};
    use zoneward_base::ids;

    /// Clippy forbids functions by their paths. If one of them moves, its line in `clippy.toml` guards nothing.
    #[test]
    #[allow(clippy::disallowed_methods)]
    fn clippy_toml_has_the_present_path_of_each_source_of_randomness() {
        let guard = include_str!("../clippy.toml");
        for path in [
            type_name_of_val(&ids::ZoneId::random),
            type_name_of_val(&ids::NodeId::random),
            type_name_of_val(&ids::SourceId::random),
            type_name_of_val(&ids::TargetId::random),
            type_name_of_val(&ids::ZoneAlias::random),
            type_name_of_val(&ids::CheckpointId::random),
            type_name_of_val(&ids::LayerId::random),
            type_name_of_val(&ids::SectorId::random),
            type_name_of_val(&ids::CopyId::random),
            type_name_of_val(&ids::TokenId::random),
            type_name_of_val(&ids::UserId::random),
            type_name_of_val(&ids::RestoreId::random),
            type_name_of_val(&ids::ErasureId::random),
            type_name_of_val(&Secret32::random),
            type_name_of_val(&fill_random),
        ] {
            assert!(guard.contains(&format!("path = \"{path}\"")), "{path} is not in clippy.toml");
        }
    }
}
