//! Mistakes in a text that was meant to be the 24 words.

use zoneward_sectors::keyfile::{WORD_COUNT, Words, WordsError};

/// Why a text that opened nothing is not the 24 words, if it seems to be meant as them.
pub fn fault_of_words(text: &str) -> Option<WordsError> {
    let count = Words::split(text).len();
    slip(text).or_else(|| (count > OFFERED_WORDS && Words::is_beginning(text)).then_some(WordsError::Count(count)))
}

/// The mistake in a text that was clearly meant to be the 24 words.
pub fn slip(text: &str) -> Option<WordsError> {
    match Words::parse(text).err()? {
        WordsError::Count(n) if n.abs_diff(WORD_COUNT) > WORDS_OFF_MAX => None,
        slip => Some(slip),
    }
}

/// A text with so many words more or less than the recovery kit has is no slip of somebody who typed those.
pub const WORDS_OFF_MAX: usize = 3;

/// Words of a passphrase that is offered: 55 bits.
pub const OFFERED_WORDS: usize = 5;
