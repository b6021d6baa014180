//! One version of a file, as far as the detection of ransomware needs it.

use crate::dedup::blocks::TRACKED_MIN;
use crate::ransomware::content_profile::ContentKind::{
    Base64, Broken, Container, Garbled, Sound, Text, Unclear, Unknown, Verified,
};
use crate::ransomware::content_profile::names::{ExpectedContent, holds_samples, promised};
use crate::ransomware::content_profile::profile::{Profile, TEXT_LEVEL};
use crate::ransomware::content_profile::{ContentProfile, has_verifier};
use crate::tree::entry::{Entry, Stamp};

/// Ransomware appends a key and some padding.
const TRAILER_LEN_MAX: u64 = 16 << 10;

#[derive(Clone, Debug)]
pub struct FileVersion {
    pub size: u64,
    pub mtime: Stamp,
    pub form: ContentProfile,
    /// A hash of the content. A file that no backup has read yet has none.
    content: Option<u64>,
    has_holes: bool,
    has_patches: bool,
    pub(super) promise: Option<ExpectedContent>,
    /// Its name is that of an uncompressed picture, sound or array.
    pub(super) holds_samples: bool,
    /// A verifier is known to have found no fault, though it may not have been able to check all of the file.
    pub(super) has_passed: bool,
}

impl FileVersion {
    pub fn of(entry: &Entry) -> Self {
        let sums = entry.extents.sums();
        Self {
            size: entry.meta.size,
            mtime: entry.meta.mtime,
            form: entry.form.clone(),
            content: (!entry.extents.is_empty()).then(|| entry.extents.mark()),
            has_holes: sums.data_len < sums.len,
            has_patches: entry.extents.has_patches(),
            promise: promised(&entry.path),
            holds_samples: holds_samples(&entry.path),
            has_passed: entry.form.kind == Verified,
        }
    }

    /// Describes a stored version again, by its first
    /// [`VERIFIED_LEN_MAX`](crate::ransomware::content_profile::VERIFIED_LEN_MAX) bytes.
    pub fn of_content(entry: &Entry, beginning: &[u8]) -> Self {
        let mut form = ContentProfile::verified(&entry.path, beginning, entry.meta.size);
        if (beginning.len() as u64) < entry.meta.size && entry.form.is_complete() {
            form.profile = entry.form.profile.clone();
        }
        let has_passed = has_verifier(beginning) && form.kind != Broken;
        Self { form, has_passed, ..Self::of(entry) }
    }

    /// Whether release 0.6.0 may have described it wrongly, in a way that would make it a damaged `former`. That
    /// release decompressed no format without a signature, and allowed no data after the end of a gzip or PDF file.
    pub fn may_be_misdescribed(&self, former: &Self) -> bool {
        let has_magic = |head: &[u8]| self.profile().is_some_and(|it| it.magic == Profile::of_head(head).magic);
        match self.form.kind {
            Broken => has_magic(b"%PDF") || has_magic(b"\x1f\x8b\x08\0") || has_magic(b"\x1f\x8b\x08\x08"),
            Sound | Garbled | Unclear => self.size < former.size || self.promise == Some(ExpectedContent::Noise),
            _ => false,
        }
    }

    /// Whether it is empty, garbled, or too short to tell.
    pub fn looks_odd(&self) -> bool {
        self.size == 0 || matches!(self.form.kind, Garbled | Unclear)
    }

    /// Whether it is known to be no noise. A version that was never described is judged by its name.
    pub fn is_sound(&self) -> bool {
        !self.looks_odd() && (self.form.kind != Unknown || self.promise.is_some_and(|it| it != ExpectedContent::Noise))
    }

    /// Ransomware may keep the size and the time of a file, so those alone prove nothing.
    pub fn is_same_as(&self, other: &Self) -> bool {
        if self.size != other.size {
            return false;
        }
        if self.content.is_some() && self.content == other.content {
            return true;
        }
        // A full backup cuts a patched file at other places, and so changes the hash of its content.
        let may_be_patched = self.has_patches || other.has_patches || (self.size >= TRACKED_MIN && !self.is_media());
        let is_hash_decisive = self.content.is_some() && other.content.is_some() && !may_be_patched;
        let has_same_form = match self.form.is_complete() && other.form.is_complete() {
            true => {
                self.form.profile == other.form.profile && (self.form.kind == Broken) == (other.form.kind == Broken)
            }
            false => self.looks_odd() && other.looks_odd(),
        };
        self.size == 0 || (!is_hash_decisive && self.mtime == other.mtime && has_same_form)
    }

    /// Whether encryption of `former` could have given this size.
    pub fn has_size_of(&self, former: &Self) -> bool {
        // Some ciphers also add a tag to each block.
        (former.size..=former.size.saturating_add(TRAILER_LEN_MAX + former.size / 256)).contains(&self.size)
    }

    /// Whether its name promises other content, whatever was there before.
    pub fn contradicts_name(&self) -> bool {
        let has_noise = || self.profile().is_some_and(|profile| profile.text_len < u32::MAX);
        match self.promise {
            None | Some(ExpectedContent::Noise) => false,
            Some(ExpectedContent::Text) if self.form.kind == Sound => has_noise(),
            Some(_) => matches!(self.form.kind, Garbled | Broken),
        }
    }

    /// Whether it may have the first bytes of `former`.
    pub fn begins_like(&self, former: &Self) -> bool {
        match (former.profile(), self.profile()) {
            (Some(then), Some(now)) => then.magic == now.magic,
            (None, Some(now)) => former.is_text() && now.text_len >= 5,
            (_, None) => false,
        }
    }

    /// Whether it is in the format of `former`, or has so little of a header that only the name of `former` tells.
    pub(super) fn may_have_format_of(&self, former: &Self) -> bool {
        let is_head_noise = |it: Profile| it.sections.first().is_some_and(|head| head.begins_with_noise());
        self.begins_like(former) || (former.is_media() && self.profile().is_some_and(is_head_noise))
    }

    /// Whether it is text, and counts as garbled only because its name promises another format.
    pub(super) fn is_misnamed_text(&self) -> bool {
        let is_text = |it: Profile| {
            it.base64 == 0 && it.text_len == u32::MAX && it.sections.iter().all(|section| section.level() == TEXT_LEVEL)
        };
        self.form.kind == Garbled && self.profile().is_some_and(is_text)
    }

    /// Whether programs change it in place, or fill it bit by bit.
    pub(super) fn is_container(&self) -> bool {
        self.form.kind == Container || self.has_holes
    }

    /// Whether it is a picture, sound, video, document or archive, which programs write from start to end.
    pub(super) fn is_media(&self) -> bool {
        matches!(self.promise, Some(ExpectedContent::Signature | ExpectedContent::Document)) && !self.is_container()
    }

    pub(super) fn profile(&self) -> Option<Profile> {
        Profile::decode(&self.form.profile)
    }

    pub(super) fn is_text(&self) -> bool {
        match self.form.is_complete() {
            true => matches!(self.form.kind, Text | Base64),
            false => self.promise == Some(ExpectedContent::Text) && self.is_sound(),
        }
    }
}
