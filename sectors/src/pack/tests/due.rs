//! Sectors that end before they are full.

use super::*;

#[test]
#[ignore = "slow"]
fn a_sector_ends_when_it_is_due_among_files_of_any_size() {
    const DUE: usize = 2 << 20;
    for (files, len) in [(160, 100 << 10), (10, 1800 << 10), (1, 24 << 20)] {
        let (src, out) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        (0..files).for_each(|i| fs::write(src.path().join(format!("{i}")), noise(i, len)).unwrap());
        let mut shelf = Shelf { due_len: DUE as u64, ..Shelf::new(26) };
        let (layer, _) = pack(&mut shelf, src.path(), &[], || {});
        let longest = shelf.sectors.values().map(|(_, _, bytes)| bytes.len().unwrap()).max().unwrap();
        assert!(longest < (DUE + crate::limits::CHUNK_MAX + (1 << 20)) as u64, "{longest} with files of {len}");
        bring_back(&shelf, &[layer], out.path(), true);
        for i in 0..files {
            assert!(fs::read(out.path().join(format!("src/{i}"))).unwrap() == noise(i, len), "file {i} of {len}");
        }
    }
}
