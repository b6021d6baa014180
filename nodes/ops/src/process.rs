//! The process that runs an operation: its machine, its state directory, its release and its stop signal.

pub mod interrupt;
pub mod machine;
pub mod ports;
pub mod release;
pub mod request_id;
pub mod state_dirs;
