//! `user import`: imports an export into this zone. Old and new permissions are shown before anything changes.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use zoneward_base::message::Text;
use zoneward_model::sources::path_clashes;
use zoneward_ops::access::users::name_fits;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::paths::stored_names::{absolute, as_stored};
use zoneward_ops::text::escape::{on_one_line, one_line};
use zoneward_ops::text::units::{bytes, duration, plural, show_path, shown};
use zoneward_ops::zone::recover::find_zone::{ChosenZone, choose, takes_passphrase};
use zoneward_ops::zone::recover::refuse_while_pending;
use zoneward_ops::zone::recover::target::existing;
use zoneward_restore::recover::{SearchNote, find, zones_on};
use zoneward_restore::safeguards::destination::{self, DestinationKind};
use zoneward_restore::users::import::{begin, begun, dir_of, give_up, go_on};
use zoneward_restore::users::plan::{ImportFindings, ImportOptions, ImportPlan, offer, plan as plan_import};
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sources::ReadingDevice;
use zoneward_targets::Target;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::target_around;
use zoneward_zone::init::TargetAccess;

use super::export::failed;
use crate::cli::{GlobalArgs, UserImportArgs};
use crate::columns::{left, right, word};
use crate::commands::reading::restore::limits;
use crate::commands::storage::target_place::{parse_url, place};
use crate::commands::{home, open, threads};
use crate::output::Out;
use crate::passphrase;
use crate::progress::{Meter, ProgressDisplay};

pub fn import(g: &GlobalArgs, out: Out, a: &UserImportArgs) -> Result<i32, Failure> {
    refuse_while_pending(&home(g)?)?;
    let mut zone = open(g)?;
    let from = place(parse_url(&a.from)?, a.credentials_file.as_deref())?;
    let dir = dir_of(zone.home.dir(), &from.url);
    let before = begun(&dir).map_err(failed)?;
    if a.give_up {
        return end(out, &dir, before);
    }
    let fresh = before.is_none();
    let mut plan = match before {
        Some(plan) if a.dry_run => {
            show(out, &plan, &ImportFindings::default());
            out.say("this import has already been started; run it without -n to resume");
            return Ok(0);
        }
        Some(plan) => {
            as_begun(a, &plan)?;
            out.say("this import has already been started; resuming with its original settings");
            plan
        }
        None => match look(out, &zone, a, &from, &dir)? {
            Looked::Only(code) => return Ok(code),
            Looked::Begun(plan) => *plan,
        },
    };
    let started = Instant::now();
    let report = match with_progress(g, &mut zone, &dir, &mut plan, a.as_stored) {
        // A refusal changes nothing, so there is nothing to resume.
        Err(e) if fresh && e.is(table::IMPORT_NO_SPACE) => {
            give_up(&dir, &plan).map_err(failed)?;
            return Err(e);
        }
        done => done?,
    };
    Ok(tell(out, &plan, &report, started.elapsed().as_secs_f64()))
}

/// Refuses other paths or another name for a resumed import, which would ignore them.
fn as_begun(a: &UserImportArgs, plan: &ImportPlan) -> Result<(), Failure> {
    let places: Vec<_> = a.at.iter().map(|t| at(t)).collect::<Result<_, _>>()?;
    let same = |(was, to): &(Vec<u8>, PathBuf)| plan.sources.iter().any(|s| s.was == *was && s.place() == *to);
    let named = a.name.as_ref().is_none_or(|n| *n == plan.name);
    if named && places.iter().all(same) {
        return Ok(());
    }
    let begun: Vec<String> =
        plan.sources.iter().map(|s| format!("{} to {}", show_path(&s.was), shown(&s.place()))).collect();
    Err(Failure::new(
        table::OTHER_IMPORT_BEGUN,
        "an import from there has already been started with different destinations or a different name",
    )
    .why(t!("as {}: {}", one_line(&plan.name), Text::join(begun.iter(), ", ")))
    .help("without --at and --name it resumes with its original settings; --give-up cancels it. Nothing was changed"))
}

