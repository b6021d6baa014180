//! Looking without restoring: `checkpoints`, `ls`, `find`, `versions`, `diff`, `cat`.

mod covered;
mod diff;
mod found;
mod open;
mod stats;
mod versions;

use std::collections::BTreeMap;
use std::io::Write;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, CheckpointKind, CheckpointState, Task, TaskState};
use zoneward_model::retention::retention_policy::grace_is_over;
use zoneward_model::sources::path_clashes::bare;
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::moments::coverage::has_moments;
use zoneward_ops::moments::{self, RestoreTime};
use zoneward_ops::paths::patterns;
use zoneward_ops::paths::stored_names::{DeviceScope, ListedPath, meant, other_name, patterns, touched};
use zoneward_ops::targets::restorable::disks_needed;
use zoneward_ops::text::escape::harmless;
use zoneward_ops::text::units::{bytes, kind_name, local_time, plural, show_path, utc_time};
use zoneward_restore::history::{History, HistoryItem, SourceOrder, content, followed};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

pub use self::diff::diff;
pub(crate) use self::open::to_look;
use self::open::with_journals;
pub use self::stats::stats;
pub use self::versions::versions;
use crate::cli::{CatArgs, CheckpointsArgs, FindArgs, GlobalArgs, LsArgs};
use crate::columns::{listed, word};
use crate::commands::reading::in_image;
use crate::commands::reading::stored_names::{CheckpointPath, is_for_person, report_doubts};
use crate::commands::source::find_source_ever;
use crate::commands::{ZoneUse, open_for, threads};
use crate::output::{LongAnswer, Out};

/// The hint of `find` counts this many names at most.
const HINT_MAX: usize = 100;
/// Times that are this close count as one date: they may come from the clocks of two nodes.
const SAME_DATE_MS: u64 = 60_000;

const ENCRYPTED_FILES: &str = "has files that look encrypted by ransomware";

/// The text of each source's last carried task. Most tasks of a backup are those of the one before.
#[derive(Default)]
struct TaskTexts<'a>(BTreeMap<SourceId, (&'a Task, String)>);

impl<'a> TaskTexts<'a> {
    fn of(&mut self, task: &'a Task, text: impl FnOnce() -> String) -> &str {
        let is_repeated =
            task.state == TaskState::Carried && self.0.get(&task.source).is_some_and(|(last, _)| *last == task);
        if !is_repeated {
            self.0.remove(&task.source);
        }
        &self.0.entry(task.source).or_insert_with(|| (task, text())).1
    }
}

fn task_json(zone: &Zone, c: &Checkpoint, t: &Task) -> serde_json::Value {
    let path = zone.state().source_ever(t.source).map(|s| show_path(&s.path));
    let name = zone.state().source_ever(t.source).map(|s| show_path(&zone.state().name_on(zone.node(), s)));
    serde_json::json!({
        "source": t.source, "path": path, "as_of": utc_time(t.as_of_ms), "carried": t.state == TaskState::Carried,
        "files": t.stats.files, "bytes": t.stats.bytes, "new_bytes": t.stats.new_bytes, "unread": t.stats.unread,
        "unsteady": t.stats.unsteady, "warnings": t.warnings, "name": name, "rest": t.stats.rest,
        "encrypted_files": zone.state().has_encrypted_files(c, t),
    })
}

fn checkpoint_json(zone: &Zone, c: &Checkpoint) -> serde_json::Value {
    let mut all = serde_json::json!({
        "id": c.id, "seq": c.seq, "kind": zone.state().kind_made(c), "state": c.state, "started": utc_time(c.started_ms),
        "taken": c.taken_ms.map(utc_time), "finished": c.finished_ms.map(utc_time), "published": c.state == CheckpointState::Published,
        "tags": c.tags, "forgotten": c.forgotten.map(|f| utc_time(f.at_ms)),
        "complete": c.tasks.iter().all(|t| t.stats.unread + t.stats.unsteady == 0 && !t.stats.is_part()),
    });
    all["sources"] = c.tasks.iter().map(|t| task_json(zone, c, t)).collect();
    all
}

