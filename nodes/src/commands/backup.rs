//! `backup`.

pub(super) mod offline;
mod stop;

use std::io::IsTerminal;
use std::sync::atomic::Ordering;
use std::time::Instant;

use zoneward_backup::work::checkpoint::BackupRequest;
use zoneward_base::message::Text;
use zoneward_model::planning::backup_queue::{NodeReadiness, WaitReason, hindrance};
use zoneward_model::records::{Checkpoint, CheckpointKind, CheckpointState, State};
use zoneward_ops::OpOutcome;
use zoneward_ops::backups::{self, WaitingSources};
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::sources::{ChangedSource, databases};
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sources::companions;
use zoneward_sources::kinds::stream::input::InputOffer;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use super::{driver, source, threads};
use crate::cli::{BackupArgs, GlobalArgs, RuleArgs, SourceArgs};
use crate::output::{Out, tell};

/// The exclude rules of the command line, with the patterns from `--exclude-from`.
fn rules(a: &BackupArgs) -> Result<RuleArgs, Failure> {
    if a.paths.is_empty() && a.rules.any() {
        return Err(Failure::new(
            table::BAD_COMMAND_LINE,
            "patterns and source options apply to a source, but no source was specified",
        )
        .help("zoneward backup PATH --exclude GLOB, or zoneward source set PATH --exclude GLOB"));
    }
    // A file may be a pipe, which gives its patterns only once.
    let all = source::with_pattern_files(&a.rules)?;
    source::patterns(&all).check()?;
    Ok(all)
}

/// The sources that a command line names.
struct SelectedSources {
    sources: Vec<SourceId>,
    /// Paths that are not there: the others are backed up.
    missing: Vec<Failure>,
    /// Sources of other nodes, which cannot be asked from here.
    waiting: Vec<WaitingSources>,
}

pub(super) struct MadeBackup {
    code: i32,
    /// Its checkpoints, oldest first.
    checkpoints: Vec<CheckpointId>,
}

/// The sources to back up. Those that are named are put into `remembered`.
fn chosen_sources(
    g: &GlobalArgs,
    zone: &mut Zone,
    a: &BackupArgs,
    remembered: &mut Vec<ChangedSource>,
) -> Result<SelectedSources, Failure> {
    let rules = rules(a)?;
    let driver = driver::of_backup(g, zone, a);
    let mut ids = Vec::new();
    let mut missing = Vec::new();
    for path in &a.paths {
        let args = SourceArgs {
            priority: a.priority,
            copies: a.copies,
            rules: rules.clone(),
            shared: a.shared,
            node: a.node.clone(),
            ..SourceArgs::default()
        };
        let r = match source::remember(g, zone, path, &args, a.dry_run) {
            Ok(r) => r,
            Err(e) if source::UNREADABLE.contains(&e.code) && a.paths.len() > 1 => {
                missing.push(e);
                continue;
            }
            Err(e) => return Err(e),
        };
        if !ids.contains(&r.source.id) {
            ids.push(r.source.id);
        }
        source::report_patterns(&r, a.dry_run);
        remembered.push(r);
    }
    let mut waiting = Vec::new();
    if a.paths.is_empty() {
        let state = zone.state();
        ids = backups::all_sources(state);
        let can_read = |id: &SourceId| state.sources.get(id).is_some_and(|s| driver.can_read(zone, s));
        for s in ids.iter().filter(|id| !can_read(id) && !zone.is_offline()).filter_map(|id| state.sources.get(id)) {
            let (device, how) = hindrance(state, s, &|_| NodeReadiness::Unasked).unwrap_or((None, WaitReason::Unasked));
            WaitingSources::add(&mut waiting, state, device, how, s);
        }
        ids.retain(can_read);
    }
    if ids.is_empty()
        && let Some(first) = missing.first()
    {
        return Err(first.clone());
    }
    if ids.is_empty() && !waiting.is_empty() {
        let why: Vec<Text> = waiting.iter().map(WaitingSources::text).collect();
        return Err(Failure::new(table::NOTHING_TO_BACK_UP, "there is nothing to back up")
            .why(t!("this node has no sources of its own; {}", Text::join(why.iter(), "; ")))
            .help("specify a path: zoneward backup PATH"));
    }
    if ids.is_empty() {
        return Err(backups::no_source());
    }
    if !a.dry_run && !zone.is_offline() {
        for added in super::operate(g, zone, |cx| databases::add_found(cx, &ids).map(OpOutcome::new))? {
            tell(t!(
                "note: a database server is running in a backed-up folder. Its dumps are now backed up too, as \
                 source {}",
                show_path(&added.source.path)
            ));
            remembered.push(added);
        }
    }
    let companions = companions::of(zone.state(), &ids);
    ids.extend(companions.into_iter().filter(|s| driver.can_read(zone, s)).map(|s| s.id));
    Ok(SelectedSources { sources: ids, missing, waiting })
}

