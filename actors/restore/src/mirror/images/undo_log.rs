//! The old bytes that one update has overwritten, for all files of a mirror. Rolling a log back needs no target.
//!
//! A log is a sequence of frames, each with its length and its BLAKE3 hash. The first lists the files with their
//! lengths, each further one is a batch of [`Writes`], and an empty one ends a finished log. A batch is durable before
//! its bytes are overwritten, so a torn last frame stands for nothing.

use std::fs::File;
use std::io;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use zoneward_sectors::fsx::{self, FileCall, gate};

/// A batch is written when it has this many bytes.
pub const BATCH_LEN: usize = 32 << 20;
/// The most bytes of a file that are compared at once. A batch exceeds its limit by little more than that.
pub const PIECE_LEN: u64 = 4 << 20;
const FRAME_LEN_MAX: u64 = BATCH_LEN as u64 + 2 * PIECE_LEN;
/// The length and the hash.
const FRAME_HEAD_LEN: u64 = 4 + 32;

/// A file of the mirror, with its length before and after an update. `None`: it does not exist then.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangedFile {
    pub name: String,
    pub before: Option<u64>,
    pub after: Option<u64>,
}

pub fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}

pub fn resize(file: &File, len: u64) -> io::Result<()> {
    gate(FileCall::Resize)?;
    file.set_len(len)
}

/// Ranges of files with their content. Each is the file's number, the offset, the length, whether it has only zeros,
/// and otherwise its bytes.
#[derive(Default)]
pub struct Writes(Vec<u8>);

impl Writes {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn push(&mut self, file: usize, at: u64, bytes: &[u8]) {
        let is_hole = is_zero(bytes);
        self.0.extend((file as u32).to_le_bytes());
        self.0.extend(at.to_le_bytes());
        self.0.extend((bytes.len() as u32).to_le_bytes());
        self.0.push(is_hole.into());
        if !is_hole {
            self.0.extend_from_slice(bytes);
        }
    }

    /// A file is `None` if it gets no writes.
    pub fn apply(&self, files: &[Option<File>]) -> io::Result<()> {
        fn take<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
            let mut field = [0; N];
            io::Read::read_exact(rest, &mut field).map(|()| field)
        }
        let mut rest = &self.0[..];
        while !rest.is_empty() {
            let number = u32::from_le_bytes(take(&mut rest)?) as usize;
            let file = files.get(number).and_then(Option::as_ref).ok_or(io::ErrorKind::InvalidData)?;
            let at = u64::from_le_bytes(take(&mut rest)?);
            let len = u32::from_le_bytes(take(&mut rest)?) as usize;
            match take(&mut rest)? {
                [0] => fsx::write_all_at(file, rest.split_off(..len).ok_or(io::ErrorKind::InvalidData)?, at)?,
                _ => clear(file, at, len)?,
            }
        }
        Ok(())
    }
}

/// Makes a range read as zeros, and frees its space where the file system can.
fn clear(file: &File, at: u64, len: usize) -> io::Result<()> {
    gate(FileCall::Write)?;
    match fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, at, len as u64) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => fsx::write_all_at(file, &vec![0; len], at),
        punched => Ok(punched?),
    }
}

pub struct UndoLog {
    file: File,
    pub files: Vec<ChangedFile>,
    /// The offsets at which the batches begin, and the end of the last one.
    batches: Vec<u64>,
    end: u64,
    /// Its update was finished, so it leads back to the version before.
    pub is_complete: bool,
}

impl UndoLog {
    pub fn create(file: File, files: Vec<ChangedFile>) -> io::Result<Self> {
        let list = serde_json::to_vec(&files)?;
        let mut log = Self { file, files, batches: Vec::new(), end: 0, is_complete: false };
        log.write_frame(&list)?;
        Ok(log)
    }

    /// Reads and verifies a whole log. `None` if it is damaged by more than an interrupted write.
    pub fn open(file: File) -> io::Result<Option<Self>> {
        let Some(list) = read_frame(&file, 0)? else { return Ok(None) };
        let end = FRAME_HEAD_LEN + list.len() as u64;
        let mut log =
            Self { file, files: serde_json::from_slice(&list)?, batches: Vec::new(), end, is_complete: false };
        while let Some(batch) = read_frame(&log.file, log.end)? {
            log.batches.push(log.end);
            log.end += FRAME_HEAD_LEN + batch.len() as u64;
            log.is_complete = batch.is_empty();
        }
        let torn_len = log.file.metadata()?.len() - log.end;
        Ok((torn_len <= FRAME_HEAD_LEN + FRAME_LEN_MAX).then_some(log))
    }

