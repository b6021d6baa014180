//! `zoneward tidy`: resumes the services that a killed backup left stopped.

use zoneward_ops::errors::{Failure, exit};
use zoneward_sources::{Cleaning, CleaningDepth, clean_up};
use zoneward_zone::home::{StateDir, StateDirError};
use zoneward_zone::util::log::chain;

use crate::cli::GlobalArgs;

pub fn tidy(g: &GlobalArgs) -> Result<i32, Failure> {
    let failures = match StateDir::open(&super::home(g)?) {
        // The holder of the state directory did this when it started.
        Err(StateDirError::Busy { .. } | StateDirError::NoZone(_)) => Vec::new(),
        home => clean_up(Cleaning { home: home?.dir(), here: None, depth: CleaningDepth::Whole }),
    };
    for e in &failures {
        g.out().warn(chain(e));
    }
    g.out().json(&serde_json::json!({"schema": "zoneward.tidy/1", "failures": failures.len()}));
    Ok(if failures.is_empty() { exit::OK } else { exit::INCOMPLETE })
}
