//! The id by which the log finds all that a request brought about.

use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::ids::hex;

/// The header with the id of a request.
pub const REQUEST_ID: &str = "x-request-id";

/// An id for a request: what it brings about is found by it.
pub fn request_id() -> String {
    let mut bytes = [0; 8];
    fill_random(&mut bytes);
    hex(&bytes)
}

/// An id that another program sent, if it can be one of ours.
pub fn is_request_id(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit())
}
