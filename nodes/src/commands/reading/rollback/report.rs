//! The output of `rollback`, as text and JSON.

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::i18n::rollback as words;
use zoneward_ops::i18n::rollback::{how_on, phase};
use zoneward_ops::text::escape::on_one_line;
use zoneward_ops::text::units::{bytes, duration, local_time, plural, show_path, shown, utc_time};
use zoneward_restore::rollback::{
    RollbackLog, RollbackPhase, RollbackPreview, RollbackReport, SkipCause, SkippedSource, Swap, has_late,
};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;

use crate::commands::reading::restore::limits;
use crate::output::Out;

/// The path that is rolled back, as the user knows it.
fn place(s: &Swap) -> PathBuf {
    s.only.as_ref().map_or_else(|| s.dir.path(), |name| s.dir.path().join(name.path()))
}

fn text(path: &Path) -> String {
    show_path(path.as_os_str().as_encoded_bytes())
}

fn amount(files: u64, size: u64) -> Text {
    t!("{}, {}", plural(files, "file", "files"), bytes(size))
}

fn node_name(state: &State, id: NodeId) -> String {
    state.nodes.get(&id).map_or_else(|| id.to_string(), |n| n.name.clone())
}

fn why_left(state: &State, seq: u64, why: &SkipCause) -> Text {
    match why {
        SkipCause::NotHeld => t!("checkpoint {seq} does not contain it"),
        SkipCause::Elsewhere(nodes) if nodes.is_empty() => t!("no node can read it"),
        SkipCause::Elsewhere(nodes) => {
            let names: Vec<String> = nodes.iter().map(|n| node_name(state, *n)).collect();
            t!("on {}, run zoneward rollback {seq}", Text::join(names.iter(), " or "))
        }
        SkipCause::Along(path) => t!("it is inside {}, which is rolled back as a whole", show_path(path)),
        SkipCause::Workload => t!("it is not a folder, and needs zoneward restore with --into or --to"),
        SkipCause::Here(why) => why.clone(),
    }
}

fn sources_json<'a>(swaps: impl Iterator<Item = &'a Swap>) -> Vec<serde_json::Value> {
    let one = |s: &Swap| {
        serde_json::json!({
            "source": s.source, "path": show_path(&s.path.0), "place": shown(&place(s)), "kept": shown(&s.kept()),
            "files": s.files, "bytes": s.bytes,
        })
    };
    swaps.map(one).collect()
}

fn document(phase: Option<RollbackPhase>, seq: Option<u64>, applied: bool, swaps: &[&Swap]) -> serde_json::Value {
    serde_json::json!({
        "schema": "zoneward.rollback/1", "phase": phase, "seq": seq, "applied": applied,
        "files": swaps.iter().map(|s| s.files).sum::<u64>(), "bytes": swaps.iter().map(|s| s.bytes).sum::<u64>(),
        "sources": sources_json(swaps.iter().copied()),
    })
}

fn name_of(zone: &Zone, left: &SkippedSource) -> String {
    let source = zone.state().source_ever(left.source);
    show_path(&source.map_or_else(|| left.path.clone(), |s| zone.state().name_on(zone.node(), s)))
}

/// Sources that stay as they are, and why.
pub fn left(out: Out, zone: &Zone, seq: u64, all: &[SkippedSource]) {
    for l in all {
        out.warn(left_line(zone.state(), seq, &name_of(zone, l), &l.why));
    }
}

fn left_line(state: &State, seq: u64, name: &str, why: &SkipCause) -> Text {
    match why {
        SkipCause::Along(outer) => t!("{name} is rolled back as part of {}", show_path(outer)),
        _ => t!("{name} is left unchanged: {}", on_one_line(&why_left(state, seq, why))),
    }
}

pub fn outlook(out: Out, zone: &Zone, seen: &RollbackPreview) {
    let swaps: Vec<&Swap> = seen.planned.iter().map(|p| &p.swap).collect();
    let mut json = document(None, Some(seen.seq), false, &swaps);
    let left = |l: &SkippedSource| {
        let here = matches!(l.why, SkipCause::Here(_) | SkipCause::Along(_));
        serde_json::json!({"source": l.source, "path": show_path(&l.path), "name": name_of(zone, l), "here": here, "why": why_left(zone.state(), seen.seq, &l.why)})
    };
    json["left"] = seen.left.iter().map(left).collect();
    json["notes"] = seen.planned.iter().flat_map(|p| p.notes.iter().map(Text::english)).collect();
    json["room"] = seen.short.is_empty().into();
    out.json(&json);
    for p in &seen.planned {
        let s = &p.swap;
        let size = amount(s.files, s.bytes);
        out.say(t!("{} will be rolled back to {}: {size}", text(&place(s)), local_time(p.as_of_ms)));
        for n in &p.notes {
            out.say(t!("    {}", on_one_line(n)));
        }
    }
    for l in &seen.left {
        out.say(left_line(zone.state(), seen.seq, &show_path(&l.path), &l.why));
    }
    for s in &seen.short {
        let needs = bytes(s.needs.bytes);
        let free = bytes(s.free.bytes);
        out.say(t!(
            "NOT enough space on the disk that holds {}: about {needs} are needed, {free} are free",
            text(&s.place)
        ));
    }
    if seen.planned.is_empty() {
        out.say("nothing would be rolled back on this node");
        return;
    }
    if let Some(c) = zone.cut_checkpoint() {
        out.say(t!("the interrupted backup for checkpoint {} will be abandoned", c.seq));
    }
    out.say("the current files are kept until you release them; backups are paused until the rollback is complete");
    out.say("stop the programs that use these files, then add --apply to roll back");
}

