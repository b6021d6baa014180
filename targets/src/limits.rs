//! Limits of targets: value, unit, reason.

use std::time::Duration;

use zoneward_base::limits::{CLASS_LOG2_MAX, SEGMENT_LEN, SEGMENTS_MAX};

/// Bytes of the largest backup sector: the largest raw sector with its tags, leaves, header and trailer
/// (`docs/dev/format.md` section 3.2).
pub const SECTOR_LEN_MAX: u64 = SEGMENTS_MAX * (SEGMENT_LEN as u64 + 48) + 4096 + 4096 + 16;
/// Largest class on a store with a 4 GiB file limit (FAT), as log2 of bytes.
pub const FAT_CLASS_LOG2_MAX: u8 = 31;
/// Bytes of an object that may be put: heads and owner keys are a few KiB, and readers hold them in memory.
pub const OBJECT_LEN_MAX: u64 = 1 << 20;
/// Bytes of one append to a journal. Both sides hold it in memory.
pub const JOURNAL_APPEND_MAX: usize = 4 << 20;
/// Pieces of a journal that are read at once: most are short, and each costs a round trip.
pub const JOURNAL_READS_AT_ONCE: usize = 8;
/// Pieces hidden up to this many seconds before the owner's key count as hidden with it.
pub const JOURNAL_HIDDEN_BEFORE_S: u64 = 3600;
/// Removed pieces purged from a versioned bucket in one round: more than seven nodes write in a day.
pub const JOURNAL_PURGES_MAX: usize = 16 << 10;
/// Objects of one name that were replaced and are kept: the owner's keys change a few times in all.
pub const REPLACED_MAX: usize = 256;
/// Bytes of the marker file: it holds one id.
pub const MARKER_LEN_MAX: u64 = 4096;
/// Names in one folder of a target: far above what a zone makes, and a hostile disk cannot eat the memory.
pub const NAMES_MAX: usize = 1 << 20;
/// Bytes of a URL, and of the path in it (the kernel's own limit for paths).
pub const URL_LEN_MAX: usize = 16 << 10;
pub const PATH_LEN_MAX: usize = 4095;
/// Bytes of a target's credentials as JSON: a private key and a few certificates fit.
pub const CREDENTIALS_LEN_MAX: usize = 64 << 10;
/// Bytes that a directory target reserves so that deletion works on a full disk: for a new head and the zone metadata
/// that it points to. No more than this fraction of the free space, and nothing on a disk that is too small for it.
pub const RESERVE_LEN_MAX: u64 = 16 << 20;
pub const RESERVE_LEN_MIN: u64 = 256 << 10;
/// Bytes of it released at once: about a segment of a sector.
pub const RESERVE_PIECE: u64 = 1 << 20;
pub const RESERVE_PART: u64 = 32;
/// The reserve grows to this multiple of the zone metadata: two writes, and space for parity and for growth.
pub const RESERVE_SYSTEMS: u64 = 4;
/// Most bytes reserved for zone metadata: no recovery reads a longer state.
pub const RESERVED_SYSTEM_LEN_MAX: u64 = 1 << 30;
/// Characters of the text that names a target: URL and credentials in base32, and blanks among them.
pub const CODE_TEXT_MAX: usize = 160 << 10;
const _: () =
    assert!((URL_LEN_MAX + CREDENTIALS_LEN_MAX + 16) * 8 / 5 + 16 < CODE_TEXT_MAX && URL_LEN_MAX <= u16::MAX as usize);
