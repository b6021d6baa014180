//! Runs the commands that start, stop and check the program of a source.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use zoneward_model::limits::HOOK_S;
use zoneward_sectors::child::{ChildRole, run};
use zoneward_zone::home::mirrors::{MirrorRecords, MirrorSettings, ProgramState};
use zoneward_zone::util::log::chain;

use crate::errors::{Failure, table};

/// The longest time for `--start` and `--stop`.
pub(super) const LIMIT: Duration = Duration::from_secs(HOOK_S as u64);
/// The longest time for `--check`.
const CHECK_LIMIT: Duration = Duration::from_secs(10);

/// The record of a program that was started since this machine's last boot.
pub(super) fn running() -> ProgramState {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    ProgramState::Running { boot: boot.trim().to_owned() }
}

/// The commands of one folder. Whoever starts or stops holds the lock of the program.
pub(super) struct ProgramCommands<'a> {
    pub records: &'a MirrorRecords,
    pub settings: &'a MirrorSettings,
    pub folder: PathBuf,
}

impl ProgramCommands<'_> {
    fn run(&self, option: &str, text: Option<&str>, limit: Duration, stop: Option<&AtomicBool>) -> Result<(), Failure> {
        let Some(text) = text else { return Ok(()) };
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", text]).env("ZONEWARD_SOURCE", &self.folder);
        run(ChildRole::Personal, &mut shell, limit, stop).map(drop).map_err(|e| {
            Failure::new(table::PROGRAM_FAILED, t!("the {option} command of {} failed", self.folder.display()))
                .why(chain(&e))
        })
    }

    pub fn start(&self, give_up: &AtomicBool) -> Result<(), Failure> {
        self.records.set_program(&ProgramState::Unsure)?;
        self.run("--start", self.settings.start.as_deref(), LIMIT, Some(give_up))?;
        Ok(self.records.set_program(&running())?)
    }

    pub fn stop(&self) -> Result<(), Failure> {
        // A full or failing disk must not keep the program running.
        let noted = self.records.set_program(&ProgramState::Unsure);
        self.run("--stop", self.settings.stop.as_deref(), LIMIT, None)?;
        Ok(noted.and_then(|()| self.records.set_program(&ProgramState::Stopped))?)
    }

    pub fn check(&self, give_up: &AtomicBool) -> Result<(), Failure> {
        self.run("--check", self.settings.check.as_deref(), CHECK_LIMIT, Some(give_up))
    }
}
