//! The checks that keep a restore from destroying or exposing files.

pub(crate) mod content_check;
pub mod destination;
pub(crate) mod origin;
pub(crate) mod owners;
pub(crate) mod parent_access;
pub(crate) mod private_parents;
pub mod remote_files;
pub(crate) mod restored_links;
pub(crate) mod stored_on_disk;
pub(crate) mod symlink_claims;
pub(crate) mod torn;
pub(crate) mod unmounted_disks;
