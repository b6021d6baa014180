//! The zone's replicated state machine: its records, the commands that change them, and the rules that read them.
//!
//! Every node replays the same log, perhaps with another release, and must reach the same state. So all of this is
//! pure: nothing here reads a clock, uses random numbers, or knows the store and raft. `clippy.toml` forbids the
//! functions that would break this. A rule that a command uses must give the same result as in every released version.

pub mod alarms;
pub mod already_done;
pub mod apply;
pub mod audits;
mod bounds;
pub mod bucket_store;
pub mod choose;
pub mod chosen;
pub mod command;
pub(crate) mod compact;
pub mod continuous;
pub mod credit;
pub mod decide;
pub mod deletion;
mod derived;
pub mod devices;
pub mod edit_check;
pub mod export;
pub mod former_rules;
pub mod gate;
pub mod habit;
pub mod heads;
pub mod hosts;
pub mod importance;
pub mod journals;
pub mod keyless;
pub mod levels;
pub mod mandate;
pub mod migrate;
pub mod mirrors;
pub mod model;
pub mod names;
pub mod owner;
pub mod parallel;
pub mod parts;
pub mod pause;
pub mod plan;
pub mod policy;
pub mod reading;
pub mod redundancy;
pub mod refusal_code;
pub mod retention_rules;
pub mod reunion;
pub mod roster;
pub mod rotation;
#[cfg(any(test, feature = "sim"))]
#[cfg_attr(not(test), allow(dead_code, clippy::unwrap_used))]
pub mod samples;
pub mod secrets;
pub mod shown;
pub mod side;
pub mod sizes;
pub mod stripes;
pub mod system_data;
pub mod table;
pub mod terms;
pub mod time;
pub mod turns;
pub mod unreferenced;
pub mod users;
pub mod work;
pub mod workloads;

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
            type_name_of_val(&Secret32::random),
            type_name_of_val(&fill_random),
        ] {
            assert!(guard.contains(&format!("path = \"{path}\"")), "{path} is not in clippy.toml");
        }
    }
}
