//! Limits of the links between nodes: value, unit, reason. `docs/dev/transport.md` lists those that a peer can observe.

/// Members of a zone: voters, learners and witnesses together. A zone has 1 to 7 nodes; the rest is reserve.
pub const MEMBERS_MAX: usize = 32;
/// Addresses that are kept for one node from one origin: a few networks, with two IP versions each.
pub const ADDRESSES_MAX: usize = 8;
/// Addresses that are kept because a node was seen there: at home, at work, and in a tunnel.
pub const MET_ADDRESSES_MAX: usize = 3;
/// Look-ups of one node's names that are under way at once. Each takes a thread.
pub const LOOKUPS_MAX: usize = 4;
/// Answers from the local network that are read at once.
pub const NEARBY_ANSWERS_MAX: usize = 256;

/// Largest UDP payload that is sent or accepted, bytes. One system call sends ten segments, which must fit into one
/// datagram of 65,507 bytes. Above 6,550, nothing would arrive.
pub const UDP_PAYLOAD_MAX: u16 = 6_500;
/// Bytes to send before the first acknowledgement: ten packets of the largest size, as RFC 6928 has ten of the usual
/// size. quinn's own 14,720 would be full after two large packets, and a full window would swallow the message that
/// closes a connection.
pub const INITIAL_SEND_WINDOW: u64 = 10 * UDP_PAYLOAD_MAX as u64;
/// Smallest UDP payload that a path must carry, bytes. This is the minimum of QUIC, to which it falls back if large
/// packets vanish.
pub const UDP_PAYLOAD_MIN: u16 = 1_200;
/// A connection without any packet for this long is dead, ms. QUIC has repeated a lost keep-alive several times by
/// then.
pub const IDLE_MS_MAX: u32 = 10_000;
/// Time between two keep-alives of an idle connection, ms. They reveal dead peers and keep firewalls open. The
/// heartbeats of an idle leader come a little sooner, so its links need none.
pub const KEEP_ALIVE_MS: u64 = 4_500;

/// Bytes in flight towards this node on one stream: enough for 100 MB/s at 20 ms. A slow reader holds no more than
/// this.
pub const STREAM_WINDOW: u32 = 2 << 20;
/// Bytes in flight towards this node on one connection. Even if all bulk streams stall, calls still pass.
pub const CONNECTION_WINDOW: u32 = 32 << 20;
/// Bytes in flight towards this node before the peer's hello, and while a node joins.
pub const STRANGER_WINDOW: u32 = 64 << 10;
/// Bytes of packets that the kernel holds for this node, as far as `net.core.rmem_max` allows. With the usual 208 KiB,
/// a node that is busy for a moment loses packets, and its peer slows down.
pub const RECEIVE_BUFFER_LEN: usize = 4 << 20;
/// Bytes sent and not yet acknowledged on one connection.
pub const SEND_WINDOW: u64 = 8 << 20;

/// Bytes of a call's body or answer. Longer data needs a bulk stream.
pub const RPC_BODY_MAX: usize = 4 << 20;
/// Bytes of one peer's request bodies in memory at once.
pub const RPC_BYTES_PER_PEER_MAX: usize = 16 << 20;
/// Calls of one peer that are served at once, without those of the consensus. More have to wait.
pub const RPC_PER_PEER_MAX: usize = 32;
/// Calls of one peer's consensus that are served at once. They have their own slots, so that slow services never delay
/// a heartbeat.
pub const RAFT_PER_PEER_MAX: usize = 8;
/// Bytes of request bodies of one peer's consensus in memory at once.
pub const RAFT_BYTES_PER_PEER_MAX: usize = 8 << 20;
/// Bulk streams of one peer that are received at once. More have to wait.
pub const BULK_PER_PEER_MAX: usize = 8;
/// Longest deadline of a call, ms.
pub const DEADLINE_MS_MAX: u32 = 60_000;
/// Longest time from the opening of a stream until its header has arrived, ms.
pub const HEADER_MS_MAX: u64 = 5_000;
/// Bytes of a refusal's text: a sentence, not a log.
pub const TEXT_LEN_MAX: usize = 1_024;

/// Bytes of one bulk stream: one sector of the largest class with its header and trailer, or any snapshot.
pub const BULK_LEN_MAX: u64 = (64 << 30) + (64 << 20);
/// Bytes of the receiver's final answer on a bulk stream.
pub const BULK_ANSWER_MAX: usize = 64 << 10;
/// A sender of a bulk stream has stalled if it sends nothing for this long, ms.
pub const BULK_IDLE_MS_MAX: u64 = 60_000;
/// A receiver of a bulk stream has stalled if it neither reads nor reports that everything is durable for this long,
/// ms. A slow disk may sync for minutes.
pub const BULK_STALL_MS_MAX: u64 = 600_000;

