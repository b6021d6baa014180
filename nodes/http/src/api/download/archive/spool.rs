//! An archive ends with lists that grow with its files. A spool keeps such a list in memory while it is short, and then
//! in a temporary file.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use zoneward_sectors::fsx;
use zoneward_sectors::system::{free_space, scratch};

/// Bytes that are read back at once.
const PIECE_LEN: u64 = 256 << 10;

pub struct ArchiveSpool {
    folder: PathBuf,
    memory_max: usize,
    /// The beginning of the list, and its length.
    file: Option<File>,
    file_len: u64,
    rest: Vec<u8>,
}

impl ArchiveSpool {
    pub fn new(folder: PathBuf, memory_max: usize) -> Self {
        Self { folder, memory_max, file: None, file_len: 0, rest: Vec::new() }
    }

    pub fn len(&self) -> u64 {
        self.file_len + self.rest.len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.rest.len() + bytes.len() > self.memory_max {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(scratch::file(&self.folder)?),
            };
            free_space::write_at(file, &self.rest, self.file_len)?;
            self.file_len += self.rest.len() as u64;
            self.rest.clear();
        }
        self.rest.extend_from_slice(bytes);
        Ok(())
    }

    /// Hands out all bytes, in order.
    pub fn read(&self, mut take: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if let Some(file) = &self.file {
            let mut piece = Vec::new();
            for at in (0..self.file_len).step_by(PIECE_LEN as usize) {
                piece.resize(PIECE_LEN.min(self.file_len - at) as usize, 0);
                fsx::read_exact_at(file, &mut piece, at)?;
                take(&piece)?;
            }
        }
        take(&self.rest)
    }
}
