//! The parts that every crate needs: ids, cryptographic primitives, node certificates, durable file calls, and the
//! start of other programs.
//!
//! This crate never depends on another crate of Zoneward, never reads or writes a sector, and never uses the network.
//! A change here rebuilds everything, so code of the data plane belongs in `zoneward-sectors`.
//!
//! Start at [`ids`], then [`crypto`] and [`fsx`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

// First, so that the other modules have its macro.
#[macro_use]
pub mod message;

pub mod base32;
pub mod beneath;
pub mod cert;
pub mod child;
pub mod crypto;
pub mod fsx;
pub mod ids;
pub mod kernel;
pub mod limits;
pub mod log_throttle;
pub mod medium;
pub mod page_cache;
pub mod parity;
pub mod path_display;
pub mod planted;
pub mod stripes;
pub mod text;
