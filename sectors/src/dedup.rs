//! Deduplication: chunks, the hashes of blocks, and the index of stored chunks.

pub mod blocks;
pub mod chunk;
pub mod index;
