//! Undoes the changes that a backup makes in a running machine: a frozen guest, and jobs, exports and nodes in QEMU.

use std::time::Instant;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;

use super::libvirt::LibvirtDomain;
use super::monitor::{MachineAccess, Monitor, text};
use crate::kinds::shared::image::Result;
use crate::kinds::shared::tool::{LOOK, WaitLimits};

/// Seconds that each step of cleaning up may take.
pub(crate) const TIDY_S: u64 = 120;

/// A change in a running machine that must not outlast the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Leftover {
    Frozen(LibvirtDomain),
    Jobs(MachineAccess, SourceId),
}

impl Leftover {
    pub fn undo(&self) -> Result<()> {
        let timeouts = &WaitLimits::unstoppable(TIDY_S);
        match self {
            Self::Frozen(domain) => thaw(domain, timeouts),
            Self::Jobs(access, id) => match Monitor::open(access, timeouts)? {
                Some(mut monitor) => tidy(&mut monitor, *id),
                None => Ok(()),
            },
        }
    }
}

fn thaw(domain: &LibvirtDomain, timeouts: &WaitLimits) -> Result<()> {
    let ask = |command: &str| domain.ask("qemu-agent-command", &[&json!({"execute": command}).to_string()], timeouts);
    // An agent that is gone has been restarted with its guest.
    if !domain.runs(timeouts)?
        || ask("guest-fsfreeze-status").is_ok_and(|status| status.contains("thawed"))
        || !domain.machine(timeouts)?.has_agent
    {
        return Ok(());
    }
    let thawed = domain.ask("domfsthaw", &[], timeouts).map(drop);
    thawed.map_err(|e| WorkloadError::Failed(t!("the guest {} may still be frozen: {e}", domain.name)))
}

/// The prefix of each name that a source creates in QEMU.
pub(crate) fn prefix(source: SourceId) -> String {
    format!("zw{:.10}-", source.to_string())
}

/// The query for one kind of object in QEMU, the key of its name, and the command that removes one.
type Removal = (&'static str, &'static str, fn(&str) -> (&'static str, Value));

/// The export goes first, so that nobody keeps reading after the snapshot has ended.
pub(crate) const REMOVALS: [Removal; 3] = [
    ("query-block-exports", "id", |id| ("block-export-del", json!({"id": id, "mode": "hard"}))),
    ("query-jobs", "id", |id| ("job-cancel", json!({"id": id}))),
    ("query-named-block-nodes", "node-name", |id| ("blockdev-del", json!({"node-name": id}))),
];

/// Removes the exports, jobs and nodes with this name prefix. Returns whether there were any.
pub(crate) fn remove(monitor: &mut Monitor, prefix: &str) -> Result<bool> {
    let since = Instant::now();
    let mut had_any = false;
    for (question, key, removal) in REMOVALS {
        loop {
            let all = monitor.list(question)?;
            let Some(id) = all.iter().map(|one| text(&one[key])).find(|id| id.starts_with(prefix)) else { break };
            let (command, arguments) = removal(id);
            // QEMU refuses while an earlier removal is under way.
            let removed = monitor.call(command, arguments).inspect_err(|_| std::thread::sleep(LOOK));
            WaitLimits::unstoppable(TIDY_S).check("QEMU", since).map_err(|late| removed.err().unwrap_or(late))?;
            had_any = true;
        }
    }
    Ok(had_any)
}

/// Removes all that a source's backups have made in QEMU, but for their bitmaps.
pub(crate) fn tidy(monitor: &mut Monitor, source: SourceId) -> Result<()> {
    let had_any = remove(monitor, &prefix(source))?;
    if monitor.list("query-block-exports")?.is_empty() {
        // QEMU has no query for whether this server runs.
        let _ = monitor.call("nbd-server-stop", json!({}));
    }
    // A full scratch file has paused the guest. If its own disk is the cause, it pauses again.
    if had_any && monitor.call("query-status", json!({}))?["status"] == "io-error" {
        monitor.call("cont", json!({}))?;
    }
    Ok(())
}
