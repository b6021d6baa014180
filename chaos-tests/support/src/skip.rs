//! The one way for a test to say that this machine cannot run it, or a part of it.

use std::fmt::Display;
use std::io::Write;

/// Reports that the calling test leaves something out.
///
/// # Panics
///
/// If `ZONEWARD_SKIPS` names a list, as it does in CI, and the list gives no reason for this test.
#[track_caller]
pub fn skip(why: impl Display) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test's thread");
    if let Some(file) = std::env::var_os("ZONEWARD_SKIPS") {
        let is_allowed = std::fs::read_to_string(&file).is_ok_and(|list| has_reason(&list, test));
        assert!(is_allowed, "{test} cannot run: {why}. {} gives no reason for that", file.display());
    }
    // Cargo hides the output of the printing macros when a test passes.
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
}

/// Lines are `TEST: REASON`.
fn has_reason(list: &str, test: &str) -> bool {
    list.lines().filter_map(|line| line.split_once(": ")).any(|(name, why)| name == test && !why.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_with_its_own_line_and_a_reason_may_skip() {
        let list = "# a::commented: out\na::listed: no such kernel here\na::bare: \n";
        assert!(has_reason(list, "a::listed"));
        for test in ["a::commented", "a::bare", "a::list", "a", ""] {
            assert!(!has_reason(list, test), "{test}");
        }
    }
}
