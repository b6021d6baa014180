//! The commands that report on the zone, and check it.

pub(crate) mod check;
pub(crate) mod damage;
pub(crate) mod doctor;
pub(crate) mod notify;
pub(crate) mod status;
