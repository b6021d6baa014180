//! A request to load, start or drill the backup of a workload, and the reasons to refuse it.
//!
//! Each kind of source needs these types, so they are below the kinds. [`crate::workload_restore`] hands a request to
//! its kind, and exports the types. A request changes nothing by itself. Only a disk accepts `overwrite`: a database or
//! a volume gets its destination from [`LoadRequest::destination`], which refuses that option.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_model::sources::names::SourceName;
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use crate::consent::allowed::WorkloadUse;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::tool::{Tool, WaitLimits};
use crate::kinds::shared::workload::strict_shell;
use crate::{ReadingDevice, require_allowed, source_path};

pub const ONLY_DISKS: &str = "with --into, --overwrite accepts only the value always, and only for a disk";
pub(crate) const OTHER_KIND: &str =
    "--into loads a database or volume into one of the same type; use --to to restore files";
pub(crate) const NEEDS_DATABASE: &str = "--table needs the name of a backed-up database";
pub(crate) const NO_DATABASE: &str = "only a database can be loaded into a database";
pub(crate) const NOT_STARTABLE: WorkloadRestoreError = WorkloadRestoreError::Unfit {
    what: "only an entire database server, disk or virtual machine can be started",
    help: Some("for example: zoneward start latest:postgres://main /var/tmp/copy"),
};
pub(crate) const NO_IMAGE: WorkloadRestoreError = WorkloadRestoreError::Unfit {
    what: "--into writes one disk to a block device or file, or creates a new virtual machine from an entire machine \
         or a disk",
    help: Some(
        "for example: latest:disk://system --into DEVICE, latest:vm://web/vda.raw --into DEVICE, or latest:vm://web --into vm://web2",
    ),
};

pub type WithWarnings<T> = (T, Vec<Text>);

/// A stored workload that the user has named.
pub struct WorkloadRestore<'a> {
    pub zone: &'a Zone,
    /// A workload, or a database, volume or image in it.
    pub stored: &'a str,
    /// `None` if the checkpoint does not hold it.
    pub held: Option<(&'a Checkpoint, &'a Source)>,
    /// Counts the bytes of dumps that were loaded.
    pub read: &'a Arc<AtomicU64>,
    pub progress: &'a RestoreProgress,
}

pub struct LoadRequest<'a> {
    pub into: &'a str,
    pub table: Option<&'a str>,
    pub as_stored: bool,
    /// A disk that holds data may be overwritten.
    pub overwrite: bool,
    pub room: DroppableDatabases,
    pub files: &'a dyn StoredFiles,
}

/// The databases of a live server that a load may drop, to make space for stored ones of the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DroppableDatabases {
    None,
    /// Those without a table, such as the one that a new container makes.
    Empty,
    /// All of them. The server's files were just restored from an older backup, and nothing has used them.
    All,
}

/// The files of the checkpoint, for a kind that stores folders.
pub trait StoredFiles {
    fn holds(&self, name: &[u8]) -> Result<bool, ZoneError>;

    /// The content of a small file. It is empty if there is no such file.
    fn content(&self, name: &[u8]) -> Result<Vec<u8>, ZoneError>;

    /// Restores one file as `to`, which does not exist.
    fn restore_file(&self, name: &[u8], to: &Path, progress: &RestoreProgress) -> Result<(), ZoneError>;

    /// Restores a folder as the new folder `to`.
    fn restore(
        &self,
        name: &[u8],
        to: PathBuf,
        as_stored: bool,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, ZoneError>;
}

/// A test that starts a test instance from a backup, to verify that the backup works.
pub struct DrillRequest<'a> {
    pub zone: &'a Zone,
    pub checkpoint: &'a Checkpoint,
    pub source: &'a Source,
    pub read: Arc<AtomicU64>,
    pub timeouts: WaitLimits,
}

