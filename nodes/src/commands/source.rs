//! `source`: what the zone backs up, and how it is read.

mod consent;
mod forget_keys;
mod history;
mod import;
mod lookup;
mod notes;
mod remembered;
mod request;

use std::collections::BTreeMap;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::retention::retention_policy::SourceRetention;
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_model::sources::names::SourceName;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::paths::stored_names::typed;
use zoneward_ops::retention::history::source_name;
use zoneward_ops::retention::previous_policy::options;
use zoneward_ops::sources::{self, AddSource, IfKnown, devices};
use zoneward_ops::text::units::{show_path, shown, span};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sources::kinds::folder::permitted::is_permitted;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::{open, operate};
use crate::cli::{GlobalArgs, Preset, SourceArgs, SourceCommand};
use crate::columns::{left, listed, word};
use crate::output::Out;
pub(super) use lookup::{find_source, find_source_ever};
pub(super) use notes::{report_path, report_patterns, report_readers};
pub(super) use remembered::{UNREADABLE, put_back, remember};
pub(super) use request::{patterns, settings, with_pattern_files};

pub fn source(g: &GlobalArgs, out: Out, command: SourceCommand) -> Result<i32, Failure> {
    let mut zone =
        if matches!(command, SourceCommand::History { .. }) { super::reading::browse::to_look(g)? } else { open(g)? };
    let said = match command {
        SourceCommand::Ls => None,
        SourceCommand::History { source } => return history::history(out, &zone, &source),
        SourceCommand::Move { from, to } => Some(move_folder(g, &mut zone, &from, &to)?),
        SourceCommand::Import(a) => return import::import(g, out, zone, &a),
        SourceCommand::Add { preset: Some(preset), settings, .. } => {
            add_preset(g, out, &mut zone, preset, settings)?;
            Some(t!("zoneward backup includes these sources from now on"))
        }
        SourceCommand::Add { path, settings, .. } => {
            let request = AddSource {
                if_known: IfKnown::ChangeOwn,
                ..request::add(&zone, &path.unwrap_or_default(), &settings, false)?
            };
            let change = operate(g, &mut zone, |cx| sources::add(cx, request)).inspect(notes::report_path)?;
            report_patterns(&change, false);
            notes::report_dropped(zone.state(), &change);
            report_readers(&zone, out, &change.source, change.before.as_ref());
            notes::report_drills(zone.state(), out, &change);
            Some(match change.source.is_piped() {
                true => t!(
                    "it has no --command, so it can only be backed up with: zoneward backup {} --stdin",
                    zoneward_ops::i18n::next_commands::path(&change.source.path)
                ),
                false => t!(
                    "source {} added; zoneward backup includes it from now on",
                    source_name(zone.state(), change.source.id)
                ),
            })
        }
        SourceCommand::Set { path, settings } => {
            let request = request::change(&zone, &path, &settings)?;
            let has_commands = request.settings.reading.commands().commands().next().is_some();
            let change = operate(g, &mut zone, |cx| sources::change(cx, request))?;
            let state = zone.state();
            let source = &change.source;
            let before = change.before.as_ref();
            notes::report_path(&change);
            report_patterns(&change, false);
            notes::report_dropped(state, &change);
            notes::report_write_only(state, zone.node(), out, &change);
            if has_commands {
                notes::report_commands(&zone, out, source);
            }
            report_readers(&zone, out, source, before);
            notes::report_drills(state, out, &change);
            if let Some(step) = before.and_then(|old| devices::restore_step(state, source, &old.nodes)) {
                out.say(step.elsewhere());
            }
            if source.continuous && before.is_some_and(|old| old.continuous && old != source) {
                out.say("recovery points use the new settings immediately, after a short gap in recording");
            }
            Some(t!("updated source {}; the next backup uses the new settings", source_name(state, source.id)))
        }
        SourceCommand::Allow { source } => Some(consent::allow(g, out, &mut zone, &source)?),
        SourceCommand::Disallow { path } => Some(consent::disallow(g, &mut zone, &path)?),
        SourceCommand::ForgetKeys { source } => Some(forget_keys::forget_older(g, out, &mut zone, &source)?),
        SourceCommand::Remove { source } => {
            let id = find_source(&zone, &source)?;
            operate(g, &mut zone, |cx| sources::remove(cx, id, None))?;
            Some(t!("the source is no longer backed up; its checkpoints are kept"))
        }
    };
    // A source may have become write-only.
    zoneward_zone::cache::sweep_indexes(&zone.home, zone.state(), zone.node());
    if let Some(said) = said {
        out.say(said);
        if !out.json {
            return Ok(0);
        }
    }
    list(out, &zone)?;
    Ok(0)
}

