//! File systems that a test mounts in its own folder.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{Running, until};

/// A mount that lasts as long as this value. Its constructors answer `None` where this user or machine cannot mount.
pub struct Disk(PathBuf);

impl Disk {
    /// A file system in memory that only its owner can enter.
    pub fn small(at: &Path, size: &str) -> Option<Self> {
        Self::mount(&["-t", "tmpfs", "-o", &format!("size={size},mode=700"), "none"], at)
    }

    /// A file system in memory. With a name that begins with a slash it counts as one that lasts.
    pub fn named(name: &str, at: &Path) -> Option<Self> {
        Self::mount(&["-t", "tmpfs", "-o", "size=16m", name], at)
    }

    /// Shows a folder in a second place.
    pub fn bind(folder: &Path, at: &Path) -> Option<Self> {
        Self::mount(&["--bind", folder.to_str().unwrap()], at)
    }

    /// A new file system of this kind, in a file beside `at`.
    pub fn image(kind: &str, at: &Path) -> Option<Self> {
        let image = at.with_extension("image");
        fs::File::create(&image).unwrap().set_len(512 << 20).unwrap();
        run_or_skip(Command::new(format!("mkfs.{kind}")).arg("-q").arg(&image))?;
        Self::mount(&["-t", kind, "-o", "loop", image.to_str().unwrap()], at)
    }

    /// Shows a folder in a second place through a server, which a test can stop. The server must end first.
    pub fn share(folder: &Path, at: &Path) -> Option<(Running, Self)> {
        fs::create_dir_all(at).unwrap();
        let mut serve = Command::new("bindfs");
        serve.args(["-o", "attr_timeout=0,entry_timeout=0"]).args([folder, at]);
        run_or_skip(&mut serve)?;
        drop(Self(at.to_owned()));
        let share = (Running(serve.arg("-f").spawn().unwrap()), Self(at.to_owned()));
        let device = |path: &Path| path.metadata().unwrap().dev();
        until("the share is mounted", || (device(at) != device(folder)).then_some(()));
        Some(share)
    }

    /// Changes a block of a file of noise on a disk from [`Self::image`], as a failing disk does. The file keeps its
    /// size and times, and the page cache keeps its intact content.
    pub fn damage(&self, file: &Path, block_at: u64) {
        fs::File::open(file).unwrap().sync_all().unwrap();
        let content = fs::read(file).unwrap();
        let start = &content[block_at as usize..][..64];
        let image = fs::File::options().read(true).write(true).open(self.0.with_extension("image")).unwrap();
        let mut part = vec![0; 1 << 20];
        let mut is_found = false;
        for at in (0..image.metadata().unwrap().len()).step_by(part.len()) {
            image.read_exact_at(&mut part, at).unwrap();
            for offset in (0..part.len()).step_by(1024).filter(|offset| part[*offset..].starts_with(start)) {
                image.write_all_at(b"damaged!", at + offset as u64).unwrap();
                is_found = true;
            }
        }
        assert!(is_found, "{} is not on this disk", file.display());
    }

    /// Reads a file from the disk, and not from the page cache.
    pub fn read(&self, file: &Path) -> Vec<u8> {
        assert!(file.canonicalize().unwrap().starts_with(self.0.canonicalize().unwrap()));
        let opened = fs::File::open(file).unwrap();
        opened.sync_all().unwrap();
        rustix::fs::fadvise(&opened, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        fs::read(file).unwrap()
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    fn mount(args: &[&str], at: &Path) -> Option<Self> {
        fs::create_dir_all(at).unwrap();
        run_or_skip(Command::new("mount").args(args).arg(at))?;
        Some(Self(at.to_owned()))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn run_or_skip(command: &mut Command) -> Option<()> {
    let works = command.output().is_ok_and(|o| o.status.success());
    if !works {
        zoneward_support::skip(format_args!("this user or machine cannot run {command:?}"));
    }
    works.then_some(())
}
