//! The parts of HTTP that all routes share.

pub(crate) mod caller;
pub mod connection;
pub(crate) mod envelope;
pub(crate) mod middleware;
pub mod names;
pub(crate) mod openapi;
pub mod pagination;
pub(crate) mod problem;
pub(crate) mod rate_limit;
pub(crate) mod reply;
pub(crate) mod request_times;
pub(crate) mod serve;
pub(crate) mod tls;
