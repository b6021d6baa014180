//! Who may do what: users, tokens, the owner's keys and the recovery kit.

pub mod keys;
pub mod kit;
pub mod tokens;
pub mod users;
