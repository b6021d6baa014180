//! Detects files that ransomware has encrypted.

pub mod content_profile;
pub mod detection;
