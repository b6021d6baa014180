//! `restore`.

pub(crate) mod limits;
mod objects;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::path_clashes::{bare, split};
use zoneward_model::sources::workloads::Workload;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::paths::patterns;
use zoneward_ops::paths::stored_names::DeviceScope;
use zoneward_ops::restore::{CheckedRestore, FileSelection, RestorePlace, exit_code, missing};
use zoneward_ops::text::units::{bytes, duration, plural, show_path};
use zoneward_ops::zone::recover::pending::note_restored;
use zoneward_restore::planning::dry_run_summary::{DryRunItem, DryRunTotals};
use zoneward_restore::planning::size::wanted_size;
use zoneward_restore::{DryRunReport, GroupStage, RestoreOptions};
use zoneward_sectors::extract::{DisplacedEntry, Overwrite};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::util::log::dropped;

use crate::cli::{GlobalArgs, OverwriteWhen, RestoreArgs};
use crate::commands::health::damage;
use crate::commands::reading::in_image;
use crate::commands::reading::stored_names::CheckpointPath;
use crate::commands::{ZoneUse, open_for};
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

pub(crate) fn rule(when: OverwriteWhen) -> Overwrite {
    match when {
        OverwriteWhen::Always => Overwrite::Always,
        OverwriteWhen::IfChanged => Overwrite::IfChanged,
        OverwriteWhen::IfNewer => Overwrite::IfNewer,
        OverwriteWhen::Never => Overwrite::Never,
    }
}

/// Only a single file is restored in place by default.
fn no_destination() -> Failure {
    Failure::new(table::BAD_COMMAND_LINE, "specify where to restore the files")
        .help("--in-place restores them to their original location, and --to DIR into a folder; nothing was changed")
}

pub fn restore(g: &GlobalArgs, out: Out, a: &RestoreArgs) -> Result<i32, Failure> {
    let is_file = a.paths.is_empty() && a.into.is_none() && !CheckpointPath::names_a_backup(&a.checkpoint);
    let has_destination = a.to.is_some() || a.in_place || a.into.is_some();
    if !is_file && !has_destination {
        return Err(no_destination());
    }
    let mut zone = open_for(g, ZoneUse::Read)?;
    if let Some(into) = &a.into {
        return crate::commands::reading::workloads::restore_into(g, out, zone, a, into);
    }
    let (mut spot, at) = match is_file {
        true => CheckpointPath::of_file(out, &zone, Path::new(&a.checkpoint), a.time.at)?,
        false => (CheckpointPath::new(&zone, &a.checkpoint)?, a.time.at),
    };
    let then =
        spot.go_to(out, &zone, at, &a.paths, if a.to.is_none() { DeviceScope::InPlace } else { DeviceScope::One })?;
    if !has_destination && spot.is_folder(then.zone(&zone))? {
        return Err(no_destination());
    }
    then.json(out);
    let done = restore_from(g, out, (&zone, then.zone(&zone)), &spot, a);
    // A dry run changes nothing.
    if !a.dry_run && !damage::record(g, &mut zone) && matches!(done, Ok(exit::DAMAGE)) {
        out.say("next: zoneward check records the damage; then zoneward backup repairs it where it can");
    }
    if matches!(done, Ok(exit::OK)) && !a.dry_run && a.include.is_empty() && a.exclude.is_empty() {
        for path in spot.path.iter().chain(&a.paths) {
            let state = zone.state();
            let is_meant =
                |s: &&Source| if a.in_place { state.is_in_store(s) } else { s.workload() == Some(Workload::Stream) };
            let source =
                state.sources.values().filter(is_meant).find(|s| s.path == path.as_os_str().as_encoded_bytes());
            note_restored(zone.home.dir(), source.map(|s| s.id));
        }
    }
    done.map(|code| then.exit(code))
}