    fn write_frame(&mut self, content: &[u8]) -> io::Result<()> {
        let head = [&(content.len() as u32).to_le_bytes()[..], blake3::hash(content).as_bytes()].concat();
        fsx::write_all_at(&self.file, &head, self.end)?;
        fsx::write_all_at(&self.file, content, self.end + FRAME_HEAD_LEN)?;
        self.end += FRAME_HEAD_LEN + content.len() as u64;
        fsx::sync(&self.file)
    }

    /// Returns when the bytes are durable.
    pub fn append(&mut self, old: &Writes) -> io::Result<()> {
        if old.0.is_empty() { Ok(()) } else { self.write_frame(&old.0) }
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.write_frame(&[])
    }

    /// Writes the old bytes back, and can be repeated after a crash. It goes backwards and shortens the log, so it needs
    /// no more space than the update did.
    pub fn roll_back(self, files: &[Option<File>]) -> io::Result<()> {
        for at in self.batches.into_iter().rev() {
            Writes(read_frame(&self.file, at)?.ok_or(io::ErrorKind::InvalidData)?).apply(files)?;
            files.iter().flatten().try_for_each(fsx::sync)?;
            resize(&self.file, at)?;
        }
        Ok(())
    }
}

/// `None` if there is no intact frame at this offset.
fn read_frame(file: &File, at: u64) -> io::Result<Option<Vec<u8>>> {
    let mut head = [0; FRAME_HEAD_LEN as usize];
    fsx::read_full_at(file, &mut head, at)?;
    let [a, b, c, d, hash @ ..] = head;
    let len = u32::from_le_bytes([a, b, c, d]);
    if u64::from(len) > FRAME_LEN_MAX {
        return Ok(None);
    }
    let mut content = vec![0; len as usize];
    let is_whole = fsx::read_full_at(file, &mut content, at + FRAME_HEAD_LEN)? == content.len();
    Ok((is_whole && blake3::hash(&content) == hash).then_some(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(content: &[u8]) -> File {
        let file = tempfile::tempfile().unwrap();
        fsx::write_all_at(&file, content, 0).unwrap();
        file
    }

    fn content_of(file: &File) -> Vec<u8> {
        let mut all = vec![0; file.metadata().unwrap().len() as usize];
        fsx::read_exact_at(file, &mut all, 0).unwrap();
        all
    }

    /// The bytes of a log with two batches, and the offsets at which those end.
    fn finished_log() -> (Vec<u8>, [u64; 2]) {
        let file = file_with(&[]);
        let files = vec![ChangedFile { name: "vda.raw".into(), before: Some(8), after: Some(8) }];
        let mut log = UndoLog::create(file.try_clone().unwrap(), files).unwrap();
        let ends = [(0, b"old!"), (4, &[0; 4])].map(|(at, old)| {
            let mut writes = Writes::default();
            writes.push(0, at, old);
            log.append(&writes).unwrap();
            log.end
        });
        log.finish().unwrap();
        (content_of(&file), ends)
    }

    #[test]
    fn a_log_that_a_power_cut_has_torn_anywhere_undoes_exactly_its_durable_batches() {
        let (whole, ends) = finished_log();
        let mut opened = 0;
        for (len, filler) in (0..=whole.len()).flat_map(|len| [(len, None), (len, Some(0)), (len, Some(0xa5))]) {
            // The file's length may be durable although its bytes are not.
            let mut torn = whole[..len].to_vec();
            torn.extend(filler.into_iter().flat_map(|byte| vec![byte; whole.len() - len]));
            let Some(log) = UndoLog::open(file_with(&torn)).unwrap() else { continue };
            assert_eq!(log.is_complete, torn == whole);
            let image = [Some(file_with(b"new!new!"))];
            log.roll_back(&image).unwrap();
            let is_durable = |end: u64| torn.starts_with(&whole[..end as usize]);
            let expected: &[u8] = match ends.map(is_durable) {
                [true, true] => b"old!\0\0\0\0",
                [true, false] => b"old!new!",
                _ => b"new!new!",
            };
            assert_eq!(content_of(image[0].as_ref().unwrap()), expected, "{len} {filler:?}");
            opened += 1;
        }
        assert!(opened > 300);
    }

    #[test]
    fn a_log_with_any_flipped_byte_is_not_complete() {
        let (whole, _) = finished_log();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert!(UndoLog::open(file_with(&damaged)).unwrap().is_none_or(|log| !log.is_complete), "{at}");
        }
    }
}
