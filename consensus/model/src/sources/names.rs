//! A source needs one name in the whole zone, although it may be no folder at all, or a share that each node mounts
//! somewhere else.
//!
//! So a name is an absolute path, `KIND://NAME` for a workload, or `dfs://name/…`. A table of the zone maps each dfs
//! name to its folder on each node, or to a bucket. Backups keep the dfs name, so any node with a mapping can pack the
//! source. Names are compared as bytes, so each dfs path has exactly one valid spelling.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;

use crate::limits::{NAME_LEN_MAX, PATH_LEN_MAX};
use crate::records::{Source, State};
use crate::sources::workloads::{SCHEMES, Workload};

const DFS_SCHEME: &str = "dfs://";

/// The name of a source, or of a member in one, by its kind. The state and catalogs store it as bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceName<'a> {
    /// Any text without a known scheme.
    Path(&'a [u8]),
    /// The text after `dfs://`.
    Dfs(&'a [u8]),
    /// `rest` is the text after `://`.
    Workload { kind: Workload, scheme: &'static str, rest: &'a [u8] },
}

impl<'a> SourceName<'a> {
    /// Finds the kind of any text. [`Self::is_valid`] checks the rest.
    pub fn parse(text: &'a [u8]) -> Self {
        if text.starts_with(b"/") {
            return Self::Path(text);
        }
        if let Some(rest) = text.strip_prefix(DFS_SCHEME.as_bytes()) {
            return Self::Dfs(rest);
        }
        for (scheme, kind) in SCHEMES {
            if let Some(after_scheme) = text.strip_prefix(scheme.as_bytes())
                && let Some(rest) = after_scheme.strip_prefix(b"://")
            {
                return Self::Workload { kind, scheme, rest };
            }
        }
        Self::Path(text)
    }

    pub fn workload(self) -> Option<Workload> {
        if let Self::Workload { kind, .. } = self { Some(kind) } else { None }
    }

    /// Whether the name begins with `KIND://`, and so is not a path on any node.
    pub fn has_scheme(self) -> bool {
        !matches!(self, Self::Path(_))
    }

    /// The key of a dfs path in the zone's table.
    pub fn dfs_name(self) -> Option<&'a str> {
        let Self::Dfs(rest) = self else { return None };
        std::str::from_utf8(rest.split(|b| *b == b'/').next()?).ok()
    }

    /// The name as it is stored. One with a scheme loses doubled slashes and those at its end. A path stays as it is.
    pub fn normalised(self) -> Vec<u8> {
        let (scheme, rest) = match self {
            Self::Path(path) => return path.to_vec(),
            Self::Dfs(rest) => ("dfs", rest),
            Self::Workload { scheme, rest, .. } => (scheme, rest),
        };
        // Without its name the path stays invalid, so that it is refused later.
        let parts = rest.split(|b| *b == b'/').filter(|p| !p.is_empty() || rest.starts_with(b"/"));
        [scheme.as_bytes(), b"://", &parts.collect::<Vec<_>>().join(&b'/')].concat()
    }

    /// Whether a source may have this name: an absolute path, a normalised dfs path, or a workload with a plain name.
    pub fn is_valid(self) -> bool {
        let fits = |scheme: &str, rest: &[u8]| !rest.contains(&0) && scheme.len() + rest.len() <= PATH_LEN_MAX;
        match self {
            Self::Path(path) => fits("", path) && path.starts_with(b"/"),
            Self::Workload { rest, .. } => {
                let Ok(name) = str::from_utf8(rest) else { return false };
                is_name(name) && !name.starts_with('-')
            }
            Self::Dfs(rest) => {
                let Some(name) = self.dfs_name() else { return false };
                let is_plain = |part: &[u8]| !part.is_empty() && part != b"." && part != b"..";
                fits(DFS_SCHEME, rest) && is_name(name) && rest.split(|b| *b == b'/').all(is_plain)
            }
        }
    }
}

/// An S3 bucket, or a folder in one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedBucket {
    pub url: String,
    /// Sealed under the zone's secret, for this URL; base64.
    pub credentials: String,
}

/// The locations of one name: folders, or a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NameMapping {
    /// The path on every node that `nodes` does not list.
    pub everywhere: Option<String>,
    pub nodes: BTreeMap<NodeId, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<NamedBucket>,
}

