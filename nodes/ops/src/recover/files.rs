//! The second half of a recovery: the files come back, the most important source first.

use std::path::{Path, PathBuf};

use zoneward_backup::copies::keyless::closed;
use zoneward_restore::Options;
use zoneward_restore::recover::{Doubt, finish};
use zoneward_zone::Zone;

use super::{Person, Recovered, devices, exit_of, judge};
use crate::errors::{Failure, table};
use crate::moments;
use crate::restore::{Place, Plan, Selection, exit_code, missing, only_by_itself};
use crate::stored_names::{Reach, view_of};
use crate::units::show_path;

pub struct Files<'a> {
    pub checkpoint: &'a str,
    /// Typed paths; everything if there are none.
    pub only: &'a [PathBuf],
    /// `None` puts them back in their old places.
    pub to: Option<&'a Path>,
    pub options: Options,
}

/// Returns the exit code. A resumed run asks for the owner's keys again if write-only sources need them.
pub fn files(recovered: Recovered, request: &Files<'_>, person: &dyn Person) -> Result<i32, Failure> {
    let mut own = person.open()?;
    let checkpoint = own.state().find_checkpoint(request.checkpoint)?.clone();
    judge::tell_gap(person, own.state(), &checkpoint, &own.targets().keys().copied().collect());
    let layers: Vec<_> = checkpoint.tasks.iter().flat_map(|t| t.layers.iter().copied()).collect();
    if !closed(&own, &layers).is_empty() {
        let keys = recovered.owner.map_or_else(|| person.owner_keys(&own), Ok)?;
        own.use_owner_keys(keys);
    }
    if request.to.is_none() && !person.wants_old_places() {
        return Err(Failure::new(table::DESTINATION_NEEDED, "no place for the files was given")
            .help("--to DIR, --in-place, or --state-only to look first"));
    }
    // The files of lost devices come back too, so every source gets its newest moment.
    let when = moments::when(own.state(), request.checkpoint, None)?;
    let view = view_of(&own, checkpoint.id, when, request.only, Reach::One, person)?;
    view.iter().for_each(|view| person.hear_of_moment(&own, view));
    let (zone, id) = view.as_ref().map_or((&own, checkpoint.id), |view| (&view.zone, view.checkpoint));
    let selection = Selection::of_paths(zone, id, request.only)?;
    if let Some(m) = missing(zone, id, &selection)? {
        return Err(Failure::new(table::NO_SUCH_PATH, format!("backup {} holds no {}", checkpoint.seq, show_path(&m))).help(
            "zoneward ls CP PATH and zoneward find PATTERN list the stored paths. The zone's state is here and stays: \
             to go on, run zoneward recover again without --target",
        ));
    }
    let place = request.to.map_or(Place::Own, Place::Below);
    let plan = Plan::new(zone, id, selection, place, Options { other_disk: true, ..request.options }, person)?;
    if let Some(bucket) = plan.buckets.first() {
        return Err(Failure::new(table::WORKLOAD_UNFIT, only_by_itself(bucket)));
    }
    let code = moments::exit_code(view.as_ref(), exit_code(&person.restore(zone, &plan)?));
    match recovered.doubt {
        Some(Doubt::Older) => person.warn("these files are from an older state: the newest one could not be read"),
        Some(Doubt::NoHead) => {
            person.warn("this may not be the newest state. No valid head names it, and newer data may lie elsewhere");
        }
        None => {}
    }
    let code = if code == 0 { exit_of(recovered.doubt) } else { code };
    tell_rest(person, &own, request, code).map(|()| code)
}

/// Finishes the recovery if all files are in place. Otherwise prints the next step.
fn tell_rest(voice: &dyn Person, zone: &Zone, a: &Files<'_>, code: i32) -> Result<(), Failure> {
    let newest = zone.state().complete().last().map(|c| c.seq);
    let all = a.only.is_empty() && zone.state().find_checkpoint(a.checkpoint).is_ok_and(|c| Some(c.seq) == newest);
    match (code, all, a.to.is_none()) {
        (0, true, true) => {
            finish(zone.home.dir())?;
            devices::tell_steps(voice, zone);
        }
        (0, true, false) => {
            voice.say("all files are back, below the folder you named; the zone stays read-only until they are in their places");
            voice.say("next: move them there, then zoneward recover --finish");
        }
        (0, false, _) if a.only.is_empty() => voice.say(
            "an older backup is back. If no target has a newer one: put the files in their places, then zoneward \
             recover --finish",
        ),
        (0, false, _) => voice.say("a part is back; for the rest, run zoneward recover again, without --only"),
        _ => voice.say(
            "not everything came back: run it again when more targets can be reached. If there are no more: zoneward \
             recover --finish",
        ),
    }
    Ok(())
}
