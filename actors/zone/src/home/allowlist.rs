//! The allowlist of paths that this node lets the zone back up.
//!
//! Any node can add a source to the zone's state, and that must not let it read files here. So the list is in the state
//! directory, and only local users add to it. It also records write-only locations, so that no other node can make them
//! readable. A line that cannot be parsed allows nothing.
//!
//! Nodes of one user on one machine can read the same files anyway. They share their consent through notes in that
//! user's own folder.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::names::NameMapping;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, NodeId, SourceId};

use super::files::ALLOWED_SOURCES as LIST;
use super::{StateDirError, io_at};
use crate::util::log::dropped;

/// A path in JSON: text if it is UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
enum JsonPath {
    Text(String),
    Bytes(Vec<u8>),
}

impl JsonPath {
    fn of(path: &[u8]) -> Self {
        match String::from_utf8(path.to_vec()) {
            Ok(text) => Self::Text(text),
            Err(e) => Self::Bytes(e.into_bytes()),
        }
    }

    fn of_path(path: &Path) -> Self {
        Self::of(path.as_os_str().as_bytes())
    }

    fn path(self) -> PathBuf {
        match self {
            Self::Text(text) => text.into(),
            Self::Bytes(bytes) => OsString::from_vec(bytes).into(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Grant {
    /// This path and all below it may be read by these nodes. An empty list means all nodes.
    Path {
        path: JsonPath,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        nodes: Vec<NodeId>,
    },
    /// Sources that are added with the API token of this hash count as added locally.
    Token { token: Digest },
    /// This folder or workload is write-only, with all below it.
    Closed { write_only: JsonPath },
    /// This source may be readable at this location, although that is in a write-only one.
    Readable { readable: JsonPath, source: SourceId },
}

impl Grant {
    fn of(path: &Path, nodes: &[NodeId]) -> Self {
        Self::Path { path: JsonPath::of_path(path), nodes: nodes.to_vec() }
    }

    fn closed(place: &Path) -> Self {
        Self::Closed { write_only: JsonPath::of_path(place) }
    }

    fn readable(source: SourceId, place: &Path) -> Self {
        Self::Readable { readable: JsonPath::of_path(place), source }
    }

    /// Whether this line makes a location write-only.
    fn closes(&self, place: &Path) -> bool {
        matches!(self, Self::Closed { write_only } if place.starts_with(write_only.clone().path()))
    }

    /// The path that this line lets a node read.
    fn path_for(&self, node: NodeId) -> Option<PathBuf> {
        match self {
            Self::Path { path, nodes } if nodes.is_empty() || nodes.contains(&node) => Some(path.clone().path()),
            _ => None,
        }
    }
}

type Grants = BTreeSet<Grant>;

/// Whether a location is write-only, by its own line or by that of a folder above it.
fn is_write_only(grants: &Grants, place: &Path) -> bool {
    grants.iter().any(|grant| grant.closes(place))
}

/// Whether a source at a location may be stored so that the zone can read it.
fn allows_readable(grants: &Grants, source: SourceId, place: &Path) -> bool {
    let is_excepted = grants.contains(&Grant::readable(source, place));
    is_excepted || !is_write_only(grants, place)
}

/// Whether a new path for a dfs name applies to `reader`. A command that names no node sets the default path, which
/// applies to the nodes that had no path of their own `before`.
fn is_remapped(named: Option<NodeId>, before: Option<&NameMapping>, reader: NodeId) -> bool {
    match (named, before) {
        (Some(named), _) => named == reader,
        (None, Some(before)) => !before.nodes.contains_key(&reader),
        (None, None) => true,
    }
}

/// Whether a file belongs to this user, and nobody else may write it.
fn is_private(file: &Path) -> bool {
    let Ok(metadata) = file.symlink_metadata() else { return false };
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw();
    let others_may_write = metadata.mode() & 0o022 != 0;
    is_own && !others_may_write
}

struct ParsedList {
    bytes: Vec<u8>,
    grants: Arc<Grants>,
}

/// Reads a list; `None` if there is none. A line that cannot be understood allows nothing.
fn read(file: &Path) -> Result<Option<Arc<Grants>>, StateDirError> {
    // A list has a line for each source, and is read for each source. So the same bytes are parsed only once.
    static PARSED: Mutex<BTreeMap<PathBuf, ParsedList>> = Mutex::new(BTreeMap::new());
    let bytes = match fsx::read_limited(file, LIST.len_max) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(io_at("read", file))?,
    };
    if let Some(parsed) = PARSED.lock().get(file)
        && parsed.bytes == bytes
    {
        return Ok(Some(parsed.grants.clone()));
    }
    let mut grants = Grants::new();
    for (i, line) in bytes.split(|b| *b == b'\n').enumerate() {
        if let Ok(grant) = serde_json::from_slice::<Grant>(line) {
            grants.insert(grant);
        } else if !line.is_empty() {
            warn!(line = i + 1, "a line of {} cannot be understood, and allows nothing", LIST.name());
        }
    }
    let grants = Arc::new(grants);
    PARSED.lock().insert(file.to_owned(), ParsedList { bytes, grants: grants.clone() });
    Ok(Some(grants))
}

/// Changes a list, and writes it only if it differs. A missing list begins as `initial`.
fn edit(file: &Path, initial: impl Fn() -> Grants, change: impl Fn(&mut Grants)) -> Result<(), StateDirError> {
    // Commands and the daemon may do this at once. The file itself is replaced, so the lock is on its folder.
    let dir = file.parent().unwrap_or(file);
    let lock = File::open(dir).map_err(io_at("open", dir))?;
    // Some network file systems lock no folders. Two changes at once may then lose one, which allows less.
    dropped("lock the list of allowed sources", lock.lock());
    let before = read(file)?;
    let mut all = before.as_deref().cloned().unwrap_or_else(initial);
    change(&mut all);
    if before.as_deref() == Some(&all) {
        return Ok(());
    }
    let mut text = Vec::new();
    for grant in &all {
        serde_json::to_writer(&mut text, grant).map_err(|e| io_at("write", file)(e.into()))?;
        text.push(b'\n');
    }
    if text.len() as u64 > LIST.len_max {
        return Err(io_at("write", file)(io::Error::other(t!(
            "the list is full: remove lines that are no longer needed"
        ))));
    }
    fsx::write_durably(file, &text, 0o600).map_err(io_at("write", file))
}

fn add_notes(file: &Path, grants: &Grants) -> Result<(), StateDirError> {
    if let Some(dir) = file.parent() {
        fsx::create_dir_all(dir, 0o700).map_err(io_at("make", dir))?;
    }
    edit(file, Grants::new, |all| all.extend(grants.iter().cloned()))
}

/// Gives the state directory of a node that joins a list with only these paths: nobody here has seen the zone's sources
/// yet.
pub fn begin_with(home: &Path, paths: &[PathBuf]) -> Result<(), StateDirError> {
    let grants = || paths.iter().map(|path| Grant::of(path, &[])).collect();
    edit(&LIST.path(home), Grants::new, |all| *all = grants())
}

/// The consent of one node: the state directory's list, and the notes of other state directories.
#[derive(Clone, Copy, Debug)]
pub struct Consent<'a> {
    pub home: &'a Path,
    pub state: &'a State,
    pub me: NodeId,
}

impl Consent<'_> {
    /// Grants for all sources that the state has ever given this node, and for all tokens. A state directory without a
    /// list begins with these.
    fn asked(&self) -> Grants {
        self.asked_for(|_| true)
    }

    fn asked_for(&self, counts: impl Fn(&Source) -> bool) -> Grants {
        let sources = self.state.sources_ever().filter(|source| counts(source));
        let paths = sources.filter_map(|source| self.state.folder_read_by(self.me, source));
        let paths = paths.map(|path| Grant::of(&path, &[]));
        paths.chain(self.state.tokens.values().map(|token| Grant::Token { token: token.hash })).collect()
    }

    fn edit_own(&self, change: impl Fn(&mut Grants)) -> Result<(), StateDirError> {
        edit(&LIST.path(self.home), || self.asked(), change)
    }

    fn add(&self, grant: Grant) -> Result<(), StateDirError> {
        if read(&LIST.path(self.home))?.is_some_and(|all| all.contains(&grant)) {
            return Ok(());
        }
        self.edit_own(|all| {
            all.insert(grant.clone());
        })
    }

    /// Whether the state directory has a list. Until then it reads all that the state asks for, as the first release
    /// did.
    pub fn has_list(&self) -> bool {
        LIST.path(self.home).exists()
    }

    /// Makes the list of a state directory that has none. On a full or read-only disk the next call tries again.
    pub fn begin(&self) {
        if !self.has_list() {
            dropped("write the list of allowed sources", self.edit_own(|_| {}));
        }
    }

    /// Allows these sources. Only for a state that the owner's key has just opened.
    pub fn adopt(&self, sources: &BTreeSet<SourceId>) -> Result<(), StateDirError> {
        edit(&LIST.path(self.home), Grants::new, |all| all.extend(self.asked_for(|s| sources.contains(&s.id))))
    }

    /// The file in which this user's nodes of this zone on this machine leave notes.
    fn notes(&self) -> Option<PathBuf> {
        // A user's home directory may be shared by several machines.
        let machine = fsx::read_limited(Path::new("/etc/machine-id"), 4096).unwrap_or_default();
        let name = sha256(&[&self.state.zone.as_ref()?.id.0, &machine]).to_string();
        Some(state_folder()?.join(format!("zoneward/{}-{name:.16}", LIST.name())))
    }

    /// The notes, if only this user can have written them.
    fn read_notes(&self) -> Arc<Grants> {
        let Some(file) = self.notes().filter(|file| is_private(file)) else { return Arc::default() };
        match read(&file) {
            Ok(notes) => notes.unwrap_or_default(),
            failed => {
                dropped("read the records of other state directories", failed);
                Arc::default()
            }
        }
    }

    /// Leaves notes for other nodes. Without them, those refuse the source and name the command to run.
    fn leave_notes(&self, grants: Grants) {
        if let Some(file) = self.notes()
            && !grants.is_empty()
        {
            dropped("leave a record for other state directories on this machine", add_notes(&file, &grants));
        }
    }

    fn own(&self) -> Result<Arc<Grants>, StateDirError> {
        Ok(read(&LIST.path(self.home))?.unwrap_or_else(|| Arc::new(self.asked())))
    }

    /// Whether this very path is among the [`Self::paths`].
    pub fn lists(&self, path: &Path) -> Result<bool, StateDirError> {
        let allows = |grants: &Grants| {
            let mut lines = grants.range(Grant::of(path, &[])..Grant::of(path, &[NodeId([u8::MAX; 16])]));
            lines.any(|grant| grant.path_for(self.me).is_some())
        };
        Ok(allows(&*self.own()?) || allows(&self.read_notes()))
    }

    /// The paths that this node may read, each with all below it.
    pub fn paths(&self) -> Result<BTreeSet<PathBuf>, StateDirError> {
        Ok(self.own()?.union(&self.read_notes()).filter_map(|grant| grant.path_for(self.me)).collect())
    }

    /// Whether the API token of this hash was created on this node.
    pub fn is_own_token(&self, token: Digest) -> Result<bool, StateDirError> {
        let grant = Grant::Token { token };
        Ok(self.own()?.contains(&grant) || self.read_notes().contains(&grant))
    }

    /// Lets this node read a path and all below it.
    pub fn allow(&self, path: &Path) -> Result<(), StateDirError> {
        self.add(Grant::of(path, &[]))
    }

    /// Takes a path off the list and the notes. Returns whether it was on either.
    pub fn disallow(&self, path: &Path) -> Result<bool, StateDirError> {
        let allows_path = |grant: &Grant| grant.path_for(self.me).as_deref() == Some(path);
        let was_listed = self.paths()?.contains(path);
        self.edit_own(|all| all.retain(|grant| !allows_path(grant)))?;
        if let Some(file) = self.notes()
            && self.read_notes().iter().any(allows_path)
        {
            edit(&file, Grants::new, |all| all.retain(|grant| !allows_path(grant)))?;
        }
        Ok(was_listed)
    }

    /// The state directory's own list, if anything in it is write-only. Only then do callers look up a source's
    /// location, which may wait for a share.
    fn with_closed(&self) -> Result<Option<Arc<Grants>>, StateDirError> {
        let Some(all) = read(&LIST.path(self.home))? else { return Ok(None) };
        let has_closed = all.iter().any(|grant| matches!(grant, Grant::Closed { .. }));
        if has_closed { Ok(Some(all)) } else { Ok(None) }
    }

    /// The locations that are write-only on this node, whatever the zone's state says of their sources.
    pub fn write_only_places(&self) -> Result<Vec<PathBuf>, StateDirError> {
        let mut places = Vec::new();
        for grant in self.with_closed()?.unwrap_or_default().iter() {
            if let Grant::Closed { write_only } = grant {
                places.push(write_only.clone().path());
            }
        }
        Ok(places)
    }

    /// Whether a source may be stored so that the zone can read it.
    pub fn may_be_readable(&self, source: SourceId, place: impl Fn() -> PathBuf) -> Result<bool, StateDirError> {
        let Some(all) = self.with_closed()? else { return Ok(true) };
        Ok(allows_readable(&all, source, &place()))
    }

    /// Makes the location of a source write-only. If it was not, the sources of `readable` that are in it stay
    /// readable.
    pub fn close(
        &self,
        source: SourceId,
        place: &Path,
        readable: impl FnOnce() -> Vec<(SourceId, PathBuf)>,
    ) -> Result<(), StateDirError> {
        let was_closed = match self.with_closed()? {
            Some(all) => is_write_only(&all, place),
            None => false,
        };
        let others = if was_closed { Vec::new() } else { readable() };
        self.edit_own(|all| {
            all.remove(&Grant::readable(source, place));
            all.insert(Grant::closed(place));
            for (other, other_place) in &others {
                if other_place.starts_with(place) {
                    all.insert(Grant::readable(*other, other_place));
                }
            }
        })
    }

    /// Lets a source be readable below a write-only location, but not at one.
    pub fn except(&self, source: SourceId, place: impl Fn() -> PathBuf) -> Result<(), StateDirError> {
        let Some(all) = self.with_closed()? else { return Ok(()) };
        let place = place();
        let is_closed_itself = all.contains(&Grant::closed(&place));
        if is_closed_itself || !is_write_only(&all, &place) {
            return Ok(());
        }
        self.add(Grant::readable(source, &place))
    }

    /// Lets a source be readable at any location.
    pub fn reopen(&self, source: SourceId, place: impl Fn() -> PathBuf) -> Result<(), StateDirError> {
        if self.with_closed()?.is_none() {
            return Ok(());
        }
        let place = place();
        self.edit_own(|all| all.retain(|grant| *grant != Grant::closed(&place)))?;
        self.except(source, || place.clone())
    }

    /// Allows a source that somebody named on this node, for those of its readers that `is_meant`.
    pub fn allow_source(&self, source: &Source, is_meant: impl Fn(NodeId) -> bool) -> Result<(), StateDirError> {
        self.allow_as_mapped(self.state, source, is_meant)
    }

    /// Like [`Self::allow_source`], with the dfs names of `mapping`.
    fn allow_as_mapped(
        &self,
        mapping: &State,
        source: &Source,
        is_meant: impl Fn(NodeId) -> bool,
    ) -> Result<(), StateDirError> {
        let folder_to_allow = |node: NodeId| {
            let folder = mapping.folder_read_by(node, source)?;
            if is_meant(node) { Some(folder) } else { None }
        };
        if let Some(folder) = folder_to_allow(self.me) {
            self.allow(&folder)?;
        }
        let mut notes = Grants::new();
        for &node in self.state.nodes.keys() {
            if node != self.me
                && let Some(folder) = folder_to_allow(node)
            {
                notes.insert(Grant::of(&folder, &[node]));
            }
        }
        // A shared source is also for nodes that join later. No node has this id.
        if let Some(folder) = folder_to_allow(NodeId::default()) {
            notes.insert(Grant::of(&folder, &[]));
        }
        self.leave_notes(notes);
        Ok(())
    }

    /// Treats a command that comes from this node as its consent. Call it before the command is proposed, because a
    /// backup may begin at once.
    pub fn note(&self, command: &Command) -> Result<(), StateDirError> {
        match command {
            Command::PutSource { source } => match self.state.sources.get(&source.id) {
                // A change of other settings is no consent: only nodes that did not read the source before count.
                Some(old) => self.allow_source(source, |node| !old.is_on(node)),
                None => self.allow_source(source, |_| true),
            },
            Command::RenameSource { source, path, .. } => match self.state.sources.get(source) {
                Some(old) => self.allow_source(&Source { path: path.clone(), ..old.clone() }, |_| true),
                None => Ok(()),
            },
            Command::MapName { name, node, path: Some(path) } => self.note_mapping(name, *node, path),
            Command::PutToken { hash, .. } => {
                let grant = Grant::Token { token: *hash };
                if self.state.nodes.len() > 1 {
                    self.leave_notes(Grants::from([grant.clone()]));
                }
                self.add(grant)
            }
            _ => Ok(()),
        }
    }

    /// Allows the sources under a dfs name at that name's new path.
    fn note_mapping(&self, name: &str, node: Option<NodeId>, path: &str) -> Result<(), StateDirError> {
        let before = self.state.policy.names.get(name);
        let mapped = NameMapping { everywhere: Some(path.to_owned()), ..NameMapping::default() };
        let mut after = State::default();
        after.policy.names.insert(name.to_owned(), mapped);
        for source in self.state.sources.values() {
            if source.name().dfs_name() == Some(name) {
                self.allow_as_mapped(&after, source, |reader| is_remapped(node, before, reader))?;
            }
        }
        Ok(())
    }
}

/// This user's folder for the state of programs. `HOME` comes last: services lack it, and scripts change it.
fn state_folder() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from)
        && named.is_absolute()
    {
        return Some(named);
    }
    let folder = home_in_passwd().or_else(std::env::home_dir)?.join(".local/state");
    if folder.is_absolute() { Some(folder) } else { None }
}

