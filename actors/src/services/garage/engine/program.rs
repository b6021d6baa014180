//! Finds the program `garage`, and refuses a release whose files and API nobody has checked.

use std::path::PathBuf;
use std::process::Command;

use serde::{Deserialize, Serialize};
use zoneward_sources::kinds::shared::tool::{Tool, WaitLimits, which};

/// The release line that Zoneward is tested with.
pub const TESTED: &str = "2.2";
/// The next line only adds optional fields to the admin API, and notices a full disk.
const COMPARED: &str = "2.3";
/// Seconds that the program may take to name its release.
const ANSWER_S: u64 = 60;

/// Why this node has no usable Garage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarageUnavailable {
    /// The release that is installed, or `?` if it names none. `None` if there is no such program.
    pub found: Option<String>,
}

pub struct GarageProgram(PathBuf);

impl GarageProgram {
    pub fn find() -> Result<Self, GarageUnavailable> {
        let program = Self(which("garage").ok_or(GarageUnavailable { found: None })?);
        // `--version` of a packaged build may name only a commit.
        let schema = Tool::run(program.command().arg("admin-api-schema"), &WaitLimits::unstoppable(ANSWER_S));
        let release = schema.and_then(Tool::bytes).ok().and_then(|schema| release_in(&schema));
        match release {
            Some(release) if is_tested(&release) => Ok(program),
            other => Err(GarageUnavailable { found: Some(other.unwrap_or_else(|| "?".into())) }),
        }
    }

    /// A call of the program. As a tool, it inherits no `GARAGE_` variable.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.0);
        command.env("RUST_LOG", "error").env("NO_COLOR", "1");
        // Each admin call takes 19 MiB, which glibc would keep for each thread.
        command.env("MALLOC_MMAP_THRESHOLD_", "4194304");
        command
    }
}

fn release_in(schema: &[u8]) -> Option<String> {
    let schema: serde_json::Value = serde_json::from_slice(schema).ok()?;
    let release = schema["info"]["version"].as_str()?.trim_start_matches('v');
    Some(release.chars().filter(char::is_ascii_graphic).take(32).collect())
}

fn is_tested(release: &str) -> bool {
    [TESTED, COMPARED].iter().any(|line| release.strip_prefix(line).is_some_and(|rest| rest.starts_with('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tested_line_of_releases_passes() {
        let passes = |version: &str| {
            release_in(format!(r#"{{"info": {{"version": "{version}"}}}}"#).as_bytes()).is_some_and(|r| is_tested(&r))
        };
        assert!(passes("v2.2.0") && passes("v2.2.7") && passes("v2.3.0"));
        assert!(!["v2.20.0", "v2.1.0", "v2.4.0", "v3.2.2", ""].into_iter().any(passes));
        assert_eq!(release_in(b"error: unknown subcommand"), None);
    }
}
