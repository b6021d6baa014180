//! Looking without restoring: `checkpoints`, `ls`, `find`, `diff`, `cat`. All but `cat` read local catalogs alone.

use std::cmp::Ordering;
use std::io::Write;

use zoneward_actors::restore::tree::{Branch, Told, tree_around, tree_of};
use zoneward_actors::zone::Zone;
use zoneward_actors::zone::copy_reader::Opener;
use zoneward_actors::zone::errors::ZoneError;
use zoneward_consensus::devices::bare;
use zoneward_consensus::model::{Checkpoint, CheckpointKind, CheckpointState, TaskState};
use zoneward_consensus::names;
use zoneward_consensus::retention_rules::grace_is_over;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::entry::{Entry, Extent, Kind, path_cmp};
use zoneward_sectors::glob::Excludes;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::sector_reader::SectorReadError;

use super::source::find_source_ever;
use super::stored_names::{Listed, meant, name, other_name, patterns};
use super::{PATTERNS, open};
use crate::cli::{CatArgs, CheckpointsArgs, DiffArgs, FindArgs, Global, LsArgs};
use crate::errors::{Failure, exit, table};
use crate::output::Out;
use crate::units::{bytes, local_time, show_path, utc_time};

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::File => "file",
        Kind::Dir => "dir",
        Kind::Symlink => "symlink",
        Kind::HardLink => "hardlink",
        Kind::Fifo => "fifo",
        Kind::CharDevice => "chardev",
        Kind::BlockDevice => "blockdev",
    }
}

/// Runs `f` on every entry of a checkpoint, with its name, until it answers `false`. Each path comes once, however
/// many sources hold it.
pub(super) fn each_entry(
    zone: &Zone,
    checkpoint: CheckpointId,
    mut f: impl FnMut(Vec<u8>, Entry) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    each_entry_in(zone, &zone.opener(), tree_of(zone.state(), zone.node(), checkpoint), &mut f)
}