enum Looked {
    /// A dry run, with its exit code.
    Only(i32),
    Begun(Box<ImportPlan>),
}

/// Opens the export and shows the plan. Begins the import unless it is a dry run or is refused.
fn look(out: Out, zone: &Zone, a: &UserImportArgs, from: &TargetAccess, dir: &Path) -> Result<Looked, Failure> {
    a.name.as_deref().map_or(Ok(()), name_fits)?;
    let from = &existing(&out, from.clone())?;
    let asked = ImportOptions {
        name: a.name.clone(),
        at: a.at.iter().map(|t| at(t)).collect::<Result<_, _>>()?,
        grant: a.grant,
    };
    let target = zoneward_targets::open(&from.url, None, from.credentials.as_ref()).map_err(ZoneError::from)?;
    let target: Arc<dyn Target> = Arc::from(target);
    let zones = zones_on(target.as_ref(), "").map_err(ZoneError::from)?;
    let questions = ["the user's 24 recovery words, or passphrase", "the user's 24 recovery words"];
    let by_file = a.user_passphrase_file.as_deref();
    let variable = "ZONEWARD_USER_PASSPHRASE";
    let secret = passphrase::get_secret(takes_passphrase(&zones, a.key.as_deref()), by_file, variable, questions)?;
    let chosen = choose(&out, &target, &zones, a.key.as_deref(), &secret);
    let ChosenZone { alias, file, keys: owner, .. } = chosen.map_err(|f| passphrase::named(f, by_file, variable))?;
    let found = find(&target, alias, &owner, true).map_err(zoneward_ops::zone::recover::notes::failed)?;
    if let Some(note) = found
        .notes
        .iter()
        .find(|n| matches!(n, SearchNote::NoHead { .. } | SearchNote::HeadAway { .. } | SearchNote::Unreadable { .. }))
    {
        return Err(Failure::new(
            table::EXPORT_DAMAGED,
            "the export is damaged, or was interrupted before it was complete",
        )
        .why(zoneward_ops::zone::recover::notes::note(note))
        .help("export it again: zoneward user export. To save the remaining files: zoneward recover --target"));
    }
    let offer = offer(&found.state).map_err(failed)?;
    let (plan, mut said) = plan_import(zone.state(), zone.node(), &offer, &asked);
    for coming in &plan.sources {
        destination::check(ReadingDevice::of(zone), &coming.place(), DestinationKind::Any)?;
        if target_around(&coming.place(), std::slice::from_ref(&from.url)).is_some() {
            said.clashes.push(t!("{} is inside the export itself", shown(&coming.place())));
        }
    }
    show(out, &plan, &said);
    if let Some(e) = refusal(&plan, &said, a.fewer_rights) {
        return if a.dry_run {
            crate::output::show_failure(&e, out.json);
            Ok(Looked::Only(e.exit))
        } else {
            Err(e)
        };
    }
    if a.dry_run {
        out.say("nothing was changed (dry run)");
        return Ok(Looked::Only(0));
    }
    let begun = begin(zone, dir, found, &owner, &file, (target.id(), from), plan).map_err(failed)?;
    Ok(Looked::Begun(Box::new(begun)))
}

/// `SOURCE=PATH`; a source's own path may hold `=`.
fn at(text: &OsStr) -> Result<(Vec<u8>, PathBuf), Failure> {
    let raw = text.as_bytes();
    let wrong = || {
        Failure::new(table::BAD_COMMAND_LINE, t!("{} is not SOURCE=PATH", show_path(raw)))
            .help("SOURCE is the path that zoneward user import -n shows, and PATH is its destination on this node")
    };
    let cut = raw.windows(2).rposition(|w| w == b"=/").or_else(|| raw.iter().rposition(|b| *b == b'='));
    let (was, to) = raw.split_at(cut.ok_or_else(wrong)?);
    let to = PathBuf::from(OsString::from_vec(to.get(1..).unwrap_or_default().to_vec()));
    if was.is_empty() || to.as_os_str().is_empty() {
        return Err(wrong());
    }
    let (label, was) = path_clashes::split(was).map_or((None, was), |(label, path)| (Some(label), path));
    let was = as_stored(Path::new(&OsString::from_vec(was.to_vec())))?;
    Ok((path_clashes::labelled(label, was.as_os_str().as_bytes()), as_stored(&absolute(&to)?)?))
}

