//! `user export`: a user's data and settings, to a location, under their own key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use zoneward_model::records::Checkpoint;
use zoneward_model::records::users::User;
use zoneward_ops::access::users::{find_user, path_of, refuse_locked};
use zoneward_ops::errors::convert::OWNER_KEY;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::alarms;
use zoneward_ops::moments;
use zoneward_ops::restore::only_part;
use zoneward_ops::text::units::{bytes, duration, local_time, plural, show_path, utc_time};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::users::UserError;
use zoneward_restore::users::export::{ExportReport, ExportRequest, export as write_export, held, newest};
use zoneward_sectors::pack::{PackError, PackProgress};
use zoneward_sectors::restore::RestoreReport;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::cli::{GlobalArgs, UserExportArgs};
use crate::commands::reading::stored_names::report_taken;
use crate::commands::storage::target_place::{apart, parse_url, place, separate};
use crate::commands::{open, threads};
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

pub fn export(g: &GlobalArgs, out: Out, a: &UserExportArgs) -> Result<i32, Failure> {
    let zone = open(g)?;
    let user = find_user(zone.state(), &a.user)?.clone();
    refuse_locked(&user)?;
    if user.key.is_none() {
        return Err(failed(UserError::NoKey(user.name)));
    }
    let backup = checkpoint_of(&zone, &user, a.checkpoint.as_deref())?;
    let when = moments::when(zone.state(), a.checkpoint.as_deref().unwrap_or("latest"), a.time.at)?;
    let place = place(parse_url(&a.to)?, a.credentials_file.as_deref())?;
    apart(zone.home.dir(), std::slice::from_ref(&place.url))?;
    let others: Vec<Url> = zone.state().targets.values().filter_map(|t| t.url.parse().ok()).collect();
    separate(&place.url, &others)?;
    if let Url::File(folder) = &place.url {
        zoneward_ops::targets::missing_disk::refuse_unmounted(folder)?;
    }
    if let Url::File(folder) = &place.url
        && let Some(source) = zone.state().sources.values().find(|s| folder.starts_with(path_of(&s.path)))
    {
        return Err(Failure::new(table::EXPORT_INTO_SOURCE, t!("cannot export to {}", folder.display()))
            .why(t!("the next backup of {} would include the export", show_path(&source.path)))
            .help("choose another location; nothing was changed"));
    }
    let started = Instant::now();
    let sources: Vec<_> = user.sources.iter().filter_map(|id| zone.state().source_ever(*id)).collect();
    let view = when.view(&zone, &sources, &zoneward_ops::process::interrupt::stop())?;
    if let Some(view) = &view {
        report_taken(out, &zone, view, when);
    }
    let checkpoint = view.as_ref().and_then(dated).unwrap_or_else(|| backup.clone());
    let then = view.as_ref().map_or(&zone, |view| &view.zone);
    for line in alarms::warnings(then.state(), zone.node(), checkpoint.id, &sources) {
        out.warn(line);
    }
    let tags = BTreeSet::from([format!("as of {}", utc_time(checkpoint.content_ms()))]);
    let when = view.is_some().then_some(when);
    let wish = ExportRequest { user: &user, checkpoint: checkpoint.id, when, place: &place, tags, threads: threads() };
    let done = with_progress(g, then, &wish)?;
    let code = tell(out, then, &wish, &checkpoint, &done, started.elapsed().as_secs_f64());
    Ok(moments::exit_code(view.as_ref(), code))
}

/// The checkpoint of a view, with the time of its newest recovery point.
fn dated(view: &ZoneAtTime) -> Option<Checkpoint> {
    let checkpoint = view.zone.state().checkpoints.get(&view.checkpoint)?;
    Some(Checkpoint { started_ms: view.moment_ms().unwrap_or(checkpoint.started_ms), ..checkpoint.clone() })
}

