//! Small changes in large files: what they cost, and that every version stays what it was.

use std::os::unix::fs::FileExt;

use rustix::fs::{FallocateFlags, fallocate};
use zoneward_base::message::Text;

use super::*;
use crate::extract::Overwrite;
use crate::restore::SequentialFileReader;
use crate::tree::extents::{Extents, ExtentsSpill};

const MIB: usize = 1 << 20;
const LEN: usize = 10 * MIB;

/// One large file, and the versions of it that are kept.
pub(super) struct History {
    dir: tempfile::TempDir,
    name: &'static str,
    shelf: Shelf,
    pub kept: Vec<(LayerId, Vec<u8>)>,
}

impl History {
    fn new(name: &'static str) -> Self {
        Self::of(name, &noise(0, LEN))
    }

    pub fn of(name: &'static str, content: &[u8]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let shelf = Shelf { blocks: Some(dir.path().join("blocks")), ..Shelf::new(23) };
        fs::create_dir(dir.path().join("src")).unwrap();
        let mut history = Self { dir, name, shelf, kept: Vec::new() };
        fs::write(history.path(), content).unwrap();
        history.back_up();
        history
    }

    /// From here on a few extents count as many: they go to temporary files, and fill several parts.
    pub fn make_lists_long(&mut self) {
        self.shelf.table = SectorTable::new(ExtentsSpill { dir: self.dir.path().into(), memory_max: 7 });
        self.shelf.bounds.listed = 50;
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("src").join(self.name)
    }

    pub fn write(&self, at: usize, bytes: &[u8]) {
        self.file().write_all_at(bytes, at as u64).unwrap();
    }

    fn file(&self) -> fs::File {
        fs::File::options().write(true).open(self.path()).unwrap()
    }

    pub fn hashes(&self) -> Vec<PathBuf> {
        let dir = self.dir.path().join("blocks").join(SOURCE.to_string());
        crate::fsx::list(&dir).unwrap().into_iter().map(|name| dir.join(name)).collect()
    }

    /// Returns the new bytes.
    pub fn back_up(&mut self) -> usize {
        self.back_up_without(&[])
    }

    pub fn back_up_without(&mut self, gone: &[u32]) -> usize {
        // Changes within one tick of the clock have the same times.
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(self.shelf.parts.len() as u64);
        self.file().set_modified(time).unwrap();
        let base: Vec<LayerId> = self.kept.last().map(|(layer, _)| *layer).into_iter().collect();
        let (layer, report) = pack_as(&mut self.shelf, &self.dir.path().join("src"), &base, Some(gone), || {});
        assert_eq!((report.unread_count, report.unsteady_count), (0, 0), "{report:?}");
        self.kept.push((layer, fs::read(self.path()).unwrap()));
        report.new_bytes as usize
    }

    fn extents(&self, layer: LayerId) -> Extents {
        self.shelf.entries(&[layer]).pop().unwrap().extents
    }

    pub fn newest(&self) -> Vec<Extent> {
        self.extents(self.kept.last().unwrap().0).to_vec().unwrap()
    }

    /// The sealed sectors, for reading while the shelf takes more.
    fn sealed(&self) -> Shelf {
        let copy = |(id, (header, dek, bytes)): (&SectorId, &(Header, Secret32, Arc<Bytes>))| {
            (*id, (header.clone(), Secret32(dek.0), bytes.clone()))
        };
        Shelf {
            table: self.shelf.table.clone(),
            sectors: self.shelf.sectors.iter().map(copy).collect(),
            ..Shelf::new(23)
        }
    }

    /// Empties the chosen sectors, oldest version first. Returns the bytes that were alive in them, and those written.
    pub fn prune(&mut self, mut chosen: impl FnMut() -> bool) -> (u64, u64) {
        let (old, table, mut alive) = (self.sealed(), self.shelf.table.clone(), LiveContent::default());
        let leaves: HashSet<u32> = old.sectors.keys().filter(|_| chosen()).map(|id| table.number(*id)).collect();
        for (layer, _) in &self.kept {
            alive.add(&self.extents(*layer), 512).unwrap();
        }
        let live = alive.bytes().into_iter().filter(|(sector, _)| leaves.contains(sector)).map(|(_, len)| len).sum();
        let overlaps = alive.overlaps(leaves.iter().map(|number| (*number, table.id(*number).unwrap())).collect());
        let moving = ContentMove { sectors: &old, leaves: &leaves, overlaps: Some(&overlaps), foreign: None };
        let (settings, progress) =
            (PackSettings { bounds: self.shelf.bounds, ..PackSettings::of_stored(2, 2) }, PackProgress::default());
        let index = ChunkIndex::temporary(self.dir.path(), &table);
        for (layer, _) in &mut self.kept {
            let lines = self.shelf.entries(&[*layer]).into_iter().map(|entry| Ok(CatalogLine::Entry(entry)));
            *layer = self.shelf.next_layer();
            let mut packer = Packer::new(&settings, &index, &table, &[1; 256], KEY, &mut self.shelf).unwrap();
            let report = packer.run_moving(&task(Path::new(""), *layer), lines, moving, 0, &progress).unwrap();
            assert_eq!(report.unmoved_why, None);
            packer.finish().unwrap();
        }
        let gone = old.sectors.iter().filter(|(id, _)| leaves.contains(&table.number(**id)));
        gone.for_each(|(_, (_, _, bytes))| bytes.0.lock().clear());
        (live, progress.stored.into_inner())
    }

