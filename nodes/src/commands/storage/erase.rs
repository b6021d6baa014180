//! `erase`: removes paths from all backups on all targets. It only shows its plan unless `--apply` is given.
//!
//! Daemons carry an erasure out when its grace period is over. Without them, each backup and each prune does.

use std::time::{Duration, Instant};

use zoneward_backup::repack::{erasure, own_max_waste};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::retention::erasure::{Erasure, TargetFinding};
use zoneward_ops::backups;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::retention::erase::{self, ErasurePlan, TargetStage, name_of};
use zoneward_ops::retention::prune::refuse_while_served;
use zoneward_ops::text::units::{bytes, plural, span, utc_time};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;

use super::forget::owner_keys;
use crate::cli::{EraseArgs, GlobalArgs};
use crate::columns::{left, listed};
use crate::commands::driver::{self, Rewrite};
use crate::commands::{context, open, operate};
use crate::output::Out;

/// How long the command waits for the daemons to delete a further file.
const DELETION_WAIT: Duration = Duration::from_secs(20);

pub fn erase(g: &GlobalArgs, out: Out, a: &EraseArgs) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    if a.status {
        if !zone.has_workers() && zone.state().erasures().iter().any(|erasure| erasure.verified_ms.is_some()) {
            erasure::check_targets(&mut zone)?;
        }
        return Ok(report(out, &zone, zone.state().erasures()));
    }
    if a.undo {
        return undo(g, out, &mut zone, a);
    }
    zoneward_ops::zone::recover::refuse_while_pending(zone.home.dir())?;
    let plan = match erase::plan(&zone, &a.paths) {
        // The command is typed again after it was interrupted, or while a target is missing.
        Err(f) if f.is(table::NO_SUCH_PATH) && !erase::ordered_for(&zone, &a.paths)?.is_empty() => {
            if a.apply {
                carry_out(g, &mut zone)?;
            }
            return Ok(report(out, &zone, &erase::ordered_for(&zone, &a.paths)?));
        }
        plan => plan?,
    };
    tell(out, zone.state(), &plan, a.apply);
    if !a.apply {
        let grace = span(zone.state().policy.grace_s.into());
        out.say(t!("add --apply to erase it after the grace period of {grace}, or --apply --now to erase it at once"));
        return Ok(0);
    }
    let id = operate(g, &mut zone, |cx| erase::order(cx, &plan, a.now, &owner_keys(g)))?;
    carry_out(g, &mut zone)?;
    let ordered = Vec::from_iter(zone.state().erasure(id).cloned());
    let code = report(out, &zone, &ordered);
    Ok(if a.now { code } else { 0 })
}

fn tell(out: Out, state: &State, plan: &ErasurePlan, is_applied: bool) {
    let preview = &plan.preview;
    let whole = plan.paths.iter().filter(|erased| erased.path.is_empty());
    let whole = Vec::from_iter(whole.map(|erased| name_of(state, erased)));
    out.json(&serde_json::json!({
        "type": "plan", "schema": "zoneward.erase/1", "applied": is_applied, "names": plan.names, "sources": whole,
        "files": preview.files, "versions": preview.versions, "bytes": preview.bytes, "checkpoints": preview.checkpoints,
        "sectors": preview.sectors, "sector_bytes": preview.sector_bytes, "not_erased": plan.not_erased,
        "duplicates": preview.duplicates.iter().map(|other| name_of(state, other)).collect::<Vec<_>>(),
    }));
    out.say(t!(
        "to erase: {} of {} ({}), in {}",
        plural(preview.versions, "version", "versions"),
        plural(preview.files, "file", "files"),
        bytes(preview.bytes),
        plural(preview.checkpoints, "checkpoint", "checkpoints")
    ));
    for name in &plan.names {
        out.say(Text::plain(format!("  {name}")));
    }
    for name in &whole {
        out.say(t!("the source {name} is removed, with all its versions"));
    }
    if whole.len() < plan.paths.len() {
        out.say("later backups exclude it");
    }
    out.say(t!(
        "{} to repack or delete ({})",
        plural(preview.sectors, "sector", "sectors"),
        bytes(preview.sector_bytes)
    ));
    for line in &plan.not_erased {
        out.warn(line);
    }
}

fn undo(g: &GlobalArgs, out: Out, zone: &mut Zone, a: &EraseArgs) -> Result<i32, Failure> {
    let mut erasures = erase::ordered_for(zone, &a.paths)?;
    erasures.retain(|erasure| erasure.verified_ms.is_none());
    if a.paths.is_empty() {
        erasures
            .extend(zone.state().erasures().iter().filter(|erasure| erasure.can_be_cancelled(zone.state())).cloned());
    }
    if erasures.is_empty() {
        return Err(Failure::new(table::CHANGE_REFUSED, "no such erasure is in its grace period")
            .help("zoneward erase --status"));
    }
    for erasure in &erasures {
        operate(g, zone, |cx| erase::cancel(cx, erasure))?;
        out.say(t!(
            "cancelled the erasure of {}; backups include it again",
            Text::join(erasure.order.names.iter(), ", ")
        ));
    }
    let names = Vec::from_iter(erasures.iter().flat_map(|erasure| &erasure.order.names));
    out.json(&serde_json::json!({"schema": "zoneward.erase-undo/1", "names": names}));
    Ok(0)
}

