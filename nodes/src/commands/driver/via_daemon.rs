//! The driver of a state directory with a daemon: the command asks for the work, and shows the zone's progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_backup::work::checkpoint::BackupRequest;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_ops::backups::{self, BackupResult, BackupWatch, Observer};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::retention::prune;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;

use super::{Driver, Rewrite};
use crate::cli::{BackupArgs, GlobalArgs};
use crate::commands::cluster::node::client_failed;
use crate::commands::{context, daemon, operate};
use crate::daemon::client::DaemonClient;
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};
use crate::summary::BackupSummary;

pub(super) struct ViaDaemon<'a>(pub &'a GlobalArgs);

impl Driver for ViaDaemon<'_> {
    fn need_majority(&self, _: &Zone) -> Result<(), Failure> {
        watch(self.0).map(drop)
    }

    fn is_cut_off(&self, _: &Zone, failure: &Failure) -> bool {
        failure.is(table::NO_LEADER) || failure.is(table::HISTORIES_DIFFER)
    }

    fn can_read(&self, _: &Zone, _: &Source) -> bool {
        true
    }

    fn backup(
        &self,
        zone: &mut Zone,
        a: &BackupArgs,
        request: &BackupRequest,
    ) -> Result<(BackupSummary, Vec<CheckpointId>), Failure> {
        if request.allow_older_home {
            return Err(Failure::new(table::OLDER_HOME, "a daemon is using this state directory")
                .help("stop it, run this command, then start it again: zoneward up"));
        }
        let are_named = !a.paths.is_empty();
        let finished = operate(self.0, zone, |cx| backups::run(cx, watch(self.0)?, request, are_named))?;
        let state = zone.state();
        let checkpoints = finished.checkpoints(state);
        let BackupResult { took, parts, waits, waiting } = finished;
        let mut made = Vec::from_iter(parts.checkpoints.into_iter().filter(|id| !checkpoints.contains(id)));
        made.extend(&checkpoints);
        let mut summary = BackupSummary::of_state(state, &made, &|source, c| took.get(&source) == Some(&c), waits)
            .with_parts(&parts.figures);
        summary.waiting = waiting;
        summary.unfinished = request.sources.iter().find_map(|source| state.reading(*source)).map(|c| c.seq);
        Ok((summary, checkpoints))
    }

    fn rewrite(&self, zone: &mut Zone, rewrite: Rewrite) -> Result<Option<BackupSummary>, Failure> {
        let Rewrite { checkpoint, max_waste, owner } = rewrite;
        prune::begin(&context(self.0, zone), checkpoint, max_waste, owner)?;
        wait_for(self.0, zone, checkpoint).map(Some)
    }

    fn resume_prune(&self, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Option<BackupSummary>, Failure> {
        wait_for(self.0, zone, checkpoint).map(Some)
    }
}

/// Waits for a checkpoint that the daemons make, and returns its summary.
fn wait_for(g: &GlobalArgs, zone: &mut Zone, checkpoint: CheckpointId) -> Result<BackupSummary, Failure> {
    let waits = backups::wait_for(&context(g, zone), watch(g)?, checkpoint)?;
    let mut summary = BackupSummary::of_state(zone.state(), &[checkpoint], &|_, _| true, waits);
    summary.unfinished = zone.state().checkpoints.get(&checkpoint).filter(|c| c.is_running()).map(|c| c.seq);
    Ok(summary)
}

/// Begins to show the zone's progress. Fails without a quorum, because nothing would progress.
fn watch(g: &GlobalArgs) -> Result<BackupWatch, Failure> {
    let client = daemon::still_running(g)?;
    client.need_majority().map_err(client_failed)?;
    let meter = Arc::new(Meter::default());
    meter.bytes.store(true, Ordering::Relaxed);
    let shown = ProgressDisplay::start(g, meter.clone(), |_| {});
    Ok(BackupWatch::new(Terminal { client, meter, shown, out: g.out() }))
}

struct Terminal {
    client: DaemonClient,
    meter: Arc<Meter>,
    shown: ProgressDisplay,
    out: Out,
}

impl Observer for Terminal {
    fn status(&self) -> Result<NodeStatus, Failure> {
        self.client.status().map_err(client_failed)
    }

    fn need_majority(&self) -> Result<(), Failure> {
        self.client.need_majority().map_err(client_failed)
    }

    fn say(&self, line: &Text) {
        self.out.say(line);
    }

    fn warn(&self, line: &Text) {
        self.shown.clear();
        self.out.warn(line);
    }

    fn label(&self, label: Text) {
        self.meter.label(label);
    }

    fn bytes(&self, done: u64, total: u64) {
        self.meter.total.store(total, Ordering::Relaxed);
        self.meter.done.store(done, Ordering::Relaxed);
    }
}
