//! Limits of the control plane: value, unit, reason.

/// Entries of the log that the store keeps, to look back at.
pub const LOG_KEPT: u64 = 10_000;
/// The same for a zone's only node while no daemon runs. Nobody catches up from them, and each command checks them all.
pub const LOG_KEPT_ALONE: u64 = 1_000;
/// Bytes of entries applied together; one entry may be longer.
pub const BATCH_LEN_MAX: usize = 4 << 20;
/// Bytes of one line of a snapshot. A record grows with the records that belong to it.
pub const SNAPSHOT_LINE_LEN_MAX: u64 = 256 << 20;
/// Bytes of a snapshot.
pub const SNAPSHOT_LEN_MAX: u64 = EXPORT_LEN_MAX;
/// Bytes of a snapshot sent together.
pub const CHUNK_LEN_MAX: u64 = 1 << 20;
/// Warnings kept for one task; the rest are counted.
pub const WARNINGS_MAX: usize = 1000;
/// Bytes of one command. It must cross a slow link between two heartbeats of a leader, or nearly so.
pub const COMMAND_LEN_MAX: usize = 2 << 20;
/// Bytes of a target's sealed credentials, in base64: 64 KiB of JSON, nonce and tag.
pub const CREDENTIALS_LEN_MAX: usize = 88 << 10;
/// Bytes of all warnings of one task, and of one: paths may be long.
pub const WARNINGS_LEN_MAX: usize = 512 << 10;
/// See [`WARNINGS_LEN_MAX`].
pub const WARNING_LEN_MAX: usize = 1 << 10;
/// Mount points that are remembered for a source.
pub const MOUNTS_MAX: usize = 64;
/// Copies that one command reports as intact, and sectors for which one command asks for more copies.
pub const VERIFIED_MAX: usize = 10_000;
/// Sectors, or leftovers, in one batch of an import. A sector with its copies takes some 10 KiB.
pub const ADOPT_MAX: usize = 64;
/// Sectors whose keys one command deletes.
pub const FORGET_KEYS_MAX: usize = 1000;
/// Work proposed in one round of planning.
pub const PLAN_MAX: usize = 256;
/// Leftovers to delete in one round, shared among the targets. The rest waits for the next round.
pub const PLAN_REMOVE_MAX: usize = 64;
/// Copies of data in one round, and as many of system sectors, shared among the targets.
pub const PLAN_COPY_MAX: usize = 64;
/// Further ones, for disks that take the place of others.
pub const PLAN_STAND_IN_MAX: usize = 32;
/// Audits in one round, shared among the targets.
pub const PLAN_AUDIT_MAX: usize = 256;
/// Large copies that one node audits under one lease.
pub const CLAIM_AUDITS_MAX: usize = 16;
/// Changes of voters that the heads of one generation list. Each takes some 2 KiB, and a pointer holds them all.
pub const HANDOVERS_MAX: usize = 128;
/// Bytes of the text that says what is wrong with a copy.
pub const ISSUE_LEN_MAX: usize = 500;
/// Highest price, in millionths of a currency: a million.
pub const PRICE_MICROS_MAX: u64 = 1_000_000_000_000;
/// Checkpoints forgotten by one command.
pub const FORGET_MAX: usize = 10_000;
/// Tags of a checkpoint, and bytes of one.
pub const TAGS_MAX: usize = 32;
/// See [`TAGS_MAX`].
pub const TAG_LEN_MAX: usize = 100;
/// Longest grace period for forgotten checkpoints, in seconds: ten years.
pub const GRACE_S_MAX: u32 = 3653 * 24 * 3600;
/// Pieces of work in one lease.
pub const CLAIM_MAX: usize = 64;
/// Leases at once, of all nodes.
pub const LEASES_MAX: usize = 256;
/// Milliseconds of silence after which the leader ends a node's leases: much longer than a heartbeat, and short enough
/// for a person who waits.
pub const LEASE_MS: u64 = 1_000;
/// The same for a lease that no other node could use: long enough for a laptop to find its network again.
pub const SOLE_LEASE_MS: u64 = 300_000;
/// Bytes of the text that says why a source was not backed up.
pub const WHY_LEN_MAX: usize = 2_000;
/// Invites that a zone remembers.
pub const INVITES_MAX: usize = 32;
/// Longest validity of an invite, ms: a week.
pub const INVITE_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// Schedules of a zone.
pub const SCHEDULES_MAX: usize = 32;
/// Limits by hour that a zone has.
pub const LIMITS_MAX: usize = 24;
/// Bytes of a command that runs around the reading of a source.
pub const HOOK_LEN_MAX: usize = 4096;
/// Seconds that such a command may take by default.
pub const HOOK_S: u32 = 600;
/// Seconds that such a command may take at most: a day.
pub const HOOK_S_MAX: u32 = 24 * 3600;
/// Bytes of a path of a source or a dfs name.
pub const PATH_LEN_MAX: usize = 4096;
/// `dfs://` names of a zone.
pub const DFS_NAMES_MAX: usize = 64;
/// Disks of the store on one node.
pub const STORE_DISKS_MAX: usize = 32;
/// Bytes of a disk of the store, at least: one block.
pub const STORE_DISK_LEN_MIN: u64 = 1 << 20;
/// Bytes of a cron line, and of the name of a time zone.
pub const CRON_LEN_MAX: usize = 200;
/// Older versions, and folders of files put aside, that the state lists for one mirror.
pub const MIRROR_LIST_MAX: usize = 64;
/// Moves of a source that the state remembers.
pub const MOVES_MAX: usize = 16;
/// Seconds of silence after which a mirror may take over. Half of them must outlast an election.
pub const AUTO_S: std::ops::RangeInclusive<u32> = 10..=86_400;
/// Tokens of the REST API that a zone has.
pub const TOKENS_MAX: usize = 64;
/// Users of a zone.
pub const USERS_MAX: usize = 64;
/// Sources of one user.
pub const USER_SOURCES_MAX: usize = 1024;
/// Bytes of a user's public keys, in base64.
pub const USER_PUBLIC_LEN_MAX: usize = 2 << 10;
/// Bytes of a user's sealed key file, in base64.
pub const USER_FILE_LEN_MAX: usize = 88 << 10;
/// Bytes of a user's sealed signer, in base64.
pub const USER_SIGNER_LEN_MAX: usize = 1 << 10;
/// Longest validity of a token, ms: a year and a day.
pub const TOKEN_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// Nodes of a zone.
pub const NODES_MAX: usize = 7;
/// Sectors to stage in one round.
pub const PLAN_STAGE_MAX: usize = 16;
/// Sectors that a node holds staged for others at once. This bounds its temporary space.
pub const STAGED_MAX: usize = 2;
/// Bytes of an exported state.
pub const EXPORT_LEN_MAX: u64 = 1 << 30;
/// Hashes of sealed key files that a zone remembers. A node that was offline for more changes keeps its file.
pub const OWNER_FILES_MAX: usize = 64;
/// Bytes of a name that a person gives.
pub const NAME_LEN_MAX: usize = 200;
/// Copies of one sector that a person can ask for.
pub const COPIES_MAX: u8 = 3;