/// `own` has the checkpoints as they were made, and `zone` has the requested one.
fn restore_from(
    g: &GlobalArgs,
    out: Out,
    (own, zone): (&Zone, &Zone),
    spot: &CheckpointPath,
    a: &RestoreArgs,
) -> Result<i32, Failure> {
    if spot.path.iter().chain(&a.paths).any(|path| in_image::is_below(path)) {
        return in_image::restore(g, out, zone, spot, a);
    }
    if spot.path.is_some() && !a.paths.is_empty() {
        return Err(spot.twice());
    }
    let checkpoint = spot.checkpoint;
    let selection =
        FileSelection::new(zone, checkpoint, &[spot.path.as_slice(), &a.paths].concat(), &a.include, &a.exclude)?;
    if let Some(gone) = missing(zone, checkpoint, &selection)? {
        return Err(spot.lacks_to_restore(g, own, a, &gone, selection.paths())?);
    }
    let place = match (a.to.as_deref(), spot.path.as_deref()) {
        (Some(to), Some(of)) => RestorePlace::Instead { to, of },
        (to, _) => to.map_or(RestorePlace::Own, RestorePlace::Below),
    };
    let options = RestoreOptions {
        overwrite: a.overwrite.map_or_else(Overwrite::default, rule),
        keep_replaced: false,
        delete: a.delete,
        as_stored: a.as_stored,
        owners: zoneward_restore::OwnerMapping::of_options(a.owners_by_name, a.numeric_owners),
        other_disk: a.allow_other_disk,
        verify: a.verify,
    };
    let plan = CheckedRestore::new(zone, checkpoint, selection, place, options, &out)?;
    if !plan.buckets.is_empty() {
        return objects::restore(g, out, zone, &plan, a.dry_run);
    }
    if a.dry_run {
        return dry_run(zone, out, &plan);
    }
    let started = Instant::now();
    let total = run(g, zone, &plan)?;
    if !a.include.is_empty() && total.files + total.dirs + total.others + total.failed_count == 0 {
        let text = t!("nothing in checkpoint {} matches these patterns", spot.text);
        return Err(Failure::new(table::NO_SUCH_PATH, text).help(patterns::HELP));
    }
    let code = tell(out, &total, plan.to(), started.elapsed().as_secs_f64());
    if total.damage_count > 0 {
        out.say("some of these files may still be salvageable: zoneward sector salvage --to DIR");
    }
    if total.no_room && a.overwrite != Some(OverwriteWhen::Always) {
        out.say(
            "next: free up space and run the command again; --overwrite always deletes each file before writing \
             the new one",
        );
    }
    Ok(code)
}

pub(crate) fn run_and_report(g: &GlobalArgs, zone: &Zone, plan: &CheckedRestore) -> Result<RestoreReport, Failure> {
    let started = Instant::now();
    let report = if plan.buckets.is_empty() { run(g, zone, plan) } else { objects::run(g, zone, plan, None) }?;
    Ok(report_after_loss(g.out(), zone, plan, report, started))
}

/// [`tell`], where a target that does not answer has been named already.
pub(crate) fn report_after_loss(
    out: Out,
    zone: &Zone,
    plan: &CheckedRestore,
    mut report: RestoreReport,
    started: Instant,
) -> RestoreReport {
    if report.failed_count == 0 {
        for target in zone.unavailable_targets() {
            report.bad_copies.retain(|why| why.argument("target").is_none_or(|named| *named != target.name.as_str()));
        }
    }
    tell(out, &report, plan.to(), started.elapsed().as_secs_f64());
    report
}

pub(crate) fn run(g: &GlobalArgs, zone: &Zone, plan: &CheckedRestore) -> Result<RestoreReport, Failure> {
    let progress =
        Arc::new(RestoreProgress { stop: zoneward_ops::process::interrupt::stop(), ..RestoreProgress::default() });
    run_by_source(g, zone, plan, progress, &mut |_, _| {})
}

