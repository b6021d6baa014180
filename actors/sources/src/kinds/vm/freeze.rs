//! Briefly freezes a guest's file systems through its agent.
//!
//! A separate shell freezes and thaws, so the guest resumes even if this process is killed or hangs. If the shell dies
//! too, the next run finds a record in the state directory.

use std::io::Read;
use std::path::Path;
use std::process::Stdio;

use zoneward_sectors::child::{script, start_script};
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::chain;

use super::Result;
use crate::kinds::qemu::leftover::{Leftover, TIDY_S};
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::shared::tool::WaitLimits;
use crate::preparation::snapshot::record_machine;

/// Prints a line when the guest is frozen, and thaws it when its input ends. Succeeds if the guest was frozen until
/// then.
const WATCHDOG: &str = r#"trap '' HUP INT TERM PIPE; uri=$1; name=$2
ask() { timeout -s KILL 60 virsh -c "$uri" "$1" --domain "$name" >/dev/null; }
ask domfsfreeze && echo && timeout -s KILL 10 cat >/dev/null; held=$?
for pause in 1 5 20 0; do ask domfsthaw && break; sleep $pause; done; exit $held"#;

/// Runs `work` in any case. Returns whether the guest was frozen meanwhile.
pub fn during(home: &Path, domain: &LibvirtDomain, work: impl FnOnce() -> Result<()>) -> Result<bool> {
    let word = domain.word(&WaitLimits::unstoppable(TIDY_S))?;
    let record =
        record_machine(home, Leftover::Frozen(domain.clone())).map_err(|e| WorkloadError::Failed(chain(&e)))?;
    let mut shell = script(WATCHDOG);
    shell.args([domain.uri(), &word]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut watchdog = start_script("virsh", &mut shell)?;
    let is_frozen = watchdog.stdout.take().is_some_and(|mut out| out.read_exact(&mut [0]).is_ok());
    let done = work();
    // Waiting closes its input.
    let has_held = watchdog.wait()?.success();
    // The record stays after a failure, and each later run tries again and reports it.
    let is_thawed = record.remove().is_ok();
    done.map(|()| is_frozen && has_held && is_thawed)
}
