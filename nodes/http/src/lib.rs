//! All that a node serves over HTTP, but for the socket in its home. Handlers parse a request, call an operation of
//! `zoneward_ops`, and show its result.
//!
//! | module | holds |
//! | --- | --- |
//! | [`web`] | the pages of the console, of the assistant, and of a recovery |
//! | [`api`] | the REST API, and the questions and changes that it shares with the console |
//! | [`console_auth`] | who may use the console: codes, sign-ins, password, certificate |
//! | [`server`] | starting and stopping a server |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod api;
pub mod console_auth;
pub mod qr;
pub mod server;
pub mod web;