/// Prints the status of a rollback.
pub fn status(out: Out, zone: &Zone, intent_log: Option<&RollbackLog>) {
    let swaps: Vec<&Swap> = intent_log.map(|j| j.swaps.iter().collect()).unwrap_or_default();
    let mut json = document(intent_log.map(|j| j.phase), intent_log.map(|j| j.seq), false, &swaps);
    json["started"] = intent_log.map(|j| utc_time(j.started_ms)).into();
    json["maintenance"] = maintenance(zone.state());
    out.json(&json);
    match intent_log {
        None => {
            out.row("there is no rollback on this node; zoneward rollback CP previews one");
        }
        Some(j) => {
            out.row(t!("rollback to checkpoint {}, started {}: {}", j.seq, local_time(j.started_ms), phase(j.phase)));
            for s in &j.swaps {
                out.row(t!("  {}: {}, kept in {}", text(&place(s)), amount(s.files, s.bytes), text(&s.kept())));
            }
            out.row(how_on(j.phase));
        }
    }
    for l in quiet_nodes(zone) {
        out.row(l);
    }
}

pub(crate) fn maintenance(state: &State) -> serde_json::Value {
    let one = |(node, m): (NodeId, &zoneward_model::records::policy::Maintenance)| serde_json::json!({"node": node, "name": node_name(state, node), "reason": m.reason, "since": utc_time(m.since_ms)});
    state.in_maintenance().map(one).collect()
}

/// Other nodes for which the zone backs nothing up.
fn quiet_nodes(zone: &Zone) -> Vec<Text> {
    let state = zone.state();
    let others = state.in_maintenance().filter(|(node, _)| *node != zone.node());
    others.map(|(node, m)| words::maintenance(&node_name(state, node), &m.reason, m.since_ms)).collect()
}

fn warn_told(out: Out, intent_log: &RollbackLog, done: &RollbackReport) {
    let r = &done.restored;
    out.warn_some(r.flaws.iter().map(|(p, why)| t!("{}: {why}", show_path(p))), r.flaws_count);
    limits::report_by(out, r, &show_path);
    if r.limits.withheld() > 0 {
        out.warn(t!("if you trust those files: zoneward restore {} PATH --in-place --as-stored", intent_log.seq));
    }
    out.warn_some(r.bad_copies.iter().map(|why| t!("not read: {why}")), r.bad_copies.len() as u64);
    out.warn_some(done.told.iter().cloned(), done.told.len() as u64);
    if has_late(intent_log) {
        out.warn(
            "files that programs created in the meantime are kept in the folder 'late': review them before you \
             release them",
        );
    }
}

/// All sources are as the checkpoint holds them.
pub fn done(out: Out, intent_log: &RollbackLog, done: &RollbackReport, seconds: f64) {
    warn_told(out, intent_log, done);
    let swaps: Vec<&Swap> = intent_log.swaps.iter().collect();
    let mut json = document(Some(intent_log.phase), Some(intent_log.seq), true, &swaps);
    json["seconds"] = seconds.into();
    json["warnings"] = (done.restored.warnings_count + done.told.len() as u64).into();
    out.json(&json);
    for s in &intent_log.swaps {
        out.say(t!(
            "{} was rolled back to checkpoint {}; the replaced files are kept in {}",
            text(&place(s)),
            intent_log.seq,
            text(&s.kept().join("old"))
        ));
    }
    out.say(t!(
        "rolled back {}: {} in {}; backups resume",
        plural(intent_log.swaps.len() as u64, "source", "sources"),
        amount(intent_log.files(), intent_log.bytes()),
        duration(seconds)
    ));
    out.say(how_on(intent_log.phase));
}

/// Reports that the replaced files are back, or that nothing had been replaced yet.
pub fn undone(out: Out, intent_log: &RollbackLog, done: Option<&RollbackReport>) {
    let swaps: Vec<&Swap> = if done.is_some() { intent_log.swaps.iter().collect() } else { Vec::new() };
    out.json(&document(done.map(|_| intent_log.phase), Some(intent_log.seq), true, &swaps));
    let Some(done) = done else {
        out.say("nothing had been replaced yet; the restored files were deleted, and backups resume");
        return;
    };
    warn_told(out, intent_log, done);
    for s in &intent_log.swaps {
        let kept = s.kept().join("new");
        out.say(t!(
            "{} is back to its state before the rollback; the files from the rollback are kept in {}",
            text(&place(s)),
            text(&kept)
        ));
    }
    out.say(t!("backups resume; {}", how_on(intent_log.phase)));
}

/// Prints the kept files that a release would delete.
pub fn kept(out: Out, intent_log: &RollbackLog) {
    let swaps: Vec<&Swap> = intent_log.swaps.iter().collect();
    out.json(&document(Some(intent_log.phase), Some(intent_log.seq), false, &swaps));
    for s in &intent_log.swaps {
        out.say(t!("{} would be deleted", text(&s.kept())));
    }
    out.say("add --apply to delete these files permanently");
}

pub fn released(out: Out, intent_log: &RollbackLog) {
    out.json(&document(None, Some(intent_log.seq), true, &intent_log.swaps.iter().collect::<Vec<_>>()));
    for s in &intent_log.swaps {
        out.say(t!("deleted {}", text(&s.kept())));
    }
}