fn refusal(plan: &ImportPlan, said: &ImportFindings, fewer: bool) -> Option<Failure> {
    if let Some(first) = said.clashes.first() {
        let more = said.clashes.len() - 1;
        let and = if more > 0 { t!(" (and {more} more, above)") } else { Text::default() };
        return Some(
            Failure::new(table::IMPORT_BLOCKED, t!("{}'s data cannot be imported this way", plan.name))
                .why(t!("{first}{and}"))
                .help("fix these conflicts, or choose other destinations with --at SOURCE=PATH. Nothing was changed"),
        );
    }
    if !said.fewer.is_empty() && !fewer {
        let help = t!(
            "--grant gives them their old rights; --fewer-rights accepts the lower ones. Or first run zoneward user \
             {} {} --max-priority N --max-copies N. Nothing was changed",
            if plan.new { "add" } else { "set" },
            zoneward_ops::errors::typed(&plan.name)
        );
        let what = t!("{} would have fewer rights here than before", plan.name);
        return Some(Failure::new(table::USER_LACKS_RIGHTS, what).why(Text::join(said.fewer.iter(), "; ")).help(help));
    }
    None
}

fn rights(r: &zoneward_model::records::users::Rights) -> serde_json::Value {
    serde_json::json!({"priority_max": r.priority_max, "copies_max": r.copies_max, "quota_bytes": r.quota_bytes})
}

fn show(out: Out, plan: &ImportPlan, said: &ImportFindings) {
    out.json(&serde_json::json!({
        "type": "plan", "schema": "zoneward.user-import/1", "user": plan.name, "new": plan.new,
        "had": rights(&plan.had), "gets": rights(&plan.granted), "clashes": said.clashes, "fewer": said.fewer, "notes": said.notes,
        "sources": plan.sources.iter().map(|s| serde_json::json!({
            "was": show_path(&s.was), "path": shown(&s.place()), "priority": s.source.priority, "copies": s.source.copies,
            "files": s.files, "bytes": s.bytes,
        })).collect::<Vec<_>>(),
        "schedules": plan.schedules.keys().collect::<Vec<_>>(),
    }));
    let quota = |q: Option<u64>| q.map_or_else(|| word("any"), bytes);
    let name = one_line(&plan.name);
    out.say(t!("user {name}{:t}", if plan.new { ", new in this zone" } else { "" }));
    let line = |what, had: String, gets: String| out.head(left(&word(what), 24) + &right(&had, 16) + &right(&gets, 16));
    line("", word("had"), word("gets here"));
    line("priority up to", plan.had.priority_max.to_string(), plan.granted.priority_max.to_string());
    line("copies up to", plan.had.copies_max.to_string(), plan.granted.copies_max.to_string());
    line("bytes", quota(plan.had.quota_bytes), quota(plan.granted.quota_bytes));
    for s in &plan.sources {
        let place =
            if s.was == s.source.path { "to where it was".to_owned() } else { format!("to {}", shown(&s.place())) };
        out.say(t!(
            "{} {place}: {}, {}; priority {}",
            show_path(&s.was),
            plural(s.files, "file", "files"),
            bytes(s.bytes),
            s.source.priority
        ));
    }
    for n in plan.schedules.keys() {
        out.say(t!("schedule {}", one_line(n)));
    }
    for n in &said.notes {
        out.say(t!("note: {}", on_one_line(n)));
    }
    for n in &said.fewer {
        out.say(t!("fewer rights: {}", on_one_line(n)));
    }
    for n in &said.clashes {
        out.say(t!("conflict: {}", on_one_line(n)));
    }
}

