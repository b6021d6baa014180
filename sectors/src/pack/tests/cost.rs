//! Shortcuts that save time must not change a byte.

use super::*;
use crate::sector_reader::RawBuffer;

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
    assert!(shelf.entries(&[layer])[1].extents[..2].iter().all(|x| x.len() == crate::limits::CHUNK_MAX as u64));
    bring_back(&shelf, &[layer], out.path(), true);
    assert!(fs::read(out.path().join("src/f")).unwrap() == content);
}
