//! The parts of a backup that all workloads share: the synthetic entries, and the shell for their commands.

use std::io::Read;
use std::process::Command;

use zoneward_model::records::Source;
use zoneward_model::sources::names;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::PackTask;
use zoneward_sectors::scan::diff::{EntryChange, GeneratedEntry};
use zoneward_sectors::tree::entry::{EntryKind, Meta, Stamp};
use zoneward_zone::util::clock::now_ms;

use super::tool::which;
use crate::source_path;

/// The files that say what a backup holds, and how to restore it without Zoneward.
pub(crate) const ABOUT: &str = "about.json";
pub(crate) const GUIDE: &str = "RESTORE.txt";

pub(crate) type ContentStream = Box<dyn Read + Send>;

/// A file, or a folder if it has no content. Dumps hold password hashes, so only this user may read them.
pub(crate) fn made(path: &str, content: Option<ContentStream>) -> EntryChange {
    let meta = meta_of(if content.is_some() { EntryKind::File } else { EntryKind::Dir });
    EntryChange::Made(GeneratedEntry { path: path.into(), meta, content })
}

pub(crate) fn meta_of(kind: EntryKind) -> Meta {
    let mode = if kind == EntryKind::Dir { 0o700 } else { 0o600 };
    let uid = rustix::process::geteuid().as_raw();
    let gid = rustix::process::getegid().as_raw();
    let ms = now_ms();
    let now = Stamp { secs: (ms / 1000) as i64, nanos: (ms % 1000) as u32 * 1_000_000 };
    Meta { kind, mode, uid, gid, mtime: now, ctime: now, ino: 0, nlink: 1, size: 0, rdev: (0, 0) }
}

/// The packer's instructions for members that are in no folder.
pub fn task(source: &Source, layer: LayerId, estimate: u64) -> PackTask {
    let prefix = names::inside(&source.path);
    let root = source_path(source);
    let (above, accounts) = Default::default();
    PackTask {
        source: source.id,
        layer,
        prefix,
        root,
        above,
        accounts,
        clones: zoneward_sectors::pack::CloneUse::Never,
        still: false,
        databases: None,
        estimate,
    }
}

pub(crate) fn json(value: &impl serde::Serialize) -> String {
    // Our records have only string keys, so serialization cannot fail.
    serde_json::to_string_pretty(value).unwrap_or_default() + "\n"
}

/// A shell that fails if any command does, also inside a pipe. An `sh` that cannot do that refuses the option.
pub(crate) fn strict_shell() -> Command {
    let mut shell = Command::new(which("bash").unwrap_or_else(|| "/bin/sh".into()));
    shell.args(["-e", "-o", "pipefail"]);
    shell
}
