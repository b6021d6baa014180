//! The only place that starts other programs.
//!
//! A child could read our secrets from its environment, hang for ever, or go on after we were killed. So each way to
//! start one sets its variables, puts it into a process group of its own, and says who ends it:
//!
//! - [`run()`] and [`output`] wait for a program's end, within a time limit.
//! - [`ProcessGroup`] holds a program that streams or serves. Its owner limits each wait for it.
//! - [`start_script`] and [`start_ourselves`] are for children that notice our end by themselves.
//!
//! `.ci/spawns.py` fails if other product code starts a program.

mod environment;
mod group;
mod run;
#[cfg(test)]
mod tests;

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

pub use self::environment::{OF_DATABASE_TOOLS, OF_DISK_PARSERS, inherit_only};
pub use self::group::ProcessGroup;
pub use self::run::{RunError, failure, output, run, run_with_input};

/// Who chose a program. Neither kind inherits Zoneward's own variables, and both keep those set on the [`Command`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildRole {
    /// We did. The tool inherits only the variables that are listed for its file name, and never outlives us.
    Tool,
    /// The user did, as with a hook. The command inherits all other variables.
    Personal,
}

/// A shell script of ours, for [`start_script`]. Its standard input ends when this process does.
pub fn script(text: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", text, "zoneward-guard"]).current_dir("/").stdin(Stdio::piped());
    command
}

/// Starts a script that must outlive us to clean up, with the variables of the `tool` that it calls. The script has to
/// end after its input does, and to limit each of its own steps.
pub fn start_script(tool: &str, command: &mut Command) -> io::Result<Child> {
    environment::keep_for_tool(tool, command);
    command.process_group(0).spawn()
}

/// Starts this program again. The child has to ask the kernel for a signal at its parent's death.
pub fn start_ourselves(command: &mut Command) -> io::Result<Child> {
    environment::remove_ours(command);
    command.process_group(0).spawn()
}
