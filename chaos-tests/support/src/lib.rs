//! Code that the tests of several crates share. It is never shipped.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod bounded;
pub mod dice;
pub mod ladder;
#[cfg(feature = "servers")]
pub mod locking_server;
pub mod mutants;
#[cfg(feature = "servers")]
pub mod s3_server;
mod skip;

pub use self::skip::skip;

/// Bytes that do not compress, the same for the same seed.
pub fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut x = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut out = Vec::with_capacity(len + 8);
    while out.len() < len {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        out.extend_from_slice(&x.to_le_bytes());
    }
    out.truncate(len);
    out
}
