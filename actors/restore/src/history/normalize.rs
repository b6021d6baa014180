//! A search must find `Résumé` by `resume`. So names and typed words are folded to lower case without accents, whether
//! their Unicode form is composed or decomposed.
//!
//! Folding runs over all names of a catalog, so ASCII and the common alphabets have fast paths. It must never add or
//! remove a zero byte, a slash or a character of patterns.

use std::sync::LazyLock;

use unicode_normalization::char::{compose, decompose_canonical};

/// The alphabets and kana are below this. Their letters are precomputed.
const TABLE_END: char = '\u{3100}';

/// For each character, its plain form if that is one character that joins no other.
static TABLE: LazyLock<Vec<Option<char>>> = LazyLock::new(|| {
    let mut text = String::new();
    let alone = |c| {
        text.clear();
        push(&mut text, c);
        text.parse().ok().filter(|c| !joins(*c))
    };
    ('\0'..TABLE_END).map(alone).collect()
});

/// Bytes that are not UTF-8 match no letter. Zero bytes stay, so many names can be made plain at once.
pub(super) fn plain(names: &[u8]) -> String {
    let text = String::from_utf8_lossy(names);
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut out = String::with_capacity(text.len());
    let table = TABLE.as_slice();
    for c in text.chars() {
        match table.get(c as usize) {
            Some(Some(letter)) => out.push(*letter),
            // Chinese characters and Korean syllables.
            _ if matches!(c, '\u{3400}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}') => out.push(c),
            _ => push(&mut out, c),
        }
    }
    out
}

fn push(out: &mut String, c: char) {
    decompose_canonical(c, |part| {
        if joins(part)
            && let Some(last) = out.chars().next_back()
            && let Some(joined) = compose(last, part)
        {
            out.pop();
            out.push(joined);
        } else if !is_accent(part) {
            for letter in part.to_lowercase() {
                match letter {
                    'ß' => out.push_str("ss"),
                    'æ' => out.push_str("ae"),
                    'œ' => out.push_str("oe"),
                    _ => out.push(bare(letter)),
                }
            }
        }
    });
}

/// The parts of Korean syllables, and the marks that voice a kana. They make another letter, which `?` must match
/// whole.
fn joins(c: char) -> bool {
    matches!(c, '\u{1161}'..='\u{11c2}' | '\u{3099}' | '\u{309a}')
}

/// The marks that people leave out when they type: those of Latin, Greek and Cyrillic, and Hebrew and Arabic vowels.
fn is_accent(c: char) -> bool {
    matches!(c,
        '\u{300}'..='\u{36f}' | '\u{1ab0}'..='\u{1aff}' | '\u{1dc0}'..='\u{1dff}' | '\u{fe20}'..='\u{fe2f}'
        | '\u{591}'..='\u{5bd}' | '\u{5bf}' | '\u{5c1}' | '\u{5c2}' | '\u{5c7}' | '\u{64b}'..='\u{65f}' | '\u{670}')
}

/// Unicode does not decompose these. A final sigma has its own form.
fn bare(c: char) -> char {
    match c {
        'ø' => 'o',
        'ł' => 'l',
        'đ' => 'd',
        'ħ' => 'h',
        'ı' => 'i',
        'ς' => 'σ',
        // Chinese input methods type wide letters, digits and marks. Those that would become a pattern stay wide.
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(c as u32 - 0xfee0).filter(|c| !"/*?[\\".contains(*c)).unwrap_or(c),
        _ => c,
    }
}

#[cfg(test)]
mod tests {
    use unicode_normalization::UnicodeNormalization;

    use super::*;

    #[test]
    fn case_and_accents_go_and_letters_stay() {
        for (name, wanted) in [
            ("Résumé\0ÅNGSTRÖM\0", "resume\0angstrom\0"),
            ("Łódź Søren İzmir ırmak", "lodz soren izmir irmak"),
            ("２０２６年报（终）Ａ？", "2026年报(终)a？"),
            ("Đặng Việt", "dang viet"),
            ("ΟΔΌΣ οδός Ёлка", "οδοσ οδοσ елка"),
            ("שָׁלוֹם مُحَمَّد", "שלום محمد"),
            ("旅行 한글 がパ किताब", "旅行 한글 がパ किताब"),
            ("Straße GROẞ Œuvre Ærø ǽ", "strasse gross oeuvre aero ae"),
        ] {
            for form in [name.nfc().collect::<String>(), name.nfd().collect()] {
                assert_eq!(plain(form.as_bytes()), wanted);
            }
        }
        assert_eq!(plain(b"A\xff\0\xcc\x81B"), "a\u{fffd}\0b");
    }

    #[test]
    fn each_character_is_as_plain_as_its_parts() {
        for c in '\0'..='\u{ffff}' {
            let (whole, mut parts) = (plain(c.to_string().as_bytes()), String::new());
            decompose_canonical(c, |part| parts.push(part));
            assert_eq!(whole, plain(parts.as_bytes()), "{c:?}");
            assert_eq!(whole.contains(['\0', '/', '*', '?', '[', '\\']), "\0/*?[\\".contains(c), "{c:?}");
        }
    }
}
