//! A *workload* is a source that is not a folder: a database, a Compose project, a disk or a machine. Its stored files
//! are of little use until they run again.
//!
//! The operations here load one into a server or onto a disk, start a test instance of it, or *drill* it: start it only
//! to verify the backup. Each kind of source does the work itself; this file finds the backup and words the errors.
//!
//! A backup can hold code. So a load or a start that was not typed on this node needs this node's consent to that
//! source.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use zoneward_backup::health::drill::{self, DrillChooser, DrillResult};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_restore::safeguards::destination::{self, DestinationKind};
use zoneward_restore::sources_of;
use zoneward_restore::stored_files::CheckpointFiles;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sources::consent::allowed;
use zoneward_sources::kinds::shared::scratch::Scratch;
use zoneward_sources::workload_restore::{LoadRequest, WithWarnings, WorkloadRestore, WorkloadRestoreError, split};
use zoneward_sources::{ReadingDevice, require_allowed};
use zoneward_zone::Zone;

use crate::errors::{Failure, table};
use crate::paths::source_paths::no_source;
use crate::text::units::{local_time, show_path};
use crate::{Caller, OpContext, OpOutcome};
pub use zoneward_sources::workload_restore::DroppableDatabases;
pub use zoneward_sources::workload_restore::{ONLY_DISKS, RestoredWorkload, RunningCopy};

/// The progress of long work, and the flag that ends it.
#[derive(Clone, Debug, Default)]
pub struct WorkloadProgress {
    /// Bytes of dumps that were loaded.
    pub read: Arc<AtomicU64>,
    /// The progress of volumes.
    pub files: Arc<RestoreProgress>,
}

impl WorkloadProgress {
    pub fn new(stop: Arc<AtomicBool>) -> Self {
        Self { read: Arc::default(), files: Arc::new(RestoreProgress { stop, ..RestoreProgress::default() }) }
    }
}

#[derive(Debug)]
pub struct RestoreInto<'a> {
    pub checkpoint: CheckpointId,
    /// A workload, or a database or volume in it.
    pub stored: &'a str,
    pub into: &'a str,
    pub table: Option<&'a str>,
    pub as_stored: bool,
    /// A disk that holds data may be written over.
    pub overwrite: bool,
    pub room: DroppableDatabases,
}

fn unfit(what: &'static str) -> Failure {
    Failure::new(table::WORKLOAD_UNFIT, what)
}

/// Finds the workload `stored` in a checkpoint, runs `work` on it, and turns its error into a [`Failure`].
pub(crate) fn restore_workload<T>(
    zone: &Zone,
    checkpoint: CheckpointId,
    stored: &str,
    watch: &WorkloadProgress,
    work: impl FnOnce(&WorkloadRestore<'_>) -> Result<WithWarnings<T>, WorkloadRestoreError>,
) -> Result<OpOutcome<T>, Failure> {
    let name = split(stored).map_or("", |(_, name, _)| name);
    let found = sources_of(zone, checkpoint).into_iter().find(|held| held.path == name.as_bytes());
    let checkpoint = zone.state().checkpoints.get(&checkpoint);
    let held = checkpoint.zip(found.and_then(|held| zone.state().source_ever(held.source)));
    let done = work(&WorkloadRestore { zone, stored, held, read: &watch.read, progress: &watch.files });
    done.map(|(value, warnings)| OpOutcome::with_warnings(value, warnings)).map_err(|e| match e {
        WorkloadRestoreError::Unfit { what, help } => Failure { help: help.map(Into::into), ..unfit(what) },
        WorkloadRestoreError::NotHeld => Failure::new(
            table::NO_SUCH_PATH,
            t!("checkpoint {} does not contain {name}", checkpoint.map_or(0, |c| c.seq)),
        )
        .help("zoneward checkpoints lists them"),
        WorkloadRestoreError::NoServer(server) => {
            Failure::new(table::NO_SUCH_SOURCE, t!("{server} is not a source on this node")).help(
                "--into takes the source name of a server. To add one: zoneward source add KIND://NAME --from \
                     ADDRESS",
            )
        }
        WorkloadRestoreError::Rejected(e) => Failure::from(e).help(
            "if the dump is the cause, zoneward start runs a test instance with everything that can be loaded, and \
             --to restores the dump as files",
        ),
        WorkloadRestoreError::Zone(e) => e.into(),
    })
}

/// Refuses a request from a browser or a token, unless this node has allowed the workload's source.
fn require_consent(
    cx: &OpContext,
    checkpoint: CheckpointId,
    stored: &str,
    watch: &WorkloadProgress,
) -> Result<(), Failure> {
    cx.require_setup()?;
    if matches!(cx.caller, Caller::Typed) {
        return Ok(());
    }
    let check = |workload_restore: &WorkloadRestore<'_>| -> Result<WithWarnings<()>, WorkloadRestoreError> {
        let (_, source) = workload_restore.held.ok_or(WorkloadRestoreError::NotHeld)?;
        require_allowed(ReadingDevice::of(workload_restore.zone), source, allowed::WorkloadUse::Drill)?;
        Ok(((), Vec::new()))
    };
    cx.read_zone(|zone| restore_workload(zone, checkpoint, stored, watch, check))?;
    Ok(())
}

