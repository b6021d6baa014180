//! `mirror`: finds what a typed path means, and shows the results of the operations on mirrors.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorVersion, MoveReason, VERIFY_LEVEL};
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::mirrors::{
    self, AddMirror, FolderState, MirrorObserver, MirrorView, MoveView, MovedSource, SettingsChange, Takeover,
};
use zoneward_ops::text::escape::{on_one_line, one_line};
use zoneward_ops::text::units::{bytes, count, local_time, plural, show_path, shown, utc_time};
use zoneward_ops::{OpContext, OpOutcome};
use zoneward_restore::mirror::{Divergence, MirrorUpdate, PathSample, work_path};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::Zone;
use zoneward_zone::home::real;

use super::{ZoneUse, node_by_name, open, open_for, operate, source};
use crate::cli::{GlobalArgs, MirrorCommand, MirrorSettingsArgs};
use crate::columns::{left, listed, word};
use crate::commands::daemon;
use crate::commands::health::damage;
use crate::commands::reading::restore::limits;
use crate::output::{Out, show_failure};
use crate::progress::{Meter, ProgressDisplay};

/// Names of one list that a person is shown.
const NAMES_SHOWN: usize = 40;

pub fn mirror(g: &GlobalArgs, out: Out, command: MirrorCommand) -> Result<i32, Failure> {
    let zone = &mut if matches!(command, MirrorCommand::Ls) { open_for(g, ZoneUse::Report)? } else { open(g)? };
    match command {
        MirrorCommand::Ls => return list(g, out, zone),
        MirrorCommand::Update { sources, verify } => return update(g, out, zone, &sources, verify),
        MirrorCommand::Add { source, to, adopt, settings } => {
            let request = AddMirror { source: find(zone, &source)?, to, adopt, settings: change(settings) };
            let path = watched(g, zone, |cx, watch| mirrors::add(cx, &request, watch))?;
            out.say(t!(
                "{} now mirrors the source. Its files are not encrypted. To wait for the initial sync: zoneward \
                 mirror update",
                shown(&path)
            ));
        }
        MirrorCommand::Set { source, settings } => {
            let id = find(zone, &source)?;
            let settings = change(settings);
            watched(g, zone, |cx, watch| mirrors::set(cx, id, &settings, watch))?;
            out.say("updated the settings");
        }
        MirrorCommand::Remove { source, node } => {
            let node = node.map_or(Ok(zone.node()), |name| node_by_name(zone.state(), &name))?;
            let id = find(zone, &source)?;
            let path = watched(g, zone, |cx, watch| mirrors::remove(cx, id, node, watch))?;
            out.say(if has_images(zone, id) {
                t!("the disks remain in {}", shown(&path))
            } else {
                t!("the files remain in {}, and their older versions in {}", shown(&path), shown(&work_path(&path)))
            });
        }
        MirrorCommand::Switch { sources, to } => {
            let sources = find_all(zone, &sources)?;
            let to = node_by_name(zone.state(), &to)?;
            let moved = watched(g, zone, |cx, watch| mirrors::switch(cx, (&sources, to, MoveReason::Switch), watch))?;
            let code = report_moved(out, zone.state(), &moved, to, true);
            for source in zone.state().sources.values().filter(|s| s.has_images() && sources.contains(&s.id)) {
                let name = show_path(&source.path);
                out.say(t!(
                    "the disks on this node are no longer used. To mirror {name} here: zoneward mirror rejoin {name}"
                ));
            }
            return Ok(code);
        }
        MirrorCommand::Takeover { sources, checkpoint, newest, apply } => {
            let checkpoint = checkpoint.map(|text| zone.state().find_checkpoint(&text).map(|c| c.id)).transpose()?;
            let request = Takeover { sources: find_all(zone, &sources)?, checkpoint, newest, apply };
            let moved = watched(g, zone, |cx, watch| mirrors::takeover(cx, &request, watch))?;
            return Ok(report_moved(out, zone.state(), &moved, zone.node(), apply));
        }
        MirrorCommand::Rejoin { source, to, apply } => {
            let id = find(zone, &source)?;
            if apply {
                let updated = watched(g, zone, |cx, watch| mirrors::rejoin(cx, id, to.as_deref(), watch))?;
                out.json(
                    &json!({"schema": "zoneward.mirror-update/1", "mirrors": [report_updated(out, zone, id, &updated)]}),
                );
            } else {
                let found = watched(g, zone, |cx, watch| mirrors::divergence(cx, id, to.as_deref(), watch))?;
                report_divergence(out, &found, has_images(zone, id));
            }
            return Ok(exit::OK);
        }
    }
    if out.json { list(g, out, zone) } else { Ok(exit::OK) }
}

