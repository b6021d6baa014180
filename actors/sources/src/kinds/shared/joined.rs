//! Reads several streams as one.

use std::io::{self, Read};

use zoneward_zone::errors::WorkloadError;

/// Several readers as one. Each is made when the one before has ended.
pub(crate) struct JoinedReader<I, R> {
    later: std::iter::Fuse<I>,
    current: Option<R>,
}

impl<I: Iterator<Item = Result<R, WorkloadError>>, R: Read> JoinedReader<I, R> {
    pub fn new(readers: I) -> Self {
        Self { later: readers.fuse(), current: None }
    }
}

impl<I: Iterator<Item = Result<R, WorkloadError>>, R: Read> Read for JoinedReader<I, R> {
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
