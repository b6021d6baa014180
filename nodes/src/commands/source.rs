//! `source`: what the zone backs up, and how it is read.

mod consent;
mod dropped;
mod forget_keys;
mod lookup;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use zoneward_actors::sources::allowed;
use zoneward_actors::sources::devices_of;
use zoneward_actors::sources::folder::mounts::share_of;
use zoneward_actors::sources::folder::permitted::{is_permitted, note_share};
use zoneward_actors::sources::{self, Here};
use zoneward_actors::zone::Zone;
use zoneward_actors::zone::errors::{CommandError, ZoneError};
use zoneward_consensus::RefusalCode;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, Source, Standing, TaskState};
use zoneward_consensus::names::SourceName;
use zoneward_consensus::reading::{ReadFault, ReadOptions, SnapshotKind};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::sources::devices::{self, Before};
use zoneward_ops::sources::paths;
use zoneward_ops::sources::patterns::Refused;
use zoneward_ops::sources::typed_patterns::{Notes, PatternResolver};
use zoneward_ops::units::{show_path, shown};
use zoneward_ops::words::next;
use zoneward_sectors::glob::{Excludes, PatternError};
use zoneward_sectors::ids::{NodeId, SourceId};

use super::{PATTERNS, open, stored_names};
use crate::cli::{Global, ReadingArgs, RuleArgs, SourceArgs, SourceCommand};
use crate::daemon::client::Client;
use crate::output::Out;
pub(super) use consent::tell_readers;
pub(super) use lookup::{find_source, find_source_ever};

/// How long this node may take to learn of a source that the leader has.
const CATCH_UP: Duration = Duration::from_secs(10);

pub fn source(g: &Global, out: Out, command: SourceCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let said = match command {
        SourceCommand::Ls => None,
        SourceCommand::Add(a) => {
            let r = remember(&mut zone, &a, false)?;
            tell_changed(&zone, &r);
            zone.state().sources.get(&r.id).inspect(|s| tell_readers(&zone, out, s, r.before.as_ref()));
            Some(format!("source {} added; zoneward backup includes it from now on", r.id))
        }
        SourceCommand::Set(a) => {
            let old = zone.state().sources.get(&find_source(&zone, a.path.as_os_str())?).cloned();
            let path = old.as_ref().map(|s| s.path.clone()).unwrap_or_default();
            let was = old.as_ref().is_some_and(|s| s.write_only);
            let nodes = readers(&zone, &a, old.as_ref())?;
            let r = put(&mut zone, old, path, nodes, &a, false)?;
            let id = r.id;
            tell_changed(&zone, &r);
            tell_write_only(&zone, out, id, was);
            tell_others(&zone, out, id, &a.reading);
            zone.state().sources.get(&id).inspect(|s| tell_readers(&zone, out, s, r.before.as_ref()));
            let change = zone.state().sources.get(&id).zip(r.before.as_ref());
            if let Some(step) = change.and_then(|(new, old)| devices::restore_step(zone.state(), new, &old.nodes)) {
                out.say(step);
            }
            Some(format!("source {id} is set; the next backup uses the new settings"))
        }
        SourceCommand::Allow { source } => Some(consent::allow(&zone, out, &source)?),
        SourceCommand::Disallow { path } => Some(consent::disallow(&zone, out, &path)?),
        SourceCommand::ForgetKeys { source } => Some(forget_keys::forget_older(g, out, &mut zone, &source)?),
        SourceCommand::Remove { source } => {
            let id = find_source(&zone, &source)?;
            let schedules = dropped::of_removal(zone.state(), id);
            zone.propose(Command::RemoveSource { source: id })?;
            schedules.iter().for_each(|text| out.warn(text));
            Some("it is no longer backed up; its backups stay".into())
        }
    };
    // A source may have become write-only.
    zoneward_actors::restore::history::sweep(&zone.home, zone.state());
    if let Some(said) = said {
        out.say(said);
        if !out.json {
            return Ok(0);
        }
    }
    list(out, &zone)?;
    Ok(0)
}

