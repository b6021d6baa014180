//! `restore --in-place` of buckets.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use serde_json::json;
use zoneward_ops::errors::Failure;
use zoneward_ops::restore::CheckedRestore;
use zoneward_ops::text::units::{bytes, plural, show_path};
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sources::kinds::bucket::restore::{KeyAction, KeyPreview};
use zoneward_zone::Zone;

use crate::cli::GlobalArgs;
use crate::output::Out;
use crate::progress::{Meter, ProgressDisplay};

pub(super) fn restore(
    g: &GlobalArgs,
    out: Out,
    zone: &Zone,
    plan: &CheckedRestore,
    dry_run: bool,
) -> Result<i32, Failure> {
    let [entries, size, kept_count]: [AtomicU64; 3] = Default::default();
    let preview: KeyPreview<'_> = &|name, action, len, kept| {
        let word = match action {
            KeyAction::Same => "same",
            KeyAction::Stays => "stays",
            KeyAction::New => "new",
            KeyAction::Replaces => "replaces",
            KeyAction::Deletes => "goes",
        };
        entries.fetch_add((action != KeyAction::Deletes).into(), Relaxed);
        size.fetch_add(len, Relaxed);
        kept_count.fetch_add(kept.is_some().into(), Relaxed);
        let path = show_path(name);
        let kept = kept.map(show_path);
        out.json(&json!({"type": "item", "path": path, "name": path, "action": word, "kept": kept, "why": null}));
        out.say(super::predicted_line(&path, word, kept, None));
    };
    let started = Instant::now();
    let report = run(g, zone, plan, dry_run.then_some(preview))?;
    if !dry_run {
        return Ok(super::tell(out, &report, None, started.elapsed().as_secs_f64()));
    }
    out.warn_some(report.failed.iter().map(|(name, why)| t!("{}: {why}", show_path(name))), report.failed_count);
    let [entries, size, kept_count] = [entries, size, kept_count].map(AtomicU64::into_inner);
    out.json(&json!({
        "type": "summary", "schema": "zoneward.restore/1", "dry_run": true, "entries": entries, "bytes": size,
        "put_aside_count": kept_count, "impossible": report.failed_count, "owner_warnings": [], "left_by_cut": [],
    }));
    out.say(t!("{}, {} in total; nothing was changed (dry run)", plural(entries, "entry", "entries"), bytes(size)));
    Ok(0)
}

/// With `preview` it changes nothing.
pub(super) fn run(
    g: &GlobalArgs,
    zone: &Zone,
    plan: &CheckedRestore,
    preview: Option<KeyPreview<'_>>,
) -> Result<RestoreReport, Failure> {
    let mut report = RestoreReport::default();
    let progress =
        Arc::new(RestoreProgress { stop: zoneward_ops::process::interrupt::stop(), ..RestoreProgress::default() });
    let meter = Arc::new(Meter::default());
    let seen = progress.clone();
    meter.bytes.store(true, Relaxed);
    let shown = preview
        .is_none()
        .then(|| ProgressDisplay::start(g, meter, move |m| m.done.store(seen.bytes.load(Relaxed), Relaxed)));
    let done = plan.run_buckets(zone, preview, &progress, &mut report);
    drop(shown);
    done.inspect_err(|_| super::report_aside(g.out(), &report))?;
    Ok(report)
}
