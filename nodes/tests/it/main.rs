//! The program as people use it: its commands, its daemon and its REST API. One file a subject.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod support;

mod addresses;
mod api;
mod audits;
mod cluster;
mod command_line;
mod copies;
mod damage;
mod databases;
mod devices;
mod end_to_end;
mod error_pages;
mod first_steps;
mod forget;
mod full_home;
mod heads;
mod homes;
mod hooks_and_snapshots;
mod in_place;
mod keys;
mod leaving_nodes;
mod left_out;
mod linked_paths;
mod linked_sources;
mod locked_bucket;
mod log;
mod majority;
mod mount;
mod nested_sources;
mod over_s3;
mod owner_key;
mod places;
mod recover;
mod restore_reports;
mod rollback;
mod same_path;
mod shared_keys;
mod shared_sources;
mod target_server;
mod targets;
mod through;
mod users;
mod votes;
mod write_only;
