//! Reads the content of one file from its start to its end, several windows ahead.
//!
//! A window is read in the order in which its content is stored, so a frame with many short extents is opened once.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::thread::JoinHandle;

use super::{NoCopy, OpenSectors, open_frames};
use crate::crypto::keyed_fingerprint;
use crate::entry::Extent;
use crate::sector_reader::{SEGMENTS_AHEAD, SectorReadError, SectorReader};

/// Bytes of a window, for each sector that it needs: each costs at least a segment.
const WINDOW_LEN: u64 = 4 << 20;
const WINDOW_LEN_MAX: u64 = 16 << 20;
/// Tar bytes that are opened at once, about, and the longest gap among them.
const READ_LEN: u64 = 4 << 20;
const READ_GAP: u64 = 1 << 20;

/// The bytes of a window up to the first extent that cannot be had, and the reason for that.
type Window = (Vec<u8>, Option<NoCopy>);

/// The pieces of a file. Each extent is compared with its fingerprint before it is handed out.
pub struct InOrder {
    sectors: Arc<dyn OpenSectors + Send>,
    key: [u8; 32],
    /// The extents that no window has yet.
    rest: VecDeque<Extent>,
    /// The windows that are being read, and their lengths.
    windows: VecDeque<(JoinHandle<Window>, u64)>,
    ahead: u64,
    failure: Option<NoCopy>,
}

impl std::fmt::Debug for InOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InOrder")
    }
}

impl InOrder {
    /// Reads about `ahead` bytes before they are asked for. `key` is that of fingerprints.
    pub fn new(sectors: Arc<dyn OpenSectors + Send>, key: [u8; 32], extents: Vec<Extent>, ahead: u64) -> Self {
        Self { sectors, key, rest: extents.into(), windows: VecDeque::new(), ahead, failure: None }
    }

    fn begin_window(&mut self) -> Result<(), NoCopy> {
        let (mut stretches, mut sectors, mut len) = (Vec::new(), HashSet::new(), 0);
        while len < (WINDOW_LEN * sectors.len() as u64).clamp(WINDOW_LEN, WINDOW_LEN_MAX)
            && let Some(extent) = self.rest.pop_front()
        {
            len += match extent {
                Extent::Hole(n) if n > WINDOW_LEN => {
                    self.rest.push_front(Extent::Hole(n - WINDOW_LEN));
                    WINDOW_LEN
                }
                Extent::Hole(n) => n,
                Extent::Data { sector, offset, len: n, fingerprint } => {
                    sectors.insert(sector);
                    stretches.push(Stretch { sector, offset, len: n, fingerprint, at: len as usize });
                    n
                }
            };
        }
        let (sectors, key) = (self.sectors.clone(), self.key);
        let read = move || read_window(&*sectors, &key, stretches, len as usize);
        let thread = std::thread::Builder::new().name("content".into()).spawn(read);
        self.windows.push_back((thread.map_err(|e| local(format!("a thread cannot be started: {e}")))?, len));
        Ok(())
    }

    fn next_window(&mut self) -> Result<Option<Window>, NoCopy> {
        while !self.rest.is_empty() && self.windows.iter().map(|(_, len)| len).sum::<u64>() < self.ahead.max(1) {
            self.begin_window()?;
        }
        let joined = self.windows.pop_front().map(|(thread, _)| thread.join());
        joined.transpose().map_err(|_| local("a reading thread ended unexpectedly".into()))
    }
}

fn local(why: String) -> NoCopy {
    NoCopy { why, damage: false, owner_only: false }
}

impl Iterator for InOrder {
    type Item = Result<Vec<u8>, NoCopy>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(failure) = self.failure.take() {
            return Some(Err(failure));
        }
        let (bytes, failure) = self.next_window().unwrap_or_else(|e| Some((Vec::new(), Some(e))))?;
        if failure.is_some() {
            self.rest.clear();
            self.windows.clear();
        }
        self.failure = failure;
        if bytes.is_empty() { self.next() } else { Some(Ok(bytes)) }
    }
}

/// An extent, and where it begins in its window.
struct Stretch {
    sector: u32,
    offset: u64,
    len: u64,
    fingerprint: [u8; 32],
    at: usize,
}

fn read_window(sectors: &dyn OpenSectors, key: &[u8; 32], mut stretches: Vec<Stretch>, len: usize) -> Window {
    stretches.sort_unstable_by_key(|s| (s.sector, s.offset));
    let (mut out, mut failures) = (vec![0; len], Vec::new());
    for all in stretches.chunk_by(|a, b| a.sector == b.sector) {
        let reader = match sectors.open(all[0].sector) {
            Ok(reader) => reader,
            Err(no) => {
                failures.extend(all.iter().map(|s| s.at).min().map(|at| (at, no)));
                continue;
            }
        };
        let reads = neighbours(all);
        let mut segments: Vec<u64> = reads.iter().flat_map(|some| reader.segments_of(range(some))).collect();
        segments.dedup();
        let _ahead = reader.announce(segments.into_iter(), SEGMENTS_AHEAD);
        for some in reads {
            if read(&reader, key, some, &mut out).is_err() {
                let failed = |s: &Stretch| Some((s.at, read_any(sectors, reader.clone(), key, s, &mut out).err()?));
                failures.extend(some.iter().filter_map(failed));
            }
        }
    }
    let Some((at, no)) = failures.into_iter().min_by_key(|(at, _)| *at) else { return (out, None) };
    out.truncate(at);
    (out, Some(no))
}

/// Splits sorted stretches into those that are read together.
fn neighbours(mut rest: &[Stretch]) -> Vec<&[Stretch]> {
    let mut all = Vec::new();
    while let Some(first) = rest.first() {
        let is_far =
            |w: &[Stretch]| w[1].offset - first.offset >= READ_LEN || w[1].offset - w[0].offset > w[0].len + READ_GAP;
        let (some, after) = rest.split_at(rest.windows(2).position(is_far).map_or(rest.len(), |i| i + 1));
        all.push(some);
        rest = after;
    }
    all
}

/// The range of the tar stream that sorted stretches lie in.
fn range(some: &[Stretch]) -> std::ops::Range<u64> {
    some.first().map_or(0, |s| s.offset)..some.iter().map(|s| s.offset.saturating_add(s.len)).max().unwrap_or(0)
}

fn read(reader: &SectorReader, key: &[u8; 32], some: &[Stretch], out: &mut [u8]) -> Result<(), SectorReadError> {
    let range = range(some);
    let (tar, start) = open_frames(reader, range.start, range.end)?;
    some.iter().try_for_each(|s| {
        let content = &tar[(s.offset - start) as usize..][..s.len as usize];
        out[s.at..][..content.len()].copy_from_slice(content);
        if keyed_fingerprint(key, content) == s.fingerprint { Ok(()) } else { Err(SectorReadError::Fingerprint) }
    })
}

/// Reads one stretch in whatever way is left.
fn read_any(
    sectors: &dyn OpenSectors,
    mut reader: Arc<SectorReader>,
    key: &[u8; 32],
    stretch: &Stretch,
    out: &mut [u8],
) -> Result<(), NoCopy> {
    // Each failure takes a way out: there is an end.
    while let Err(e) = read(&reader, key, std::slice::from_ref(stretch), out) {
        reader = sectors.after_failure(stretch.sector, &reader, &e)?;
    }
    Ok(())
}