impl NameMapping {
    pub fn at(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).or(self.everywhere.as_ref()).map(String::as_str)
    }

    pub fn is_empty(&self) -> bool {
        self.everywhere.is_none() && self.nodes.is_empty() && self.bucket.is_none()
    }
}

pub fn is_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !name.is_empty() && name.len() <= NAME_LEN_MAX && !name.starts_with('.') && name.chars().all(plain)
}

/// True if a name may map to this path: absolute, without `.` and `..`.
pub fn is_place(path: &str) -> bool {
    if path.len() > PATH_LEN_MAX || path.contains('\0') {
        return false;
    }
    let Some(relative) = path.strip_prefix('/') else { return false };
    let is_plain = |part: &str| !part.is_empty() && part != "." && part != "..";
    relative.is_empty() || relative.split('/').all(is_plain)
}

/// The path of a dfs name's top folder.
pub fn dfs_path(name: &str) -> String {
    [DFS_SCHEME, name].concat()
}

/// The relative path of a name: the prefix of its members in a tar, and its path below the folder of a restore.
pub fn inside(name: &[u8]) -> Vec<u8> {
    match SourceName::parse(name) {
        SourceName::Path(path) => path.strip_prefix(b"/").unwrap_or(path).to_vec(),
        SourceName::Dfs(rest) => [b"dfs:/", rest].concat(),
        SourceName::Workload { scheme, rest, .. } => [scheme.as_bytes(), b":/", rest].concat(),
    }
}

impl Source {
    pub fn name(&self) -> SourceName<'_> {
        SourceName::parse(&self.path)
    }
}

impl State {
    /// The path of a name on a node; `None` if its dfs name is not mapped there. Other crates ask the source's kind.
    pub fn place_on(&self, node: NodeId, name: &[u8]) -> Option<Vec<u8>> {
        match SourceName::parse(name) {
            SourceName::Path(path) => Some(path.to_vec()),
            SourceName::Workload { .. } => None,
            dfs @ SourceName::Dfs(rest) => {
                let name = dfs.dfs_name()?;
                let at = self.policy.names.get(name)?.at(node)?;
                let below = rest.get(name.len() + 1..).unwrap_or(&[]);
                let slash: &[u8] = if at.ends_with('/') || below.is_empty() { b"" } else { b"/" };
                Some([at.as_bytes(), slash, below].concat())
            }
        }
    }

    /// The folder or file that a node reads for a source; `None` if the node is not one of its readers. The name of an
    /// import is only a label.
    pub fn folder_read_by(&self, node: NodeId, source: &Source) -> Option<PathBuf> {
        if !source.is_on(node) || source.taken_ms.is_some() {
            return None;
        }
        Some(OsString::from_vec(self.place_on(node, &source.path)?).into())
    }

    /// The bucket that a name is in.
    pub fn bucket_of(&self, name: &[u8]) -> Option<&NamedBucket> {
        self.policy.names.get(SourceName::parse(name).dfs_name()?)?.bucket.as_ref()
    }

    /// True unless the source is a workload or a bucket.
    pub fn is_folder(&self, source: &Source) -> bool {
        source.workload().is_none() && self.bucket_of(&source.path).is_none()
    }

