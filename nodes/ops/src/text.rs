//! Parses what people type, and formats values for them.

pub mod advice;
pub mod escape;
pub mod space_advice;
pub mod throughput;
pub mod time_input;
pub mod units;
pub mod window;
