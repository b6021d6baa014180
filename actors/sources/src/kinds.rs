//! One module for each kind of source, and the parts that several kinds share.

pub mod bucket;
pub mod database;
pub mod disk;
pub mod docker;
pub mod folder;
pub mod import;
pub(crate) mod qemu;
pub mod remote;
pub(crate) mod shapes;
pub mod shared;
pub mod stream;
pub mod vm;
