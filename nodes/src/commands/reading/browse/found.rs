//! `find` on a terminal: one row for each file.

use std::collections::BTreeMap;

use zoneward_ops::errors::Failure;
use zoneward_ops::i18n::next_commands;
use zoneward_ops::text::units::{bytes, kind_name, show_path};
use zoneward_restore::history::{History, HistoryItem, NameFilter, SearchTerms};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::entry::EntryKind;

use super::changed_at;
use crate::columns::{left, listed, right, word};
use crate::commands::threads;
use crate::output::Out;

const ROWS_MAX: usize = 1000;

/// The last version of a name.
struct Row {
    /// The number of its backup; `None` if a later recovery point has it.
    seq: Option<u64>,
    item: HistoryItem,
}

/// Shows each matching name, as the last of these backups or of the history's recovery points has it. `lead` is printed
/// before the rows. Returns their number.
pub fn by_file(
    out: Out,
    history: &History,
    chosen: &[(CheckpointId, u64)],
    sought: SearchTerms,
    lead: Option<&'static str>,
) -> Result<u64, Failure> {
    let saves = history.last_saves(NameFilter::Fitting(&sought), ROWS_MAX + 1)?;
    let search = history.search(sought, threads());
    let mut rows = BTreeMap::<Vec<u8>, Row>::new();
    let mut has_more = false;
    let searched = search.each(
        chosen.iter().map(|(id, _)| *id),
        |item| item,
        |seq, item| {
            rows.insert(item.name.clone(), Row { seq: Some(seq), item: item.clone() });
            has_more |= rows.len() > ROWS_MAX && rows.pop_last().is_some();
        },
    );
    for (name, save) in saves {
        let is_later = rows.get(&name).and_then(|row| row.seq).is_none_or(|seq| save.is_after(seq));
        if is_later && let Some(item) = save.item {
            rows.insert(name, Row { seq: None, item });
        }
        has_more |= rows.len() > ROWS_MAX && rows.pop_last().is_some();
    }
    let now = if rows.is_empty() { None } else { history.newest()? };
    if !rows.is_empty() {
        if let Some(lead) = lead {
            out.say(lead);
        }
        out.head([right(&word("checkpoint"), 10), left(&word("changed"), 19), right(&word("size"), 10)].join("  "));
    }
    let newest = chosen.last().map(|(_, seq)| *seq);
    for Row { seq, item: HistoryItem { name, meta, .. } } in rows.values() {
        let size = if meta.kind == EntryKind::File { bytes(meta.size) } else { word(kind_name(meta.kind)) };
        let is_deleted = now.as_ref().is_some_and(|(now, on)| matches!(now.item(on.checkpoint, name), Ok(None)));
        let gone = match seq {
            Some(_) if *seq != newest => format!("  ({})", listed("not in later checkpoints")),
            _ if is_deleted => format!("  ({})", listed("deleted since")),
            _ => String::new(),
        };
        let place = right(&seq.map_or_else(|| word("moment"), |seq| seq.to_string()), 10);
        let changed = changed_at(meta.mtime.secs);
        out.answer(format!("{place}  {changed}  {}  {}{gone}", right(&size, 10), show_path(name)));
    }
    if has_more {
        out.say(t!("showing only the first {ROWS_MAX} names. To see all, pipe the output, as with | less"));
    }
    searched?;
    if let Some(Row { seq, item }) = rows.values().find(|row| row.item.meta.kind != EntryKind::Dir) {
        // With `--checkpoint`, the file alone would mean another version.
        let on = match seq {
            Some(seq) if chosen.len() == 1 => format!("{seq}:"),
            _ => String::new(),
        };
        let command = |place: &str| t!("zoneward restore {on}{}{place}", next_commands::path(&item.name));
        if history.is_own(&item.name) {
            let command = command(if on.is_empty() { "" } else { " --in-place" });
            out.say(t!("to restore a file to its original location: {command}"));
        } else {
            out.say(t!("to restore a file of another node into a folder: {}", command(" --to DIR")));
        }
    }
    Ok(rows.len() as u64)
}

/// Tries a pattern in any case, and then as a part of a name. True if that finds something.
pub fn wider(out: Out, history: &History, chosen: &[(CheckpointId, u64)], pattern: &str) -> Result<bool, Failure> {
    let is_plain = !pattern.contains(['/', '*', '?', '[', '\\']) && !pattern.trim().is_empty();
    let part = match pattern {
        _ if is_plain => Some(SearchTerms::words(pattern)),
        path if path.contains('/') => None,
        name => SearchTerms::any_case(&format!("*{}*", name.trim_matches('*'))).ok(),
    };
    let tries = [
        (SearchTerms::any_case(pattern).ok(), "no name matches exactly. These match if case is ignored:"),
        (part, "no name matches exactly. These contain the search text:"),
    ];
    for (sought, lead) in tries.into_iter().filter_map(|(sought, lead)| Some((sought?, lead))) {
        if by_file(out, history, chosen, sought, Some(lead))? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}