fn move_folder(g: &GlobalArgs, zone: &mut Zone, from: &Path, to: &Path) -> Result<Text, Failure> {
    let (device, old_path) = typed(zone, from)?;
    let node = device.unwrap_or(zone.node());
    let (new_device, to) = typed(zone, to)?;
    if new_device.is_some_and(|device| device != node) {
        return Err(Failure::new(table::CHANGE_REFUSED, "this command does not move a source to another node")
            .help("zoneward source set PATH --node NAME"));
    }
    let from = match find_source(zone, from.as_os_str()).ok().and_then(|id| zone.state().sources.get(&id)) {
        Some(source) if source.is_on(node) => source.path.clone(),
        _ => old_path,
    };
    let moved = operate(g, zone, |cx| sources::move_folder(cx, &sources::MoveFolder { node, from, to }))?;
    let names = moved.iter().map(|id| source_name(zone.state(), *id));
    Ok(t!("moved with all versions and settings: {}", Text::join(names, ", ")))
}

fn list(out: Out, zone: &Zone) -> Result<(), Failure> {
    let state = zone.state();
    let me = zone.node();
    let allowed: Vec<String> = zone.consent().paths()?.iter().map(|path| shown(path)).collect();
    let followed = Default::default();
    let permitted = state.sources.values().map(|s| Ok((s.id, is_permitted(zone.consent(), s, &followed)?)));
    let permitted = permitted.collect::<Result<BTreeMap<_, _>, ZoneError>>()?;
    let labels = |s: &Source| s.nodes.iter().map(|id| state.label(*id)).collect::<Vec<_>>();
    let column = |s: &Source| if s.nodes.is_empty() { word("(shared)") } else { labels(s).join(",") };
    let width = state.sources.values().map(|s| unicode_width::UnicodeWidthStr::width(&*column(s))).max().unwrap_or(0);
    let all: Vec<_> = state.sources.values().collect();
    out.json(&serde_json::json!({"schema": "zoneward.sources/1", "allowed_paths": allowed, "sources": all.iter().map(|s| serde_json::json!({
        "id": s.id, "path": show_path(&s.path), "priority": s.priority, "copies": state.copies_wanted(s), "write_only": s.write_only, "nodes": s.nodes,
        "name": show_path(&state.name_on(me, s)), "devices": labels(s), "allowed_here": permitted.get(&s.id), "targets": state.target_names(&s.targets),
        "excludes": s.excludes, "exclude_caches": s.exclude_caches, "one_file_system": s.one_file_system, "entries": s.last_entries,
        "exclude_larger_than": s.filters.larger_than, "exclude_if_present": s.filters.if_present, "ignore_file_name": s.filters.ignore_file_name,
        "before": s.reading.before, "after": s.reading.after, "hook_limit_s": s.reading.limit_s,
        "snapshot": s.reading.snapshot.name(), "snapshot_command": s.reading.snapshot_command,
        "continuous": s.continuous, "kind": state.kind_name(s), "command": s.reading.command, "from": s.reading.from, "password_file": s.reading.password_file,
        "retention": state.policy.retention_of(s.id), "expect_every_s": s.expect_every_s, "auto_drill": s.has_auto_drill(), "drill_command": s.reading.drill, "drill": zoneward_ops::workloads::DrillView::of(state, s),
    })).collect::<Vec<_>>()}));
    for s in all {
        let copies = state.copies_wanted(s);
        let name = show_path(&state.name_on(me, s));
        let copies = t!("{copies} copies");
        out.answer(format!("{:>4}  {}  {}  {name}", s.priority, listed(&copies), left(&column(s), width)));
        if permitted.get(&s.id) == Some(&Some(false)) {
            let advice = t!("      NOT ALLOWED on this node: zoneward source allow {}", next_commands::path(&s.path));
            out.row(advice);
        }
        if !s.targets.is_empty() {
            out.row(t!("      only on these targets: {}", Text::join(state.target_names(&s.targets).iter(), ", ")));
        }
        match state.policy.retention_of(s.id) {
            SourceRetention::Inherit => {}
            SourceRetention::KeepAll => out.row("      keeps all its versions"),
            SourceRetention::Rules(rules) => out.row(t!("      has its own retention policy: {}", options(rules))),
        }
        if s.continuous {
            out.row("      continuous: a running daemon records each change");
        }
        if state.drills_unasked(s) {
            out.row("      tested by a weekly drill (--auto-drill)");
        }
        if let Some(every_s) = s.expect_every_s {
            out.row(t!("      expects a new or changed file every {}", span(every_s.into())));
        }
        if s.taken_ms.is_some() {
            out.row("      its import is unfinished: run zoneward source import again");
        }
        if s.write_only {
            out.row("      write-only: restoring requires the owner's key");
        }
        for pattern in &s.excludes {
            let slip = Excludes::with_negation(std::slice::from_ref(pattern)).err();
            let slip = slip.map_or_else(Text::default, |e| t!("  CANNOT BE USED: it {}", e.problem));
            let label = word("excludes:");
            out.answer(format!("      {label} {}{}", zoneward_ops::text::escape::one_line(pattern), listed(&slip)));
        }
        if s.exclude_caches {
            out.row("      excludes the contents of cache directories (--exclude-caches)");
        }
        if let Some(limit) = s.filters.larger_than {
            out.row(t!(
                "      excludes files larger than {} (--exclude-larger-than)",
                zoneward_ops::text::units::bytes(limit)
            ));
        }
        for marker in &s.filters.if_present {
            out.row(t!("      excludes the contents of folders that hold {marker:?} (--exclude-if-present)"));
        }
        if let Some(name) = &s.filters.ignore_file_name {
            out.row(t!("      reads patterns from files named {name:?} (--ignore-file-name)"));
        }
        if s.one_file_system {
            out.row("      does not cross file systems (--one-file-system)");
        }
        if s.reading.snapshot != SnapshotKind::Auto {
            out.answer(format!("      {}: {}", word("snapshot"), s.reading.snapshot.name()));
        }
        for (what, text) in s.reading.access().chain(s.reading.commands()) {
            out.answer(format!("      {}: {}", word(what), zoneward_ops::text::escape::one_line(text)));
        }
    }
    if state.nodes.len() > 1 && !allowed.is_empty() {
        out.say(t!("backups allowed on this node: {}", Text::join(allowed.iter(), ", ")));
    }
    Ok(())
}

