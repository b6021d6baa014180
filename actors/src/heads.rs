//! Heads and the system sector: how a lost zone finds its newest state on a target.

pub mod adoption;
pub(crate) mod alone;
pub mod freshness;
pub mod headchain;
pub(crate) mod record;
pub mod system;