fn with_progress(
    g: &GlobalArgs,
    zone: &mut Zone,
    dir: &Path,
    plan: &mut ImportPlan,
    whole: bool,
) -> Result<RestoreReport, Failure> {
    let progress =
        Arc::new(RestoreProgress { stop: zoneward_ops::process::interrupt::stop(), ..RestoreProgress::default() });
    let meter = Arc::new(Meter::default());
    meter.bytes.store(true, Ordering::Relaxed);
    meter.total.store(plan.sources.iter().map(|s| s.bytes).sum(), Ordering::Relaxed);
    let shown = {
        let progress = progress.clone();
        ProgressDisplay::start(g, meter, move |m| {
            m.done.store(progress.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
            m.file(&progress.current.ask());
        })
    };
    let done = go_on(zone, dir, plan, whole, threads(), &progress);
    drop(shown);
    done.map_err(failed)
}

/// The final path for a path of a report. A source is restored beside its destination, under a name that ends with its
/// id.
fn placed(plan: &ImportPlan, path: &[u8]) -> String {
    let mut parts = path.splitn(2, |b| *b == b'/');
    let top = parts.next().unwrap_or_default();
    let inside = parts.next();
    let is_its = |id: String| top.ends_with(format!("-{id:.8}").as_bytes());
    let Some(s) = plan.sources.iter().find(|s| is_its(s.source.id.to_string())) else { return show_path(path) };
    shown(&inside.map_or_else(|| s.place(), |inside| s.place().join(OsStr::from_bytes(inside))))
}

fn tell(out: Out, plan: &ImportPlan, r: &RestoreReport, seconds: f64) -> i32 {
    out.warn_some(r.flaws.iter().map(|(p, why)| t!("{}: {why}", placed(plan, p))), r.flaws_count);
    limits::report_by(out, r, &|path| placed(plan, path));
    if r.restricted > 0 {
        let entries = plural(r.restricted, "entry", "entries");
        out.say(t!("made inaccessible to other users, like the original parent folder: {entries}"));
    }
    out.warn_some(r.bad_copies.iter().map(|why| t!("not read: {why}")), r.bad_copies.len() as u64);
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.user-import/1", "user": plan.name, "new": plan.new,
        "sources": plan.sources.iter().map(|s| serde_json::json!({
            "id": s.source.id, "was": show_path(&s.was), "path": shown(&s.place()),
        })).collect::<Vec<_>>(),
        "files": r.files, "dirs": r.dirs, "others": r.others, "bytes": r.bytes, "warnings": r.warnings_count, "seconds": seconds,
        "withheld": r.limits.withheld(),
    }));
    out.say(t!(
        "imported {} with {}: {}, {} in {}",
        one_line(&plan.name),
        plural(plan.sources.len() as u64, "source", "sources"),
        plural(r.files, "file", "files"),
        bytes(r.bytes),
        duration(seconds)
    ));
    out.say("next: zoneward backup; the export is no longer needed once that is done");
    if r.flaws_count == 0 { 0 } else { exit::INCOMPLETE }
}

/// Ends an import that was interrupted.
fn end(out: Out, dir: &Path, before: Option<ImportPlan>) -> Result<i32, Failure> {
    let Some(plan) = before else {
        return Err(Failure::new(
            table::IMPORT_NOTE_UNUSABLE.with_exit(exit::REFUSED),
            "there is no unfinished import from there",
        )
        .help("there is nothing to cancel; zoneward user import URL -n shows what an import would do"));
    };
    let stay = give_up(dir, &plan).map_err(failed)?;
    let stay: Vec<String> = stay.iter().map(|p| shown(p)).collect();
    out.json(
        &serde_json::json!({"type": "summary", "schema": "zoneward.user-import/1", "given_up": true, "stay": stay}),
    );
    for p in &stay {
        out.say(t!("{p} was already at its destination, and is kept"));
    }
    out.say("cancelled the import, and deleted the files that were not at their destination yet");
    Ok(0)
}
