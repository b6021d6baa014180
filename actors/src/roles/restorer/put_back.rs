//! Putting stored files back in their place, on this device or on another (decision 0190).
//!
//! A device does that for another only if a person has allowed it there.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::sync::Weak;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tracing::info;
use zoneward_consensus::model::{Standing, State};
use zoneward_restore::when::When;
use zoneward_sectors::ids::{CheckpointId, NodeId, RestoreId};
use zoneward_transport::wire::Retry;
use zoneward_transport::{Boxed, Handler, Refusal, kind};
use zoneward_zone::log::chain;
use zoneward_zone::paths::is_within;

use super::{Ask, Job, PATHS_MAX, Refused, folder_around};
use crate::calls::handler::{alive, question};
use crate::node::Node;

/// How long another device may take to answer. It looks at its disks first.
const ANSWER: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Call {
    /// The same `id` again starts nothing. `paths` have no device before them.
    Start {
        id: RestoreId,
        checkpoint: CheckpointId,
        when: When,
        paths: Vec<Vec<u8>>,
    },
    Show(RestoreId),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Job(Box<Job>),
    /// The device puts nothing back for others.
    NotAllowed,
    Refused(String),
    NoSuchJob,
}

/// The one device on which all these names have their place. `None` if they lie on several, or in no source that is a folder.
pub fn device_of(state: &State, me: NodeId, names: &[Vec<u8>]) -> Option<NodeId> {
    let of = |name: &Vec<u8>| {
        let around =
            state.sources_ever().filter(|s| s.path.starts_with(b"/") && is_within(name, &state.name_on(me, s)));
        let source = around.max_by_key(|s| s.path.len())?;
        if source.is_on(me) { Some(me) } else { source.nodes.iter().copied().find(|id| state.nodes.contains_key(id)) }
    };
    let first = of(names.first()?)?;
    names.iter().all(|name| of(name) == Some(first)).then_some(first)
}

/// Makes a call to a device, which may be this one. The error says why no answer came. This waits for disks and links.
pub fn call(node: &Node, device: NodeId, call: Call) -> Result<Reply, String> {
    if device == node.id() {
        return Ok(reply(node, call, false));
    }
    let body = serde_json::to_vec(&call).map_err(|e| e.to_string())?;
    let answer = node.cluster.ask(device, kind::PUT_BACK, &body, ANSWER).map_err(|e| chain(&e))?;
    serde_json::from_slice(&answer).map_err(|e| e.to_string())
}

fn reply(node: &Node, call: Call, is_foreign: bool) -> Reply {
    let job = match call {
        Call::Show(id) => node.restores.get(id),
        Call::Start { paths, .. } if paths.len() > PATHS_MAX => return Reply::Refused(Refused::NotOwn.to_string()),
        Call::Start { id, checkpoint, when, paths } => {
            let to = OsString::from_vec(folder_around(&paths)).into();
            let ask = Ask { checkpoint, when, paths, to, in_place: true, is_foreign, ..Ask::default() };
            match node.restores.ask(node, id, ask) {
                Ok(job) => Some(job),
                Err(Refused::Foreign) => return Reply::NotAllowed,
                Err(why) => return Reply::Refused(why.to_string()),
            }
        }
    };
    job.filter(|job| job.ask.in_place).map_or(Reply::NoSuchJob, |job| Reply::Job(Box::new(job)))
}

pub(crate) struct Calls(pub Weak<Node>);

impl Handler for Calls {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> Boxed<'_, Result<Vec<u8>, Refusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let keeps_data = node.cluster.view().nodes.get(&from).is_some_and(|n| n.standing != Standing::Witness);
            if !keeps_data || node.parts.is_none() {
                return Err(Refusal::new(Retry::Operator, "only a device that keeps the zone's data may ask for this"));
            }
            let call: Call = question(&body, "the restore")?;
            if let Call::Start { id, .. } = &call {
                info!(restore = %id, by = %from, "another device asks to put files back");
            }
            let work = move || reply(&node, call, true);
            let done =
                tokio::task::spawn_blocking(work).await.map_err(|e| Refusal::new(Retry::Later, e.to_string()))?;
            serde_json::to_vec(&done).map_err(|e| Refusal::new(Retry::Never, e.to_string()))
        })
    }
}
