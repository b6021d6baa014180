//! `check`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use zoneward_backup::health::check::{CheckDepth, CheckProgress, CheckReport, check as run_check};
use zoneward_base::message::Text;
use zoneward_model::retention::deletion::targets_to_revert_to;
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::text::units::{bytes, count, duration, plural, show_path};
use zoneward_sectors::ids::SectorId;
use zoneward_zone::Zone;

use crate::cli::{CheckArgs, GlobalArgs};
use crate::commands::cluster::majority;
use crate::commands::{open, threads};
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

/// A missing quorum may be back after a check of this length, so the voters are asked again.
const ASK_AGAIN: Duration = Duration::from_secs(10);

pub fn check(g: &GlobalArgs, out: Out, a: &CheckArgs) -> Result<i32, Failure> {
    // Reading needs no quorum, and matters most when nodes are lost.
    let no_majority = majority::need(g).err();
    if let Some(e) = &no_majority {
        let help = e.help.clone().unwrap_or_else(|| t!("see zoneward status"));
        out.warn(t!("{}. The check continues, but its findings cannot be recorded: {help}", e.what));
    }
    let mut zone = open(g)?;
    if let Some(owner) = zone.owner_keys()
        && no_majority.is_none()
    {
        for id in Vec::from_iter(zone.targets().keys().copied()) {
            // The check names a target that fails.
            if let Err(e) = crate::commands::storage::target::take_old_copies(out, &mut zone, id, &owner) {
                out.warn(e.what);
            }
        }
    }
    if no_majority.is_none() {
        crate::commands::storage::prune::revert_if_due(g, &mut zone);
    }
    let depth = match (a.read_data, a.read_data_subset) {
        (true, _) => CheckDepth::Everything,
        (_, Some(p)) => CheckDepth::Part(p),
        _ => CheckDepth::Metadata,
    };
    let started = Instant::now();
    let report = run(g, &zone, depth)?;
    let code = tell(out, &zone, &report, started.elapsed().as_secs_f64());
    if let Some(e) = no_majority
        && started.elapsed() < ASK_AGAIN
    {
        return Err(e);
    }
    let was_due = !targets_to_revert_to(zone.state()).is_empty();
    zoneward_ops::health::check::record(&mut zone, &report, depth)?;
    if !was_due {
        crate::commands::storage::prune::revert_if_due(g, &mut zone);
    }
    Ok(code)
}

pub(crate) fn run(g: &GlobalArgs, zone: &Zone, depth: CheckDepth) -> Result<CheckReport, Failure> {
    let progress =
        Arc::new(CheckProgress { stop: zoneward_ops::process::interrupt::stop(), ..CheckProgress::default() });
    let meter = Arc::new(Meter { bytes: true.into(), ..Meter::default() });
    let shown = {
        let progress = progress.clone();
        ProgressDisplay::start(g, meter, move |m| {
            m.done.store(progress.done.load(Ordering::Relaxed), Ordering::Relaxed);
            m.total.store(progress.total.load(Ordering::Relaxed), Ordering::Relaxed);
            m.file(&progress.current.ask());
        })
    };
    let report = run_check(zone, depth, threads(), &progress)?;
    drop(shown);
    Ok(report)
}

