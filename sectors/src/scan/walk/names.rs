//! A scan needs the names of each directory in order, and one directory may have more names than memory should hold.
//!
//! So this is an external merge sort. Names beyond a limit go to a temporary file as sorted runs, which are merged at
//! the end. The result comes in batches, and has no name twice.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use crate::system::free_space;
use crate::system::scratch::{self, FileSection};

const BATCH: usize = 1024;

/// Where the names of large directories are sorted.
#[derive(Clone, Debug)]
pub struct NameSpill {
    pub(super) dir: PathBuf,
    /// Bytes that the names of one directory may take in memory.
    pub(super) limit: usize,
}

impl NameSpill {
    pub fn to(dir: PathBuf) -> Self {
        Self { dir, limit: 4 << 20 }
    }

    /// Drops the error's kind, so that `NotFound` never looks as if the scanned directory had vanished.
    fn error(&self, e: io::Error) -> io::Error {
        io::Error::other(t!("it has many entries, and they cannot be sorted in {}: {e}", self.dir.display()))
    }
}

/// A batch of sorted names, each followed by NUL.
pub(super) enum NameBatch {
    Memory(Vec<u8>),
    File(Arc<File>, Range<u64>),
}

impl NameBatch {
    pub fn read(self) -> io::Result<Vec<Vec<u8>>> {
        match self {
            Self::Memory(bytes) => BufRead::split(&bytes[..], 0).collect(),
            Self::File(file, range) => FileSection::buffered(&file, range).split(0).collect(),
        }
    }
}

/// Sorted runs in a temporary file.
struct Runs {
    file: Arc<File>,
    ranges: Vec<Range<u64>>,
}

pub(super) struct NameSorter<'a> {
    spill: Option<&'a NameSpill>,
    /// Names, each followed by NUL, and their ranges.
    arena: Vec<u8>,
    names: Vec<Range<usize>>,
    runs: Option<Runs>,
}

impl<'a> NameSorter<'a> {
    pub fn new(spill: Option<&'a NameSpill>) -> Self {
        Self { spill, arena: Vec::new(), names: Vec::new(), runs: None }
    }

    pub fn push(&mut self, name: &[u8]) -> io::Result<()> {
        let start = self.arena.len();
        self.arena.extend_from_slice(name);
        self.arena.push(0);
        self.names.push(start..self.arena.len());
        let memory = self.arena.len() + size_of_val(&self.names[..]);
        if let Some(spill) = self.spill
            && memory > spill.limit
        {
            self.runs = Some(self.write_run(spill).map_err(|e| spill.error(e))?);
        }
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<Vec<NameBatch>> {
        match self.spill {
            Some(spill) if self.runs.is_some() => {
                self.write_run(spill).and_then(Runs::merge).map_err(|e| spill.error(e))
            }
            _ => Ok(self.sorted().map(NameBatch::Memory).collect()),
        }
    }

    /// The names in memory, in batches. A folder that changes while it is listed may give a name twice.
    fn sorted(&mut self) -> impl Iterator<Item = Vec<u8>> {
        let arena = &self.arena;
        let name = move |range: &Range<usize>| &arena[range.clone()];
        self.names.sort_unstable_by_key(name);
        self.names.dedup_by(|a, b| name(a) == name(b));
        self.names.chunks(BATCH).map(move |batch| batch.iter().map(name).collect::<Vec<_>>().concat())
    }

    fn write_run(&mut self, spill: &NameSpill) -> io::Result<Runs> {
        let mut runs = match self.runs.take() {
            Some(runs) => runs,
            None => Runs { file: Arc::new(scratch::file(&spill.dir)?), ranges: Vec::new() },
        };
        let mut end = runs.end();
        for batch in self.sorted() {
            end = runs.write(end, &batch)?;
        }
        runs.ranges.push(runs.end()..end);
        self.arena.clear();
        self.names.clear();
        Ok(runs)
    }
}

impl Runs {
    fn end(&self) -> u64 {
        match self.ranges.last() {
            Some(last) => last.end,
            None => 0,
        }
    }

    /// Returns the end offset.
    fn write(&self, at: u64, bytes: &[u8]) -> io::Result<u64> {
        free_space::write_at(&self.file, bytes, at)?;
        Ok(at + bytes.len() as u64)
    }

    /// Merges the runs, and appends the result to the same file.
    fn merge(self) -> io::Result<Vec<NameBatch>> {
        type Heads = BinaryHeap<Reverse<(Vec<u8>, usize)>>;
        let mut runs: Vec<_> = self.ranges.iter().map(|r| FileSection::buffered(&self.file, r.clone())).collect();
        // The next name of each run that has not ended, the smallest on top.
        let mut heads: Heads = BinaryHeap::new();
        // Reads a run's next name into a buffer that is reused.
        let mut advance = |heads: &mut Heads, run: usize, mut name: Vec<u8>| -> io::Result<()> {
            name.clear();
            if runs[run].read_until(0, &mut name)? > 0 {
                heads.push(Reverse((name, run)));
            }
            Ok(())
        };
        for run in 0..self.ranges.len() {
            advance(&mut heads, run, Vec::new())?;
        }
        let mut batches = Vec::new();
        let mut at = self.end();
        let mut last = Vec::new();
        while !heads.is_empty() {
            let mut batch = Vec::new();
            for _ in 0..BATCH {
                let Some(Reverse((name, run))) = heads.pop() else { break };
                if name != last {
                    batch.extend_from_slice(&name);
                    last.clone_from(&name);
                }
                advance(&mut heads, run, name)?;
            }
            let end = self.write(at, &batch)?;
            batches.push(NameBatch::File(self.file.clone(), at..end));
            at = end;
        }
        Ok(batches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_listed_twice_comes_once() {
        let dir = tempfile::tempdir().unwrap();
        let names: Vec<_> = (1000..2000u32).map(|i| i.to_string().into_bytes()).collect();
        for spill in [None, Some(NameSpill { dir: dir.path().into(), limit: 2000 })] {
            let mut sorter = NameSorter::new(spill.as_ref());
            names.iter().chain(&names).for_each(|name| sorter.push(name).unwrap());
            let batches = sorter.finish().unwrap().into_iter();
            assert_eq!(batches.flat_map(|batch| batch.read().unwrap()).collect::<Vec<_>>(), names);
        }
    }

    #[test]
    fn names_beyond_the_limit_leave_memory_and_come_back_sorted() {
        let dir = tempfile::tempdir().unwrap();
        let spill = NameSpill { dir: dir.path().into(), limit: 2000 };
        let mut names: Vec<_> = (0..5000u32).map(|i| (i * 7919 % 5000).to_string().into_bytes()).collect();
        let mut sorter = NameSorter::new(Some(&spill));
        for name in &names {
            sorter.push(name).unwrap();
            assert!(sorter.arena.len() <= spill.limit);
        }
        let batches = sorter.finish().unwrap();
        assert!(batches.iter().all(|batch| matches!(batch, NameBatch::File(..))));
        assert!(crate::fsx::list(dir.path()).unwrap().is_empty());
        names.sort();
        assert_eq!(batches.into_iter().flat_map(|batch| batch.read().unwrap()).collect::<Vec<_>>(), names);
    }
}
