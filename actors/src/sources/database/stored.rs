//! The files of a database server in one checkpoint.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use zoneward_consensus::model::{Checkpoint, Source};
use zoneward_sectors::extents::Extents;
use zoneward_sectors::restore::InOrder;

use super::{About, Engine, Result, TABLES, Tables, engine_of};
use crate::sources::tool::ANSWER_LEN_MAX;
use crate::sources::workload::ABOUT;
use crate::zone::Zone;
use crate::zone::copy_reader::Opener;
use crate::zone::errors::{WorkloadError, ZoneError};
use std::sync::atomic::{AtomicU64, Ordering};
use zoneward_sectors::ids::NodeId;

/// Bytes that are fetched before a tool asks for them.
const AHEAD_LEN: u64 = 16 << 20;

pub struct Stored {
    pub(super) engine: &'static dyn Engine,
    pub(super) about: About,
    /// The device that reads it.
    pub(super) node: NodeId,
    files: BTreeMap<Vec<u8>, Extents>,
    opener: Arc<Opener>,
    key: [u8; 32],
    /// Counts the bytes that were read, for a display of progress.
    read: Arc<AtomicU64>,
}

impl Stored {
    pub fn open(
        zone: &Zone,
        checkpoint: &Checkpoint,
        source: &Source,
        read: Arc<AtomicU64>,
    ) -> Result<Self, ZoneError> {
        let of_source = |e: WorkloadError| e.of(&source.path);
        let (engine, opener) = (engine_of(source).map_err(of_source)?, Arc::new(zone.opener()));
        let layers = checkpoint.tasks.iter().find(|task| task.source == source.id).map_or(&[][..], |task| &task.layers);
        let entries = zone.catalogs(&opener).entries(layers)?;
        let files = entries.map(|entry| entry.map(|e| (e.path, e.extents))).collect::<Result<_, _>>()?;
        let key = *zone.keys().fingerprint_key();
        let stored = Self { engine, about: About::default(), node: zone.node(), files, opener, key, read };
        Ok(Self { about: stored.json(ABOUT).map_err(of_source)?, ..stored })
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.files.contains_key(path.as_bytes())
    }

    pub(super) fn read(&self, path: &str) -> Result<impl Read + Send + use<>> {
        let extents = self
            .files
            .get(path.as_bytes())
            .ok_or_else(|| WorkloadError::Failed(format!("its backup has no file {path}")))?;
        let (pieces, read) =
            (InOrder::new(self.opener.clone(), self.key, extents.clone(), AHEAD_LEN), self.read.clone());
        Ok(Joined::new(pieces.map(move |piece| {
            let piece = piece?;
            read.fetch_add(piece.len() as u64, Ordering::Relaxed);
            Ok(Cursor::new(piece))
        })))
    }

    pub(super) fn text(&self, path: &str) -> Result<String> {
        Ok(io::read_to_string(self.read(path)?.take(ANSWER_LEN_MAX))?)
    }

    fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_str(&self.text(path)?).map_err(|e| WorkloadError::Failed(format!("{path}: {e}")))
    }

    pub(super) fn tables(&self) -> Result<Tables> {
        if self.has(TABLES) { self.json(TABLES) } else { Ok(Tables::new()) }
    }
}

/// Several readers as one. Each is made when the one before has ended.
pub(super) struct Joined<I, R> {
    later: std::iter::Fuse<I>,
    current: Option<R>,
}

impl<I: Iterator<Item = Result<R>>, R: Read> Joined<I, R> {
    pub fn new(readers: I) -> Self {
        Self { later: readers.fuse(), current: None }
    }
}

impl<I: Iterator<Item = Result<R>>, R: Read> Read for Joined<I, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut len = 0;
        while len < buf.len() {
            match self.current.as_mut().map_or(Ok(0), |reader| reader.read(&mut buf[len..]))? {
                0 => self.current = self.later.next().transpose()?,
                more => len += more,
            }
            if self.current.is_none() {
                break;
            }
        }
        Ok(len)
    }
}