fn checkpoint_of<'z>(zone: &'z Zone, user: &User, asked: Option<&str>) -> Result<&'z Checkpoint, Failure> {
    let found = match asked {
        Some(text) => Some(zone.state().find_checkpoint(text)?),
        None => newest(zone, user),
    };
    match found {
        Some(c) if !held(zone, user, c.id).is_empty() => Ok(c),
        Some(c) => Err(failed(UserError::Nothing { name: user.name.clone(), seq: c.seq })),
        None => Err(Failure::new(table::NOTHING_TO_EXPORT, t!("no checkpoint contains data of user {}", user.name))
            .help("zoneward user ls shows their sources; zoneward backup backs them up")),
    }
}

fn with_progress(g: &GlobalArgs, zone: &Zone, wish: &ExportRequest<'_>) -> Result<ExportReport, Failure> {
    let progress = Arc::new(PackProgress { stop: zoneward_ops::process::interrupt::stop(), ..PackProgress::default() });
    let meter = Arc::new(Meter::default());
    meter.bytes.store(true, Ordering::Relaxed);
    meter.label(t!("exporting"));
    let all = zone
        .state()
        .checkpoints
        .get(&wish.checkpoint)
        .map(|c| c.tasks.iter().filter(|t| wish.user.sources.contains(&t.source)).map(|t| t.stats.bytes).sum());
    meter.total.store(all.unwrap_or(0), Ordering::Relaxed);
    let shown = {
        let progress = progress.clone();
        ProgressDisplay::start(g, meter, move |m| {
            m.done.store(progress.read.load(Ordering::Relaxed), Ordering::Relaxed)
        })
    };
    let done = write_export(zone, wish, &progress);
    drop(shown);
    done.map_err(failed)
}

fn tell(
    out: Out,
    zone: &Zone,
    wish: &ExportRequest<'_>,
    checkpoint: &Checkpoint,
    done: &ExportReport,
    seconds: f64,
) -> i32 {
    let unread: u64 = done.sources.iter().map(|(_, t)| t.unread).sum();
    for path in &done.without_commands {
        out.warn(t!("the commands that run before and after the backup of {} are not exported", show_path(path)));
    }
    let missing: Vec<String> = {
        let has = |id| done.sources.iter().any(|(s, _)| s.id == id);
        let not = wish.user.sources.iter().filter(|id| !has(**id) && zone.state().sources.contains_key(*id));
        not.filter_map(|id| zone.state().source_ever(*id)).map(|s| show_path(&zone.state().full_name(s))).collect()
    };
    for path in &missing {
        out.warn(t!("{path} is not in the export: checkpoint {} does not contain it", checkpoint.seq));
    }
    if unread > 0 {
        let n = plural(unread, "path", "paths");
        out.warn(t!("{n} could not be read for checkpoint {}, and are not in the export", checkpoint.seq));
    }
    let mut complete = missing.is_empty() && unread == 0;
    for (source, stats) in &done.sources {
        if let Some(rest) = stats.rest.as_deref() {
            out.warn(only_part(&show_path(&source.path), *rest));
            complete = false;
        }
    }
    let files: u64 = done.sources.iter().map(|(_, t)| t.files).sum();
    let size: u64 = done.sources.iter().map(|(_, t)| t.bytes).sum();
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.user-export/1", "user": wish.user.name, "to": wish.place.url.to_string(),
        "zone": done.zone, "checkpoint": checkpoint.id, "seq": checkpoint.seq, "resumed": done.resumed,
        "sources": done.sources.iter().map(|(s, t)| serde_json::json!({
            "path": show_path(&s.path), "files": t.files, "bytes": t.bytes,
            "name": zone.state().source_ever(s.id).map(|s| show_path(&zone.state().name_on(zone.node(), s))),
        })).collect::<Vec<_>>(),
        "missing": missing, "unread": unread, "files": files, "bytes": size, "sectors": done.sectors,
        "stored_bytes": done.stored_bytes, "complete": complete, "seconds": seconds,
    }));
    let resumed = if done.resumed { ", resuming an interrupted run" } else { "" };
    out.say(t!(
        "{}'s data as of {}: {}, {}, {} in {}{resumed:t}",
        wish.user.name,
        local_time(checkpoint.content_ms()),
        plural(done.sources.len() as u64, "source", "sources"),
        plural(files, "file", "files"),
        bytes(size),
        duration(seconds)
    ));
    out.say(t!(
        "The export is in {}; the user's 24 recovery words unlock it, but no key of this zone does",
        wish.place.url
    ));
    out.say(t!(
        "in the other zone: zoneward user import {} -n",
        zoneward_ops::errors::typed(&wish.place.url.to_string())
    ));
    if complete { 0 } else { exit::INCOMPLETE }
}

