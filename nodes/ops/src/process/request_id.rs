//! The id that links a request to all log entries that it caused.

use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::ids::hex;

pub const REQUEST_ID: &str = "x-request-id";

/// A new request id, by which its effects can be traced.
pub fn request_id() -> String {
    let mut bytes = [0; 8];
    fill_random(&mut bytes);
    hex(&bytes)
}

/// An id that another program sent, if it can be one of ours.
pub fn is_request_id(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit())
}
