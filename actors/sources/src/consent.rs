//! Decides whether this node may read a source, or run its commands.

pub mod admission;
pub mod allowed;
