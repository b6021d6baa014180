//! The files of a database server in one checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::de::DeserializeOwned;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::restore::SequentialFileReader;
use zoneward_sectors::tree::extents::{Extents, ExtentsBuilder};
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::log_archive::layout::{LogLayout, MARKS};
use super::log_archive::mark::LogMark;
use super::server::DatabaseServer;
use super::{DatabaseAbout, DatabaseEngine, Result, TABLES, Tables, engine_of};
use crate::kinds::shapes::dump::DumpMember;
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, unexpected};
use crate::kinds::shared::workload::{ABOUT, ContentStream};

/// Bytes that are fetched before a tool asks for them.
const AHEAD_LEN: u64 = 16 << 20;

pub struct StoredDump {
    pub(super) engine: &'static dyn DatabaseEngine,
    pub(super) about: DatabaseAbout,
    /// The node that reads it.
    pub(super) node: NodeId,
    /// The files of a history, and the time up to which it is replayed.
    pub(super) layout: LogLayout,
    pub(super) until_ms: Option<u64>,
    files: BTreeMap<Vec<u8>, Extents>,
    /// Instead of files: a test instance, which is dumped for each read.
    of_copy: Option<OfCopy>,
    opener: Arc<SectorOpener>,
    key: [u8; 32],
    /// Counts the bytes that were read, for a display of progress.
    read: Arc<AtomicU64>,
}

struct OfCopy {
    server: DatabaseServer,
    tables: Tables,
    paths: BTreeSet<String>,
}

impl StoredDump {
    pub fn open(
        zone: &Zone,
        checkpoint: &Checkpoint,
        source: &Source,
        read: Arc<AtomicU64>,
    ) -> Result<Self, ZoneError> {
        let of_source = |e: WorkloadError| e.of(&source.path);
        let engine = engine_of(source).map_err(of_source)?;
        let opener = Arc::new(zone.opener());
        let task = checkpoint.tasks.iter().find(|task| task.source == source.id);
        let mut files = BTreeMap::new();
        let mut layout = LogLayout::default();
        for entry in zone.catalogs(&opener).entries(task.map_or(&[][..], |task| &task.layers))? {
            let entry = entry?;
            layout.see(&entry);
            files.insert(entry.path, entry.extents);
        }
        let until_ms = task.and_then(|task| Some(task.base.as_ref()?.log?.until_ms));
        let key = *zone.keys().fingerprint_key();
        let stored = Self {
            engine,
            about: DatabaseAbout::default(),
            node: zone.node(),
            layout,
            until_ms,
            files,
            of_copy: None,
            opener,
            key,
            read,
        };
        Ok(Self { about: stored.json(ABOUT).map_err(of_source)?, ..stored })
    }

    /// A dump of some databases of a test instance, as if it were stored.
    pub(super) fn dump_of(&self, copy: &DatabaseServer, databases: &BTreeSet<String>) -> Result<Self> {
        let about = self.engine.about(copy, databases)?;
        let paths = self.engine.members(copy, &about)?.into_iter().map(|member| member.path).collect();
        let of_copy = Some(OfCopy { server: copy.clone(), tables: self.engine.tables(copy, databases)?, paths });
        let (layout, files, read) = Default::default();
        Ok(Self { about, layout, files, of_copy, opener: self.opener.clone(), read, ..*self })
    }

    pub(super) fn is_of_copy(&self) -> bool {
        self.of_copy.is_some()
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.files.contains_key(path.as_bytes()) || self.of_copy.as_ref().is_some_and(|copy| copy.paths.contains(path))
    }

    pub(super) fn paths_in(&self, folder: &str) -> impl Iterator<Item = &str> {
        let paths = self.files.keys().filter_map(|path| str::from_utf8(path).ok());
        paths.filter(move |path| path.split_once('/').is_some_and(|(top, _)| top == folder))
    }

    fn extents(&self, path: &str) -> Result<&Extents> {
        self.files.get(path.as_bytes()).ok_or_else(|| WorkloadError::Failed(t!("its checkpoint has no file {path}")))
    }

    pub(super) fn read(&self, path: &str) -> Result<ContentStream> {
        let members = self.of_copy.as_ref().map(|copy| self.engine.members(&copy.server, &self.about)).transpose()?;
        let member = members.into_iter().flatten().find(|member| member.path == path);
        match member.map(DumpMember::content).transpose()?.flatten() {
            Some(content) => Ok(content),
            None => Ok(self.content(self.extents(path)?.clone())),
        }
    }

    /// Several stored files as one. Thousands of short ones then share their requests.
    pub(super) fn read_all(&self, paths: impl IntoIterator<Item = impl AsRef<str>>) -> Result<ContentStream> {
        let mut all = ExtentsBuilder::default();
        for path in paths {
            self.extents(path.as_ref())?.iter().try_for_each(|extent| extent.map(|extent| all.push(extent)))?;
        }
        Ok(self.content(all.finish()))
    }

    fn content(&self, extents: Extents) -> ContentStream {
        let pieces = SequentialFileReader::new(self.opener.clone(), self.key, extents, AHEAD_LEN);
        let read = self.read.clone();
        Box::new(JoinedReader::new(pieces.map(move |piece| {
            let piece = piece?;
            read.fetch_add(piece.len() as u64, Ordering::Relaxed);
            Ok(Cursor::new(piece))
        })))
    }

    pub(super) fn text(&self, path: &str) -> Result<String> {
        Ok(io::read_to_string(self.read(path)?.take(ANSWER_LEN_MAX))?)
    }

    fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_str(&self.text(path)?).map_err(|e| WorkloadError::Failed(t!("{path}: {e}")))
    }

    /// The databases with their tables. A history names those of its last backup.
    pub fn databases(&self) -> Result<Tables> {
        let mut tables = self.tables()?;
        Ok(self.about.databases.keys().map(|name| (name.clone(), tables.remove(name).unwrap_or_default())).collect())
    }

    pub fn marks(&self) -> Result<Vec<LogMark>> {
        let parse = |line: String| LogMark::parse(&line).ok_or_else(|| unexpected(MARKS));
        let lines = BufReader::new(self.read_all(self.paths_in(MARKS))?).lines();
        let mut marks = lines.map(|line| parse(line?)).collect::<Result<Vec<_>>>()?;
        marks.sort();
        Ok(marks)
    }

    pub(super) fn tables(&self) -> Result<Tables> {
        match &self.of_copy {
            Some(copy) => Ok(copy.tables.clone()),
            None if self.has(TABLES) => self.json(TABLES),
            None => Ok(Tables::new()),
        }
    }
}