    /// `folder`, `bucket`, or the scheme of a workload.
    pub fn kind_name(&self, source: &Source) -> &'static str {
        if self.bucket_of(&source.path).is_some() { "bucket" } else { source.kind_name() }
    }

    /// True unless the source has a dfs name that is not mapped on the node.
    pub(crate) fn has_place(&self, node: NodeId, source: &Source) -> bool {
        let Some(name) = source.name().dfs_name() else { return true };
        let Some(mapped) = self.policy.names.get(name) else { return false };
        if mapped.at(node).is_some() {
            return true;
        }
        let Some(bucket) = &mapped.bucket else { return false };
        // A node reaches the zone's own store only through its own engine.
        bucket.in_store().is_none() || self.engine_on(node).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, Refusal, apply};
    use crate::samples as s;

    #[test]
    fn each_dfs_path_has_one_valid_form() {
        for good in ["/", "/a b/c", "dfs://media", "dfs://media/photos", "dfs://m-1_x.y/a b/ü"] {
            assert!(SourceName::parse(good.as_bytes()).is_valid(), "{good}");
        }
        for bad in [
            "",
            "a",
            "dfs:/media",
            "dfs://",
            "dfs:///a",
            "dfs://media/",
            "dfs://media//a",
            "dfs://media/../a",
            "dfs://me dia",
            "dfs://.a",
            "dfs://media/.",
            "DFS://media",
            "/a\0b",
            "http://media",
        ] {
            assert!(!SourceName::parse(bad.as_bytes()).is_valid(), "{bad}");
        }
        for (given, one) in [
            ("dfs://media/", "dfs://media"),
            ("dfs://media//a///", "dfs://media/a"),
            ("dfs://media/../a/", "dfs://media/../a"),
            ("dfs:///a/", "dfs:///a/"),
            ("/a//b/", "/a//b/"),
        ] {
            assert_eq!(SourceName::parse(given.as_bytes()).normalised(), one.as_bytes());
        }
        assert_eq!(inside(b"dfs://media/photos"), b"dfs:/media/photos");
        assert_eq!((inside(b"/a/b"), inside(b"/")), (b"a/b".to_vec(), Vec::new()));
        for (place, good) in
            [("/", true), ("/mnt/a", true), ("mnt", false), ("/mnt/", false), ("/a/../b", false), ("", false)]
        {
            assert_eq!(is_place(place), good, "{place}");
        }
    }

    #[test]
    fn the_limit_of_a_name_counts_its_scheme() {
        for start in ["/", "dfs://media/"] {
            let of_len = |len: usize| SourceName::parse(format!("{start:a<len$}").as_bytes()).is_valid();
            assert!(of_len(PATH_LEN_MAX) && !of_len(PATH_LEN_MAX + 1), "{start}");
        }
    }

    fn say(state: &mut State, name: &str, node: Option<NodeId>, path: Option<&str>) -> CommandOutcome {
        let command = Command::MapName { name: name.into(), node, path: path.map(str::to_owned) };
        let index = state.revision + 1;
        apply(state, index, 1, s::node(), &command).0
    }

    #[test]
    fn a_dfs_name_can_have_another_place_on_each_node() {
        let mut state = s::state();
        let (me, other) = (s::node(), NodeId([9; 16]));
        let place = |state: &State, n, p: &str| state.place_on(n, p.as_bytes()).map(|p| String::from_utf8(p).unwrap());
        assert_eq!(place(&state, me, "/a"), Some("/a".into()));
        assert_eq!(place(&state, me, "dfs://share/a"), None);
        assert_eq!(say(&mut state, "share", Some(me), Some("/mnt/share")), CommandOutcome::Done);
        assert_eq!(place(&state, me, "dfs://share/a"), Some("/mnt/share/a".into()));
        assert_eq!(place(&state, me, "dfs://share"), Some("/mnt/share".into()));
        assert_eq!(place(&state, other, "dfs://share"), None);
        s::done(&mut state, 900, &s::put_source(8, b"dfs://share/a", 1));
        let source = state.sources[&s::source(8)].clone();
        assert!(state.can_read(me, &source) && !state.can_read(other, &source));
        assert_eq!(state.folder_read_by(me, &source), Some("/mnt/share/a".into()));
        assert_eq!(state.folder_read_by(me, &Source { nodes: vec![other], ..source }), None);
        assert_eq!(say(&mut state, "share", None, Some("/")), CommandOutcome::Done);
        assert_eq!(place(&state, other, "dfs://share/a"), Some("/a".into()));
        assert_eq!(place(&state, me, "dfs://share"), Some("/mnt/share".into()), "what is said of one node goes before");
        for (name, node, path) in [("a b", None, Some("/x")), ("x", None, Some("x"))] {
            assert!(matches!(say(&mut state, name, node, path), CommandOutcome::Refused(Refusal::Range(_))), "{name}");
        }
        assert_eq!(
            say(&mut state, "x", Some(other), Some("/x")),
            CommandOutcome::Refused(Refusal::Unknown("the node"))
        );
        assert_eq!(say(&mut state, "x", None, None), CommandOutcome::Refused(Refusal::Unknown("the name")));
        // A name that a source uses cannot be removed.
        assert_eq!(say(&mut state, "share", None, None), CommandOutcome::Done);
        assert_eq!(
            say(&mut state, "share", Some(me), None),
            CommandOutcome::Refused(Refusal::State("a name that a source uses"))
        );
        s::done(&mut state, 950, &Command::RemoveSource { source: s::source(8) });
        assert_eq!(say(&mut state, "share", Some(me), None), CommandOutcome::Done);
        assert!(!state.policy.names.contains_key("share"));
    }
}