fn list(out: Out, zone: &Zone) -> Result<(), Failure> {
    let (state, me) = (zone.state(), zone.node());
    let allowed: Vec<String> = zone.consent().paths()?.iter().map(|path| shown(path)).collect();
    let permitted = state.sources.values().map(|s| Ok((s.id, is_permitted(zone.consent(), s)?)));
    let permitted = permitted.collect::<Result<BTreeMap<_, _>, ZoneError>>()?;
    let labels = |s: &Source| s.nodes.iter().map(|id| state.label(*id)).collect::<Vec<_>>();
    let column = |s: &Source| if s.nodes.is_empty() { "(shared)".to_owned() } else { labels(s).join(",") };
    let width = state.sources.values().map(|s| column(s).chars().count()).max().unwrap_or(0);
    let all: Vec<_> = state.sources.values().collect();
    out.json(&serde_json::json!({"schema": "zoneward.sources/1", "allowed_paths": allowed, "sources": all.iter().map(|s| serde_json::json!({
        "id": s.id, "path": show_path(&s.path), "priority": s.priority, "copies": state.copies_wanted(s), "write_only": s.write_only, "nodes": s.nodes,
        "name": show_path(&state.name_on(me, s)), "devices": labels(s), "allowed_here": permitted.get(&s.id),
        "excludes": s.excludes, "exclude_caches": s.exclude_caches, "one_file_system": s.one_file_system, "entries": s.last_entries,
        "before": s.reading.before, "after": s.reading.after, "hook_limit_s": s.reading.limit_s,
        "snapshot": s.reading.snapshot.name(), "snapshot_command": s.reading.snapshot_command,
    })).collect::<Vec<_>>()}));
    for s in all {
        let (copies, name) = (state.copies_wanted(s), show_path(&state.name_on(me, s)));
        out.answer(format!("{:>4}  {copies} copies  {:<width$}  {name}", s.priority, column(s)));
        if permitted.get(&s.id) == Some(&Some(false)) {
            out.advise(format!("      NOT ALLOWED on this device: zoneward source allow {}", next::path(&s.path)));
        }
        if s.write_only {
            out.answer("      write-only: restoring asks for the owner's key");
        }
        for pattern in &s.excludes {
            let slip = Excludes::new(std::slice::from_ref(pattern), false).err();
            let slip = slip.map_or_else(String::new, |e| format!("  CANNOT BE USED: it {}", e.problem));
            out.answer(format!("      leaves out: {}{slip}", zoneward_ops::escape::one_line(pattern)));
        }
        if s.exclude_caches {
            out.answer("      leaves out the content of caches (--exclude-caches)");
        }
        if s.one_file_system {
            out.answer("      stays on its file system (--one-file-system)");
        }
        if s.reading.snapshot != SnapshotKind::Auto {
            out.answer(format!("      snapshot: {}", s.reading.snapshot.name()));
        }
        for (what, text) in s.reading.commands() {
            out.answer(format!("      {what}: {}", zoneward_ops::escape::one_line(text)));
        }
    }
    if state.nodes.len() > 1 && !allowed.is_empty() {
        out.say(format!("allowed on this device: {}", allowed.join(", ")));
    }
    Ok(())
}

/// Numbers of the errors for a path that is not there or cannot be read, and for one that does not answer.
pub(super) const UNREADABLE: [u16; 2] = [table::SOURCE_UNREADABLE.number, table::SOURCE_SILENT.number];

/// A command's change to a source, kept so that it can be undone.
#[derive(Debug)]
pub(crate) struct Remembered {
    pub id: SourceId,
    /// As it was before it was changed; `None` if it is new.
    before: Option<Source>,
    changed: bool,
    /// The path that this command put on the device's list.
    allowed: Option<PathBuf>,
    notes: Notes,
}

/// Undoes the changes to sources that no backup took: a dry run or a refused backup changes no setting. Reports the
/// changes to the other sources. `counts` tells the checkpoints that the command may have begun or resumed.
pub(super) fn put_back(
    zone: &mut Zone,
    remembered: Vec<Remembered>,
    counts: impl Fn(&Checkpoint) -> bool,
) -> Result<(), Failure> {
    zone.refresh();
    for r in remembered.into_iter().filter(|r| r.changed || r.allowed.is_some()) {
        if zone.state().checkpoints.values().any(|c| counts(c) && has_taken(c, r.id)) {
            tell_dropped(zone, &r);
            continue;
        }
        if r.changed {
            zone.propose(match r.before {
                Some(source) => Command::PutSource { source },
                None => Command::RemoveSource { source: r.id },
            })?;
        }
        r.allowed.map(|path| zone.consent().disallow(&path)).transpose()?;
    }
    Ok(())
}