/// The warning before another node's database is loaded into a live server here.
pub fn load_warning(zone: &Zone, checkpoint: CheckpointId, stored: &str) -> Option<&'static str> {
    let is_foreign = |workload_restore: &WorkloadRestore<'_>| {
        let is_database = workload_restore.held.is_some_and(|(_, source)| source.is_database());
        Ok((is_database && !workload_restore.is_own(), Vec::new()))
    };
    let is_foreign = restore_workload(zone, checkpoint, stored, &WorkloadProgress::default(), is_foreign).ok()?.value;
    if !is_foreign {
        return None;
    }
    Some("this node does not back up that server. Any code in its backup now runs in the live server")
}

/// Loads databases into the server of a source of this node, volumes into its Docker, a machine into its libvirt, or an
/// image onto a disk.
pub fn restore_into(
    cx: &OpContext,
    request: &RestoreInto<'_>,
    watch: &WorkloadProgress,
) -> Result<OpOutcome<RestoredWorkload>, Failure> {
    let RestoreInto { checkpoint, stored, into, table, as_stored, overwrite, room } = *request;
    require_consent(cx, checkpoint, stored, watch)?;
    let is_path = !into.contains("://");
    if is_path {
        cx.read_zone(|zone| Ok(destination::check(ReadingDevice::of(zone), into.as_ref(), DestinationKind::Any)?))?;
    }
    cx.read_zone(|zone| {
        restore_workload(zone, checkpoint, stored, watch, |workload_restore| {
            let files = &CheckpointFiles {
                zone: workload_restore.zone,
                checkpoint,
                threads: crate::process::machine::threads(),
            };
            workload_restore.restore_into(&LoadRequest { into, table, as_stored, overwrite, room, files })
        })
    })
}

/// Starts a test instance of a stored server, disk or machine in a new folder.
pub fn start(
    cx: &OpContext,
    checkpoint: CheckpointId,
    stored: &str,
    dir: &Path,
    watch: &WorkloadProgress,
) -> Result<OpOutcome<RunningCopy>, Failure> {
    require_consent(cx, checkpoint, stored, watch)?;
    cx.read_zone(|zone| Ok(destination::check(ReadingDevice::of(zone), dir, DestinationKind::Folder)?))?;
    cx.read_zone(|zone| {
        restore_workload(zone, checkpoint, stored, watch, |workload_restore| workload_restore.start(dir))
    })
}

/// Starts a stored server under its own user, in a temporary folder whose disk must keep its reserve. Drop the instance
/// before the folder.
pub fn start_temporary(
    cx: &OpContext,
    checkpoint: CheckpointId,
    stored: &str,
    watch: &WorkloadProgress,
) -> Result<(OpOutcome<RunningCopy>, Scratch), Failure> {
    require_consent(cx, checkpoint, stored, watch)?;
    let scratch = Scratch::new(cx.me()).map_err(|e| e.of(stored.as_bytes()))?;
    let (started, danger) = scratch.watched(&watch.files.stop, |stop| {
        let watch = WorkloadProgress { read: watch.read.clone(), ..WorkloadProgress::new(stop.clone()) };
        cx.read_zone(|zone| {
            restore_workload(zone, checkpoint, stored, &watch, |workload_restore| {
                workload_restore.start_temporary(&scratch)
            })
        })
    });
    match (started, danger) {
        (Ok(running), _) => Ok((running, scratch)),
        // The start was stopped, or the disk was filling up. That is the cause to report.
        (Err(_), Some(danger)) => Err(danger.of(stored.as_bytes()).into()),
        (Err(failure), None) => Err(failure),
    }
}

