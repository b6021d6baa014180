//! Talks to a running QEMU machine, through libvirt or a QMP socket.
//!
//! This is below the kind `vm`, because the next backup of any source undoes what a killed backup has left in a
//! machine.

pub(crate) mod leftover;
pub(crate) mod libvirt;
pub(crate) mod monitor;
mod passthrough;
pub(crate) mod xml;
