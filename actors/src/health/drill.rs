//! Proves the newest backup of a database server or a machine: starts a private copy, tests it, and removes it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use zoneward_consensus::command::Command;
use zoneward_consensus::limits::WHY_LEN_MAX;
use zoneward_consensus::model::{Checkpoint, Source, State};
use zoneward_consensus::reading::ReadOptions;
use zoneward_consensus::workloads::Workload;

use crate::log::chain;
use crate::path_warnings::shorten;
use crate::sources::database::load::Errors;
use crate::sources::database::private_copy::PrivateCopy;
use crate::sources::database::stored::Stored;
use crate::sources::image::started::Started;
use crate::sources::image::stored::StoredImages;
use crate::sources::scratch::Scratch;
use crate::sources::stream::strict_shell;
use crate::sources::tool::{Patience, Tool};
use crate::sources::vm::boot::{Reboot, check_booted};
use crate::sources::{Here, allowed, require_allowed, source_path};
use crate::zone::Zone;
use crate::zone::errors::{WorkloadError, ZoneError};

/// The pause between two tests of a guest that boots.
const RETRY: Duration = Duration::from_millis(500);

/// The number of tables or disks in the copy, or why the backup is no good.
pub type Finding = Result<usize, String>;

/// Who chose the source of a drill. A backup can hold programs, so no other device may decide that this one loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chooser {
    /// A person who typed its name on this device.
    Person,
    /// The zone's state, which any device can change. The source must be allowed here.
    Zone,
}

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
    chooser: Chooser,
    read: Arc<AtomicU64>,
    stop: &Arc<AtomicBool>,
) -> Result<Finding, ZoneError> {
    if chooser == Chooser::Zone {
        require_allowed(Here::of(zone), source, allowed::Use::Drill)?;
    }
    let own_test = ReadOptions { drill: source.reading.drill.clone(), ..ReadOptions::default() };
    if let Some(what) = allowed::first_not_allowed(zone.home.dir(), source.id, &own_test)? {
        return Err(ZoneError::NotAllowed { path: source_path(source), what });
    }
    let patience = &Patience::of(source, stop);
    let tried = match source.workload() {
        Some(Workload::Vm) => {
            StoredImages::open(zone, checkpoint, source).map(|stored| of_machine(zone, stored, source, patience))
        }
        _ => Stored::open(zone, checkpoint, source, read).map(|stored| of_database(zone, &stored, source, patience)),
    };
    match tried.and_then(|tried| tried.map_err(|e| e.of(&source.path))) {
        Err(ZoneError::Workload { source: WorkloadError::Failed(why), .. }) => Ok(Err(why)),
        Err(e) if e.is_damage() => Ok(Err(chain(&e))),
        done => done.map(Ok),
    }
}

fn of_database(zone: &Zone, stored: &Stored, source: &Source, patience: &Patience) -> Result<usize, WorkloadError> {
    let scratch = Scratch::new(zone.node())?;
    let copy = PrivateCopy::temporary(stored, &scratch, Errors::Fail, &patience.stop)?;
    let tables = copy.check_tables(stored)?;
    run_own_test(source, copy.socket().as_ref(), None, patience).unwrap_or(Ok(())).map(|()| tables)
}

/// Nothing says when a guest has booted, so the test is repeated until the source's time limit.
fn of_machine(zone: &Zone, stored: StoredImages, source: &Source, patience: &Patience) -> Result<usize, WorkloadError> {
    let scratch = Scratch::new(zone.node())?;
    let (mut copy, since) =
        (Started::machine(stored, &scratch.folder(), Reboot::Ends, &patience.stop)?, Instant::now());
    loop {
        let tested = run_own_test(source, &copy.socket, copy.console.as_deref(), patience)
            .unwrap_or_else(|| check_booted(&copy, patience));
        copy.stored.take_failure().map_or(Ok(()), Err)?;
        match tested {
            _ if patience.stop.load(Ordering::Relaxed) => return Err(WorkloadError::Stopped),
            Err(_) if !copy.runs()? => {
                return Err(WorkloadError::Failed(
                    "the machine found nothing to boot, restarted, or switched itself off".into(),
                ));
            }
            Err(WorkloadError::Failed(_)) if since.elapsed() < patience.silence => std::thread::sleep(RETRY),
            tested => return tested.map(|()| copy.overlays.len()),
        }
    }
}

/// `None` if the source has no test of its own.
fn run_own_test(
    source: &Source,
    socket: &Path,
    console: Option<&Path>,
    patience: &Patience,
) -> Option<Result<(), WorkloadError>> {
    let (text, mut shell) = (source.reading.drill.as_ref()?, strict_shell());
    // Without any output, the limit of its silence is that of its time.
    shell
        .args(["-c", &format!(r"exec >&2; {text}")])
        .env("ZONEWARD_SOCKET", socket)
        .env("ZONEWARD_SOURCE", source_path(source));
    shell.envs(console.map(|path| ("ZONEWARD_CONSOLE", path)));
    Some(Tool::start("--drill", &mut shell, patience).and_then(|test| test.close_input().text()).map(drop))
}

/// The command that records a finding.
pub fn record(checkpoint: &Checkpoint, source: &Source, finding: &Finding) -> Command {
    let failure = finding.clone().err().map(|why| shorten(why, WHY_LEN_MAX - 4));
    Command::Drilled { source: source.id, seq: checkpoint.seq, failure }
}