pub fn backup(g: &GlobalArgs, out: Out, a: &BackupArgs) -> Result<i32, Failure> {
    zoneward_ops::retention::check_new_tags(&a.tag)?;
    zoneward_ops::zone::recover::refuse_while_pending(&super::home(g)?)?;
    let mut zone = crate::commands::storage::prune::open_for_backup(g, !a.dry_run && !a.stop)?;
    if a.stop {
        driver::of(g, &zone).need_majority(&zone)?;
        return stop::stop(g, out, &mut zone, &a.paths);
    }
    if !a.dry_run && !a.synthetic && !zone.state().targets.is_empty() {
        zone = offline::unless_majority(g, out, zone, a)?;
    }
    let driver = driver::of(g, &zone);
    let is_excused = |id| zone.state().targets.get(&id).is_some_and(|t| zone.state().is_excused(t, now_ms()));
    for u in zone.unreachable().iter().filter(|u| !is_excused(u.target)) {
        out.warn(t!("target {} cannot be used: {}", u.name, chain(&u.error)));
    }
    for line in zone.borrowed_lines() {
        out.say(line);
    }
    if !a.dry_run {
        if zone.state().targets.is_empty() {
            return Err(Failure::new(table::NO_USABLE_TARGET, "no targets are configured")
                .help("add one: zoneward target add URL"));
        }
        if a.synthetic {
            driver.need_majority(&zone)?;
        }
        crate::commands::reading::rollback::refuse_in_maintenance(&mut zone)?;
    }
    if a.synthetic {
        let code = crate::commands::storage::prune::synthetic(g, out, &mut zone)?;
        zone.refresh();
        let newest = zone.state().complete().last().map(|c| c.id);
        crate::commands::storage::forget::add_tags(g, &mut zone, newest.as_slice(), &a.tag)?;
        driver.index_and_drill(zone, &[]);
        return Ok(code);
    }
    let kind = match (a.full, a.differential) {
        (true, _) => CheckpointKind::Full,
        (_, true) => CheckpointKind::Differential,
        _ => CheckpointKind::Incremental,
    };
    let last_seq = zone.state().next_seq;
    let mut remembered = Vec::new();
    let cut: Vec<CheckpointId> = zone.state().running_all().iter().map(|c| c.id).collect();
    // Any other running checkpoint is somebody else's.
    let interrupted = driver.interrupted(&zone);
    let mut asked = Vec::new();
    let done =
        chosen_sources(g, &mut zone, a, &mut remembered).and_then(|SelectedSources { sources, missing, waiting }| {
            for f in &missing {
                out.warn(t!("{}: continuing with the other paths", f.what));
            }
            let _input = offer_stdin(&zone, a, &sources, &interrupted)?;
            asked.clone_from(&sources);
            let request = BackupRequest {
                sources,
                kind,
                dry_run: a.dry_run,
                allow_empty: a.allow_empty,
                allow_older_home: a.allow_older_home,
                threads: threads(),
            };
            in_rounds(g, out, &mut zone, a, request, missing, waiting)
        });
    // If a path was named twice, its first entry has the original settings and must be put back last.
    remembered.reverse();
    let typed = a.rules.any();
    // An interrupted checkpoint takes the new settings too, unless they were refused.
    let is_refused = done.as_ref().is_err_and(|e| asked.is_empty() || e.is(table::SOURCE_PATTERN_UNUSABLE));
    let is_new = |c: &Checkpoint| c.seq > last_seq;
    let is_resumed = |c: &Checkpoint| !is_refused && cut.contains(&c.id) && c.state != CheckpointState::Abandoned;
    let tagged = tag_unfinished(g, &mut zone, a, |c| {
        (is_new(c) || (interrupted.contains(&c.id) && is_resumed(c))) && c.reads().any(|source| asked.contains(&source))
    });
    let done = match done {
        // Its own advice is to take the pattern from the source, which does not keep it.
        Err(e) if e.is(table::SOURCE_PATTERN_UNUSABLE) && typed => {
            Err(e.help("use a narrower pattern; the source's settings are unchanged"))
        }
        Ok(made) => {
            crate::commands::storage::forget::add_tags(g, &mut zone, &made.checkpoints, &a.tag).map(|()| made.code)
        }
        Err(e) => Err(e),
    };
    let back = source::put_back(g, &mut zone, remembered, |c| !a.dry_run && (is_new(c) || is_resumed(c)));
    let has_changed_zone = !a.dry_run && !zone.is_offline();
    if has_changed_zone {
        crate::commands::storage::prune::after_backup(g, out, &mut zone, done.as_ref().err());
    }
    let code = done.and_then(|code| back.and(tagged).map(|()| code))?;
    if has_changed_zone {
        driver.index_and_drill(zone, &asked);
    }
    Ok(code)
}

