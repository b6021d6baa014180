//! Shortcuts that save time must not change a byte.

use super::*;
use crate::format::sector_reader::RawBuffer;

#[test]
fn neighbouring_ranges_read_each_segment_once_and_never_share_bytes_across_sectors() {
    let src = tempfile::tempdir().unwrap();
    let mut shelf = Shelf::new(24);
    for seed in [1, 2] {
        fs::write(src.path().join("f"), noise(seed, 3 << 20)).unwrap();
        pack(&mut shelf, src.path(), &[], || {});
    }
    let mut buffer = RawBuffer::default();
    for (sector, (.., bytes)) in &shelf.sectors {
        let reader = OpenSectors::open(&shelf, shelf.table.number(*sector)).unwrap();
        let whole = reader.read_raw(0..reader.layout().raw_len()).unwrap();
        bytes.1.store(0, Ordering::SeqCst);
        for (at, part) in (0..).step_by(300_001).zip(whole.chunks(300_001)) {
            assert!(reader.read_raw_into(at..at + part.len() as u64, &mut buffer).unwrap() == part, "{at}");
        }
        assert_eq!(bytes.1.load(Ordering::SeqCst), reader.layout().segments());
        // The buffer now holds the range that the next sector is asked for first.
        assert_eq!(reader.read_raw_into(5..50, &mut buffer).unwrap(), &whole[5..50]);
    }
}

#[test]
fn a_file_of_the_longest_chunks_fits_the_read_buffer() {
    let (src, out) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let content = [vec![7; 9 << 20], noise(1, 3 << 20), vec![0; (5 << 20) + 1]].concat();
    fs::write(src.path().join("f"), &content).unwrap();
    let mut shelf = Shelf::new(26);
    let (layer, _) = pack(&mut shelf, src.path(), &[], || {});
    assert!(
        shelf.entries(&[layer])[1].extents.to_vec().unwrap()[..2]
            .iter()
            .all(|x| x.len() == crate::limits::CHUNK_MAX as u64)
    );
    bring_back(&shelf, &[layer], out.path(), true);
    assert!(fs::read(out.path().join("src/f")).unwrap() == content);
}

#[test]
fn content_that_does_not_compress_is_hashed_once() {
    let src = tempfile::tempdir().unwrap();
    let mut shelf = Shelf::new(26);
    // New files are whole members, also those of a photo's length. Changed ones are stored as extents.
    let mut layers = Vec::new();
    for round in [0, 10] {
        for (seed, len) in [(1, 17_000_001), (2, 2_500_000), (3, 3_100_003), (4, 600_000)] {
            fs::write(src.path().join(seed.to_string()), noise(round + seed, len + round as usize)).unwrap();
        }
        layers.push(pack(&mut shelf, src.path(), &layers, || {}).0);
    }
    assert_eq!(shelf.sealed.len(), 2);
    for done in shelf.sealed.values() {
        // A block at each end of a segment, the last segment and the padding are hashed for their leaves.
        let again = done.raw_len - done.spared_len;
        assert!(again < done.raw_len / 14 + (2 << 20), "{again} of {}", done.raw_len);
        assert!(done.pieces.is_none());
    }
}

#[test]
fn a_sector_that_spares_nothing_has_the_hashes_of_the_first_release() {
    let src = tempfile::tempdir().unwrap();
    fs::write(src.path().join("f"), noise(1, 5 << 20)).unwrap();
    let mut shelf = Shelf { spare: SkippedHashing::default(), ..Shelf::new(24) };
    pack(&mut shelf, src.path(), &[], || {});
    let (sector, done) = shelf.sealed.first_key_value().unwrap();
    let reader = OpenSectors::open(&shelf, shelf.table.number(*sector)).unwrap();
    let hash = |bytes: &[u8]| *blake3::hash(bytes).as_bytes();
    let raw = reader.read_raw(0..done.raw_len).unwrap();
    assert_eq!(done.leaves, raw.chunks(crate::limits::SEGMENT_LEN).map(hash).collect::<Vec<_>>());
    let (file, layout) = (shelf.sectors[sector].2.0.lock().clone(), reader.layout());
    let pieces =
        (0..layout.pieces()).map(|k| layout.piece(k)).map(|at| hash(&file[at.start as usize..at.end as usize]));
    assert_eq!(done.pieces, Some(pieces.collect()));
    assert_eq!(done.pieces.as_ref().unwrap().last(), Some(&reader.last_piece().unwrap()));
}
