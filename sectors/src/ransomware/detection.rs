//! Judges a file by how it differs from its former version.
//!
//! Encryption in place keeps the length of a file, apart from a short trailer. It leaves each section as it was, or
//! makes it more random. A program that knows the format changes headers and moves content, so some sections change
//! without becoming more random.
//!
//! A file that passes its verifier is sound. One that fails it is damaged only if its former version has passed. A new
//! extension settles a doubt about the content, but is no evidence by itself.

mod sections;
#[cfg(test)]
mod tests;
mod version;

use self::sections::SectionChanges;
pub use self::version::FileVersion;
use crate::ransomware::content_profile::ContentKind::{
    Base64, Broken, Container, Encrypted, Garbled, Known, Placeholder, Sound, Text, Unclear, Unknown, Verified,
};
use crate::ransomware::content_profile::names::ExpectedContent;
use crate::ransomware::content_profile::profile::{
    DENSE_LEVEL, NOISE_LEVEL, Profile, SAMPLE_LEN, Section, TEXT_LEVEL, section_bounds,
};

/// In a larger file, one or two sections with new noise may be ordinary content.
const LARGE_LEN: u64 = 1 << 20;
/// A new key may replace a shorter placeholder.
const PLACEHOLDER_LEN_MAX: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Ordinary,
    /// Encryption would look like this, and so would some ordinary changes.
    Unsure,
    Damaged,
}

/// Judges the version that has replaced `former`. `is_renamed`: it also got a new extension, which settles a doubt.
pub fn compare(former: &FileVersion, now: &FileVersion, is_renamed: bool) -> Verdict {
    if former.size == 0 || now.form.kind == Verified || now.is_same_as(former) {
        return Verdict::Ordinary;
    }
    let has_foreign_ending = is_renamed && may_be_ransom_ending(former, now);
    let settle =
        |verdict: Verdict| if verdict == Verdict::Unsure && has_foreign_ending { Verdict::Damaged } else { verdict };
    let profile = now.profile().unwrap_or_default();
    let mut verdict = settle(by_kinds(former, now, &profile, has_foreign_ending));
    // The samples of a short file are too short to show noise.
    if (is_renamed || now.size >= 2 * SAMPLE_LEN as u64) && may_be_other_format(former, now, &profile) {
        verdict = verdict.min(Verdict::Unsure);
    }
    if now.form.kind == Broken {
        verdict = verdict.max(Verdict::Unsure);
    }
    verdict.max(settle(by_base64(former, now, &profile)))
}

/// Judges a file that has replaced `former` under a new extension. [`Verdict::Unsure`] means that it is damaged if that
/// extension is an attack's.
pub fn compare_renamed(former: &FileVersion, now: &FileVersion) -> Verdict {
    if now.is_same_as(former) || (former.is_text() && now.is_misnamed_text()) {
        return Verdict::Ordinary;
    }
    let has_size_of_cipher = now.size == former.size || (now.has_size_of(former) && now.size.is_multiple_of(16));
    match now.form.kind {
        // Noise that does not decompress needs no comparison: only encryption leaves that.
        Garbled => Verdict::Damaged,
        Unclear if has_size_of_cipher => Verdict::Damaged,
        Unclear => Verdict::Unsure,
        _ => match compare(former, now, true) {
            Verdict::Unsure if !may_be_ransom_ending(former, now) => Verdict::Ordinary,
            verdict => verdict,
        },
    }
}

/// Whether a verdict rests on something that the catalog does not say about `former`, and its content does.
pub fn needs_former_content(former: &FileVersion, now: &FileVersion, is_renamed: bool, verdict: Verdict) -> bool {
    if verdict == Verdict::Damaged {
        // Only its name says that it was sound.
        let is_guessed = former.form.kind == Unknown
            || (former.form.kind == Sound && former.promise == Some(ExpectedContent::Noise) && now.looks_odd());
        return is_guessed && !is_renamed;
    }
    let may_pass = matches!(former.form.kind, Known | Container | Sound | Text | Base64 | Unknown)
        && (!former.form.is_complete() || now.may_have_format_of(former));
    now.form.kind == Broken && may_pass && !now.is_same_as(former) && (is_renamed || now.has_size_of(former))
}

fn may_be_ransom_ending(former: &FileVersion, now: &FileVersion) -> bool {
    // An editor's backup copy has a longer name too, but it is older than the file.
    let is_older = now.mtime.secs.saturating_add(2) < former.mtime.secs;
    // A converter adds the extension of its format.
    !is_older && now.promise.is_none()
}

