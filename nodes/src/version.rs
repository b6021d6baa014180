//! The commit that this program was built from.

pub const COMMIT: &str = env!("ZONEWARD_COMMIT");
/// Release and commit as one word, as nodes report them to each other.
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("ZONEWARD_COMMIT"));
/// Both as `--version` prints them. Scripts take its first word for the release.
pub const BANNER: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("ZONEWARD_COMMIT"), ")");
