//! Operations on the zone as a whole.

pub mod compression;
pub mod feature_level;
pub mod init;
pub mod pause;
pub mod recover;