/// Whether a checkpoint read a source, or put it off until its device is back.
fn has_taken(c: &Checkpoint, source: SourceId) -> bool {
    let read = c.tasks.iter().any(|t| t.source == source && t.state != TaskState::Carried);
    read || c.refused.iter().any(|r| r.source == source && r.was_away())
}

/// Makes a path a source, or changes the settings of one. A dry run changes only what [`put_back`] can undo.
pub(crate) fn remember(zone: &mut Zone, a: &SourceArgs, dry_run: bool) -> Result<Remembered, Failure> {
    if let Some(name) = dfs_name(&a.path) {
        let raw = SourceName::parse(a.path.as_os_str().as_bytes()).normalised();
        if !SourceName::parse(&raw).is_valid() || !zone.state().policy.names.contains_key(&name) {
            return Err(Failure::new(
                table::BAD_DFS_NAME,
                format!("{} is not a dfs name that the zone knows", a.path.display()),
            )
            .help("zoneward dfs map NAME PATH defines one; zoneward dfs ls lists them"));
        }
        let old = zone.state().sources_at(&raw).pop().cloned();
        let nodes = readers(zone, a, old.as_ref())?;
        return put(zone, old, raw, nodes, a, dry_run);
    }
    let (device, plain) = stored_names::typed(zone, &a.path)?;
    let (plain, me) = (PathBuf::from(OsStr::from_bytes(&plain)), zone.node());
    if device.is_some() && (a.shared || !a.node.is_empty()) {
        return Err(Failure::new(table::BAD_COMMAND_LINE, "DEVICE:PATH does not go with --node or --shared")
            .help("zoneward source set DEVICE:PATH --node NAME gives a source to another device"));
    }
    let asked = device.map_or_else(|| readers(zone, a, None), |device| Ok(vec![device]))?;
    // Another device's path is not looked up on this disk.
    let is_here = asked.is_empty() || asked.contains(&me);
    let path = if is_here { path_here(zone, if device.is_some() { &plain } else { &a.path })? } else { plain };
    let raw = path.as_os_str().as_bytes().to_vec();
    let old = known(zone, a, &asked, &path)?.cloned();
    let nodes = if old.is_some() { readers(zone, a, old.as_ref())? } else { asked };
    let was_listed = zone.consent().paths()?.contains(&path);
    let mut r = put(zone, old, raw, nodes, a, dry_run)?;
    // Naming a source that another device added allows it too. A dfs name does not: it may lead anywhere by now.
    if let Some(source) = zone.state().sources.get(&r.id) {
        zone.consent().allow_source(source, |node| node != me || is_here)?;
        r.allowed = (is_here && !was_listed && source.is_on(me)).then_some(path);
    }
    Ok(r)
}

/// The path under which a folder of this device is kept as a source.
fn path_here(zone: &Zone, typed: &Path) -> Result<PathBuf, Failure> {
    let (path, note) = paths::kept(zone.state(), zone.node(), typed)?;
    note.iter().for_each(|n| crate::output::tell(&format!("warning: {n}")));
    sources::check(
        Here::of(zone),
        &Source::new(SourceId::default(), path.as_os_str().as_bytes().to_vec(), Vec::new()),
    )?;
    for target in paths::targets_met(zone.state(), &path, |t| !zone.not_at_hand().any(|u| u.target == t)) {
        let path = path.display();
        crate::output::tell(&format!(
            "note: {path} holds files of the target {target}: the zone's backups are left out"
        ));
    }
    Ok(path)
}

