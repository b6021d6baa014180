//! Distinguishes symlinks that a restore created from those that a user created. Only a user's link may redirect a
//! restore: a stored one could lead files anywhere.
//!
//! A link cannot carry a mark, but a restore gives it its stored mtime. A new link has its creation time. Copies and
//! installed packages have older times too, so in a source a checkpoint must also hold the link. A catalog that cannot
//! be read counts as holding it.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType};
use zoneward_base::message::Text;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::kernel::{KernelTime, birth, status};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use crate::HeldSource;
use crate::history::{History, HistoryItem};

/// The longest tick of the kernel's clock, in nanoseconds. One may pass while `ln -sf` renames its new link.
const TICK: i128 = 10_000_000;

/// Whether somebody has set a link's mtime after it was made. Without a birth time, a link that was moved or got
/// another owner looks the same.
fn was_set(modified: KernelTime, changed: KernelTime, born: Option<KernelTime>) -> bool {
    let nanos = |(secs, nanos): KernelTime| i128::from(secs) * 1_000_000_000 + i128::from(nanos);
    match born {
        Some(born) => modified != born && modified != changed,
        None => !(0..=TICK).contains(&(nanos(changed) - nanos(modified))),
    }
}

/// The `ctime` of a symlink in milliseconds, if somebody has set its mtime.
pub(crate) fn dated_ms(link: &Path) -> Option<u64> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    let found = status(CWD, link, flags).ok()?;
    if found.file_type() != FileType::Symlink || !was_set(found.mtime, found.ctime, birth(link, flags)) {
        return None;
    }
    let (secs, nanos) = found.ctime;
    Some(u64::try_from(secs).unwrap_or(0).saturating_mul(1000) + u64::from(nanos / 1_000_000))
}

/// Whether other checkpoints hold a link under this name, and this one does not. An unreadable one may hold it.
pub(crate) fn is_of_another(history: &History, checkpoint: CheckpointId, link: &Path, name: &[u8]) -> bool {
    let Ok(to) = link.read_link() else { return true };
    let is_same = |item: &HistoryItem| item.meta.kind == EntryKind::Symlink && item.link == to.as_os_str().as_bytes();
    let look = || -> Result<bool, ZoneError> {
        if let Some(item) = history.item(checkpoint, name)?
            && is_same(&item)
        {
            return Ok(false);
        }
        let found = history.versions(name)?;
        let is_unreadable = !found.closed.is_empty() || !found.lost.is_empty();
        Ok(is_unreadable || found.all.iter().filter_map(|v| v.item.as_ref()).any(is_same))
    };
    match look() {
        Ok(is_of_another) => is_of_another,
        failed => {
            dropped("learn whether a checkpoint holds a link", failed);
            true
        }
    }
}

/// The link at `to` or above it that an earlier restore made there, when `stored` or a folder above it was that link.
pub fn restored_link(zone: &Zone, checkpoint: CheckpointId, stored: &[u8], to: &Path) -> Option<PathBuf> {
    let mut pairs = to.ancestors().zip(Path::new(OsStr::from_bytes(stored)).ancestors());
    let is_restored = |(link, name): &(&Path, &Path)| {
        dated_ms(link).is_some() && is_of_another(&History::new(zone), checkpoint, link, name.as_os_str().as_bytes())
    };
    pairs.find(is_restored).map(|(link, _)| link.components().collect())
}

impl HeldSource {
    /// The reason not to restore this source to `place`, if a restore has put a link on the way there since the backup.
    pub(crate) fn led_by_restore(&self, zone: &Zone, checkpoint: CheckpointId, place: &Path) -> Option<Text> {
        let is_restored = |link: &&Path| {
            self.is_led_since(zone, checkpoint, dated_ms(link))
                && is_of_another(&History::new(zone), checkpoint, link, link.as_os_str().as_bytes())
        };
        let link: PathBuf = place.ancestors().find(is_restored)?.into();
        let link = show_path(link.as_os_str().as_bytes());
        Some(t!(
            "the symlink {link} was created by a restore, so nothing is written through it: restore it with --to, or \
             replace the symlink with a folder"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_was_moved_is_a_persons_and_one_with_another_time_is_not() {
        let (stored, made, later) = ((5, 0), (9, 0), (20, 0));
        for born in [Some(made), None] {
            assert!(!was_set(made, made, born) && !was_set(made, (9, 4_000_000), born));
            assert!(was_set(stored, made, born) && was_set(later, made, born));
            // A second restore has found it right, and given it a newer time.
            assert!(was_set((15, 0), later, born));
        }
        assert!(!was_set(made, later, Some(made)) && was_set(made, later, None));
    }
}