/// Written piece by piece: as one value, the list of an old zone would take gigabytes of memory.
fn put_as_json(zone: &Zone, shown: &[&Checkpoint]) {
    let mut answer = LongAnswer::default();
    answer.push(r#"{"checkpoints":["#);
    for (i, c) in shown.iter().enumerate() {
        if i > 0 {
            answer.push(",");
        }
        answer.push(&checkpoint_json(zone, c).to_string());
    }
    answer.push(r#"],"schema":"zoneward.checkpoints/1","type":"answer"}"#);
    answer.push("\n");
}

fn task_line(zone: &Zone, c: &Checkpoint, t: &Task) -> String {
    let Some(s) = zone.state().source_ever(t.source) else { return String::new() };
    let as_of = if has_own_date(t.state, t.as_of_ms, c.date_ms()) {
        format!("  {} {}", word("as of"), local_time(t.as_of_ms))
    } else {
        String::new()
    };
    let name = show_path(&zone.state().name_on(zone.node(), s));
    let part = match &t.stats.rest {
        Some(rest) => format!("  {}", listed(t!("part {}, {} remaining", rest.number, bytes(rest.bytes)))),
        None => String::new(),
    };
    format!("         {:>10}  {name}{as_of}{part}\n", bytes(t.stats.bytes))
}

/// True if a source's content is older than its checkpoint's date. That date moves up when a checkpoint is overtaken.
fn has_own_date(state: TaskState, as_of_ms: u64, started_ms: u64) -> bool {
    state == TaskState::Carried || started_ms.saturating_sub(as_of_ms) > SAME_DATE_MS
}

pub fn checkpoints(g: &GlobalArgs, out: Out, a: &CheckpointsArgs) -> Result<i32, Failure> {
    let zone = to_look(g)?;
    let mut all = zone.state().complete();
    all.retain(|c| c.forgotten.is_some() == a.forgotten && a.tag.as_ref().is_none_or(|t| c.tags.contains(t)));
    if let Some(path) = &a.source {
        let id = find_source_ever(&zone, path.as_os_str())?;
        all.retain(|c| c.tasks.iter().any(|t| t.source == id));
    }
    let skip = a.last.map_or(0, |n| all.len().saturating_sub(n));
    let shown: Vec<_> = all.into_iter().skip(skip).collect();
    if out.json {
        put_as_json(&zone, &shown);
        return Ok(0);
    }
    let mut answer = LongAnswer::default();
    let mut texts = TaskTexts::default();
    for (c, disks) in shown.iter().zip(disks_needed(zone.state(), &shown)) {
        let unread: u64 = c.tasks.iter().map(|t| t.stats.unread + t.stats.unsteady).sum();
        let note = match (c.state, unread) {
            (CheckpointState::Stored, _) => format!("  {}", listed("not published yet")),
            (_, 0) => String::new(),
            (_, n) => listed(t!("  {n} could not be read, or changed while being read")),
        };
        let kind = if c.kind == CheckpointKind::Synthetic { format!("  {}", word("synthetic")) } else { String::new() };
        let tags: Vec<&str> = c.tags.iter().map(String::as_str).collect();
        let tags = if tags.is_empty() { String::new() } else { format!("  [{}]", tags.join(", ")) };
        let gone = c.forgotten.map(|f| match grace_is_over(zone.state(), c) {
            true => format!("  {}", listed("will be deleted by the next backup")),
            false => listed(t!("  forgotten {}", local_time(f.at_ms))),
        });
        let gone = gone.unwrap_or_default();
        let head = format!("{:>5}  {:.8}  {}", c.seq, c.id.to_string(), local_time(c.date_ms()));
        let disks = disks.map_or_else(String::new, |disks| format!("  {}", listed(&disks)));
        let is_attacked = c.tasks.iter().any(|t| zone.state().has_encrypted_files(c, t));
        let attacked = if is_attacked { format!("  {}", listed(ENCRYPTED_FILES)) } else { String::new() };
        answer.push(&harmless(&format!("{head}{attacked}{kind}{tags}{gone}{note}{disks}\n")));
        for t in &c.tasks {
            answer.push(texts.of(t, || task_line(&zone, c, t)));
        }
    }
    if shown.is_empty() && a.forgotten {
        out.say("there are no forgotten checkpoints");
    } else if shown.is_empty() {
        out.say("no checkpoints yet: zoneward backup PATH creates one");
    }
    Ok(0)
}

/// A file's time in local time. Some are from before 1970.
fn changed_at(secs: i64) -> String {
    let time = jiff::Timestamp::from_second(secs).map(|t| t.to_zoned_datetime(jiff::tz::TimeZone::system()));
    time.map_or_else(|_| secs.to_string(), |t| t.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

pub(crate) fn long_line(e: &HistoryItem) -> String {
    let letter = match e.meta.kind {
        EntryKind::File | EntryKind::HardLink => '-',
        EntryKind::Dir => 'd',
        EntryKind::Symlink => 'l',
        EntryKind::Fifo => 'p',
        EntryKind::CharDevice => 'c',
        EntryKind::BlockDevice => 'b',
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
        EntryKind::Symlink => format!(" -> {}", show_path(&e.link)),
        EntryKind::HardLink => format!(" {} {}", word("is"), show_path(&e.link)),
        _ => String::new(),
    };
    format!("{mode} {:>6} {:>6} {:>12} {time} {}{link}", e.meta.uid, e.meta.gid, e.meta.size, show_path(&e.name))
}

pub(crate) fn entry_json(e: &HistoryItem) -> serde_json::Value {
    serde_json::json!({
        "type": "item", "path": show_path(bare(&e.name)), "name": show_path(&e.name),
        "kind": kind_name(e.meta.kind), "mode": format!("{:04o}", e.meta.mode),
        "uid": e.meta.uid, "gid": e.meta.gid, "size": e.meta.size, "mtime": e.meta.mtime.secs, "mtime_nanos": e.meta.mtime.nanos,
        "link": (!e.link.is_empty()).then(|| show_path(&e.link)), "unsteady": e.unsteady,
    })
}

/// Defers the first error, so that a source whose targets are offline or lost does not hide the others.
fn error_last<T>(all: impl Iterator<Item = Result<T, ZoneError>>) -> impl Iterator<Item = Result<T, ZoneError>> {
    let mut all = all.fuse();
    let mut first = None;
    std::iter::from_fn(move || {
        for item in all.by_ref() {
            match item {
                Ok(_) | Err(ZoneError::Interrupted | ZoneError::OwnerOnly { .. }) => return Some(item),
                Err(e) => first = first.take().or(Some(e)),
            }
        }
        first.take().map(Err)
    })
}

pub fn ls(g: &GlobalArgs, out: Out, a: &LsArgs) -> Result<i32, Failure> {
    let mut zone = to_look(g)?;
    let mut spot = CheckpointPath::or_newest(&zone, &a.checkpoint, &a.path)?;
    let when = moments::when(zone.state(), &spot.text, a.time.at)?;
    let is_followed = |all: Vec<_>| all.into_iter().any(|source| has_moments(zone.state(), source));
    if a.time.at.is_some()
        || (when == RestoreTime::Newest && is_followed(touched(&zone, when, spot.path.as_slice(), DeviceScope::All)?))
    {
        zone = with_journals(g, zone)?;
    }
    let then = spot.go_to(out, &zone, a.time.at, &[], DeviceScope::All)?;
    then.json(out);
    list(g, out, (&zone, then.zone(&zone)), &spot, a).map(|code| then.exit(code))
}

/// `own` has the checkpoints as they were made, and `zone` has the requested one.
fn list(
    g: &GlobalArgs,
    out: Out,
    (own, zone): (&Zone, &Zone),
    spot: &CheckpointPath,
    a: &LsArgs,
) -> Result<i32, Failure> {
    if in_image::is_at(spot) {
        return in_image::ls(out, zone, spot, a.long);
    }
    let history = History::new(zone);
    let checkpoint = spot.checkpoint;
    let top = spot.path.as_deref().map(|typed| ListedPath::new(zone, &[checkpoint], typed)).transpose()?;
    let list = |top: &ListedPath| {
        let mut n = 0u64;
        for item in error_last(top.items(&history, checkpoint, SourceOrder::ByPriority)) {
            let item = item?;
            n += 1;
            match out.json {
                true => out.json(&entry_json(&item)),
                false => out.answer(if a.long { long_line(&item) } else { show_path(&item.name) }),
            }
        }
        Ok::<u64, Failure>(n)
    };
    let mut n = list(top.as_ref().unwrap_or(&ListedPath::everything()))?;
    if n == 0
        && let Some(t) = &top
    {
        let other = other_name(zone, &[checkpoint], &t.path)?;
        let path = if t.names.is_none() { other } else { None };
        let Some(path) = path else {
            let names = t.names.clone().unwrap_or_else(|| history.on_each_device(checkpoint, &t.path));
            return Err(spot.lacks_to_show(g, own, if a.long { "ls -l" } else { "ls" }, t.text().english(), &names)?);
        };
        n = list(&ListedPath { path, names: None })?;
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.ls/1", "entries": n}));
    Ok(0)
}

pub fn find(g: &GlobalArgs, out: Out, a: &FindArgs) -> Result<i32, Failure> {
    let mut zone = to_look(g)?;
    let for_person = is_for_person(out);
    let mut sources: Vec<_> = followed(zone.state(), zone.node(), b"/").iter().map(|source| source.id).collect();
    sources.retain(|_| a.checkpoint.is_none());
    let wanted = if for_person || a.with.moments { &sources[..] } else { &[] };
    if !wanted.is_empty() {
        zone = with_journals(g, zone)?;
    }
    let rules = Excludes::new(&patterns(&zone, std::slice::from_ref(&a.pattern))).map_err(|e| {
        Failure::new(table::BAD_PATTERN, "the pattern is invalid").why(Text::of(&e)).help(patterns::HELP)
    })?;
    let chosen: Vec<(CheckpointId, u64)> = match &a.checkpoint {
        Some(text) => zone.state().find_checkpoint(text).map(|c| vec![(c.id, c.seq)])?,
        None => zone.state().complete().iter().map(|c| (c.id, c.seq)).collect(),
    };
    let history = History::new(&zone).with_moments(&zone, wanted)?;
    let n = match for_person {
        true => found::by_file(out, &history, &chosen, rules.clone().into(), None)?,
        false => by_backup(out, &history, &chosen, rules.clone())? + covered::by_base(out, &history, rules.clone())?,
    };
    report_doubts(out, &history);
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.find/1", "found": n}));
    if history.loss().is_some() {
        return Ok(exit::DAMAGE);
    }
    if n == 0 && !out.json && !out.quiet {
        let has_more = wanted.len() < sources.len();
        if has_more && covered::report_matches(out, &with_journals(g, zone)?, &sources, rules)? {
            return Ok(exit::FAILED);
        }
        if for_person && found::wider(out, &history, &chosen, &a.pattern)? {
            return Ok(0);
        }
        out.say("nothing found");
        if let Some(hint) = hint(&history, &chosen, a)? {
            out.say(hint);
        }
    }
    Ok(if n == 0 { exit::FAILED } else { 0 })
}

/// The answer for scripts: a line for each match in each backup. Returns their number.
fn by_backup(out: Out, history: &History, chosen: &[(CheckpointId, u64)], rules: Excludes) -> Result<u64, Failure> {
    // A line without the backup's number, which comes first.
    let rest_of_line = |item: HistoryItem| match out.json {
        true => entry_json(&item).to_string().replacen('{', ",", 1),
        false => long_line(&item),
    };
    let mut answer = LongAnswer::default();
    let mut n = 0;
    history.search(rules, threads()).each(chosen.iter().map(|(id, _)| *id), rest_of_line, |seq, rest| {
        n += 1;
        answer.push(&if out.json { format!(r#"{{"checkpoint":{seq}"#) } else { format!("{seq:>5}  ") });
        answer.push(rest);
        answer.push("\n");
    })?;
    Ok(n)
}

/// Suggests a wider search for a plain word that is only a part of some names.
fn hint(history: &History, chosen: &[(CheckpointId, u64)], a: &FindArgs) -> Result<Option<Text>, Failure> {
    if a.pattern.contains(['/', '*']) {
        return Ok(None);
    }
    let wider = format!("*{}*", a.pattern);
    let Ok(rules) = Excludes::new(std::slice::from_ref(&wider)) else { return Ok(None) };
    let Some((newest, _)) = chosen.last() else { return Ok(None) };
    let mut backups = history.back_from(*newest);
    backups.truncate(chosen.len());
    let names = history.search(rules, threads()).first(&backups, HINT_MAX + 1)?;
    let count = match names.len() {
        0 => return Ok(None),
        n if n > HINT_MAX => t!("more than {HINT_MAX} names contain"),
        n => plural(n as u64, "name contains", "names contain"),
    };
    let only = a.checkpoint.as_ref().map_or_else(String::new, |c| format!(" --checkpoint {c}"));
    Ok(Some(t!("{count} it: zoneward find {}{only}", typed(&wider))))
}

/// Bytes that `cat` reads ahead: enough to fill a high-latency connection.
const AHEAD_LEN: u64 = 32 << 20;

pub fn cat(g: &GlobalArgs, a: &CatArgs) -> Result<i32, Failure> {
    let no_path = || Failure::new(table::BAD_COMMAND_LINE, "cat needs the path of a file").help("zoneward cat CP PATH");
    if a.path.is_none()
        && !a.checkpoint.as_encoded_bytes().contains(&b':')
        && CheckpointPath::names_a_backup(&a.checkpoint)
    {
        return Err(no_path());
    }
    let mut zone = open_for(g, ZoneUse::Read)?;
    let mut spot = CheckpointPath::or_newest(&zone, &a.checkpoint, &a.path)?;
    let then = spot.go_to(g.out(), &zone, a.time.at, &[], DeviceScope::One)?;
    let done = print_file(g, (&zone, then.zone(&zone)), &spot, spot.path.as_ref().ok_or_else(no_path)?);
    crate::commands::health::damage::record(g, &mut zone);
    done.map(|code| then.exit(code))
}

fn print_file(
    g: &GlobalArgs,
    (own, zone): (&Zone, &Zone),
    spot: &CheckpointPath,
    path: &std::path::Path,
) -> Result<i32, Failure> {
    if in_image::is_below(path) {
        return in_image::cat(zone, spot);
    }
    let history = History::new(zone);
    let checkpoint = spot.checkpoint;
    let wanted = meant(zone, &[checkpoint], path)?;
    let wanted = wanted.into_iter().next().unwrap_or_default();
    let found = match history.entry(checkpoint, &wanted)? {
        None => {
            let name = other_name(zone, &[checkpoint], &wanted)?;
            name.map(|n| history.entry(checkpoint, &n)).transpose()?.flatten()
        }
        found => found,
    };
    let shown = show_path(&wanted);
    let Some(e) = found else { return Err(spot.lacks_to_show(g, own, "cat", &shown, std::slice::from_ref(&wanted))?) };
    if e.meta.kind != EntryKind::File {
        return Err(Failure::new(table::NOT_A_FILE, t!("{shown} is a {:t}, not a file", kind_name(e.meta.kind)))
            .help("cat shows files; zoneward ls lists directories"));
    }
    let mut code = 0;
    if e.unsteady {
        let path = zoneward_ops::i18n::next_commands::path(&wanted);
        g.out().warn(t!(
            "{shown} changed while it was being backed up, and may be corrupt. To list its versions: zoneward \
             versions {path}"
        ));
        code = zoneward_ops::errors::exit::INCOMPLETE;
    }
    let mut stdout = std::io::stdout().lock();
    for piece in content(zone, e, AHEAD_LEN) {
        if !is_taken(stdout.write_all(&piece.map_err(ZoneError::from)?))? {
            return Ok(code);
        }
    }
    is_taken(stdout.flush()).map(|_| code)
}

/// Checks a write to standard output. `false`: the reader closed the pipe, as `head` does.
pub(crate) fn is_taken(written: std::io::Result<()>) -> Result<bool, Failure> {
    match written {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(e) => Err(Failure::new(table::STDOUT_UNWRITABLE, "standard output cannot be written")
            .why(Text::of(&e))
            .help("is the disk full? zoneward restore --to DIR writes the file to another disk")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_read_before_the_date_of_its_checkpoint_shows_its_own() {
        let day = 86_400_000;
        assert!(has_own_date(TaskState::Done, day, 3 * day));
        assert!(has_own_date(TaskState::Carried, day, day));
        for as_of_ms in [day - 1000, day, 2 * day] {
            assert!(!has_own_date(TaskState::Done, as_of_ms, day));
        }
    }
}
