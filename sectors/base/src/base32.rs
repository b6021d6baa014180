//! RFC 4648 base32 in lower case, without padding, for codes that people type: no letter is mistaken for a digit, and
//! capitals make a small QR code.

use data_encoding::BASE32_NOPAD_NOCASE as BASE32;
use zeroize::Zeroizing;

use crate::message::messages;

#[messages]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Base32Error {
    #[error("character {at} is not one of a–z and 2–7")]
    Character { at: usize },
    /// Bits are left over: the text is truncated, or its last letter is wrong.
    #[error("the text ends in the middle of a byte")]
    Rest,
}

pub fn encode(bytes: &[u8], out: &mut String) {
    let start = out.len();
    BASE32.encode_append(bytes, out);
    out.split_at_mut(start).1.make_ascii_lowercase();
}

/// Decodes a text, ignoring case. Each byte string has one encoding: the bits that pad the last letter are zero, and
/// fewer than a letter.
pub fn decode(text: &str) -> Result<Zeroizing<Vec<u8>>, Base32Error> {
    if let Some(at) = text.bytes().position(|c| !matches!(c.to_ascii_lowercase(), b'a'..=b'z' | b'2'..=b'7')) {
        return Err(Base32Error::Character { at });
    }
    let mut out = Zeroizing::new(vec![0; BASE32.decode_len(text.len()).map_err(|_| Base32Error::Rest)?]);
    BASE32.decode_mut(text.as_bytes(), &mut out).map_err(|_| Base32Error::Rest)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> String {
        let mut out = String::new();
        encode(bytes, &mut out);
        out
    }

    #[test]
    fn encoding_matches_the_examples_of_the_standard() {
        for (bytes, want) in [
            ("", ""),
            ("f", "my"),
            ("fo", "mzxq"),
            ("foo", "mzxw6"),
            ("foob", "mzxw6yq"),
            ("fooba", "mzxw6ytb"),
            ("foobar", "mzxw6ytboi"),
        ] {
            assert_eq!(text(bytes.as_bytes()), want);
            assert_eq!(**decode(&want.to_uppercase()).unwrap(), *bytes.as_bytes());
        }
        assert_eq!(decode("my="), Err(Base32Error::Character { at: 2 }));
        assert_eq!(decode("m1"), Err(Base32Error::Character { at: 1 }));
        for cut in ["m", "mz7", "mzx", "mzxw6y", "mz"] {
            assert_eq!(decode(cut), Err(Base32Error::Rest), "{cut}");
        }
    }

    #[test]
    fn every_text_comes_back_and_has_one_spelling() {
        for len in 0..12u8 {
            let bytes: Vec<u8> = (0..len).map(|i| i.wrapping_mul(89).wrapping_add(len.wrapping_mul(37))).collect();
            let t = text(&bytes);
            assert_eq!(**decode(&t).unwrap(), *bytes);
            for (at, letter) in (0..t.len()).flat_map(|at| (0..32u8).map(move |l| (at, l))) {
                let mut bent = t.clone();
                bent.replace_range(at..=at, &text(&[letter << 3])[..1]);
                if let Ok(other) = decode(&bent) {
                    assert_eq!(text(&other), bent);
                }
            }
        }
    }
}
