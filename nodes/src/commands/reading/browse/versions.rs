//! `versions`: each content that a path has had.

use std::ffi::OsStr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::sources::path_clashes::bare;
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::paths::source_paths::other_names;
use zoneward_ops::paths::stored_names::{DeviceScope, FIND, one_name};
use zoneward_ops::text::time_input::exact;
use zoneward_ops::text::units::{bytes, local_time, plural, show_path, utc_time};
use zoneward_restore::history::{
    CheckpointRef, Expiry, FileHistoryDetail, FileHistoryStep, History, HistoryItem, PathVersion, SavedVersion,
    followed,
};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use super::{changed_at, covered, entry_json, kind_name, to_look, with_journals};
use crate::cli::{GlobalArgs, VersionsArgs};
use crate::columns::{left, listed, right, word};
use crate::commands::reading::stored_names::{
    is_for_person, report_doubts, versions_of, warn_of_alarms, warn_of_corrupted_moments,
};
use crate::output::Out;

/// The saves that `--moments` lists one by one. Older ones are grouped.
const SINGLES_MAX: usize = 100_000;

/// The name under which recovery points may have a path that no backup has. It may be typed through a link.
fn name_in_moments(zone: &Zone, typed: &[u8]) -> Vec<u8> {
    let linked = other_names(zone.state(), Path::new(OsStr::from_bytes(typed)));
    let linked = linked.into_iter().map(|name| name.into_os_string().into_vec());
    let mut names = std::iter::once(typed.to_vec()).chain(linked);
    names.find(|name| !covered::sources_around(zone, name).is_empty()).unwrap_or_else(|| typed.to_vec())
}

pub fn versions(g: &GlobalArgs, out: Out, a: &VersionsArgs) -> Result<i32, Failure> {
    let zone = to_look(g)?;
    let checkpoints: Vec<_> = zone.state().complete().iter().map(|c| c.id).collect();
    let typed = one_name(&zone, &checkpoints, &a.path)?;
    if let Some(newest) = checkpoints.last() {
        warn_of_alarms(out, &zone, *newest, std::slice::from_ref(&a.path), DeviceScope::One)?;
    }
    let found = versions_of(&zone, &typed)?;
    let stored = found.all.iter().rev().find_map(|v| v.item.as_ref());
    let name = &stored.map_or_else(|| name_in_moments(&zone, &typed), |item| item.name.clone());
    let mut around = followed(zone.state(), zone.node(), name);
    around.retain(|source| is_within(name, &zone.state().name_on(zone.node(), source)));
    around.extend(covered::sources_around(&zone, name));
    let mut sources: Vec<_> = around.iter().map(|source| source.id).collect();
    sources.sort_unstable();
    sources.dedup();
    let zone = if sources.is_empty() { zone } else { with_journals(g, zone)? };
    let history = History::new(&zone).with_moments(&zone, &sources)?;
    warn_of_corrupted_moments(out, &zone, &history)?;
    let saves = covered::saves(&zone, &history, name)?;
    let is_merged = a.moments || is_for_person(out);
    let detail =
        if a.moments { FileHistoryDetail { before: None, singles: SINGLES_MAX } } else { FileHistoryDetail::default() };
    let steps: Vec<FileHistoryStep> = match is_merged {
        true => history.life(name, found.clone(), detail)?.steps,
        false => found.all.iter().cloned().map(FileHistoryStep::Stored).collect(),
    };
    let newest = found.all.iter().rfind(|v| v.item.is_some()).map(|v| v.last.seq);
    let loss = found.loss_after(0);
    if steps.is_empty() && saves.is_empty() {
        report_doubts(out, &history);
        if let Some(loss) = loss {
            return Err(ZoneError::NoCopy(loss).into());
        }
        return Err(match found.closed.is_empty() {
            true => Failure::new(table::NO_SUCH_PATH, t!("no checkpoint contains {}", show_path(&typed))).help(FIND),
            false => ZoneError::OwnerOnly(vec![show_path(&typed)]).into(),
        });
    }
    let head = [left(&word("checkpoints"), 13), left(&word("changed"), 19), right(&word("size"), 10)];
    if !steps.is_empty() {
        out.head(head.join(" "));
    }
    for step in &steps {
        match step {
            FileHistoryStep::Stored(version) => {
                out.json(&as_json(name, version));
                out.answer(line(version));
            }
            FileHistoryStep::Saved(saved) => {
                out.json(&saved_json(name, saved));
                out.answer(saved_line(saved));
            }
        }
    }
    if !a.moments && steps.iter().any(|step| matches!(step, FileHistoryStep::Saved(saved) if saved.earlier > 0)) {
        out.say("--moments lists each version on its own row");
    }
    let closed: Vec<u64> = found.closed.iter().map(|m| m.seq).collect();
    let count = found.all.iter().filter(|v| v.item.is_some()).count();
    let mut summary = json!({"type": "summary", "schema": "zoneward.versions/1", "versions": count, "closed": closed});
    if let Some(newest) = newest {
        out.say(t!("to restore a version: zoneward restore {newest}:{} --to DIR", next_commands::path(name)));
    }
    covered::tell(out, (&zone, &history), name, (&saves, is_merged), &mut summary);
    let mut code = 0;
    if !closed.is_empty() {
        let closed = plural(closed.len() as u64, "checkpoint", "checkpoints");
        out.warn(t!("only the owner can read this path in {closed}: add --with-owner-key"));
        code = exit::INCOMPLETE;
    }
    if let Some(loss) = loss {
        out.warn(doubt_text(&loss.why));
        summary["doubts"] = std::iter::once(loss.why).chain(history.doubts()).map(|why| why.to_string()).collect();
        code = exit::DAMAGE;
    }
    out.json(&summary);
    Ok(code)
}

