//! `prune`, and `backup --synthetic`: a checkpoint made of what is stored.
//!
//! Forgotten backups free little space by themselves: their sectors also hold data that others need. A prune repacks
//! that data, and the old sectors are then deleted for good. So it only shows its plan unless `--apply` is given, and a
//! prune that deletes much also needs the owner's passphrase. An unfinished prune goes on first, and the check for
//! "much" is then made on what is left.

mod prune_yield;
mod revert;
mod unreferenced;

use std::time::Instant;

use zoneward_backup::journal::space;
use zoneward_backup::repack::awaited_copies::{waiting_message, waits_as_planned};
use zoneward_backup::repack::plan::unfinished;
use zoneward_backup::repack::{PrunePreview, outlook, was_last_prune_refused};
use zoneward_backup::retention::unkept;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::records::State;
use zoneward_model::retention::redundancy::awaited_targets;
use zoneward_ops::access::keys::UnlockedKeys;
use zoneward_ops::backups;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::i18n::retention_holds::{hold_text, way_on};
use zoneward_ops::retention::{all_in_grace, owner_word, prune};
use zoneward_ops::text::units::{bytes, plural};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::cli::{GlobalArgs, PruneArgs};
use crate::commands::access::keys::unlock;
use crate::commands::driver::{self, Rewrite};
use crate::commands::{context, open};
use crate::output::Out;
use crate::summary::BackupSummary;

pub(crate) use prune_yield::open_for_backup;
pub(crate) use revert::revert_if_due;

/// The most rounds of a prune on targets that are short of space. Each has more space than the one before.
const ROUNDS_MAX: usize = 32;
const PART: &str = "there was not enough free space, so only part of the data was pruned. To prune the rest: \
     zoneward prune --apply --owner";
const MOMENTS: &str = "the recovery points since the last backup may not fit on any target. If they still do not fit \
     after zoneward prune --apply --owner, the next backup discards them";

pub fn prune(g: &GlobalArgs, out: Out, a: &PruneArgs) -> Result<i32, Failure> {
    zoneward_ops::zone::recover::refuse_while_pending(&crate::commands::home(g)?)?;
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
    let driver = driver::of(g, &zone);
    let _pruning = if a.apply { driver.announce_prune(&zone) } else { None };
    let is_begun = unfinished(zone.state()).is_some();
    if is_begun {
        out.say("an earlier prune is unfinished, and is resumed first");
    }
    let seen = outlook(&zone, a.max_waste)?;
    tell(out, &seen, a.max_waste);
    tell_grace(out, zone.state());
    if !seen.blocked_by.is_empty() {
        let names = zone.state().target_names(&seen.blocked_by).join(", ");
        let len = bytes(seen.blocked_bytes);
        out.say(t!("about {len} more can be freed once target {names} accepts new data again"));
    }
    for (device, len) in &seen.held {
        let device = zone.state().label(*device);
        let len = bytes(*len);
        out.say(t!(
            "{len} cannot be freed until {device} is back online or removed: its backups may depend on this data"
        ));
    }
    // Another node may have more recovery points than targets show.
    let has_waiting = zone.state().has_moments() && !backups::waiting_for_space(&context(g, &mut zone)).is_empty();
    let is_cramped = has_waiting || space::is_short(&zone);
    if is_cramped {
        out.warn(MOMENTS);
    }
    // The checkpoint of a prune carries the owner's approval for that.
    let gives_word = is_cramped && a.apply && a.owner;
    if seen.is_empty() && !gives_word && !is_begun {
        let left = if a.apply { driver.finish_pending_work(&mut zone)? } else { None }.unwrap_or_default();
        if a.apply {
            super::erase::after_command(g, &mut zone);
        }
        out.json(&document(&seen, None));
        out.say("there is nothing to free");
        for f in &left.failed {
            out.warn(f);
        }
        return Ok(if left.failed.is_empty() { 0 } else { exit::INCOMPLETE });
    }
    if a.apply && !is_begun {
        prune::demand_owner(&seen, a.owner)?;
    }
    if !a.apply {
        out.json(&document(&seen, None));
        out.say(match seen.is_much() {
            true => "add --apply --owner to prune: only the owner may delete this much data",
            false => "add --apply to prune",
        });
        return Ok(0);
    }
    let owner = if a.owner { Some(unlock(g, &zone)?) } else { None };
    backups::separate(&context(g, &mut zone))?;
    let started = Instant::now();
    let (mut zone, mut made) = finish_earlier(g, zone)?;
    let mut is_waiting = !awaited_targets(zone.state()).is_empty();
    if is_waiting
        && seen.over + seen.versions_over > 0
        && let Some(checkpoint) = zone.state().pruning().map(|c| c.id)
    {
        // Deleting checkpoints frees space at once, and must not wait for a target.
        zone.propose(Command::AbandonCheckpoint { checkpoint })?;
        is_waiting = false;
    }
    if is_begun && !is_waiting {
        // That one had its own limits, and more may have been forgotten since.
        let left = outlook(&zone, a.max_waste)?;
        prune::demand_owner(&left, a.owner)?;
        if gives_word || !left.is_empty() {
            made = None;
        }
    }
    let (mut zone, made) = match made {
        Some(made) => (zone, made),
        None => in_rounds(g, zone, a.max_waste, owner.as_ref())?,
    };
    let seconds = started.elapsed().as_secs_f64();
    super::erase::after_command(g, &mut zone);
    for line in prune::awaited_readers(&context(g, &mut zone)) {
        out.warn(line);
    }
    if waits_as_planned(zone.state())
        && let Some(message) = waiting_message(zone.state())
    {
        out.say(message);
    }
    if made.rewritten.is_some() {
        return Ok(made.report_with(out, zone.state(), seconds, &document(&seen, Some((&made, seconds)))));
    }
    // Daemons did the work. Scripts rely on getting the document of a backup then.
    let code = made.tell(out, zone.state(), seconds);
    out.say("the space is freed once all targets are up to date; zoneward status --all shows what is left to do");
    if seen.lacks_space() {
        out.warn(PART);
    }
    Ok(code)
}

