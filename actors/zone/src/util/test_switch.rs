//! Environment variables with which tests shorten waits.

use std::ffi::OsString;

/// The value of such a variable. A build without the feature `faults` ignores them.
pub fn read(name: &str) -> Option<OsString> {
    if cfg!(feature = "faults") { std::env::var_os(name) } else { None }
}
