//! One prompt takes either the 24 words or a passphrase, so words with a typo are tried as a passphrase, and fail.
//! These functions detect whether a text was meant as the words, so that the message can name the mistake.

use zoneward_sectors::keys::keyfile::{WORD_COUNT, Words, WordsError};

/// Why a text that opened nothing is not the 24 words, if it seems to be meant as them.
pub fn fault_of_words(text: &str) -> Option<WordsError> {
    let count = Words::split(text).len();
    if let Some(mistake) = slip(text) {
        return Some(mistake);
    }
    let is_cut_short = count > OFFERED_WORDS && Words::is_beginning(text);
    if is_cut_short { Some(WordsError::Count(count)) } else { None }
}

/// The mistake in a text that was clearly meant to be the 24 words.
pub fn slip(text: &str) -> Option<WordsError> {
    match Words::parse(text).err()? {
        WordsError::Count(n) if n.abs_diff(WORD_COUNT) > WORDS_OFF_MAX => None,
        slip => Some(slip),
    }
}

/// A text whose count of words is further than this from 24 was not meant as the words of the kit.
pub const WORDS_OFF_MAX: usize = 3;

/// The number of words in a generated passphrase: 55 bits.
pub const OFFERED_WORDS: usize = 5;