/// Splits `KIND://NAME/REST` after the name. The rest stays as it is, because a database may have any name.
pub fn split(text: &str) -> Option<(Workload, &str, &str)> {
    // The first two slashes belong to the scheme.
    let end = match text.match_indices('/').nth(2) {
        Some((third_slash, _)) => third_slash,
        None => text.len(),
    };
    let name = SourceName::parse(&text.as_bytes()[..end]);
    if !name.is_valid() {
        return None;
    }
    Some((name.workload()?, &text[..end], text.get(end + 1..).unwrap_or_default()))
}

#[derive(Debug)]
pub enum WorkloadRestoreError {
    /// The request does not fit the kind.
    Unfit {
        what: &'static str,
        help: Option<&'static str>,
    },
    /// The checkpoint does not hold the source.
    NotHeld,
    /// The destination is not a source of this node.
    NoServer(String),
    /// The server did not take the dump.
    Rejected(ZoneError),
    Zone(ZoneError),
}

impl From<ZoneError> for WorkloadRestoreError {
    fn from(e: ZoneError) -> Self {
        Self::Zone(e)
    }
}

pub(crate) fn unloadable(what: &'static str) -> WorkloadRestoreError {
    WorkloadRestoreError::Unfit {
        what,
        help: Some("for example: zoneward restore latest:postgres://main/shop --into postgres://main/shop_old"),
    }
}

impl<'a> WorkloadRestore<'a> {
    /// Whether this node backs the source up, with a local user's consent.
    pub fn is_own(&self) -> bool {
        let here = ReadingDevice::of(self.zone);
        let Some((_, source)) = self.held else { return false };
        source.is_on(here.node) && require_allowed(here, source, WorkloadUse::Read).is_ok()
    }

    pub fn name(&self) -> &'a str {
        let Some((_, name, _)) = split(self.stored) else { return "" };
        name
    }

    /// The kind of the source. `None` if the name is not that of a workload.
    pub(crate) fn workload(&self) -> Option<Workload> {
        split(self.stored).map(|(workload, ..)| workload)
    }

    /// The database, volume or image that is named. It is empty for the whole source.
    pub(crate) fn inside(&self) -> &'a str {
        let Some((.., inside)) = split(self.stored) else { return "" };
        inside
    }

    pub(crate) fn held(&self) -> Result<(&'a Checkpoint, &'a Source), WorkloadRestoreError> {
        self.held.ok_or(WorkloadRestoreError::NotHeld)
    }

    /// Opens the stored images of a disk or a machine. Returns them with their source.
    pub(crate) fn images(&self) -> Result<(StoredImages, &'a Source), WorkloadRestoreError> {
        let (checkpoint, source) = self.held()?;
        Ok((StoredImages::open(self.zone, checkpoint, source)?, source))
    }
}

impl<'a> LoadRequest<'a> {
    pub(crate) fn refuse_overwrite(&self) -> Result<(), WorkloadRestoreError> {
        if self.overwrite { Err(WorkloadRestoreError::Unfit { what: ONLY_DISKS, help: None }) } else { Ok(()) }
    }

    /// The name of a destination of the same kind, and the rest after it.
    pub(crate) fn destination(&self, of: &WorkloadRestore<'_>) -> Result<(&'a str, &'a str), WorkloadRestoreError> {
        self.refuse_overwrite()?;
        match split(self.into) {
            Some((kind, name, rest)) if of.workload() == Some(kind) => Ok((name, rest)),
            _ => Err(unloadable(OTHER_KIND)),
        }
    }
}

impl DrillRequest<'_> {
    /// Runs the source's own test, if it has one.
    pub(crate) fn own_test(&self, socket: &Path, console: Option<&Path>) -> Option<Result<(), WorkloadError>> {
        let text = self.source.reading.drill.as_ref()?;
        let mut shell = strict_shell();
        // The test prints nothing to standard output, so the idle timeout limits its whole run.
        shell
            .args(["-c", &format!(r"exec >&2; {text}")])
            .env("ZONEWARD_SOCKET", socket)
            .env("ZONEWARD_SOURCE", source_path(self.source));
        if let Some(path) = console {
            shell.env("ZONEWARD_CONSOLE", path);
        }
        Some(Tool::start_personal("--drill", &mut shell, &self.timeouts).and_then(Tool::text).map(drop))
    }
}
