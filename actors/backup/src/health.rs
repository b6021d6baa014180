//! Reading stored copies again to find damage: audits of the daemons, and `check`.

pub mod audit;
pub mod check;
pub mod drill;
pub mod identify;
pub mod mending;
pub mod proof;
pub mod smart;
pub mod suspects;
pub mod unasked_drill;
pub(crate) mod verify_copy;
