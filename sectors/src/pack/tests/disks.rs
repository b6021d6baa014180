//! A disk with a bitmap: the bytes that are read and stored, and that each backup comes back.

use std::ops::Range;
use std::sync::atomic::AtomicUsize;

use super::*;
use crate::scan::walk::PreviousContent;
use crate::tree::extents::Extents;

const GRAIN: usize = 64 << 10;
const LEN: usize = 100 * GRAIN + 512;

#[derive(Clone)]
struct Image {
    bytes: Vec<u8>,
    /// The grains that were written. `None` if the bitmap is lost.
    marked: Option<HashSet<usize>>,
    read: Arc<AtomicUsize>,
}

impl DiskBlocks for Image {
    fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<()> {
        self.read.fetch_add(buf.len(), Ordering::Relaxed);
        buf.copy_from_slice(&self.bytes[at as usize..][..buf.len()]);
        Ok(())
    }

    fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)> {
        Ok((!is_zero(&self.bytes[at as usize..LEN.min(at as usize + 4096)]), at + 4096))
    }

    fn first_change(&mut self, Range { start, end }: Range<u64>) -> io::Result<u64> {
        let is_marked = |grain: &usize| self.marked.as_ref().is_none_or(|marked| marked.contains(grain));
        let first = (start as usize / GRAIN..=LEN / GRAIN).find(is_marked);
        Ok(first.map_or(end, |grain| ((grain * GRAIN) as u64).clamp(start, end)))
    }
}

struct Machine {
    cache: tempfile::TempDir,
    shelf: Shelf,
    image: Image,
    extents: Extents,
    has_bitmap: bool,
    is_audited: bool,
}

impl Machine {
    fn new(has_bitmap: bool) -> Self {
        let cache = tempfile::tempdir().unwrap();
        let shelf = Shelf { blocks: Some(cache.path().into()), ..Shelf::new(23) };
        let image = Image { bytes: noise(0, LEN), marked: None, read: Arc::default() };
        let mut machine = Self { cache, shelf, image, extents: Extents::default(), has_bitmap, is_audited: false };
        machine.back_up();
        machine
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        self.image.bytes[at..][..bytes.len()].copy_from_slice(bytes);
        self.image.marked.iter_mut().for_each(|marked| marked.extend(at / GRAIN..(at + bytes.len()).div_ceil(GRAIN)));
    }

    /// Returns the bytes that were read, and those that were stored.
    #[track_caller]
    fn back_up(&mut self) -> (usize, usize) {
        let tally = Arc::<DiskTally>::default();
        let disk = DiskAsFile {
            path: "vda.raw".into(),
            meta: meta_of(&self.image.bytes),
            xattrs: Vec::new(),
            blocks: Box::new(self.image.clone()),
            former: PreviousContent { extents: self.extents.clone(), gone: Arc::default() },
            has_bitmap: self.has_bitmap,
            is_audited: self.is_audited,
            tally: tally.clone(),
        };
        let (entry, stored) = pack_one(&mut self.shelf, EntryChange::Disk(disk.into()), &self.image.bytes);
        assert_eq!(tally.missed.load(Ordering::Relaxed), 0);
        self.extents = entry.extents;
        self.image.marked = self.has_bitmap.then(HashSet::new);
        (self.image.read.swap(0, Ordering::Relaxed), stored)
    }

    /// Changes one block in the middle of a grain, and backs up.
    fn cost_of(&mut self, grain: usize) -> (usize, usize) {
        self.write(grain * GRAIN + GRAIN / 2, &noise(grain as u64, 4096));
        self.back_up()
    }
}

#[test]
fn only_the_marked_grain_is_read_and_only_its_changed_block_is_stored() {
    let mut machine = Machine::new(true);
    assert_eq!([3, 4, 96].map(|grain| machine.cost_of(grain)), [(GRAIN, 4096); 3]);
    machine.image.marked = None;
    assert_eq!([40, 44].map(|grain| machine.cost_of(grain)), [(LEN, 4096), (GRAIN, 4096)]);
    machine.has_bitmap = false;
    machine.image.marked = None;
    assert_eq!([60, 70].map(|grain| machine.cost_of(grain)), [(LEN, 4096); 2]);
}

#[test]
fn the_hashes_of_a_release_stay_of_use_and_get_their_grains_with_the_next_full_reading() {
    let mut machine = Machine::new(false);
    machine.has_bitmap = true;
    machine.image.marked = Some(HashSet::new());
    for (read, stored) in [3, 96].map(|grain| machine.cost_of(grain)) {
        assert!(read > GRAIN && stored == 4096, "{read} {stored}");
    }
    machine.is_audited = true;
    assert_eq!(machine.back_up(), (LEN, 0));
    machine.is_audited = false;
    assert_eq!(machine.cost_of(50), (GRAIN, 4096));
}

#[test]
#[ignore = "slow"]
fn each_backup_is_right_after_writes_and_discards_with_a_damaged_cache() {
    for seed in 1..9 {
        let mut machine = Machine::new(true);
        let dice = noise(seed, 4000);
        let mut dice = dice.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes) as usize);
        let mut below = |end: usize| dice.next().unwrap() % end;
        for day in 0..5 {
            let file = machine.cache.path().join(format!("{SOURCE}/{:016x}", machine.extents.mark()));
            let mut hashes = fs::read(&file).unwrap();
            match below(4) {
                // The first two records change places.
                0 => hashes[12..108].rotate_left(48),
                1 => hashes.iter_mut().skip(12 + below(32)).step_by(700).for_each(|byte| *byte ^= 1),
                _ => {}
            }
            fs::write(file, hashes).unwrap();
            for at in [3 * GRAIN, below(LEN / 512) * 512, below(LEN / 512) * 512] {
                let len = (512 + below(400) * 512).min(LEN - at);
                machine.write(at, &if below(3) == 0 { vec![0; len] } else { noise(at as u64 + day, len) });
            }
            machine.is_audited = day == 3;
            machine.back_up();
        }
    }
}
