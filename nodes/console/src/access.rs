//! Signing in, the people of a console, and their rights.

pub(crate) mod account;
pub(crate) mod audit_log;
pub(crate) mod browsers;
pub(crate) mod login;
pub(crate) mod people;
pub(crate) mod phones;
pub(crate) mod rights;
pub(crate) mod signed_in;
