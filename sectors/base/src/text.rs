//! Text as people save, paste and type it: with byte order marks, in UTF-16, or with a Chinese keyboard's full-width
//! forms. The text may be a secret, so results are wiped when dropped and no error quotes any of it.

use zeroize::Zeroizing;

use crate::message::messages;

/// The byte order mark, which some editors put before a text.
pub const MARK: char = '\u{feff}';

#[messages]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("line {0} is not UTF-8: save the file as UTF-8")]
    NotUtf8(usize),
    #[error("it contains NUL bytes and may be UTF-16: save the file as UTF-8")]
    Zeros,
    #[error("it starts as UTF-16 but is not valid UTF-16: save the file as UTF-8")]
    NotUtf16,
}

/// The text of a file in UTF-8, or in UTF-16 with a BOM. The BOM is dropped, and each line ends with `\n`.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, TextError> {
    let bytes = unmarked(bytes)?;
    if bytes.contains(&0) {
        return Err(TextError::Zeros);
    }
    let line_at = |at| bytes.iter().take(at).filter(|b| **b == b'\n').count() + 1;
    let text = std::str::from_utf8(&bytes).map_err(|e| TextError::NotUtf8(line_at(e.valid_up_to())))?;
    let mut out = Zeroizing::new(String::with_capacity(text.len()));
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\r' if chars.peek() == Some(&'\n') => {}
            '\r' => out.push('\n'),
            c => out.push(c),
        }
    }
    Ok(out)
}

/// The bytes of a file without its BOM, and UTF-16 as UTF-8. A file without a BOM stays as it is.
pub fn unmarked(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, TextError> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Ok(Zeroizing::new(rest.to_vec())),
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return Err(TextError::NotUtf16) };
    // Preallocate: a vector that grows leaves copies in memory.
    let mut out = Zeroizing::new(Vec::with_capacity(3 * pairs.len()));
    for c in char::decode_utf16(pairs.iter().copied().map(unit)) {
        out.extend_from_slice(c.map_err(|_| TextError::NotUtf16)?.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Ok(out)
}

/// Whether a character has zero width. Text copied from web pages and chats contains such ones.
pub fn is_invisible(c: char) -> bool {
    matches!(c, MARK | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}')
}

/// Whether a character means nothing inside a code.
pub fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_invisible(c)
}

/// The characters of a text that is meant to be ASCII: wide forms and dashes become plain, invisible ones go.
pub fn plain(text: &str) -> impl Iterator<Item = char> {
    text.chars().filter(|c| !is_invisible(*c)).map(|c| match c {
        '！'..='～' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        '、' => ',',
        '。' => '.',
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        c if c.is_whitespace() => ' ',
        c => c,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_the_same_text_however_it_was_saved() {
        let text = "caf\u{e9} 照片 \u{1f511}\nsecond\n";
        let marked = format!("{MARK}{}", text.replace('\n', "\r\n"));
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        let old_mac = text.replace('\n', "\r").into_bytes();
        for saved in
            [text.into(), marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), old_mac]
        {
            assert_eq!(decode(&saved).unwrap().as_str(), text, "{saved:?}");
        }
    }

    #[test]
    fn what_is_no_text_is_named() {
        assert_eq!(decode(b"one\ncaf\xe9"), Err(TextError::NotUtf8(2)));
        assert_eq!(decode(b"a\0b\0"), Err(TextError::Zeros));
        assert_eq!(decode(b"\xff\xfea"), Err(TextError::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\x00\xd8"), Err(TextError::NotUtf16));
    }

    #[test]
    fn wide_forms_become_plain() {
        assert_eq!(plain("１．５\u{3000}Ｔ\u{200b}iB，a、b–c").collect::<String>(), "1.5 TiB,a,b-c");
    }
}
