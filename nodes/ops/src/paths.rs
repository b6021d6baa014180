//! Resolves the paths, patterns and names that people type.

pub mod dfs;
pub mod diff;
pub mod patterns;
pub mod source_paths;
pub mod stored_names;
