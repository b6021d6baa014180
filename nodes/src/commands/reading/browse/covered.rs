//! The parts of `versions` and `find` for continuous sources: covered times, gaps, and the files in recovery points.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zoneward_backup::journal::timeline::joined;
use zoneward_model::records::Source;
use zoneward_model::sources::path_clashes::bare;
use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::next_commands;
use zoneward_ops::moments::coverage::{CoveredTimes, SpanView, has_moments, in_seconds};
use zoneward_ops::text::time_input::exact;
use zoneward_ops::text::units::{bytes, duration, utc_time};
use zoneward_restore::history::{History, NameFilter, SavedChange, SearchTerms};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within;

use super::{entry_json, long_line};
use crate::commands::reading::stored_names::report_doubts;
use crate::output::Out;

/// The most versions or names in recovery points that are shown.
const SHOWN_MAX: usize = 20;

/// The innermost sources around a name that may have recovery points. A path that was added again has several.
pub(super) fn sources_around<'z>(zone: &'z Zone, name: &[u8]) -> Vec<&'z Source> {
    let state = zone.state();
    let is_around = |s: &&Source| is_within(name, &state.name_on(zone.node(), s)) && has_moments(state, s);
    let mut around: Vec<_> = state.sources_ever().filter(is_around).collect();
    let longest = around.iter().map(|s| s.path.len()).max();
    around.retain(|s| Some(s.path.len()) == longest);
    around
}

/// The times of the recovery points that wrote a name, with its size unless it is a folder.
pub(super) type SaveTimes = BTreeMap<u64, Option<u64>>;

pub(super) fn saves(zone: &Zone, history: &History, name: &[u8]) -> Result<SaveTimes, Failure> {
    let sources = sources_around(zone, name);
    let mut all = SaveTimes::new();
    let mut last = None;
    let read = history.each_save(NameFilter::Names(&[name.to_vec()]), |save| {
        let Some(item) = save.item else { return };
        if !sources.iter().any(|source| source.id == save.source) {
            return;
        }
        let meta = item.meta;
        // Each start of the daemon records the changes since the last backup again.
        if last.replace((meta.mtime, meta.size)) != last {
            all.insert(save.at_ms, (meta.kind != EntryKind::Dir).then_some(meta.size));
        }
    });
    history.tolerate(read)?;
    Ok(all)
}

/// Prints the covered times, and adds their fields to the summary. `are_listed`: the saves have rows already.
pub(super) fn tell(
    out: Out,
    (zone, history): (&Zone, &History),
    name: &[u8],
    (saves, are_listed): (&SaveTimes, bool),
    summary: &mut Value,
) {
    let sources = sources_around(zone, name);
    let Some((source, timeline)) = sources.first().zip(history.timeline()) else { return };
    let mut spans = Vec::new();
    for source in &sources {
        let covered = CoveredTimes::of(zone.state(), source.id, timeline.covered(source.id));
        if let Some(warning) = covered.warning {
            out.warn(warning);
        }
        spans.extend(covered.spans);
    }
    let covered = joined(spans);
    let mut end = None;
    for span in covered.iter().copied().map(in_seconds) {
        if let Some(ms) = end.replace(span.until_ms) {
            out.row(t!("a gap of {}", duration((span.from_ms - ms) as f64 / 1000.0)));
        }
        out.row(t!("covered from {} until {}", exact(span.from_ms), exact(span.until_ms)));
    }
    let older = saves.len().saturating_sub(SHOWN_MAX);
    if !are_listed {
        if older > 0 {
            out.say(t!("--json also lists its {older} earlier changes"));
        }
        for (ms, size) in saves.iter().skip(older) {
            out.row(
                t!("changed at recovery point {}", exact(*ms)) + size.map(|n| t!(": {}", bytes(n))).unwrap_or_default(),
            );
        }
    }
    // A path inside a source may be gone at its newest recovery point.
    let is_whole = source.is_database() || bare(name) == source.path;
    let end_of_whole = if is_whole { end } else { None };
    match saves.keys().next_back().copied().or(end_of_whole).map(exact) {
        Some(time) if source.is_database() => out.say(t!(
            "to start it as of a covered point in time: zoneward start latest:{} DIR --at {time}",
            next_commands::path(&source.path)
        )),
        Some(time) => out.say(t!(
            "to restore to a covered point in time: zoneward restore latest:{} --at {time} --to DIR",
            next_commands::path(name)
        )),
        None if end.is_none() => out.say("it has no recovery points"),
        None => {}
    }
    report_doubts(out, history);
    summary["covered"] = json!(covered.into_iter().map(SpanView::from).collect::<Vec<_>>());
    summary["moments"] = saves.iter().map(|(ms, size)| json!({"at": utc_time(*ms), "size": size})).collect();
    summary["doubts"] = json!(history.doubts());
}

/// The rows of `find --moments`: for each backup, the last save of each match in the recovery points after it. Returns
/// their number.
pub(super) fn by_base(out: Out, history: &History, rules: Excludes) -> Result<u64, Failure> {
    let sought = SearchTerms::from(rules);
    let mut rows = BTreeMap::<Vec<u8>, (SavedChange, u64)>::new();
    let mut base = None;
    let mut count = 0;
    let read = history.each_save(NameFilter::Fitting(&sought), |save| {
        if base.replace(save.base.seq) != Some(save.base.seq) {
            count += print_rows(out, std::mem::take(&mut rows));
        }
        if save.item.is_some() {
            let saves = rows.get(&save.name).map_or(1, |(_, before)| before + 1);
            rows.insert(save.name.clone(), (save, saves));
        }
    });
    count += print_rows(out, rows);
    read?;
    Ok(count)
}

fn print_rows(out: Out, rows: BTreeMap<Vec<u8>, (SavedChange, u64)>) -> u64 {
    for (save, saves) in rows.values() {
        let Some(item) = &save.item else { continue };
        let mut row = entry_json(item);
        row["checkpoint"] = json!(save.base.seq);
        row["moment"] = json!(utc_time(save.at_ms));
        row["saves"] = json!(saves);
        out.json(&row);
        out.answer(format!("{}  {}", exact(save.at_ms), long_line(item)));
    }
    rows.len() as u64
}

/// Names the first matches of a pattern in the recovery points of these sources. Returns whether there are any.
pub(super) fn report_matches(out: Out, zone: &Zone, sources: &[SourceId], rules: Excludes) -> Result<bool, Failure> {
    let history = History::new(zone).with_moments(zone, sources)?;
    let saves = history.last_saves(NameFilter::Fitting(&SearchTerms::from(rules)), SHOWN_MAX + 1)?;
    let names: Vec<_> = saves.into_values().filter(|save| save.item.is_some()).map(|save| save.name).collect();
    report_doubts(out, &history);
    for name in names.iter().take(SHOWN_MAX) {
        out.say(t!(
            "not in any checkpoint, but found in a recovery point: zoneward versions {}",
            next_commands::path(name)
        ));
    }
    if names.len() > SHOWN_MAX {
        out.say("there are more matches in recovery points: use a narrower pattern");
    }
    Ok(!names.is_empty())
}
