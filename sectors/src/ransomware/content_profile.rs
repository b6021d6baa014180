//! Describes the content of each file that is read, so that ransomware can be detected from catalogs alone.
//!
//! A description has two parts: the [kind](ContentKind) of content, and a [profile] of where the file holds random
//! data. Neither proves anything by itself, because many files always look random. [`crate::ransomware::detection`]
//! judges a file by the difference between two of its versions.

pub(crate) mod names;
pub(crate) mod profile;
mod signature;
#[cfg(test)]
pub(crate) mod tests;
mod unpack;
mod verify;

use std::fs::File;
use std::io;

use self::names::ExpectedContent;
pub use self::names::{has_known_ending, is_named_in_place, judged_name};
pub(crate) use self::names::{is_named_document, is_named_finished};
use self::profile::{DENSE_LEVEL, Profile, SAMPLE_LEN, Sampler, level_of};
pub use self::verify::LEN_MAX as VERIFIED_LEN_MAX;
pub(crate) use self::verify::is_possible as has_verifier;
use crate::fsx::read_full_at;

/// The bytes at the start of a file by which its kind is recognised.
pub const HEAD_LEN: usize = 4096;
/// The bytes read of an unchanged local file whose profile is incomplete.
pub const BEGINNING_LEN: u64 = 64 << 10;
/// Shorter text files get no profile, which keeps catalogs small.
const PROFILED_TEXT_MIN: u64 = 64 << 10;
/// The longest profile that a catalog may contain. A file of 2^63 bytes has one of about 170 characters.
const PROFILE_LEN_MAX: usize = 256;

/// The values are the numbers in a catalog. Feature level 5 knows only the first three.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContentKind {
    /// Data with a structure, of none of the kinds below.
    Sound = 0,
    /// Random data, or not the format that the file's name says. Some files always look like this.
    Garbled = 1,
    /// Too short to tell.
    Unclear = 2,
    Text = 3,
    /// Text that begins with base64, or has some further on in its head.
    Base64 = 4,
    /// It has the signature of a known format, or its beginning decompresses.
    Known = 5,
    /// A database or disk image, which programs change in place.
    Container = 6,
    /// The checksums or the structure of the entire file are correct, or all of it decompresses.
    Verified = 7,
    /// It begins like a known format, but its checksums or its structure are wrong.
    Broken = 8,
    /// A file of age, GnuPG, KeePass or OpenSSL.
    Encrypted = 9,
    /// Git LFS, git-annex or git-crypt has put it in place of a file.
    Placeholder = 10,
    /// It is no file, it is empty, or only releases before 0.5.0 have read it.
    #[default]
    Unknown = 255,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContentProfile {
    pub kind: ContentKind,
    /// As the catalog has it. It is decoded only when two versions are compared.
    pub(crate) profile: Box<str>,
}

impl From<ContentKind> for ContentProfile {
    fn from(kind: ContentKind) -> Self {
        Self { kind, profile: Box::default() }
    }
}

impl ContentProfile {
    /// Describes a file that is in memory. `has_changed`: an earlier version is stored under this name.
    pub fn of(name: &[u8], content: &[u8], has_changed: bool) -> Self {
        let mut reader = ProfileReader::new(name, content, true, has_changed);
        reader.add(0, content);
        reader.finish(content.len() as u64)
    }

    /// Describes a file of `size` bytes of which only the beginning was read.
    pub fn of_beginning(name: &[u8], beginning: &[u8], size: u64) -> Self {
        let mut reader = ProfileReader::new(name, beginning, beginning.len() as u64 == size, false);
        reader.add(0, beginning);
        reader.finish(beginning.len() as u64)
    }

    /// Describes and verifies a file of `size` bytes, by at most its first [`VERIFIED_LEN_MAX`].
    pub(crate) fn verified(name: &[u8], beginning: &[u8], size: u64) -> Self {
        let mut reader = ProfileReader::new(name, beginning, beginning.len() as u64 == size, true);
        reader.add(0, beginning);
        reader.finish(beginning.len() as u64)
    }

    /// Describes a file that may have changed, and reads only the parts that are needed for that.
    pub fn of_file(name: &[u8], file: &File) -> io::Result<Self> {
        let size = file.metadata()?.len();
        let mut reader = ProfileReader::of_file(name, file, size, true)?;
        let mut buffer = vec![0; size.min(64 << 10) as usize];
        loop {
            let at = reader.sampler.next_needed();
            let len = if at < size { read_full_at(file, &mut buffer, at)? } else { 0 };
            if len == 0 {
                return Ok(reader.finish(size));
            }
            reader.add(at, &buffer[..len]);
        }
    }

    /// Whether it was made by this release, and not by one that looked at the head alone.
    pub fn is_complete(&self) -> bool {
        self.kind == ContentKind::Text || !self.profile.is_empty()
    }

    /// The description that a zone at feature level 5 can store.
    pub fn for_previous_level(&self, name: &[u8]) -> Self {
        let has_noise = || Profile::decode(&self.profile).is_some_and(|profile| profile.text_len < u32::MAX);
        let kind = match self.kind {
            ContentKind::Garbled | ContentKind::Unclear | ContentKind::Unknown => self.kind,
            ContentKind::Sound if names::promised(name) == Some(ExpectedContent::Text) && has_noise() => {
                ContentKind::Garbled
            }
            ContentKind::Encrypted if names::promises_plain_content(name) => ContentKind::Garbled,
            _ => ContentKind::Sound,
        };
        kind.into()
    }

    /// The fields `z` and `y` of a catalog line.
    pub(crate) fn fields(&self) -> Option<(u8, &str)> {
        if self.kind == ContentKind::Unknown { None } else { Some((self.kind as u8, &self.profile)) }
    }

