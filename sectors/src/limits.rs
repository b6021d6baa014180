//! Limits of the formats and of the data plane: value, unit, reason. `docs/dev/format.md` §9 repeats the format's.

pub use zoneward_base::limits::{CLASS_LOG2_MAX, CLASS_LOG2_MIN, SEGMENT_LEN, SEGMENTS_MAX};

/// Fixed space of the header and of the trailer, bytes.
pub const HEADER_LEN: usize = 4096;
/// Bytes of tar in one zstd frame at most: what a reader must be ready to hold.
pub const FRAME_TAR_MAX: usize = 8 << 20;
/// Bytes of one compressed frame at most: stored frames grow by their block headers.
pub const FRAME_RAW_MAX: usize = FRAME_TAR_MAX + (64 << 10);
/// Frames of one sector.
pub const FRAMES_MAX: u64 = 1 << 20;
/// Bytes of the index member.
pub const INDEX_LEN_MAX: u64 = 16 << 20;
/// Bytes of one catalog part that is read. Earlier releases wrote parts of any length.
pub const CATALOG_PART_MAX: u64 = 1 << 30;
/// Bytes of one catalog part that is written: every release reads it.
pub const CATALOG_PART_WRITTEN_MAX: u64 = 64 << 20;
/// Catalog bytes for the extents of one file, which are in one part.
pub const EXTENTS_LEN_MAX: u64 = CATALOG_PART_WRITTEN_MAX - CATALOG_LINE_MAX as u64;
/// Bytes of one catalog line: the longest extended attributes as base64, two long paths with every byte escaped, and a
/// line's extents fit.
pub const CATALOG_LINE_MAX: usize = 4 << 20;
/// Extents in one catalog line; more go to continuation lines.
pub const EXTENTS_PER_LINE: usize = 1024;
/// Bytes of a path or of a link target.
pub const PATH_LEN_MAX: usize = 65_535;
/// Bytes of a source's path with a path inside it. A restore may put a node's name in front.
pub const WHOLE_PATH_LEN_MAX: usize = 65_000;
/// Bytes of all extended attributes of one entry, names and values.
pub const XATTRS_LEN_MAX: usize = 1 << 20;

/// Files below this are one chunk, bytes.
pub const SMALL_FILE_MAX: u64 = 512 << 10;
/// Smallest chunk of a large file, bytes (the last may be smaller).
pub const CHUNK_MIN: usize = 512 << 10;
/// Average chunk, bytes.
pub const CHUNK_AVG: usize = 1 << 20;
/// Largest chunk, bytes.
pub const CHUNK_MAX: usize = 4 << 20;

const _: () = assert!(CHUNK_MIN < CHUNK_AVG && CHUNK_AVG < CHUNK_MAX);
const _: () = assert!(CHUNK_MAX <= FRAME_TAR_MAX);

// An entry whose line the reader refuses would make a whole catalog unreadable. Names are at most 64 KiB of the
// attributes (the kernel's limit for a list); a control character takes six bytes of JSON, an extent about 100.
const _: () =
    assert!(CATALOG_LINE_MAX > XATTRS_LEN_MAX / 3 * 4 + 6 * (64 << 10) + 12 * PATH_LEN_MAX + 100 * EXTENTS_PER_LINE);
