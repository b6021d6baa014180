//! `prune`, and `backup --synthetic`: a checkpoint made of what is stored.
//!
//! Forgotten backups free little room by themselves: their sectors also hold data that others need. A prune repacks
//! that data, and the old sectors are then deleted for good. So it only shows its plan unless `--apply` is given, and a
//! prune that deletes much also needs the owner's passphrase. An unfinished prune goes on first, and the check for
//! "much" is then made on what is left.

mod revert;
mod turns;
mod unreferenced;
mod upkeep;

use std::sync::Arc;
use std::time::Instant;

use zoneward_backup::journal::room;
use zoneward_backup::packing::PackEvent;
use zoneward_backup::repack::awaited::{waiting_message, waits_as_planned};
use zoneward_backup::repack::plan::unfinished;
use zoneward_backup::repack::{PrunePreview, outlook, was_last_prune_refused};
use zoneward_backup::work::foreground;
use zoneward_backup::work::synthetic::{resume_prune, synthesize};
use zoneward_consensus::command::Command;
use zoneward_consensus::owner::{OwnerAct, OwnerWord};
use zoneward_consensus::redundancy::awaited_targets;
use zoneward_ops::backups;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::retention::{owner_word, prune};
use zoneward_ops::units::{bytes, plural};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::backup::via_daemon;
use super::keys::{UnlockedKeys, unlock};
use super::{context, open, threads};
use crate::cli::{GlobalArgs, PruneArgs};
use crate::output::Out;
use crate::progress::while_packing;
use crate::summary::BackupSummary;

pub(super) use revert::revert_if_due;
pub(super) use turns::open_for_backup;
pub(super) use upkeep::after_backup;

/// The most rounds of a prune on targets that are short of room. Each has more room than the one before.
const ROUNDS_MAX: usize = 32;
const PART: &str = "room was short, so only a part is freed. For the rest: zoneward prune --apply --owner";
const MOMENTS: &str = "the moments since the last backup may not fit on any target. If they still do not after \
    zoneward prune --apply --owner, the next backup gives them up";