/// Like `each_entry`, for the given branches only.
pub(super) fn each_entry_in(
    zone: &Zone,
    opener: &Opener,
    branches: Vec<Branch>,
    mut f: impl FnMut(Vec<u8>, Entry) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    for branch in branches {
        let entries = branch.entries(&branch.top, |layers| zone.catalogs(opener).entries(layers));
        for told in entries.map_err(ZoneError::from)? {
            let told = told.map_err(ZoneError::from)?;
            if !f(branch.shown(told.by, &told.entry.path), told.entry)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn checkpoint_json(zone: &Zone, c: &Checkpoint) -> serde_json::Value {
    let tasks: Vec<_> = c
        .tasks
        .iter()
        .map(|t| {
            let path = zone.state().source_ever(t.source).map(|s| show_path(&s.path));
            let name = zone.state().source_ever(t.source).map(|s| show_path(&zone.state().name_on(zone.node(), s)));
            serde_json::json!({
                "source": t.source, "path": path, "as_of": utc_time(t.as_of_ms), "carried": t.state == TaskState::Carried,
                "files": t.stats.files, "bytes": t.stats.bytes, "new_bytes": t.stats.new_bytes, "unread": t.stats.unread,
                "unsteady": t.stats.unsteady, "warnings": t.warnings, "name": name,
            })
        })
        .collect();
    serde_json::json!({
        "id": c.id, "seq": c.seq, "kind": zone.state().kind_made(c), "state": c.state, "started": utc_time(c.started_ms),
        "finished": c.finished_ms.map(utc_time), "published": c.state == CheckpointState::Published,
        "tags": c.tags, "forgotten": c.forgotten.map(|f| utc_time(f.at_ms)),
        "complete": c.tasks.iter().all(|t| t.stats.unread + t.stats.unsteady == 0), "sources": tasks,
    })
}

pub fn checkpoints(g: &Global, out: Out, a: &CheckpointsArgs) -> Result<i32, Failure> {
    let zone = open(g)?;
    let mut all = zone.state().complete();
    all.retain(|c| c.forgotten.is_some() == a.forgotten && a.tag.as_ref().is_none_or(|t| c.tags.contains(t)));
    if let Some(path) = &a.source {
        let id = find_source_ever(&zone, path.as_os_str())?;
        all.retain(|c| c.tasks.iter().any(|t| t.source == id));
    }
    let skip = a.last.map_or(0, |n| all.len().saturating_sub(n));
    let shown: Vec<_> = all.into_iter().skip(skip).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.checkpoints/1",
        "checkpoints": shown.iter().map(|c| checkpoint_json(&zone, c)).collect::<Vec<_>>(),
    }));
    for c in &shown {
        let unread: u64 = c.tasks.iter().map(|t| t.stats.unread + t.stats.unsteady).sum();
        let note = match (c.state, unread) {
            (CheckpointState::Stored, _) => "  not published yet".to_owned(),
            (_, 0) => String::new(),
            (_, n) => format!("  {n} could not be read, or changed while being read"),
        };
        let kind = if c.kind == CheckpointKind::Synthetic { "  synthetic" } else { "" };
        let tags: Vec<&str> = c.tags.iter().map(String::as_str).collect();
        let tags = if tags.is_empty() { String::new() } else { format!("  [{}]", tags.join(", ")) };
        let gone = c.forgotten.map(|f| match grace_is_over(zone.state(), c) {
            true => "  leaves with the next backup".to_owned(),
            false => format!("  forgotten {}", local_time(f.at_ms)),
        });
        let gone = gone.unwrap_or_default();
        let head = format!("{:>5}  {:.8}  {}", c.seq, c.id.to_string(), local_time(c.started_ms));
        out.answer(format!("{head}{kind}{tags}{gone}{note}"));
        for t in &c.tasks {
            let Some(s) = zone.state().source_ever(t.source) else { continue };
            let as_of = if t.state == TaskState::Carried {
                format!("  as of {}", local_time(t.as_of_ms))
            } else {
                String::new()
            };
            let name = show_path(&zone.state().name_on(zone.node(), s));
            out.answer(format!("         {:>10}  {name}{as_of}", bytes(t.stats.bytes)));
        }
    }
    if shown.is_empty() && a.forgotten {
        out.say("no checkpoint is forgotten");
    } else if shown.is_empty() {
        out.say("no checkpoint yet: zoneward backup PATH makes one");
    }
    Ok(0)
}

