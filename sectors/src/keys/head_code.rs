//! After the loss of all nodes, a target could show an old but validly signed head, and nothing in the zone would be
//! left to notice. So the owner keeps a *head code* outside the zone: the number of a head and six words of its hash
//! (`docs/dev/format.md` §8). It reveals whether a target shows this state, an older one, or another history.
//!
//! People write codes on paper, so the mapping from hash to words must never change.

use bip39::Language;
use zoneward_base::message::messages;

use crate::ids::Digest;

/// Words of the hash: 66 bits, too many to forge by brute force.
const WORDS: usize = 6;
const WORD_BITS: usize = 11;

/// A head, as a person writes it down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadCode {
    pub n: u64,
    words: [u16; WORDS],
}

#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum HeadCodeError {
    #[error("a head code is a number and six words, as zoneward status --all shows it: 12-ocean-river-…")]
    Form,
    #[error("word {position} of the head code is not in the word list")]
    Unknown { position: usize },
}

impl HeadCode {
    /// The code of head `n`, whose payload has this hash.
    pub fn of(n: u64, hash: &Digest) -> Self {
        let bit = |i: usize| u16::from(hash.0[i / 8] >> (7 - i % 8) & 1);
        let word = |w: usize| (0..WORD_BITS).fold(0, |acc, i| acc << 1 | bit(w * WORD_BITS + i));
        Self { n, words: std::array::from_fn(word) }
    }

    /// Reads a code: hyphens or spaces, in any case; four letters of a word are enough.
    pub fn parse(text: &str) -> Result<Self, HeadCodeError> {
        let text: String = crate::text::plain(text).collect();
        let mut parts = text.split(['-', ' ', ',']).filter(|p| !p.is_empty());
        let n = parts.next().and_then(|p| p.parse().ok()).ok_or(HeadCodeError::Form)?;
        let list = Language::English.word_list();
        let mut words = [0; WORDS];
        for (i, word) in words.iter_mut().enumerate() {
            let typed = parts.next().ok_or(HeadCodeError::Form)?.to_lowercase();
            let may_be_prefix = typed.len() >= 4;
            let found = list.iter().position(|known| *known == typed || (may_be_prefix && known.starts_with(&typed)));
            *word = found.ok_or(HeadCodeError::Unknown { position: i + 1 })? as u16;
        }
        if parts.next().is_some() { Err(HeadCodeError::Form) } else { Ok(Self { n, words }) }
    }
}

/// The first three words of a hash, for a person who compares two screens.
pub fn three_words(hash: &Digest) -> String {
    let list = Language::English.word_list();
    let words = HeadCode::of(0, hash).words.map(|w| *list.get(usize::from(w)).unwrap_or(&""));
    words[..3].join(" ")
}

impl std::fmt::Display for HeadCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = Language::English.word_list();
        write!(f, "{}", self.n)?;
        for word in self.words {
            write!(f, "-{}", list.get(usize::from(word)).unwrap_or(&""))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::sha256;

    #[test]
    fn a_code_comes_back_however_it_is_typed() {
        let code = HeadCode::of(1841, &sha256(&[b"head"]));
        let text = code.to_string();
        assert_eq!(text, "1841-palace-inflict-erupt-eight-blood-inject");
        assert_eq!(HeadCode::parse(&text), Ok(code));
        assert_eq!(three_words(&sha256(&[b"head"])), "palace inflict erupt");
        assert_eq!(HeadCode::parse("  1841 PALACE inflict  erup-eigh bloo inje "), Ok(code));
        for bad in ["", "palace", "1841-palace", "1841-palace-inflict-erupt-eight-blood-inject-zoo"] {
            assert_eq!(HeadCode::parse(bad), Err(HeadCodeError::Form), "{bad}");
        }
        let wrong = HeadCode::parse("1841-palace-inflict-eru-eight-blood-inject");
        assert_eq!(wrong, Err(HeadCodeError::Unknown { position: 3 }));
    }

    #[test]
    fn another_hash_or_number_is_another_code() {
        let hash = sha256(&[b"head"]);
        let code = HeadCode::of(7, &hash);
        assert_ne!(code, HeadCode::of(8, &hash));
        for bit in 0..WORDS * WORD_BITS {
            let mut other = hash;
            other.0[bit / 8] ^= 0x80 >> (bit % 8);
            assert_ne!(code, HeadCode::of(7, &other), "bit {bit}");
        }
    }
}
