//! The parts that adapters share: connections, retries, rate limits and read-ahead.

pub(crate) mod error_text;
pub(crate) mod net;
pub(crate) mod rate_limit;
pub(crate) mod read_ahead;
pub(crate) mod runtime;
pub(crate) mod tls;
pub(crate) mod xml;
