//! The two steps with which the handler of another node's call begins: finding its own node, and parsing the request.

use std::sync::{Arc, Weak};

use serde::de::DeserializeOwned;
use zoneward_transport::CallRefusal;
use zoneward_transport::wire::CallRetry;

/// Upgrades a service's handle, or refuses the call if the node is stopping.
pub(crate) fn alive<T>(it: &Weak<T>) -> Result<Arc<T>, CallRefusal> {
    it.upgrade().ok_or_else(|| CallRefusal::new(CallRetry::Later, "this node is shutting down"))
}

/// Parses another node's request.
pub(crate) fn question<T: DeserializeOwned>(body: &[u8], what: &'static str) -> Result<T, CallRefusal> {
    serde_json::from_slice(body).map_err(|e| CallRefusal::new(CallRetry::Never, t!("cannot read {what:t}: {e}")))
}
