//! Daemons as people use them: zones of several devices, REST and the console. One file a subject.
//!
//! This is a long program: `cargo test --test cluster` runs it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, unused_imports, reason = "the other programs use the rest")]
#[path = "../support/mod.rs"]
mod support;

mod addresses;
mod allowed_sources;
mod apart;
mod api;
mod audits;
mod buckets;
mod cluster;
mod config;
mod continuous;
mod cut_prunes;
mod devices;
mod doctor;
mod failing_disks;
mod fire;
mod friends;
mod frozen;
mod full_home;
mod gate;
mod heads;
mod houses;
mod interruptions;
mod join_words;
mod journal_records;
mod journal_targets;
mod json;
mod leaving_nodes;
mod log;
mod lost_majority;
mod majority;
mod mirrors;
mod moments;
mod newcomers;
mod notices;
mod parity;
mod places;
mod restarts;
mod returning;
mod roster;
mod same_path;
mod shared_keys;
mod shared_sources;
mod side_by_side;
mod store;
mod supervision;
mod through;
mod votes;
mod ways_out;
