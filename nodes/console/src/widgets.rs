//! The pieces that pages are made of.

pub(crate) mod addresses;
pub(crate) mod assets;
pub(crate) mod days;
pub(crate) mod disks;
pub(crate) mod failures;
pub(crate) mod form;
pub(crate) mod frame;
pub(crate) mod parts;
pub(crate) mod retry;
pub(crate) mod time;
pub(crate) mod work;