/// Unfinished handshakes from addresses where no member was seen.
pub const STRANGER_HANDSHAKES_MAX: usize = 32;
/// Unfinished handshakes from one such address.
pub const STRANGER_HANDSHAKES_PER_IP_MAX: usize = 8;
/// With more unfinished handshakes than this, a sender must first prove that its address is its own.
pub const STRANGER_HANDSHAKES_CHEAP: usize = 8;
/// Unfinished handshakes from addresses where a member was seen.
pub const MEMBER_HANDSHAKES_MAX: usize = 32;
/// Addresses of members that are remembered. A new one replaces the oldest.
pub const MEMBER_IPS_MAX: usize = MEMBERS_MAX * ADDRESSES_MAX;
/// First packets that wait for a decision.
pub const INCOMING_MAX: usize = 256;
/// Bytes of all first packets that wait for a decision.
pub const INCOMING_BYTES_MAX: u64 = 4 << 20;
/// Longest time for a handshake with its hello, on either side, ms.
pub const HANDSHAKE_MS_MAX: u64 = 5_000;
/// Longest time for the handshake with one address, and for the hello, ms. Up to three lost packets are repeated in it.
pub const DIAL_MS_MAX: u64 = 3_000;
/// The head start of one address before the next is dialed too, ms, as RFC 8305 advises.
pub const DIAL_STAGGER_MS: u64 = 250;
/// Addresses that one dial tries, with those that become known meanwhile. That is more than all origins hold.
pub const DIAL_ADDRESSES_MAX: usize = 8 * ADDRESSES_MAX;
/// Round trip that is assumed before it was measured, ms. Lost first packets are repeated after three of these, so a
/// peer that is just starting is reached soon.
pub const INITIAL_RTT_MS: u64 = 100;
/// Wait after the first failed dial, ms. It doubles with each further one.
pub const BACKOFF_MS_MIN: u64 = 50;
/// Longest wait after failed dials, ms. A node that comes back is reached within about a second.
pub const BACKOFF_MS_MAX: u64 = 1_000;
/// Longest wait until a refusal has reached the peer, before its connection is closed, ms.
pub const LAST_WORD_MS_MAX: u64 = 1_000;

/// Bytes of a bootstrap request. A roster of seven nodes needs about 1,400.
pub const BOOTSTRAP_LEN_MAX: usize = 4 << 10;

/// Open invites on one node.
pub const INVITES_MAX: usize = 16;
/// Seconds after an invite's end during which its holder learns that it has expired, or who used it.
pub const INVITE_REMEMBERED_S: u64 = 3600;
/// Characters of an invite: twice as many as all addresses need, and few enough for a QR code.
pub const INVITE_TEXT_MAX: usize = 512;
/// Addresses in an invite.
pub const INVITE_ADDRESSES_MAX: usize = 4;
/// Wrong proofs after which an invite is closed. Whoever names an invite without being able to prove it is attacking
/// it.
pub const JOIN_FAILED_MAX: u32 = 5;
/// Nodes that can join at the same time. They also count as non-member handshakes, so one address cannot take all
/// slots.
pub const JOINS_MAX: usize = 16;
/// Longest time for each step of a join in which no person acts, ms. One of them includes a commit of the zone.
pub const JOIN_MS_MAX: u64 = 30_000;
/// Longest time that a person has to compare both screens when a node joins, ms.
pub const JOIN_CONFIRM_MS_MAX: u64 = 300_000;
/// Bytes of the data that a new node gets.
pub const JOIN_PAYLOAD_MAX: usize = 1 << 20;

/// Messages in flight in the in-memory network.
pub const MEMORY_IN_FLIGHT_MAX: usize = 4_096;

const _: () = assert!(UDP_PAYLOAD_MAX as usize * 10 <= 65_507);
const _: () = assert!(IDLE_MS_MAX as u64 > 2 * KEEP_ALIVE_MS);
const _: () = assert!(STREAM_WINDOW as usize * BULK_PER_PEER_MAX <= CONNECTION_WINDOW as usize / 2);
const _: () = assert!(
    RPC_BODY_MAX <= RAFT_BYTES_PER_PEER_MAX
        && RPC_BODY_MAX <= RPC_BYTES_PER_PEER_MAX
        && RPC_BYTES_PER_PEER_MAX <= CONNECTION_WINDOW as usize
);
const _: () = assert!(STRANGER_HANDSHAKES_PER_IP_MAX < JOINS_MAX && JOINS_MAX < STRANGER_HANDSHAKES_MAX);
const _: () = assert!(BULK_ANSWER_MAX <= RPC_BODY_MAX && JOIN_PAYLOAD_MAX <= RPC_BODY_MAX);
const _: () = assert!(TEXT_LEN_MAX <= BULK_ANSWER_MAX);