    /// `None` if the profile is not valid.
    pub(crate) fn of_fields(code: Option<u8>, profile: Option<&str>) -> Option<Self> {
        use ContentKind::*;
        const KINDS: [ContentKind; 11] =
            [Sound, Garbled, Unclear, Text, Base64, Known, Container, Verified, Broken, Encrypted, Placeholder];
        let profile = profile.unwrap_or_default();
        let is_base64 = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        if profile.len() > PROFILE_LEN_MAX || !profile.bytes().all(is_base64) {
            return None;
        }
        let kind = code.and_then(|code| KINDS.get(usize::from(code)));
        Some(kind.map_or_else(Self::default, |kind| Self { kind: *kind, profile: profile.into() }))
    }
}

/// Describes a file while it is read in order.
pub(crate) struct ProfileReader {
    /// The kind that the beginning of the file shows.
    kind: ContentKind,
    /// Whether the kind holds only if the entire file is text.
    is_text: bool,
    /// Its signature must not be taken for what an attack has left of a text.
    is_lettered: bool,
    profile: Profile,
    sampler: Sampler,
}

impl ProfileReader {
    /// `beginning` has at least the head. Verifying can cost more than the backup itself, so it is done only for files
    /// that may have replaced an earlier version.
    pub fn new(name: &[u8], beginning: &[u8], is_whole: bool, has_changed: bool) -> Self {
        let head = &beginning[..beginning.len().min(HEAD_LEN)];
        let mut kind = signature::kind_of(name, head);
        if needs_verifying(name, head, has_changed) {
            kind = verify::verify(beginning, is_whole).unwrap_or(kind);
        } else if may_be_compressed(name, head, kind, has_changed) {
            kind = match unpack::without_signature(beginning, is_whole) {
                Some(ContentKind::Sound) if names::promised(name) != Some(ExpectedContent::Noise) => kind,
                found => found.unwrap_or(kind),
            };
        } else if is_whole && beginning.len() <= verify::LEN_MAX && may_be_encoded(name, head) {
            kind = unpack::base64(beginning).unwrap_or(kind);
        }
        let is_short_text = is_whole && (beginning.len() as u64) < PROFILED_TEXT_MIN && kind == ContentKind::Text;
        let profile = Profile::of_head(head);
        let sampler = Sampler::new(is_short_text && profile.base64 == 0);
        let is_lettered = kind == ContentKind::Known && signature::is_lettered(head);
        Self { kind, is_text: signature::begins_as_text(head), is_lettered, profile, sampler }
    }

    /// Reads the beginning of a file of `size` bytes. The caller then [adds](Self::add) the content from its start.
    pub fn of_file(name: &[u8], file: &File, size: u64, has_changed: bool) -> io::Result<Self> {
        let read = |len_max: usize| -> io::Result<Vec<u8>> {
            let mut bytes = vec![0; size.min(len_max as u64) as usize];
            let len = read_full_at(file, &mut bytes, 0)?;
            bytes.truncate(len);
            Ok(bytes)
        };
        let mut beginning = read(HEAD_LEN)?;
        let fits = size <= verify::LEN_MAX as u64;
        if needs_verifying(name, &beginning, has_changed) || (fits && may_be_encoded(name, &beginning)) {
            beginning = read(verify::LEN_MAX)?;
        } else if may_be_compressed(name, &beginning, signature::kind_of(name, &beginning), has_changed)
            && unpack::without_signature(&beginning, false).is_some()
        {
            beginning = read(if fits { verify::LEN_MAX } else { unpack::PROBE_LEN })?;
        }
        Ok(Self::new(name, &beginning, beginning.len() as u64 == size, has_changed))
    }

    pub fn begins_as_text(&self) -> bool {
        self.is_text
    }

    /// Takes the bytes at an offset. Bytes that were skipped count as zeros.
    pub fn add(&mut self, at: u64, bytes: &[u8]) {
        self.sampler.add(at, bytes);
    }

    pub fn finish(&mut self, size: u64) -> ContentProfile {
        let Self { kind, is_text, is_lettered, profile, sampler } = self;
        let mut kind = *kind;
        if kind == ContentKind::Unknown {
            return ContentProfile::default();
        }
        let is_all_text = sampler.finish(size, profile);
        if *is_lettered {
            profile.text_len = 0;
        }
        match kind {
            ContentKind::Text | ContentKind::Encrypted if *is_text && !is_all_text => kind = ContentKind::Sound,
            ContentKind::Text if profile.base64 > 0 => kind = ContentKind::Base64,
            ContentKind::Text if size < PROFILED_TEXT_MIN => return kind.into(),
            _ => {}
        }
        ContentProfile { kind, profile: profile.encode() }
    }
}

fn needs_verifying(name: &[u8], head: &[u8], has_changed: bool) -> bool {
    verify::is_possible(head) && (has_changed || names::has_added_ending(name))
}

/// Whether a file without a signature could be taken for an encrypted one. That holds for new files too, because a
/// compressor gives its output a new name.
fn may_be_compressed(name: &[u8], head: &[u8], kind: ContentKind, has_changed: bool) -> bool {
    match kind {
        ContentKind::Garbled | ContentKind::Unclear => true,
        ContentKind::Sound if names::is_git_object(name) => false,
        ContentKind::Sound => {
            has_changed
                || names::promised(name) == Some(ExpectedContent::Noise)
                || names::has_added_ending(name)
                || level_of(&head[head.len().saturating_sub(SAMPLE_LEN)..]) >= DENSE_LEVEL
        }
        _ => false,
    }
}

fn may_be_encoded(name: &[u8], head: &[u8]) -> bool {
    names::has_added_ending(name) && Profile::of_head(head).base64 > 1
}
