//! Read-ahead for a program that goes through a large file in order.
//!
//! Single small reads would each wait for the target. After a megabyte of sequential reads, the file is streamed
//! instead. This only saves time: a read that the stream cannot answer goes the ordinary way, which also reports any
//! error.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use zoneward_sectors::restore::SequentialFileReader;
use zoneward_sectors::tree::entry::Extent;

use super::IndexedFile;
use crate::state::frozen_zone::FrozenZone;

/// Bytes that a program reads in order before anything is read ahead.
const STREAK_LEN: u64 = 1 << 20;
/// The kernel's reads arrive out of order by up to this many bytes.
const NEAR: u64 = 1 << 20;
/// Bytes that a stream reads ahead.
const AHEAD_LEN: u64 = 32 << 20;
/// Bytes of a file whose extents are looked up at once.
const STREAM_LEN: u64 = 512 << 20;
/// Files that are read ahead at once.
const FILES_MAX: usize = 2;

/// The large files that were read last, by inode number. The newest is first.
#[derive(Default)]
pub(super) struct FileReadAhead(Mutex<VecDeque<(u64, Arc<Mutex<Reading>>)>>);

#[derive(Default)]
struct Reading {
    /// The part of the file that was read in order.
    streak: Range<u64>,
    stream: Option<Stream>,
}

struct Stream {
    rest: SequentialFileReader,
    pieces: VecDeque<Bytes>,
    /// The part of the file that the pieces hold.
    held: Range<u64>,
}

impl FileReadAhead {
    /// The bytes of a range of a file, if they were read ahead.
    pub fn read(&self, still: &FrozenZone, ino: u64, file: &dyn IndexedFile, range: Range<u64>) -> Option<Bytes> {
        if file.size() < 8 * STREAK_LEN || range.is_empty() {
            return None;
        }
        let reading = self.reading(ino);
        let Reading { streak, stream } = &mut *reading.lock();
        let has_jumped = range.start.abs_diff(streak.end) > NEAR + (range.end - range.start);
        if has_jumped {
            *streak = range;
            *stream = None;
            return None;
        }
        streak.end = streak.end.max(range.end);
        if stream.is_none() && streak.end - streak.start >= STREAK_LEN {
            *stream = Stream::begin(still, file, range.start);
        }
        let running = stream.as_mut()?;
        if range.start < running.held.start {
            return None;
        }
        let read = running.read(range.clone());
        if read.is_none() {
            *streak = range;
            *stream = None;
        }
        read
    }

    fn reading(&self, ino: u64) -> Arc<Mutex<Reading>> {
        let mut all = self.0.lock();
        let known = match all.iter().position(|(of, _)| *of == ino) {
            Some(at) => all.remove(at),
            None => None,
        };
        let reading = known.map(|(_, reading)| reading).unwrap_or_default();
        all.truncate(FILES_MAX - 1);
        all.push_front((ino, reading.clone()));
        reading
    }
}

impl Stream {
    fn begin(still: &FrozenZone, file: &dyn IndexedFile, at: u64) -> Option<Self> {
        let stretches = file.stretches(at).ok()?.map_while(Result::ok);
        let stretches: Vec<_> = stretches.take_while(|s| s.start < at.saturating_add(STREAM_LEN)).collect();
        let first = stretches.first()?.start;
        let mut extents: Vec<_> = stretches.iter().map(|s| s.extent).collect();
        // A hole may have begun terabytes before.
        let start = match &mut extents[0] {
            Extent::Hole(len) => {
                *len -= at - first;
                at
            }
            _ => first,
        };
        let rest =
            SequentialFileReader::new(Arc::new(still.opener()), *still.fingerprint_key(), extents.into(), AHEAD_LEN);
        Some(Self { rest, pieces: VecDeque::new(), held: start..start })
    }

    /// `None` at the stream's end, and after a failure.
    fn read(&mut self, range: Range<u64>) -> Option<Bytes> {
        while self.held.end < range.end {
            let piece = self.rest.next()?.ok()?;
            self.held.end += piece.len() as u64;
            self.pieces.push_back(Bytes::from_owner(piece));
        }
        // Drop the pieces that even a late read no longer needs.
        while self.held.start + self.pieces.front()?.len() as u64 + NEAR <= range.start {
            self.held.start += self.pieces.pop_front()?.len() as u64;
        }
        let mut parts = Vec::new();
        let mut at = self.held.start;
        for piece in &self.pieces {
            let inside = |offset: u64| offset.saturating_sub(at).min(piece.len() as u64) as usize;
            let part = piece.slice(inside(range.start)..inside(range.end));
            if !part.is_empty() {
                parts.push(part);
            }
            at += piece.len() as u64;
        }
        if parts.len() == 1 { parts.pop() } else { Some(parts.concat().into()) }
    }
}
