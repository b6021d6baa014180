//! Tools that several kinds need: other programs and their sandbox, disk images, copies of SQLite databases, and
//! temporary folders. Nothing here knows a kind of source.

pub mod abort_watch;
pub mod image;
pub(crate) mod joined;
pub(crate) mod names;
pub(crate) mod on_behalf;
pub mod sandbox;
pub mod scratch;
pub mod server_address;
pub(crate) mod sqlite;
pub mod tool;
pub mod workload;
