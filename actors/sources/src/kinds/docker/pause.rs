//! Stops or pauses containers, and ensures that exactly those run again.
//!
//! A separate shell does both, so they also start if this process is killed or hangs. If the shell dies too, as in a
//! power cut, a record in the state directory tells the next run.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_sectors::child::{script, start_script};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::{HomeFile, files, io_at};
use zoneward_zone::util::log::dropped;

use super::client::{self, Container};
use super::order::ContainerGroup;
use crate::kinds::shared::tool::WaitLimits;

/// Takes the timeouts in seconds of a step, of the pause and of the wait for health, and the steps that quiesce and
/// resume containers. Prints a line when they are quiesced, and resumes them when its input ends.
///
/// Docker continues a stop whose client has died, and ignores a start meanwhile. So a failed stop is waited for.
const WATCHDOG: &str = r#"trap '' HUP INT TERM PIPE; most=$1; stay=$2; health=$3; failed=0
see() { timeout -s KILL "$most" docker "$@"; }
ask() { see "$@" >/dev/null; }
stop() { ask stop "$@" || { ask stop "$@" || failed=1; false; }; }
start() { ask start "$@" || ask start "$@" || failed=1; }
pause() { ask pause "$@" || :; }
unpause() { ask unpause "$@" && return; for id; do
  left=$(see ps -q -f "id=$id" -f status=paused) && [ -z "$left" ] || failed=1; done; }
await() { end=$(($(date +%s) + health)); while [ "$(date +%s)" -lt $end ] &&
  see inspect -f '{{.State.Running}} {{.State.Health.Status}}' "$@" | grep -v ' healthy$' | grep -q ^true; do sleep 0.5; done; }
eval "$4" && echo && timeout -s KILL "$stay" cat
exec >/dev/null; eval "$5"; exit $failed"#;
/// Seconds that Docker gets to stop or start containers, and that a container gets to become healthy.
const DOCKER_S: u64 = 900;
const HEALTH_S: u64 = 300;
/// The time after its start in which a server may not answer yet.
const SETTLING: Duration = Duration::from_secs(120);

static STARTED: Mutex<Option<Instant>> = Mutex::new(None);

pub(crate) fn is_settling() -> bool {
    STARTED.lock().is_some_and(|at| at.elapsed() < SETTLING)
}

#[derive(Serialize, Deserialize)]
struct Record {
    source: String,
    /// The last start and the id of each container.
    containers: Vec<(String, String)>,
    /// Release 0.3 wrote none, and stopped all containers together.
    #[serde(default)]
    waves: Vec<ContainerGroup>,
}

/// The shell that holds these waves for at most the time `stay`.
fn watchdog_for(waves: &[ContainerGroup], stay: Duration) -> std::process::Command {
    let step = |(verb, ids): (&str, &Vec<String>)| {
        let ids = Vec::from_iter(ids.iter().map(|id| zoneward_zone::util::paths::typed(id)));
        if ids.is_empty() { ":".into() } else { format!("{verb} {}", ids.join(" ")) }
    };
    let hold = waves.iter().rev().flat_map(|wave| [("pause", &wave.paused), ("stop", &wave.stopped)]);
    let go_on = waves.iter().flat_map(|w| [("start", &w.stopped), ("unpause", &w.paused), ("await", &w.awaited)]);
    let mut watchdog = script(WATCHDOG);
    watchdog.args([DOCKER_S, stay.as_secs(), HEALTH_S].map(|s| s.to_string())).stderr(Stdio::null());
    watchdog.args([Vec::from_iter(hold.map(step)).join(" && "), Vec::from_iter(go_on.map(step)).join("; ")]);
    watchdog
}

/// Stopped containers. Dropping it starts them.
pub(super) struct ContainerPause {
    watchdog: Option<Child>,
    record: Record,
    file: HomeFile<Record>,
    /// A shared lock on the folder of records, so that nobody takes this one for a leftover.
    lock: File,
}

impl ContainerPause {
    /// Holds the waves for at most the time `stay`. `all` are Docker's containers.
    pub fn begin(
        home: &Path,
        source: &[u8],
        all: &[Container],
        waves: Vec<ContainerGroup>,
        stay: Duration,
    ) -> Result<Self, WorkloadError> {
        let is_held = |c: &&Container| waves.iter().any(|w| w.stopped.contains(&c.id) || w.paused.contains(&c.id));
        let containers = all.iter().filter(is_held).map(|c| (c.state.started_at.clone(), c.id.clone())).collect();
        let record = Record { source: String::from_utf8_lossy(source).into(), containers, waves };
        let dir = files::STOPPED_CONTAINERS.path(home);
        let lock = fsx::create_dir_all(&dir, 0o700).and_then(|()| File::open(&dir)).map_err(WorkloadError::at(&dir))?;
        lock.lock_shared()?;
        let file = HomeFile::at(&files::STOPPED_CONTAINERS, dir.join(format!("{}.json", SourceId::random())));
        file.store(&record).map_err(std::io::Error::from)?;
        let mut watchdog = start_script("docker", watchdog_for(&record.waves, stay).stdout(Stdio::piped()))?;
        let has_stopped = watchdog.stdout.take().is_some_and(|mut out| out.read_exact(&mut [0]).is_ok());
        let mut pause = Self { watchdog: Some(watchdog), record, file, lock };
        if has_stopped {
            return Ok(pause);
        }
        pause.end()?;
        Err(WorkloadError::Failed(t!("Docker did not stop its containers")))
    }

