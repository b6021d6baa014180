//! The console's passwords. Whoever reaches the console can guess at them, so a new one must not be easy to guess:
//! [`check`] counts the characters that are left beside common words, known names, rows of keys and repetitions.
//!
//! Only a salted Argon2id hash is kept. Its cost is stored with it, so old hashes still work if the cost changes.

use std::ops::RangeInclusive;

use argon2::{Algorithm, Argon2, Params, Version};
use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::{Secret32, same_secret};
use zoneward_sectors::ids::Digest;
use zoneward_sectors::keys::keyfile::KdfCost;

/// Its length in characters.
pub const LENGTH: RangeInclusive<usize> = 12..=200;
/// Unpredictable characters that a password must have.
const SURPRISES_MIN: usize = 8;
/// Words that a guesser tries first. A longer one comes before its prefix.
const COMMON: &str = "password,passwort,passw0rd,p@ssw0rd,p@ssword,zoneward,backup,letmein,welcome,iloveyou,woaini,\
    administrator,admin,login,secret,changeme,master,monkey,dragon,football,baseball,sunshine,princess,superman,family,\
    computer,summer,winter,spring,autumn,trustno1,1qaz,2wsx,3edc,1q2w,3e4r,5201314";
/// Orders along which people type.
const ROWS: [&str; 5] = ["abcdefghijklmnopqrstuvwxyz", "01234567890", "qwertyuiop", "asdfghjkl", "zxcvbnm"];

/// Why a password is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeakPassword {
    Length,
    /// It is mostly common words, a known name, rows of keys, repetitions or digits.
    Guessable,
}

/// `names` are those that a guesser knows, such as the person's.
pub fn check(text: &str, names: &[&str]) -> Result<(), WeakPassword> {
    if !LENGTH.contains(&text.chars().count()) {
        return Err(WeakPassword::Length);
    }
    let known = names.iter().filter(|name| !name.is_empty()).copied().chain(COMMON.split(','));
    // Each known word counts as one character.
    let mut rest = text.to_lowercase();
    for word in known {
        rest = rest.replace(&word.to_lowercase(), "\0");
    }
    let rest: Vec<char> = rest.chars().collect();
    let mut halves = 0;
    for (at, character) in rest.iter().enumerate() {
        if !is_predictable(&rest, at) {
            // A digit counts half.
            halves += if character.is_ascii_digit() { 1 } else { 2 };
        }
    }
    if halves >= 2 * SURPRISES_MIN { Ok(()) } else { Err(WeakPassword::Guessable) }
}

/// Whether the character at `at` ends three that run along a row of keys, or that came before.
fn is_predictable(text: &[char], at: usize) -> bool {
    let three = &text[at.saturating_sub(2)..=at];
    let is_run = matches!(*three, [a, b, c] if is_step(a, b) && is_step(b, c));
    is_run || text[..at].windows(3).any(|earlier| earlier == three)
}

/// Whether two characters are the same, or neighbours in one of the [`ROWS`].
fn is_step(a: char, b: char) -> bool {
    a == b || ROWS.iter().any(|row| row.contains(&format!("{a}{b}")) || row.contains(&format!("{b}{a}")))
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    m_kib: u32,
    t: u32,
    p: u32,
    salt: Digest,
    hash: Digest,
}

impl Password {
    /// Costs as much as the owner's passphrase: 64 MiB, and a noticeable time.
    pub fn new(text: &str) -> Result<Self, argon2::Error> {
        let KdfCost { m_kib, t, p } = KdfCost::DEFAULT;
        let salted = Self { m_kib, t, p, salt: Digest(Secret32::random().0), hash: Digest::default() };
        Ok(Self { hash: salted.derive(text)?, ..salted })
    }

    /// Costs as much as [`Self::new`].
    pub fn is(&self, text: &str) -> Result<bool, argon2::Error> {
        Ok(same_secret(&self.derive(text)?.0, &self.hash.0))
    }

    fn derive(&self, text: &str) -> Result<Digest, argon2::Error> {
        let mut hash = Digest::default();
        let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::new(self.m_kib, self.t, self.p, None)?);
        argon.hash_password_into(text.as_bytes(), &self.salt.0, &mut hash.0)?;
        Ok(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_a_guesser_tries_early_is_refused() {
        let names = ["Annabelle", "home"];
        for weak in [
            "Password1234!",
            "qwertyuiop123",
            "aaaaaaaaaaaaaa",
            "abcabcabcabc",
            "annabelle2026",
            "Summer2026!!!",
            "138001380001",
            "1qaz2wsx3edc",
        ] {
            assert_eq!(check(weak, &names), Err(WeakPassword::Guessable), "{weak}");
        }
        assert_eq!(check("k7#Qz!p2", &names), Err(WeakPassword::Length));
        for good in ["walnut ferry", "Annabelle rows to Oslo", "k7#Qz!p2w-Lm", "外婆家门口有三棵很高的枣树"]
        {
            assert_eq!(check(good, &names), Ok(()), "{good}");
        }
    }
}
