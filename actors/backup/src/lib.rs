//! The steps that put data on targets and keep it there. A daemon's actors and the command line run the same steps.
//!
//! This crate never decides what the zone should hold (`consensus` does), and knows no formats (`sectors`). A process
//! may be killed at any point. So every effect stands between two commands to the zone's state, and the next run
//! resumes or cleans up.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `copies` | making, checking and deleting the copies of sectors |
//! | `heads` | system data and heads, by which a lost zone is found again; the adoption of offline backups |
//! | `journal` | the journals of continuous sources: writing, sending and reading them |
//! | `ransomware` | finds the files that ransomware has corrupted, and their good versions |
//! | `packing`, `retention`, `repack` | packing sources; forgetting checkpoints; freeing their space |
//! | `follow` | turns the changes of continuous sources into moments |
//! | `health` | audits, drills and `check` |
//! | `work` | the one executor of planned work |
//!
//! Start at [`work`] and [`work::checkpoint::backup`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod copies;
pub mod follow;
pub mod heads;
pub mod health;
pub mod journal;
pub mod packing;
pub mod ransomware;
pub mod repack;
pub mod retention;
pub mod work;

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