/// Whether it fails a verifier that its former version has passed.
fn is_newly_broken(former: &FileVersion, now: &FileVersion) -> bool {
    now.form.kind == Broken && former.has_passed && now.may_have_format_of(former)
}

/// Whether a program may have converted the file into a format that no verifier knows. It has another header and
/// another size then, and less noise than a cipher leaves.
fn may_be_other_format(former: &FileVersion, now: &FileVersion, profile: &Profile) -> bool {
    if now.size == former.size || is_newly_broken(former, now) {
        return false;
    }
    let has_size = now.has_size_of(former);
    let level_max = profile.sections.iter().map(|section| section.level()).max().unwrap_or(0);
    // Short text has no profile, so a header of letters may be taken for its beginning.
    let keeps_head = now.begins_like(former) && (has_size || former.profile().is_some());
    match now.form.kind {
        Known | Container | Broken if former.is_text() => !has_size || level_max < NOISE_LEVEL,
        Sound if keeps_head => false,
        Sound if has_size => level_max < DENSE_LEVEL,
        Sound => {
            let sections = profile.sections.iter().zip(section_bounds());
            let noisy = sections.filter(|(section, _)| section.begins_with_noise());
            noisy.map(|(_, (start, end))| end.min(now.size).saturating_sub(start)).sum::<u64>() < now.size / 3
        }
        _ => false,
    }
}

/// Whether there are complete sections behind the first 537 bytes, and all of them pass a test.
fn is_body(profile: &Profile, test: impl Fn(&Section) -> bool) -> bool {
    let body = profile.sections.split_last().and_then(|(_, complete)| complete.get(4..)).unwrap_or_default();
    !body.is_empty() && body.iter().all(test)
}

fn by_base64(former: &FileVersion, now: &FileVersion, profile: &Profile) -> Verdict {
    if profile.base64 == 0 {
        return Verdict::Ordinary;
    }
    let then = former.profile().map_or(0, |profile| profile.base64);
    let encoded_len = former.size.div_ceil(3).saturating_mul(4);
    let covers_former = |base64: u8| u64::from(base64) >= (former.size / 4).clamp(2, u8::MAX.into());
    if covers_former(profile.base64) && !covers_former(then.saturating_mul(2)) {
        // Without a profile, the former version may have been base64 too.
        let is_former_known = former.form.is_complete() || former.promise.is_some();
        let base64_len = now.size.min(profile.text_len.into());
        let is_new_key = former.size < PLACEHOLDER_LEN_MAX && base64_len.abs_diff(encoded_len) > 4;
        return if is_former_known && !is_new_key { Verdict::Damaged } else { Verdict::Unsure };
    }
    // The base64 begins behind a header. So does a picture in a notebook or a mail.
    let has_encoded_size = now.size > former.size && now.size.abs_diff(encoded_len) <= 1024 + encoded_len / 32;
    if then > 0 || !has_encoded_size || former.size < 1024 {
        return Verdict::Ordinary;
    }
    let was_binary = former.profile().is_some_and(|then| is_body(&then, |section| section.level() != TEXT_LEVEL));
    let is_text = now.form.kind == Base64 || is_body(profile, |section| section.level() == TEXT_LEVEL);
    match is_text {
        true if was_binary => Verdict::Damaged,
        true => Verdict::Unsure,
        false => Verdict::Ordinary,
    }
}

