//! The zone's automatic prune, which follows a backup while no daemon runs.

use std::sync::Arc;

use zoneward_backup::repack::dead_data::DeadData;
use zoneward_backup::repack::plan::unfinished;
use zoneward_backup::repack::prune_yield::PriorityFlag;
use zoneward_backup::repack::{own_max_waste, readers};
use zoneward_backup::work::synthetic::{resume_prune, synthesize};
use zoneward_model::records::Checkpoint;
use zoneward_ops::errors::Failure;
use zoneward_ops::process::machine::threads;
use zoneward_ops::text::units::bytes;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;

use super::foreground::with_progress;
use super::{Driver, Foreground};
use crate::cli::GlobalArgs;

pub(super) fn prune(g: &GlobalArgs, zone: &mut Zone) -> Result<(), Failure> {
    let out = g.out();
    // A manual prune has paused for this backup, and resumes by itself. A waiting backup prunes when it is done.
    if PriorityFlag::Pruning.is_set(zone.home.dir()) || PriorityFlag::BackupWaits.is_set(zone.home.dir()) {
        return Ok(());
    }
    let max_waste = Some(own_max_waste(zone.state()));
    let cut = unfinished(zone.state());
    let is_manual = cut.and_then(|c| c.rewrite.as_ref()).is_some_and(|r| r.max_waste != max_waste);
    let only_lacks_copies = cut.is_some_and(Checkpoint::has_finished_tasks);
    if is_manual && !only_lacks_copies && !zone.state().policy.auto_prune {
        out.say("a prune was interrupted, and no space is freed until it completes: zoneward prune --apply");
        return Ok(());
    }
    let cut = cut.map(|c| c.id);
    let mut dead = DeadData::of_home(zone, true)?.unwrap_or_default();
    if (cut.is_some() || dead.calls_for_prune(zone.state())) && !readers::any(&zone.home) {
        let _pruning = Foreground(g).announce_prune(zone);
        let before = stored(zone);
        let frees = is_manual || (zone.state().policy.auto_prune && dead.due(zone.state()).is_some());
        let mut run = |p: &Arc<PackProgress>| match cut {
            Some(checkpoint) => resume_prune(zone, checkpoint, threads(), p),
            None => synthesize(zone, CheckpointId::random(), max_waste, None, threads(), p),
        };
        // In JSON, the result of the backup stays the last line.
        let made = match g.json {
            true => run(&Arc::new(PackProgress {
                stop: zoneward_ops::process::interrupt::stop(),
                ..PackProgress::default()
            }))?,
            false => with_progress(g, run)?,
        };
        // The backup that it yielded to resumes it.
        let Some(made) = made else { return Ok(()) };
        for f in &made.settled.failed {
            out.warn(f);
        }
        if made.is_waiting {
            return Ok(());
        }
        if let Some(why) = &made.rewritten.unmoved_why {
            out.warn(t!(
                "{} could not be moved, so the sectors that hold this data are kept: {why}",
                bytes(made.rewritten.unmoved_bytes)
            ));
        }
        let freed = bytes(before.saturating_sub(stored(zone)));
        out.say(match frees {
            true => t!("checkpoint {} was created by a prune, which freed {freed}", made.seq),
            false => t!("checkpoint {} was created by a prune, which merged small sectors", made.seq),
        });
        dead = DeadData::of_home(zone, false)?.unwrap_or(dead);
    }
    if let Some(due) = dead.left_to_a_person(zone.state()) {
        let command = zoneward_ops::text::space_advice::prune_command(due.is_much);
        out.say(t!("a prune would free about {}: {command:t}", bytes(due.freed)));
    }
    Ok(())
}

/// The bytes of all stored copies.
fn stored(zone: &Zone) -> u64 {
    zone.state().copies.values().filter(|c| c.is_stored()).map(|c| c.stored_len).sum()
}