/// The same for a caller that follows it too.
pub(crate) fn run_by_source(
    g: &GlobalArgs,
    zone: &Zone,
    plan: &CheckedRestore,
    progress: Arc<RestoreProgress>,
    reached: &mut dyn FnMut(&[SourceId], GroupStage),
) -> Result<RestoreReport, Failure> {
    let meter = Arc::new(Meter::default());
    meter.bytes.store(true, Ordering::Relaxed);
    let shown = {
        let progress = progress.clone();
        ProgressDisplay::start(g, meter.clone(), move |m| {
            m.done.store(progress.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
            m.file(&progress.current.ask());
        })
    };
    let mut total = RestoreReport::default();
    let is_watched = shown.is_seen();
    let ended = AtomicBool::new(false);
    let done = std::thread::scope(|scope| {
        let counting = is_watched.then(|| scope.spawn(|| count(zone, plan, &progress, &meter, &ended)));
        let done = plan.run(zone, &progress, &mut total, reached);
        ended.store(true, Ordering::Relaxed);
        if let Some(counting) = &counting {
            counting.thread().unpark();
        }
        done
    });
    drop(shown);
    match done {
        Ok(()) => Ok(total),
        Err(e) => {
            // Files that were already put aside are still named.
            let out = g.out();
            report_aside(out, &total);
            for m in &total.put_aside {
                let path = show_path(&m.from);
                let kept = show_path(&m.to);
                out.json(&serde_json::json!({"type": "item", "path": path, "action": "kept", "kept": kept}));
            }
            for folder in total.left_by_cut.iter().map(|folder| show_path(folder)) {
                out.json(&serde_json::json!({"type": "item", "path": folder, "action": "left_by_cut", "kept": folder}));
            }
            Err(e)
        }
    }
}

/// Gives the progress line its total. It waits for the first bytes: by then the catalog is available, and a short
/// restore is over.
fn count(zone: &Zone, plan: &CheckedRestore, progress: &RestoreProgress, meter: &Meter, ended: &AtomicBool) {
    loop {
        std::thread::park_timeout(Duration::from_millis(100));
        if ended.load(Ordering::Relaxed) {
            return;
        }
        if progress.bytes.load(Ordering::Relaxed) > 0 {
            let counted = plan
                .with_request(|request| wanted_size(zone, request, ended))
                .map(|all| meter.total.store(all.bytes, Ordering::Relaxed));
            return dropped("count the bytes of a restore", counted);
        }
    }
}

/// Shows a path of a report. Paths of a restore in place begin with `/`.
pub(crate) fn shown(path: &[u8], in_place: bool) -> String {
    if in_place && !path.starts_with(b"/") && split(path).is_none() && !path.starts_with(b"dfs://") {
        show_path(&[b"/", path].concat())
    } else {
        show_path(path)
    }
}

fn report_aside(out: Out, r: &RestoreReport) {
    let aside = |m: &DisplacedEntry| {
        t!("{} may not be in any checkpoint: it was saved as {}", show_path(&m.from), show_path(&m.to))
    };
    out.warn_some(r.put_aside.iter().map(aside), r.put_aside_count);
    for folder in &r.left_by_cut {
        report_left(out, folder);
    }
    r.is_reported();
}

/// Names a kept folder that an interrupted restore left.
fn report_left(out: Out, folder: &[u8]) {
    out.warn(t!(
        "an earlier restore was interrupted before it could report the files that it had moved aside: they are in {}",
        show_path(folder)
    ));
}

fn predicted_line(path: &str, word: &'static str, kept: Option<String>, why: Option<&Text>) -> Text {
    match (kept, why) {
        (Some(to), _) if word == "replaces" => t!("{path}: replaces a newer local file, which will be saved as {to}"),
        (Some(to), _) => t!("{path}: {word:t}; the local version is not in the checkpoint, and will be saved as {to}"),
        (None, Some(why)) => t!("{path}: {word:t}: {why}"),
        (None, None) => t!("{path}: {word:t}"),
    }
}

fn dry_run(zone: &Zone, out: Out, plan: &CheckedRestore) -> Result<i32, Failure> {
    let mut sums = DryRunTotals::default();
    let progress = RestoreProgress { stop: zoneward_ops::process::interrupt::stop(), ..RestoreProgress::default() };
    let DryRunReport { left_by_cut: left, owners, torn } =
        plan.predict(zone, &progress, &mut |path, planned_action, wish| {
            let DryRunItem { action: word, kept, why } = sums.add(&planned_action, wish);
            let plain = show_path(bare(path));
            let path = show_path(path);
            out.json(&serde_json::json!({
                "type": "item", "path": plain, "name": path, "action": word, "kept": kept.map(show_path), "why": why,
            }));
            out.say(predicted_line(&path, word, kept.map(show_path), why));
        })?;
    for folder in &left {
        report_left(out, folder);
    }
    limits::report_owners(out, &owners);
    out.warn_some(torn.iter().map(|file| t!("{}: {}", show_path(&file.path), file.warning())), torn.len() as u64);
    let DryRunTotals { entries, bytes: size, put_aside: kept_count, impossible } = sums;
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.restore/1", "dry_run": true, "entries": entries, "bytes": size,
        "put_aside_count": kept_count, "impossible": impossible, "owner_warnings": owners,
        "left_by_cut": left.iter().map(|p| show_path(p)).collect::<Vec<_>>(),
    }));
    out.say(t!("{}, {} in total; nothing was changed (dry run)", plural(entries, "entry", "entries"), bytes(size)));
    Ok(0)
}

