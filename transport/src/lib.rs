//! Links between nodes: the identity of this node, and encrypted calls to the other members of its zone.
//!
//! This crate never decides who is a member: that is replicated state, of which [`members`] has a view. It never has an
//! owner's key. And it serves nobody without a member's key, except a new node that joins with an invite, and one that
//! calls its [`BootstrapHandler`].
//!
//! Start at [`endpoint::Endpoint`]. `docs/dev/transport.md` has the frames, to the byte. [`memory`] is an in-memory
//! network with the same calls, for tests.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

mod bootstrap_rpc;
pub mod bulk;
mod dial;
pub mod endpoint;
pub mod error;
mod handshake_limit;
mod hints;
pub mod identity;
mod interfaces;
pub mod invite;
pub mod join;
pub mod limits;
mod mdns;
pub mod members;
pub mod memory;
pub mod rpc;
mod serve;
#[cfg(test)]
mod tests;
mod tls;
pub mod wire;

pub use bootstrap_rpc::{BootstrapHandler, BootstrapPeer};
pub use bulk::{BulkHandler, BulkReceiver, BulkSender};
pub use dial::{PeerHints, PeerInfo};
pub use endpoint::{BindError, Clock, Endpoint, EndpointConfig, system_clock};
pub use error::{CallError, CallRefusal, DialError, LinkFailure};
pub use hints::HintOrigin;
pub use identity::{IdentityError, NewNode, NodeIdentity};
pub use interfaces::Interfaces;
pub use invite::{InviteCode, InviteError, InviteRole, TokenHash, zone_fingerprint};
pub use join::{JoinError, JoinHost, Joined, Joiner, TooManyInvites, join};
pub use mdns::{MdnsDiscovery, NearbyError};
pub use members::{LinkMember, LinkMembers, MemberView, MembersError};
pub use rpc::{BoxFuture, RpcCaller, RpcHandler, RpcServices, kind};
pub use tls::TlsError;
pub use wire::{BulkOpen, CallRetry, CallStatus};
