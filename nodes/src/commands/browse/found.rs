//! `find` on a terminal: one row for each file.

use std::collections::BTreeMap;

use zoneward_ops::errors::Failure;
use zoneward_ops::units::{bytes, kind_name, show_path};
use zoneward_ops::words::next;
use zoneward_restore::history::{History, Item, Sought};
use zoneward_sectors::entry::Kind;
use zoneward_sectors::ids::CheckpointId;

use super::{changed_at, matches};
use crate::columns::{left, listed, right, word};
use crate::commands::threads;
use crate::output::Out;

const ROWS_MAX: usize = 1000;

/// Shows each name that fits, as the last of these backups has it. `lead` stands before the rows. Returns their number.
pub fn by_file(
    out: Out,
    history: &History,
    chosen: &[(CheckpointId, u64)],
    sought: Sought,
    lead: Option<&str>,
) -> Result<u64, Failure> {
    let (search, mut rows) = (history.search(sought, threads()), BTreeMap::<Vec<u8>, (u64, Item)>::new());
    let (mut has_more, mut failed) = (false, None);
    for hit in matches(&search, chosen) {
        match hit {
            Ok((seq, item)) => drop(rows.insert(item.name.clone(), (seq, item))),
            Err(e) => {
                failed = Some(e);
                break;
            }
        }
        has_more |= rows.len() > ROWS_MAX && rows.pop_last().is_some();
    }
    if !rows.is_empty() {
        lead.into_iter().for_each(|lead| out.say(lead));
        out.head([right(&word("backup"), 6), left(&word("changed"), 19), right(&word("size"), 10)].join("  "));
    }
    let newest = chosen.last().map(|(_, seq)| *seq);
    for (seq, Item { name, meta, .. }) in rows.values() {
        let size = if meta.kind == Kind::File { bytes(meta.size) } else { word(kind_name(meta.kind)) };
        let gone = if Some(*seq) == newest { String::new() } else { format!("  ({})", listed("not in later backups")) };
        out.answer(format!(
            "{seq:>6}  {}  {}  {}{gone}",
            changed_at(meta.mtime.secs),
            right(&size, 10),
            show_path(name)
        ));
    }
    if has_more {
        out.say(format!("these are the first {ROWS_MAX} names. A pipe gets all, as with | less"));
    }
    if let Some(e) = failed {
        return Err(e.into());
    }
    if let Some((seq, item)) = rows.values().find(|(_, item)| item.meta.kind != Kind::Dir) {
        // With `--checkpoint`, the file alone would mean another version.
        let on = if chosen.len() == 1 { format!("{seq}:") } else { String::new() };
        let place = if on.is_empty() { "" } else { " --in-place" };
        let command = format!("zoneward restore {on}{}{place}", next::path(&item.name));
        out.say(format!("to put a file back in its place: {command}"));
    }
    Ok(rows.len() as u64)
}

/// Tries a pattern in any case, and then as a part of a name. True if that finds something.
pub fn wider(out: Out, history: &History, chosen: &[(CheckpointId, u64)], pattern: &str) -> Result<bool, Failure> {
    let is_plain = !pattern.contains(['/', '*', '?', '[', '\\']) && !pattern.trim().is_empty();
    let part = match pattern {
        _ if is_plain => Some(Sought::words(pattern)),
        path if path.contains('/') => None,
        name => Sought::any_case(&format!("*{}*", name.trim_matches('*'))).ok(),
    };
    let tries = [
        (Sought::any_case(pattern).ok(), "no name fits exactly. These fit in another case:"),
        (part, "no name fits exactly. These contain it:"),
    ];
    for (sought, lead) in tries.into_iter().filter_map(|(sought, lead)| Some((sought?, lead))) {
        if by_file(out, history, chosen, sought, Some(lead))? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}
