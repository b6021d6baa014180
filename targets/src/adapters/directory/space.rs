//! The limits of a directory target's disk: the longest file, and a reserve for when it is full.
//!
//! ```text
//! zoneward-reserve       space that gives way when the disk is full: to forget something, a new head has to be written
//! zoneward-limits.json   {"format":1,"max_class_log2":31}: the largest class of sectors that it takes, once it refused one
//! ```

use std::fs::File;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use zoneward_base::fsx;
use zoneward_base::limits::{CLASS_LOG2_MAX, CLASS_LOG2_MIN, SEGMENT_LEN};

use super::dir::{FoundFile, TakenFile, TargetDir};
use super::marker::replace_content;
use super::{DirectoryTarget, OpenDirectory};
use crate::errors::TargetError;
use crate::limits::{
    RESERVE_LEN_MAX, RESERVE_LEN_MIN, RESERVE_PART, RESERVE_PIECE, RESERVE_SYSTEMS, RESERVED_SYSTEM_LEN_MAX,
};

pub(super) const RESERVE: &str = "zoneward-reserve";
pub(super) const LIMITS: &str = "zoneward-limits.json";
const LIMITS_NEW: &str = ".zoneward-limits.json.new";
const LIMITS_LEN_MAX: usize = 4096;

#[derive(Serialize, Deserialize)]
struct Limits {
    format: u32,
    max_class_log2: u8,
}

/// The largest class that a target declares. One that declares none accepts all.
pub(super) fn largest(root: &TargetDir) -> u8 {
    let read = || {
        let FoundFile::File(file, _) = root.read(LIMITS).ok()? else { return None };
        let mut bytes = vec![0; LIMITS_LEN_MAX];
        let len = fsx::read_full_at(&file, &mut bytes, 0).ok()?;
        serde_json::from_slice::<Limits>(bytes.get(..len)?).ok()
    };
    let said = read().filter(|l| l.format == 1 && l.max_class_log2 >= CLASS_LOG2_MIN);
    said.map_or(CLASS_LOG2_MAX, |l| l.max_class_log2)
}

/// Bytes of the longest file of a class (`docs/dev/format.md` section 3.2).
fn longest(class_log2: u8) -> u64 {
    let raw = 1u64 << class_log2;
    raw + raw.div_ceil(SEGMENT_LEN as u64) * 48 + 4096 + 4096 + 16
}

impl OpenDirectory {
    /// A file could not grow to `end`: sectors are shorter from now on. Returns their class; `None` if none is small
    /// enough.
    pub fn learn_end(&self, end: u64) -> Option<u8> {
        let class = (CLASS_LOG2_MIN..=CLASS_LOG2_MAX).rev().find(|c| longest(*c) < end)?;
        let before = self.disk.largest.fetch_min(class, Ordering::SeqCst);
        if class < before {
            // If it cannot be saved now, it is learnt again.
            let _ = self.note_largest(class);
        }
        Some(class.min(before))
    }

    fn note_largest(&self, class: u8) -> std::io::Result<()> {
        let TakenFile::Held(file, _) = self.root.take(LIMITS_NEW)? else { return Ok(()) };
        let text = serde_json::to_vec(&Limits { format: 1, max_class_log2: class }).map_err(std::io::Error::other)?;
        replace_content(&file, &text)?;
        self.root.rename(LIMITS_NEW, &self.root, LIMITS)?;
        self.root.sync()
    }

    /// Runs work that must succeed before anything can be deleted. If space is short, the reserve is released piece by
    /// piece, so that the rest remains for later work.
    pub fn with_space<T>(&self, work: impl Fn() -> Result<T, TargetError>) -> Result<T, TargetError> {
        self.again(work, |e| matches!(e, TargetError::Full { .. }))
    }

    fn again<T, E>(&self, work: impl Fn() -> Result<T, E>, is_full: impl Fn(&E) -> bool) -> Result<T, E> {
        loop {
            match work() {
                Err(e) if is_full(&e) && self.free_piece() => {}
                done => return done,
            }
        }
    }

    /// False if nothing is left of the reserve.
    fn free_piece(&self) -> bool {
        let Ok(Some(Ok(len))) = self.root.file_len(RESERVE) else { return false };
        let left = len.saturating_sub(RESERVE_PIECE);
        let shorten = || match self.root.take(RESERVE)? {
            TakenFile::Held(file, _) => resize(&file, left),
            _ => Err(std::io::ErrorKind::ResourceBusy.into()),
        };
        if left >= RESERVE_LEN_MIN && shorten().is_ok() {
            self.disk.lent.fetch_add(len - left, Ordering::SeqCst);
            return true;
        }
        let gone = self.root.remove(RESERVE).and_then(|()| self.root.sync()).is_ok();
        self.disk.lent.fetch_add(if gone { len } else { 0 }, Ordering::SeqCst);
        gone
    }

    pub fn reserve_for(&self, system_len: u64) {
        self.disk.system_len.fetch_max(system_len.min(RESERVED_SYSTEM_LEN_MAX), Ordering::SeqCst);
        if system_len.saturating_mul(RESERVE_SYSTEMS) >= RESERVE_LEN_MIN {
            self.keep_reserve();
        }
    }

