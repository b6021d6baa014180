//! Heads and the system sector: how a lost zone finds its newest state on a target.

pub mod freshness;
pub mod headchain;
pub mod system;