    /// Reads the newest version.
    pub fn read(&self) -> Vec<u8> {
        joined(SequentialFileReader::new(Arc::new(self.sealed()), KEY, self.newest().into(), 2 << 20))
    }

    /// Reads each version in order, and restores it over the one before.
    #[track_caller]
    pub fn check(&self, context: &str) {
        let out = tempfile::tempdir().unwrap();
        for (i, (layer, model)) in self.kept.iter().enumerate() {
            let pieces = SequentialFileReader::new(Arc::new(self.sealed()), KEY, self.extents(*layer), 8 << 20);
            assert!(joined(pieces) == *model, "{context}: version {i}, in order");
            let report = bring_back(&self.shelf, &[*layer], out.path(), i == 0);
            assert_eq!(report.failed_count, 0, "{context}: {report:?}");
            assert!(fs::read(out.path().join("src").join(self.name)).unwrap() == *model, "{context}: version {i}");
        }
    }
}

fn joined(pieces: SequentialFileReader) -> Vec<u8> {
    pieces.map(|piece| piece.unwrap().to_vec()).collect::<Vec<_>>().concat()
}

/// Numbers below a bound, from a seed.
pub(super) fn dice(seed: u64) -> impl FnMut(usize) -> usize {
    let mut stream = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
    move |bound| {
        let mut bytes = [0; 8];
        stream.fill(&mut bytes);
        usize::from_le_bytes(bytes) % bound
    }
}

/// `ZONEWARD_SEEDS` gives the number of seeds.
#[ignore = "slow"]
#[test]
fn every_kept_version_equals_its_model() {
    for seed in 0..std::env::var("ZONEWARD_SEEDS").map_or(4, |seeds| seeds.parse().unwrap()) {
        let (mut h, mut roll) = (History::new("disk.img"), dice(seed));
        if seed % 2 == 1 {
            h.make_lists_long();
        }
        for step in 0..24 {
            for _ in 0..=roll(30) {
                let len = fs::metadata(h.path()).unwrap().len() as usize;
                let (at, most) = (roll(len), [100, 20_000, 20_000, 2 * MIB][roll(4)]);
                let some = noise(roll(1 << 40) as u64, 1 + roll(most));
                let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                match roll(60) {
                    0 => h.file().set_len((7 * MIB + roll(6 * MIB)) as u64).unwrap(),
                    1 => {
                        let old = fs::read(h.path()).unwrap();
                        fs::write(h.path(), [&old[..at], &some, &old[at..]].concat()).unwrap();
                    }
                    2..6 => fallocate(h.file(), hole, at as u64, some.len() as u64).unwrap(),
                    6..10 => h.write(at, &vec![0; some.len()]),
                    10..35 => h.write(at / 4096 * 4096, &some[..some.len().min(8192)]),
                    _ => h.write(at, &some[..some.len().min(70_000)]),
                }
            }
            let hashes = h.hashes();
            match roll(12) {
                0 => hashes.iter().for_each(|file| fs::remove_file(file).unwrap()),
                // The hashes of another version, whole or shifted.
                1 | 2 if !hashes.is_empty() => {
                    let other = fs::read(&hashes[roll(hashes.len())]).unwrap();
                    let from = other.len().min(12 * roll(2));
                    hashes.iter().for_each(|file| fs::write(file, &other[from..]).unwrap());
                }
                3 => hashes.iter().for_each(|file| {
                    let mut bytes = fs::read(file).unwrap();
                    bytes.truncate(1 + roll(2 * bytes.len() + 1));
                    bytes.iter_mut().skip(roll(100)).step_by(1 + roll(500)).for_each(|byte| *byte ^= 1);
                    fs::write(file, bytes).unwrap();
                }),
                _ => {}
            }
            h.back_up();
            assert!(h.read() == fs::read(h.path()).unwrap(), "seed {seed}, step {step}");
            match roll(8) {
                // The backup was killed after it had written its hashes.
                0 => drop(h.kept.pop()),
                1 => _ = h.prune(|| roll(3) > 0),
                _ => {}
            }
            while h.kept.len() > 4 {
                h.kept.remove(roll(4));
            }
            if step % 8 == 7 {
                h.check(&format!("seed {seed}, step {step}"));
            }
        }
    }
}

