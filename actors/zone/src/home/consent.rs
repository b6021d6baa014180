//! The paths that this device lets the zone back up. The right to change the zone's state is not the right to read
//! files here, so the list lies in the home and only people on this device add to it.
//!
//! Nodes of one user on one machine can read the same files anyway. They leave each other notes in the user's own
//! folder.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Source, State};
use zoneward_consensus::names::Mapped;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, NodeId, SourceId};

use super::files::ALLOWED_SOURCES as LIST;
use super::{HomeError, io_at};
use crate::log::dropped;

/// A path in JSON: text if it is UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Text(String),
    Bytes(Vec<u8>),
}

impl Stored {
    fn of(path: &[u8]) -> Self {
        String::from_utf8(path.to_vec()).map_or_else(|e| Self::Bytes(e.into_bytes()), Self::Text)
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

/// One line of a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Grant {
    /// This path and all below it may be read, by these nodes or by all.
    Path {
        path: Stored,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        nodes: Vec<NodeId>,
    },
    /// Sources that are added with the API token of this hash count as typed here.
    Token { token: Digest },
    /// This folder or workload is write-only, with all below it.
    Closed { write_only: Stored },
    /// This source may be readable at this place, although that lies in a write-only one.
    Readable { readable: Stored, source: SourceId },
}

impl Grant {
    fn of(path: &Path, nodes: &[NodeId]) -> Self {
        Self::Path { path: Stored::of_path(path), nodes: nodes.to_vec() }
    }

    fn closed(place: &Path) -> Self {
        Self::Closed { write_only: Stored::of_path(place) }
    }

    fn readable(source: SourceId, place: &Path) -> Self {
        Self::Readable { readable: Stored::of_path(place), source }
    }

    /// Whether it makes this place write-only.
    fn closes(&self, place: &Path) -> bool {
        matches!(self, Self::Closed { write_only } if place.starts_with(write_only.clone().path()))
    }

    /// The path that it lets a node read.
    fn path_for(&self, node: NodeId) -> Option<PathBuf> {
        match self {
            Self::Path { path, nodes } if nodes.is_empty() || nodes.contains(&node) => Some(path.clone().path()),
            _ => None,
        }
    }
}

type Grants = BTreeSet<Grant>;

/// Reads a list; `None` if there is none. A line that cannot be understood allows nothing.
fn read(file: &Path) -> Result<Option<Grants>, HomeError> {
    let bytes = match fsx::read_limited(file, LIST.len_max) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(io_at("read", file))?,
    };
    let parse = |(i, line): (usize, &[u8])| {
        let grant = serde_json::from_slice(line).ok();
        if grant.is_none() && !line.is_empty() {
            warn!(line = i + 1, "a line of {} cannot be understood, and allows nothing", LIST.name());
        }
        grant
    };
    Ok(Some(bytes.split(|b| *b == b'\n').enumerate().filter_map(parse).collect()))
}

/// Changes a list, and writes it only if it differs. `first` is the content of one that is missing.
fn edit(file: &Path, first: impl Fn() -> Grants, change: impl Fn(&mut Grants)) -> Result<(), HomeError> {
    // Commands and the daemon may do this at once. The file itself is replaced, so its folder takes the lock.
    let dir = file.parent().unwrap_or(file);
    let lock = File::open(dir).map_err(io_at("open", dir))?;
    // Some network file systems lock no folders. Two changes at once may then lose one, which allows less.
    dropped("lock the list of allowed sources", lock.lock());
    let before = read(file)?;
    let mut all = before.clone().unwrap_or_else(first);
    change(&mut all);
    if before.as_ref() == Some(&all) {
        return Ok(());
    }
    let mut text = Vec::new();
    for grant in &all {
        serde_json::to_writer(&mut text, grant).map_err(|e| io_at("write", file)(e.into()))?;
        text.push(b'\n');
    }
    if text.len() as u64 > LIST.len_max {
        return Err(io_at("write", file)(io::Error::other("the list is full: remove lines that are no longer needed")));
    }
    fsx::write_durably(file, &text, 0o600).map_err(io_at("write", file))
}

/// Gives the home of a node that joins a list with only these paths: nobody here has seen the zone's sources yet.
pub fn begin_with(home: &Path, paths: &[PathBuf]) -> Result<(), HomeError> {
    let grants = || paths.iter().map(|path| Grant::of(path, &[])).collect();
    edit(&LIST.path(home), Grants::new, |all| *all = grants())
}

/// The lists of one node.
#[derive(Clone, Copy, Debug)]
pub struct Consent<'a> {
    pub home: &'a Path,
    pub state: &'a State,
    pub me: NodeId,
}

