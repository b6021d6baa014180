//! `stats`: what takes the space.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use serde_json::json;
use zoneward_base::message::Text;
use zoneward_model::records::TargetRecord;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::quotas;
use zoneward_ops::paths::source_paths::other_names;
use zoneward_ops::paths::stored_names::{FIND, as_stored, one_name};
use zoneward_ops::stats::{EntryStats, PathStats, ZoneStats, of_path, of_sources};
use zoneward_ops::text::units::{bytes, show_path};
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use super::{to_look, with_journals};
use crate::cli::GlobalArgs;
use crate::columns::{left, listed, right, word};
use crate::commands::daemon;
use crate::output::Out;

const SIZE_WIDTH: usize = 10;

/// A cached answer opens no target, so it waits for none that is offline.
pub fn stats(g: &GlobalArgs, out: Out, path: Option<&Path>) -> Result<i32, Failure> {
    let zone = to_look(g)?;
    match path {
        Some(path) => show_path_stats(out, &path_stats(g, zone, path)?),
        None => show_zone_stats(out, &zone_stats(g, zone)?),
    }
    Ok(exit::OK)
}

fn zone_stats(g: &GlobalArgs, mut zone: Zone) -> Result<ZoneStats, Failure> {
    let now_ms = now_ms();
    let cached = of_sources(&zone, now_ms).cached();
    // Only a target server tells its own price.
    let may_tell_price = |t: &TargetRecord| t.terms.price.is_none() && matches!(t.url.parse(), Ok(Url::Server(_)));
    let asks_for_prices = zone.state().targets.values().any(may_tell_price);
    let status = if asks_for_prices { daemon::status_if_answered(g) } else { None };
    if cached.is_none() || (asks_for_prices && status.is_none()) {
        zone = with_journals(g, zone)?;
    }
    let measured = cached.unwrap_or_else(|| of_sources(&zone, now_ms).answer());
    let targets = if asks_for_prices {
        quotas::of_zone(&zone, status.as_ref())
    } else {
        quotas::of_reports(zone.state(), &BTreeMap::new(), now_ms)
    };
    Ok(ZoneStats::of(zone.state(), zone.node(), &measured, &targets, now_ms))
}

fn path_stats(g: &GlobalArgs, mut zone: Zone, path: &Path) -> Result<PathStats, Failure> {
    let checkpoints = Vec::from_iter(zone.state().history().map(|c| c.id));
    let typed = one_name(&zone, &checkpoints, path)?;
    // The path may be typed through a link.
    let linked = other_names(zone.state(), &as_stored(path)?);
    let linked = linked.into_iter().map(|name| name.into_os_string().into_encoded_bytes());
    for name in std::iter::once(typed.clone()).chain(linked) {
        let cached = of_path(&zone, &name).cached();
        if cached.is_none() {
            zone = with_journals(g, zone)?;
        }
        let measured = cached.unwrap_or_else(|| of_path(&zone, &name).answer());
        if let Some(stats) = PathStats::of(zone.state(), zone.node(), &name, &measured) {
            return Ok(stats);
        }
    }
    Err(Failure::new(table::NO_SUCH_PATH, t!("no checkpoint contains {}", show_path(&typed))).help(FIND))
}

fn report(out: Out, schema: &str, stats: &impl Serialize, warnings: &[Text]) {
    for warning in warnings {
        out.warn(warning);
    }
    let mut document = json!(stats);
    document["schema"] = schema.into();
    out.json(&document);
}

fn sizes(cells: &[String]) -> String {
    Vec::from_iter(cells.iter().map(|cell| right(cell, SIZE_WIDTH))).join(" ")
}

fn show_zone_stats(out: Out, stats: &ZoneStats) {
    report(out, "zoneward.stats/1", stats, &stats.warnings);
    if stats.sources.is_empty() {
        out.say("there is no completed checkpoint yet");
        return;
    }
    let cost_width = stats.sources.iter().map(|source| source.cost_text().len()).max().unwrap_or(0);
    let cost_cell = |text: &str| if cost_width == 0 { String::new() } else { right(text, cost_width.max(12)) + "  " };
    let head = sizes(&[word("files"), word("stored"), word("exclusive"), word("growth")]);
    out.head(format!("{head}  {}  {}{}", left(&word("since"), 10), cost_cell(&word("monthly cost")), word("source")));
    for source in &stats.sources {
        let growth = format!("+{}", bytes(source.growth_bytes));
        let row = sizes(&[bytes(source.file_bytes), bytes(source.stored_bytes), bytes(source.exclusive_bytes), growth]);
        let mut name = source.name.clone();
        if source.removed {
            name = listed(t!("{name} (removed)"));
        }
        if source.write_only {
            name = listed(t!("{name} (write-only, whole sectors)"));
        }
        out.answer(format!("{row}  {}  {}{name}", source.growth_day(), cost_cell(&source.cost_text())));
    }
    out.say(stats.totals());
}

fn show_path_stats(out: Out, stats: &PathStats) {
    report(out, "zoneward.stats-path/1", stats, &stats.warnings);
    let row = |entry: &EntryStats| {
        let slash = if entry.folder && !entry.name.ends_with('/') { "/" } else { "" };
        let mut name = format!("{}{slash}", entry.name);
        if entry.deleted {
            name = listed(t!("{name} (deleted)"));
        }
        out.answer(format!("{}  {name}", sizes(&[bytes(entry.stored_bytes), bytes(entry.exclusive_bytes)])));
    };
    out.head(format!("{}  {}", sizes(&[word("stored"), word("exclusive")]), word("path")));
    row(&stats.total);
    for entry in &stats.entries {
        row(entry);
    }
    if stats.more_entries > 0 {
        out.say(t!("… and {n} smaller ones", n = stats.more_entries));
    }
    if !stats.largest_files.is_empty() {
        out.say("the largest files in these folders:");
    }
    for file in &stats.largest_files {
        row(file);
    }
}