const BUCKYOS: [(&str, i32); 9] = [
    ("/bsys/data", 50),
    ("dfs://library/photos", 19),
    ("dfs://homes", 17),
    ("dfs://library/public", 15),
    ("dfs://library/share", 13),
    ("dfs://system", 9),
    ("dfs://media", 5),
    ("dfs://appdata", 0),
    ("dfs://appcache", -25),
];

fn add_preset(
    g: &GlobalArgs,
    out: Out,
    zone: &mut Zone,
    Preset::Buckyos: Preset,
    mut a: SourceArgs,
) -> Result<(), Failure> {
    let (there, missing): (Vec<_>, Vec<_>) = BUCKYOS.into_iter().partition(|(path, _)| is_there(zone, path));
    let missing = missing.iter().map(|(path, _)| *path).collect::<Vec<_>>().join(", ");
    if there.is_empty() {
        return Err(Failure::new(table::BAD_DFS_NAME, t!("not mapped, or does not exist: {missing}"))
            .help("zoneward dfs map NAME PATH defines one; zoneward dfs ls lists them"));
    }
    for (path, priority) in there {
        let is_shared = SourceName::parse(path.as_bytes()).has_scheme();
        if zone.state().sources_at(path.as_bytes()).iter().any(|s| is_shared || s.is_on(zone.node())) {
            out.say(t!("{path} is already a source; its settings are unchanged"));
            continue;
        }
        a.priority = Some(priority);
        let change = remember(g, zone, Path::new(path), &a, false)?;
        out.say(t!("{path} added, with priority {priority}"));
        report_readers(zone, out, &change.source, None);
    }
    if !missing.is_empty() {
        out.say(t!("not mapped, or does not exist: {missing}"));
    }
    Ok(())
}

/// A name that only other nodes have mapped counts as present, and so does a folder that this user may not read.
fn is_there(zone: &Zone, path: &str) -> bool {
    let state = zone.state();
    let source = Source::new(SourceId::default(), path.into(), Vec::new());
    match state.folder_read_by(zone.node(), &source) {
        Some(folder) => folder.try_exists().unwrap_or(true),
        None => state.readers(&source).next().is_some(),
    }
}
