//! Lists all of a remote source and opens each file, as a backup would. Its report has no name of a file or a computer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::Serialize;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::scan::walk::WalkItem;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_targets::Credentials;
use zoneward_targets::remote::{ItemKind, ReadBookmark, RemoteAddress, RemoteFault};
use zoneward_zone::errors::WorkloadError;

use super::connections::{RemoteConnections, RemotePiece};
use super::patterns::is_session_file;
use super::walk::RemoteWalk;
use super::{filter, first_login, refusal};

/// Files that are opened at once.
const AT_ONCE: usize = 16;

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub protocol: String,
    pub folders: u64,
    pub files: u64,
    pub bytes: u64,
    /// The files whose first bytes came.
    pub opened: u64,
    /// Entries that the usual patterns exclude, junctions, and locked files that a backup does not miss.
    pub left_out: u64,
    /// The number of unreadable entries for each reason.
    pub failures: BTreeMap<Text, u64>,
    /// About the server as a whole.
    pub warnings: Vec<Text>,
}

/// The reason for a missing response may hold the computer's address.
fn nameless(fault: &RemoteFault) -> Text {
    if matches!(fault, RemoteFault::Silent(_)) { t!("the computer stopped responding") } else { Text::of(fault) }
}

pub fn run(
    source: &Source,
    (address, credentials): (RemoteAddress, Credentials),
    stop: &Arc<AtomicBool>,
) -> Result<Report, WorkloadError> {
    let spoken = first_login::protocol_of(&address);
    let line = RemoteConnections::new(address, credentials, stop)?;
    let warnings = first_login::log_in(&line, spoken)?;
    let protocol = line.wait(&line.describe()).map_err(|fault| refusal(&line, fault))?;
    let mut report = Report { protocol, warnings, ..Report::default() };
    let mut asked = VecDeque::new();
    let mut walk = RemoteWalk::new(line.clone(), filter(source)?, Arc::default()).fuse();
    while !line.is_stopped() {
        let found = walk.next();
        let is_over = found.is_none();
        match found {
            Some(WalkItem::Entry(seen)) if seen.meta.kind == EntryKind::File => {
                (report.files, report.bytes) = (report.files + 1, report.bytes.saturating_add(seen.meta.size));
                if let Some(path) = seen.remote_path() {
                    let answer = line.read(path.to_vec(), ItemKind::File, seen.meta.size, ReadBookmark::default());
                    asked.push_back((answer, seen.meta.size == 0 || is_session_file(&seen.path)));
                }
            }
            Some(WalkItem::Entry(seen)) => report.folders += u64::from(seen.meta.kind == EntryKind::Dir),
            Some(WalkItem::Skipped { .. }) => report.left_out += 1,
            Some(WalkItem::Problem { what, error, .. }) => {
                let error = error.get_ref().and_then(|e| e.downcast_ref()).map_or_else(|| Text::of(&error), nameless);
                *report.failures.entry(t!("cannot {what:t}: {error}")).or_default() += 1;
            }
            None if asked.is_empty() => return line.seen().top.map_or(Ok(report), |fault| Err(refusal(&line, fault))),
            None => {}
        }
        if let Some((answer, may_be_locked)) = (is_over || asked.len() > AT_ONCE).then(|| asked.pop_front()).flatten() {
            match line.wait::<RemotePiece>(&answer) {
                Ok(_) => report.opened += 1,
                Err(RemoteFault::Locked) if may_be_locked => report.left_out += 1,
                Err(fault) => *report.failures.entry(nameless(&fault)).or_default() += 1,
            }
        }
    }
    Err(WorkloadError::Stopped)
}
