//! Proves the newest backup of a database server: starts a private copy, tests it, and removes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use zoneward_consensus::command::Command;
use zoneward_consensus::limits::WHY_LEN_MAX;
use zoneward_consensus::model::{Checkpoint, Source, State};
use zoneward_consensus::reading::ReadOptions;

use crate::log::chain;
use crate::path_warnings::shorten;
use crate::sources::database::load::Errors;
use crate::sources::database::private_copy::{PrivateCopy, Scratch};
use crate::sources::database::stored::Stored;
use crate::sources::stream::strict_shell;
use crate::sources::tool::{Patience, Tool};
use crate::sources::{allowed, source_path};
use crate::zone::Zone;
use crate::zone::errors::{WorkloadError, ZoneError};

/// The number of tables in the copy, or why the backup is no good.
pub type Finding = Result<usize, String>;

/// The newest checkpoint that holds a source.
pub fn newest_of<'s>(state: &'s State, source: &Source) -> Option<&'s Checkpoint> {
    let holds =
        |c: &&Checkpoint| c.is_complete() && c.tasks.iter().any(|t| t.source == source.id && !t.layers.is_empty());
    state.checkpoints.values().filter(holds).max_by_key(|c| c.seq)
}

/// Drills a source. An error says nothing of the backup: this device could not try it. `read` counts the loaded bytes.
pub fn drill(
    zone: &Zone,
    checkpoint: &Checkpoint,
    source: &Source,
    read: Arc<AtomicU64>,
    stop: &Arc<AtomicBool>,
) -> Result<Finding, ZoneError> {
    let own_test = ReadOptions { drill: source.reading.drill.clone(), ..ReadOptions::default() };
    if let Some(what) = allowed::first_not_allowed(zone.home.dir(), source.id, &own_test)? {
        return Err(ZoneError::NotAllowed { path: source_path(source), what });
    }
    let start_and_test = |stored: Stored| {
        let scratch = Scratch::new(zone.node())?;
        let copy = PrivateCopy::start(&stored, &scratch.folder(), Errors::Fail, stop)?;
        let tables = copy.check_tables(&stored)?;
        let Some(text) = &own_test.drill else { return Ok(tables) };
        let mut shell = strict_shell();
        // Without any output, the limit of its silence is that of its time.
        shell
            .args(["-c", &format!(r"exec >&2; {text}")])
            .env("ZONEWARD_SOCKET", copy.socket())
            .env("ZONEWARD_SOURCE", source_path(source));
        Tool::start("--drill", &mut shell, &Patience::of(source, stop))?.close_input().text().map(|_| tables)
    };
    match Stored::open(zone, checkpoint, source, read)
        .and_then(|stored| start_and_test(stored).map_err(|e| e.of(&source.path)))
    {
        Err(ZoneError::Workload { source: WorkloadError::Failed(why), .. }) => Ok(Err(why)),
        Err(e) if e.is_damage() => Ok(Err(chain(&e))),
        done => done.map(Ok),
    }
}

/// The command that records a finding.
pub fn record(checkpoint: &Checkpoint, source: &Source, finding: &Finding) -> Command {
    let failure = finding.clone().err().map(|why| shorten(why, WHY_LEN_MAX - 4));
    Command::Drilled { source: source.id, seq: checkpoint.seq, failure }
}
