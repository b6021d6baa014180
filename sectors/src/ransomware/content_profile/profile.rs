//! A profile records how random each section of a file is, in one byte for each section.
//!
//! The sections begin at fixed offsets, so those of two versions can be compared even if bytes were appended. Each is
//! 40 % longer than the one before: a file of 1 MiB has 27. The offsets are irregular, so that stripes of noise do not
//! fall between all samples. A section has at most 16 samples, which keeps the cost far below that of compression.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub(crate) const SAMPLE_LEN: usize = 128;
/// A level is a quarter of the number of different bytes in a sample. Noise has 101, with a standard deviation of 4.
pub(crate) const NOISE_LEVEL: u8 = 22;
/// Compressed data and weak ciphers reach this level. Tables of numbers and other encodings of text do not.
pub(crate) const DENSE_LEVEL: u8 = 16;
/// The level of all text, which is not counted.
pub(crate) const TEXT_LEVEL: u8 = 11;
/// The first code of a section that begins with noise. The others are a level and a hash of three bits.
const NOISE_CODE: u8 = 192;
/// Shorter runs of letters and digits do not count as base64.
const BASE64_LEN_MIN: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Section(u8);

impl Section {
    /// The highest level of its samples.
    pub fn level(self) -> u8 {
        (self.0 / 8).min(NOISE_LEVEL)
    }

    pub fn begins_with_noise(self) -> bool {
        self.0 >= NOISE_CODE
    }
}

/// The start and the end of each section.
pub(crate) fn section_bounds() -> impl Iterator<Item = (u64, u64)> {
    std::iter::successors(Some(0), |start| Some(section_end(*start))).map(|start| (start, section_end(start)))
}

fn section_end(start: u64) -> u64 {
    start.saturating_add((start / 5 * 2).max(SAMPLE_LEN as u64))
}

#[derive(Debug, Default)]
pub(crate) struct Profile {
    /// A hash of the first four bytes.
    pub magic: u8,
    /// A quarter of the length of the base64 that the file begins with, or 1 if there is some further on in its head.
    pub base64: u8,
    /// The offset at which text turns into other bytes, or `u32::MAX`.
    pub text_len: u32,
    pub sections: Vec<Section>,
}

impl Profile {
    pub fn of_head(head: &[u8]) -> Self {
        let run = head.iter().take(4 * usize::from(u8::MAX)).take_while(|b| is_base64_byte(**b)).count();
        let is_all_base64 = |window: &[u8]| window.iter().all(|b| is_base64_byte(*b)) && is_base64(window);
        let windows = [head.get(512..768), head.get(head.len().saturating_sub(256)..).filter(|end| end.len() == 256)];
        let base64 = match is_base64(&head[..run]) {
            true => (run / 4) as u8,
            false => windows.into_iter().flatten().any(is_all_base64).into(),
        };
        Self { magic: mix(0, &head[..head.len().min(4)]).to_be_bytes()[0], base64, ..Self::default() }
    }

    pub fn encode(&self) -> Box<str> {
        let mut bytes = Vec::with_capacity(6 + self.sections.len());
        bytes.extend([self.magic, self.base64]);
        bytes.extend(self.text_len.to_le_bytes());
        bytes.extend(self.sections.iter().map(|section| section.0));
        URL_SAFE_NO_PAD.encode(bytes).into()
    }

    pub fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let ([magic, base64, text_len @ ..], sections) = bytes.split_first_chunk::<6>()?;
        let sections = sections.iter().map(|code| Section(*code)).collect();
        Some(Self { magic: *magic, base64: *base64, text_len: u32::from_le_bytes(*text_len), sections })
    }
}

fn is_base64_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'-' | b'_' | b'=' | b'\n' | b'\r')
}

/// Tells base64 from words and hexadecimal numbers, which have the same bytes.
fn is_base64(run: &[u8]) -> bool {
    let count = |test: fn(&u8) -> bool| run.iter().filter(|b| test(b)).count();
    run.len() >= BASE64_LEN_MIN
        && count(u8::is_ascii_uppercase) > run.len() / 6
        && count(u8::is_ascii_lowercase) > run.len() / 6
        && count(|b| *b == b'\n') <= 1 + run.len() / 48
        && count(|b| matches!(b, b'-' | b'_')) <= 2 + run.len() / 12
}

fn is_control(byte: u8) -> bool {
    byte < 0x09 || byte.wrapping_sub(0x0e) < 13
}

/// It has no early exit, so that the compiler uses vector instructions.
pub(super) fn has_control(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |found, byte| found | u8::from(is_control(*byte))) != 0
}