/// The source that the `asked` devices have at a path already. Another device's folder may hold other files.
fn known<'z>(zone: &'z Zone, a: &SourceArgs, asked: &[NodeId], path: &Path) -> Result<Option<&'z Source>, Failure> {
    let (state, me) = (zone.state(), zone.node());
    let mut there = state.sources_at(path.as_os_str().as_bytes());
    there.sort_by_key(|s| !s.is_on(me));
    let whose = |s: &Source| format!("{} is a source of {}", show_path(&s.path), devices_of(state, s));
    let set = |s: &Source| format!("zoneward source set {}", show_path(&state.full_name(s)));
    let works = |n: &NodeId| state.nodes.get(n).is_some_and(|n| n.standing == Standing::Member);
    if let Some(s) = there.iter().find(|s| asked.is_empty() || asked.iter().any(|n| s.is_on(*n))) {
        if !a.node.is_empty() && s.nodes.iter().any(|n| works(n) && !asked.contains(n)) {
            return Err(Failure::new(table::SOURCE_OF_OTHER_DEVICE, whose(s))
                .help(format!("name all of them, or change its devices: {} --node NAME", set(s))));
        }
        return Ok(Some(s));
    }
    let share = (a.node.is_empty() && asked == [me] && !there.is_empty()).then(|| share_of(path)).flatten();
    if let Some(s) = there.iter().find(|s| s.grounds.values().any(|g| Some(&g.mount) == share.as_ref())) {
        crate::output::tell(&format!("note: {}, on the same share. To let any device read it: --shared", whose(s)));
        return Ok(Some(s));
    }
    for s in there {
        crate::output::tell(&format!("note: {} too. Each device's folder is backed up separately", whose(s)));
    }
    Ok(None)
}

/// Raises the zone's level if a source is the first that clashes with another device's.
fn make_way(zone: &mut Zone, source: &Source, dry_run: bool) -> Result<(), Failure> {
    let ask = || Some(Client::connect(zone.home.dir()).ok()?.status().ok()?.reports);
    let obstacle = || match dry_run {
        true => Some("a dry run does not ask them: run zoneward source add PATH first".to_owned()),
        false => devices::obstacle(zone.state(), zone.node(), ask),
    };
    match devices::before_put(zone.state(), source, obstacle)? {
        Before::Nothing => {}
        Before::Raise => zone.propose(devices::raise())?,
        Before::Warn(text) => crate::output::tell(&format!("note: {text}")),
    }
    Ok(())
}

/// Proposes a source. Another device may have added the same path a moment ago, and this node learns of that late.
fn propose(zone: &mut Zone, source: Source, dry_run: bool) -> Result<(), Failure> {
    match zone.propose(Command::PutSource { source: source.clone() }) {
        Err(ZoneError::Command(CommandError::Refused { code: RefusalCode::Exists, .. })) => {}
        done => return Ok(done?),
    }
    let until = Instant::now() + CATCH_UP;
    while zone.state().sources_at(&source.path).iter().all(|s| s.id == source.id) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(50));
        zone.refresh();
    }
    make_way(zone, &source, dry_run)?;
    Ok(zone.propose(Command::PutSource { source })?)
}

/// The name, if it is a dfs path.
fn dfs_name(path: &Path) -> Option<String> {
    SourceName::parse(path.as_os_str().as_bytes()).dfs_name().map(str::to_owned)
}

/// Refuses invalid patterns.
pub(super) fn check(a: &RuleArgs) -> Result<(), Failure> {
    let all = [given(&a.exclude), given(&a.also_exclude)].concat();
    Excludes::new(&all, false).map(|_| ()).map_err(slip)
}

/// An empty pattern stands for none.
fn given(patterns: &[String]) -> Vec<String> {
    patterns.iter().filter(|p| !p.is_empty()).cloned().collect()
}

fn slip(e: PatternError) -> Failure {
    Failure::new(table::BAD_PATTERN, "a pattern is wrong").why(e.to_string()).help(PATTERNS)
}

/// A source's patterns with the typed changes applied.
fn excludes(before: &[String], a: &RuleArgs, mut typed: PatternResolver) -> Result<(Vec<String>, Notes), Failure> {
    let mut all = before.to_vec();
    let mut take = |patterns: &[String]| match typed.take(&given(patterns)) {
        Err(Refused::Slip(e)) => Err(slip(e)),
        Err(Refused::Zone(e)) => Err(e.into()),
        Ok(taken) => Ok(taken),
    };
    if !a.exclude.is_empty() {
        all = take(&a.exclude)?;
    }
    all.extend(take(&a.also_exclude)?);
    for gone in &a.no_exclude {
        // An invalid pattern can be removed too.
        let (led, here) = (typed.led(gone)?, typed.from_here(gone));
        let count = all.len();
        all.retain(|p| p != gone && *p != led && Some(p) != here.as_ref());
        if all.len() == count {
            return Err(Failure::new(table::BAD_PATTERN, format!("{gone:?} is not a pattern of this source"))
                .help("zoneward source ls shows them; nothing was changed"));
        }
    }
    let notes = typed.look(&mut all, before);
    let mut seen = BTreeSet::new();
    all.retain(|p| seen.insert(p.clone()));
    Ok((all, notes))
}

