//! Reads NTFS with `ntfs-3g`. Its mount exists only in its sandbox, so a shell there answers for it.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_sectors::tree::entry::{EntryKind, Meta, Stamp};
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::dialogue::{AnswerSink, Dialogue, gathered};
use super::{FileSystem, ImageEntryHandle, NAMES_MAX, Result, meta_of, too_many_names};
use crate::kinds::shared::sandbox::{Sandbox, path_of};
use crate::kinds::shared::tool::{Tool, WaitLimits, unexpected};

const NAME: &str = "ntfs-3g";
const FOLDER: &str = "/dev/shm/files";
/// The namespace has only one user, so the volume's own list of users must not count.
const OPTIONS: &str = "ro,dmask=022,fmask=133,usermapping=/dev/null";

pub struct Ntfs(Dialogue);

fn quoted(word: &OsStr) -> Vec<u8> {
    let pieces = Vec::from_iter(word.as_bytes().split(|b| *b == b'\''));
    [&b"'"[..], &pieces.join(&br"'\''"[..]), b"'"].concat()
}

impl Ntfs {
    pub fn open(file: &Path, timeouts: &WaitLimits) -> Result<Self> {
        let sandbox = Sandbox::of_window(file)?;
        let mut shell = Dialogue::new(NAME, Tool::start(NAME, &mut sandbox.mounting_shell()?, timeouts)?);
        let rest =
            format!(r" -o {OPTIONS} {} {FOLDER} </dev/null || exit; printf '{}'", sandbox.disk().display(), shell.mark);
        let request =
            [format!(r"mkdir {FOLDER} && ").as_bytes(), &quoted(&path_of(NAME)?), rest.as_bytes(), b"\n"].concat();
        // If the shell has not started, its exit shows why.
        let sent = shell.tool.send(request);
        shell.receive(&mut |_| Ok(()))?;
        sent?;
        Ok(Self(shell))
    }

    /// Runs `before ENTRY after`.
    fn ask(&mut self, [before, after]: [&str; 2], entry: &ImageEntryHandle, take: AnswerSink<'_>) -> Result<()> {
        let path = quoted(Path::new(FOLDER).join(&entry.path).as_os_str());
        let rest = format!(r" {after} </dev/null; printf '{}'", self.0.mark);
        self.0.tool.send([before.as_bytes(), b" ", &path, rest.as_bytes(), b"\n"].concat())?;
        self.0.receive_whole(take)
    }

    fn answer(&mut self, command: [&str; 2], entry: &ImageEntryHandle) -> Result<Vec<u8>> {
        gathered(NAME, |take| self.ask(command, entry, take))
    }
}

impl Drop for Ntfs {
    /// The first process of a namespace ignores a request to terminate.
    fn drop(&mut self) {
        dropped("terminate a program", self.0.tool.send("exit\n"));
    }
}

impl FileSystem for Ntfs {
    fn names(&mut self, dir: &ImageEntryHandle) -> Result<Vec<(Vec<u8>, ImageEntryHandle)>> {
        let answer = self.answer(["find", r"-mindepth 1 -maxdepth 1 -printf '%f\0'"], dir)?;
        let names = answer.split(|b| *b == 0).filter(|name| !name.is_empty());
        if names.clone().count() > NAMES_MAX {
            return Err(too_many_names());
        }
        Ok(names
            .map(|name| (name.to_vec(), ImageEntryHandle { inode: 0, path: dir.path.join(OsStr::from_bytes(name)) }))
            .collect())
    }

    fn describe(&mut self, entry: &ImageEntryHandle) -> Result<Option<(Meta, Vec<u8>)>> {
        let answer = self.answer([r"stat -c '%f %s %i %Y %.9Y'", ""], entry)?;
        let Some(meta) = parse_stat(&String::from_utf8_lossy(&answer)).ok_or_else(|| unexpected(NAME))? else {
            return Ok(None);
        };
        let link = if meta.kind == EntryKind::Symlink { self.answer([r"readlink -n", ""], entry)? } else { Vec::new() };
        // Such a link stands for a file that Windows has compacted or deduplicated, or keeps in a cloud.
        if link.starts_with(b"unsupported reparse ") {
            return Err(WorkloadError::Unfit(t!("only Windows can read it: use zoneward start to access the disk")));
        }
        // Junctions come with the folder of the mount in front.
        Ok(Some((meta, link.strip_prefix(FOLDER.as_bytes()).unwrap_or(&link).to_vec())))
    }

    fn read(&mut self, file: &ImageEntryHandle, mut len: u64, to: &mut dyn Write) -> Result<()> {
        self.ask(["cat", ""], file, &mut |some| {
            len = len.checked_sub(some.len() as u64).ok_or_else(|| unexpected(NAME))?;
            Ok(to.write_all(some)?)
        })?;
        if len == 0 { Ok(()) } else { Err(unexpected(NAME)) }
    }
}

fn parse_stat(text: &str) -> Option<Option<Meta>> {
    let [mode, size, inode, seconds, exact] = Vec::from_iter(text.split_whitespace())[..] else { return None };
    let secs = seconds.parse().ok()?;
    let fraction: u32 = exact.split_once('.')?.1.parse().ok().filter(|nanos| *nanos < 1_000_000_000)?;
    // The fraction of a negative time counts backwards.
    let nanos = if secs < 0 { (1_000_000_000 - fraction) % 1_000_000_000 } else { fraction };
    let mode = u32::from_str_radix(mode, 16).ok()?;
    Some(meta_of(mode, (0, 0), size.parse().ok()?, Stamp { secs, nanos }, inode.parse().ok()?))
}
