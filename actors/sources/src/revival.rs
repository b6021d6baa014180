//! The second half of a kind's life: its backups are loaded into something new, started as a private copy, or drilled.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use zoneward_consensus::model::{Checkpoint, Source};
use zoneward_consensus::names::SourceName;
use zoneward_consensus::reading::ReadOptions;
use zoneward_consensus::workloads::Workload;
use zoneward_sectors::restore::{Progress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use super::database::load::{Loaded, Room};
use super::database::private_copy::PrivateCopy;
use super::stream::strict_shell;
use super::vm::new_machine::Revived;
use super::{Here, allowed, kind_of, require_allowed, source_path};
use crate::shared::image::started::Started;
use crate::shared::scratch::Scratch;
use crate::shared::tool::{Patience, Tool};

pub const ONLY_DISKS: &str = "with --into, --overwrite takes only always, and only for a disk";
pub(super) const OTHER_KIND: &str = "--into loads a database or volume into one of the same kind; --to gives files";
pub(super) const NEEDS_DATABASE: &str = "--table needs the name of a stored database";
pub(super) const NO_DATABASE: &str = "only a database can be loaded into a database";
pub(super) const NOT_STARTABLE: Unrevived = Unrevived::Unfit {
    what: "only a whole database server, disk or machine can be started",
    help: Some("for example: zoneward start latest:postgres://main /var/tmp/copy"),
};
pub(super) const NO_IMAGE: Unrevived = Unrevived::Unfit {
    what: "--into writes one disk onto a device or file, or makes a new machine of a whole one, or of a disk",
    help: Some(
        "for example: latest:disk://system --into DEVICE, latest:vm://web/vda.raw --into DEVICE, or latest:vm://web --into vm://web2",
    ),
};

/// The provided methods refuse.
pub(super) trait Reviver {
    fn restore_into(&self, _: &Revival<'_>, load: &Load<'_>) -> Result<Warned<Restored>, Unrevived> {
        load.refuse_overwrite().and(Err(unloadable(OTHER_KIND)))
    }

    fn start(&self, _: &Revival<'_>, _: &Path) -> Result<Warned<Running>, Unrevived> {
        Err(NOT_STARTABLE)
    }

    /// Starts a private copy that nobody keeps, under a user of its own.
    fn start_temporary(&self, _: &Revival<'_>, _: &Scratch) -> Result<Warned<Running>, Unrevived> {
        Err(NOT_STARTABLE)
    }

    /// Starts a private copy, tests it, and removes it. Returns the number of its tables or disks.
    fn drill(&self, drill: &Drill<'_>) -> Result<usize, ZoneError> {
        Err(WorkloadError::Unfit("it is no database server".into()).of(&drill.source.path))
    }
}

/// A result with its warnings.
pub type Warned<T> = (T, Vec<String>);

/// A stored workload that a person has named.
pub struct Revival<'a> {
    pub zone: &'a Zone,
    /// A workload, or a database, volume or image in it.
    pub stored: &'a str,
    /// `None` if the checkpoint does not hold it.
    pub held: Option<(&'a Checkpoint, &'a Source)>,
    /// Counts the bytes of dumps that were loaded.
    pub read: &'a Arc<AtomicU64>,
    pub progress: &'a Progress,
}

/// The destination and the options of `restore --into`.
pub struct Load<'a> {
    pub into: &'a str,
    pub table: Option<&'a str>,
    pub as_stored: bool,
    /// A disk that holds data may be written over.
    pub overwrite: bool,
    pub room: Room,
    pub files: &'a dyn StoredFiles,
}

/// The files of the checkpoint, for a kind that stores folders.
pub trait StoredFiles {
    fn holds(&self, name: &[u8]) -> Result<bool, ZoneError>;

    /// The content of a small file. It is empty if there is no such file.
    fn content(&self, name: &[u8]) -> Result<Vec<u8>, ZoneError>;

    /// Restores one file as `to`, which does not exist.
    fn restore_file(&self, name: &[u8], to: &Path, progress: &Progress) -> Result<(), ZoneError>;

    /// Restores a folder as the new folder `to`.
    fn restore(
        &self,
        name: &[u8],
        to: PathBuf,
        as_stored: bool,
        progress: &Progress,
    ) -> Result<RestoreReport, ZoneError>;
}

/// Who chose the source of a drill. A backup can hold programs, so no other device may decide that this one loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chooser {
    /// A person who typed its name on this device.
    Person,
    /// The zone's state, which any device can change. The source must be allowed here.
    Zone,
}

pub struct Drill<'a> {
    pub zone: &'a Zone,
    pub checkpoint: &'a Checkpoint,
    pub source: &'a Source,
    pub read: Arc<AtomicU64>,
    pub patience: Patience,
}

pub enum Running {
    Server(Box<PrivateCopy>),
    Images(Box<Started>),
}

