//! Shared by all subcommands: the source tree in both states, prepared sites, failures and their report.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use chaos_tests::site::{Site, remove};
use chaos_tests::tree::{Tree, make_first, make_second};

/// Number of processes that work at the same time, each in its own site.
pub const WORKERS: usize = 2;
const SHOWN_MAX: usize = 20;

/// A directory, in memory if possible, which is deleted at the end.
#[derive(Debug)]
pub struct Workshop {
    pub dir: PathBuf,
    /// The trees of checkpoint 1 and of the backup that is made under faults.
    pub first: Tree,
    pub second: Tree,
}

impl Drop for Workshop {
    fn drop(&mut self) {
        // The process ends anyway. At worst, some files are left.
        let _ = remove(&self.dir);
    }
}

/// A directory in memory, if there is one: thousands of runs should not wait for a disk.
pub fn fast_dir() -> PathBuf {
    let memory = Path::new("/dev/shm");
    let base = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    base.join(format!("zoneward-chaos-{}", std::process::id()))
}

impl Workshop {
    /// Makes the source. In each site, makes a zone whose checkpoint 1 has the source's first state.
    pub fn open(sites: &[PathBuf]) -> Result<(Self, Vec<Site>)> {
        let dir = fast_dir();
        remove(&dir)?;
        let source = dir.join("source");
        std::fs::create_dir_all(&source).with_context(|| format!("making {}", source.display()))?;
        make_first(&source)?;
        let first = Tree::read(&source)?;
        let mut made = Vec::new();
        for site in sites {
            std::fs::create_dir_all(site)?;
            let site = Site::of_this_program(site, &source)?;
            site.init()?;
            site.expect(0, &["backup", site.source_text()?])?;
            site.keep()?;
            made.push(site);
        }
        make_second(&source)?;
        let second = Tree::read(&source)?;
        println!("source: {} entries, {} MiB", second.entries(), second.bytes() >> 20);
        Ok((Self { dir, first, second }, made))
    }
}

/// Prints all failures. Returns true if there are none.
pub fn tell(failures: &[String]) -> bool {
    for f in failures.iter().take(SHOWN_MAX) {
        println!("FAILED {f}");
    }
    if failures.len() > SHOWN_MAX {
        println!("FAILED and {} more", failures.len() - SHOWN_MAX);
    }
    failures.is_empty()
}
