//! File systems that a test mounts in its own folder.

use std::fs;
use std::os::unix::fs::MetadataExt;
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