/// How often a lock is tried again because its file was sealed or discarded between opening and locking it.
pub const LOCK_TRIES: usize = 16;
/// Bytes of one part of a sector in a network upload, and of one part file: a sector of the largest class has fewer
/// than the 10,000 parts that S3 allows.
pub const PART_LEN: u64 = 8 << 20;
/// Parts of one sector in flight at once, on any link and on a fast one. They, and [`PARTS_OPEN_MAX`], are all that a
/// writer holds in memory.
pub const PARTS_IN_FLIGHT: usize = 4;
pub const QUICK_PARTS_IN_FLIGHT: usize = 6;
/// Parts of one sector that may be partly filled at once: writers go nearly in order.
pub const PARTS_OPEN_MAX: usize = 4;
/// Bytes that OpenSSH lets one session have in flight in each direction.
pub const SSH_WINDOW: u64 = 2 << 20;
/// SSH sessions to one target during a large transfer. Hosted storage often allows a user ten, and `ufw limit` refuses
/// the sixth connection within 30 s.
pub const SSH_SESSIONS_MAX: usize = 5;
/// Bytes of a response other than content: a listing page has about 400 KiB, a target server's 1 MB.
pub const ANSWER_LEN_MAX: u64 = 4 << 20;
/// Time for a connection to be made, ms.
pub const CONNECT_MS: u64 = 10_000;
/// Idle timeout of a request without content, ms; [`SLOWEST_BYTES_PER_S`] says what content adds to it.
pub const REQUEST_MS: u64 = 60_000;
/// Timeout for a server's first response after it accepted the connection. A NAS's disks may have to spin up.
pub const OPEN_TIME: Duration = Duration::from_secs(30);
/// Bytes a second that are assumed for content in the buffers of others, whose progress does not show.
pub const SLOWEST_BYTES_PER_S: u64 = 16 << 10;
/// Bytes of an answer that count as progress. A server cannot hold a request by sending a byte now and then.
pub const PROGRESS_LEN: usize = 1 << 10;
/// Tries for one request when a caller waits for the response.
pub const TRIES: u32 = 4;
/// The first pause between two tries, ms; each later one is four times as long.
pub const PAUSE_MS: u64 = 200;
/// The longest backoff that the client itself chooses, ms.
pub const PAUSE_MS_MOST: u64 = 20_000;
/// The longest pause that a server may request when a caller waits for the response, ms; a longer one is left to the
/// caller.
pub const PAUSE_MS_MAX: u64 = 10_000;
/// How long a running transfer retries transient errors: a router takes two or three minutes to start.
pub const TIMEOUT: Duration = Duration::from_secs(300);
/// A connection over which nothing was acknowledged for so long is dead.
pub const SILENCE: Duration = Duration::from_secs(120);
/// Maximum redirects of one request.
pub const HOPS_MAX: usize = 5;
/// Pages of one listing: a thousand names each.
pub const PAGES_MAX: usize = NAMES_MAX / 1000 + 1;
/// Bytes of the largest object that S3 copies at once.
pub const COPY_LEN_MAX: u64 = 5 << 30;
/// Objects whose locks are checked in one round, and removed ones that are checked again: a request or two each.
pub const PROTECTION_ROUND_MAX: usize = 1024;
/// Maximum delete markers removed from one object; if it has more, it is copied instead.
pub const MARKS_MAX: usize = 64;

const _: () = assert!(SECTOR_LEN_MAX.div_ceil(PART_LEN) <= 10_000 && PART_LEN >= 5 << 20);
const _: () = assert!(1 << CLASS_LOG2_MAX < SECTOR_LEN_MAX && SECTOR_LEN_MAX < 1 << (CLASS_LOG2_MAX + 1));
const _: () = assert!(SECTOR_LEN_MAX < i64::MAX as u64);

