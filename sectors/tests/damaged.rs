//! Damaged sectors, restored: a file is lost only if some stretch of it is wrong in every copy.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod common;

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, LazyLock};

use common::{Copy, Memory, copy, frame, meta, noise, raw_of};
use proptest::prelude::*;
use zoneward_base::message::Text;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::crypto::keyed_fingerprint;
use zoneward_sectors::extract::ExtractRoot;
use zoneward_sectors::format::encryption::{SectorLayout, Trailer};
use zoneward_sectors::format::frames::{FrameWriter, SeekTable};
use zoneward_sectors::format::leaves::ChunkHash;
use zoneward_sectors::format::sector_reader::{OtherCopies, ReadRecords, SectorReadError, SectorReader, SectorRecords};
use zoneward_sectors::format::sector_writer::{SectorWriter, SkippedHashing};
use zoneward_sectors::limits::{HEADER_LEN, SEGMENT_LEN};
use zoneward_sectors::restore::{NoReadableCopy, OpenSectors, RestoreProgress, RestoreSettings, restore};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Extent, Meta};

const KEY: [u8; 32] = [3; 32];
const SMALL: u8 = 200;
const SMALL_LEN: usize = 20_000;
/// Small files in one frame.
const TOGETHER: u8 = 10;
/// The parts of the large file, each a frame of its own.
const LARGE: std::ops::Range<u8> = 201..204;
const LARGE_PART: usize = 1_000_000;

/// A sector of small files and a large one, and three whole copies of it.
struct Sector {
    table: SeekTable,
    /// Where that is in the raw sector.
    table_at: (u64, u64),
    trailer: Trailer,
    copies: Vec<(Copy, Vec<u8>)>,
    raw: Vec<u8>,
    files: Vec<(Entry, Vec<u8>)>,
}

static SECTOR: LazyLock<Sector> = LazyLock::new(|| {
    let (mut frames, mut files, mut at) = (Vec::new(), Vec::new(), 0);
    let file = |name: String, parts: &[(u64, Vec<u8>)]| {
        let extent = |(offset, content): &(u64, Vec<u8>)| {
            let (len, fingerprint) = (content.len() as u64, keyed_fingerprint(&KEY, content));
            Extent::Data { sector: 0, offset: *offset, len, fingerprint }
        };
        let content: Vec<u8> = parts.iter().flat_map(|(_, c)| c.clone()).collect();
        let m = Meta { size: content.len() as u64, ..meta(EntryKind::File) };
        let extents = parts.iter().map(extent).collect();
        let e = Entry {
            path: name.into(),
            meta: m,
            xattrs: Vec::new(),
            link: Vec::new(),
            extents,
            unsteady: false,
            form: Default::default(),
        };
        (e, content)
    };
    for first in (0..SMALL).step_by(usize::from(TOGETHER)) {
        let mut tar = Vec::new();
        for i in first..first + TOGETHER {
            let content = noise(i, SMALL_LEN);
            files.push(file(format!("{i:03}"), &[(at + tar.len() as u64, content.clone())]));
            tar.extend_from_slice(&content);
        }
        at += tar.len() as u64;
        frames.push(frame(&tar));
    }
    let mut parts = Vec::new();
    for i in LARGE {
        let content = noise(i, LARGE_PART);
        frames.push(frame(&content));
        parts.push((at, content));
        at += LARGE_PART as u64;
    }
    files.push(file("large".into(), &parts));
    let mut table = SeekTable::new();
    frames.iter().for_each(|(raw, tar)| table.push(raw.len() as u32, *tar));
    let (raw, table_at) = raw_of(&frames);
    let copies: Vec<Copy> = (1..=3).map(|n| copy(9, n, 24)).collect();
    let trailer = copies[0].trailer(&raw, at, table_at, (0, 1));
    let copies = copies.into_iter().map(|c| (c.seal(&raw, &trailer), c)).map(|(file, c)| (c, file)).collect();
    Sector { table, table_at, trailer, copies, raw, files }
});

/// Copies as they are there now.
struct Shelf(Vec<Arc<Memory>>);

struct Others {
    own: usize,
    all: Vec<SectorRecords>,
}

