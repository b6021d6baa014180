//! Disks flip bits, and the recovery words open nothing but the small owner key file. One wrong bit in it must not cost
//! all backups.
//!
//! So if a file does not open, each bit is flipped in turn until the seal authenticates. The keys inside must still
//! match the file's public halves. Files on targets are untrusted, so one budget bounds the work for all of them
//! together.

use zeroize::Zeroizing;

use super::unicode_forms::forms;
use super::{
    FILE_LEN_MAX, FORMAT, KdfCost, KeyFileError, KeyFileJson, OwnerKeyFile, Words, keys_in, unseal, words_key,
};
use crate::crypto::{Secret32, sha256};
use crate::keys::owner::OwnerKeys;

/// The budget for the search, in bytes parsed: some 500 files of the usual length, or two of the greatest. About two
/// minutes.
const EFFORT: u64 = 64 << 30;
/// The most keys that are derived from each spelling of a passphrase. A file may ask for 1 GiB of memory and half a
/// minute.
const DERIVED_MAX: usize = 32;
/// The most keys that are derived from a passphrase for files that do not parse.
const GUESSED_MAX: usize = 8;

#[derive(Clone, Copy)]
pub enum OwnerSecret<'a> {
    Words(&'a Words),
    /// As typed, in UTF-8.
    Passphrase(&'a str),
}

#[derive(Debug)]
pub struct OpenedKeyFile {
    pub file: OwnerKeyFile,
    pub keys: OwnerKeys,
    /// One bit of it was wrong.
    pub mended: bool,
    /// The passphrase opened the file, but the wrong bit was in the seal of the words. The repair could not be
    /// verified, so the words may not open it.
    pub words_in_doubt: bool,
}

/// Opens key files with one secret.
pub struct KeyFileOpener<'a> {
    secret: OwnerSecret<'a>,
    /// The spellings of the passphrase, and the one that is being tried.
    forms: Vec<Zeroizing<String>>,
    form: usize,
    /// Keys derived from the passphrase, by spelling, cost and salt. Copies of a file share them.
    derived: Vec<(usize, KdfCost, [u8; 16], Secret32)>,
    guessed: usize,
    effort: u64,
}

/// Base64 characters on each side of a position that prove it to be in a key or a ciphertext. No other value is so
/// long.
const AROUND: usize = 33;

/// Whether a position is well inside a long base64 value.
fn is_inside(bytes: &[u8], at: usize) -> bool {
    let Some(from) = at.checked_sub(AROUND) else { return false };
    let Some(around) = bytes.get(from..=at + AROUND) else { return false };
    around.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/'))
}

/// A cache of the last seal's plaintext, and of its keys if they parse. Parsing them is the most expensive step.
type ParsedSeal = Option<(Zeroizing<Vec<u8>>, Option<OwnerKeys>)>;

impl<'a> KeyFileOpener<'a> {
    pub fn new(secret: OwnerSecret<'a>) -> Self {
        let forms = if let OwnerSecret::Passphrase(text) = secret { forms(text) } else { Vec::new() };
        Self { secret, forms, form: 0, derived: Vec::new(), guessed: 0, effort: EFFORT }
    }

    /// The spelling of the passphrase that has just opened a file.
    pub fn passphrase(&self) -> Option<&str> {
        self.forms.get(self.form).map(|form| form.as_str())
    }

    /// Opens a file as it is.
    pub fn whole(&mut self, bytes: &[u8]) -> Result<OpenedKeyFile, KeyFileError> {
        let file = OwnerKeyFile::from_bytes(bytes)?;
        let keys = match self.secret {
            OwnerSecret::Words(words) => file.open_with_words(words)?,
            OwnerSecret::Passphrase(_) => self.with_each_form(&file)?,
        };
        Ok(OpenedKeyFile { file, keys, mended: false, words_in_doubt: false })
    }

    fn with_each_form(&mut self, file: &OwnerKeyFile) -> Result<OwnerKeys, KeyFileError> {
        let seal = file.file.passphrase.as_ref().ok_or(KeyFileError::NoPassphrase)?;
        for form in 0..self.forms.len() {
            self.form = form;
            self.derive(seal.cost(), *seal.salt.0)?;
            let Some(key) = self.known(seal.cost(), &seal.salt.0) else { continue };
            match file.open_with_key(key) {
                Err(KeyFileError::WrongPassphrase(_)) => {}
                opened => return opened,
            }
        }
        Err(KeyFileError::WrongPassphrase(file.public.fingerprint()))
    }

    /// Opens a file with one wrong bit, wherever it is. With a passphrase, its own salt and cost must be right: each
    /// guess at them would cost as much as a guess at the passphrase.
    pub fn repair(&mut self, bytes: &[u8]) -> Option<OpenedKeyFile> {
        // Recovery words have no spellings, and get one pass.
        for form in 0..self.forms.len().max(1) {
            self.form = form;
            if let Some(opened) = self.turn_bits(bytes) {
                return Some(opened);
            }
        }
        None
    }

