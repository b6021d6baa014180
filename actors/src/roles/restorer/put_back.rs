//! Lets a user on one node restore files in place on another.
//!
//! The request travels over the link between the nodes, and becomes a restore in the other node's queue. That node
//! accepts it only from a non-witness, and only if a user has allowed it there. The caller can see only in-place
//! restores.
//!
//! That consent is needed because a stolen node can store a false backup of any source, and so replace a `.profile`
//! here. Checking who packed the file would prove nothing, because any node repacks sectors in a prune.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::sync::Weak;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tracing::info;
use zoneward_base::message::Text;
use zoneward_model::records::{MemberState, State};
use zoneward_restore::planning::point_in_time::RestoreTime;
use zoneward_sectors::ids::{CheckpointId, NodeId, RestoreId};
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::util::log::chain;
use zoneward_zone::util::paths::is_within;

use super::{PATHS_MAX, RestoreJob, RestoreOrder, RestoreRefusal, folder_around};
use crate::handler::{alive, question};
use crate::node::RunningNode;

/// How long another node may take to respond. It checks its disks first.
const ANSWER: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum PutBackCall {
    /// The same `id` again starts nothing. `paths` have no node prefix.
    Start {
        id: RestoreId,
        checkpoint: CheckpointId,
        when: RestoreTime,
        paths: Vec<Vec<u8>>,
    },
    Show(RestoreId),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PutBackReply {
    Job(Box<RestoreJob>),
    /// The node does not restore in place for others.
    NotAllowed,
    Refused(Text),
    NoSuchJob,
}

/// The one node to which all these names belong. `None` if they are on several, or in no folder source.
pub fn device_of(state: &State, me: NodeId, names: &[Vec<u8>]) -> Option<NodeId> {
    let first = device_of_name(state, me, names.first()?)?;
    let is_one_device = names.iter().all(|name| device_of_name(state, me, name) == Some(first));
    if is_one_device { Some(first) } else { None }
}

/// The node of the innermost folder source that contains a name. This node is preferred if it reads that source.
fn device_of_name(state: &State, me: NodeId, name: &[u8]) -> Option<NodeId> {
    let around = state.sources_ever().filter(|s| s.path.starts_with(b"/") && is_within(name, &state.name_on(me, s)));
    let source = around.max_by_key(|s| s.path.len())?;
    if source.is_on(me) {
        return Some(me);
    }
    source.nodes.iter().copied().find(|id| state.nodes.contains_key(id))
}

/// Calls a node, which may be this one. The error says why no response came. This waits for disks and links.
pub fn call(node: &RunningNode, device: NodeId, call: PutBackCall) -> Result<PutBackReply, Text> {
    if device == node.id() {
        return Ok(reply(node, call, false));
    }
    let body = serde_json::to_vec(&call).map_err(|e| Text::of(&e))?;
    let answer = node.cluster.ask(device, kind::PUT_BACK, &body, ANSWER).map_err(|e| chain(&e))?;
    serde_json::from_slice(&answer).map_err(|e| Text::of(&e))
}

fn reply(node: &RunningNode, call: PutBackCall, is_foreign: bool) -> PutBackReply {
    let job = match call {
        PutBackCall::Show(id) => node.restores.get(id),
        PutBackCall::Start { paths, .. } if paths.len() > PATHS_MAX => {
            return PutBackReply::Refused(Text::of(&RestoreRefusal::NotOwn));
        }
        PutBackCall::Start { id, checkpoint, when, paths } => {
            let to = OsString::from_vec(folder_around(&paths)).into();
            let ask =
                RestoreOrder { checkpoint, when, paths, to, in_place: true, is_foreign, ..RestoreOrder::default() };
            match node.restores.ask(node, id, ask) {
                Ok(job) => Some(job),
                Err(RestoreRefusal::Foreign) => return PutBackReply::NotAllowed,
                Err(why) => return PutBackReply::Refused(Text::of(&why)),
            }
        }
    };
    match job {
        Some(job) if job.ask.in_place => PutBackReply::Job(Box::new(job)),
        _ => PutBackReply::NoSuchJob,
    }
}

pub(crate) struct PutBackHandler(pub Weak<RunningNode>);

impl RpcHandler for PutBackHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let keeps_data = node.cluster.view().nodes.get(&from).is_some_and(|n| n.standing != MemberState::Witness);
            if !keeps_data || node.parts.is_none() {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data may request this",
                ));
            }
            let call: PutBackCall = question(&body, "the restore")?;
            if let PutBackCall::Start { id, .. } = &call {
                info!(restore = %id, by = %from, "another device asks to put files back");
            }
            let state = node.cluster.view();
            let work = move || reply(&node, call, true);
            let done = tokio::task::spawn_blocking(work)
                .await
                .map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            state
                .for_all_nodes(|| serde_json::to_vec(&done))
                .map_err(|e| CallRefusal::new(CallRetry::Never, Text::of(&e)))
        })
    }
}