fn has_images(zone: &Zone, id: SourceId) -> bool {
    zone.state().sources.get(&id).is_some_and(Source::has_images)
}

pub(super) fn change(
    MirrorSettingsArgs { keep, start, stop, auto, check, as_stored, owners_by_name, numeric_owners }: MirrorSettingsArgs,
) -> SettingsChange {
    SettingsChange {
        keep,
        start,
        stop,
        check,
        auto_s: auto,
        as_stored: as_stored.then_some(true),
        owners_by_name: owners_by_name.then_some(true),
        numeric_owners: numeric_owners.then_some(true),
    }
}

/// A source by this node's folder of it, by its own name, or by its folder on another node.
fn find(zone: &Zone, text: &OsStr) -> Result<SourceId, Failure> {
    let with_folder = |path: &[u8], is_meant: &dyn Fn(NodeId) -> bool| {
        let has = |s: &&Source| s.mirrors.folders.iter().any(|(node, folder)| is_meant(*node) && folder.path == path);
        let mut all = zone.state().sources.values().filter(has);
        let first = all.next()?;
        if all.next().is_none() { Some(first.id) } else { None }
    };
    if let Some(own) = with_folder(real(Path::new(text)).as_os_str().as_bytes(), &|node| node == zone.node()) {
        return Ok(own);
    }
    let (device, path) = zoneward_ops::paths::stored_names::typed(zone, Path::new(text))?;
    source::find_source(zone, text).or_else(|e| with_folder(&path, &|node| device.is_none_or(|d| d == node)).ok_or(e))
}

/// Sorted, so that two commands take their locks in one order.
fn find_all(zone: &Zone, texts: &[OsString]) -> Result<Vec<SourceId>, Failure> {
    Ok(texts.iter().map(|text| find(zone, text)).collect::<Result<BTreeSet<_>, _>>()?.into_iter().collect())
}