impl OtherCopies for Others {
    fn instead(&self, failed: SectorReadError, read: &mut ReadRecords<'_>) -> Result<(), SectorReadError> {
        let mut others = self.all.iter().enumerate().filter(|(i, _)| *i != self.own);
        if others.any(|(_, copy)| read(copy).is_ok()) { Ok(()) } else { Err(failed) }
    }
}

impl Shelf {
    fn records(&self, i: usize) -> SectorRecords {
        let ((c, whole), file) = (&SECTOR.copies[i], self.0[i].clone());
        SectorRecords::new(file, &c.header, &c.dek, SectorLayout::of_file(whole.len() as u64).unwrap())
    }

    fn others(&self, own: usize) -> Arc<Others> {
        Arc::new(Others { own, all: (0..self.0.len()).map(|i| self.records(i)).collect() })
    }
}

fn no_copy(e: &SectorReadError) -> NoReadableCopy {
    NoReadableCopy { why: Text::plain(e.to_string()), damage: e.is_damage(), owner_only: e.is_owner_only() }
}

impl OpenSectors for Shelf {
    fn open(&self, _: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        let one = |i: usize| Some(SECTOR.copies[i].0.open_in(self.0[i].clone()).ok()?.with_others(self.others(i)));
        let joined = || SectorReader::join(self.records(0), self.others(0), SECTOR.trailer.clone());
        let opened = (0..self.0.len()).find_map(one).map_or_else(joined, Ok);
        opened.map(Arc::new).map_err(|e| no_copy(&e))
    }

    fn after_failure(
        &self,
        _: u32,
        failed: &Arc<SectorReader>,
        e: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        match e {
            SectorReadError::Fingerprint | SectorReadError::Frame(_) if !failed.compares() => {
                failed.comparing(&KEY).map(Arc::new).map_err(|e| no_copy(&e))
            }
            e => Err(no_copy(e)),
        }
    }
}

/// Restores everything; the names of files that did not come back. What does is right.
fn lost(files: Vec<Vec<u8>>) -> BTreeSet<String> {
    let dir = tempfile::tempdir().unwrap();
    let shelf = Shelf(files.into_iter().map(Memory::of).collect());
    let root = Entry {
        path: Vec::new(),
        meta: meta(EntryKind::Dir),
        extents: Default::default(),
        ..SECTOR.files[0].0.clone()
    };
    let all = std::iter::once(root).chain(SECTOR.files.iter().map(|(e, _)| e.clone()));
    let settings = RestoreSettings { threads: 2, verify: false, fresh: true, fingerprint_key: KEY };
    let (all, place) = (all.map(Ok::<_, CatalogError>), ExtractRoot::open(dir.path()).unwrap());
    let report = restore(all, b"", &place, &shelf, &settings, &RestoreProgress::default()).unwrap();
    let mut lost = BTreeSet::new();
    for (e, content) in &SECTOR.files {
        let name = String::from_utf8(e.path.clone()).unwrap();
        match fs::read(dir.path().join(&name)) {
            Ok(back) => assert!(back == *content, "{name} came back wrong"),
            Err(_) => drop(lost.insert(name)),
        }
    }
    let named: BTreeSet<String> = report.failed.iter().map(|(p, _)| String::from_utf8(p.clone()).unwrap()).collect();
    assert_eq!((&named, report.damage_count), (&lost, lost.len() as u64));
    lost
}

/// The segment that a byte of a file is in.
fn segment_of(at: usize) -> Option<u64> {
    // The last segment is short, and the leaves follow it.
    let end = SectorLayout::of_raw(SECTOR.trailer.raw_len).unwrap().leaves_at();
    ((at as u64) < end).then_some(at.checked_sub(HEADER_LEN)? as u64 / (SEGMENT_LEN as u64 + 16))
}

/// Where segment `i` of a file begins.
fn begin_of(i: u64) -> usize {
    SectorLayout::segment_at(i) as usize
}

