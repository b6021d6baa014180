//! The owner's keys, the zone's keys, and the codes that people write down.

pub mod head_code;
pub mod keyfile;
pub mod owner;
pub mod zone_keys;