pub fn prune(g: &GlobalArgs, out: Out, a: &PruneArgs) -> Result<i32, Failure> {
    zoneward_ops::recover::refuse_while_pending(&super::home(g)?)?;
    let mut zone = open(g)?;
    if a.cancel {
        return unreferenced::cancel(g, out, &mut zone);
    }
    if a.unreferenced {
        return unreferenced::free(g, out, &mut zone, a.apply);
    }
    if a.apply {
        prune::refuse_while_served(zone.home.dir())?;
    }
    let _pruning = if a.apply { turns::announce(g, &zone) } else { None };
    let is_begun = unfinished(zone.state()).is_some();
    if is_begun {
        out.say("an earlier prune is unfinished, and goes on first");
    }
    let seen = outlook(&zone, a.max_waste)?;
    tell(out, &seen, a.max_waste);
    if !seen.blocked_by.is_empty() {
        let names = zone.state().target_names(&seen.blocked_by).join(", ");
        let len = bytes(seen.blocked_bytes);
        out.say(format!("about {len} more can be freed once target {names} can take new data again"));
    }
    for (device, len) in &seen.held {
        let device = zone.state().label(*device);
        let len = bytes(*len);
        out.say(format!("{len} stay as they are until {device} is back or removed: it may be building on them"));
    }
    // Another device may have more moments than the targets show.
    let has_waiting = zone.state().has_moments() && !backups::waiting_for_room(&context(g, &mut zone)).is_empty();
    let is_cramped = has_waiting || room::is_short(&zone);
    if is_cramped {
        out.warn(MOMENTS);
    }
    // The checkpoint of a prune carries the owner's word for that.
    let gives_word = is_cramped && a.apply && a.owner;
    if seen.is_empty() && !gives_word && !is_begun {
        let left = match a.apply && !zone.has_workers() {
            true => finish_pending_work(g, &mut zone)?,
            false => foreground::SettleReport::default(),
        };
        out.json(&document(&seen, None));
        out.say("there is nothing to free");
        for f in &left.failed {
            out.warn(f);
        }
        return Ok(if left.failed.is_empty() { 0 } else { exit::INCOMPLETE });
    }
    if a.apply && !is_begun {
        demand_owner(&seen, a)?;
    }
    if !a.apply {
        out.json(&document(&seen, None));
        out.say(match seen.is_much() {
            true => "--apply --owner does it: only the owner may delete so much",
            false => "--apply does it",
        });
        return Ok(0);
    }
    let owner = if a.owner { Some(unlock(g, &zone)?) } else { None };
    backups::separate(&context(g, &mut zone))?;
    let started = Instant::now();
    let lacks_room = zone.has_workers() && seen.lacks_room();
    let (mut zone, mut made) = finish_earlier(g, zone)?;
    let mut is_waiting = !awaited_targets(zone.state()).is_empty();
    if is_waiting
        && seen.over > 0
        && let Some(checkpoint) = zone.state().pruning().map(|c| c.id)
    {
        // Deleting checkpoints frees space at once, and must not wait for a target.
        zone.propose(Command::AbandonCheckpoint { checkpoint })?;
        is_waiting = false;
    }
    if is_begun && !is_waiting {
        // That one had its own limits, and more may have been forgotten since.
        let left = outlook(&zone, a.max_waste)?;
        demand_owner(&left, a)?;
        if gives_word || !left.is_empty() {
            made = None;
        }
    }
    let (mut zone, made) = match made {
        Some(made) => (zone, made),
        None => in_rounds(g, zone, a.max_waste, owner.as_ref())?,
    };
    let seconds = started.elapsed().as_secs_f64();
    for line in prune::awaited_readers(&context(g, &mut zone)) {
        out.warn(line);
    }
    if waits_as_planned(zone.state())
        && let Some(message) = waiting_message(zone.state())
    {
        out.say(message);
    }
    if made.rewritten.is_some() {
        return Ok(made.tell_with(out, zone.state(), seconds, &document(&seen, Some((&made, seconds)))));
    }
    // Daemons did the work. Scripts rely on getting the document of a backup then.
    let code = made.tell(out, zone.state(), seconds);
    out.say("the space is freed once all targets are up to date; zoneward status --all shows what is left to do");
    if lacks_room {
        out.warn(PART);
    }
    Ok(code)
}

/// Does the deletions, copies and heads that are due, where no daemon does.
fn finish_pending_work(g: &GlobalArgs, zone: &mut Zone) -> Result<foreground::SettleReport, Failure> {
    with_progress(g, |p| foreground::tidy(zone).and_then(|()| foreground::settle(zone, threads(), p)))
}

fn demand_owner(seen: &PrunePreview, a: &PruneArgs) -> Result<(), Failure> {
    if seen.is_much() && !a.owner {
        return Err(Failure::new(table::FORGET_NEEDS_OWNER, "this waits for the owner")
            .why(format!("{} of {} would be deleted", bytes(seen.freed()), bytes(seen.bytes())))
            .help("confirm with the owner's passphrase: add --owner"));
    }
    Ok(())
}

/// Finishes an unfinished prune. `None`: there is none, or it had to be given up.
fn finish_earlier(g: &GlobalArgs, mut zone: Zone) -> Result<(Zone, Option<BackupSummary>), Failure> {
    let Some(checkpoint) = unfinished(zone.state()).map(|c| c.id) else { return Ok((zone, None)) };
    match resume(g, &mut zone, checkpoint) {
        Ok(made) => to_the_end(g, zone, checkpoint, made).map(|(zone, made)| (zone, Some(made))),
        Err(f) if (!zone.has_workers() || was_last_prune_refused(zone.state())) && is_given_up(&zone, checkpoint) => {
            g.out().warn(format!("the earlier prune is given up: {}", f.what));
            Ok((zone, None))
        }
        Err(f) => Err(f),
    }
}

