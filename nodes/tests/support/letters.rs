//! A hundred letters, and what ransomware leaves of them.

use std::fs;
use std::ops::Range;
use std::path::Path;

use super::noise;

fn letter(n: u64) -> Vec<u8> {
    format!("letter {n}\n{}", "Dear Ann, all is well here.\n".repeat(1000)).into_bytes()
}

pub fn write(folder: &Path) {
    for n in 0..100 {
        fs::write(folder.join(format!("{n}.txt")), letter(n)).unwrap();
    }
}

pub fn ruin(folder: &Path, numbers: Range<u64>) {
    for n in numbers {
        fs::write(folder.join(format!("{n}.txt")), noise(n + 1, letter(n).len())).unwrap();
    }
}

pub fn readable(folder: &Path) -> usize {
    (0..100).filter(|n| fs::read(folder.join(format!("{n}.txt"))).ok() == Some(letter(*n))).count()
}
