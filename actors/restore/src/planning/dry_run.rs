//! The dry run of a restore: says what would happen to each path, and writes nothing to the destination.
//!
//! People decide by it whether to overwrite their files, so it must agree with the real restore. For that it uses the
//! same plan, and passes the entries through the same safeguards.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::restore::{
    PlannedAction, RestoreError, RestoreProgress, RestoreReport, TornFile, WantedEntry, dry_run,
};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::pipeline::Placement;
use crate::planning::filter::RequestedPart;
use crate::planning::plan::RestorePlan;
use crate::safeguards::stored_on_disk::WithNewest;
use crate::strays::strays_of;
use crate::work::{RestoreRun, settings};
use crate::{RestoreRequest, below};

/// Gets a stored path, its planned action, and the entry that would be restored there.
pub type DryRunSink<'a> = dyn FnMut(&[u8], PlannedAction, Option<&WantedEntry>) + 'a;

/// The findings that a restore would report besides the planned actions.
#[derive(Debug, Default)]
pub struct DryRunReport {
    /// Folders with files that an earlier restore put aside, and did not report because it was interrupted.
    pub left_by_cut: BTreeSet<Vec<u8>>,
    /// Warnings about users and groups whose files would belong to another name here.
    pub owners: BTreeSet<Text>,
    pub torn: Vec<TornFile>,
}

/// Reports what a restore would do with each path, and changes nothing. `each` gets stored names. The locations to
/// which files would be put aside are local paths.
pub fn predict_checkpoint(
    zone: &Zone,
    request: &RestoreRequest<'_>,
    progress: &RestoreProgress,
    each: &mut DryRunSink<'_>,
) -> Result<DryRunReport, ZoneError> {
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    let plan = RestorePlan::to_look(zone, &opener, request)?;
    let closed = || PlannedAction::Cannot(Text::of(&SectorReadError::OwnerOnly));
    for held in plan.closed.iter().filter(|held| !catalogs.are_open(&held.layers)) {
        each(&held.name, closed(), None);
    }
    for (held, why) in &plan.stay {
        each(&held.name, PlannedAction::Cannot(why.clone()), None);
    }
    for (held, e) in &plan.unread {
        each(&held.name, PlannedAction::Cannot(chain(e)), None);
    }
    for branch in &plan.closed_branches {
        for wish in RequestedPart::new(request, branch).wishes(catalogs)? {
            let wish = wish?;
            if !wish.above {
                each(&branch.name(&wish.entry.path), closed(), Some(&wish));
            }
        }
    }
    let run = RestoreRun::new(zone, request, &opener, &plan);
    let dir = run.dir;
    let mut to_clean = Vec::new();
    let mut reported_above = BTreeSet::new();
    let mut foresight = DryRunReport::default();
    let with_local_paths = |planned_action| match planned_action {
        PlannedAction::Replaces { kept: Some(to) } => PlannedAction::Replaces { kept: Some(below(dir, &to)) },
        PlannedAction::Goes { kept } => PlannedAction::Goes { kept: below(dir, &kept) },
        planned_action => planned_action,
    };
    for branch in &plan.branches {
        let top = &branch.top[..];
        let place = ExtractRoot::look(dir).map_err(RestoreError::from)?.map(|place| run.over(place, branch));
        let entries = run.wishes(branch)?;
        let entries = WithNewest::new(entries, zone, catalogs, request, branch, place.is_none());
        // No planned action depends on a mode.
        let mut safeguards = run.safeguards(branch, Placement::AsStored)?;
        let entries = safeguards.pass(entries);
        let settings = settings(zone, request, false);
        let around = dry_run(entries, top, place.as_ref(), &settings, progress, &mut |path, wish, planned_action| {
            let wish = wish.filter(|wish| !wish.above);
            // A folder above the wanted entries is reported only if something else is in its place.
            if wish.is_some() || !matches!(planned_action, PlannedAction::New | PlannedAction::Same) {
                each(&branch.name(path), with_local_paths(planned_action), wish);
            }
        })?;
        let mut report = RestoreReport::default();
        safeguards.report(&mut report);
        let intact = Vec::from_iter(report.torn.iter().filter_map(|file| file.intact.clone()));
        foresight.torn.extend(report.torn.into_iter().map(|file| TornFile { path: below(dir, &file.path), ..file }));
        foresight.owners.extend(report.owners);
        foresight.left_by_cut.extend(around.left_by_cut.iter().map(|folder| below(dir, folder)));
        for (path, planned_action) in around.above {
            // Several sources may be below one folder.
            if reported_above.insert(path.clone()) {
                each(&below(dir, &path), with_local_paths(planned_action), None);
            }
        }
        if request.options.delete
            && let Some(place) = place
        {
            to_clean.push((branch, place, intact));
        }
    }
    for (branch, place, intact) in &to_clean {
        let shut = strays_of(zone, catalogs, request, (branch, &plan.unknown), dir, place, &mut |extractor, at| {
            if extractor.is_led_to(at) || intact.iter().any(|path| path == at) {
                return;
            }
            let planned_action = match extractor.would_put_aside(at) {
                Ok(to) => PlannedAction::Goes { kept: below(dir, &to.unwrap_or_default()) },
                Err(e) => PlannedAction::Cannot(Text::of(&e)),
            };
            each(&below(dir, at), planned_action, None);
        })?;
        for (at, why) in &shut {
            each(&below(dir, at), PlannedAction::Cannot(Text::of(why)), None);
        }
    }
    Ok(foresight)
}