/// Prints the result and returns the exit code.
pub(crate) fn tell(out: Out, r: &RestoreReport, to: Option<&std::path::Path>, seconds: f64) -> i32 {
    let in_place = to.is_none();
    out.warn_some(r.failed.iter().map(|(p, why)| t!("{}: {why}", shown(p, in_place))), r.failed_count);
    out.warn_some(r.flaws.iter().map(|(p, why)| t!("{}: {why}", shown(p, in_place))), r.flaws_count);
    limits::tell(out, r, in_place);
    out.warn_some(r.bad_copies.iter().map(|why| t!("not read: {why}")), r.bad_copies.len() as u64);
    report_aside(out, r);
    if let Some(folder) = &r.roots_only {
        let shown = show_path(folder);
        let typed = next_commands::path(folder);
        out.warn(t!(
            "only root can open {shown}, because not all files in it are yours. To list them: sudo ls -lR {typed}"
        ));
    }
    for home in &r.homes {
        out.say(t!("skipped the state directory of a zone: {}", show_path(home)));
    }
    let place =
        to.map_or_else(|| t!("the original location"), |p| Text::plain(show_path(p.as_os_str().as_encoded_bytes())));
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.restore/1", "dry_run": false, "to": to.map(zoneward_ops::text::units::shown), "files": r.files, "dirs": r.dirs,
        "others": r.others, "bytes": r.bytes, "kept": r.kept, "failed": r.failed_count, "damaged": r.damage_count,
        "unreachable": r.unreachable_count, "warnings": r.warnings_count, "seconds": seconds, "complete": r.failed_count == 0 && r.torn.is_empty(), "homes": r.homes.iter().map(|p| show_path(p)).collect::<Vec<_>>(), "bad_copies": r.bad_copies,
        "stayed": r.stayed, "owner_warnings": r.owners, "put_aside_count": r.put_aside_count,
        "put_aside": r.put_aside.iter().map(|m| serde_json::json!({"path": show_path(&m.from), "kept": show_path(&m.to)})).collect::<Vec<_>>(),
        "failures": r.failed.iter().map(|(p, why)| serde_json::json!({"path": shown(p, in_place), "why": why})).collect::<Vec<_>>(),
        "torn": r.torn.iter().map(|file| serde_json::json!({"path": shown(&file.path, in_place), "intact": file.intact.as_ref().map(|path| shown(path, in_place))})).collect::<Vec<_>>(),
        "restricted": r.restricted,
        "limits": limits::as_json(r, in_place), "left_by_cut": r.left_by_cut.iter().map(|p| show_path(p)).collect::<Vec<_>>(),
    }));
    let kept = if r.kept > 0 { t!(" ({} already up to date)", plural(r.kept, "was", "were")) } else { Text::default() };
    out.say(t!(
        "restored {}{kept}, {}, {} to {place} in {} ({}/s)",
        plural(r.files, "file", "files"),
        plural(r.dirs, "directory", "directories"),
        bytes(r.bytes),
        duration(seconds),
        bytes((r.bytes as f64 / seconds.max(0.001)) as u64)
    ));
    if r.restricted > 0 {
        let entries = plural(r.restricted, "entry", "entries");
        out.say(t!("made inaccessible to other users, like the original parent folder: {entries}"));
    }
    if r.stayed > 0 {
        out.say(t!("left unchanged: {}", plural(r.stayed, "entry", "entries")));
    }
    if r.failed_count > 0 {
        out.say(t!("NOT restored: {}", plural(r.failed_count, "entry", "entries")));
    }
    exit_code(r)
}
