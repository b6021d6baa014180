//! Paths and patterns of sources as a person gives them, on the command line or through the API.

pub mod devices;
pub mod paths;
pub mod patterns;
pub mod typed_patterns;