impl Consent<'_> {
    /// All that the state asks of this node, or has asked. A home without a list begins with that.
    fn asked(&self) -> Grants {
        self.asked_for(|_| true)
    }

    fn asked_for(&self, counts: impl Fn(&Source) -> bool) -> Grants {
        let sources = self.state.sources_ever().filter(|s| counts(s));
        let paths = sources.filter_map(|s| self.state.folder_read_by(self.me, s));
        let paths = paths.map(|path| Grant::of(&path, &[]));
        paths.chain(self.state.tokens.values().map(|t| Grant::Token { token: t.hash })).collect()
    }

    fn edit_own(&self, change: impl Fn(&mut Grants)) -> Result<(), HomeError> {
        edit(&LIST.path(self.home), || self.asked(), change)
    }

    /// Whether the home has a list. Until then it reads all that the state asks for, as the first release did.
    pub fn has_list(&self) -> bool {
        LIST.path(self.home).exists()
    }

    /// Makes the list of a home that has none. On a full or read-only disk the next call tries again.
    pub fn begin(&self) {
        if !self.has_list() {
            dropped("write the list of allowed sources", self.edit_own(|_| {}));
        }
    }

    /// Allows these sources. Only for a state that the owner's key has just opened.
    pub fn adopt(&self, sources: &BTreeSet<SourceId>) -> Result<(), HomeError> {
        edit(&LIST.path(self.home), Grants::new, |all| all.extend(self.asked_for(|s| sources.contains(&s.id))))
    }

    /// The file in which this user's nodes of this zone on this machine leave notes.
    fn notes(&self) -> Option<PathBuf> {
        // A home folder may be shared by several machines.
        let machine = fsx::read_limited(Path::new("/etc/machine-id"), 4096).unwrap_or_default();
        let name = sha256(&[&self.state.zone.as_ref()?.id.0, &machine]).to_string();
        Some(state_folder()?.join(format!("zoneward/{}-{name:.16}", LIST.name())))
    }

    /// The notes, if only this user can have written them.
    fn read_notes(&self) -> Grants {
        let is_own = |m: std::fs::Metadata| m.uid() == rustix::process::geteuid().as_raw() && m.mode() & 0o022 == 0;
        let file = self.notes().filter(|file| file.symlink_metadata().is_ok_and(is_own));
        let mut all = Grants::new();
        dropped(
            "read the notes of other homes",
            file.map_or(Ok(None), |f| read(&f)).map(|n| all.extend(n.into_iter().flatten())),
        );
        all
    }

    /// Leaves notes for other nodes. Without them, those refuse the source and say what to type.
    fn leave_notes(&self, grants: Grants) {
        let Some(file) = self.notes().filter(|_| !grants.is_empty()) else { return };
        let made = file.parent().map_or(Ok(()), |dir| fsx::create_dir_all(dir, 0o700).map_err(io_at("make", dir)));
        let written = made.and_then(|()| edit(&file, Grants::new, |all| all.extend(grants.iter().cloned())));
        dropped("leave a note for other homes on this machine", written);
    }

    fn all(&self) -> Result<Grants, HomeError> {
        let mut all = read(&LIST.path(self.home))?.unwrap_or_else(|| self.asked());
        all.extend(self.read_notes());
        Ok(all)
    }

    /// The paths that this node may read, each with all below it.
    pub fn paths(&self) -> Result<BTreeSet<PathBuf>, HomeError> {
        Ok(self.all()?.iter().filter_map(|grant| grant.path_for(self.me)).collect())
    }

    /// Whether the API token of this hash was made on this device.
    pub fn is_own_token(&self, token: Digest) -> Result<bool, HomeError> {
        Ok(self.all()?.contains(&Grant::Token { token }))
    }

    /// Lets this node read a path and all below it.
    pub fn allow(&self, path: &Path) -> Result<(), HomeError> {
        self.edit_own(|all| all.extend([Grant::of(path, &[])]))
    }

    /// Takes a path off the lists. Answers whether it was on one.
    pub fn disallow(&self, path: &Path) -> Result<bool, HomeError> {
        let other = |grant: &Grant| grant.path_for(self.me).is_none_or(|p| p != path);
        let was_listed = self.paths()?.contains(path);
        self.edit_own(|all| all.retain(other))?;
        if let Some(file) = self.notes().filter(|_| !self.read_notes().iter().all(other)) {
            edit(&file, Grants::new, |all| all.retain(other))?;
        }
        Ok(was_listed)
    }

    /// The home's own list, if anything in it is write-only. Only then is a source's place looked up, which may ask a share.
    fn with_closed(&self) -> Result<Option<Grants>, HomeError> {
        Ok(read(&LIST.path(self.home))?.filter(|all| all.iter().any(|grant| matches!(grant, Grant::Closed { .. }))))
    }

    /// Whether a source may be stored so that the zone can read it.
    pub fn may_be_readable(&self, source: SourceId, place: impl Fn() -> PathBuf) -> Result<bool, HomeError> {
        let Some(all) = self.with_closed()? else { return Ok(true) };
        let place = place();
        Ok(all.contains(&Grant::readable(source, &place)) || !all.iter().any(|grant| grant.closes(&place)))
    }

    /// Makes the place of a source write-only. If it was not, the sources of `readable` that lie in it stay readable.
    pub fn close(
        &self,
        source: SourceId,
        place: &Path,
        readable: impl FnOnce() -> Vec<(SourceId, PathBuf)>,
    ) -> Result<(), HomeError> {
        let was_closed = self.with_closed()?.is_some_and(|all| all.iter().any(|grant| grant.closes(place)));
        let others = if was_closed { Vec::new() } else { readable() };
        self.edit_own(|all| {
            all.remove(&Grant::readable(source, place));
            all.insert(Grant::closed(place));
            all.extend(others.iter().filter(|(_, at)| at.starts_with(place)).map(|(id, at)| Grant::readable(*id, at)));
        })
    }

    /// Lets a source be readable below a write-only place, but not at one.
    pub fn except(&self, source: SourceId, place: impl Fn() -> PathBuf) -> Result<(), HomeError> {
        let Some(all) = self.with_closed()? else { return Ok(()) };
        let place = place();
        if all.contains(&Grant::closed(&place)) || !all.iter().any(|grant| grant.closes(&place)) {
            return Ok(());
        }
        self.edit_own(|all| all.extend([Grant::readable(source, &place)]))
    }

    /// Lets a source be readable wherever it lies.
    pub fn reopen(&self, source: SourceId, place: impl Fn() -> PathBuf) -> Result<(), HomeError> {
        if self.with_closed()?.is_none() {
            return Ok(());
        }
        let place = place();
        self.edit_own(|all| all.retain(|grant| *grant != Grant::closed(&place)))?;
        self.except(source, || place.clone())
    }

    /// Allows a source that somebody named on this device, for those of its readers that `is_meant`.
    pub fn allow_source(&self, source: &Source, is_meant: impl Fn(NodeId) -> bool) -> Result<(), HomeError> {
        self.allow_as_mapped(self.state, source, is_meant)
    }

    /// Like [`Self::allow_source`], with the dfs names of `mapping`.
    fn allow_as_mapped(
        &self,
        mapping: &State,
        source: &Source,
        is_meant: impl Fn(NodeId) -> bool,
    ) -> Result<(), HomeError> {
        let place = |node| mapping.folder_read_by(node, source).filter(|_| is_meant(node));
        if let Some(path) = place(self.me) {
            self.allow(&path)?;
        }
        let others = self.state.nodes.keys().filter(|node| **node != self.me);
        let mut notes: Grants = others.filter_map(|node| Some(Grant::of(&place(*node)?, &[*node]))).collect();
        // A shared source is also for nodes that join later. No node has this id.
        notes.extend(place(NodeId::default()).map(|path| Grant::of(&path, &[])));
        self.leave_notes(notes);
        Ok(())
    }

    /// Takes a command that comes from this device as its consent. Call it before the command is proposed, because a
    /// backup may begin at once.
    pub fn note(&self, command: &Command) -> Result<(), HomeError> {
        match command {
            // A change of other settings says nothing about who reads.
            Command::PutSource { source } => {
                let old = self.state.sources.get(&source.id);
                self.allow_source(source, |node| !old.is_some_and(|old| old.is_on(node)))
            }
            Command::MapName { name, node, path: Some(path) } => {
                let own = |n| self.state.policy.names.get(name).is_some_and(|m| m.nodes.contains_key(&n));
                let is_meant = |n| node.map_or(!own(n), |node| node == n);
                let mut after = State::default();
                after.policy.names.insert(name.clone(), Mapped { everywhere: Some(path.clone()), ..Mapped::default() });
                let mut sources = self.state.sources.values().filter(|s| s.name().dfs_name() == Some(name));
                sources.try_for_each(|s| self.allow_as_mapped(&after, s, is_meant))
            }
            Command::PutToken { hash, .. } => {
                let grant = [Grant::Token { token: *hash }];
                if self.state.nodes.len() > 1 {
                    self.leave_notes(grant.clone().into());
                }
                self.edit_own(|all| all.extend(grant.clone()))
            }
            _ => Ok(()),
        }
    }
}

/// This user's folder for the state of programs. `HOME` comes last: services lack it, and scripts change it.
fn state_folder() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let listed = || {
        let users = String::from_utf8(fsx::read_limited(Path::new("/etc/passwd"), LIST.len_max).ok()?).ok()?;
        let me = rustix::process::geteuid().as_raw().to_string();
        let line = users.lines().find(|line| line.split(':').nth(2) == Some(&me))?;
        line.split(':').nth(5).map(PathBuf::from)
    };
    let in_home = || Some(listed().or_else(std::env::home_dir)?.join(".local/state"));
    named.filter(|dir| dir.is_absolute()).or_else(in_home).filter(|dir| dir.is_absolute())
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
}