    fn turn_bits(&mut self, bytes: &[u8]) -> Option<OpenedKeyFile> {
        if bytes.len() > FILE_LEN_MAX {
            return None;
        }
        let own = serde_json::from_slice::<KeyFileJson>(bytes).ok().filter(KeyFileJson::costs_fit);
        let readable = own.is_some();
        let own_seal = own.and_then(|file| file.passphrase);
        if matches!(self.secret, OwnerSecret::Passphrase(_))
            && let Some(seal) = own_seal
        {
            self.derive(seal.cost(), *seal.salt.0).ok()?;
        }
        let mut text = Zeroizing::new(bytes.to_vec());
        let mut held = None;
        for (at, byte) in bytes.iter().enumerate() {
            // If the file parses, the damage is in a value that this secret needs. If not, it is outside the long
            // values.
            let is_intact = if readable { self.is_elsewhere(bytes, at) } else { is_inside(bytes, at) };
            if is_intact {
                continue;
            }
            for bit in 0..8 {
                self.effort = self.effort.checked_sub(bytes.len() as u64)?;
                *text.get_mut(at)? = byte ^ (1 << bit);
                if let Some((file, keys)) = self.attempt(&text, readable, &mut held) {
                    let unsure = !readable && self.is_elsewhere(&text, at);
                    return Some(self.mended(file, keys, unsure));
                }
            }
            *text.get_mut(at)? = *byte;
        }
        None
    }

    /// Opens a file as it is, or else with one bit flipped. The error is that of the unchanged file.
    pub fn open(&mut self, bytes: &[u8]) -> Result<OpenedKeyFile, KeyFileError> {
        self.whole(bytes).or_else(|e| self.repair(bytes).ok_or(e))
    }

    /// `unsure`: the flipped bit is in the seal that this secret cannot verify, and several flips may make that seal
    /// parse.
    fn mended(&self, mut file: OwnerKeyFile, keys: OwnerKeys, unsure: bool) -> OpenedKeyFile {
        let by_words = matches!(self.secret, OwnerSecret::Words(_));
        if unsure && by_words {
            file = file.without_passphrase();
        }
        OpenedKeyFile { file, keys, mended: true, words_in_doubt: unsure && !by_words }
    }

    /// Whether a position is in the seal that this secret does not open.
    fn is_elsewhere(&self, text: &[u8], at: usize) -> bool {
        let find = |name: &[u8]| text.windows(name.len()).position(|w| w == name).unwrap_or(text.len());
        let words = find(b"\"words\"");
        let passphrase = find(b"\"passphrase\"");
        let (other, own) = match self.secret {
            OwnerSecret::Words(_) => (passphrase, words),
            OwnerSecret::Passphrase(_) => (words, passphrase),
        };
        // The other seal reaches to the start of this secret's, or to the end of the file.
        if own < other { at >= other } else { (other..own).contains(&at) }
    }

    /// Derives a key from the passphrase, unless it is known.
    fn derive(&mut self, cost: KdfCost, salt: [u8; 16]) -> Result<(), KeyFileError> {
        if self.known(cost, &salt).is_none() {
            if self.derived.iter().filter(|(form, ..)| *form == self.form).count() >= DERIVED_MAX {
                return Err(KeyFileError::TooMany);
            }
            let key = cost.derive(self.passphrase().unwrap_or_default(), &salt)?;
            self.derived.push((self.form, cost, salt, key));
        }
        Ok(())
    }

    fn known(&self, cost: KdfCost, salt: &[u8; 16]) -> Option<&Secret32> {
        self.derived.iter().find(|(form, c, s, _)| *form == self.form && *c == cost && s == salt).map(|(.., key)| key)
    }

    /// Tries to open a text with one flipped bit. The cheap checks come first.
    fn attempt(&mut self, text: &[u8], readable: bool, held: &mut ParsedSeal) -> Option<(OwnerKeyFile, OwnerKeys)> {
        let file: KeyFileJson = serde_json::from_slice(text).ok()?;
        if file.format != FORMAT || sha256(&[&file.rsa_public.0]) != file.fingerprint || !file.costs_fit() {
            return None;
        }
        let plain = match self.secret {
            OwnerSecret::Words(words) => {
                let seal = &file.words;
                unseal(&words_key(words, &seal.salt.0), &seal.nonce, &file.fingerprint, "words", &seal.sealed)?
            }
            OwnerSecret::Passphrase(_) => {
                let seal = file.passphrase.as_ref()?;
                let cost = seal.cost();
                let salt = &*seal.salt.0;
                if self.known(cost, salt).is_none() {
                    let is_affordable = self.guessed != GUESSED_MAX && cost.work() <= KdfCost::DEFAULT.work();
                    // The key for a readable file's own salt and cost is cached, so this flip has changed one of them.
                    if readable || !is_affordable {
                        return None;
                    }
                    self.guessed += 1;
                    let key = cost.derive(self.passphrase()?, salt).ok()?;
                    self.derived.push((self.form, cost, *salt, key));
                }
                unseal(self.known(cost, salt)?, &seal.nonce, &file.fingerprint, "passphrase", &seal.sealed)?
            }
        };
        let is_cached = matches!(&*held, Some((before, _)) if *before == plain);
        if !is_cached {
            let keys = keys_in(&plain).ok();
            *held = Some((plain, keys));
        }
        let Some((_, Some(keys))) = &*held else { return None };
        let public = keys.public();
        if public.fingerprint() != file.fingerprint || *public.sign_public() != *file.sign_public.0 {
            return None;
        }
        let public = public.clone();
        let (_, keys) = held.take()?;
        Some((OwnerKeyFile { file, public }, keys?))
    }
}

impl KeyFileJson {
    fn costs_fit(&self) -> bool {
        let Some(seal) = &self.passphrase else { return true };
        seal.cost().check().is_ok()
    }
}

#[cfg(test)]
mod tests;
