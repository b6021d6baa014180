//! The driver of a state directory without a daemon: the command does the work, and shows its progress.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_backup::heads::system::publish_all;
use zoneward_backup::packing::PackEvent;
use zoneward_backup::repack::prune_yield::PriorityFlag;
use zoneward_backup::work::checkpoint::{self, BackupReport, BackupRequest};
use zoneward_backup::work::foreground::{self, SettleReport};
use zoneward_backup::work::synthetic::{resume_prune, synthesize};
use zoneward_model::records::Source;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::process::machine::threads;
use zoneward_ops::retention::prune::is_given_up;
use zoneward_restore::history::{History, QueryProgress};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::{chain, dropped};

use super::{Driver, Rewrite, automatic_prune, drills};
use crate::cli::{BackupArgs, GlobalArgs};
use crate::commands::backup::offline;
use crate::commands::storage::forget::add_tags;
use crate::progress::{Meter, ProgressDisplay, while_packing};
use crate::summary::BackupSummary;

pub(crate) struct Foreground<'a>(pub &'a GlobalArgs);

impl Foreground<'_> {
    pub fn run_backup(&self, zone: &mut Zone, request: &BackupRequest) -> Result<BackupReport, Failure> {
        Ok(while_packing(self.0, |progress, tell| checkpoint::backup(zone, request, progress, tell))?)
    }
}

impl Driver for Foreground<'_> {
    fn need_majority(&self, zone: &Zone) -> Result<(), Failure> {
        Ok(zone.must_decide_alone()?)
    }

    fn is_cut_off(&self, zone: &Zone, failure: &Failure) -> bool {
        zone.state().awaits_upgrade() && failure.is(table::NO_LEADER)
    }

    fn can_read(&self, zone: &Zone, source: &Source) -> bool {
        zone.state().can_read(zone.node(), source) && (!zone.is_offline() || source.is_only_on(zone.node()))
    }

    fn backup(
        &self,
        zone: &mut Zone,
        a: &BackupArgs,
        request: &BackupRequest,
    ) -> Result<(BackupSummary, Vec<CheckpointId>), Failure> {
        offline::refuse_shared(zone, &request.sources)?;
        let report = self.run_backup(zone, request)?;
        let mut summary = BackupSummary::of_report(&report);
        if zone.is_offline() {
            // The record must have the tags.
            add_tags(self.0, zone, report.checkpoint.as_slice(), &a.tag)?;
            summary.failed.push(offline::finish(zone)?);
        }
        Ok((summary, report.checkpoint.into_iter().collect()))
    }

    fn rewrite(&self, zone: &mut Zone, rewrite: Rewrite) -> Result<Option<BackupSummary>, Failure> {
        let Rewrite { checkpoint, max_waste, owner } = rewrite;
        let made = with_progress(self.0, |p| synthesize(zone, checkpoint, max_waste, owner, threads(), p))?;
        Ok(made.map(BackupSummary::of_synthetic))
    }

    fn resume_prune(&self, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Option<BackupSummary>, Failure> {
        if is_given_up(zone.state(), checkpoint) {
            return Err(Failure::new(table::CHECKPOINT_GIVEN_UP, "the backup was cancelled in the meantime"));
        }
        let made = with_progress(self.0, |p| resume_prune(zone, checkpoint, threads(), p))?;
        Ok(made.map(BackupSummary::of_synthetic))
    }

    fn interrupted(&self, zone: &Zone) -> Vec<CheckpointId> {
        zone.state().running_all().iter().map(|c| c.id).collect()
    }

    /// A state directory that is too full for the file must not stop a prune.
    fn announce_prune(&self, zone: &Zone) -> Option<File> {
        PriorityFlag::Pruning.set(zone.home.dir()).inspect_err(|e| self.0.out().warn(chain(e))).ok()
    }

    fn tidy(&self, zone: &mut Zone) -> Result<(), Failure> {
        Ok(foreground::tidy(zone)?)
    }

    fn finish_pending_work(&self, zone: &mut Zone) -> Result<Option<SettleReport>, Failure> {
        with_progress(self.0, |p| foreground::tidy(zone).and_then(|()| foreground::settle(zone, threads(), p)))
            .map(Some)
    }

    fn publish(&self, zone: &mut Zone) -> Vec<String> {
        publish_all(zone)
    }

    fn prune_if_due(&self, zone: &mut Zone) -> Result<(), Failure> {
        automatic_prune::prune(self.0, zone)
    }

    fn index_and_drill(&self, zone: Zone, sources: &[SourceId]) {
        let due = drills::due(&zone, sources);
        index(self.0, zone);
        drills::make(self.0, self.0.out(), &due);
    }
}

pub(super) fn with_progress<T>(
    g: &GlobalArgs,
    run: impl FnOnce(&Arc<PackProgress>) -> Result<T, ZoneError>,
) -> Result<T, Failure> {
    while_packing(g, |progress, tell| {
        tell(PackEvent::Doing("rewriting".into()));
        Ok(run(progress)?)
    })
}

/// Indexes long catalogs. This comes after the result, so that it may be interrupted at any time.
fn index(g: &GlobalArgs, zone: Zone) {
    if !History::watched(&zone, Arc::default()).lacks_index() {
        return;
    }
    // The result is printed, so other commands may have the state directory.
    let home = zone.home.dir().to_owned();
    drop(zone);
    let watch = Arc::new(QueryProgress { stop: zoneward_ops::process::interrupt::stop(), ..QueryProgress::default() });
    let meter = Arc::new(Meter::default());
    let seen = watch.clone();
    meter.label(t!("indexing the file names"));
    let refresh = move |m: &Meter| {
        m.done.store(seen.done.load(Ordering::Relaxed) as u64, Ordering::Relaxed);
        m.total.store(seen.total.load(Ordering::Relaxed) as u64, Ordering::Relaxed);
    };
    // In JSON, the result stays the last line.
    let _shown = (!g.json).then(|| ProgressDisplay::start(g, meter, refresh));
    let done = Zone::read_only_without_targets(&home).map(|zone| History::watched(&zone, watch).index_ahead(threads()));
    dropped("index the catalogs of a checkpoint", done);
}
