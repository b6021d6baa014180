//! The program as people use it: its commands, and one walk through a zone of three. One file a subject.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, unused_imports, reason = "the other programs use the rest")]
#[path = "../support/mod.rs"]
mod support;

mod advice;
mod command_line;
mod config;
mod explain;
mod feature_level;
mod first_steps;
mod homes;
mod important_first;
mod languages;
mod promises;
mod trial;
mod zone_of_three;

mod backing_up {
    pub(crate) mod backlog;
    pub(crate) mod databases;
    pub(crate) mod end_to_end;
    mod exclude_filters;
    pub(crate) mod exclusions;
    pub(crate) mod hashing;
    pub(crate) mod hooks_and_snapshots;
    pub(crate) mod imports;
    pub(crate) mod linked_sources;
    pub(crate) mod merged_layers;
    pub(crate) mod nested_sources;
    pub(crate) mod parts;
    pub(crate) mod patches;
    pub(crate) mod restricted_folders;
    pub(crate) mod small_changes;
    pub(crate) mod stored_or_named;
    pub(crate) mod torn_files;
    pub(crate) mod watching;
}

mod restoring {
    pub(crate) mod browsing;
    pub(crate) mod in_place;
    pub(crate) mod linked_paths;
    pub(crate) mod mount;
    pub(crate) mod one_file;
    pub(crate) mod owners;
    pub(crate) mod path_in_checkpoint;
    pub(crate) mod ransomware;
    pub(crate) mod ransomware_evidence;
    pub(crate) mod recover;
    pub(crate) mod restore_reports;
    pub(crate) mod rollback;
    pub(crate) mod rollback_changes;
    pub(crate) mod special_rights;
}

mod storage {
    pub(crate) mod adding_targets;
    pub(crate) mod chosen_targets;
    pub(crate) mod copies;
    pub(crate) mod damage;
    pub(crate) mod erase;
    pub(crate) mod every_target;
    pub(crate) mod forget;
    pub(crate) mod heads;
    mod hosted;
    pub(crate) mod locked_bucket;
    pub(crate) mod minio;
    pub(crate) mod over_s3;
    pub(crate) mod parity;
    mod providers;
    mod refused_targets;
    pub(crate) mod retention;
    pub(crate) mod rotating_disks;
    pub(crate) mod same_disk;
    pub(crate) mod stats;
    pub(crate) mod stored_faults;
    pub(crate) mod system_data;
    pub(crate) mod target_server;
    pub(crate) mod targets;
    pub(crate) mod versions;
}

mod secrets {
    pub(crate) mod handed_over;
    pub(crate) mod keys;
    pub(crate) mod owner_key;
    pub(crate) mod recovery_kit;
    pub(crate) mod saved_text;
    pub(crate) mod sealing;
    pub(crate) mod secrets_at_rest;
    pub(crate) mod users;
    pub(crate) mod write_only;
}