/// A file's time in local time. Some are from before 1970.
fn changed_at(secs: i64) -> String {
    let time = jiff::Timestamp::from_second(secs).map(|t| t.to_zoned(jiff::tz::TimeZone::system()));
    time.map_or_else(|_| secs.to_string(), |t| t.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

fn long_line(path: &[u8], e: &Entry) -> String {
    let letter = match e.meta.kind {
        Kind::File | Kind::HardLink => '-',
        Kind::Dir => 'd',
        Kind::Symlink => 'l',
        Kind::Fifo => 'p',
        Kind::CharDevice => 'c',
        Kind::BlockDevice => 'b',
    };
    let bit = |n: u32, c: char| if e.meta.mode & n != 0 { c } else { '-' };
    let special = |x: u32, s: u32, both: char, only: char| match (e.meta.mode & x != 0, e.meta.mode & s != 0) {
        (true, true) => both,
        (false, true) => only,
        (true, false) => 'x',
        (false, false) => '-',
    };
    let mode: String = [
        letter,
        bit(0o400, 'r'),
        bit(0o200, 'w'),
        special(0o100, 0o4000, 's', 'S'),
        bit(0o040, 'r'),
        bit(0o020, 'w'),
        special(0o010, 0o2000, 's', 'S'),
        bit(0o004, 'r'),
        bit(0o002, 'w'),
        special(0o001, 0o1000, 't', 'T'),
    ]
    .iter()
    .collect();
    let time = changed_at(e.meta.mtime.secs);
    let link = match e.meta.kind {
        Kind::Symlink => format!(" -> {}", show_path(&e.link)),
        Kind::HardLink => format!(" is {}", show_path(&e.link)),
        _ => String::new(),
    };
    format!("{mode} {:>6} {:>6} {:>12} {time} {}{link}", e.meta.uid, e.meta.gid, e.meta.size, show_path(path))
}

fn entry_json(name: &[u8], e: &Entry) -> serde_json::Value {
    serde_json::json!({
        "type": "item", "path": show_path(bare(name)), "name": show_path(name),
        "kind": kind_name(e.meta.kind), "mode": format!("{:04o}", e.meta.mode),
        "uid": e.meta.uid, "gid": e.meta.gid, "size": e.meta.size, "mtime": e.meta.mtime.secs, "mtime_nanos": e.meta.mtime.nanos,
        "link": (!e.link.is_empty()).then(|| show_path(&e.link)), "unsteady": e.unsteady,
    })
}

pub fn ls(g: &Global, out: Out, a: &LsArgs) -> Result<i32, Failure> {
    let zone = open(g)?;
    let checkpoint = zone.state().find_checkpoint(&a.checkpoint)?.id;
    let top = a.path.as_deref().map(|typed| Listed::new(&zone, &[checkpoint], typed)).transpose()?;
    let list = |top: Option<&Listed>| {
        let mut n = 0u64;
        each_entry(&zone, checkpoint, |path, e| {
            if top.is_none_or(|t| t.shows(&path)) {
                n += 1;
                out.json(&entry_json(&path, &e));
                out.answer(if a.long { long_line(&path, &e) } else { show_path(&path) });
            }
            Ok(true)
        })?;
        Ok::<u64, Failure>(n)
    };
    let mut n = list(top.as_ref())?;
    if n == 0
        && let Some(t) = &top
    {
        let none = || format!("checkpoint {} holds no {}", a.checkpoint, t.text());
        let path = other_name(&zone, &[checkpoint], &t.path)?.filter(|_| t.names.is_none()).ok_or_else(|| {
            Failure::new(table::NO_SUCH_PATH, none()).help("zoneward find PATTERN looks in all checkpoints")
        })?;
        n = list(Some(&Listed { path, names: None }))?;
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.ls/1", "entries": n}));
    Ok(0)
}

pub fn find(g: &Global, out: Out, a: &FindArgs) -> Result<i32, Failure> {
    let zone = open(g)?;
    let rules = Excludes::new(&patterns(&zone, std::slice::from_ref(&a.pattern)), false)
        .map_err(|e| Failure::new(table::BAD_PATTERN, "the pattern is wrong").why(e.to_string()).help(PATTERNS))?;
    let chosen: Vec<(CheckpointId, u64)> = match &a.checkpoint {
        Some(text) => zone.state().find_checkpoint(text).map(|c| vec![(c.id, c.seq)])?,
        None => zone.state().complete().iter().map(|c| (c.id, c.seq)).collect(),
    };
    let mut n = 0u64;
    for (id, seq) in chosen {
        each_entry(&zone, id, |path, e| {
            let fits = |path: &[u8]| rules.matches(path.get(1..).unwrap_or_default(), path, e.meta.kind == Kind::Dir);
            if fits(&path) || (bare(&path) != path && fits(bare(&path))) {
                n += 1;
                let mut item = entry_json(&path, &e);
                item["checkpoint"] = serde_json::json!(seq);
                out.json(&item);
                out.answer(format!("{seq:>5}  {}", long_line(&path, &e)));
            }
            Ok(true)
        })?;
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.find/1", "found": n}));
    if n == 0 {
        out.say("nothing found");
    }
    Ok(if n == 0 { exit::FAILED } else { 0 })
}

/// The difference between two entries of one path, as a word.
fn difference(a: &Entry, b: &Entry) -> Option<&'static str> {
    let names = |e: &Entry| matches!(e.meta.kind, Kind::File | Kind::HardLink);
    if a.meta.kind != b.meta.kind && names(a) && names(b) {
        // One name of a file is stored with the content, and the others link to it. A change of that choice is no
        // change of the file.
        return Some(if (a.meta.size, a.meta.mtime) == (b.meta.size, b.meta.mtime) { "metadata" } else { "content" });
    }
    if a.meta.kind != b.meta.kind {
        return Some("type");
    }
    let content = |e: &Entry| -> Vec<(u64, Option<[u8; 32]>)> {
        let one = |x: &Extent| match x {
            Extent::Hole(n) => (*n, None),
            Extent::Data { len, fingerprint, .. } => (*len, Some(*fingerprint)),
        };
        e.extents.iter().map(one).collect()
    };
    if a.meta.size != b.meta.size || a.link != b.link || a.meta.rdev != b.meta.rdev || content(a) != content(b) {
        return Some("content");
    }
    let meta = |e: &Entry| (e.meta.mode, e.meta.uid, e.meta.gid, e.meta.mtime);
    (meta(a) != meta(b) || a.xattrs != b.xattrs).then_some("metadata")
}

/// An entry with its position in the tree. Two checkpoints are compared by position.
struct Line {
    at: Vec<u8>,
    path: Vec<u8>,
    entry: Entry,
}

/// A checkpoint's entries in path order.
fn in_order<'a>(
    zone: &'a Zone,
    opener: &'a Opener,
    checkpoint: CheckpointId,
) -> impl Iterator<Item = Result<Line, ZoneError>> + 'a {
    let mut all = tree_of(zone.state(), zone.node(), checkpoint);
    all.sort_by(|a, b| path_cmp(&a.top, &b.top));
    all.into_iter().flat_map(move |branch| {
        let entries = branch.entries(&branch.top, |layers| zone.catalogs(opener).entries(layers));
        let (entries, failed) = match entries {
            Ok(entries) => (Some(entries), None),
            Err(e) => (None, Some(Err(ZoneError::from(e)))),
        };
        let line = move |told: Result<Told, CatalogError>| {
            let Told { by, mut entry } = told?;
            if entry.meta.kind == Kind::HardLink {
                // Links are compared by absolute path, because another source may hold the same file.
                entry.link = branch.shown(by, &entry.link);
            }
            let path = branch.shown(by, &entry.path);
            Ok(Line { at: names::inside(&path), path, entry })
        };
        entries.into_iter().flatten().map(line).chain(failed)
    })
}

pub fn diff(g: &Global, out: Out, a: &DiffArgs) -> Result<i32, Failure> {
    let zone = open(g)?;
    let (from, to) = (zone.state().find_checkpoint(&a.from)?.id, zone.state().find_checkpoint(&a.to)?.id);
    let mut top = a.path.as_deref().map(|typed| Listed::new(&zone, &[from, to], typed)).transpose()?;
    if let Some(Listed { path, names: None }) = &mut top {
        *path = name(&zone, &[from, to], path.clone())?;
    }
    let opener = zone.opener();
    let (mut left, mut right) = (in_order(&zone, &opener, from).peekable(), in_order(&zone, &opener, to).peekable());
    let (mut counts, mut met) = ([0u64; 3], top.is_none());
    loop {
        let order = match (left.peek(), right.peek()) {
            (None, None) => break,
            (Some(Ok(x)), Some(Ok(y))) => path_cmp(&x.at, &y.at),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            _ => Ordering::Equal,
        };
        let x = if order.is_le() { left.next().transpose()? } else { None };
        let y = if order.is_ge() { right.next().transpose()? } else { None };
        let wanted = |l: &Line| top.as_ref().is_none_or(|t| t.shows(&l.path));
        met = met || x.as_ref().or(y.as_ref()).is_some_and(wanted);
        let (sign, what, slot, line) = match (&x, &y) {
            (Some(x), None) => ("-", "gone", 0, x),
            (None, Some(y)) => ("+", "new", 1, y),
            (Some(x), Some(y)) => match difference(&x.entry, &y.entry) {
                Some(what) => ("M", what, 2, y),
                None => continue,
            },
            (None, None) => break,
        };
        if wanted(line) {
            counts[slot] += 1;
            let (path, name, size) = (show_path(bare(&line.path)), show_path(&line.path), line.entry.meta.size);
            out.json(&serde_json::json!({"type": "item", "change": what, "path": path, "name": name, "size": size}));
            out.answer(format!("{sign} {what:<8} {name}"));
        }
    }
    if let Some(t) = top.filter(|_| !met) {
        let text = format!("neither {} nor {} holds {}", a.from, a.to, t.text());
        return Err(Failure::new(table::NO_SUCH_PATH, text).help("zoneward find PATTERN looks in all checkpoints"));
    }
    let [gone, added, changed] = counts;
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.diff/1", "gone": gone, "new": added, "changed": changed}));
    out.say(format!("{added} new, {changed} changed, {gone} gone"));
    Ok(0)
}

pub fn cat(g: &Global, a: &CatArgs) -> Result<i32, Failure> {
    let zone = open(g)?;
    let checkpoint = zone.state().find_checkpoint(&a.checkpoint)?.id;
    let wanted = meant(&zone, &[checkpoint], &a.path)?.into_iter().next().unwrap_or_default();
    let found = match find_entry(&zone, checkpoint, &wanted)? {
        None => {
            let name = other_name(&zone, &[checkpoint], &wanted)?;
            name.map(|n| find_entry(&zone, checkpoint, &n)).transpose()?.flatten()
        }
        found => found,
    };
    let shown = show_path(&wanted);
    let Some(e) = found else {
        return Err(Failure::new(table::NO_SUCH_PATH, format!("checkpoint {} holds no {shown}", a.checkpoint))
            .help("zoneward find PATTERN looks in all checkpoints"));
    };
    if e.meta.kind != Kind::File {
        return Err(Failure::new(table::NOT_A_FILE, format!("{shown} is a {}, not a file", kind_name(e.meta.kind)))
            .help("cat shows files; zoneward ls lists directories"));
    }
    let opener = zone.opener();
    let mut stdout = std::io::stdout().lock();
    // `false`: the reader closed the pipe, as `head` does.
    let told = |written: std::io::Result<()>| match written {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(e) => Err(Failure::new(table::STDOUT_UNWRITABLE, "standard output cannot be written")
            .why(e.to_string())
            .help("is the disk full? zoneward restore --to DIR writes the file to another disk")),
    };
    for x in &e.extents {
        match x {
            Extent::Hole(n) => {
                let zeros = vec![0u8; 1 << 16];
                let mut left = *n;
                while left > 0 {
                    let k = left.min(zeros.len() as u64);
                    if !told(stdout.write_all(&zeros[..k as usize]))? {
                        return Ok(0);
                    }
                    left -= k;
                }
            }
            Extent::Data { sector, offset, len, fingerprint } => {
                let read = |r: &zoneward_sectors::sector_reader::SectorReader| {
                    let b = r.read_tar(*offset, *len, *len)?;
                    let right = blake3_of(&zone, &b) == *fingerprint;
                    if right { Ok(b) } else { Err(SectorReadError::Fingerprint) }
                };
                let mut reader = opener.sector(*sector).map_err(ZoneError::from)?;
                let data = loop {
                    match read(&reader) {
                        Ok(b) => break b,
                        Err(e) => reader = opener.next_copy(*sector, &reader, &e).map_err(ZoneError::from)?,
                    }
                };
                if !told(stdout.write_all(&data))? {
                    return Ok(0);
                }
            }
        }
    }
    told(stdout.flush()).map(|_| 0)
}

fn blake3_of(zone: &Zone, data: &[u8]) -> [u8; 32] {
    zoneward_sectors::crypto::keyed_fingerprint(zone.keys().fingerprint_key(), data)
}

/// The entry at a path. A hard link gets its file's content.
fn find_entry(zone: &Zone, checkpoint: CheckpointId, wanted: &[u8]) -> Result<Option<Entry>, Failure> {
    let (opener, at) = (zone.opener(), names::inside(wanted));
    let (near, closed) = tree_around(zone, &opener, checkpoint, &[wanted.to_vec()]);
    for branch in near.iter().filter(|b| b.holds(&at)) {
        let entries = branch.entries(&at, |layers| zone.catalogs(&opener).entries(layers)).map_err(ZoneError::from)?;
        let first = entries.into_iter().next().transpose().map_err(ZoneError::from)?;
        if let Some(told) = first.filter(|t| t.entry.path.is_empty()) {
            return Ok(Some(told.entry));
        }
    }
    match closed.is_empty() {
        true => Ok(None),
        false => Err(ZoneError::OwnerOnly(closed.iter().map(|h| show_path(&h.name)).collect()).into()),
    }
}
