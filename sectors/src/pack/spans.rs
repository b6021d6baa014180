//! Finds the stretches of a file that hold data.

use std::fs::File;
use std::io;

use rustix::fs::{SeekFrom, seek};

/// The start and the end of a stretch.
pub(super) type Span = (u64, u64);

/// The stretches of a file, ascending. They end after an error.
pub(super) struct Spans<'a> {
    file: &'a File,
    size: u64,
    at: u64,
    /// The last one that was found. The next one may still join it.
    held: Option<Span>,
}

impl<'a> Spans<'a> {
    pub fn of(file: &'a File, size: u64) -> Self {
        Self { file, size, at: 0, held: None }
    }

    /// Leaves out those before the end of a span.
    pub fn from(self, at: u64) -> Self {
        Self { at, ..self }
    }

    fn find(&mut self) -> io::Result<Option<Span>> {
        while self.at < self.size {
            let (start, end) = match seek(self.file, SeekFrom::Data(self.at)) {
                Ok(start) if start >= self.size => break,
                Ok(start) => (start, seek(self.file, SeekFrom::Hole(start))?),
                Err(rustix::io::Errno::NXIO) => break,
                // A file system that knows no holes: all of it is data.
                Err(_) => (self.at, self.size),
            };
            // GNU tar looks for every stretch at a new block: all but the last must be whole blocks, so they are rounded
            // outwards, into the zeros around them, and joined where they then touch.
            let (start, end) = (start / 512 * 512, end.max(start + 1).next_multiple_of(512).min(self.size));
            self.at = end;
            match &mut self.held {
                Some((_, last)) if *last >= start => *last = end,
                Some(held) => return Ok(Some(std::mem::replace(held, (start, end)))),
                None => self.held = Some((start, end)),
            }
        }
        self.at = self.size;
        Ok(self.held.take())
    }
}

impl Iterator for Spans<'_> {
    type Item = io::Result<Span>;

    fn next(&mut self) -> Option<Self::Item> {
        self.find().inspect_err(|_| (self.at, self.held) = (self.size, None)).transpose()
    }
}

/// Splits a span at the file's former end, so that its old content falls into the same chunks again.
pub(super) fn split((start, end): Span, at: u64) -> impl Iterator<Item = Span> {
    let at = at.clamp(start, end);
    [(start, at), (at, end)].into_iter().filter(|(start, end)| start < end)
}
