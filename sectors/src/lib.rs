//! Sector formats and the data plane: scan, chunk, pack, seal, open, restore.
//!
//! What this crate never does: async, network, a clock of its own, or anything with the zone's state. Everything it
//! needs to know comes in as plain values; what it did goes out as plain values.
//!
//! Start at `docs/format.md`, then [`header`] and [`stream`] (the encrypted container), [`catalog`] (what it holds),
//! [`pack`] (writing) and [`restore`] (reading).
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod attrs;
pub mod catalog;
pub mod chunk;
pub mod clone;
pub mod current;
pub mod database;
mod database_files;
pub mod diff;
pub mod entry;
pub mod frames;
pub mod glob;
pub mod headcode;
pub mod header;
pub mod homes;
pub mod index;
pub mod keyfile;
pub mod limits;
pub mod owner;
pub mod pack;
pub mod pax;
pub mod place;
pub mod restore;
pub mod sector_reader;
pub mod sector_writer;
pub mod stream;
pub mod stripes;
pub mod walk;
pub mod zonekeys;

pub use zoneward_base::{base32, beneath, cert, child, crypto, fsx, ids, repeats, shown};