fn mix(hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_le_bytes(*word)).chain(rest.iter().map(|byte| u64::from(*byte)));
    let sum = words.fold(hash, |sum, word| sum.rotate_left(11).wrapping_add(word));
    (sum ^ (sum >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

pub(super) fn level_of(sample: &[u8]) -> u8 {
    if !has_control(sample) {
        return TEXT_LEVEL;
    }
    let mut is_present = [0u8; 256];
    for byte in sample {
        is_present[usize::from(*byte)] = 1;
    }
    (is_present.iter().fold(0u8, |sum, one| sum.wrapping_add(*one)) / 4).min(NOISE_LEVEL)
}

/// Takes the samples of a file whose bytes come in order.
pub(super) struct Sampler {
    sections: Vec<Section>,
    /// The start of the section under way, and the level and the hash of its samples so far.
    start: u64,
    level: u8,
    hash: u64,
    /// The offset of the next sample, and those of its bytes that have come.
    next: u64,
    partial: Vec<u8>,
    /// The bytes that have come, as long as all were text.
    text_read: Option<u64>,
    /// Set if the first control character is among bytes that are no UTF-8.
    text_len: Option<u64>,
    /// The file comes in one piece, and needs no samples if it is text.
    skips_text: bool,
}

impl Sampler {
    pub fn new(skips_text: bool) -> Self {
        Self {
            sections: Vec::new(),
            start: 0,
            level: 0,
            hash: 0,
            next: 0,
            partial: Vec::new(),
            text_read: Some(0),
            text_len: None,
            skips_text,
        }
    }

    /// The first offset that [`Self::add`] must not skip.
    pub fn next_needed(&self) -> u64 {
        self.text_read.unwrap_or(self.sampled())
    }

    pub fn add(&mut self, at: u64, bytes: &[u8]) {
        if self.text_read.is_some() {
            self.find_end_of_text(at, bytes);
        }
        if self.skips_text && self.text_read.is_some() {
            self.next = u64::MAX;
        }
        self.add_zeros_until(at);
        while let Some(rest) = usize::try_from(self.sampled() - at).ok().and_then(|from| bytes.get(from..))
            && !rest.is_empty()
        {
            self.take(rest);
        }
    }

    fn sampled(&self) -> u64 {
        self.next + self.partial.len() as u64
    }

    fn find_end_of_text(&mut self, at: u64, bytes: &[u8]) {
        const BLOCK_LEN: usize = 256;
        let Some(block) = bytes.chunks(BLOCK_LEN).position(has_control) else {
            self.text_read = Some(at + bytes.len() as u64);
            return;
        };
        let end = block * BLOCK_LEN + bytes[block * BLOCK_LEN..].iter().take_while(|b| !is_control(**b)).count();
        let before = &bytes[end.saturating_sub(32)..end];
        let start = end - before.len() + before.iter().take(3).take_while(|b| matches!(b, 0x80..0xc0)).count();
        if let Err(e) = str::from_utf8(&bytes[start..bytes.len().min(end + SAMPLE_LEN)])
            && e.error_len().is_some()
        {
            self.text_len = Some(at + end.min(start + e.valid_up_to()) as u64);
        }
        self.text_read = None;
    }

    fn add_zeros_until(&mut self, end: u64) {
        while self.sampled() < end {
            self.take(&[0; SAMPLE_LEN][..(end - self.sampled()).min(SAMPLE_LEN as u64) as usize]);
        }
    }

    /// Takes bytes from the offset that is sampled next, at most until that sample is complete.
    fn take(&mut self, bytes: &[u8]) {
        let bytes = &bytes[..bytes.len().min(SAMPLE_LEN - self.partial.len())];
        if bytes.len() == SAMPLE_LEN {
            return self.sample(bytes);
        }
        self.partial.extend_from_slice(bytes);
        if self.partial.len() == SAMPLE_LEN {
            let sample = std::mem::take(&mut self.partial);
            self.sample(&sample);
        }
    }

    fn sample(&mut self, sample: &[u8]) {
        self.level = self.level.max(level_of(sample));
        self.hash = mix(self.hash, sample);
        let end = section_end(self.start);
        let is_first = self.next == self.start;
        self.next = self.next.saturating_add((end - self.start) / 16 + 304);
        if self.level == NOISE_LEVEL || self.next.saturating_add(SAMPLE_LEN as u64) > end {
            self.end_section(is_first);
        }
    }

    fn end_section(&mut self, has_one_sample: bool) {
        let hash = self.hash.to_be_bytes()[0];
        let is_noise = has_one_sample && self.level == NOISE_LEVEL;
        self.sections.push(Section(if is_noise { NOISE_CODE + hash / 4 } else { self.level * 8 + hash / 32 }));
        self.start = section_end(self.start);
        self.next = self.start;
        self.level = 0;
        self.hash = 0;
    }

    /// Completes the profile of a file of `size` bytes. Returns whether all of it is text.
    pub fn finish(&mut self, size: u64, profile: &mut Profile) -> bool {
        self.add_zeros_until(size);
        if !self.partial.is_empty() {
            let sample = std::mem::take(&mut self.partial);
            self.sample(&sample);
        }
        if self.start < size && self.next != u64::MAX {
            self.end_section(false);
        }
        profile.text_len = self.text_len.and_then(|len| len.try_into().ok()).unwrap_or(u32::MAX);
        profile.sections = std::mem::take(&mut self.sections);
        self.text_read.is_some()
    }
}
