//! This node's consent to run commands, and to read or drill workloads.
//!
//! Any node can change the zone's state, and the state holds commands and the addresses of servers. That must not be
//! enough to run a program here. So each node keeps an allowlist in its state directory, which is not replicated. Each
//! line is the hash of one exact permission, so a changed command or address needs new consent.
//!
//! The bytes that are hashed must not change, because stored lists and signed permits depend on them. A list that
//! cannot be read is an error, and allows nothing.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use zoneward_model::records::{Source, State};
use zoneward_model::sources::consistency::ReadOptions;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_zone::device_records::DeviceConsent;
use zoneward_zone::home::allowlist::Consent;
use zoneward_zone::home::mirrors::MirrorRecords;
use zoneward_zone::home::{StateDirError, files, io_at};
use zoneward_zone::storage::store_mark;

use crate::ReadingDevice;

/// The most lines in the list. Lines have no age, so none can be evicted: a full list is an error.
const COMMANDS_MAX: usize = 4096;

fn list(home: &Path) -> PathBuf {
    files::ALLOWED_COMMANDS.path(home)
}

fn read(home: &Path) -> Result<BTreeSet<String>, StateDirError> {
    let path = list(home);
    match files::ALLOWED_COMMANDS.read(home) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(e) => Err(io_at("read", &path)(e)),
    }
}

/// A command of one source, for one purpose, as a line of the list.
fn line(source: SourceId, what: &str, command: &str) -> String {
    sha256(&[&source.0, what.as_bytes(), b"\0", command.as_bytes()]).to_string()
}

fn command_lines(source: SourceId, reading: &ReadOptions) -> Vec<String> {
    reading.commands().map(|(what, command)| line(source, what, command)).collect()
}

/// Lets this node run the commands of a source as they are now.
pub fn allow(home: &Path, source: SourceId, reading: &ReadOptions) -> Result<(), StateDirError> {
    add(home, command_lines(source, reading))
}

/// Lets this node run commands that a user has entered here. Those of another node's source wait for [`take_over`].
pub fn allow_typed(home: &Path, me: NodeId, source: &Source, typed: &ReadOptions) -> Result<(), StateDirError> {
    add_typed(home, me, source, command_lines(source.id, typed))
}

/// Adds lines that a user has entered here. They take effect at once only if the source is this node's.
fn add_typed(
    home: &Path,
    me: NodeId,
    source: &Source,
    lines: impl IntoIterator<Item = String>,
) -> Result<(), StateDirError> {
    if source.is_on(me) {
        return add(home, lines);
    }
    add(home, lines.into_iter().map(|line| for_another(&line)))
}

/// A line that was entered here for another node. It allows nothing.
fn for_another(line: &str) -> String {
    sha256(&[b"for-another\0", line.as_bytes()]).to_string()
}

