//! Streams, databases, Docker, disks and machines, with real servers. They have a program of their own, because
//! `doctor` in the other tests would find these servers.
//!
//! This is a long program: `cargo test --test workloads` runs it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, reason = "the program `cluster` uses the rest")]
#[path = "../cluster/json/schema.rs"]
mod schema;
#[allow(dead_code, unused_imports, reason = "the other programs use the rest")]
#[path = "../support/mod.rs"]
mod support;

mod consent;
mod continuous;
mod databases;
mod docker;
mod drills;
mod home_server;
mod images;
mod jobs;
mod kills;
mod reach;
mod servers;
mod shell;
mod standby;
mod streams;
mod table;