/// Milliseconds between two heartbeats of a leader. openraft times out after this time, so it is longer than the round
/// trip between two sites.
pub const HEARTBEAT_MS: u64 = 150;
/// Milliseconds without a leader's heartbeat until an election. The upper end is also the leader's lease.
pub const ELECTION_MS: (u64, u64) = (350, 650);
/// Milliseconds without activity after which a leader idles: it sends heartbeats rarely.
pub const REST_AFTER_MS: u64 = 60_000;
/// Milliseconds between two heartbeats of an idle leader.
pub const REST_BEAT_MS: u64 = 4_000;
/// Milliseconds for which such a heartbeat, and its answer, count as a sign of life.
pub const REST_MS: u64 = 5_000;
/// Milliseconds between two polls for work on an idle node. A schedule or a newly attached disk waits this long.
pub const IDLE_MS: u64 = 10_000;
/// Milliseconds between two calls of an idle leader to a node that is off. One that comes back calls by itself.
pub const RAFT_IDLE_MS: u64 = 3 * IDLE_MS;
/// Milliseconds for which a node stays awake after a wake-up: each of its loops gets a turn.
pub const ROUSED_MS: u64 = 2_000;
/// Milliseconds without a leader after which a node asks a voter that reaches one to take over.
pub const STRANDED_MS: u64 = 5_000;
/// Milliseconds for which a leader keeps leadership transferred for such a node. Two nodes may ask in turn.
pub const LEAD_KEPT_MS: u64 = 300_000;
/// Milliseconds between two signs of life of a node that waits for its disk.
pub const PULSE_MS: u64 = 100;
/// Milliseconds that others wait for one write of a node. Then it counts as unresponsive.
pub const WRITE_MS_MAX: u64 = 10_000;
/// Milliseconds until the outcome of a proposal counts as unknown: time for two elections.
pub const WAIT_MS: u64 = 10_000;
/// Milliseconds that voters have to respond before the lack of a quorum is reported. A command may spend a second on
/// reports first, and must end within five.
pub const ROLL_CALL_MS: u64 = 3_000;
/// Milliseconds that a node has to answer before another machine may fetch the state in its name.
pub const OTHER_START_MS: u64 = 3_000;
/// Starts that are skipped when a node refetches. Other nodes may have seen starts that the leader has not.
pub const STARTS_SKIPPED: u64 = 1_000;
/// Milliseconds for one chunk of a snapshot, enough for slow home connections.
pub const CHUNK_WAIT_MS: u64 = 30_000;
/// Commands under way at once.
pub const PROPOSALS_MAX: usize = 256;
/// Entries sent together.
pub const APPEND_ENTRIES_MAX: u64 = 256;
/// Bytes of entries sent together; one entry may be longer. openraft times out after one heartbeat. A 10 Mbit/s
/// connection carries this much in that time.
pub const APPEND_LEN_MAX: usize = 128 << 10;
/// Bytes of one message between nodes: the longest entry, and space for what surrounds it.
pub const FRAME_LEN_MAX: usize = COMMAND_LEN_MAX + (2 << 20);

const _: () = assert!(PULSE_MS + HEARTBEAT_MS < ELECTION_MS.0);
const _: () = assert!(REST_BEAT_MS + 3 * HEARTBEAT_MS < REST_MS && REST_MS + 3 * ELECTION_MS.1 < WAIT_MS);
const _: () = assert!(LEASE_MS > 3 * HEARTBEAT_MS);
const _: () = assert!(ELECTION_MS.0 > 2 * HEARTBEAT_MS && ELECTION_MS.0 < ELECTION_MS.1);
const _: () = assert!(WAIT_MS > 2 * (ELECTION_MS.1 + ELECTION_MS.1));
const _: () = assert!(FRAME_LEN_MAX > COMMAND_LEN_MAX + APPEND_LEN_MAX);
const _: () = assert!(FRAME_LEN_MAX as u64 > CHUNK_LEN_MAX * 2);
const _: () = assert!(PLAN_REMOVE_MAX + 2 * PLAN_COPY_MAX + PLAN_STAND_IN_MAX + PLAN_STAGE_MAX < PLAN_MAX);
