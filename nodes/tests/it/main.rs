//! The program as people use it: its commands, and one walk through a zone of three. One file a subject.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, unused_imports, reason = "the other programs use the rest")]
#[path = "../support/mod.rs"]
mod support;

mod adding_targets;
mod advice;
mod backlog;
mod chosen_targets;
mod command_line;
mod config;
mod copies;
mod damage;
mod databases;
mod disks_in_turns;
mod end_to_end;
mod explain;
mod feature_level;
mod first_steps;
mod forget;
mod handed_over;
mod hashing;
mod heads;
mod homes;
mod hooks_and_snapshots;
mod important_first;
mod in_place;
mod keys;
mod languages;
mod left_out;
mod linked_paths;
mod linked_sources;
mod locked_bucket;
mod looking;
mod merged_layers;
mod mount;
mod nested_sources;
mod one_file;
mod over_s3;
mod owner_key;
mod parity;
mod parts;
mod patches;
mod path_in_checkpoint;
mod placing;
mod promises;
mod recover;
mod restore_reports;
mod retention;
mod rollback;
mod ruin;
mod same_disk;
mod saved_text;
mod sealing;
mod secrets_at_rest;
mod special_rights;
mod stored_faults;
mod stored_or_named;
mod system_data;
mod target_server;
mod targets;
mod trial;
mod users;
mod watching;
mod write_only;
mod zone_of_three;
