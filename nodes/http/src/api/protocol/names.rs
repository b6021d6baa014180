//! Names and paths that a client takes from an answer and sends back.
//!
//! Answers escape paths. Clients may also send them as they are, so `a\new` has two readings. The escaped
//! one counts if it names something that exists.
//!
//! Always unescaping would send an older client's `/srv/a\new` to another folder.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use zoneward_ops::text::units::show_path;

/// A name as one segment of a URL.
pub fn segment(name: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, if matches!(name, "." | "..") { NON_ALPHANUMERIC } else { RESERVED }).to_string()
}

/// The path that answers show as this text. `None` if there is none, or if it is the text itself.
pub fn unescaped(text: &str) -> Option<Vec<u8>> {
    let mut path = Vec::new();
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        path.extend(plain.bytes());
        let (kind, digits);
        (kind, rest) = escape.split_at_checked(1)?;
        match kind {
            "\\" => path.push(b'\\'),
            "n" => path.push(b'\n'),
            "r" => path.push(b'\r'),
            "t" => path.push(b'\t'),
            "x" => {
                (digits, rest) = rest.split_at_checked(2)?;
                path.push(u8::from_str_radix(digits, 16).ok()?);
            }
            "u" => {
                (digits, rest) = rest.strip_prefix('{')?.split_once('}')?;
                path.extend(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?.to_string().bytes());
            }
            _ => return None,
        }
    }
    path.extend(rest.bytes());
    // The comparison also rules out escapes for `/` and `.`, so checks of the text hold for the path.
    (path != text.as_bytes() && !path.contains(&0) && show_path(&path) == text).then_some(path)
}

/// The local path that a text means. Its last parts need not exist. This may wait for a disk.
pub fn on_this_device(text: &str) -> PathBuf {
    let literal = PathBuf::from(text);
    let Some(escaped) = unescaped(text).map(|p| PathBuf::from(OsString::from_vec(p))) else { return literal };
    let exists = |p: &&Path| p.symlink_metadata().is_ok();
    if escaped.ancestors().find(exists).is_some_and(|found| !literal.starts_with(found)) { escaped } else { literal }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shown_path_is_read_back_and_other_text_is_not() {
        for (a, b) in (1..=255).flat_map(|a| (1..=255).map(move |b| (a, b))) {
            let path = [b'\\', a, b, 0xae];
            assert_eq!(unescaped(&show_path(&path)).unwrap(), path);
        }
        for other in ["/a", r"a\", r"a\b", r"\x2e\x2e", r"\u{2f}", r"\u{0}", r"\xF", r"\u{d800}", r"\é", "\n\\n"] {
            assert_eq!(unescaped(other), None, "{other}");
        }
    }
}