    /// Restores the reserve if there is space and it is missing or undersized. Space that it released is reclaimed
    /// first. A target can be used without one.
    pub fn keep_reserve(&self) {
        let keep = || -> std::io::Result<()> {
            let wanted = |have: u64| -> std::io::Result<Option<u64>> {
                let (free, _) = self.root.room()?;
                Ok(grown_len(
                    have,
                    free,
                    self.disk.lent.load(Ordering::SeqCst),
                    self.disk.system_len.load(Ordering::SeqCst),
                ))
            };
            let have = match self.root.file_len(RESERVE)? {
                None => 0,
                Some(Ok(len)) => len,
                Some(Err(_)) => return Ok(()),
            };
            if wanted(have)?.is_none() {
                return Ok(());
            }
            let TakenFile::Held(file, st) = self.root.take(RESERVE)? else { return Ok(()) };
            // Another process may have been faster.
            let have = u64::try_from(st.st_size).unwrap_or(0);
            let Some(len) = wanted(have)? else { return Ok(()) };
            fill(&file, have, len).inspect_err(|_| match have {
                0 => drop(self.root.remove(RESERVE)),
                have => drop(resize(&file, have)),
            })?;
            self.disk.lent.store(self.disk.lent.load(Ordering::SeqCst).saturating_sub(len - have), Ordering::SeqCst);
            Ok(())
        };
        let _ = keep();
    }
}

/// The length to which a reserve of `have` bytes should grow. A small increase is skipped.
fn grown_len(have: u64, free: u64, lent: u64, system_len: u64) -> Option<u64> {
    let usual = (free.saturating_add(have) / RESERVE_PART).max(have + lent.min(free / 2)).min(RESERVE_LEN_MAX);
    // This space outranks new backups: without it, no old one could be deleted.
    let for_system = (system_len * RESERVE_SYSTEMS).min(have.saturating_add(free.saturating_sub(RESERVE_PIECE)));
    // While two writes and their parity fit, the space that a prune has freed is left to backups.
    let fits_two = have >= system_len * 5 / 2;
    let is_short = have <= usual / 2 || (!fits_two && have + system_len / 4 < for_system);
    let len = usual.max(for_system);
    (is_short && len >= RESERVE_LEN_MIN).then_some(len)
}

impl DirectoryTarget {
    /// Does another write on the target's disk that freeing space depends on: it may use the reserve too.
    pub(crate) fn urgently<T>(&self, work: impl Fn() -> std::io::Result<T>) -> std::io::Result<T> {
        use rustix::io::Errno;
        let full = [Errno::NOSPC, Errno::DQUOT].map(Errno::raw_os_error);
        self.shared.again(work, |e| e.raw_os_error().is_some_and(|e| full.contains(&e)))
    }
}

pub(super) fn resize(file: &File, len: u64) -> std::io::Result<()> {
    fsx::gate(fsx::FileCall::Resize)?;
    rustix::fs::ftruncate(file, len)?;
    fsx::sync(file)
}

/// Allocates space up to `len`; where that is unsupported, by writing incompressible bytes.
fn fill(file: &File, have: u64, len: u64) -> std::io::Result<()> {
    if fsx::allocate(file, have, len.saturating_sub(have))? {
        return Ok(());
    }
    let mut piece = vec![0; RESERVE_LEN_MIN as usize];
    for at in (have..len).step_by(piece.len()) {
        filler(at, &mut piece);
        fsx::write_all_at(file, &piece, at)?;
    }
    Ok(())
}

/// The bytes of a written reserve from `at` on. Each has two bits or more set, so one wrong bit never makes it zero.
fn filler(at: u64, out: &mut [u8]) {
    let mut stream = blake3::Hasher::new().update(RESERVE.as_bytes()).finalize_xof();
    stream.set_position(at);
    stream.fill(out);
    for byte in out {
        if byte.count_ones() < 2 {
            *byte = !*byte;
        }
    }
}

/// Whether each byte of the reserve is zero or filler. Another process may change its length meanwhile.
pub(super) fn reserve_is_whole(root: &TargetDir) -> std::io::Result<bool> {
    let FoundFile::File(file, _) = root.read(RESERVE)? else { return Ok(true) };
    let [mut piece, mut right, zeros] = [(); 3].map(|()| vec![0; RESERVE_LEN_MIN as usize]);
    for at in (0..=RESERVE_SYSTEMS * RESERVED_SYSTEM_LEN_MAX).step_by(piece.len()) {
        let len = fsx::read_full_at(&file, &mut piece, at)?;
        if len == 0 {
            break;
        }
        if piece.get(..len) != zeros.get(..len) {
            filler(at, &mut right);
            if piece.iter().zip(&right).take(len).any(|(is, right)| *is != 0 && is != right) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_follows_the_system_data_as_far_as_there_is_space() {
        for (have, free, system, grown) in [
            (0, 9000, 1, Some(16)),
            (16, 9000, 1, None),
            (16, 9000, 18, Some(72)),
            (44, 9000, 18, Some(72)),
            (54, 9000, 19, None),
            (54, 9000, 1, None),
            (16, 21, 18, Some(36)),
            (36, 1, 18, None),
        ] {
            assert_eq!(grown_len(have << 20, free << 20, 0, system << 20), grown.map(|mib: u64| mib << 20));
        }
    }

    #[test]
    fn one_wrong_bit_is_found_in_allocated_and_in_written_parts_of_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let root = TargetDir::open_path(dir.path()).unwrap();
        assert!(reserve_is_whole(&root).unwrap(), "there is none");
        let mut good = vec![0; 600_000];
        filler(1000, &mut good[1000..]);
        for wrong in [None, Some(0), Some(1000), Some(599_999)] {
            let mut bytes = good.clone();
            wrong.into_iter().for_each(|at: usize| bytes[at] ^= 4);
            std::fs::write(dir.path().join(RESERVE), bytes).unwrap();
            assert_eq!(reserve_is_whole(&root).unwrap(), wrong.is_none(), "{wrong:?}");
        }
    }
}