pub(super) fn failed(e: UserError) -> Failure {
    if e.is_interrupt() {
        return Failure::new(table::INTERRUPTED, "interrupted")
            .help("run it again: it resumes where it was interrupted");
    }
    let text = chain(&e);
    match e {
        UserError::Zone(ZoneError::Pack(PackError::Content { source, .. })) if source.owner_only => {
            Failure::new(table::OWNER_KEY_NEEDED, text).help(OWNER_KEY)
        }
        UserError::Zone(ZoneError::Pack(PackError::Content { source, .. })) => {
            let code = if source.damage { exit::DAMAGE } else { exit::TARGET };
            Failure::new(table::EXPORT_CONTENT_UNREADABLE.with_exit(code), text)
                .help("an export must be complete: reconnect the target, or choose another checkpoint: --checkpoint CP")
        }
        UserError::Zone(e) => e.into(),
        UserError::Recover(e) => zoneward_ops::zone::recover::notes::failed(e),
        UserError::NoKey(name) => Failure::new(table::USER_HAS_NO_KEY, text).help(t!(
            "zoneward user key {} --kit FILE creates one, and a recovery kit for them to keep",
            zoneward_ops::errors::typed(&name)
        )),
        UserError::Locked(name) => Failure::new(table::USER_LOCKED, text)
            .help(t!("zoneward user lock {} --undo", zoneward_ops::errors::typed(&name))),
        UserError::Nothing { .. } => Failure::new(table::NOTHING_TO_EXPORT, text)
            .help("zoneward checkpoints --source PATH lists the checkpoints of a source"),
        UserError::OtherExport(_) => Failure::new(table::OTHER_EXPORT_BEGUN, text).help(
            "use the same --checkpoint as before, or another location; the unfinished export there cannot be used",
        ),
        UserError::Unpublished(_) => Failure::new(table::EXPORT_END_MISSING, text)
            .help("run it again when the location is writable: only the last step is missing"),
        UserError::NotAnExport(_) => {
            Failure::new(table::NOT_AN_EXPORT, text).help("use the location that zoneward user export printed")
        }
        UserError::Note(_) => Failure::new(table::IMPORT_NOTE_UNUSABLE, text).help(
            "this run changed nothing; unfinished sources are next to their destinations, under names that begin \
             with .zoneward-import-",
        ),
        UserError::Incomplete(r) => incomplete(&r),
        UserError::Taken(_) => Failure::new(table::IMPORT_PATH_TAKEN, text).help(
            "nothing is overwritten: move it away and run this again; or --give-up, then import with --at SOURCE=PATH",
        ),
        UserError::Room { .. } => Failure::new(table::IMPORT_NO_SPACE, text)
            .help("free up space and run this again; nothing was moved to its destination"),
        UserError::Place { .. } => {
            Failure::new(table::IMPORT_MOVE_FAILED, text).help("fix the cause, then run it again")
        }
    }
}

fn incomplete(r: &RestoreReport) -> Failure {
    let code = match (r.damage_count, r.unreachable_count) {
        (0, 0) => exit::FAILED,
        (0, _) => exit::TARGET,
        _ => exit::DAMAGE,
    };
    let why = r.failed.first().map(|(p, why)| t!("{}: {why}", show_path(p)));
    let what = t!("{} of the export cannot be restored", plural(r.failed_count, "entry", "entries"));
    Failure::new(table::IMPORT_INCOMPLETE.with_exit(code), what).why(why.unwrap_or_default()).help(
        "run it again when the export can be read; --give-up cancels the import; zoneward recover --target restores \
         the files that are still intact",
    )
}