/// Prints notes on the typed patterns, and names the removed ones.
fn tell_changed(zone: &Zone, r: &Remembered) {
    tell_patterns(zone, r, false);
    tell_dropped(zone, r);
}

/// Prints how the typed patterns are understood, and which match nothing.
pub(super) fn tell_patterns(zone: &Zone, r: &Remembered, is_try: bool) {
    if let Some(source) = zone.state().sources.get(&r.id) {
        let path = show_path(&source.path);
        r.notes.texts(is_try).iter().for_each(|n| crate::output::tell(&format!("warning: {path}: {n}")));
    }
}

/// Names the removed patterns, so that nobody stores excluded files by mistake.
fn tell_dropped(zone: &Zone, r: &Remembered) {
    let (Some(old), Some(new)) = (&r.before, zone.state().sources.get(&r.id)) else { return };
    dropped::of_change(zone.state(), old, new);
    let gone: Vec<&str> = old.excludes.iter().filter(|p| !new.excludes.contains(p)).map(String::as_str).collect();
    if !gone.is_empty() {
        let (path, gone) = (show_path(&new.path), zoneward_ops::escape::one_line(&gone.join(", ")));
        crate::output::tell(&format!("note: {path}: no longer left out: {gone}"));
    }
}

fn put(
    zone: &mut Zone,
    old: Option<Source>,
    path: Vec<u8>,
    nodes: Vec<NodeId>,
    a: &SourceArgs,
    dry_run: bool,
) -> Result<Remembered, Failure> {
    let reading = reading_of(old.as_ref().map_or_else(ReadOptions::default, |s| s.reading.clone()), &a.reading)?;
    let patterns = PatternResolver::of(&path, &nodes, zone.node());
    let before = old.as_ref().map(|s| s.excludes.clone()).unwrap_or_default();
    let (excludes, notes) = excludes(&before, &a.rules, patterns)?;
    let mut source = Source {
        priority: a.priority.or(old.as_ref().map(|s| s.priority)).unwrap_or(0),
        copies: a.copies.or(old.as_ref().and_then(|s| s.copies)),
        excludes,
        exclude_caches: a.rules.exclude_caches.unwrap_or(old.as_ref().is_some_and(|s| s.exclude_caches)),
        one_file_system: a.rules.one_file_system.unwrap_or(old.as_ref().is_some_and(|s| s.one_file_system)),
        reading,
        write_only: !a.zone_readable && (a.write_only || old.as_ref().is_some_and(|s| s.write_only)),
        ..Source::new(old.as_ref().map_or_else(SourceId::random, |s| s.id), path, nodes)
    };
    note_share(zone.state(), zone.node(), &mut source);
    make_way(zone, &source, dry_run)?;
    // Commands typed on this node may run here. They are allowed before the zone learns of them, because a backup may
    // begin at once.
    allowed::allow(zone.home.dir(), source.id, &typed(&a.reading))?;
    let (id, reading, write_only) = (source.id, source.reading.clone(), source.write_only);
    let same = old.as_ref().is_some_and(|o| {
        (&o.excludes, o.priority, o.copies, o.exclude_caches, o.one_file_system, &o.nodes)
            == (
                &source.excludes,
                source.priority,
                source.copies,
                source.exclude_caches,
                source.one_file_system,
                &source.nodes,
            )
    });
    if !same {
        propose(zone, source, dry_run)?;
    }
    if old.as_ref().is_some_and(|o| o.reading != reading) {
        zone.propose(Command::SetReading { source: id, reading })?;
    }
    if old.as_ref().is_some_and(|o| o.write_only != write_only) {
        zone.propose(Command::SetWriteOnly { source: id, write_only, older: false })?;
    }
    Ok(Remembered { id, before: old, changed: !same, allowed: None, notes })
}

/// The nodes that read a source: those named now, else those named before, else this one.
fn readers(zone: &Zone, a: &SourceArgs, old: Option<&Source>) -> Result<Vec<NodeId>, Failure> {
    if a.shared {
        return Ok(Vec::new());
    }
    if a.node.is_empty() {
        return Ok(match old {
            Some(s) => s.nodes.clone(),
            // Every node on which a dfs name is mapped can read it.
            None if dfs_name(&a.path).is_some() => Vec::new(),
            None => vec![zone.node()],
        });
    }
    let mut all = a.node.iter().map(|n| super::node_by_name(zone.state(), n)).collect::<Result<Vec<_>, _>>()?;
    all.sort();
    all.dedup();
    Ok(all)
}

