//! The last resort when catalog, index and seek table are lost: finds the tar members of a raw sector by reading it
//! from its start.
//!
//! A destroyed segment leaves a *gap*. Behind it, the search goes on at the next zstd frame, and then at the next tar
//! header. But that header may be inside a tar file that the user had stored, and carry the name of a real file. So
//! members are judged in *runs*, from one such header to the next break. A run behind a gap is trusted only if it
//! reaches the sector's index. If it ends in another gap, it is [`SalvageOrigin::Uncertain`]. Any other is dropped.

use std::collections::BTreeMap;
use std::io::{self, Read};

use zstd::stream::raw::{Decoder, Operation};

use crate::format::pax::{TarMember, TarReader};

const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The magic string of a tar header, and its offset in the header.
const TAR_MAGIC: &[u8; 8] = b"ustar\x0000";
const TAR_MAGIC_AT: usize = 257;
const STEP_LEN: usize = 1 << 17;
const LAST_MEMBER: &[u8] = b".zoneward/index.json";

/// Returns the plaintext of a segment, or `None` if it is damaged in every copy.
pub type Segments<'a> = &'a dyn Fn(u64) -> io::Result<Option<Vec<u8>>>;
/// Gets a member, and may read its content. That fails at a gap.
pub type MemberVisitor<'a> =
    &'a mut dyn FnMut(&TarMember, SalvageOrigin, &mut TarReader<&mut SalvageStream<'_>>) -> io::Result<()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SalvageOrigin {
    Sector,
    /// It is between two gaps, so it may be a member of a tar file that the sector holds.
    Uncertain,
}

type Runs = BTreeMap<u64, SalvageOrigin>;

/// The tar bytes up to the next gap.
pub struct SalvageStream<'a> {
    segments: Segments<'a>,
    unread: std::ops::Range<u64>,
    raw: Vec<u8>,
    raw_at: usize,
    /// `None` in a gap.
    decoder: Option<Decoder<'static>>,
    tar: Vec<u8>,
    tar_at: usize,
    /// A failure of `segments`, which ends the walk.
    failure: Option<io::Error>,
}

impl SalvageStream<'_> {
    /// `false` at a damaged segment, and at the end.
    fn next_segment(&mut self) -> bool {
        let read = match self.unread.next() {
            Some(segment) => (self.segments)(segment),
            None => Ok(None),
        };
        self.raw = match read {
            Ok(plaintext) => plaintext.unwrap_or_default(),
            Err(e) => {
                self.failure = Some(e);
                self.unread = 0..0;
                Vec::new()
            }
        };
        self.raw_at = 0;
        !self.raw.is_empty()
    }

    /// Adds bytes to `tar`. `false` in a gap.
    fn fill(&mut self) -> bool {
        self.tar.drain(..std::mem::take(&mut self.tar_at));
        let had = self.tar.len();
        while let Some(mut decoder) = self.decoder.take() {
            self.tar.resize(had + STEP_LEN, 0);
            let step = decoder.run_on_buffers(&self.raw[self.raw_at..], &mut self.tar[had..]);
            match step {
                Ok(step) => {
                    self.tar.truncate(had + step.bytes_written);
                    self.raw_at = (self.raw_at + step.bytes_read).min(self.raw.len());
                    let needs_input = self.tar.len() <= had && self.raw_at >= self.raw.len();
                    if !needs_input || self.next_segment() {
                        self.decoder = Some(decoder);
                    }
                }
                Err(_) => {
                    self.tar.truncate(had);
                    // Skip a byte, so that the search for a frame does not find the same place again.
                    self.raw_at = (self.raw_at + 1).min(self.raw.len());
                }
            }
            if self.tar.len() > had {
                return true;
            }
        }
        false
    }

    /// Resumes at the next frame after a gap. `false` at the end.
    fn next_frame(&mut self) -> io::Result<bool> {
        self.tar = Vec::new();
        self.tar_at = 0;
        loop {
            if let Some(skipped) = self.raw[self.raw_at..].windows(4).position(|bytes| bytes == FRAME_MAGIC) {
                self.decoder = Some(Decoder::new()?);
                self.raw_at += skipped;
                return Ok(true);
            }
            if !self.next_segment() && self.unread.is_empty() {
                return match self.failure.take() {
                    Some(e) => Err(e),
                    None => Ok(false),
                };
            }
        }
    }

    /// Resumes at the next thing that looks like a tar header. `false` at the end.
    fn next_header(&mut self) -> io::Result<bool> {
        loop {
            let rest = self.tar.get(self.tar_at + TAR_MAGIC_AT..).unwrap_or_default();
            if let Some(skipped) = rest.windows(TAR_MAGIC.len()).position(|bytes| bytes == TAR_MAGIC) {
                self.tar_at += skipped;
                return Ok(true);
            }
            self.tar_at += rest.len().saturating_sub(TAR_MAGIC.len());
            if !self.fill() && !self.next_frame()? {
                return Ok(false);
            }
        }
    }
}

impl Read for SalvageStream<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.tar_at == self.tar.len() {
            self.fill();
        }
        let len = (&self.tar[self.tar_at..]).read(buf)?;
        self.tar_at += len;
        Ok(len)
    }
}

