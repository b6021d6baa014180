//! Reads ext2, ext3 and ext4 with `debugfs`. Requests name inodes only, so no name of the guest becomes a command.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use zoneward_sectors::pack::is_zero;
use zoneward_sectors::tree::entry::{EntryKind, Meta, Stamp};
use zoneward_zone::errors::WorkloadError;

use super::dialogue::{AnswerSink, Dialogue, gathered};
use super::{FileSystem, ImageEntryHandle, NAMES_MAX, Result, meta_of, too_many_names};
use crate::kinds::shared::sandbox::Sandbox;
use crate::kinds::shared::tool::{Tool, WaitLimits, unexpected};

/// The exit code of `e2fsck` if it has changed something.
const HAS_REPAIRED: &str = "1";
const ROOT: u64 = 2;
const ENCRYPTED: u32 = 0x800;
/// The superblock's byte and bit for a journal that is not applied.
const NEEDS_RECOVERY: (u64, u8) = (1024 + 0x60, 4);
const TYPES: [(&str, u32); 6] =
    [("regular", 0o10), ("directory", 0o04), ("symlink", 0o12), ("FIFO", 0o01), ("character", 0o02), ("block", 0o06)];

pub struct Ext(Dialogue);

impl Ext {
    pub fn open(file: &Path, timeouts: &WaitLimits) -> Result<Self> {
        let sandbox = Sandbox::of_window(file)?;
        let mut flags = [0];
        File::open(file)?.read_exact_at(&mut flags, NEEDS_RECOVERY.0)?;
        if flags[0] & NEEDS_RECOVERY.1 != 0 {
            let mut repair = sandbox.call("e2fsck", HAS_REPAIRED)?;
            repair.args(["-y", "-E", "journal_only"]).arg(sandbox.disk());
            Tool::start("e2fsck", &mut repair, timeouts)?.close_input().text()?;
        }
        let mut call = sandbox.call("debugfs", "")?;
        // With -c it does not read the bitmaps of the whole disk first.
        call.args(["-c", "-f", "-"]).arg(sandbox.disk()).env("DEBUGFS_PAGER", "__none__");
        let mut debugfs = Dialogue::new("debugfs", Tool::start("debugfs", &mut call, timeouts)?);
        // The mark is a comment. This passes the greeting. If the file system did not open, each request says so.
        debugfs.tool.send(&debugfs.mark)?;
        debugfs.receive(&mut |_| Ok(())).map(|_| Self(debugfs))
    }

    fn ask(&mut self, verb: &str, of: &ImageEntryHandle, take: AnswerSink<'_>) -> Result<()> {
        let request = format!("{verb} <{}>\n", of.inode.max(ROOT));
        self.0.tool.send(request.clone() + &self.0.mark)?;
        let mut echo = vec![0; r"debugfs: ".len() + request.len()];
        self.0.tool.read_exact(&mut echo)?;
        if !echo.ends_with(request.as_bytes()) {
            return Err(unexpected("debugfs"));
        }
        self.0.receive_whole(take)
    }

    fn answer(&mut self, verb: &str, of: &ImageEntryHandle) -> Result<Vec<u8>> {
        gathered("debugfs", |take| self.ask(verb, of, take))
    }
}

impl FileSystem for Ext {
    fn names(&mut self, dir: &ImageEntryHandle) -> Result<Vec<(Vec<u8>, ImageEntryHandle)>> {
        // Each entry is /inode/mode/uid/gid/name/size/ and a line end. A name has no slash.
        let answer = self.answer(r"ls -p", dir)?;
        if answer.iter().filter(|b| **b == b'/').count() > 7 * NAMES_MAX {
            return Err(too_many_names());
        }
        let fields: Vec<&[u8]> = answer.split(|b| *b == b'/').skip(1).collect();
        let entry = |fields: &[&[u8]]| {
            let [inode, _, _, _, name, _, [b'\n', ..]] = *fields else { return None };
            Some((
                name.to_vec(),
                ImageEntryHandle { inode: str::from_utf8(inode).ok()?.parse().ok()?, ..ImageEntryHandle::default() },
            ))
        };
        let all: Vec<_> = fields.chunks(7).map(entry).collect::<Option<_>>().ok_or_else(|| unexpected("debugfs"))?;
        Ok(all.into_iter().filter(|(_, handle)| handle.inode != 0).collect())
    }

    fn describe(&mut self, entry: &ImageEntryHandle) -> Result<Option<(Meta, Vec<u8>)>> {
        let answer = self.answer("stat", entry)?;
        let (meta, size) =
            parse_stat(&String::from_utf8_lossy(&answer), entry.inode).ok_or_else(|| unexpected("debugfs"))?;
        let Some(meta) = meta else { return Ok(None) };
        if is_encrypted(&String::from_utf8_lossy(&answer)) {
            return Err(WorkloadError::Unfit(t!(
                "it is encrypted by its file system and can be read only on a machine that has its key: use zoneward \
                 start to access the disk"
            )));
        }
        let mut link = Vec::new();
        if meta.kind == EntryKind::Symlink {
            // A short target is in the inode, and ends the answer.
            let short = answer
                .strip_suffix(b"\"\n")
                .and_then(|all| all.split_at_checked(all.len().checked_sub(size as usize)?));
            link = match short.filter(|(before, _)| before.ends_with(br#"dest: ""#)) {
                Some((_, target)) => target.to_vec(),
                None => self.answer("cat", entry)?,
            };
        }
        Ok(Some((meta, link)))
    }

    fn read(&mut self, file: &ImageEntryHandle, mut len: u64, to: &mut dyn Write) -> Result<()> {
        self.ask("cat", file, &mut |some| {
            // Content that is in the inode comes padded with zeros.
            let (content, padding) = some.split_at(len.min(some.len() as u64) as usize);
            len -= content.len() as u64;
            if is_zero(padding) { Ok(to.write_all(content)?) } else { Err(unexpected("debugfs")) }
        })?;
        if len == 0 { Ok(()) } else { Err(unexpected("debugfs")) }
    }
}

/// Whether the names and contents below an inode are unreadable without a key.
fn is_encrypted(stat: &str) -> bool {
    let flags = stat.split_once(r"Flags: 0x").and_then(|(_, rest)| rest.split_whitespace().next());
    flags.and_then(|flags| u32::from_str_radix(flags, 16).ok()).is_some_and(|flags| flags & ENCRYPTED != 0)
}

/// The metadata, and the size that the inode has whatever its type.
fn parse_stat(text: &str, inode: u64) -> Option<(Option<Meta>, u64)> {
    let field = |key: &str| text.split_once(key)?.1.split_whitespace().next();
    let kind = field("Type:")?;
    let time = field("mtime:")?.strip_prefix("0x")?;
    let size = field("Size:")?.parse().ok()?;
    let mode = TYPES.iter().find(|(name, _)| *name == kind).map_or(0, |(_, bits)| bits << 12)
        | u32::from_str_radix(field("Mode:")?, 8).ok()?;
    let id = |key| field(key)?.parse::<i64>().ok().map(|id| id as u32);
    // The second half has two more bits of the seconds, and the nanoseconds.
    let (low, extra) = time.split_once(':').unwrap_or((time, "0"));
    let low = u32::from_str_radix(low, 16).ok()?;
    let extra = u32::from_str_radix(extra, 16).ok()?;
    let mtime =
        Stamp { secs: i64::from(low as i32) + (i64::from(extra & 3) << 32), nanos: (extra >> 2).min(999_999_999) };
    Some((meta_of(mode, (id("User:")?, id("Group:")?), size, mtime, inode), size))
}