#[test]
fn a_write_costs_its_blocks_and_an_unchanged_file_nothing() {
    let mut h = History::new("disk.IMG");
    assert!(fs::metadata(&h.hashes()[0]).unwrap().len() < LEN as u64 / 300);
    let first = h.newest();
    assert_eq!((h.back_up(), h.newest()), (0, first));
    h.write(5000, b"x");
    h.write(LEN, &[1; 100]);
    assert_eq!(h.back_up(), 2 * 4096 + 100, "the short run before the change goes with it");
    h.write(100 * 4096, &noise(1, 8192));
    assert_eq!(h.back_up(), 8192);
    h.check("at the end");
}

#[test]
fn a_file_of_another_kind_gets_hashes_once_a_part_of_it_has_changed() {
    let mut h = History::new("film.mkv");
    h.back_up();
    fs::write(h.path(), noise(1, LEN)).unwrap();
    h.back_up();
    assert_eq!(h.hashes().len(), 0);
    h.write(20 * 4096, b"title");
    assert!((MIB / 2..=4 * MIB).contains(&h.back_up()));
    h.write(30 * 4096, b"year");
    assert_eq!(h.back_up(), 4096);
}

#[test]
fn lost_hashes_cost_only_the_extents_that_changed() {
    let mut h = History::new("disk.img");
    (0..LEN).step_by(100 << 10).for_each(|at| h.write(at, b"x"));
    h.back_up();
    h.hashes().iter().for_each(|file| fs::remove_file(file).unwrap());
    h.write(50 << 10, b"y");
    assert_eq!(h.back_up(), 100 << 10);
}

#[test]
fn no_patch_relies_on_a_sector_that_is_gone() {
    let mut h = History::new("disk.img");
    h.write(MIB, b"x");
    h.back_up();
    let Extent::Data { sector: gone, .. } = h.newest()[0] else { panic!("it has no hole") };
    h.write(2 * MIB, b"y");
    h.back_up_without(&[gone]);
    assert!(!h.newest().iter().any(|x| matches!(x, Extent::Data { sector, .. } if *sector == gone)));
}

#[ignore = "slow"]
#[test]
fn a_file_of_many_extents_fills_several_parts_and_is_patched_and_pruned_like_any_other() {
    let mut h = History::new("disk.img");
    h.make_lists_long();
    h.shelf.bounds = PackBounds { listed: 1500, part_len: 150_000, ..PackBounds::FORMAT };
    // More spans than are looked for at first.
    (0..10_100).for_each(|i| h.write(LEN + 8192 * i, &i.to_le_bytes()));
    h.back_up();
    h.write(LEN + 8192 * 10_050, b"changed");
    assert_eq!(h.back_up(), 4096);
    h.prune(|| true);
    let (layer, _) = h.kept[2];
    let entries: Vec<u64> =
        h.shelf.parts.iter().filter(|(_, p, _)| p.layer == layer).map(|(_, p, _)| p.entries).collect();
    assert_eq!(entries, [&[1][..], &[0; 13], &[1]].concat());
    assert!(h.extents(layer).as_slice().is_none());
    h.check("at the end");
}

/// Sectors behind a network, opened once.
struct Distant(BTreeMap<u32, Arc<SectorReader>>);

struct Far(Arc<Bytes>);

impl SectorIn for Far {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buf, offset)
    }

    fn is_distant(&self) -> bool {
        true
    }
}

impl Distant {
    /// All sectors of a shelf. Their reads count from here on.
    fn of(shelf: &Shelf) -> Arc<Self> {
        let open = |(id, (header, dek, bytes)): (&SectorId, &(Header, Secret32, Arc<Bytes>))| {
            let input = Arc::new(Far(bytes.clone()));
            let reader = SectorReader::open(input, header, &owner().public_key(), dek, &ExpectedSector::default());
            bytes.1.store(0, Ordering::SeqCst);
            (shelf.table.number(*id), Arc::new(reader.unwrap()))
        };
        Arc::new(Self(shelf.sectors.iter().map(open).collect()))
    }
}

impl OpenSectors for Distant {
    fn open(&self, sector: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        Ok(self.0[&sector].clone())
    }

