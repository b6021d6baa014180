//! Bugs that `zoneward-chaos prove` plants into a whole process, to show that the harness finds them.
//!
//! With the feature `faults`, `ZONEWARD_PLANTED` names one. Other builds have neither the switch nor the branches.

#[cfg(feature = "faults")]
pub fn name() -> Option<&'static str> {
    static NAME: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    NAME.get_or_init(|| std::env::var("ZONEWARD_PLANTED").ok()).as_deref()
}

#[cfg(not(feature = "faults"))]
#[inline(always)]
pub fn name() -> Option<&'static str> {
    None
}

#[inline(always)]
pub fn is(bug: &str) -> bool {
    name() == Some(bug)
}
