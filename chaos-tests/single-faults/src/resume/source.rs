//! A source whose content follows from a seed. So its content at each checkpoint is known without a copy.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::dice::Dice;

/// Bytes of a file.
const FILE_LEN: usize = 4 << 20;

/// The source: the seed of each file.
#[derive(Clone, Debug)]
pub struct Source {
    pub dir: PathBuf,
    files: Vec<u64>,
}

fn content(seed: u64) -> Vec<u8> {
    let mut dice = Dice::new(seed);
    let mut bytes = Vec::with_capacity(FILE_LEN);
    while bytes.len() < FILE_LEN {
        bytes.extend_from_slice(&dice.next().to_le_bytes());
    }
    bytes
}

impl Source {
    pub fn make(dir: &Path, size_mib: u64, seed: u64) -> Result<Self> {
        let files = (0..(size_mib << 20) / FILE_LEN as u64).map(|i| seed.wrapping_mul(1_000_003).wrapping_add(i));
        let source = Self { dir: dir.to_owned(), files: files.collect() };
        for i in 0..source.files.len() {
            source.write(i)?;
        }
        Ok(source)
    }

    /// The folders in the source, which are restored and compared.
    fn folders(&self) -> Vec<PathBuf> {
        (0..3).map(|i| self.dir.join(i.to_string())).collect()
    }

    fn path(&self, i: usize) -> PathBuf {
        self.dir.join((i % 3).to_string()).join(format!("{i:05}"))
    }

    fn write(&self, i: usize) -> Result<()> {
        let path = self.path(i);
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        let seed = self.files.get(i).copied().unwrap_or_default();
        fs::write(&path, content(seed)).with_context(|| format!("writing {}", path.display()))
    }

    /// The first difference below a restored folder, if there is any.
    pub fn differs(&self, restored: &Path) -> Result<Option<String>> {
        for (i, seed) in self.files.iter().enumerate() {
            let path = self.path(i);
            let back = restored.join(path.strip_prefix("/").unwrap_or(&path));
            if fs::read(&back).ok().as_deref() != Some(&content(*seed)[..]) {
                return Ok(Some(back.display().to_string()));
            }
        }
        let mut count = 0;
        for folder in self.folders() {
            let back = restored.join(folder.strip_prefix("/").unwrap_or(&folder));
            count += fs::read_dir(&back).with_context(|| format!("listing {}", back.display()))?.count();
        }
        Ok((count != self.files.len()).then(|| format!("{count} files instead of {}", self.files.len())))
    }
}