    fn after_failure(
        &self,
        _: u32,
        _: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        Err(NoReadableCopy { why: Text::plain(why.to_string()), damage: true, owner_only: false })
    }
}

#[test]
#[ignore = "slow"]
fn reading_in_order_fetches_no_distant_segment_twice() {
    let mut h = History::new("disk.img");
    h.write(LEN, &noise(9, 40 * MIB));
    for day in 0..4 {
        (0..40).for_each(|i| h.write(i * MIB + day * 65536, &noise((day * 100 + i) as u64, 8192)));
        h.back_up();
    }
    let (distant, (layer, model)) = (Distant::of(&h.shelf), h.kept.last().unwrap());
    let pieces = SequentialFileReader::new(distant.clone(), KEY, h.extents(*layer), 32 << 20);
    assert!(joined(pieces) == *model);
    for (id, (_, _, bytes)) in &h.shelf.sectors {
        let (reads, segments) =
            (bytes.1.load(Ordering::SeqCst), distant.0[&h.shelf.table.number(*id)].layout().segments());
        assert!(reads <= segments, "{reads} reads of {segments} segments");
    }
}

#[test]
#[ignore = "slow"]
fn a_prune_moves_shared_bytes_once() {
    let (mut h, mut roll) = (History::new("disk.img"), dice(2));
    for day in 1..6 {
        (0..30).for_each(|i| h.write(roll(LEN / 4096) * 4096, &noise(day * 100 + i, 8192)));
        h.back_up();
    }
    let (live, written) = h.prune(|| true);
    assert!(live < LEN as u64 * 12 / 10 && written.abs_diff(live) < live / 100, "{written} bytes for {live}");
    h.check("after the prune");
    // The hashes still hold.
    h.write(0, &[1; 4096]);
    assert!(h.back_up() <= 7 * 4096);
}

#[test]
fn a_restore_over_an_older_file_reads_only_the_sector_of_the_difference() {
    let (mut h, out) = (History::new("disk.img"), tempfile::tempdir().unwrap());
    bring_back(&h.shelf, &[h.kept[0].0], out.path(), true);
    let older = out.path().join("src/disk.img");
    h.shelf.sectors.values().for_each(|(_, _, bytes)| bytes.0.lock().clear());
    h.write(3 * MIB, b"x");
    h.back_up();
    // The older file has also grown since, in the place that is fetched anyway.
    let then = fs::read(&older).unwrap();
    fs::write(&older, [&then[..3 * MIB], b"inserted", &then[3 * MIB..]].concat()).unwrap();
    let (layer, model) = &h.kept[1];
    let report = bring_back(&h.shelf, &[*layer], out.path(), false);
    assert!(report.failed_count == 0 && fs::read(&older).unwrap() == *model, "{report:?}");
}

#[test]
fn a_restore_that_keeps_no_older_file_still_reads_it() {
    let (mut h, out) = (History::new("disk.img"), tempfile::tempdir().unwrap());
    bring_back(&h.shelf, &[h.kept[0].0], out.path(), true);
    h.shelf.sectors.values().for_each(|(_, _, bytes)| bytes.0.lock().clear());
    (0..LEN).step_by(100 << 10).for_each(|at| h.write(at, b"x"));
    h.back_up();
    let restore = |shelf: &Shelf, layer: LayerId| {
        let settings = restore::RestoreSettings { threads: 2, verify: true, fresh: false, fingerprint_key: KEY };
        let place = ExtractRoot::open(out.path()).unwrap().with_overwrite(Overwrite::Always);
        let entries = shelf.entries(&[layer]).into_iter().map(Ok);
        let report =
            restore::restore(entries, b"src", &place, shelf, &settings, &restore::RestoreProgress::default()).unwrap();
        assert_eq!(fs::read_dir(out.path().join("src")).unwrap().count(), 1);
        (report.failed_count, fs::read(out.path().join("src/disk.img")).unwrap())
    };
    h.shelf.away = Some(io::ErrorKind::TimedOut);
    assert!(restore(&h.shelf, h.kept[1].0) == (1, h.kept[0].1.clone()), "without the target, the older file stays");
    h.shelf.away = None;
    assert!(restore(&h.shelf, h.kept[1].0) == (0, h.kept[1].1.clone()));
}