/// Finishes an unfinished prune. `None`: there is none, or it had to be abandoned.
fn finish_earlier(g: &GlobalArgs, mut zone: Zone) -> Result<(Zone, Option<BackupSummary>), Failure> {
    let Some(checkpoint) = unfinished(zone.state()).map(|c| c.id) else { return Ok((zone, None)) };
    let driver = driver::of(g, &zone);
    let was_interrupted = driver.interrupted(&zone).contains(&checkpoint);
    match driver.resume_prune(&mut zone, checkpoint) {
        Ok(made) => to_the_end(g, zone, checkpoint, made).map(|(zone, made)| (zone, Some(made))),
        Err(f)
            if (was_interrupted || was_last_prune_refused(zone.state()))
                && prune::is_given_up(zone.state(), checkpoint) =>
        {
            g.out().warn(t!("the earlier prune was abandoned: {}", f.what));
            Ok((zone, None))
        }
        Err(f) => Err(f),
    }
}

/// Resumes a prune each time it has yielded to backups.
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
        zone = prune_yield::let_backups_pass(g, zone)?;
        made = driver::of(g, &zone).resume_prune(&mut zone, checkpoint)?;
    }
}

/// Prunes. If space is short it frees some first, and continues with that. Without the owner there is one round.
fn in_rounds(
    g: &GlobalArgs,
    zone: Zone,
    max_waste: u8,
    owner: Option<&UnlockedKeys>,
) -> Result<(Zone, BackupSummary), Failure> {
    let begin = |zone: &mut Zone| {
        let checkpoint = CheckpointId::random();
        let word =
            owner.map(|owner| owner_word(&owner.keys, zone.state(), OwnerAction::Prune { checkpoint })).transpose()?;
        let rewrite = Rewrite { checkpoint, max_waste: Some(max_waste), owner: word };
        driver::of(g, zone).rewrite(zone, rewrite).map(|made| (checkpoint, made))
    };
    let is_refused = |f: &Failure| f.is(table::TARGET_FULL) || f.is(table::CHECKPOINT_GIVEN_UP);
    let round = |mut zone: Zone| {
        let (checkpoint, made) = match begin(&mut zone) {
            // A target that does not report free space has refused a copy. The next prune moves as little as it can.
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
        return Err(Failure::new(table::NO_SUCH_CHECKPOINT, "there is no completed checkpoint yet")
            .help("zoneward backup PATH"));
    }
    let driver = driver::of(g, zone);
    if unfinished(zone.state()).is_some_and(|prune| driver.interrupted(zone).contains(&prune.id)) {
        return Err(Failure::new(table::CONFLICT, "an earlier prune is unfinished, and is resumed first")
            .help("zoneward prune --apply"));
    }
    let started = Instant::now();
    let made =
        driver.rewrite(zone, Rewrite { checkpoint, max_waste: None, owner: None })?.ok_or(ZoneError::Interrupted)?;
    Ok(made.tell(out, zone.state(), started.elapsed().as_secs_f64()))
}

/// Reports what needs user action, and prunes if due. Nothing here changes the result of the backup. After a failure
/// there is a prune only if the target was full.
pub(crate) fn after_backup(g: &GlobalArgs, out: Out, zone: &mut Zone, failure: Option<&Failure>) {
    let is_unfinished = failure.is_none_or(|f| f.is(table::CHECKPOINT_STUCK));
    if is_unfinished && !backups::waiting_for_space(&context(g, zone)).is_empty() {
        out.warn(zoneward_ops::text::space_advice::make_space());
    }
    if failure.is_some_and(|f| !f.is(table::TARGET_FULL)) {
        return;
    }
    revert_if_due(g, zone);
    if let Some((count, hold)) = unkept(zone.state()).waits {
        let count = plural(count as u64, "checkpoint", "checkpoints");
        let why = hold_text(zone.state(), &hold);
        out.warn(t!("the retention policy cannot forget {count}: {why}. To continue: {}", way_on(&hold)));
    }
    if let Err(f) = driver::of(g, zone).prune_if_due(zone) {
        out.warn(t!("no space was freed: {}", f.what));
    }
    super::erase::after_command(g, zone);
}

fn tell(out: Out, seen: &PrunePreview, max_waste: u8) {
    let all = plural((seen.sectors.len() + seen.unneeded.len()) as u64, "sector", "sectors");
    out.say(t!("{all} of data, {}; about {} of that is unused", bytes(seen.bytes()), bytes(seen.dead())));
    if seen.over > 0 {
        out.say(t!(
            "the grace period has ended for {}: this prune deletes the data permanently",
            plural(seen.over as u64, "forgotten checkpoint", "forgotten checkpoints")
        ));
    }
    if seen.versions_over > 0 {
        out.say(t!(
            "the grace period has ended for {}: this prune deletes the data permanently",
            plural(seen.versions_over as u64, "forgotten version", "forgotten versions")
        ));
    }
    if !seen.closed.is_empty() {
        out.say(t!(
            "{} can be read only by the owner: unused data in {:t} remains until a full backup, or a prune with \
             --with-owner-key while no daemon is running",
            plural(seen.closed.len() as u64, "source", "sources"),
            if seen.closed.len() == 1 { "it" } else { "them" }
        ));
    }
    if !seen.unneeded.is_empty() {
        let n = plural(seen.unneeded.len() as u64, "sector", "sectors");
        out.say(t!("{n} can be deleted (no longer needed): {}", bytes(seen.unneeded_bytes)));
    }
    if !seen.leave.is_empty() {
        let n = plural(seen.leave.len() as u64, "sector", "sectors");
        out.say(t!(
            "{n} to repack, to leave at most {max_waste} % unused: frees about {}, rewrites {}",
            bytes(seen.freed() - seen.unneeded_bytes),
            bytes(seen.moved())
        ));
    }
    if seen.merged > 0 {
        out.say(t!("{} of them are only merged, because many small sectors slow down restores", seen.merged));
    }
}

/// Names what is forgotten and cannot be freed yet.
fn tell_grace(out: Out, state: &State) {
    let waiting = all_in_grace(state);
    let say = |what: Text| out.say(t!("still in the grace period: {what}. A later prune frees that data"));
    if !waiting.checkpoints.is_empty() {
        say(plural(waiting.checkpoints.len() as u64, "forgotten checkpoint", "forgotten checkpoints"));
    }
    if !waiting.versions.is_empty() {
        say(plural(waiting.versions.len() as u64, "forgotten version", "forgotten versions"));
    }
}

fn document(seen: &PrunePreview, made: Option<(&BackupSummary, f64)>) -> serde_json::Value {
    serde_json::json!({
        "type": "summary", "schema": "zoneward.prune/1", "applied": made.is_some(),
        "bytes": seen.bytes(), "dead_bytes": seen.dead(), "freed_bytes": seen.freed(), "moved_bytes": seen.moved(),
        "sectors": (seen.sectors.len() + seen.unneeded.len()) as u64, "unneeded_sectors": seen.unneeded.len(), "closed_sources": seen.closed.len(),
        "rewritten_sectors": seen.leave.len(), "checkpoints_gone": seen.over, "versions_gone": seen.versions_over, "needs_owner": seen.is_much(),
        "checkpoint": made.and_then(|(m, _)| m.checkpoint), "seconds": made.map(|(_, s)| s),
        "stored_bytes": made.map(|(m, _)| m.stored_bytes),
        "unmoved_bytes": made.and_then(|(m, _)| m.rewritten.as_ref()).map(|r| r.unmoved_bytes),
        "failed": made.map(|(m, _)| m.failed.clone()).unwrap_or_default(),
    })
}