/// Bytes of one append to a target server, and of what the adapter holds until it is acknowledged; two of them at most
/// for each sector that is being written.
pub const APPEND_LEN_MAX: u64 = 8 << 20;
/// Bytes of one append to a server that takes several at once, and how many are in flight. If the oldest one is
/// interrupted, the others were sent in vain: together they are no longer than one long append.
pub const SHORT_APPEND_LEN: u64 = 2 << 20;
pub const APPENDS_IN_FLIGHT: usize = 1 + (APPEND_LEN_MAX / SHORT_APPEND_LEN) as usize;
/// Bytes that the adapter asks for in one range.
pub const RANGE_LEN_MAX: u64 = 8 << 20;
/// Bytes that the server holds of an append before it writes them: three such pieces at most for each append.
pub const PIECE_LEN: usize = 1 << 20;
/// Appends that a server takes in at once; further ones wait in the network, so that they cost no memory.
pub const APPENDS_AT_ONCE: usize = 32;
/// Bytes of a range that a server reads before it sends them: two such pieces at most for each connection.
pub const RANGE_PIECE_LEN: usize = 256 << 10;
/// Bytes of one hash of what was received: a scrub names damage to this precision.
pub const LEAF_LEN: usize = 1 << 20;
/// Sectors on one page of a target server's listing (about 50 bytes each).
pub const PAGE_LEN: usize = 20_000;
/// Bytes of a JSON request, mainly a challenge.
pub const ASK_LEN_MAX: usize = 256 << 10;
/// Spans of one challenge: a sector has four. Its windows are bounded by `PART_WINDOWS`.
pub const PROOF_SPANS_MAX: usize = 8;
/// Time for the answer to a challenge: a disk that must seek for each of its windows needs some 40 s.
pub const PROOF_TIME: Duration = Duration::from_secs(120);
/// Connections of an adapter to its server at a time; further requests wait.
pub const LINKS_MAX: usize = 8;
/// Tries for an idempotent request that gets no response. Between them the adapter waits 0.2 s, 0.4 s, 0.8 s …
pub const LINK_TRIES: u32 = 5;
pub const TRY_PAUSE: Duration = Duration::from_millis(200);
/// Time to connect, and for a request without its bytes.
pub const CONNECT_TIME: Duration = Duration::from_secs(10);
pub const REQUEST_TIME: Duration = Duration::from_secs(30);
/// Time to make a sector durable: the largest one, on a slow disk.
pub const SEAL_TIME: Duration = Duration::from_secs(900);
/// Bytes a second that are assumed for the work of a target server, and for a request in the buffers on its way there.
pub const RATE_MIN: u64 = 64 << 10;
/// Bytes a second below which a server ends an append: its writer holds one of few slots.
pub const APPEND_RATE_MIN: u64 = 1 << 10;
/// Bytes of an append that a server of any release takes on a slow link. Older ones demand [`RATE_MIN`] after a minute.
pub const SLOW_APPEND_LEN: usize = 64 << 10;
/// How long a server waits for the next bytes of an append.
pub const APPEND_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long a range waits without progress for the previous one, which another thread is writing: that thread may be
/// waiting for its share of a low upload limit.
pub const TURN_TIME: Duration = Duration::from_secs(1800);
/// How long a writer's hold on a sector lasts without a keep-alive.
pub const WRITER_HOLD: Duration = Duration::from_secs(30);
/// Sectors that writers may hold at once: each is an open file.
pub const UPLOADS_PER_ACCOUNT: usize = 64;
pub const UPLOADS_MAX: usize = 1024;
/// Bytes that are read from a TLS connection at once.
pub const READ_AHEAD: usize = 64 << 10;
/// Connections to a server, and how long an idle one is kept.
pub const CONNECTIONS_MAX: usize = 256;
pub const KEEP_ALIVE: Duration = Duration::from_secs(75);
/// Free bytes that a server leaves on its disk, so that there is space to remove things and to note it.
pub const DISK_RESERVE: u64 = 64 << 20;
/// Bytes of a zone metadata sector that may use this space, and how many may exceed an account's quota: without them a
/// zone could not delete anything. A zone with longer metadata says so, and gets the rest from within its quota.
pub const SYSTEM_LEN_MAX: u64 = 16 << 20;
pub const SYSTEM_BEYOND_QUOTA: u64 = 64 << 20;
/// Zone aliases of an account, unless its operator says otherwise.
pub const ZONES_PER_ACCOUNT: u32 = 16;
/// Tokens of a server, bytes of their file and of an account's name.
pub const TOKENS_MAX: usize = 10_000;
pub const TOKEN_FILE_LEN_MAX: u64 = 16 << 20;
pub const ACCOUNT_NAME_LEN_MAX: usize = 64;
/// Bytes of a certificate or key file.
pub const PEM_LEN_MAX: u64 = 64 << 10;
/// Bytes of the clock's file.
pub const CLOCK_FILE_LEN_MAX: u64 = 4096;
/// How far the wall clock may drift from the monotonic one between two checks and still be trusted.
pub const CLOCK_SLACK: Duration = Duration::from_secs(5);
/// How often a server checks its tokens, and how often its clocks, its locks and its scrub.
pub const TOKENS_EVERY: Duration = Duration::from_secs(1);
pub const CHORES_EVERY: Duration = Duration::from_secs(60);
/// Days of trusted time from one scrub to the next, and the bytes a second that it reads.
pub const SCRUB_EVERY_DAYS: u64 = 7;
pub const SCRUB_RATE: u64 = 128 << 20;
/// Bytes of the hashes of the largest sector.
pub const HASHES_LEN_MAX: u64 = 32 * (SECTOR_LEN_MAX / LEAF_LEN as u64 + 1);
/// Sectors that a scrub names as damaged in one zone; beyond, the target is replaced, not repaired.
pub const DAMAGED_MAX: usize = 10_000;

const _: () = assert!(WRITER_HOLD.as_secs() >= 3 * 10, "a hold lasts over two lost signs of life");
const _: () =
    assert!(APPENDS_AT_ONCE * JOURNAL_APPEND_MAX + CONNECTIONS_MAX * (2 * RANGE_PIECE_LEN + READ_AHEAD) <= 272 << 20);
const _: () = assert!(3 * PIECE_LEN <= JOURNAL_APPEND_MAX);
const _: () = assert!(PAGE_LEN as u64 * 64 < ANSWER_LEN_MAX);
const _: () = assert!(DAMAGED_MAX as u64 * 36 < ANSWER_LEN_MAX);