/// A source's commands and snapshot, with the typed changes applied.
fn reading_of(mut r: ReadOptions, a: &ReadingArgs) -> Result<ReadOptions, Failure> {
    let put = |old: &mut Option<String>, new: &Option<String>| {
        if let Some(text) = new {
            *old = Some(text.clone()).filter(|t| !t.trim().is_empty());
        }
    };
    put(&mut r.before, &a.before);
    put(&mut r.after, &a.after);
    put(&mut r.snapshot_command, &a.snapshot_command);
    r.limit_s = a.hook_limit.unwrap_or(r.limit_s);
    r.snapshot = a.snapshot.unwrap_or(r.snapshot);
    if r.snapshot != SnapshotKind::Command && a.snapshot_command.is_none() {
        r.snapshot_command = None;
    }
    match r.fault() {
        None => Ok(r),
        Some(ReadFault::SnapshotCommand) => {
            Err(Failure::new(table::BAD_HOOK, "--snapshot command and --snapshot-command CMD go together"))
        }
        Some(fault) => Err(Failure::new(table::BAD_HOOK, format!("{} cannot be used", fault.subject()))
            .why(format!("it may have at most {} bytes", zoneward_consensus::limits::HOOK_LEN_MAX))),
    }
}

/// The commands that were typed, without those that were there before.
fn typed(a: &ReadingArgs) -> ReadOptions {
    let (before, after, snapshot_command) = (a.before.clone(), a.after.clone(), a.snapshot_command.clone());
    ReadOptions { before, after, snapshot_command, ..ReadOptions::default() }
}

fn tell_others(zone: &Zone, out: Out, id: SourceId, typed_here: &ReadingArgs) {
    let Some(s) = zone.state().sources.get(&id) else { return };
    let others = zone.state().nodes.keys().any(|n| *n != zone.node() && zone.state().can_read(*n, s));
    if others && typed(typed_here).commands().next().is_some() {
        out.say(format!(
            "other nodes that read it run these commands once they are allowed there: zoneward source allow {}",
            show_path(&zone.state().full_name(s))
        ));
    }
}

/// Explains that a switch to or from write-only does not change earlier backups.
fn tell_write_only(zone: &Zone, out: Out, id: SourceId, was: bool) {
    let Some(s) = zone.state().sources.get(&id).filter(|s| s.write_only != was) else { return };
    let stored = zone.state().layers.values().any(|l| l.source == id);
    match (s.write_only, stored) {
        (true, true) => out.say(format!(
            "the zone can still read its earlier backups. To end that: zoneward source forget-keys {}",
            show_path(&zone.state().full_name(s))
        )),
        (false, true) => out.say("its earlier data stays as it is: only the owner's key opens it"),
        (_, false) => {}
    }
}

#[cfg(test)]
mod tests {
    use zoneward_consensus::model::{CheckpointKind, CheckpointState, RefusedSource};
    use zoneward_sectors::ids::CheckpointId;

    use super::*;

    #[test]
    fn a_source_that_waits_for_its_device_was_taken() {
        let id = SourceId([1; 16]);
        let refused = |code| Checkpoint {
            id: CheckpointId([1; 16]),
            seq: 1,
            kind: CheckpointKind::Incremental,
            state: CheckpointState::Abandoned,
            node: NodeId([1; 16]),
            started_ms: 0,
            finished_ms: None,
            tasks: Vec::new(),
            refused: vec![RefusedSource { source: id, code, why: String::new() }],
            allow_empty: false,
            tags: Default::default(),
            forgotten: None,
            credit_ms: 0,
            stamped_ms: None,
            rewrite: None,
            interrupted: false,
        };
        assert!(has_taken(&refused(RefusedSource::AWAY), id) && has_taken(&refused(RefusedSource::NEXT), id));
        assert!(
            !has_taken(&refused(table::SOURCE_UNREADABLE.number), id)
                && !has_taken(&refused(RefusedSource::AWAY), SourceId([2; 16]))
        );
    }
}
