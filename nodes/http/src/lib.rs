//! A node's HTTP servers, its REST API, and the sign-ins of its console. A handler parses a request, calls an operation
//! of `zoneward_ops`, and shows the result. The console's pages are in `zoneward_console`, which builds on this crate.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | holds |
//! | --- | --- |
//! | `qr` | drawing and reading QR codes |
//! | `console_auth` | who may use the console: codes, sign-ins, passwords, the certificate |
//! | `server` | starting and stopping a server |
//! | `api` | the REST API, and the queries and actions that it shares with the console |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod api;
pub mod console_auth;
pub mod qr;
pub mod server;

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