fn is_given_up(zone: &Zone, checkpoint: CheckpointId) -> bool {
    !zone.state().checkpoints.get(&checkpoint).is_some_and(|c| c.is_running() || c.is_complete())
}

/// Resumes a prune each time that it has given way to backups.
fn to_the_end(
    g: &GlobalArgs,
    mut zone: Zone,
    checkpoint: CheckpointId,
    mut made: Option<BackupSummary>,
) -> Result<(Zone, BackupSummary), Failure> {
    loop {
        if let Some(made) = made {
            return Ok((zone, made));
        }
        zone = turns::let_backups_pass(g, zone)?;
        made = resume(g, &mut zone, checkpoint)?;
    }
}

fn resume(g: &GlobalArgs, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Option<BackupSummary>, Failure> {
    if zone.has_workers() {
        return via_daemon::wait_for(g, zone, checkpoint).map(Some);
    }
    if is_given_up(zone, checkpoint) {
        return Err(Failure::new(table::CHECKPOINT_GIVEN_UP, "the backup was given up meanwhile"));
    }
    Ok(with_progress(g, |p| resume_prune(zone, checkpoint, threads(), p))?.map(BackupSummary::of_synthetic))
}

/// Prunes. Where room is short it frees some first, and goes on with that. Without the owner there is one round.
fn in_rounds(
    g: &GlobalArgs,
    zone: Zone,
    max_waste: u8,
    owner: Option<&UnlockedKeys>,
) -> Result<(Zone, BackupSummary), Failure> {
    let begin = |zone: &mut Zone| {
        let checkpoint = CheckpointId::random();
        let word =
            owner.map(|owner| owner_word(&owner.keys, zone.state(), OwnerAct::Prune { checkpoint })).transpose()?;
        rewrite(g, zone, checkpoint, Some(max_waste), word).map(|made| (checkpoint, made))
    };
    let is_refused = |f: &Failure| f.is(table::TARGET_FULL) || f.is(table::CHECKPOINT_GIVEN_UP);
    let round = |mut zone: Zone| {
        let (checkpoint, made) = match begin(&mut zone) {
            // A target that does not tell its free space has refused a copy. The next prune moves as little as it can.
            Err(f) if is_refused(&f) && was_last_prune_refused(zone.state()) => begin(&mut zone)?,
            begun => begun?,
        };
        to_the_end(g, zone, checkpoint, made)
    };
    let is_part = |made: &BackupSummary| {
        made.unfinished.is_none() && made.rewritten.as_ref().is_some_and(|r| r.is_part && r.unmoved_bytes == 0)
    };
    let (mut zone, mut made) = round(zone)?;
    for _ in 1..ROUNDS_MAX {
        if !is_part(&made) || owner.is_none() {
            break;
        }
        let before = made;
        (zone, made) = round(zone)?;
        made.sectors += before.sectors;
        made.stored_bytes += before.stored_bytes;
    }
    if is_part(&made) {
        g.out().warn(PART);
    }
    Ok((zone, made))
}

/// `backup --synthetic`.
pub fn synthetic(g: &GlobalArgs, out: Out, zone: &mut Zone) -> Result<i32, Failure> {
    let checkpoint = CheckpointId::random();
    if zone.state().complete().is_empty() {
        return Err(
            Failure::new(table::NO_SUCH_CHECKPOINT, "there is no finished backup yet").help("zoneward backup PATH")
        );
    }
    if !zone.has_workers() && unfinished(zone.state()).is_some() {
        return Err(Failure::new(table::CONFLICT, "an earlier prune is unfinished, and goes on first")
            .help("zoneward prune --apply"));
    }
    let started = Instant::now();
    let made = rewrite(g, zone, checkpoint, None, None)?.ok_or(ZoneError::Interrupted)?;
    Ok(made.tell(out, zone.state(), started.elapsed().as_secs_f64()))
}

/// Makes a synthetic checkpoint, or has the daemons make it. `None`: a prune has given way to a backup.
fn rewrite(
    g: &GlobalArgs,
    zone: &mut Zone,
    checkpoint: CheckpointId,
    max_waste: Option<u8>,
    owner: Option<OwnerWord>,
) -> Result<Option<BackupSummary>, Failure> {
    if zone.has_workers() {
        prune::begin(&context(g, zone), checkpoint, max_waste, owner)?;
        return via_daemon::wait_for(g, zone, checkpoint).map(Some);
    }
    Ok(with_progress(g, |p| synthesize(zone, checkpoint, max_waste, owner, threads(), p))?
        .map(BackupSummary::of_synthetic))
}

fn with_progress<T>(
    g: &GlobalArgs,
    run: impl FnOnce(&Arc<PackProgress>) -> Result<T, ZoneError>,
) -> Result<T, Failure> {
    while_packing(g, |progress, tell| {
        tell(PackEvent::Doing("rewriting".into()));
        Ok(run(progress)?)
    })
}

fn tell(out: Out, seen: &PrunePreview, max_waste: u8) {
    let all = plural((seen.sectors.len() + seen.unneeded.len()) as u64, "sector", "sectors");
    out.say(format!("{all} of data, {}; about {} of that is dead", bytes(seen.bytes()), bytes(seen.dead())));
    if seen.over > 0 {
        out.say(format!(
            "the grace is over for {}: this prune deletes the data for good",
            plural(seen.over as u64, "forgotten backup", "forgotten backups")
        ));
    }
    if !seen.closed.is_empty() {
        out.say(format!(
            "{} only the owner can read: dead data in {} stays until a full backup, or a prune with --with-owner-key without a daemon",
            plural(seen.closed.len() as u64, "source", "sources"),
            if seen.closed.len() == 1 { "it" } else { "them" }
        ));
    }
    if !seen.unneeded.is_empty() {
        let n = plural(seen.unneeded.len() as u64, "sector", "sectors");
        out.say(format!("{n} that nothing needs can be deleted: {}", bytes(seen.unneeded_bytes)));
    }
    if !seen.leave.is_empty() {
        let n = plural(seen.leave.len() as u64, "sector", "sectors");
        out.say(format!(
            "{n} to repack, to leave at most {max_waste} % dead: about {} are freed, {} written again",
            bytes(seen.freed() - seen.unneeded_bytes),
            bytes(seen.moved())
        ));
    }
    if seen.merged > 0 {
        out.say(format!("{} of them are only merged, because many small sectors slow a restore down", seen.merged));
    }
}

fn document(seen: &PrunePreview, made: Option<(&BackupSummary, f64)>) -> serde_json::Value {
    serde_json::json!({
        "type": "summary", "schema": "zoneward.prune/1", "applied": made.is_some(),
        "bytes": seen.bytes(), "dead_bytes": seen.dead(), "freed_bytes": seen.freed(), "moved_bytes": seen.moved(),
        "sectors": (seen.sectors.len() + seen.unneeded.len()) as u64, "unneeded_sectors": seen.unneeded.len(), "closed_sources": seen.closed.len(),
        "rewritten_sectors": seen.leave.len(), "checkpoints_gone": seen.over, "needs_owner": seen.is_much(),
        "checkpoint": made.and_then(|(m, _)| m.checkpoint), "seconds": made.map(|(_, s)| s),
        "stored_bytes": made.map(|(m, _)| m.stored_bytes),
        "unmoved_bytes": made.and_then(|(m, _)| m.rewritten.as_ref()).map(|r| r.unmoved_bytes),
        "failed": made.map(|(m, _)| m.failed.clone()).unwrap_or_default(),
    })
}
