//! Heads and the system sector: how a lost zone finds its newest state on a target.

pub mod adoption;
pub mod alone;
pub mod base;
pub mod freshness;
pub mod headchain;
pub mod record;
pub mod settings;
pub mod system;
mod system_tar;
