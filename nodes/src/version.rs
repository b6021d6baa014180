//! The release of this program, and the commit that it was built from.

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");
pub const COMMIT: &str = env!("ZONEWARD_COMMIT");
/// Both as one word, as nodes report them to each other.
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("ZONEWARD_COMMIT"));
/// Both as `--version` prints them. Scripts take its first word for the release.
pub const BANNER: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("ZONEWARD_COMMIT"), ")");

/// The release and the commit in a node's [`BUILD`]. Release 0.1.0 reports no commit.
pub fn split(build: &str) -> (&str, Option<&str>) {
    build.split_once('+').map_or((build, None), |(release, commit)| (release, Some(commit)))
}
