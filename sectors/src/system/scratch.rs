//! Temporary files for data that outgrows its limit in memory.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::path::Path;

use crate::{crypto, fsx, ids};

pub(crate) fn unique_name() -> String {
    let mut random = [0; 12];
    crypto::fill_random(&mut random);
    ids::hex(&random)
}

/// Creates a file without a name in `dir`. Closing it frees its space.
pub fn file(dir: &Path) -> io::Result<File> {
    fsx::create_dir_all(dir, 0o700)?;
    let path = dir.join(unique_name());
    let file = fsx::create_new(&path, 0o600)?;
    fsx::remove_file(&path)?;
    Ok(file)
}

/// Reads a range of a file. Several sections can share the file, because none moves its position.
pub(crate) struct FileSection<'a> {
    file: &'a File,
    left: Range<u64>,
}

impl<'a> FileSection<'a> {
    pub fn buffered(file: &'a File, range: Range<u64>) -> BufReader<Self> {
        BufReader::with_capacity(32 << 10, Self { file, left: range })
    }
}

impl Read for FileSection<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = (self.left.end - self.left.start).min(buf.len() as u64) as usize;
        fsx::read_exact_at(self.file, &mut buf[..len], self.left.start)?;
        self.left.start += len as u64;
        Ok(len)
    }
}
