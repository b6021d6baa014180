//! The commands that explain the program.

pub(crate) mod explain;
pub(crate) mod man;
pub(crate) mod usage;