/// Allows all that was entered here for a source, when a user here moves it to this node.
pub fn take_over(home: &Path, source: &Source) -> Result<(), StateDirError> {
    let all = read(home)?;
    let mut lines = command_lines(source.id, &source.reading);
    lines.extend(workload_lines(source));
    lines.retain(|line| all.contains(&for_another(line)));
    add(home, lines)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadUse {
    /// Reading it on this node, and loading into its server.
    Read,
    /// Running the code in its backups.
    Drill,
}

/// A workload with its address and login, as a line of the list. So a password file is allowed for one address only.
fn workload_line(source: &Source, purpose: WorkloadUse) -> String {
    let access: String = source.reading.access().flat_map(|(what, text)| ["\0", what, "\0", text]).collect();
    let kind: &[u8] = if purpose == WorkloadUse::Read { b"workload\0" } else { b"drill\0" };
    sha256(&[kind, &source.id.0, &source.path, access.as_bytes()]).to_string()
}

fn workload_lines(source: &Source) -> [String; 2] {
    [WorkloadUse::Read, WorkloadUse::Drill].map(|purpose| workload_line(source, purpose))
}

/// Lets this node drill a workload, and read it if it is this node's. That holds until its address or login changes.
pub fn allow_workload(home: &Path, me: NodeId, source: &Source) -> Result<(), StateDirError> {
    let mut lines = vec![workload_line(source, WorkloadUse::Drill)];
    if source.is_on(me) {
        lines.push(workload_line(source, WorkloadUse::Read));
    }
    add(home, lines)
}

/// Allows a workload whose settings a user has entered here. That of another node waits for [`take_over`].
pub fn allow_typed_workload(home: &Path, me: NodeId, source: &Source) -> Result<(), StateDirError> {
    add_typed(home, me, source, workload_lines(source))
}

pub fn disallow_workload(home: &Path, source: &Source) -> Result<(), StateDirError> {
    let mut all = read(home)?;
    for line in workload_lines(source) {
        all.remove(&for_another(&line));
        all.remove(&line);
    }
    write(home, all)
}

/// Ends this node's consent to read a workload. It may still be drilled here.
pub fn withdraw_reading(home: &Path, source: &Source) -> Result<(), StateDirError> {
    let mut all = read(home)?;
    all.remove(&workload_line(source, WorkloadUse::Read));
    write(home, all)
}

/// Whether a workload is allowed for a purpose. Consent to read it includes consent to drill it.
pub fn has_workload(home: &Path, source: &Source, purpose: WorkloadUse) -> Result<bool, StateDirError> {
    let all = read(home)?;
    Ok(all.contains(&workload_line(source, purpose)) || all.contains(&workload_line(source, WorkloadUse::Read)))
}

/// The hash of a source with its folder, commands and address. A node signs those that it has allowed, so that its
/// successor can distinguish them from what another node put into the state.
pub fn permit(state: &State, device: NodeId, source: &Source) -> Digest {
    let place = state.folder_read_by(device, source).unwrap_or_default();
    let texts = source.reading.access().chain(source.reading.commands());
    let texts: String = texts.flat_map(|(what, text)| ["\0", what, "\0", text]).collect();
    sha256(&[b"permit\0", &source.id.0, &source.path, b"\0", place.as_os_str().as_encoded_bytes(), texts.as_bytes()])
}

/// This node's sources that are allowed here, with all their commands. No link is followed, so no share can hang.
pub fn in_force(here: ReadingDevice<'_>) -> Result<Vec<&Source>, StateDirError> {
    let ReadingDevice { home, state, node: me } = here;
    let lines = read(home)?;
    let paths = Consent { home, state, me }.paths()?;
    let mut allowed = Vec::new();
    for source in state.sources.values().filter(|source| source.is_on(me)) {
        let may_read = match state.folder_read_by(me, source) {
            Some(folder) => is_under_any(&folder, &paths),
            None if source.workload().is_some() => lines.contains(&workload_line(source, WorkloadUse::Read)),
            // A bucket, an import, or a dfs name that has no folder here.
            None => true,
        };
        let may_run_commands = command_lines(source.id, &source.reading).iter().all(|line| lines.contains(line));
        if may_read && may_run_commands {
            allowed.push(source);
        }
    }
    Ok(allowed)
}

fn is_under_any(folder: &Path, allowed_paths: &BTreeSet<PathBuf>) -> bool {
    allowed_paths.iter().any(|path| folder.starts_with(path))
}

/// The hash of the folder in which a node has a mirror of a source, or the live one beside mirrors.
pub fn mirror_permit(source: SourceId, path: &[u8]) -> Digest {
    sha256(&[b"mirror\0", &source.0, path])
}

/// The hash of a folder that a node has given to the store.
pub fn disk_permit(path: &str) -> Digest {
    sha256(&[b"store-disk\0", path.as_bytes()])
}

/// The consent that this node signs for its successor. Each part rests on its state directory or its disks, never on
/// the state alone.
pub fn leave(here: ReadingDevice<'_>) -> Result<DeviceConsent, StateDirError> {
    let ReadingDevice { home, state, node: me } = here;
    let mut leave = DeviceConsent::default();
    for source in in_force(here)? {
        leave.permits.insert(permit(state, me, source));
        if let Some(live) = source.mirrors.folders.get(&me)
            && source.is_live_on(me)
            && let Some(folder) = state.folder_read_by(me, source)
            && folder.as_os_str().as_encoded_bytes() == live.path
        {
            leave.permits.insert(mirror_permit(source.id, &live.path));
        }
    }
    for source in state.sources.values().filter(|source| source.mirrors.folders.contains_key(&me)) {
        let typed = MirrorRecords::of(home, source.id).intent_log()?.path;
        if !typed.is_empty() {
            leave.permits.insert(mirror_permit(source.id, &typed));
        }
    }
    if let Some(engine) = state.engine_on(me) {
        for disk in &engine.disks {
            if store_mark::is_there(disk) {
                leave.permits.insert(disk_permit(&disk.path));
            }
        }
    }
    let paths = Consent { home, state, me }.paths()?;
    for source in state.sources_ever() {
        if let Some(folder) = state.folder_read_by(me, source)
            && !is_under_any(&folder, &paths)
        {
            leave.closed.insert(source.id);
        }
    }
    Ok(leave)
}

/// Release 0.3 had one line for both purposes. For the workloads of other nodes it now allows only drills.
pub fn narrow_older_lines(home: &Path, me: NodeId, state: &State) -> Result<(), StateDirError> {
    let before = read(home)?;
    let mut all = before.clone();
    for source in state.sources.values() {
        if source.workload().is_none() || source.is_on(me) {
            continue;
        }
        let [reading, drill] = workload_lines(source);
        let has_older_line = all.contains(&reading) && !all.contains(&drill);
        if has_older_line {
            all.remove(&reading);
            all.extend([for_another(&reading), drill]);
        }
    }
    if all == before { Ok(()) } else { write(home, all) }
}

/// A notification command, as a line of the list.
fn notice_line(words: &[String]) -> String {
    sha256(&[b"notices\0", words.join("\0").as_bytes()]).to_string()
}

/// Lets this node pass notifications to a program with these arguments.
pub fn allow_for_notices(home: &Path, words: &[String]) -> Result<(), StateDirError> {
    add(home, [notice_line(words)])
}

pub fn is_allowed_for_notices(home: &Path, words: &[String]) -> Result<bool, StateDirError> {
    Ok(read(home)?.contains(&notice_line(words)))
}

/// An API token, by its hash, as a line of the list.
fn setup_line(token: Digest) -> String {
    sha256(&[b"setup\0", &token.0]).to_string()
}

/// Lets an API token list this node's folders and name new targets, for which this node calls servers and starts `ssh`.
pub fn allow_for_setup(home: &Path, token: Digest) -> Result<(), StateDirError> {
    add(home, [setup_line(token)])
}

pub fn is_allowed_for_setup(home: &Path, token: Digest) -> Result<bool, StateDirError> {
    Ok(read(home)?.contains(&setup_line(token)))
}

fn put_back_line() -> String {
    sha256(&[b"put-back\0"]).to_string()
}

/// Allows or forbids other nodes to request restores into this node's sources.
pub fn let_others_put_back(home: &Path, may: bool) -> Result<(), StateDirError> {
    if may {
        return add(home, [put_back_line()]);
    }
    let mut all = read(home)?;
    all.remove(&put_back_line());
    write(home, all)
}

pub fn others_may_put_back(home: &Path) -> Result<bool, StateDirError> {
    Ok(read(home)?.contains(&put_back_line()))
}

fn add(home: &Path, lines: impl IntoIterator<Item = String>) -> Result<(), StateDirError> {
    let mut all = read(home)?;
    let before = all.len();
    all.extend(lines);
    if all.len() == before {
        return Ok(());
    }
    let path = list(home);
    if all.len() > COMMANDS_MAX {
        let why =
            io::Error::other(t!("it already lists {COMMANDS_MAX} commands: remove it and allow the commands again"));
        return Err(io_at("write", &path)(why));
    }
    write(home, all)
}

fn write(home: &Path, all: BTreeSet<String>) -> Result<(), StateDirError> {
    let text: String = all.into_iter().map(|line| line + "\n").collect();
    files::ALLOWED_COMMANDS.write(home, text.as_bytes())
}

/// The first command of a source that this node may not run.
pub fn first_not_allowed(
    home: &Path,
    source: SourceId,
    reading: &ReadOptions,
) -> Result<Option<&'static str>, StateDirError> {
    if reading.commands().next().is_none() {
        return Ok(None);
    }
    let all = read(home)?;
    for (what, command) in reading.commands() {
        if !all.contains(&line(source, what, command)) {
            return Ok(Some(what));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId([1; 16]);

    /// A database of another device, and the same after a move to this one.
    fn theirs_and_mine() -> [Source; 2] {
        let reading =
            ReadOptions { from: Some("/run/db".into()), before: Some("start db".into()), ..Default::default() };
        let on = |node| Source::new(SourceId([3; 16]), "postgres://main".into(), vec![node]);
        [NodeId([2; 16]), ME].map(|node| Source { reading: reading.clone(), ..on(node) })
    }

    /// Whether it may be read, be drilled, and run its commands.
    fn leave(home: &Path, source: &Source) -> [bool; 3] {
        let has = |purpose| has_workload(home, source, purpose).unwrap();
        [
            has(WorkloadUse::Read),
            has(WorkloadUse::Drill),
            first_not_allowed(home, source.id, &source.reading).unwrap().is_none(),
        ]
    }

    #[test]
    fn what_was_typed_for_another_device_counts_here_only_after_a_typed_move() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        let [theirs, mine] = theirs_and_mine();
        allow_typed_workload(home, ME, &theirs).unwrap();
        allow_typed(home, ME, &theirs, &theirs.reading).unwrap();
        assert_eq!(leave(home, &mine), [false; 3]);
        allow_workload(home, ME, &theirs).unwrap();
        assert_eq!(leave(home, &mine), [false, true, false]);
        let mut changed = mine.clone();
        changed.reading.from = Some("/run/other".into());
        changed.reading.before = Some("rm -r /".into());
        take_over(home, &changed).unwrap();
        assert_eq!(leave(home, &changed), [false; 3]);
        take_over(home, &mine).unwrap();
        assert_eq!(leave(home, &mine), [true; 3]);
    }

    #[test]
    fn a_line_of_an_older_release_keeps_only_what_it_was_used_for() {
        let [theirs, mine] = theirs_and_mine();
        for (source, may_read) in [(&theirs, false), (&mine, true)] {
            let home = tempfile::tempdir().unwrap();
            add(home.path(), [workload_line(source, WorkloadUse::Read)]).unwrap();
            let mut state = State::default();
            state.sources.insert(source.id, source.clone());
            narrow_older_lines(home.path(), ME, &state).unwrap();
            assert_eq!(leave(home.path(), &mine)[..2], [may_read, true]);
        }
    }

    #[test]
    fn a_permission_covers_one_exact_command_of_one_source() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        let (one, two) = (SourceId([1; 16]), SourceId([2; 16]));
        let set = ReadOptions { before: Some("stop db".into()), ..ReadOptions::default() };
        assert_eq!(first_not_allowed(home, one, &ReadOptions::default()).unwrap(), None);
        assert_eq!(first_not_allowed(home, one, &set).unwrap(), Some("before"));
        allow(home, one, &set).unwrap();
        assert_eq!(first_not_allowed(home, one, &set).unwrap(), None);
        assert_eq!(first_not_allowed(home, two, &set).unwrap(), Some("before"));
        let more = ReadOptions { after: Some("stop db".into()), ..set.clone() };
        assert_eq!(first_not_allowed(home, one, &more).unwrap(), Some("after"));
        let other = ReadOptions { before: Some("stop db; rm -r /".into()), ..ReadOptions::default() };
        assert_eq!(first_not_allowed(home, one, &other).unwrap(), Some("before"));
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(std::fs::metadata(list(home)).unwrap().permissions().mode() & 0o777, 0o600);
        std::fs::remove_file(list(home)).unwrap();
        std::fs::create_dir(list(home)).unwrap();
        assert!(first_not_allowed(home, one, &set).is_err(), "what cannot be read allows nothing");
    }
}
