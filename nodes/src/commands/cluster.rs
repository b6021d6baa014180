//! The commands that run a node, and change the zone's members.

pub(crate) mod console;
pub(crate) mod majority;
pub(crate) mod node;
pub(crate) mod quorum;
pub(crate) mod reunite;
pub(crate) mod service;
pub(crate) mod ui;
pub(crate) mod up;
pub(crate) mod upgrade;