    /// Starts the containers. After a failure the record stays, and they are tried again.
    pub fn end(&mut self) -> Result<(), WorkloadError> {
        let Some(mut watchdog) = self.watchdog.take() else { return Ok(()) };
        // Waiting closes its input.
        if !watchdog.wait()?.success() {
            resume(&self.record)?;
        }
        *STARTED.lock() = Some(Instant::now());
        self.file.remove().map_err(std::io::Error::from)?;
        let now = client::containers(&WaitLimits::unstoppable(DOCKER_S))?;
        let is_down = |c: &&Container| {
            let is_in = |ids: fn(&ContainerGroup) -> &Vec<String>| {
                self.record.waves.iter().any(|wave| ids(wave).contains(&c.id))
            };
            (is_in(|wave| &wave.stopped) && c.has_crashed()) || (is_in(|wave| &wave.awaited) && !c.is_healthy())
        };
        match &*Vec::from_iter(now.iter().filter(is_down).map(Container::name)).join(", ") {
            "" => Ok(()),
            names => Err(WorkloadError::Failed(t!("these containers were restarted, but are not working: {names}"))),
        }
    }
}

impl Drop for ContainerPause {
    fn drop(&mut self) {
        dropped("start stopped containers", self.end());
        // A child that is being started shares the lock, so closing would not release it.
        dropped("release a lock", self.lock.unlock());
    }
}

/// Starts the containers that nobody has started since the record was made.
fn resume(record: &Record) -> Result<(), WorkloadError> {
    let timeouts = WaitLimits::unstoppable(DOCKER_S);
    let start = || {
        let now = client::containers(&timeouts)?;
        let has_waited = |id: &String| {
            let is_as_before = |c: &Container| record.containers.contains(&(c.state.started_at.clone(), id.clone()));
            now.iter().any(|c| c.id == *id && is_as_before(c))
        };
        let together = ContainerGroup {
            stopped: record.containers.iter().map(|(_, id)| id.clone()).collect(),
            ..ContainerGroup::default()
        };
        let mut waves = if record.waves.is_empty() { vec![together] } else { record.waves.clone() };
        for wave in &mut waves {
            wave.stopped.retain(has_waited);
            wave.paused.retain(|id| now.iter().any(|c| c.id == *id && c.state.paused));
        }
        // They are stopped once more, because Docker ignores the start of a container that is still stopping.
        let mut watchdog = watchdog_for(&waves, Duration::from_secs(1));
        watchdog.stdin(Stdio::null()).stdout(Stdio::null());
        match start_script("docker", &mut watchdog)?.wait()?.success() {
            true => Ok(()),
            false => {
                let now = client::containers(&timeouts)?;
                let is_down = |c: &&Container| !c.is_active() && record.containers.iter().any(|(_, id)| *id == c.id);
                let names = Vec::from_iter(now.iter().filter(is_down).map(Container::name)).join(", ");
                Err(WorkloadError::Failed(t!("Docker did not start these containers: {names}")))
            }
        }
    };
    start()
        .map_err(|e| WorkloadError::Failed(t!("containers that were stopped for a backup are not running again: {e}")))
}

pub fn has_records(home: &Path) -> bool {
    let all = std::fs::read_dir(files::STOPPED_CONTAINERS.path(home)).into_iter().flatten().flatten();
    all.into_iter().any(|entry| is_record(&entry.path()))
}

fn is_record(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "json")
}

/// Starts the containers that earlier runs have left stopped, unless a backup is stopping some now.
pub fn resume_left(home: &Path) -> Result<(), ZoneError> {
    let dir = files::STOPPED_CONTAINERS.path(home);
    let Some(_lock) = File::open(&dir).ok().filter(|folder| folder.try_lock().is_ok()) else { return Ok(()) };
    let one = |name: &std::path::PathBuf| -> Result<(), ZoneError> {
        let file: HomeFile<Record> = HomeFile::at(&files::STOPPED_CONTAINERS, dir.join(name));
        if let Some(record) = file.load().map_err(|e| io_at("read", file.path())(e.into()))? {
            resume(&record).map_err(|e| e.of(record.source.as_bytes()))?;
        }
        Ok(file.remove()?)
    };
    let names = fsx::list(&dir).map_err(io_at("read", &dir))?;
    // A failure must not keep the others stopped.
    Vec::from_iter(names.iter().filter(|name| is_record(name)).map(one)).into_iter().collect()
}