/// A block in each of `count` sectors, as so many backups leave them: the entry of one, their extents, and their
/// content.
fn blocks_in_sectors(count: u64) -> (Shelf, Entry, Vec<Extent>, Vec<u8>) {
    let (mut shelf, src, mut content) = (Shelf::new(20), tempfile::tempdir().unwrap(), Vec::new());
    let store = |i| {
        content.extend(noise(i, 4096));
        fs::write(src.path().join("file"), noise(i, 4096)).unwrap();
        let (layer, _) = pack(&mut shelf, src.path(), &[], || {});
        shelf.entries(&[layer]).pop().unwrap()
    };
    let mut entries: Vec<Entry> = (0..count).map(store).collect();
    let extents = entries.iter().map(|entry| entry.extents.first().unwrap()).collect();
    (shelf, entries.pop().unwrap(), extents, content)
}

#[test]
fn patches_in_very_many_sectors_are_fetched_once_for_each_long_window() {
    const ROUND: usize = 4 * MIB;
    let (shelf, _, mut round, mut content) = blocks_in_sectors(40);
    round.push(Extent::Hole((ROUND - content.len()) as u64));
    content.resize(ROUND, 0);
    let read = |extents: Vec<Extent>| {
        let (mut len, mut failed) = (0, false);
        for piece in SequentialFileReader::new(Distant::of(&shelf), KEY, extents.into(), 32 << 20) {
            assert!(!std::mem::replace(&mut failed, piece.is_err()), "nothing comes after a failure");
            for some in piece.iter().flat_map(|piece| piece.chunks(4096)) {
                assert!(some == &content[len % ROUND..][..4096], "at {len}");
                len += some.len();
            }
        }
        (len, failed)
    };
    let mut extents = round.repeat(32);
    assert_eq!(read(extents.clone()), (32 * ROUND, false));
    assert_eq!(shelf.sectors.values().map(|(_, _, bytes)| bytes.1.load(Ordering::SeqCst)).sum::<u64>(), 2 * 40);
    // In the second piece of the first window.
    let Extent::Data { fingerprint, .. } = &mut extents[5 * round.len() + 7] else { panic!("it is no hole") };
    fingerprint[0] ^= 1;
    assert_eq!(read(extents), (5 * ROUND + 7 * 4096, true));
}

/// Counts the most sectors that are open at once.
struct Counted<'a>(&'a Shelf, Mutex<(Vec<std::sync::Weak<SectorReader>>, usize)>);

impl OpenSectors for Counted<'_> {
    fn open(&self, sector: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        let (reader, mut counts) = (OpenSectors::open(self.0, sector)?, self.1.lock());
        counts.0.retain(|open| open.strong_count() > 0);
        counts.0.push(Arc::downgrade(&reader));
        counts.1 = counts.1.max(counts.0.len());
        Ok(reader)
    }

    fn after_failure(
        &self,
        n: u32,
        of: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        self.0.after_failure(n, of, why)
    }
}

#[test]
fn a_restore_does_not_hold_the_sectors_of_all_patches_open() {
    let ((shelf, mut entry, extents, content), out) = (blocks_in_sectors(150), tempfile::tempdir().unwrap());
    (entry.extents, entry.meta.size) = (extents.into(), content.len() as u64);
    let mut entries = shelf.entries(&[shelf.parts[0].1.layer]);
    entries[1] = entry;
    let settings = restore::RestoreSettings { threads: 2, verify: true, fresh: true, fingerprint_key: KEY };
    let (place, counted) = (ExtractRoot::open(out.path()).unwrap(), Counted(&shelf, Mutex::default()));
    let progress = restore::RestoreProgress::default();
    restore::restore(entries.into_iter().map(Ok), b"src", &place, &counted, &settings, &progress).unwrap();
    assert!(fs::read(out.path().join("src/file")).unwrap() == content);
    assert_eq!(counted.1.lock().1, 128);
}

#[test]
fn a_wrong_extent_among_those_that_are_written_together_fails_its_file() {
    let (mut h, out) = (History::new("disk.img"), tempfile::tempdir().unwrap());
    (0..LEN).step_by(100 << 10).for_each(|at| h.write(at, b"x"));
    h.back_up();
    h.kept.remove(0);
    h.prune(|| true);
    let (mut entries, mut extents) = (h.shelf.entries(&[h.kept[0].0]), h.newest());
    let Extent::Data { fingerprint, .. } = &mut extents[3] else { panic!("it has no hole") };
    fingerprint[0] ^= 1;
    entries[1].extents = extents.into();
    let settings = restore::RestoreSettings { threads: 2, verify: false, fresh: true, fingerprint_key: KEY };
    let (place, progress) = (ExtractRoot::open(out.path()).unwrap(), restore::RestoreProgress::default());
    let report = restore::restore(entries.into_iter().map(Ok), b"src", &place, &h.shelf, &settings, &progress).unwrap();
    assert_eq!((report.damage_count, fs::read_dir(out.path().join("src")).unwrap().count()), (1, 0));
}
