//! The drills that follow a backup while no daemon runs. They change neither its exit code nor its standard output.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use zoneward_backup::health::automatic_drill::{self, DrillAttempt};
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::process::interrupt;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;
use zoneward_zone::errors::WorkloadError;

use crate::cli::GlobalArgs;
use crate::commands::health::damage;
use crate::commands::{ZoneUse, home, open_home};
use crate::output::{Out, tell};

/// A script may wait for the end of `backup`, so a drill gets no longer.
const LIMIT: Duration = Duration::from_secs(60);

/// Those of a backup's sources that this command is to drill.
pub(super) fn due(zone: &Zone, asked: &[SourceId]) -> Vec<SourceId> {
    automatic_drill::due(zone.state(), zone.node())
        .map(|(source, _)| source.id)
        .filter(|id| asked.contains(id))
        .collect()
}

/// The state directory must be free. It stays so during a drill, so that another backup can begin.
pub(super) fn make(g: &GlobalArgs, out: Out, due: &[SourceId]) {
    for id in due.iter().take_while(|_| !interrupt::is_set()) {
        if let Err(e) = make_one(g, out, *id) {
            out.warn(t!("the drill result was not recorded: {}", e.what));
        }
    }
}

fn make_one(g: &GlobalArgs, out: Out, id: SourceId) -> Result<(), Failure> {
    let zone = Zone::read_only(&home(g)?)?;
    let Some((source, checkpoint)) = automatic_drill::due(zone.state(), zone.node()).find(|(s, _)| s.id == id) else {
        return Ok(());
    };
    let name = show_path(&source.path);
    let say = |line: Text| {
        if !out.quiet && !out.json {
            tell(&line);
        }
    };
    let stop = interrupt::stop();
    say(t!("the backup is complete. Running a drill (test start) of {name}, for at most a minute. Ctrl-C skips it"));
    let since = Instant::now();
    let halt = || match stop.load(Ordering::Relaxed) {
        true => Some(WorkloadError::Stopped),
        false => (since.elapsed() > LIMIT)
            .then(|| WorkloadError::Unfit(t!("it takes over a minute, and only the daemon runs longer drills"))),
    };
    let attempt = automatic_drill::attempt(&zone, checkpoint, source, halt);
    match &attempt {
        DrillAttempt::Made(Ok(_)) => say(t!("{name} was verified by a drill")),
        DrillAttempt::Made(Err(why)) => out.warn(t!("{name} was backed up, but its drill failed: {why}")),
        DrillAttempt::PutOff(why) => out.warn(t!("the drill of {name} was not run: {why}")),
        DrillAttempt::Stopped => {}
    }
    damage::record_later(g, zone.suspects());
    if let Some(command) = attempt.record(checkpoint, source) {
        open_home(g, ZoneUse::Change)?.propose(command)?;
    }
    Ok(())
}