/// Takes the erasures that are due as far as they go now.
pub(crate) fn carry_out(g: &GlobalArgs, zone: &mut Zone) -> Result<(), Failure> {
    let driver = driver::of(g, zone);
    while zone.state().erasures().iter().any(|erasure| erasure.is_due(zone.state())) {
        let made = if let Some(running) = zone.state().pruning().map(|prune| prune.id) {
            driver.resume_prune(zone, running)?
        } else if erasure::advance(zone)? {
            refuse_while_served(zone.home.dir())?;
            backups::separate(&context(g, zone))?;
            let max_waste = Some(own_max_waste(zone.state()));
            let before = zone.state().next_seq;
            match driver.rewrite(zone, Rewrite { checkpoint: CheckpointId::random(), max_waste, owner: None }) {
                // A daemon has begun the same prune first.
                Err(f) if f.is(table::CHANGE_REFUSED) && zone.confirm()?.next_seq > before => continue,
                made => made?,
            }
        } else {
            break;
        };
        for failed in made.iter().flat_map(|made| &made.failed) {
            g.out().warn(failed);
        }
        // The prune has yielded to a backup, or waits for a target.
        if made.is_none() || zone.state().pruning().is_some() {
            break;
        }
    }
    if zone.state().erasures().iter().any(|erasure| erasure.verified_ms.is_some() && !erasure.is_finished(zone.state()))
    {
        if driver.finish_pending_work(zone)?.is_none() {
            await_deletions(zone);
        }
        erasure::check_targets(zone)?;
    }
    Ok(())
}

/// Waits while the daemons delete files from the targets that this node can use.
fn await_deletions(zone: &mut Zone) {
    let left = |zone: &Zone| {
        let targets = zone.state().erasures().iter().flat_map(|erasure| &erasure.targets);
        let copies = targets.filter(|(id, _)| zone.target(**id).is_some()).flat_map(|(_, target)| &target.copies);
        copies.filter(|copy| zone.state().copies.contains_key(copy)).count()
    };
    let mut last = (left(zone), Instant::now());
    while last.0 > 0 && last.1.elapsed() < DELETION_WAIT {
        std::thread::sleep(Duration::from_millis(100));
        zone.refresh();
        if left(zone) != last.0 {
            last = (left(zone), Instant::now());
        }
    }
}

/// Shows these erasures with their targets. Returns the exit code.
fn report(out: Out, zone: &Zone, erasures: &[Erasure]) -> i32 {
    let state = zone.state();
    let mut documents = Vec::new();
    for erasure in erasures {
        let (stage, summary) = erase::summary(state, erasure);
        out.row(&summary);
        let stages = erase::stages(state, erasure);
        let width = stages.iter().map(|(_, name, _)| unicode_width::UnicodeWidthStr::width(name.as_str())).max();
        let mut targets = Vec::new();
        for (id, name, stage) in stages {
            let is_online = zone.target(id).is_some();
            let until = match stage {
                TargetStage::Found(TargetFinding::Retained { until_ms }) => Some(utc_time(until_ms)),
                _ => None,
            };
            targets.push(
                serde_json::json!({"id": id, "name": name, "state": stage.name(), "online": is_online, "until": until}),
            );
            out.answer(format!("  {}  {}", left(&name, width.unwrap_or(0)), listed(stage.text(is_online))));
        }
        documents.push(serde_json::json!({
            "id": erasure.order.id, "names": erasure.order.names, "state": stage, "ordered": utc_time(erasure.ordered_ms),
            "grace_left_s": erasure.grace_left_ms(state) / 1000, "verified": erasure.verified_ms.map(utc_time),
            "waits_for": erasure.waits_for, "targets": targets,
        }));
    }
    if erasures.is_empty() {
        out.say("nothing has been erased");
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.erasures/1", "erasures": documents}));
    if erasures.iter().all(|erasure| erasure.is_finished(state)) { 0 } else { exit::INCOMPLETE }
}

/// After a backup or a prune without a daemon: goes on with the erasures, and says how far the due ones are.
pub(crate) fn after_command(g: &GlobalArgs, zone: &mut Zone) {
    let is_open = |erasure: &&Erasure| erasure.grace_left_ms(zone.state()) == 0 && !erasure.is_finished(zone.state());
    let open = Vec::from_iter(zone.state().erasures().iter().filter(is_open).map(|erasure| erasure.order.id));
    if open.is_empty() || zone.has_workers() {
        return;
    }
    if let Err(f) = carry_out(g, zone) {
        g.out().warn(t!("the erasure could not go on: {}", f.what));
    }
    for erasure in open.iter().filter_map(|id| zone.state().erasure(*id)) {
        g.out().say(erase::summary(zone.state(), erasure).1);
    }
}
