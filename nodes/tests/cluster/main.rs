//! Daemons as people use them: zones of several devices, REST and the console. One file a subject.
//!
//! This is a long program: `cargo test --test cluster` runs it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, unused_imports, reason = "the other programs use the rest")]
#[path = "../support/mod.rs"]
mod support;

mod api;
mod cluster;
mod config;
mod doctor;
mod frozen;
mod json;
mod log;
mod newcomers;
mod notices;

mod membership {
    pub(crate) mod addresses;
    pub(crate) mod apart;
    pub(crate) mod devices;
    pub(crate) mod join_words;
    pub(crate) mod leaving_nodes;
    pub(crate) mod lost_majority;
    pub(crate) mod majority;
    pub(crate) mod restarts;
    pub(crate) mod returning;
    pub(crate) mod roster;
    pub(crate) mod shared_keys;
    pub(crate) mod supervision;
    pub(crate) mod votes;
}

mod backing_up {
    pub(crate) mod allowed_sources;
    pub(crate) mod buckets;
    pub(crate) mod continuous;
    pub(crate) mod gate;
    pub(crate) mod interruptions;
    pub(crate) mod journal_records;
    pub(crate) mod journal_targets;
    pub(crate) mod mirrors;
    pub(crate) mod moments;
    pub(crate) mod same_path;
    pub(crate) mod shared_sources;
    pub(crate) mod side_by_side;
}

mod storage {
    pub(crate) mod audits;
    pub(crate) mod borrowed_targets;
    pub(crate) mod cut_prunes;
    pub(crate) mod disaster_recovery;
    pub(crate) mod erasure;
    pub(crate) mod failing_disks;
    pub(crate) mod freeing_space;
    pub(crate) mod friends;
    pub(crate) mod full_home;
    pub(crate) mod heads;
    pub(crate) mod locations;
    pub(crate) mod parity;
    pub(crate) mod places;
    pub(crate) mod shared_content;
    pub(crate) mod store;
}
