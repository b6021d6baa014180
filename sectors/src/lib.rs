//! Sector formats and the data plane: scan, chunk, pack, seal, open, restore.
//!
//! This crate never uses async code, the network, or the zone's state. Plain values go in and plain values come out.
//! Ids, cryptographic primitives and file calls are in `zoneward-base`, and are re-exported here.
//!
//! A module uses only those before it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `limits`, `priority`, `current`, `scratch`, `room` | limits, priority, progress, temporary files, space |
//! | `clone`, `form`, `glob`, `homes`, `database_files` | reflinks; recognising special kinds of files |
//! | `owner`, `keyfile`, `zonekeys`, `headcode` | the keys of the owner and of the zone; the head code |
//! | `extents`, `entry`, `attrs` | one entry of a tree, and where its content is |
//! | `above`, `accounts` | the folders above a source; the names of users and groups |
//! | `header`, `stream`, `frames`, `leaves`, `stripes`, `pax` | a sector's format: encryption, zstd, hashes, tar |
//! | `sector_writer`, `sector_reader`, `salvage` | writing and reading one sector, also a damaged one |
//! | `walk`, `database` | scanning a source; consistent copies of databases in use |
//! | `catalog` | the list of a source's entries in a backup |
//! | `chunk`, `blocks`, `index` | deduplication: chunking, block hashes, the chunk index |
//! | `damage` | whether ransomware has changed a file |
//! | `diff` | comparing a scan with a catalog |
//! | `extract`, `restore` | creating files safely; reading their content from sectors |
//! | `pack` | turning changes into sectors, and moving stored content |
//! | `journal` | the records of continuous sources |
//!
//! Start at `docs/dev/format.md`, then [`header`] and [`stream`] (the encrypted container), [`catalog`] (what it
//! holds), [`pack`] (writing) and [`restore`] (reading).
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod above;
pub mod accounts;
pub mod attrs;
pub mod blocks;
pub mod catalog;
pub mod chunk;
pub mod clone;
pub mod current;
pub mod damage;
pub mod database;
mod database_files;
pub mod diff;
pub mod entry;
pub mod extents;
pub mod extract;
pub mod form;
pub mod frames;
pub mod glob;
pub mod headcode;
pub mod header;
pub mod homes;
pub mod index;
pub mod journal;
pub mod keyfile;
pub mod leaves;
pub mod limits;
pub mod owner;
pub mod pack;
pub mod pax;
pub mod priority;
pub mod restore;
pub mod room;
pub mod salvage;
pub mod scratch;
pub mod sector_reader;
pub mod sector_writer;
pub mod stream;
pub mod stripes;
pub mod walk;
pub mod zonekeys;

pub use zoneward_base::{
    base32, beneath, cert, child, crypto, fsx, ids, kernel, medium, page_cache, parity, planted, repeats, shown, text,
};

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
