//! The release of this program.

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The release and the commit in a node's build. Release 0.1.0 reports no commit.
pub fn split(build: &str) -> (&str, Option<&str>) {
    build.split_once('+').map_or((build, None), |(release, commit)| (release, Some(commit)))
}
