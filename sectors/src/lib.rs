//! Sector formats and the data plane: scan, chunk, pack, seal, open, restore.
//!
//! This crate never uses async code, the network, or the zone's state. Plain values go in and plain values come out.
//! Ids, cryptographic primitives and file calls are in `zoneward-base`, and are re-exported here.
//!
//! A module uses only those before it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `limits`, `system::priority`, `system::current_item`, `system::scratch`, `system::free_space` | limits, priority, progress, temporary files, space |
//! | `system::reflink`, `ransomware::content_profile`, `scan::glob`, `scan::state_dirs`, `scan::database_files` | reflinks; recognising special kinds of files |
//! | `keys::owner`, `keys::keyfile`, `keys::zone_keys`, `keys::head_code` | the keys of the owner and of the zone; the head code |
//! | `tree::extents`, `tree::entry`, `tree::attrs` | one entry of a tree, and where its content is |
//! | `tree::ancestors`, `tree::accounts` | the folders above a source; the names of users and groups |
//! | `format::header`, `format::encryption`, `format::frames`, `format::leaves`, `format::stripes`, `format::pax` | a sector's format: encryption, zstd, hashes, tar |
//! | `format::sector_writer`, `format::sector_reader`, `format::salvage` | writing and reading one sector, also a damaged one |
//! | `scan::walk`, `scan::database` | scanning a source; consistent copies of databases in use |
//! | `catalog` | the list of a source's entries in a backup |
//! | `dedup::chunk`, `dedup::blocks`, `dedup::subchunks`, `dedup::index` | deduplication: chunking, hashes of blocks and subchunks, the chunk index |
//! | `ransomware::detection` | whether ransomware has changed a file |
//! | `scan::diff` | comparing a scan with a catalog |
//! | `extract`, `restore` | creating files safely; reading their content from sectors |
//! | `pack` | turning changes into sectors, and moving stored content |
//! | `journal` | the records of continuous sources |
//!
//! Start at `docs/dev/format.md`, then [`crate::format::header`] and [`crate::format::encryption`] (the encrypted
//! container), [`catalog`] (what it holds), [`pack`] (writing) and [`restore`] (reading).
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod catalog;
pub mod dedup;
pub mod extract;
pub mod format;
pub mod journal;
pub mod keys;
pub mod limits;
pub mod pack;
pub mod ransomware;
pub mod restore;
pub mod scan;
pub mod system;
pub mod tree;

pub use zoneward_base::{
    base32, beneath, cert, child, crypto, fsx, ids, kernel, log_throttle, medium, page_cache, parity, path_display,
    planted, text,
};

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
