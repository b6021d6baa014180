//! The operations on a zone, and the rules and texts that they share. The command line, the REST API and the console
//! only parse a request, call an operation and show its result.
//!
//! **This crate prints nothing, and knows neither clap, actix-web nor maud.** An operation is one blocking function. It
//! takes a [`OpContext`] and a request, and returns an [`OpOutcome`] or a [`Failure`](errors::Failure).
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | holds |
//! | --- | --- |
//! | [`process::state_dirs`], [`process::machine`], [`process::interrupt`], [`process::release`], [`process::request_id`] | this process's usual home, threads, stop signal, release and request |
//! | [`text::units`], [`text::escape`], [`text::time_input`], [`text::throughput`] | sizes, times and paths as text; times as people type them; the pace of work |
//! | [`text::advice`], [`text::space_advice`] | completing the commands in a text for its reader; the advice for a full target |
//! | [`errors`] | [`Failure`](errors::Failure), the table of error numbers, and a number for each error of other crates |
//! | `context` | [`OpContext`], [`OpOutcome`], and who asks |
//! | [`i18n`] | the languages, how a message is shown in each, and the words for the two safety ratings |
//! | [`process::ports`], [`health::status`], [`health::observations`] | the ports that a daemon did not get; its report on itself and the zone; the facts for the two levels |
//! | [`health::quotas`], [`text::window`] | the prices and quotas of targets; windows of the day as text |
//! | [`health::activity_log`] | the record of past backups and repairs |
//! | [`zone::feature_level`] | whether all devices understand a feature level, and raising the zone to it |
//! | [`moments`] | the moment that a request took, and the times that are covered |
//! | [`paths::patterns`], [`paths::source_paths`], [`paths::stored_names`] | typed patterns and paths: the sources that they mean, and their names in a backup |
//! | [`paths::diff`] | the entries that differ between two backups |
//! | [`stats`] | the space, growth and cost of each source, and the largest paths |
//! | [`restore`], [`workloads`] | restores of files; restores, starts and drills of databases and machines |
//! | [`health::alarms`] | the warning of suspect files, and the undo of their corruption |
//! | [`health::check`] | recording what a check has found |
//! | [`zone::compression`] | the compression level of new data |
//! | [`zone::pause`], [`backups`] | pausing all transfers; beginning, following and stopping the backups that daemons make |
//! | [`mirrors`] | mirrors, their updates, switches and takeovers, and the daemon's part in them |
//! | [`access::kit`] | the recovery kit |
//! | [`notifications::channels`] | mail, ntfy and the other ways of notifications, and the record of what they delivered |
//! | [`health::issues`] | the list of what is wrong, and its sentences. It gathers facts from the modules above |
//! | [`notifications::alerts`] | when people are told of problems, and by which device. The operations below have their changes told here |
//! | [`schedules`] | schedules, and the conditions, audits and limits of scheduled work |
//! | [`targets`] | adding, changing, testing and removing targets |
//! | [`sources`] | adding, changing, allowing and removing sources |
//! | [`retention`] | forgetting, taking back and tagging checkpoints, "that was me", and the rules of what a zone keeps |
//! | [`bucket_store`] | the disks, buckets and checks of the zone's own store |
//! | [`nodes`] | the names of nodes, and whether they take work |
//! | [`access::users`], [`access::tokens`], [`paths::dfs`] | people, their tokens, and names that are at different places on different nodes |
//! | [`zone::init`], [`zone::recover`] | making a zone, and bringing a lost one back |
//! | [`access::keys`] | opening and changing the owner's keys |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate zoneward_base;

pub mod access;
pub mod backups;
pub mod bucket_store;
mod context;
pub mod errors;
pub mod health;
pub mod i18n;
pub mod mirrors;
pub mod moments;
pub mod nodes;
pub mod notifications;
pub mod paths;
pub mod process;
pub mod restore;
pub mod retention;
pub mod schedules;
pub mod sources;
pub mod stats;
pub mod targets;
pub mod text;
pub mod workloads;
pub mod zone;

pub use context::{Caller, NodeReports, OpContext, OpOutcome, Reporter};

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