fn as_json(name: &[u8], v: &PathVersion) -> Value {
    let moment = |m: CheckpointRef| json!({"id": m.checkpoint, "seq": m.seq, "started": utc_time(m.time_ms)});
    let gone = || json!({"type": "item", "path": show_path(bare(name)), "name": show_path(name)});
    let mut all = v.item.as_ref().map_or_else(gone, entry_json);
    all["gone"] = json!(v.item.is_none());
    (all["first"], all["last"]) = (moment(v.first), moment(v.last));
    let kept = v.item.as_ref().map(|_| v.kept);
    (all["kept"], all["kept_until"]) =
        (json!(kept.map(Expiry::name)), json!(kept.and_then(Expiry::until_ms).map(utc_time)));
    all
}

/// Like a version of the backup that the recovery point builds on.
fn saved_json(name: &[u8], SavedVersion { save, earlier, .. }: &SavedVersion) -> Value {
    let version = PathVersion { item: save.item.clone(), first: save.base, last: save.base, kept: Expiry::NoEnd };
    let mut all = as_json(name, &version);
    all["kept"] = Value::Null;
    all["moment"] = json!(utc_time(save.at_ms));
    all["saves"] = json!(earlier + 1);
    all
}

fn size_of_item(item: &HistoryItem) -> String {
    if item.meta.kind == EntryKind::File { bytes(item.meta.size) } else { word(kind_name(item.meta.kind)) }
}

fn saved_line(SavedVersion { save, earlier, since, .. }: &SavedVersion) -> String {
    let place = left(&word("moment"), 13);
    let Some(item) = &save.item else {
        return format!("{place} {}", listed(t!("removed before {}", local_time(save.at_ms))));
    };
    let size = right(&size_of_item(item), 10);
    let row = [place, changed_at(item.meta.mtime.secs), size, " --at".into(), exact(save.at_ms)].join(" ");
    match earlier {
        0 => row,
        _ => format!("{row}  ({})", listed(t!("and {earlier} earlier, since {}", local_time(since.at_ms)))),
    }
}

fn line(v: &PathVersion) -> String {
    let first = v.first.seq;
    let last = v.last.seq;
    let span = if first == last { first.to_string() } else { format!("{first}-{last}") };
    let Some(item @ HistoryItem { meta, link, unsteady, .. }) = &v.item else {
        let gone = t!("removed before {}", local_time(v.first.time_ms));
        return format!("{span:<13} {}", listed(&gone));
    };
    let size = size_of_item(item);
    let notes = [
        (meta.kind == EntryKind::Symlink).then(|| format!("  -> {}", show_path(link))),
        unsteady.then(|| format!("  {}", listed("changed while it was read"))),
    ];
    let notes: String = notes.into_iter().flatten().collect();
    format!("{span:<13} {} {}  {}{notes}", changed_at(meta.mtime.secs), right(&size, 10), listed(kept(v.kept)))
}

fn kept(kept: Expiry) -> Text {
    match kept {
        Expiry::Forgotten(ms) => t!("forgotten, kept until {}", local_time(ms)),
        Expiry::UntilReplaced => t!("kept until newer checkpoints replace it"),
        Expiry::AtLeast(ms) => t!("kept at least until {}", local_time(ms)),
        Expiry::WhileNewest => t!("kept as long as it is the newest"),
        Expiry::NoEnd => t!("kept indefinitely"),
    }
}
