//! The edits of a person. All new content begins with a marker of its own, by which the oracle finds it in sectors.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};
use zoneward_support::dice::Dice;

use super::{Outcome, World};
use crate::history::{CACHE_TAG, Edit, IGNORE_FILE, IMAGE, MARKER};

/// Six digits follow it.
pub const MARKER_PREFIX: &str = "marker-";
const IMAGE_BLOCKS: usize = 9;
const IMAGE_BLOCK_LEN: usize = 1 << 20;
/// The bytes at the start of each block of an image that are its own. The rest compresses to nearly nothing.
const PATCH_LEN: usize = 4096;
const CACHE_SIGNATURE: &str = "Signature: 8a477f597d28d172789f06886806bc55";

impl World {
    pub(super) fn edit(&mut self, edit: &Edit) -> Result<Outcome> {
        let root = self.root.clone();
        let exists = |path: &str| root.join(path).exists();
        let line = match edit {
            Edit::Write { path, len } => self.write(path, *len)?,
            Edit::Patch { path, block } if exists(path) => {
                let file = OpenOptions::new().write(true).open(root.join(path))?;
                file.write_all_at(&self.text(PATCH_LEN), block * IMAGE_BLOCK_LEN as u64)?;
                format!("write patch {PATCH_LEN} && dd if=patch of={path} bs=1M seek={block} conv=notrunc")
            }
            Edit::Delete { path } if exists(path) => {
                fs::remove_file(root.join(path))?;
                format!("rm {path}")
            }
            Edit::Link { from, to } if exists(from) && !exists(to) => {
                create_parent(&root.join(to))?;
                fs::hard_link(root.join(from), root.join(to))?;
                format!("mkdir -p $(dirname {to}) && ln {from} {to}")
            }
            Edit::Rename { from, to } if exists(from) && !exists(to) => {
                create_parent(&root.join(to))?;
                fs::rename(root.join(from), root.join(to))?;
                format!("mkdir -p $(dirname {to}) && mv {from} {to}")
            }
            _ => return Ok(Outcome::Skipped),
        };
        self.script.push(line);
        Ok(Outcome::Done)
    }

    /// Writes into the file that is there, so that its other names change too. Returns the line for a shell.
    fn write(&mut self, path: &str, len: usize) -> Result<String> {
        let place = self.root.join(path);
        create_parent(&place)?;
        let fixed = match path.rsplit('/').next() {
            Some(CACHE_TAG) => CACHE_SIGNATURE,
            Some(IGNORE_FILE) => "*.log",
            Some(MARKER) => "",
            name => {
                let content = if name == Some(IMAGE) { self.image() } else { self.text(len) };
                fs::write(place, &content)?;
                return Ok(format!("write {path} {}", content.len()));
            }
        };
        fs::write(place, format!("{fixed}\n"))?;
        Ok(format!("mkdir -p $(dirname {path}) && echo '{fixed}' >{path}"))
    }

    /// Lines of hexadecimal numbers: noise would raise a ransomware alarm.
    fn text(&mut self, len: usize) -> Vec<u8> {
        self.last_marker += 1;
        let mut dice = Dice(self.last_marker.into());
        let mut text = format!("{MARKER_PREFIX}{:06}\n", self.last_marker);
        while text.len() < len {
            text += &format!("{:016x} {:016x}\n", dice.roll(), dice.roll());
        }
        text.truncate(len);
        text.into_bytes()
    }

    fn image(&mut self) -> Vec<u8> {
        let mut image = Vec::new();
        for _ in 0..IMAGE_BLOCKS {
            image.extend(self.text(PATCH_LEN));
            let line = format!("unused {:08}\n", self.last_marker);
            image.extend(line.repeat((IMAGE_BLOCK_LEN - PATCH_LEN) / line.len()).into_bytes());
        }
        image
    }
}

fn create_parent(path: &Path) -> Result<()> {
    Ok(fs::create_dir_all(path.parent().context("a path without a folder")?)?)
}
