//! Tools for proving that the program survives crashes. They run the real program as a child process and break it at a
//! chosen place. Afterwards, a clean run must end as if nothing had happened.
//!
//! This crate never looks inside the program. Only exit codes, output, stored files and restored files count. It is
//! never part of the product.
//!
//! Start at [`site::Site`], a place with a zone and a target in which the program runs. [`tree`] makes source trees and
//! compares them. The subcommands are in `main.rs`.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod site;
pub mod tree;
