//! The entries of a file tree, and their metadata.

pub mod accounts;
pub mod ancestors;
pub mod attrs;
pub mod entry;
pub mod extents;
