//! The programs under test, and the feature level of each.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::util::output;

#[derive(Clone, Serialize, Deserialize)]
pub struct Program {
    pub name: String,
    pub path: PathBuf,
    /// The highest feature level that it speaks.
    pub level: u8,
    /// Its place among the programs of a run, from the oldest on. Two programs may have one level.
    pub rank: usize,
    pub version: String,
}

impl Program {
    fn new(name: &str, path: &Path) -> Result<Self> {
        let path = path.canonicalize().with_context(|| format!("the program {}", path.display()))?;
        let version = output(Command::new(&path).arg("--version"))?.trim().to_owned();
        ensure!(version.starts_with("zoneward "), "{} is no zoneward", path.display());
        // Release 0.N has level N. Two are called 0.1.0, and only the one of level 2 has `doctor`.
        let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u8>().ok());
        let has_doctor = output(Command::new(&path).args(["doctor", "--help"])).is_ok();
        let level = minor.with_context(|| format!("the version {version}"))?.max(1 + u8::from(has_doctor));
        Ok(Self { name: name.into(), level, rank: 0, version, path })
    }

    /// Whether a variable can shorten its day. From level 5 on, only a test build has that switch.
    pub fn has_short_days(&self) -> bool {
        self.level < 5
            || output(Command::new("grep").args(["-qaF", "ZONEWARD_TEST_CHEAP_KEYS"]).arg(&self.path)).is_ok()
    }

    /// Where the hosts see it.
    pub fn inside(&self) -> String {
        format!("{}/programs/{}", crate::world::WORK, self.name)
    }
}

/// The releases from the oldest on, and then the new program. Packed ones are unpacked into `scratch`.
pub fn find(new: &Path, releases: Option<&Path>, scratch: &Path) -> Result<Vec<Program>> {
    let (new, mut all) = (Program::new("new", new)?, Vec::new());
    if let Some(releases) = releases {
        for entry in fs::read_dir(releases).with_context(|| format!("listing {}", releases.display()))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let (plain, packed) = (entry.path().join("zoneward"), entry.path().join("zoneward.xz"));
            if plain.is_file() {
                all.push(Program::new(&name, &plain)?);
            } else if packed.is_file() {
                fs::create_dir_all(scratch)?;
                let file = File::options().write(true).create_new(true).mode(0o755).open(scratch.join(&name))?;
                output(Command::new("xz").arg("-dc").arg(packed).stdout(file))?;
                all.push(Program::new(&name, &scratch.join(&name))?);
            }
        }
        ensure!(!all.is_empty(), "no folder in {} holds `zoneward` or `zoneward.xz`", releases.display());
    }
    all.sort_by_key(|program| (program.level, program.version.clone()));
    all.push(new);
    all.iter_mut().enumerate().for_each(|(rank, program)| program.rank = rank);
    Ok(all)
}
