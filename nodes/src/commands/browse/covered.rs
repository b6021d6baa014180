//! The parts of `versions` and `find` for continuous sources: covered times, gaps, and the files in moments.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zoneward_backup::journal::saves::each_save;
use zoneward_backup::journal::timeline::{Timeline, joined};
use zoneward_consensus::devices::bare;
use zoneward_consensus::model::Source;
use zoneward_ops::errors::Failure;
use zoneward_ops::moments::coverage::{SpanView, has_moments, in_seconds};
use zoneward_ops::moments::doubt_text;
use zoneward_ops::moments::typed_time::exact;
use zoneward_ops::units::{bytes, duration, utc_time};
use zoneward_ops::words::next;
use zoneward_sectors::entry::Kind;
use zoneward_sectors::glob::Excludes;
use zoneward_zone::Zone;
use zoneward_zone::paths::is_within;

use crate::output::Out;

/// The versions or names in moments that a person is shown.
const SHOWN_MAX: usize = 20;

/// The innermost sources around a name that may have moments. A path that was added again has several.
pub(super) fn sources_around<'z>(zone: &'z Zone, name: &[u8]) -> Vec<&'z Source> {
    let state = zone.state();
    let is_around = |s: &&Source| is_within(name, &state.name_on(zone.node(), s)) && has_moments(state, s);
    let mut around: Vec<_> = state.sources_ever().filter(is_around).collect();
    let longest = around.iter().map(|s| s.path.len()).max();
    around.retain(|s| Some(s.path.len()) == longest);
    around
}

/// The times of the moments that wrote a name, with its size unless it is a folder.
pub(super) type Saves = BTreeMap<u64, Option<u64>>;

pub(super) fn saves(zone: &Zone, name: &[u8]) -> Result<Saves, Failure> {
    let (mut all, mut last, mut sources) = (Saves::new(), None, sources_around(zone, name));
    sources.retain(|s| zone.state().name_on(zone.node(), s) != name);
    each_save(zone, &sources, |saved, ms, meta| {
        // Each start of the daemon records the changes since the last backup again.
        if saved == name && last.replace((meta.mtime, meta.size)) != last {
            all.insert(ms, (meta.kind != Kind::Dir).then_some(meta.size));
        }
    })?;
    Ok(all)
}

/// Prints the lines, and adds their fields to the summary.
pub(super) fn tell(out: Out, zone: &Zone, name: &[u8], saves: &Saves, summary: &mut Value) {
    let sources = sources_around(zone, name);
    let Some(source) = sources.first() else { return };
    let (timeline, mut end) = (Timeline::read(zone), None);
    let covered = joined(sources.iter().flat_map(|s| timeline.covered(s.id)).collect());
    for span in covered.iter().copied().map(in_seconds) {
        if let Some(ms) = end.replace(span.until_ms) {
            out.row(format!("a gap of {}", duration((span.from_ms - ms) as f64 / 1000.0)));
        }
        out.row(format!("covered from {} until {}", exact(span.from_ms), exact(span.until_ms)));
    }
    let older = saves.len().saturating_sub(SHOWN_MAX);
    if older > 0 {
        out.say(format!("--json also lists its {older} earlier changes"));
    }
    for (ms, size) in saves.iter().skip(older) {
        out.row(
            format!("changed in the moment {}", exact(*ms))
                + &size.map(|n| format!(": {}", bytes(n))).unwrap_or_default(),
        );
    }
    // A path inside a source may be gone at its newest moment.
    let is_whole = source.is_database() || bare(name) == source.path;
    match saves.keys().next_back().copied().or(end.filter(|_| is_whole)).map(exact) {
        Some(time) if source.is_database() => out.say(format!(
            "to go back to a covered time: zoneward start latest:{} DIR --at {time}",
            next::path(&source.path)
        )),
        Some(time) => out.say(format!(
            "to go back to a covered time: zoneward restore latest:{} --at {time} --to DIR",
            next::path(name)
        )),
        None if end.is_none() => out.say("no moment of it is recorded"),
        None => {}
    }
    out.warn_some(timeline.doubts.iter().map(|doubt| doubt_text(&doubt.why)), timeline.doubts.len() as u64);
    summary["covered"] = json!(covered.into_iter().map(SpanView::from).collect::<Vec<_>>());
    summary["moments"] = saves.iter().map(|(ms, size)| json!({"at": utc_time(*ms), "size": size})).collect();
    summary["doubts"] = timeline.doubts.iter().map(|doubt| &*doubt.why).collect();
}

/// Names the first matches of a pattern in moments. Returns whether there are any.
pub(super) fn tell_matches(out: Out, zone: &Zone, rules: &Excludes) -> Result<bool, Failure> {
    let mut names = Vec::new();
    each_save(zone, &zone.state().sources_ever().collect::<Vec<_>>(), |name, _, meta| {
        let path = bare(&name);
        let fits = rules.matches(path.get(1..).unwrap_or_default(), path, meta.kind == Kind::Dir);
        if fits && names.len() <= SHOWN_MAX && !names.contains(&name) {
            names.push(name);
        }
    })?;
    for name in names.iter().take(SHOWN_MAX) {
        out.say(format!("in no backup, but in a moment: zoneward versions {}", next::path(name)));
    }
    if names.len() > SHOWN_MAX {
        out.say("moments hold further matches: narrow the pattern");
    }
    Ok(!names.is_empty())
}
