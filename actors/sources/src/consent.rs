//! Decides whether this device may read a source, or run its commands.

pub mod admission;
pub mod allowed;
