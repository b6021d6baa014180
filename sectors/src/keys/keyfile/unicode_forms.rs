//! One passphrase can have several Unicode spellings that look the same, depending on the keyboard or editor. The owner
//! must not be locked out by that.
//!
//! New seals use one normal form. Older seals used the bytes as they came, so opening tries each likely spelling.

use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

use crate::text::MARK;

fn collected(space: usize, chars: impl Iterator<Item = char>) -> Zeroizing<String> {
    // Preallocate: a string that grows leaves copies in memory.
    let mut text = Zeroizing::new(String::with_capacity(4 * space + MARK.len_utf8()));
    text.extend(chars);
    text
}

/// The spelling for a new seal: without a byte order mark, and with composed accents.
pub fn sealed_form(passphrase: &str) -> Zeroizing<String> {
    collected(passphrase.len(), passphrase.trim_start_matches(MARK).nfc())
}

/// The spellings that are tried on a seal, the likeliest first. Each costs as much as a guess, so there are at most
/// nine.
pub(super) fn forms(given: &str) -> Vec<Zeroizing<String>> {
    let of = |chars: &mut dyn Iterator<Item = char>| collected(given.len(), chars);
    // A file with recovery words is read to its end, but only its first line can be a passphrase.
    let line = given.lines().next().unwrap_or_default();
    let bare = line.trim_start_matches(MARK);
    let all = [
        sealed_form(given),
        of(&mut given.chars()),
        of(&mut line.chars()),
        sealed_form(line),
        sealed_form(bare.trim()),
        of(&mut bare.nfd()),
        of(&mut [MARK].into_iter().chain(bare.chars())),
        of(&mut [MARK].into_iter().chain(bare.nfc())),
        of(&mut [MARK].into_iter().chain(bare.nfd())),
    ];
    let mut forms = Vec::new();
    for form in all {
        if !forms.contains(&form) {
            forms.push(form);
        }
    }
    forms
}

#[cfg(test)]
mod tests {
    use super::super::{KdfCost, KeyFileOpener, OwnerKeyFile, OwnerSecret, Words, encode_bundle, seal_passphrase};
    use super::*;
    use crate::keys::owner::{OwnerKeys, RsaSize};

    const COMPOSED: &str = "caf\u{e9} meadow";
    const DECOMPOSED: &str = "cafe\u{301} meadow";

    #[test]
    fn a_seal_of_any_spelling_opens_with_every_spelling_and_with_no_other_text() {
        let keys = OwnerKeys::generate(RsaSize::Rsa3072).unwrap();
        let mut file = OwnerKeyFile::seal(&keys, &Words::generate(), None).unwrap();
        let spellings = [COMPOSED.to_owned(), DECOMPOSED.to_owned(), format!("{MARK}{DECOMPOSED}")];
        for sealed in &spellings {
            // The releases sealed under the bytes as they came.
            let seal = seal_passphrase(&encode_bundle(&keys), keys.public(), sealed, KdfCost::FLOOR);
            file.file.passphrase = Some(seal.unwrap());
            for typed in &spellings {
                let mut opener = KeyFileOpener::new(OwnerSecret::Passphrase(typed));
                assert!(opener.whole(&file.to_bytes()).is_ok(), "{sealed:?} {typed:?}");
                assert_eq!(opener.passphrase(), Some(sealed.as_str()));
            }
            assert!(KeyFileOpener::new(OwnerSecret::Passphrase("cafe meadow")).whole(&file.to_bytes()).is_err());
        }
        file.set_passphrase_with_cost(&keys, &spellings[2], KdfCost::FLOOR).unwrap();
        assert!(file.open_with_passphrase(COMPOSED).is_ok());
    }

    #[test]
    fn plain_text_costs_two_tries() {
        assert_eq!(forms("green meadow").len(), 2);
    }
}