/// Files that touch any of these segments.
fn in_segments(gone: &BTreeSet<u64>) -> BTreeSet<String> {
    let touches = |x: &Extent| match *x {
        Extent::Hole(_) => false,
        Extent::Data { offset, len, .. } => {
            let frames = SECTOR.table.find(offset).unwrap()..=SECTOR.table.find(offset + len - 1).unwrap();
            let mut raw = frames.map(|i| SECTOR.table.frame(i).unwrap().0);
            raw.any(|r| gone.range(r.start / SEGMENT_LEN as u64..=(r.end - 1) / SEGMENT_LEN as u64).next().is_some())
        }
    };
    let hit = SECTOR.files.iter().filter(|(e, _)| e.extents.to_vec().unwrap().iter().any(touches));
    hit.map(|(e, _)| String::from_utf8(e.path.clone()).unwrap()).collect()
}

fn flipped(copy: usize, at: &[usize]) -> Vec<u8> {
    let whole = &SECTOR.copies[copy].1;
    let mut file = whole.clone();
    at.iter().for_each(|at| file[*at] = whole[*at] ^ 0x10);
    file
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[ignore = "slow"]
    #[test]
    fn a_file_is_lost_only_if_a_stretch_of_it_is_wrong_in_every_copy(
        flips in proptest::collection::vec(proptest::collection::vec(any::<prop::sample::Index>(), 1..5), 1..4)
    ) {
        let len = SECTOR.copies[0].1.len();
        let flips: Vec<Vec<usize>> = flips.iter().map(|c| c.iter().map(|at| at.index(len)).collect()).collect();
        let wrong = flips.iter().map(|at| at.iter().filter_map(|at| segment_of(*at)).collect::<BTreeSet<u64>>());
        let gone = wrong.reduce(|a, b| a.intersection(&b).copied().collect()).unwrap();
        let lost = lost(flips.iter().enumerate().map(|(i, at)| flipped(i, at)).collect());
        let (first, last) = (SECTOR.table_at.0 / SEGMENT_LEN as u64, SECTOR.trailer.segments - 1);
        if gone.first().is_none_or(|s| *s >= first) || gone.last().is_none_or(|s| *s < first) {
            prop_assert_eq!(lost, in_segments(&gone), "{:?}", gone);
        } else {
            // Without the table nobody finds the frames behind a segment that is gone.
            let behind = (*gone.first().unwrap()..=last).collect();
            prop_assert_eq!(lost, in_segments(&behind), "{:?}", gone);
        }
    }
}

#[test]
fn one_wrong_byte_in_the_only_copy_costs_what_lies_in_its_segment() {
    let begin = begin_of(1);
    let lost = lost(vec![flipped(0, &[begin + 5])]);
    assert_eq!(lost, in_segments(&BTreeSet::from([1])));
    assert!((40..90).contains(&lost.len()), "{lost:?}");
}

#[test]
fn damage_around_the_content_of_the_only_copy_spares_intact_segments() {
    let layout = SectorLayout::of_raw(SECTOR.trailer.raw_len).unwrap();
    let (leaves, end) = (layout.leaves_at() as usize, layout.file_len() as usize - 1);
    assert_eq!(lost(vec![flipped(0, &[0, 700, 4000, leaves, end])]), BTreeSet::new());
    // The seek table is in the last segment.
    let last = SECTOR.trailer.segments - 1;
    assert_eq!(SECTOR.table_at.0 / SEGMENT_LEN as u64, last);
    let hit = in_segments(&BTreeSet::from([last]));
    assert_eq!(hit, BTreeSet::from(["large".to_owned()]));
    assert_eq!(lost(vec![flipped(0, &[begin_of(last) + 9])]), hit);
    // A copy that was cut short has what is before the cut.
    let mut cut = flipped(0, &[]);
    cut.truncate(begin_of(last));
    assert_eq!(lost(vec![cut]), hit);
}

#[test]
fn copies_damaged_in_different_places_restore_together() {
    let end = SECTOR.copies[0].1.len() - 1;
    let last = begin_of(SECTOR.trailer.segments - 1);
    // Header and a segment, the table's segment and a segment, the trailer and a segment.
    let wrong = [[0, begin_of(0)], [last, begin_of(2)], [end, begin_of(3)]];
    assert_eq!(lost(wrong.iter().enumerate().map(|(i, at)| flipped(i, at)).collect()), BTreeSet::new());
    assert_eq!(lost(vec![flipped(0, &wrong[0]), flipped(1, &wrong[1])]), BTreeSet::new());
}

