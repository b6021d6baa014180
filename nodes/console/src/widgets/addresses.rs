//! The addresses by which pages link to each other. They are here so that a page need not import the one it links to.

use zoneward_http::api::Problem;

use crate::visit::encoded;

/// The covered times of a continuous source.
pub fn moments(source: &str) -> String {
    format!("sources/{source}/moments")
}

/// The versions of a source.
pub fn history(source: &str) -> String {
    format!("sources/{source}/history")
}

/// The retention policy of one source.
pub fn source_rules(source: &str) -> String {
    format!("rules?source={source}")
}

/// The address of a page below `files/` that takes a path and a time.
pub fn of_version(page: &str, path: &str, on: impl ToString) -> String {
    format!("files/{page}?of={}&on={}", encoded(path), encoded(on.to_string()))
}

/// The page that offers to restore one path.
pub fn new_restore(on: impl ToString, path: &str) -> String {
    format!("restores/new?on={}&path={}", encoded(on.to_string()), encoded(path))
}

/// The address to which a source's forms post.
pub fn new_job(source: &str) -> String {
    format!("sources/{source}/jobs")
}

/// The page that loads a database from a backup.
pub fn load(source: &str, on: &str) -> String {
    format!("sources/{source}/load?on={}", encoded(on))
}

pub fn mirrors(source: &str) -> String {
    format!("sources/{source}/mirrors")
}

/// The largest folders and files below a path.
pub fn stats(path: &str) -> String {
    format!("stats?at={}", encoded(path))
}

pub fn no_page() -> Problem {
    Problem::not_found(&t!("there is no page at this address"))
}
