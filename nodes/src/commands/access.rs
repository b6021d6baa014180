//! The commands for keys, tokens and users.

pub(crate) mod confirm_kit;
pub(crate) mod keys;
pub(crate) mod seal;
pub(crate) mod token;
pub(crate) mod user;
