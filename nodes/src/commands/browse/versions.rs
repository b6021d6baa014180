//! `versions`: each content that a path has had.

use serde_json::{Value, json};
use zoneward_consensus::devices::bare;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::stored_names::{FIND, one_name};
use zoneward_ops::units::{bytes, local_time, plural, show_path, utc_time};
use zoneward_ops::words::next;
use zoneward_restore::history::{Item, Kept, Moment, Version};
use zoneward_sectors::entry::Kind;
use zoneward_zone::errors::ZoneError;

use super::{changed_at, covered, entry_json, kind_name, to_look, with_journals};
use crate::cli::{Global, VersionsArgs};
use crate::columns::{left, listed, right, word};
use crate::commands::stored_names::versions_of;
use crate::output::Out;

pub fn versions(g: &Global, out: Out, a: &VersionsArgs) -> Result<i32, Failure> {
    let zone = to_look(g)?;
    let checkpoints: Vec<_> = zone.state().complete().iter().map(|c| c.id).collect();
    let typed = one_name(&zone, &checkpoints, &a.path)?;
    let found = versions_of(&zone, &typed)?;
    let name = found.all.iter().rev().find_map(|v| v.item.as_ref()).map_or(&typed, |item| &item.name);
    let zone = if covered::sources_around(&zone, name).is_empty() { zone } else { with_journals(g, zone)? };
    let saves = covered::saves(&zone, name)?;
    let newest = found.all.iter().rfind(|v| v.item.is_some()).map(|v| v.last.seq);
    if newest.is_none() && saves.is_empty() {
        return Err(match found.closed.is_empty() {
            true => Failure::new(table::NO_SUCH_PATH, format!("no backup holds {}", show_path(&typed))).help(FIND),
            false => ZoneError::OwnerOnly(vec![show_path(&typed)]).into(),
        });
    }
    let head = [left(&word("checkpoints"), 13), left(&word("changed"), 19), right(&word("size"), 10)];
    if newest.is_some() {
        out.head(head.join(" "));
    }
    for version in &found.all {
        out.json(&as_json(name, version));
        out.answer(line(version));
    }
    let closed: Vec<u64> = found.closed.iter().map(|m| m.seq).collect();
    let count = found.all.iter().filter(|v| v.item.is_some()).count();
    let mut summary = json!({"type": "summary", "schema": "zoneward.versions/1", "versions": count, "closed": closed});
    if let Some(newest) = newest {
        out.say(format!("to get one back: zoneward restore {newest}:{} --to DIR", next::path(name)));
    }
    covered::tell(out, &zone, name, &saves, &mut summary);
    out.json(&summary);
    if closed.is_empty() {
        return Ok(0);
    }
    let closed = plural(closed.len() as u64, "backup", "backups");
    out.warn(format!("only the owner can look at this path in {closed}: add --with-owner-key"));
    Ok(exit::INCOMPLETE)
}

fn as_json(name: &[u8], v: &Version) -> Value {
    let moment = |m: Moment| json!({"id": m.checkpoint, "seq": m.seq, "started": utc_time(m.time_ms)});
    let gone = || json!({"type": "item", "path": show_path(bare(name)), "name": show_path(name)});
    let mut all = v.item.as_ref().map_or_else(gone, entry_json);
    all["gone"] = json!(v.item.is_none());
    (all["first"], all["last"]) = (moment(v.first), moment(v.last));
    let kept = v.item.as_ref().map(|_| v.kept);
    (all["kept"], all["kept_until"]) =
        (json!(kept.map(Kept::name)), json!(kept.and_then(Kept::until_ms).map(utc_time)));
    all
}

fn line(v: &Version) -> String {
    let (first, last) = (v.first.seq, v.last.seq);
    let span = if first == last { first.to_string() } else { format!("{first}-{last}") };
    let Some(Item { meta, link, unsteady, .. }) = &v.item else {
        let gone = format!("gone by {}", local_time(v.first.time_ms));
        return format!("{span:<13} {}", listed(&gone));
    };
    let size = if meta.kind == Kind::File { bytes(meta.size) } else { word(kind_name(meta.kind)) };
    let notes = [
        (meta.kind == Kind::Symlink).then(|| format!("  -> {}", show_path(link))),
        unsteady.then(|| format!("  {}", listed("changed while it was read"))),
    ];
    let notes: String = notes.into_iter().flatten().collect();
    format!("{span:<13} {} {}  {}{notes}", changed_at(meta.mtime.secs), right(&size, 10), listed(&kept(v.kept)))
}

fn kept(kept: Kept) -> String {
    match kept {
        Kept::Forgotten(ms) => format!("forgotten, kept until {}", local_time(ms)),
        Kept::UntilReplaced => "kept until newer backups replace it".into(),
        Kept::AtLeast(ms) => format!("kept at least until {}", local_time(ms)),
        Kept::WhileNewest => "kept as long as it is the newest".into(),
        Kept::NoEnd => "kept with no end date".into(),
    }
}