/// Judges a run of members by how it ended. `None`: it is a tar inside a stored file, because it has its own end marker
/// before the sector's index, or breaks without a gap.
fn origin_of_run(reaches_index: bool, has_end_marker: bool, is_at_gap: bool) -> Option<SalvageOrigin> {
    if reaches_index {
        Some(SalvageOrigin::Sector)
    } else if is_at_gap && !has_end_marker {
        Some(SalvageOrigin::Uncertain)
    } else {
        None
    }
}

/// Walks the runs of members, and visits those that are `wanted`. Returns those that may be the sector's own.
fn walk(segments: Segments<'_>, count: u64, wanted: &Runs, take: MemberVisitor<'_>) -> io::Result<Runs> {
    let mut stream = SalvageStream {
        segments,
        unread: 0..count,
        raw: Vec::new(),
        raw_at: 0,
        decoder: Some(Decoder::new()?),
        tar: Vec::new(),
        tar_at: 0,
        failure: None,
    };
    let mut own = Runs::new();
    for run in 0.. {
        let mut reader = TarReader::new(&mut stream);
        let mut reaches_index = false;
        let has_end = loop {
            match reader.next_member() {
                Ok(Some(member)) => {
                    reaches_index = member.name == LAST_MEMBER;
                    if let Some(origin) = wanted.get(&run) {
                        take(&member, *origin, &mut reader)?;
                    }
                }
                end => break end.is_ok(),
            }
        };
        if let Some(origin) = origin_of_run(reaches_index, has_end, stream.decoder.is_none()) {
            own.insert(run, origin);
        }
        if !stream.next_header()? {
            break;
        }
    }
    Ok(own)
}

/// Visits each member whose header is intact. A sector with a gap is read twice.
pub fn members(segments: Segments<'_>, count: u64, take: MemberVisitor<'_>) -> io::Result<()> {
    let mut later = walk(segments, count, &Runs::from([(0, SalvageOrigin::Sector)]), take)?;
    later.remove(&0);
    if !later.is_empty() {
        walk(segments, count, &later, take)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{frames, pax};

    const SEGMENT_LEN: usize = 5000;

    fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut tar = Vec::new();
        for (name, content) in files {
            pax::append_simple(&mut tar, name, content.len() as u64);
            tar.extend(*content);
            tar.resize(tar.len() + pax::padding(content.len() as u64), 0);
        }
        pax::finish(&mut tar);
        tar
    }

    #[test]
    fn a_run_counts_if_it_reaches_the_index_or_breaks_at_a_gap() {
        let cases = [
            (true, true, false, Some(SalvageOrigin::Sector)),
            (true, false, true, Some(SalvageOrigin::Sector)),
            (false, false, true, Some(SalvageOrigin::Uncertain)),
            (false, false, false, None),
            (false, true, true, None),
            (false, true, false, None),
        ];
        for (n, (reaches_index, has_end_marker, is_at_gap, expected)) in cases.into_iter().enumerate() {
            assert_eq!(origin_of_run(reaches_index, has_end_marker, is_at_gap), expected, "case {n}");
        }
    }

    #[test]
    fn members_between_two_gaps_are_uncertain() {
        let inner = tar(&[("x", &[9; 12_000]), ("a", b"an older a"), ("y", &[9; 12_000])]);
        let mut raw = Vec::new();
        tar(&[("a", b"a"), ("old.tar", &inner)]).chunks(1111).for_each(|frame| frames::store(frame, &mut raw));
        let segments = |i| Ok(raw.chunks(SEGMENT_LEN).nth(i as usize).filter(|_| i != 1).map(<[u8]>::to_vec));
        let mut origins = Vec::new();
        members(&segments, 5, &mut |member, origin, _| {
            origins.extend((member.name == b"a").then_some(origin));
            Ok(())
        })
        .unwrap();
        assert_eq!(origins, [SalvageOrigin::Sector, SalvageOrigin::Uncertain]);
    }

    #[test]
    fn a_gap_costs_what_it_hits_and_a_stored_tar_gives_no_members() {
        let inner = tar(&[("a", &[9; 9000]), ("b", b"an older b"), ("c", b"an older c")]);
        let files: [(&str, &[u8]); 5] = [
            ("a", &[1; 3000]),
            ("old.tar", &inner),
            ("b", &[2; 9000]),
            ("c", &[3; 3000]),
            (".zoneward/index.json", b"{}"),
        ];
        let mut raw = Vec::new();
        tar(&files).chunks(1111).for_each(|frame| frames::store(frame, &mut raw));
        let count = raw.len().div_ceil(SEGMENT_LEN) as u64;
        let without = |lost: u64| {
            let mut found = String::new();
            let segments = |i| Ok(raw.chunks(SEGMENT_LEN).nth(i as usize).filter(|_| i != lost).map(<[u8]>::to_vec));
            members(&segments, count, &mut |member, _, reader| {
                let mut content = vec![0; member.size as usize];
                if reader.read_content(&mut content).is_ok() {
                    assert!(
                        files.iter().any(|(name, own)| name.as_bytes() == member.name && *own == content),
                        "{lost}"
                    );
                    found.push(member.name[0].into());
                }
                Ok(())
            })
            .unwrap();
            found
        };
        assert_eq!(
            Vec::from_iter((0..=count).map(without)),
            ["bc.", "abc.", "abc.", "ac.", "aoc.", "ao.", "aob", "aobc."]
        );
    }
}
