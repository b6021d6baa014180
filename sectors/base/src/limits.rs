//! Sizes of a sector that targets and the zone's state must know (`docs/dev/format.md` §9).

/// Bytes of plaintext in a segment: small enough for cheap audits, large enough that a tag costs nothing.
pub const SEGMENT_LEN: usize = 1 << 20;
/// Segments of one sector: 64 GiB.
pub const SEGMENTS_MAX: u64 = 1 << 16;

/// Smallest and largest class of a raw sector, as log2 of bytes (4 KiB is for tests, 64 GiB the largest).
pub const CLASS_LOG2_MIN: u8 = 12;
pub const CLASS_LOG2_MAX: u8 = 36;

const _: () = assert!(SEGMENT_LEN as u64 * SEGMENTS_MAX == 1 << CLASS_LOG2_MAX);
