//! `diff`: the differences between two checkpoints or recovery points, or between two folders in them.

use std::path::{Path, PathBuf};

use zoneward_model::sources::names;
use zoneward_model::sources::path_clashes::bare;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::paths::diff::differences;
use zoneward_ops::paths::stored_names::{DeviceScope, FIND, ListedPath, held, hold, name, one_name};
use zoneward_ops::retention::history::{deleted_versions, previous_version};
use zoneward_ops::text::units::{bytes, show_path};
use zoneward_restore::history::{History, HistoryItem, SourceOrder};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::is_within;

use super::{to_look, with_journals};
use crate::cli::{DiffArgs, GlobalArgs};
use crate::columns::{self, word};
use crate::commands::reading::stored_names::{CheckpointPath, SelectedRecoveryPoint, is_for_person, warn_of_moments};
use crate::output::Out;

#[derive(Clone)]
struct Side {
    listed: ListedPath,
    /// The name from which positions count.
    base: Vec<u8>,
}

impl Side {
    /// A side with a path of its own, which has to be there.
    fn apart(zone: &Zone, spot: &CheckpointPath, path: &Path) -> Result<Self, Failure> {
        let base = name(zone, &[spot.checkpoint], one_name(zone, &[spot.checkpoint], path)?)?;
        if !hold(zone, &[spot.checkpoint], &base)? {
            return Err(spot.lacks(&show_path(&base)).help(FIND));
        }
        Ok(Self { listed: ListedPath { path: bare(&base).to_vec(), names: Some(vec![base.clone()]) }, base })
    }

    fn position(&self, name: &[u8]) -> Vec<u8> {
        match self.base != b"/" {
            true if is_within(name, &self.base) => names::inside(&name[self.base.len()..]),
            true => name.to_vec(),
            false => names::inside(name),
        }
    }

    /// The items with their positions, in that order.
    fn items(
        &self,
        history: &History,
        spot: &CheckpointPath,
    ) -> impl Iterator<Item = Result<(Vec<u8>, HistoryItem), Failure>> {
        self.listed.items(history, spot.checkpoint, SourceOrder::ByPath).map(|item| {
            let mut item = item?;
            item.holder = item.holder.map(|name| self.position(&name));
            Ok((self.position(&item.name), item))
        })
    }
}

/// `then` are the zones that have the two checkpoints.
fn sides(zone: &Zone, then: [&Zone; 2], from: &CheckpointPath, to: &CheckpointPath) -> Result<[Side; 2], Failure> {
    let both = [from.checkpoint, to.checkpoint];
    let listed = match (&from.path, &to.path) {
        (Some(a), Some(b)) if a != b => return Ok([Side::apart(then[0], from, a)?, Side::apart(then[1], to, b)?]),
        (Some(path), _) | (_, Some(path)) => match ListedPath::new(zone, &both, path)? {
            ListedPath { path, names: None } => ListedPath { path: name(zone, &both, path)?, names: None },
            listed => listed,
        },
        (None, None) => ListedPath::everything(),
    };
    let side = Side { listed, base: b"/".to_vec() };
    Ok([side.clone(), side])
}

/// The checkpoints with a source's version and with the one before it. The source is the innermost that has the path.
/// Without such a source, they are this checkpoint and the one before the last backup up to it.
fn with_previous(zone: &Zone, to: CheckpointPath) -> Result<(CheckpointPath, CheckpointPath), Failure> {
    let state = zone.state();
    let mut source = None;
    if let Some(path) = &to.path {
        let name = name(zone, &[to.checkpoint], one_name(zone, &[to.checkpoint], path)?)?;
        let around =
            held(state, &[to.checkpoint]).into_iter().filter(|it| is_within(&name, &state.name_on(zone.node(), it)));
        source = around.max_by_key(|source| source.path.len());
    }
    let seq = state.seq_or_zero(to.checkpoint);
    let previous = match source {
        Some(source) => previous_version(state, source.id, to.checkpoint),
        None => state.history_from(seq).skip_while(|c| c.rewrite.is_some()).nth(1).map(|c| c.id),
    };
    let Some(previous) = previous else {
        return Err(Failure::new(table::NO_SUCH_CHECKPOINT, t!("there is no version before checkpoint {seq}"))
            .help(t!("to list its files: zoneward ls {seq}")));
    };
    let text = state.seq_or_zero(previous).to_string();
    let from = CheckpointPath { checkpoint: previous, text, path: to.path.clone(), moment_ms: None };
    Ok((from, CheckpointPath { text: seq.to_string(), ..to }))
}