/// The sources of a drill: those that are named, or else all databases and machines that this node has or allows.
pub fn to_drill(cx: &OpContext, named: Vec<SourceId>) -> Result<Vec<SourceId>, Failure> {
    if !named.is_empty() {
        return Ok(named);
    }
    let state = cx.state();
    let here = ReadingDevice { home: cx.home(), state: &state, node: cx.me() };
    let mut all = Vec::new();
    for source in state.sources.values().filter(|source| source.takes_drills()) {
        if source.is_on(cx.me()) || require_allowed(here, source, allowed::WorkloadUse::Drill).is_ok() {
            all.push(source.id);
        }
    }
    if all.is_empty() {
        return Err(unfit("this node has no database or virtual machine to run a drill for")
            .help("specify one from another node: zoneward check --drill SOURCE"));
    }
    Ok(all)
}

/// Drills the newest backup of a source, and records the finding. Returns it with the backup's number.
pub fn drill(
    cx: &OpContext,
    id: SourceId,
    chooser: DrillChooser,
    watch: &WorkloadProgress,
) -> Result<OpOutcome<(u64, DrillResult)>, Failure> {
    let state = cx.newest_state();
    let source = state.sources.get(&id).ok_or_else(|| no_source(&id.to_string()))?;
    if source.has_images() && !source.takes_drills() {
        return Err(unfit("drills are not available for disks")
            .help("zoneward check --read-data reads all of it, and zoneward start serves it"));
    }
    let none = || Failure::new(table::NO_SUCH_PATH, t!("{} has no backup yet", show_path(&source.path)));
    let checkpoint = drill::newest_of(&state, source).ok_or_else(none)?;
    let finding = cx.read_zone(|zone| {
        Ok(drill::drill(zone, checkpoint, source, chooser, watch.read.clone(), &watch.files.stop)?)
    })?;
    // A drill matters most when nodes are lost, so it needs no quorum.
    let mut warnings = Vec::new();
    if let Err(failure) = cx.propose(drill::record(checkpoint, source, &finding)) {
        warnings.push(t!("the drill result was not recorded: {}", failure.what));
    }
    Ok(OpOutcome::with_warnings((checkpoint.seq, finding), warnings))
}

/// The last drill of a database or a machine.
#[derive(Clone, Debug, serde::Serialize, utoipa::ToSchema)]
#[schema(as = Drill)]
pub struct DrillView {
    #[schema(format = DateTime)]
    pub time: String,
    /// The name of the node that ran it.
    pub device: String,
    /// The number of the backup that was started.
    pub checkpoint: u64,
    pub passed: bool,
    /// The time of the last drill that passed.
    #[schema(format = DateTime)]
    pub proven: Option<String>,
}

impl DrillView {
    pub fn of(state: &State, source: &Source) -> Option<Self> {
        let last = source.drill.as_ref()?;
        let time = crate::text::units::utc_time;
        let device = state.label(last.node);
        let passed = last.failure.is_none();
        Some(Self { time: time(last.at_ms), device, checkpoint: last.seq, passed, proven: last.proven_ms.map(time) })
    }
}

/// Says when each database and machine was last verified, and offers drills to a database whose owner has not chosen.
pub fn proof_lines(state: &State) -> Vec<Text> {
    let mut lines = Vec::new();
    for source in state.sources.values().filter(|s| s.takes_drills()) {
        let name = show_path(&source.path);
        if let Some(ms) = source.drill.as_ref().and_then(|last| last.proven_ms) {
            lines.push(t!("{name} was last verified by a drill on {}", local_time(ms)));
        }
        lines.extend(proof_advice(state, source));
    }
    lines
}

/// The commands that would verify a source by a drill, now or each week.
pub fn proof_advice(state: &State, source: &Source) -> Vec<Text> {
    let name = show_path(&source.path);
    let word = crate::i18n::next_commands::path(&source.path);
    let mut lines = Vec::new();
    let is_proven = source.drill.as_ref().is_some_and(|last| last.proven_ms.is_some());
    if source.takes_drills() && !is_proven && drill::newest_of(state, source).is_some() {
        let words = if source.write_only { format!("{word} --with-owner-key") } else { word.clone() };
        lines.push(t!("{name} is backed up, but not yet verified by a drill: zoneward check --drill {words}"));
    }
    let is_undecided = source.drills.is_on.is_none();
    if is_undecided && state.may_drill_unasked(source) {
        lines.push(t!("to run a drill for {name} every week: zoneward source set {word} --auto-drill"));
    }
    lines
}
