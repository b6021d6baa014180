//! Questions about the zone, each answered by a plain struct. REST sends it as JSON, and the console draws it.

pub mod restores;
pub mod top;