fn by_kinds(former: &FileVersion, now: &FileVersion, profile: &Profile, is_renamed: bool) -> Verdict {
    let was_plain = match former.form.is_complete() {
        true => former.is_sound() && !matches!(former.form.kind, Encrypted | Placeholder),
        false => former.is_sound() && former.promise.is_some_and(|promise| promise != ExpectedContent::Vault),
    };
    let is_only_appended = former.is_text() && (former.size..u32::MAX.into()).contains(&profile.text_len.into());
    let is_noise = |section: &Section| section.begins_with_noise();
    let is_noise_now = is_body(profile, is_noise) && now.begins_like(former);
    // Ransomware that compresses first shortens the file, and has a header of its own.
    let is_compressed = now.size < former.size && is_body(profile, is_noise);
    match now.form.kind {
        Text | Base64 | Verified | Placeholder => Verdict::Ordinary,
        _ if is_only_appended => Verdict::Ordinary,
        Garbled if former.is_sound() && former.form.kind != Placeholder => Verdict::Damaged,
        Encrypted if was_plain => Verdict::Damaged,
        Encrypted if !is_renamed => Verdict::Ordinary,
        Garbled | Unclear if former.form.kind == Unknown => Verdict::Unsure,
        Garbled | Encrypted if now.has_size_of(former) => Verdict::Unsure,
        Garbled | Encrypted => Verdict::Ordinary,
        Sound if is_compressed && former.is_sound() && (is_renamed || former.is_text()) => Verdict::Damaged,
        _ if former.looks_odd() && !is_renamed => Verdict::Ordinary,
        _ if !now.form.is_complete() && !now.looks_odd() => Verdict::Ordinary,
        // With another size, a person may have edited the file before the attack, or there was no attack.
        _ => match by_profiles(former, now, profile, is_renamed) {
            verdict if now.has_size_of(former) => verdict,
            Verdict::Damaged => Verdict::Unsure,
            _ if is_noise_now && former.profile().is_some_and(|then| is_body(&then, |it| !is_noise(it))) => {
                Verdict::Unsure
            }
            _ if is_newly_broken(former, now) => Verdict::Unsure,
            _ => Verdict::Ordinary,
        },
    }
}

/// Judges a version that does not begin with noise, as if it had the size of an encrypted one.
fn by_profiles(former: &FileVersion, now: &FileVersion, profile: &Profile, is_renamed: bool) -> Verdict {
    let is_converted = matches!(now.form.kind, Known | Container) && !now.begins_like(former);
    if former.form.kind == Placeholder || (is_converted && (former.form.is_complete() || former.is_text())) {
        return Verdict::Ordinary;
    }
    let then = former.profile();
    let change = match &then {
        Some(then) => SectionChanges::between((then, former.size), (profile, now.size)),
        None => SectionChanges::default(),
    };
    let is_newly_broken = is_newly_broken(former, now);
    // If the verifier could not check all of the former version, an edit may only have moved an old fault into view.
    let is_only_edited = change.changed() == change.edited && (change.edited > 0 || now.size > former.size);
    let is_overwritten = then.is_none() || (!is_only_edited && change.edited <= 1 + change.randomised / 4);
    if is_newly_broken && (former.form.kind == Verified || is_overwritten) {
        return Verdict::Damaged;
    }
    let is_damaged = match former.is_text() {
        true => {
            now.form.is_complete()
                && u64::from(profile.text_len) < former.size
                && change.edited <= 2 + change.randomised
        }
        false => is_binary_damaged(former, now, &change),
    };
    if is_damaged {
        return Verdict::Damaged;
    }
    // The samples may have missed the stripes in compressed data. Appending to it is ordinary.
    let is_only_noise_changed = former.is_media() && change.changed() == 0 && (now.size == former.size || is_renamed);
    let has_noise = profile.sections.iter().any(|section| section.level() == NOISE_LEVEL);
    let is_suspect = change.is_suspect() || (has_noise && (then.is_none() || is_only_noise_changed));
    if is_newly_broken || now.looks_odd() || (is_suspect && !former.is_text()) {
        Verdict::Unsure
    } else {
        Verdict::Ordinary
    }
}

fn is_binary_damaged(former: &FileVersion, now: &FileVersion, change: &SectionChanges) -> bool {
    if now.form.kind == Container || (former.is_container() && former.form.kind != Container) {
        return change.is_randomised((change.structured / 2).max(3));
    }
    // A brighter picture or a louder sound is more random too, but it is no noise. A new recording has another length.
    let has_grown = now.size > former.size.saturating_add(1024);
    let may_be_amplified = former.holds_samples && (4 * change.noisy < 3 * change.changed() || has_grown);
    // Only a short signature keeps a head of noise from being garbled. It may be another container, or chance.
    let may_be_converted = now.form.kind == Sound && now.is_media() && !now.begins_like(former) && change.is_head_noise;
    // With another header and another size it is a new file, whose sections may be more random by chance.
    let is_resized = now.size != former.size;
    // A long trailer is noise too, and would fill samples.
    let has_noise = now.profile().is_some_and(|it| it.sections.iter().any(|section| section.level() == NOISE_LEVEL));
    if (is_resized && change.has_new_header) || (has_grown && !has_noise) {
        return false;
    }
    let count_min = if former.size >= LARGE_LEN { 3 } else { 1 + u32::from(is_resized && !change.is_head_randomised) };
    let has_more_noise = change.is_randomised(count_min) || change.has_risen();
    (has_more_noise && !may_be_amplified && !may_be_converted) || (former.is_media() && change.is_striped())
}
