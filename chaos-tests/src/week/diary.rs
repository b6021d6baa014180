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
    pages: u64,
}

impl Diary {
    pub fn begin(folder: PathBuf, seed: u64, first_len: usize) -> Result<Self> {
        let mut diary = Self { folder, seed, first_len, pages: 0 };
        diary.write()?;
        Ok(diary)
    }

    fn page(&self, number: u64) -> Vec<u8> {
        noise(self.seed.wrapping_mul(1000).wrapping_add(number), if number == 0 { self.first_len } else { 4000 })
    }

    pub fn write(&mut self) -> Result<()> {
        // No backup sees half a page.
        let draft = self.folder.with_file_name("draft");
        fs::write(&draft, self.page(self.pages))?;
        fs::rename(&draft, self.folder.join(self.pages.to_string()))?;
        self.pages += 1;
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
        self.pages.checked_sub(count).context("more files came back than were written")
    }
}