/// Prints the findings and returns the exit code.
pub(crate) fn tell(out: Out, zone: &Zone, r: &CheckReport, seconds: f64) -> i32 {
    let name = |id: &zoneward_sectors::ids::TargetId| {
        zone.state().targets.get(id).map_or_else(|| id.to_string(), |t| t.name.clone())
    };
    let code = match (r.is_clean(), r.has_damage()) {
        (true, _) => 0,
        (false, true) => exit::DAMAGE,
        (false, false) => exit::TARGET,
    };
    let seq = |v: &[u64]| {
        let sorted: std::collections::BTreeSet<u64> = v.iter().copied().collect();
        sorted.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
    };
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.check/1", "clean": r.is_clean(), "sectors": r.sectors, "copies": r.copies,
        "bytes_read": r.bytes_read, "segments_read": r.segments_read, "catalogs": r.catalogs, "entries": r.entries,
        "unknown_sectors": r.unknown, "replaced_system_sectors": r.replaced, "keyless_copies": r.keyless,
        "closed_catalogs": r.closed_catalogs, "seconds": seconds,
        "findings": r.findings.iter().map(|f| serde_json::json!({
            "target": f.target.as_ref().map(name), "sector": f.sector, "copy": f.copy, "what": f.what, "damage": f.damage,
        })).collect::<Vec<_>>(),
        "files": r.files.iter().map(|f| serde_json::json!({
            "path": show_path(&f.path), "checkpoints": f.checkpoints, "other_copy": f.other_copy,
        })).collect::<Vec<_>>(),
        "files_count": r.files_count, "mended": r.mended,
        "secrets": r.secrets.iter().map(|(path, seqs)| serde_json::json!({"path": show_path(path), "checkpoints": seqs})).collect::<Vec<_>>(),
    }));
    // The words in capitals stay in every language: scripts look for them.
    let finding = |line: Text| out.answer(zoneward_ops::i18n::local(&line));
    for f in &r.findings {
        let target = f.target.as_ref().map_or_else(Text::default, |t| t!("target {}: ", name(t)));
        let sector = f.sector.map_or_else(Text::default, |s| t!("sector {s}: "));
        let about = t!("{target}{sector}{}", f.what);
        finding(match (f.damage, f.warning) {
            (true, _) => t!("DAMAGED  {about}"),
            (false, true) => t!("WARNING  {about}"),
            (false, false) => t!("NOT CHECKED  {about}"),
        });
    }
    for f in &r.files {
        let path = show_path(&f.path);
        let seqs = seq(&f.checkpoints);
        finding(match f.other_copy {
            true => t!("  contains {path} (checkpoints {seqs}; another copy is intact)"),
            false => t!("  contains {path} (checkpoints {seqs}; NO other copy)"),
        });
    }
    if r.files_count > r.files.len() as u64 {
        finding(t!("  and {} more files", count(r.files_count - r.files.len() as u64)));
    }
    for (path, seqs) in &r.secrets {
        let seqs = seqs.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        finding(t!("KEYS  {} is in checkpoints {seqs}: it contains the keys of a zone", show_path(path)));
    }
    if !r.secrets.is_empty() {
        out.say(
            "      newer checkpoints and exports exclude such files; to delete these older checkpoints: zoneward \
             forget CP",
        );
    }
    if r.unknown > 0 {
        let on: Vec<String> = r.unknown_on.iter().map(name).collect();
        out.say(t!(
            "{} unknown to the zone, on target {} (left unchanged)",
            plural(r.unknown, "sector", "sectors"),
            Text::join(on.iter(), ", ")
        ));
        out.say("to see which of them can be deleted: zoneward prune --unreferenced");
    }
    let may_count_again = r.unknown > 0 && !zone.state().gone().is_empty() && !zone.has_owner_keys();
    if may_count_again {
        out.say(
            "if that target was removed and added again, run this so that its copies are counted again: zoneward \
             check --with-owner-key",
        );
    }
    // Only a journal's writer knows how long it has become since the zone's last record.
    for source in zone.state().sources.values().filter(|it| it.continuous && !it.is_on(zone.node())) {
        let name = show_path(&zone.state().name_on(zone.node(), source));
        out.say(t!(
            "not checked: whether the targets have the newest recovery points of {name}. Run the check on its node too"
        ));
    }
    if r.replaced > 0 {
        let old = plural(r.replaced, "older metadata sector", "older metadata sectors");
        out.say(t!("skipped: {old}, replaced by newer ones and no longer needed"));
    }
    if r.keyless > 0 {
        let by = "that only the owner can read: checked by the hashes of their stored bytes (--with-owner-key \
             decrypts them)";
        out.say(t!("{} {by:t}", plural(r.keyless, "copy", "copies")));
    }
    if r.closed_catalogs > 0 {
        let n = plural(r.closed_catalogs, "catalog", "catalogs");
        out.say(t!("skipped: {n} that only the owner can read, and that this node does not store"));
    }
    let read = if r.bytes_read > 0 { t!(", {} read", bytes(r.bytes_read)) } else { Text::default() };
    out.say(t!(
        "{}, {}, {} in {}{read} in {}: {:t}",
        plural(r.sectors, "sector", "sectors"),
        plural(r.copies, "copy", "copies"),
        plural(r.entries, "entry", "entries"),
        plural(r.catalogs, "catalog", "catalogs"),
        duration(seconds),
        if r.is_clean() { "no damage" } else { "see above" }
    ));
    if r.mended > 0 {
        out.say("next: a disk that corrupts data may fail soon. Keep a copy on another disk: zoneward target add URL");
    }
    if r.lacks_catalog {
        out.say(
            "a file list is damaged, so its files cannot be named here. To restore those that are intact: \
             zoneward sector salvage --to DIR",
        );
    }
    let concerned: Vec<_> = r.findings.iter().filter(|f| f.damage).filter_map(|f| f.sector).collect();
    let state = zone.state();
    let of_today = || state.newest().into_iter().flat_map(|c| &c.tasks).flat_map(|t| &t.layers);
    let (needed, known) = state.needed_by(of_today());
    let data = |s: &SectorId| state.sectors.get(s).is_some_and(|s| !s.system);
    if !concerned.is_empty() && !may_count_again && known && concerned.iter().all(|s| data(s) && !needed.contains(s)) {
        out.say(
            "next: the newest checkpoint is not affected. zoneward backup rebuilds copies that are intact on another \
             target.\n      Data lost from older checkpoints cannot be repaired; to delete them: zoneward forget CP",
        );
    } else if !concerned.is_empty() {
        out.say(
            "next: zoneward backup rebuilds copies that are intact on another target.\n      If no target has an \
             intact copy, it backs up again the files that are still in their source",
        );
    }
    code
}
