//! Waits for a user-defined command that has outlived its backup.
//!
//! A killed backup's `before` keeps running. If `after` ran meanwhile, `before` would stop the service last, and leave
//! it stopped. So the command's shell first records its identity, and the next start waits for that process.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use zoneward_sectors::fsx;
use zoneward_zone::util::log::dropped;

/// Writes the boot id and the process's status into the file `$0`, and becomes the shell of the command `$1`.
const NOTING: &str = r#"{ read -r boot </proc/sys/kernel/random/boot_id; read -r stat </proc/$$/stat; echo "$boot $stat" >"$0"; } 2>/dev/null
exec /bin/sh -c "$1""#;
const LOOK: Duration = Duration::from_millis(50);
/// The indexes of the state and of the start time in `/proc/PID/stat`, counted after the program's name.
const STATE_AT: usize = 0;
const STARTED_AT: usize = 19;

pub(super) fn shell(note: &Path, text: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", NOTING]).arg(note).arg(text);
    command
}

fn field(stat: &str, at: usize) -> Option<&str> {
    stat.rsplit_once(") ")?.1.split(' ').nth(at)
}

/// The process of a note, while it runs. Its PID may have been reused.
fn running(note: &str) -> Option<Pid> {
    let (boot, noted) = note.split_once(' ')?;
    let pid: i32 = noted.split_once(' ')?.0.parse().ok()?;
    let now = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let is_same = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim() == boot
        && field(&now, STARTED_AT)? == field(noted, STARTED_AT)?;
    if is_same && !matches!(field(&now, STATE_AT)?, "Z" | "X") { Pid::from_raw(pid) } else { None }
}

/// Waits until the command of a note has ended, and removes the note. After `limit`, the command is killed with its
/// group.
pub(super) fn await_end(note: &Path, limit: Duration) {
    let text = std::fs::read_to_string(note).unwrap_or_default();
    let begun = Instant::now();
    while let Some(pid) = running(&text) {
        if begun.elapsed() >= limit {
            dropped("terminate a command left by a killed backup", kill_process_group(pid, Signal::KILL));
            break;
        }
        std::thread::sleep(LOOK);
    }
    dropped("remove the record of a command", fsx::remove_file(note));
}