pub enum Restored {
    Disk,
    /// Its disks are still to be filled.
    Machine(Box<Revived>),
    Databases(Loaded),
    Volumes(Vec<(String, RestoreReport)>),
}

/// Splits `KIND://NAME/REST` after the name. The rest stays as it is, because a database may have any name.
pub fn split(text: &str) -> Option<(Workload, &str, &str)> {
    let end = text.match_indices('/').nth(2).map_or(text.len(), |(at, _)| at);
    let name = Some(SourceName::parse(&text.as_bytes()[..end])).filter(|name| name.is_valid())?;
    Some((name.workload()?, &text[..end], text.get(end + 1..).unwrap_or_default()))
}

#[derive(Debug)]
pub enum Unrevived {
    /// The request does not fit the kind.
    Unfit {
        what: &'static str,
        help: Option<&'static str>,
    },
    NotHeld,
    /// The destination is no source of this device.
    NoServer(String),
    /// The server did not take the dump.
    Rejected(ZoneError),
    Zone(ZoneError),
}

impl From<ZoneError> for Unrevived {
    fn from(e: ZoneError) -> Self {
        Self::Zone(e)
    }
}

pub(super) fn unloadable(what: &'static str) -> Unrevived {
    Unrevived::Unfit {
        what,
        help: Some("for example: zoneward restore latest:postgres://main/shop --into postgres://main/shop_old"),
    }
}

impl<'a> Revival<'a> {
    pub fn restore_into(&self, load: &Load<'_>) -> Result<Warned<Restored>, Unrevived> {
        kind_of(self.name().as_bytes()).restore_into(self, load)
    }

    /// Starts a private copy in a new folder.
    pub fn start(&self, dir: &Path) -> Result<Warned<Running>, Unrevived> {
        kind_of(self.name().as_bytes()).start(self, dir)
    }

    /// Like [`Self::start`], for a database server in a temporary folder.
    pub fn start_temporary(&self, scratch: &Scratch) -> Result<Warned<Running>, Unrevived> {
        kind_of(self.name().as_bytes()).start_temporary(self, scratch)
    }

    /// Whether this device backs the source up, with the consent of a person here.
    pub fn is_own(&self) -> bool {
        let here = Here::of(self.zone);
        self.held.is_some_and(|(_, source)| {
            source.is_on(here.node) && require_allowed(here, source, allowed::Use::Read).is_ok()
        })
    }

    /// The name of the source.
    pub fn name(&self) -> &'a str {
        split(self.stored).map_or("", |(_, name, _)| name)
    }

    pub(super) fn inside(&self) -> &'a str {
        split(self.stored).map_or("", |(.., inside)| inside)
    }

    pub(super) fn held(&self) -> Result<(&'a Checkpoint, &'a Source), Unrevived> {
        self.held.ok_or(Unrevived::NotHeld)
    }
}

impl<'a> Load<'a> {
    fn refuse_overwrite(&self) -> Result<(), Unrevived> {
        if self.overwrite { Err(Unrevived::Unfit { what: ONLY_DISKS, help: None }) } else { Ok(()) }
    }

    /// The name of a destination of the same kind, and the rest after it.
    pub(super) fn destination(&self, of: &Revival<'_>) -> Result<(&'a str, &'a str), Unrevived> {
        self.refuse_overwrite()?;
        let same = split(self.into).filter(|(kind, ..)| split(of.stored).is_some_and(|stored| stored.0 == *kind));
        same.map(|(_, name, rest)| (name, rest)).ok_or(unloadable(OTHER_KIND))
    }
}

impl Drill<'_> {
    pub fn run(&self, chooser: Chooser) -> Result<usize, ZoneError> {
        let Self { zone, source, .. } = *self;
        if chooser == Chooser::Zone {
            require_allowed(Here::of(zone), source, allowed::Use::Drill)?;
        }
        let own_test = ReadOptions { drill: source.reading.drill.clone(), ..ReadOptions::default() };
        if let Some(what) = allowed::first_not_allowed(zone.home.dir(), source.id, &own_test)? {
            return Err(ZoneError::NotAllowed { path: source_path(source), what });
        }
        kind_of(&self.source.path).drill(self)
    }

    /// Runs the source's own test, if it has one.
    pub(super) fn own_test(&self, socket: &Path, console: Option<&Path>) -> Option<Result<(), WorkloadError>> {
        let text = self.source.reading.drill.as_ref()?;
        let mut shell = strict_shell();
        // Without any output, the limit of its silence is that of its time.
        shell
            .args(["-c", &format!(r"exec >&2; {text}")])
            .env("ZONEWARD_SOCKET", socket)
            .env("ZONEWARD_SOURCE", source_path(self.source));
        shell.envs(console.map(|path| ("ZONEWARD_CONSOLE", path)));
        Some(Tool::start("--drill", &mut shell, &self.patience).and_then(|test| test.close_input().text()).map(drop))
    }
}
