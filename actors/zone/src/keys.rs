//! The zone's secrets, the owner's key file, and the changes that the owner signs.

pub mod at_rest;
pub(crate) mod roster;
pub mod sealed_key;
pub mod secrets;
