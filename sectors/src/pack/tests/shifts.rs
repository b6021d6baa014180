//! Files whose content shifts, and files that are patched for many nights.

use std::collections::BTreeSet;

use super::patches::{History, dice};
use super::*;
use crate::tree::extents::Extents;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// Lines of text, some of which are equal.
fn text(seed: u64, len: usize) -> Vec<u8> {
    let mut roll = dice(seed);
    let mut lines = Vec::new();
    while lines.len() < len {
        let line = format!("{}\t{}\n", roll(1 << 60), roll(1 << 60));
        lines.extend(line.repeat(if roll(2000) == 0 { 2000 } else { 1 }).bytes());
    }
    lines.truncate(len);
    lines
}

/// A file that has changed once, and so has a subchunk list.
fn edited(len: usize) -> History {
    let mut h = History::of("dump.sql", &text(0, len));
    h.write(0, b"first");
    h.back_up();
    h
}

fn splice(h: &History, range: std::ops::Range<usize>, with: &[u8]) {
    let mut content = fs::read(h.path()).unwrap();
    content.splice(range, with.iter().copied());
    fs::write(h.path(), content).unwrap();
}

#[test]
fn an_insertion_costs_its_subchunks_and_an_unchanged_file_nothing() {
    let mut h = edited(3 * MIB);
    let before = h.newest();
    assert_eq!(h.back_up(), 0);
    assert_eq!(h.newest(), before);
    for at in [100 * KIB, 1500 * KIB, 2900 * KIB] {
        splice(&h, at..at + 10, b"a new row\nand another\n");
    }
    assert!(h.back_up() < 3 * 40 * KIB);
    assert!(h.newest().len() <= before.len() + 4 * 3, "{} extents", h.newest().len());
    h.check("at the end");
}

#[test]
fn a_list_of_another_version_or_with_a_wrong_byte_is_ignored() {
    let mut h = edited(100 * KIB);
    let [first] = &h.hashes()[..] else { panic!("it has one list") };
    let older = fs::read(first).unwrap();
    let first_content = fs::read(h.path()).unwrap();
    fs::write(h.path(), text(1, 100 * KIB)).unwrap();
    h.back_up();
    h.hashes().iter().for_each(|list| fs::write(list, &older).unwrap());
    fs::write(h.path(), &first_content).unwrap();
    assert_eq!(h.back_up(), 100 * KIB);

    let mut damaged = older;
    damaged[1] ^= 1;
    h.hashes().iter().for_each(|list| fs::write(list, &damaged).unwrap());
    splice(&h, 0..0, b"x");
    assert_eq!(h.back_up(), 100 * KIB + 1);
    h.check("at the end");
}

#[test]
fn no_subchunk_is_taken_from_a_sector_that_is_gone() {
    let mut h = edited(MIB);
    let Extent::Data { sector: gone, .. } = *h.newest().last().unwrap() else { panic!("it has no hole") };
    splice(&h, 0..0, b"x");
    h.back_up_without(&[gone]);
    assert!(!h.newest().iter().any(|extent| matches!(extent, Extent::Data { sector, .. } if *sector == gone)));
    assert!(h.read() == fs::read(h.path()).unwrap());
}

/// `ZONEWARD_SEEDS` gives the number of seeds.
#[ignore = "slow"]
#[test]
fn every_kept_version_of_an_edited_file_equals_its_model() {
    for seed in 0..std::env::var("ZONEWARD_SEEDS").map_or(6, |seeds| seeds.parse().unwrap()) {
        let mut roll = dice(seed);
        let mut h = edited([100 * KIB, 700 * KIB, 6 * MIB][seed as usize % 3]);
        if seed % 2 == 1 {
            h.make_lists_long();
        }
        for step in 0..24 {
            for _ in 0..roll(12) {
                let old = fs::read(h.path()).unwrap();
                let at = roll(old.len() + 1);
                let len = [0, 30, 9000, 300 * KIB][roll(4)].min(old.len() / 4);
                let from = roll(old.len() - len + 1);
                let with = match roll(4) {
                    0 => old[from..from + len].to_vec(),
                    1 => vec![b' '; len],
                    _ => text(roll(1 << 40) as u64, len),
                };
                splice(&h, at..old.len().min(at + roll(2 * len + 1)), &with);
            }
            if roll(10) == 0 {
                h.hashes().iter().for_each(|file| fs::remove_file(file).unwrap());
            }
            h.back_up();
            assert!(h.read() == fs::read(h.path()).unwrap(), "seed {seed}, step {step}");
            while h.kept.len() > 4 {
                h.kept.remove(roll(4));
            }
            if roll(8) == 0 {
                h.prune(|| roll(3) > 0);
            }
        }
        h.check(&format!("seed {seed}"));
    }
}

#[ignore = "slow"]
#[test]
fn a_file_that_is_patched_each_night_stays_in_few_sectors_and_each_byte_moves_a_few_times() {
    let mut h = History::of("disk.img", &noise(0, 8 * MIB));
    let mut roll = dice(1);
    let mut stored = 0;
    for night in 1..=100 {
        for write in 0..5 {
            h.write(roll(8 * MIB / 16384) * 16384, &noise(night * 10 + write, 16384));
        }
        stored += h.back_up();
        h.kept.drain(..h.kept.len() - 1);
        let sectors = BTreeSet::from_iter(Extents::from(h.newest()).sectors());
        assert!(sectors.len() <= 20, "night {night}: {} sectors", sectors.len());
    }
    assert!(stored < 4 * 100 * 5 * 16384, "{stored}");
    h.check("at the end");
}
