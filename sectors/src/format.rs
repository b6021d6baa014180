//! The layout, compression and encryption of a sector (`docs/dev/format.md`).

pub mod encryption;
pub mod frames;
pub mod header;
pub mod leaves;
pub mod pax;
pub mod salvage;
pub mod sector_reader;
pub mod sector_writer;
pub mod stripes;
