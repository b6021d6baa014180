//! Stored data rots, and nobody notices until a restore needs it. These modules detect that earlier, while other copies
//! can still replace a bad one.
//!
//! Daemons [`audit`] copies in the background, [`check`] reads everything on request, and [`suspects`] follows up
//! damage that a reader found. A [`drill`] proves that the backup of a database or a machine starts. [`parity_repair`]
//! and [`smart`] warn of failing disks. Throughout, an unresponsive target is not the same as a damaged copy.

pub mod audit;
pub mod automatic_drill;
pub mod check;
pub mod drill;
pub mod identify;
pub mod parity_repair;
pub mod proof;
pub mod smart;
pub mod suspects;
pub(crate) mod verify_copy;