pub fn diff(g: &GlobalArgs, out: Out, a: &DiffArgs) -> Result<i32, Failure> {
    let mut zone = to_look(g)?;
    let ((from, from_ms), (to, to_ms)) = match &a.to {
        Some(to) => (CheckpointPath::or_time(&zone, &a.from)?, CheckpointPath::or_time(&zone, to)?),
        None => {
            let to = match CheckpointPath::names_a_backup(&a.from) {
                true => CheckpointPath::new(&zone, &a.from)?,
                false => CheckpointPath::new(&zone, "latest".as_ref())?.with(&Some(PathBuf::from(&a.from)))?,
            };
            let (from, to) = with_previous(&zone, to)?;
            out.say(t!("changes from checkpoint {} to {}:", from.text, to.text));
            ((from, None), (to, None))
        }
    };
    let mut from = from.with(&a.path)?;
    let mut to = to.with(&a.path)?;
    let has_time = from_ms.is_some() || to_ms.is_some();
    let has_latest = from.text == "latest" || to.text == "latest";
    let wants_newest = has_latest && zone.state().has_moments() && (a.with.moments || is_for_person(out));
    let mut then = [SelectedRecoveryPoint::default(), SelectedRecoveryPoint::default()];
    if has_time || wants_newest {
        zone = with_journals(g, zone)?;
        // A path on one side counts for both.
        let paths: Vec<PathBuf> = from.path.iter().chain(&to.path).cloned().collect();
        then = [
            from.go_to(out, &zone, from_ms, &paths, DeviceScope::All)?,
            to.go_to(out, &zone, to_ms, &paths, DeviceScope::All)?,
        ];
        for then in &then {
            then.json(out);
        }
    } else if has_latest {
        warn_of_moments(out, &zone);
    }
    let zones = [then[0].zone(&zone), then[1].zone(&zone)];
    for side in [&from, &to].into_iter().filter(|side| side.path.is_none()) {
        for line in deleted_versions(zone.state(), side.checkpoint, zone.state().sources_ever()) {
            out.warn(line);
        }
    }
    let histories = zones.map(History::new);
    let [old, new] = sides(&zone, zones, &from, &to)?;
    let mut left = old.items(&histories[0], &from).peekable();
    let mut right = new.items(&histories[1], &to).peekable();
    if (from.path.is_some() || to.path.is_some()) && left.peek().is_none() && right.peek().is_none() {
        let text = t!("neither {} nor {} contains {}", from.text, to.text, old.listed.text());
        return Err(Failure::new(table::NO_SUCH_PATH, text).help(FIND));
    }
    let mut counts = [0u64; 3];
    for change in differences(left, right) {
        let (what, item) = change?;
        let (sign, slot) = match what {
            "gone" => ("-", 0),
            "new" => ("+", 1),
            _ => ("M", 2),
        };
        counts[slot] += 1;
        let path = show_path(bare(&item.name));
        let name = show_path(&item.name);
        let size = item.meta.size;
        out.json(&serde_json::json!({"type": "item", "change": what, "path": path, "name": name, "size": size}));
        let is_file = matches!(item.meta.kind, EntryKind::File | EntryKind::HardLink);
        let len = if is_file { bytes(size) } else { String::new() };
        // Scripts read the lines of a comparison between two checkpoints.
        let len = if a.to.is_none() { columns::right(&len, 9) + "  " } else { String::new() };
        out.answer(format!("{sign} {} {len}{name}", columns::left(&word(what), 8)));
    }
    let [gone, added, changed] = counts;
    out.json(&serde_json::json!({
        "type": "summary", "schema": "zoneward.diff/1", "gone": gone, "new": added, "changed": changed,
    }));
    out.say(t!("{added} new, {changed} changed, {gone} removed"));
    Ok(then.iter().fold(0, |code, then| then.exit(code)))
}
