//! Chooses how a file is compared with its former content, and what is cached for the next comparison.
//!
//! | the file | is compared by | from |
//! | --- | --- | --- |
//! | a disk image or a database | blocks | its first backup |
//! | text or a document | subchunks | its first backup, if it was modified recently |
//! | another large file that keeps its length | blocks | its first change |
//! | any other | subchunks | its first change |
//!
//! Photos, videos and archives below [`TRACKED_MIN`] are never compared, and files that stay as they are get no cache.

use std::fs::File;
use std::sync::atomic::Ordering;

use super::PackContext;
use super::patch::{Patcher, ShiftMatcher};
use super::tracking::{BlockHashMode, BlockTracking, is_written_in_place};
use crate::crypto::keyed_fingerprint;
use crate::dedup::blocks::{BlockHashes, TRACKED_MIN, may_be_patched};
use crate::dedup::subchunks::{self, SubchunkCutter, SubchunkList};
use crate::fsx;
use crate::limits::{CHUNK_MAX, SMALL_FILE_MAX};
use crate::ransomware::content_profile::is_named_document;
use crate::scan::walk::{PreviousContent, ScannedEntry};
use crate::tree::entry::Extent;

/// One backup of a source writes at most this many bytes of subchunk lists for files that were not seen to change.
const GUESSED_LISTS_MAX: u64 = 32 << 20;

pub(super) enum Comparer<'a> {
    Blocks(Patcher<'a>),
    Subchunks(ShiftMatcher<'a>, SubchunkCutter<'a>),
}

pub(super) struct Comparison<'a> {
    pub comparer: Option<Comparer<'a>>,
    pub tracking: BlockTracking,
    /// Makes the file's subchunk list, if the comparer does not.
    pub lister: Option<SubchunkCutter<'a>>,
}

/// What the first stage knows of a file that it has opened.
pub(super) struct FileTraits<'f> {
    pub file: &'f File,
    pub len: u64,
    pub has_holes: bool,
    pub is_text: bool,
}

/// Whether a file is read by the first stage, and not in a batch.
pub(super) fn is_read_alone(shared: &PackContext<'_>, seen: &ScannedEntry) -> bool {
    if seen.len_to_read() >= SMALL_FILE_MAX {
        return true;
    }
    let may_be_compared =
        shared.blocks.is_some() && seen.formless.is_none() && may_be_patched(&seen.path, seen.meta.size);
    // Documents are compressed already, so they lose nothing by having frames of their own.
    may_be_compared && (seen.former.is_some() || (is_named_document(&seen.path) && is_likely_to_change(shared, seen)))
}

fn is_likely_to_change(shared: &PackContext<'_>, seen: &ScannedEntry) -> bool {
    seen.meta.mtime >= shared.settings.recent_after && shared.guessed_lists.load(Ordering::Relaxed) < GUESSED_LISTS_MAX
}

impl<'a> Comparison<'a> {
    pub fn choose(shared: &'a PackContext<'a>, seen: &'a ScannedEntry, traits: &FileTraits<'_>) -> Self {
        let FileTraits { file, len, has_holes, is_text } = *traits;
        let mut chosen = Self { comparer: None, tracking: BlockTracking::Never, lister: None };
        let Some(dir) = shared.blocks.as_deref() else { return chosen };
        let former = seen.former.as_deref();
        let is_active = former.is_some() || is_likely_to_change(shared, seen);
        if !may_be_patched(&seen.path, len) || (!is_active && len < TRACKED_MIN) {
            return chosen;
        }
        let hashes = former.and_then(|former| BlockHashes::open(dir, former.extents.mark()));
        let keeps_len = former.is_some_and(|former| former.extents.sums().len == len);
        // A journal can name a part of an extent only at its former position, so recovery points use no subchunks.
        if shared.settings.hashing == BlockHashMode::Kept {
            let is_in_place = is_written_in_place(&seen.path, file, has_holes);
            let may_have_list = !is_in_place && is_active && len <= subchunks::FILE_LEN_MAX;
            let load = |former: &PreviousContent| SubchunkList::load(dir, &former.extents, len, &shared.hasher);
            let list = if may_have_list { former.and_then(load) } else { None };
            let is_edited = is_text || is_named_document(&seen.path);
            let may_have_shifted = former.is_some() && hashes.is_none() && (!keeps_len || len < TRACKED_MIN);
            if may_have_list && (list.is_some() || is_edited || may_have_shifted) {
                let cutter = SubchunkCutter::new(&shared.chunker, &shared.hasher, len, list.as_ref());
                if former.is_some_and(|former| begins_like_another_file(shared, traits, former)) {
                    return Self { lister: Some(cutter), ..chosen };
                }
                if let Some((former, list)) = former.zip(list.as_ref())
                    && let Some(matcher) = ShiftMatcher::new(shared, former, list)
                {
                    chosen.comparer = Some(Comparer::Subchunks(matcher, cutter));
                    return chosen;
                }
                chosen.lister = Some(cutter);
                if former.is_none() {
                    shared.guessed_lists.fetch_add(SubchunkList::space_for(len), Ordering::Relaxed);
                }
            } else if hashes.is_some() || is_in_place {
                chosen.tracking = BlockTracking::Always;
            } else if let Some(former) = former {
                chosen.tracking = BlockTracking::IfChanged(former.extents.mark());
            }
        }
        // A new file that only resembles a stored one is better stored as an ordinary member.
        if let Some(former) = former
            && (seen.had_base || keeps_len || hashes.is_some())
        {
            chosen.comparer = Some(Comparer::Blocks(Patcher::new(shared, former, hashes, chosen.tracking)));
        }
        chosen
    }
}

/// Whether a file's first chunk is stored, and is not that of its former content. Then it is probably a copy of another
/// stored file or version, whose chunks the index finds.
fn begins_like_another_file(shared: &PackContext<'_>, traits: &FileTraits<'_>, former: &PreviousContent) -> bool {
    let mut beginning = vec![0; traits.len.min(CHUNK_MAX as u64) as usize];
    // If this fails, reading the file reports it.
    let Ok(()) = fsx::read_exact_at(traits.file, &mut beginning, 0) else { return false };
    let Some(len) = shared.chunker.cut(&beginning, 0, true) else { return false };
    let first = keyed_fingerprint(&shared.fingerprint_key, &beginning[..len]);
    let is_former = matches!(former.extents.first(), Some(Extent::Data { fingerprint, .. }) if fingerprint == first);
    !is_former && shared.known(&first, len).is_some()
}
