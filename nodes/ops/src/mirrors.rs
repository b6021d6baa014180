//! Operations on mirrors: folders on other nodes that follow a source, and can take its place.
//!
//! Each operation affects this node's own folder, so the only callers are those who may set this node up, and the
//! daemon's [`MirrorKeeper`].

mod images;
mod last_moment;
mod moves;
mod portability;
mod program;
mod ransomware_check;
mod rejoin;
mod service;
mod setup;
mod update;
mod verification;
mod view;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits::WHY_LEN_MAX;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, MirrorFolder};
use zoneward_restore::mirror::{MirrorError, MirrorTrees};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::home::StateDirError;
use zoneward_zone::home::mirrors::{MirrorLock, MirrorRecords};
use zoneward_zone::util::log::chain;

pub use self::moves::{MovedSource, Takeover, switch, takeover};
pub use self::ransomware_check::SuspectFiles;
pub use self::rejoin::{divergence, rejoin};
pub use self::service::MirrorKeeper;
pub use self::setup::{AddMirror, SettingsChange, add, inherit, refuse_target, remove, set};
pub use self::update::update;
pub use self::verification::last_verified;
pub use self::view::{FolderState, KeptView, MirrorView, MoveView, behind_since, is_reachable, status_lines};
use crate::OpContext;
use crate::errors::{Failure, table};
use crate::text::units::show_path;

/// The polling interval for a lock or the state.
const LOOK: Duration = Duration::from_millis(50);

/// The link to whoever waits for an operation.
pub struct MirrorObserver<'a> {
    pub progress: &'a RestoreProgress,
    /// Gets a line for each step that may take long.
    pub say: &'a dyn Fn(Text),
}

impl MirrorObserver<'_> {
    fn pause(&self) -> Result<(), Failure> {
        std::thread::sleep(LOOK);
        match self.progress.stop.load(Ordering::Relaxed) {
            true => Err(Failure::new(table::INTERRUPTED, "interrupted").help("zoneward mirror ls shows each folder")),
            false => Ok(()),
        }
    }

    /// Waits for the trees of a source. The daemon interrupts a verification for that.
    fn lock_trees(&self, home: &Path, source: SourceId) -> Result<MirrorTrees, Failure> {
        let _waiting = self.lock(|| MirrorRecords::of(home, source).try_lock(MirrorLock::Waiting))?;
        self.lock(|| MirrorTrees::try_lock(home, source))
    }

    /// Waits for a lock. The daemon or another command holds it only while it works.
    fn lock<T>(&self, take: impl Fn() -> Result<Option<T>, StateDirError>) -> Result<T, Failure> {
        let mut looks = 0u64;
        loop {
            if let Some(taken) = take()? {
                return Ok(taken);
            }
            looks += 1;
            if looks == 40 {
                (self.say)(t!("waiting for other work on this folder"));
            }
            self.pause()?;
        }
    }
}

impl From<MirrorError> for Failure {
    fn from(e: MirrorError) -> Self {
        let kind = match e {
            MirrorError::Zone(e) => return e.into(),
            MirrorError::Unfit(why) => return refused(why),
            MirrorError::Incomplete(ref report) if report.damage_count > 0 => table::DATA_DAMAGED,
            MirrorError::Incomplete(ref report) if report.unreachable_count > 0 => table::DATA_UNREACHABLE,
            MirrorError::Incomplete(_) | MirrorError::Unexpected | MirrorError::Io { .. } => table::MIRROR_FAILED,
        };
        Failure::new(kind, chain(&e)).help("the folder is unchanged; fix the cause, then: zoneward mirror update")
    }
}

fn refused(what: impl Into<Text>) -> Failure {
    Failure::new(table::MIRROR_REFUSED, what)
}

fn require_folder(path: &Path) -> Result<(), Failure> {
    if path.is_dir() { Ok(()) } else { Err(refused(t!("{} is missing: is the right disk mounted?", path.display()))) }
}

pub(crate) fn path_of(folder: &MirrorFolder) -> &Path {
    Path::new(OsStr::from_bytes(&folder.path))
}

/// A source as an argument of a command that is run on its node.
fn word(path: &[u8]) -> String {
    crate::i18n::next_commands::path(path)
}

fn known(state: &State, id: SourceId) -> Result<&Source, Failure> {
    state.sources.get(&id).ok_or_else(|| crate::paths::source_paths::no_source(&id.to_string()))
}

/// The mirror of a source on this node. The failure says what the node has instead.
fn own_mirror<'s>(state: &State, source: &'s Source, me: NodeId) -> Result<&'s MirrorFolder, Failure> {
    source.mirror_on(me).ok_or_else(|| match source.mirrors.folders.get(&me) {
        _ if source.is_live_on(me) => refused(t!("{} is live on this node", show_path(&source.path))),
        Some(folder) => refused(t!("another node has taken over from {}", show_path(&folder.path)))
            .help(t!("zoneward mirror rejoin {}", word(&folder.path))),
        None => refused(t!("this node has no mirror of {}", show_path(&source.path)))
            .help(t!("zoneward mirror add {} --to DIR", word(&state.full_name(source)))),
    })
}

fn change(cx: &OpContext, source: SourceId, change: MirrorChange) -> Result<std::sync::Arc<State>, Failure> {
    cx.propose(Command::Mirror { source, change })
}

/// A failure as the state keeps it.
fn in_brief(failure: &Failure) -> Text {
    let text = failure.why.as_ref().map_or_else(|| failure.what.clone(), |why| t!("{}: {why}", failure.what));
    text.shortened(WHY_LEN_MAX - 4)
}
