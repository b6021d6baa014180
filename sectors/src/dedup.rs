//! Deduplication: chunks, the hashes of blocks and subchunks, and the index of stored chunks.

pub mod blocks;
pub mod chunk;
pub mod index;
pub mod subchunks;
