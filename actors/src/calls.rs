//! The calls between nodes, besides raft's own. [`serve`] registers a handler for each kind, and the files below have
//! both sides of one kind each. This file has reports, ranges of stored copies, and membership changes forwarded to the
//! leader.
//!
//! The link authenticates the caller. A handler that hands out secrets or targets also checks the caller's member
//! state. Handlers run on the cluster's runtime, so work that waits for a target goes to a blocking thread.

pub(crate) mod chunks;
pub mod cosign;
pub mod device_records;
pub mod keyfile;
pub(crate) mod lending;
pub mod mandates;
pub(crate) mod secrets;

use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_sectors::ids::{CopyId, NodeId};
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::errors::{CommandError, ZoneError};

use crate::cluster::member_change::MemberChange;
use crate::handler::{alive, question};
use crate::node::RunningNode;

/// How long a change may take: two sets of voters have to agree.
const CHANGE_MS: u64 = 15_000;

pub fn serve(node: &Arc<RunningNode>) {
    let services = node.cluster.services();
    services.serve(kind::REPORT, Arc::new(Report(Arc::downgrade(node))));
    services.serve(kind::MEMBERS, Arc::new(Members(Arc::downgrade(node))));
    services.serve(kind::READ, Arc::new(Read(Arc::downgrade(node))));
    services.serve(kind::TARGET, Arc::new(crate::calls::lending::lend::LendHandler::new(node)));
    services.serve(kind::OWNER_KEY, Arc::new(crate::calls::keyfile::KeyFileHandler(Arc::downgrade(node))));
    services.serve(kind::HEAD, Arc::new(crate::calls::cosign::SignHandler(Arc::downgrade(node))));
    services.serve(kind::MANDATE, Arc::new(crate::calls::mandates::MandateHandler(Arc::downgrade(node))));
    services.serve(kind::PUT_BACK, Arc::new(crate::roles::restorer::put_back::PutBackHandler(Arc::downgrade(node))));
    services.serve(kind::DEVICE_RECORDS, Arc::new(device_records::RecordsHandler(Arc::downgrade(node))));
    services.serve(kind::CHUNKS, Arc::new(chunks::ChunksHandler(Arc::downgrade(node))));
    services.serve(kind::SECRET, Arc::new(crate::calls::secrets::SecretHandler(Arc::downgrade(node))));
}

/// A range of a copy's stored bytes, as it is on its target.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadCopy {
    pub copy: CopyId,
    pub offset: u64,
    pub len: u32,
}

/// The most bytes of a copy in one answer.
pub const READ_LEN_MAX: u32 = 1 << 20;

struct Read(Weak<RunningNode>);

impl RpcHandler for Read {
    fn handle(&self, _: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let range: ReadCopy = question(&body, "the byte range")?;
            if range.len > READ_LEN_MAX {
                return Err(CallRefusal::new(CallRetry::Never, t!("at most {READ_LEN_MAX} bytes can be sent at once")));
            }
            // A disk may be slow, and must not block consensus or links.
            let read = tokio::task::spawn_blocking(move || node.read_copy(range));
            let read = read.await.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            read.map_err(|e| CallRefusal::new(CallRetry::Later, zoneward_zone::util::log::chain(&e)))
        })
    }
}

struct Report(Weak<RunningNode>);

impl RpcHandler for Report {
    fn handle(&self, _: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            // The body is empty, unless a user waits for work there.
            if let Ok(request) = serde_json::from_slice(&body) {
                node.note_request(request);
            }
            let report = node.report();
            node.cluster
                .view()
                .for_all_nodes(|| serde_json::to_vec(&report))
                .map_err(|e| CallRefusal::new(CallRetry::Never, Text::of(&e)))
        })
    }
}

struct Members(Weak<RunningNode>);

impl RpcHandler for Members {
    fn handle(&self, _: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let change: MemberChange = question(&body, "the membership change")?;
            let done = node.cluster.change(&change).await;
            done.map(|()| Vec::new()).map_err(|e| match e {
                CommandError::NoLeader | CommandError::Busy => CallRefusal::new(CallRetry::Later, Text::of(&e)),
                e => CallRefusal::new(CallRetry::Operator, Text::of(&e)),
            })
        })
    }
}

/// Has the leader change the members, and retries until that succeeds or times out.
pub fn change_members(node: &Arc<RunningNode>, change: &MemberChange) -> Result<(), ZoneError> {
    let me = node.id();
    let until = std::time::Instant::now() + Duration::from_millis(CHANGE_MS);
    let body = serde_json::to_vec(change).map_err(|_| ZoneError::State { what: "a membership change" })?;
    loop {
        let failed = match node.cluster.metrics().leader {
            Some(leader) if leader == me => match node.cluster.change_here(change) {
                Ok(()) => return Ok(()),
                Err(e) => ZoneError::from(e),
            },
            Some(leader) => match node.cluster.ask(leader, kind::MEMBERS, &body, Duration::from_millis(CHANGE_MS)) {
                Ok(_) => return Ok(()),
                Err(e) => {
                    CommandError::Refused { code: RefusalCode::Members, text: zoneward_zone::util::log::chain(&e) }
                        .into()
                }
            },
            None => CommandError::NoLeader.into(),
        };
        // The leader, or a voter that it needs, may be restarting.
        let extra_wait = if node.cluster.takes_part() { Duration::ZERO } else { crate::node::requests::RESTART };
        if std::time::Instant::now() > until + extra_wait || node.stopping() {
            return Err(failed);
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
