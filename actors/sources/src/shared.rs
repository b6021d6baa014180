//! Code that several kinds share: other programs and their sandbox, dumps, images, and temporary folders.

pub(crate) mod dump;
pub mod image;
pub mod lookout;
pub(crate) mod names;
pub(crate) mod on_behalf;
pub mod run;
pub mod sandbox;
pub mod scratch;
pub mod tool;
pub mod workload;
