//! Uses the machine's processors and disks without getting in the way of other programs.

pub mod current_item;
pub mod free_space;
pub mod priority;
pub mod reflink;
pub mod scratch;