/// This user's home folder by `/etc/passwd`.
fn home_in_passwd() -> Option<PathBuf> {
    let users = String::from_utf8(fsx::read_limited(Path::new("/etc/passwd"), LIST.len_max).ok()?).ok()?;
    let uid = rustix::process::geteuid().as_raw().to_string();
    let line = users.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()))?;
    line.split(':').nth(5).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId([1; 16]);

    fn source(id: u8, path: &str, nodes: &[NodeId]) -> Source {
        Source::new(zoneward_sectors::ids::SourceId([id; 16]), path.into(), nodes.to_vec())
    }

    fn paths(home: &Path, state: &State) -> Vec<PathBuf> {
        Consent { home, state, me: ME }.paths().unwrap().into_iter().collect()
    }

    #[test]
    fn a_home_without_a_list_adopts_its_sources_once() {
        let (home, mut state) = (tempfile::tempdir().unwrap(), State::default());
        let home = home.path();
        let all = [source(1, "/mine", &[ME]), source(2, "/shared", &[]), source(3, "/theirs", &[NodeId([2; 16])])];
        state.sources.extend(all.map(|s| (s.id, s)));
        state.former.extend([source(4, "/removed", &[ME])].map(|s| (s.id, s)));
        Consent { home, state: &state, me: ME }.begin();
        state.sources.extend([source(5, "/later", &[ME])].map(|s| (s.id, s)));
        Consent { home, state: &state, me: ME }.begin();
        assert_eq!(paths(home, &state), ["/mine", "/removed", "/shared"].map(PathBuf::from));
    }

    #[test]
    fn changing_a_setting_allows_nothing() {
        let (home, mut state) = (tempfile::tempdir().unwrap(), State::default());
        let (home, planted) = (home.path(), source(1, "/private", &[ME]));
        begin_with(home, &[]).unwrap();
        state.sources.insert(planted.id, planted.clone());
        let consent = Consent { home, state: &state, me: ME };
        consent.note(&Command::PutSource { source: Source { priority: 5, ..planted } }).unwrap();
        consent.note(&Command::PutSource { source: source(2, "/typed", &[ME]) }).unwrap();
        assert_eq!(paths(home, &state), [PathBuf::from("/typed")]);
    }

    #[test]
    fn any_path_is_kept_also_with_many_writers_and_a_damaged_line() {
        let (home, state) = (tempfile::tempdir().unwrap(), State::default());
        let consent = Consent { home: home.path(), state: &state, me: ME };
        std::fs::write(LIST.path(home.path()), "{\"path\":\"/kept\"}\n{\"pa\n").unwrap();
        let odd = |i| PathBuf::from(OsString::from_vec(vec![b'/', b'a' + i, b'\n', 0xff]));
        std::thread::scope(|s| (0..8).for_each(|i| drop(s.spawn(move || consent.allow(&odd(i)).unwrap()))));
        assert!(consent.disallow(&odd(7)).unwrap() && !consent.disallow(&odd(7)).unwrap());
        assert_eq!(paths(home.path(), &state), (0..7).map(odd).chain(["/kept".into()]).collect::<Vec<_>>());
    }

    #[test]
    fn a_source_in_a_write_only_place_is_readable_only_by_its_own_exception() {
        let excepted = SourceId([1; 16]);
        let other = SourceId([2; 16]);
        let grants =
            Grants::from([Grant::closed(Path::new("/home")), Grant::readable(excepted, Path::new("/home/ann"))]);
        for (id, place, expected) in [
            (other, "/srv", true),
            (other, "/homework", true),
            (other, "/home", false),
            (other, "/home/ann", false),
            (excepted, "/home/ann", true),
            (excepted, "/home/bob", false),
        ] {
            assert_eq!(allows_readable(&grants, id, Path::new(place)), expected, "{place}");
        }
    }

    #[test]
    fn a_new_path_of_a_name_is_consent_only_for_the_nodes_that_get_it() {
        let other = NodeId([2; 16]);
        let with_own_path = NameMapping { nodes: [(ME, "/mine".to_owned())].into(), ..NameMapping::default() };
        for (named, before, reader, expected) in [
            (Some(ME), Some(&with_own_path), ME, true),
            (Some(other), None, ME, false),
            (None, None, ME, true),
            (None, Some(&with_own_path), ME, false),
            (None, Some(&with_own_path), other, true),
        ] {
            assert_eq!(is_remapped(named, before, reader), expected, "{named:?} {reader:?}");
        }
    }
}