/// Stores the old backup that the source of an import points at. Any date may look quite unlike the one before.
pub(super) fn of_import(g: &GlobalArgs, out: Out, zone: &mut Zone, source: SourceId) -> Result<i32, Failure> {
    zoneward_ops::zone::recover::refuse_while_pending(zone.home.dir())?;
    let sources = vec![source];
    let kind = CheckpointKind::Incremental;
    let request =
        BackupRequest { sources, kind, dry_run: false, allow_empty: true, allow_older_home: false, threads: threads() };
    one_round(g, out, zone, &BackupArgs::default(), &request, Vec::new(), Vec::new()).map(|made| made.code)
}

/// Makes one backup, or two for `--important-first`.
fn in_rounds(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    a: &BackupArgs,
    request: BackupRequest,
    missing: Vec<Failure>,
    waiting: Vec<WaitingSources>,
) -> Result<MadeBackup, Failure> {
    let (important, minor): (Vec<_>, Vec<_>) = request.sources.iter().partition(|id| zone.state().is_important(**id));
    if !a.important_first || a.dry_run || important.is_empty() || minor.is_empty() {
        return one_round(g, out, zone, a, &request, missing, waiting);
    }
    let first = one_round(g, out, zone, a, &BackupRequest { sources: important, ..request }, missing, waiting);
    match &first {
        Err(_) if zoneward_ops::process::interrupt::stop().load(Ordering::Relaxed) => return first,
        // The second round may be interrupted.
        Ok(made) => crate::commands::storage::forget::add_tags(g, zone, &made.checkpoints, &a.tag)?,
        Err(e) => crate::output::show_failure(e, false),
    }
    let second = one_round(g, out, zone, a, &BackupRequest { sources: minor, ..request }, Vec::new(), Vec::new())?;
    let code = first.map_or_else(|e| e.exit, |made| made.code);
    Ok(if code == 0 || (code == exit::INCOMPLETE && second.code != 0) { second } else { MadeBackup { code, ..second } })
}

fn one_round(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    a: &BackupArgs,
    request: &BackupRequest,
    missing: Vec<Failure>,
    waiting: Vec<WaitingSources>,
) -> Result<MadeBackup, Failure> {
    let started = Instant::now();
    let (mut summary, checkpoints) = driver::of_backup(g, zone, a).backup(zone, a, request)?;
    summary.refused.extend(missing);
    summary.waiting.extend(waiting);
    let code = summary.tell(out, zone.state(), started.elapsed().as_secs_f64());
    Ok(MadeBackup { code, checkpoints })
}

/// Gives its tags to a checkpoint of this command that a daemon or the next command will finish.
fn tag_unfinished(
    g: &GlobalArgs,
    zone: &mut Zone,
    a: &BackupArgs,
    is_own: impl Fn(&Checkpoint) -> bool,
) -> Result<(), Failure> {
    if a.tag.is_empty() || a.dry_run {
        return Ok(());
    }
    zone.refresh();
    let own: Vec<CheckpointId> = zone.state().running_all().into_iter().filter(|c| is_own(c)).map(|c| c.id).collect();
    if own.is_empty() { Ok(()) } else { crate::commands::storage::forget::add_tags(g, zone, &own, &a.tag) }
}

/// The running checkpoints, for programs.
pub(crate) fn running_all(state: &State) -> Vec<serde_json::Value> {
    let one = |c: &Checkpoint| serde_json::json!({"id": c.id, "seq": c.seq, "devices": state.devices_in(c)});
    state.running_all().into_iter().map(one).collect()
}

/// Offers standard input to the packer. The option and a stream without a command need each other.
fn offer_stdin(
    zone: &Zone,
    a: &BackupArgs,
    sources: &[SourceId],
    interrupted: &[CheckpointId],
) -> Result<Option<InputOffer>, Failure> {
    let piped = sources.iter().filter_map(|id| zone.state().sources.get(id)).find(|s| s.is_piped());
    match piped {
        None if !a.stdin => Ok(None),
        Some(s) if a.stdin && a.paths.len() == 1 && s.is_on(zone.node()) && !std::io::stdin().is_terminal() => {
            // A checkpoint that is under way would take the input, and this command would not wait for that one.
            if let Some(c) = zone.state().reading(s.id)
                && !interrupted.contains(&c.id)
            {
                return Err(Failure::new(table::CONFLICT, t!("checkpoint {} is still being created", c.seq)));
            }
            let offer =
                InputOffer::new(zone.home.dir(), s.id, std::io::stdin(), zoneward_ops::process::interrupt::stop());
            Ok(Some(offer.map_err(|e| e.of(&s.path))?))
        }
        _ => Err(Failure::new(
            table::WORKLOAD_UNFIT,
            "--stdin requires a pipe and exactly one stream source of this node that has no --command",
        )
        .help("pipe a program's output into: zoneward backup stream://NAME --stdin")),
    }
}