pub(super) fn watched<T>(
    g: &GlobalArgs,
    zone: &mut Zone,
    operation: impl FnOnce(&OpContext, &MirrorObserver) -> Result<OpOutcome<T>, Failure>,
) -> Result<T, Failure> {
    let progress =
        Arc::new(RestoreProgress { stop: zoneward_ops::process::interrupt::stop(), ..RestoreProgress::default() });
    let seen = progress.clone();
    let meter = Arc::new(Meter { bytes: true.into(), ..Meter::default() });
    let refresh = move |m: &Meter| m.done.store(seen.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    let done = operate(g, zone, |cx| {
        // In JSON, the result is the only line.
        let display = (!g.json).then(|| ProgressDisplay::start(g, meter, refresh));
        let say = |line: Text| {
            if let Some(display) = &display {
                display.clear();
            }
            g.out().say(line);
        };
        operation(cx, &MirrorObserver { progress: &progress, say: &say })
    });
    if zone.rehearsal().is_none() {
        damage::record(g, zone);
    }
    done
}

fn update(g: &GlobalArgs, out: Out, zone: &mut Zone, named: &[OsString], verify: bool) -> Result<i32, Failure> {
    let own = zone.state().sources.values().filter(|s| s.mirror_on(zone.node()).is_some()).map(|s| s.id);
    let sources = if named.is_empty() { own.collect() } else { find_all(zone, named)? };
    if sources.is_empty() {
        return Err(
            Failure::new(table::MIRROR_REFUSED, "this node has no mirror").help("zoneward mirror ls lists them")
        );
    }
    let mut all = Vec::new();
    let mut failures = Vec::new();
    for id in sources {
        match watched(g, zone, |cx, watch| mirrors::update(cx, id, verify, watch)) {
            Ok(Some(updated)) => all.push(report_updated(out, zone, id, &updated)),
            Ok(None) => out.say("this is the live folder, so it is not updated"),
            Err(e) if e.exit == exit::INTERRUPTED => return Err(e),
            Err(e) => failures.push(e),
        }
    }
    let last = failures.pop();
    for failure in &failures {
        show_failure(failure, out.json);
    }
    if last.is_none() || !all.is_empty() {
        out.json(&json!({"schema": "zoneward.mirror-update/1", "mirrors": all}));
    }
    last.map_or(Ok(exit::OK), Err)
}

fn names(names: &PathSample) -> Value {
    json!({"count": names.count, "paths": names.first.iter().map(|path| show_path(path)).collect::<Vec<_>>()})
}

/// Prints an update, and returns its JSON.
fn report_updated(out: Out, zone: &Zone, id: SourceId, (version, updated): &(MirrorVersion, MirrorUpdate)) -> Value {
    let folder = zone.state().sources.get(&id).and_then(|s| s.mirrors.folders.get(&zone.node()));
    let path = folder.map(|folder| show_path(&folder.path)).unwrap_or_default();
    let seq = version.seq;
    let aside = &updated.put_aside;
    out.warn_some(
        aside.first.iter().map(|to| t!("moved aside, because it is not in any checkpoint: {}", show_path(to))),
        aside.count,
    );
    let (files, written) = updated.written.as_ref().map_or((0, 0), |r| (r.files, r.bytes));
    if let Some(r) = &updated.written {
        out.warn_some(r.flaws.iter().map(|(at, why)| t!("{}: {why}", show_path(at))), r.flaws_count);
        limits::report_by(out, r, &show_path);
        out.say(t!(
            "updated {path} to checkpoint {seq}: {} written, {}",
            plural(files, "file", "files"),
            bytes(written)
        ));
    } else {
        out.say(t!("{path} is already at checkpoint {seq}"));
    }
    json!({"path": path, "seq": seq, "changed": updated.written.is_some(), "files": files, "bytes": written, "put_aside": names(aside)})
}

fn report_moved(out: Out, state: &State, moved: &[MovedSource], to: NodeId, applied: bool) -> i32 {
    let device = state.label(to);
    let mut all = Vec::new();
    for one @ MovedSource { path, version, moment_ms, .. } in moved {
        let path = show_path(path);
        let seq = version.seq;
        let as_of_ms = one.as_of_ms(state);
        let time = local_time(as_of_ms);
        let is_moment = moment_ms.is_some();
        out.say(match (applied, is_moment) {
            (true, false) => t!("{path} is live on {device}, with the files as of {time} (checkpoint {seq})"),
            (false, false) => t!("{path} would be live on {device}, with the files as of {time} (checkpoint {seq})"),
            (true, true) => t!("{path} is live on {device}, as of its last recovery point, {time}"),
            (false, true) => t!("{path} would be live on {device}, as of its last recovery point, {time}"),
        });
        out.say(mirrors::last_verified(one.verified));
        let mut row = json!({"path": path, "seq": seq, "as_of": utc_time(as_of_ms), "moment": is_moment});
        if let Some(last) = one.verified {
            row["verified"] = json!(utc_time(last.began_ms));
        }
        if let Some(suspect) = &one.suspect {
            let good = suspect.good.map(|good| good.seq);
            let cause = suspect.alarm.as_ref().map(|alarm| alarm.evidence.cause);
            row["suspect"] =
                json!({"alarm": cause, "ruined_in_moments": suspect.corrupted_in_moments, "good_seq": good});
            if !applied {
                offer_both(out, &typed(&path), good);
            }
        }
        all.push(row);
    }
    if !applied && moved.iter().any(|one| one.suspect.is_some()) {
        out.say("make sure that the other node is shut down, then choose one of these");
    } else if !applied {
        out.say("later changes remain on the other node. Make sure that it is shut down, then add --apply");
    }
    out.json(&json!({"schema": "zoneward.move/1", "applied": applied, "device": device, "sources": all}));
    exit::OK
}

fn offer_both(out: Out, folder: &str, good: Option<u64>) {
    if let Some(seq) = good {
        out.say(t!(
            "to use the last good checkpoint, without later changes: zoneward mirror takeover {folder} --checkpoint \
             {seq} --apply"
        ));
    }
    out.say(t!(
        "to use the newest files, including the suspicious ones: zoneward mirror takeover {folder} --newest --apply"
    ));
}

fn report_divergence(out: Out, Divergence { here, there, both }: &Divergence, has_images: bool) {
    for (title, list) in [
        (t!("changed on both nodes: {}", count(both.count)), both),
        (t!("changed only on this node: {}", count(here.count)), here),
        (t!("changed only on the live node: {}", count(there.count)), there),
    ] {
        out.row(title);
        for path in list.first.iter().take(NAMES_SHOWN) {
            out.answer(format!("  {}", one_line(&show_path(path))));
        }
        if list.count > NAMES_SHOWN as u64 {
            out.answer("  …");
        }
    }
    out.say(if has_images {
        "with --apply, this node gets a mirror again, and keeps each disk that has changed here. Original disks need \
         --to DIR"
    } else {
        "with --apply, this node's changes are moved aside, and the folder mirrors the live one. Nothing is merged"
    });
    out.json(&json!({"schema": "zoneward.rejoin/1", "here": names(here), "there": names(there), "both": names(both)}));
}

/// Whether a node responds, by a daemon's report.
pub(super) fn hearing(served: Option<&NodeStatus>) -> impl Fn(NodeId) -> bool {
    move |node| served.is_some_and(|status| mirrors::is_reachable(&status.reports, node))
}

pub(super) fn folders(state: &State, served: Option<&NodeStatus>) -> Vec<MirrorView> {
    state.sources.values().flat_map(|source| MirrorView::all(state, source, &hearing(served))).collect()
}

fn list(g: &GlobalArgs, out: Out, zone: &mut Zone) -> Result<i32, Failure> {
    let served = daemon::status(g)?;
    zone.refresh();
    let state = zone.state();
    let all = folders(state, served.as_ref());
    let moves = state.sources.values().flat_map(|s| MoveView::all(state, s));
    let moves: Vec<MoveView> = moves.collect();
    out.json(&json!({"schema": "zoneward.mirrors/1", "mirrors": all, "moves": moves}));
    if all.is_empty() {
        out.say(
            "no mirrors are configured. To add one, on the node that should hold it: zoneward mirror add SOURCE \
             --to DIR",
        );
    }
    let knows_verifications = state.feature_level() >= VERIFY_LEVEL;
    for folder in &all {
        let time = folder.as_of_ms.map_or_else(|| "-".to_owned(), local_time);
        let seq = folder.seq.map_or_else(|| "-".to_owned(), |seq| seq.to_string());
        let state = left(&word(folder.state.name()), 9);
        out.answer(format!(
            "{state}{} {} {}  {}",
            left(&folder.device, 12),
            left(&seq, 6),
            left(&time, 19),
            folder.path
        ));
        let note = |text: Text| out.answer(format!("  {}", listed(on_one_line(&text))));
        if let Some(why) = &folder.why {
            note(why.clone());
        }
        if let Some(why) = &folder.obstacle {
            note(t!("the virtual machine could not start on {node}: {why}", node = folder.device));
        }
        if let Some(why) = &folder.owner_warning {
            note(why.clone());
        }
        if folder.torn_files > 0 {
            note(t!("files that changed during their backup, and may be corrupt: {}", count(folder.torn_files)));
        }
        let has_files = matches!(folder.state, FolderState::Current | FolderState::Updating | FolderState::Behind);
        if has_files && knows_verifications {
            note(mirrors::last_verified(folder.verification));
        }
        if let Some(seconds) = &folder.auto_seconds {
            note(t!("--auto {seconds}"));
        }
        for kept in &folder.kept {
            note(match folder.state {
                FolderState::Live => {
                    t!("the files that were different in checkpoint {} are kept in {}", kept.seq, typed(&kept.path))
                }
                _ => t!("checkpoint {} is kept in {}", kept.seq, typed(&kept.path)),
            });
        }
        for path in &folder.put_aside {
            note(t!("moved aside, because it is not in any checkpoint: {}", typed(path)));
        }
    }
    for MoveView { source, from, to, at_ms, how, .. } in &moves {
        let moved = t!("{source} moved from {from} to {to} on {}", local_time(*at_ms));
        out.answer(format!("{} ({})", listed(&moved), listed(t!("{cell}", cell = Text::words(how)))));
    }
    Ok(exit::OK)
}
