//! The end of a backup: it says what waits for a person, and without a daemon it does the zone's own prune.

use std::sync::Arc;

use zoneward_backup::repack::dead_data::DeadData;
use zoneward_backup::repack::plan::unfinished;
use zoneward_backup::repack::turns::TurnFlag;
use zoneward_backup::repack::{own_max_waste, readers};
use zoneward_backup::retention::unkept;
use zoneward_backup::work::synthetic::{resume_prune, synthesize};
use zoneward_consensus::model::Checkpoint;
use zoneward_ops::backups::waiting_for_room;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::units::{bytes, plural};
use zoneward_ops::words::holds::{hold_text, way_on};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;

use super::{context, threads, turns, with_progress};
use crate::cli::GlobalArgs;
use crate::output::Out;

/// Nothing here changes the result of the backup. After a failure there is a prune only if the target was full.
pub fn after_backup(g: &GlobalArgs, out: Out, zone: &mut Zone, failure: Option<&Failure>) {
    let is_unfinished = failure.is_none_or(|f| f.is(table::CHECKPOINT_STUCK));
    if is_unfinished && !waiting_for_room(&context(g, zone)).is_empty() {
        out.warn(zoneward_ops::room_advice::make_room());
    }
    if failure.is_some_and(|f| !f.is(table::TARGET_FULL)) {
        return;
    }
    super::revert_if_due(g, zone);
    if let Some((count, hold)) = unkept(zone.state()).waits {
        let count = plural(count as u64, "backup", "backups");
        let why = hold_text(zone.state(), &hold);
        out.warn(format!("the zone's rules cannot forget {count}: {why}. To go on: {}", way_on(&hold)));
    }
    if !zone.has_workers()
        && let Err(f) = prune(g, out, zone)
    {
        out.warn(format!("no room was freed: {}", f.what));
    }
}

fn prune(g: &GlobalArgs, out: Out, zone: &mut Zone) -> Result<(), Failure> {
    // A typed prune has paused for this backup, and goes on by itself. A backup that waits prunes when it is done.
    if TurnFlag::Pruning.is_set(zone.home.dir()) || TurnFlag::BackupWaits.is_set(zone.home.dir()) {
        return Ok(());
    }
    let max_waste = Some(own_max_waste(zone.state()));
    let cut = unfinished(zone.state());
    let is_manual = cut.and_then(|c| c.rewrite.as_ref()).is_some_and(|r| r.max_waste != max_waste);
    let only_lacks_copies = cut.is_some_and(Checkpoint::has_finished_tasks);
    if is_manual && !only_lacks_copies && !zone.state().policy.auto_prune {
        out.say("a prune was cut, and no room is freed until it ends: zoneward prune --apply");
        return Ok(());
    }
    let cut = cut.map(|c| c.id);
    let mut dead = DeadData::of_home(zone, true)?.unwrap_or_default();
    if (cut.is_some() || dead.calls_for_prune(zone.state())) && !readers::any(&zone.home) {
        let _pruning = turns::announce(g, zone);
        let before = stored(zone);
        let frees = is_manual || (zone.state().policy.auto_prune && dead.due(zone.state()).is_some());
        let mut run = |p: &Arc<PackProgress>| match cut {
            Some(checkpoint) => resume_prune(zone, checkpoint, threads(), p),
            None => synthesize(zone, CheckpointId::random(), max_waste, None, threads(), p),
        };
        // In JSON, the result of the backup stays the last line.
        let made = match g.json {
            true => run(&Arc::new(PackProgress { stop: zoneward_ops::interrupt::stop(), ..PackProgress::default() }))?,
            false => with_progress(g, run)?,
        };
        // The backup that it gave way to resumes it.
        let Some(made) = made else { return Ok(()) };
        for f in &made.settled.failed {
            out.warn(f);
        }
        if made.is_waiting {
            return Ok(());
        }
        if let Some(why) = &made.rewritten.unmoved_why {
            out.warn(format!(
                "{} could not be moved, so their sectors stay: {why}",
                bytes(made.rewritten.unmoved_bytes)
            ));
        }
        let freed = bytes(before.saturating_sub(stored(zone)));
        out.say(match frees {
            true => format!("backup {} was made by a prune, which freed {freed}", made.seq),
            false => format!("backup {} was made by a prune, which merged small sectors", made.seq),
        });
        dead = DeadData::of_home(zone, false)?.unwrap_or(dead);
    }
    if let Some(due) = dead.left_to_a_person(zone.state()) {
        let command = zoneward_ops::room_advice::prune_command(due.is_much);
        out.say(format!("a prune would free about {}: {command}", bytes(due.freed)));
    }
    Ok(())
}

/// The bytes of all stored copies.
fn stored(zone: &Zone) -> u64 {
    zone.state().copies.values().filter(|c| c.is_stored()).map(|c| c.stored_len).sum()
}
