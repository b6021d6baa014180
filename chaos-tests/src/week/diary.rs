//! The files that a person writes on one computer: one for each hour that it is awake.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use chaos_tests::tree::noise;

/// All computers use the same file names, with different content.
pub struct Diary {
    folder: PathBuf,
    seed: u64,
    /// Bytes of the first file, which stands for all that the computer had before.
    first_len: usize,
    /// For each page, whether the disk was on when it was written.
    pages: Vec<bool>,
}

impl Diary {
    pub fn begin(folder: PathBuf, seed: u64, first_len: usize) -> Result<Self> {
        let mut diary = Self { folder, seed, first_len, pages: Vec::new() };
        diary.write(true)?;
        Ok(diary)
    }

    fn page(&self, number: u64) -> Vec<u8> {
        noise(self.seed.wrapping_mul(1000).wrapping_add(number), if number == 0 { self.first_len } else { 4000 })
    }

    pub fn hours(&self) -> u64 {
        self.pages.len() as u64
    }

    /// In how many of the `last` hours the disk was on.
    pub fn hours_with_disk(&self, last: u64) -> u64 {
        self.pages.iter().rev().zip(0..last).filter(|(on, _)| **on).count() as u64
    }

    pub fn write(&mut self, disk_is_on: bool) -> Result<()> {
        // No backup sees half a page.
        let draft = self.folder.with_file_name("draft");
        fs::write(&draft, self.page(self.hours()))?;
        fs::rename(&draft, self.folder.join(self.hours().to_string()))?;
        self.pages.push(disk_is_on);
        Ok(())
    }

    /// Compares a restored folder with the diary. Returns how many of the last hours it lacks.
    pub fn hours_missing(&self, restored: &Path) -> Result<u64> {
        let count = fs::read_dir(restored).with_context(|| format!("listing {}", restored.display()))?.count() as u64;
        for number in 0..count {
            let file = restored.join(number.to_string());
            let content = fs::read(&file).with_context(|| format!("reading {}", file.display()))?;
            ensure!(content == self.page(number), "{} has other content", file.display());
        }
        self.hours().checked_sub(count).context("more files came back than were written")
    }
}