#[test]
fn wrong_bytes_under_a_valid_tag_count_as_damage() {
    let mut raw = SECTOR.raw.clone();
    raw[SEGMENT_LEN + 70_000] ^= 1;
    let other = SECTOR.copies[0].0.seal(&raw, &SECTOR.trailer);
    let alone = lost(vec![other.clone()]);
    assert!(!alone.is_empty() && alone.is_subset(&in_segments(&BTreeSet::from([1]))), "{alone:?}");
    assert_eq!(lost(vec![other, flipped(1, &[begin_of(4)])]), BTreeSet::new());
}

/// A copy whose segments have shared leaves.
fn with_shared_leaves(c: &Copy) -> Vec<u8> {
    let out = Arc::new(Memory::default());
    let writer = SectorWriter::begin(c.facts, &c.header, c.keys(), out.clone(), None).unwrap();
    let mut writer = writer.sparing(SkippedHashing { leaves: true, pieces: true }, &KEY);
    for chunk in LARGE.map(|i| noise(i, LARGE_PART + usize::from(i))) {
        writer.add_stored(&chunk, &ChunkHash::of(&KEY, &chunk).values).unwrap();
    }
    assert!(writer.finish(&mut FrameWriter::new(3).unwrap(), b"{}").unwrap().spared_len > 0);
    out.bytes()
}

/// Changes a segment and seals it again, as somebody with the copy's key can.
fn forged(c: &Copy, file: &[u8], i: u64, change: impl FnOnce(&mut [u8])) -> Arc<Memory> {
    let (reader, start) = (c.open_in(Memory::of(file.to_vec())).unwrap(), i * SEGMENT_LEN as u64);
    let mut segment = reader.read_raw(start..start + reader.layout().segment_len(i) as u64).unwrap();
    change(&mut segment);
    c.keys().seal_segment(i as u32, reader.layout().is_last(i), &mut segment);
    let mut file = file.to_vec();
    file[begin_of(i)..][..segment.len()].copy_from_slice(&segment);
    Memory::of(file)
}

#[test]
fn shared_leaves_tell_a_forged_copy_from_the_right_one() {
    let (one, two) = (copy(9, 1, 24), copy(9, 2, 24));
    let (file, other) = (with_shared_leaves(&one), with_shared_leaves(&two));
    let right = one.open_in(Memory::of(file.clone())).unwrap();
    let (layout, table_at) = (right.layout(), right.trailer().seek_table.0 as usize % SEGMENT_LEN);
    let all = |reader: &SectorReader| reader.comparing(&KEY)?.read_raw(0..layout.raw_len());
    let raw = all(&right).unwrap();
    let content = forged(&one, &file, 1, |segment| segment[500_000] ^= 1);
    // The first two frames change their lengths: the table still adds up, but names other blocks.
    let table = forged(&one, &file, layout.segments() - 1, |segment| segment[table_at + 8..][..16].rotate_left(8));
    for forged in [content, table] {
        let alone = one.open_in(forged).unwrap();
        assert!(matches!(all(&alone), Err(SectorReadError::Leaf(_))));
        let all_copies = vec![SectorRecords::new(Memory::of(other.clone()), &two.header, &two.dek, layout)];
        let helped = alone.with_others(Arc::new(Others { own: 1, all: all_copies }));
        assert!(all(&helped).unwrap() == raw);
    }
}

#[test]
fn system_data_is_compared_with_its_raw_id_also_without_a_leaf_table() {
    let (c, file) = &SECTOR.copies[0];
    let leaves_at = SectorLayout::of_raw(SECTOR.trailer.raw_len).unwrap().leaves_at() as usize;
    for file in [file.clone(), flipped(0, &[leaves_at])] {
        let read = |input| c.open_in(input)?.comparing_plain()?.read_raw(0..SECTOR.trailer.raw_len);
        assert!(read(Memory::of(file.clone())).unwrap() == SECTOR.raw);
        assert!(read(forged(c, &file, 1, |segment| segment[7] ^= 1)).unwrap_err().is_damage());
    }
}
