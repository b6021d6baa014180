//! The owner's private keys must survive the loss of all nodes, yet no target may read them. So they are stored in
//! `owner-key.json` (`docs/dev/format.md` §7), sealed under the recovery words and optionally under a passphrase.
//!
//! The file is on every target, so it is untrusted input. Each length and each KDF cost is checked before any work, and
//! the decrypted keys must match the public halves that the file shows. A swap of the whole file is only detected by
//! comparing [`OwnerKeyFile::public`] with another source (the kit's fingerprint, the zone).

mod b64;
pub mod printed;
mod repair;
mod unicode_forms;
mod words;

use b64::{Base64Array, Base64Vec};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;
use zoneward_base::message::messages;

use crate::crypto::{GcmKey, Secret32, fill_random, hkdf32};
use crate::ids::Digest;
use crate::keys::owner::{OwnerKeyError, OwnerKeys, OwnerPublic, wants_cheap_keys};
pub use repair::{KeyFileOpener, OpenedKeyFile, OwnerSecret};
pub use unicode_forms::sealed_form;
pub use words::{WORD_COUNT, Words, WordsError};

/// Bytes of an owner key file. The largest real one, with six retired keys and both seals, has about 63,000.
pub const FILE_LEN_MAX: usize = 65_536;
const FORMAT: u32 = 1;

/// The cost of deriving a key from a passphrase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KdfCost {
    /// Memory in KiB, 16,384 … 1,048,576.
    pub m_kib: u32,
    /// Passes, 1 … 16.
    pub t: u32,
    /// Lanes, 1 … 8.
    pub p: u32,
}

impl KdfCost {
    /// The cost for new files: 64 MiB, three passes.
    pub const DEFAULT: Self = Self { m_kib: 65_536, t: 3, p: 1 };
    /// The least the format allows. For tests: too little for a real file.
    pub const FLOOR: Self = Self { m_kib: 16_384, t: 1, p: 1 };

    fn for_new_files() -> Self {
        if wants_cheap_keys() { Self::FLOOR } else { Self::DEFAULT }
    }

    fn check(self) -> Result<Self, KeyFileError> {
        for (what, value, min, max) in
            [("m_kib", self.m_kib, 16_384, 1_048_576), ("t", self.t, 1, 16), ("p", self.p, 1, 8)]
        {
            if value < min || value > max {
                return Err(KeyFileError::Cost { what, value, min, max });
            }
        }
        Ok(self)
    }

    /// How much it costs: memory times passes.
    fn work(self) -> u64 {
        u64::from(self.m_kib) * u64::from(self.t)
    }

    fn derive(self, passphrase: &str, salt: &[u8; 16]) -> Result<Secret32, KeyFileError> {
        let failed = |source| KeyFileError::Kdf { m_kib: self.m_kib, source };
        self.check()?;
        let params = argon2::Params::new(self.m_kib, self.t, self.p, Some(32)).map_err(failed)?;
        let argon = argon2::Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, params);
        let mut key = Secret32([0; 32]);
        argon.hash_password_into(passphrase.as_bytes(), salt, &mut key.0).map_err(failed)?;
        Ok(key)
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("the owner key file has {len} bytes, more than the maximum of {FILE_LEN_MAX}")]
    TooLong { len: usize },
    #[error("the owner key file has format {0}, but this program supports format {FORMAT}: use a newer zoneward")]
    Version(u32),
    #[error("the owner key file is damaged: unexpected JSON (line {line}, column {column})")]
    Json { line: usize, column: usize },
    #[error("the owner key file is damaged: its fingerprint does not match its public key")]
    Fingerprint,
    #[error("the owner key file asks for argon2id with {what} = {value}; {min} to {max} are allowed")]
    Cost { what: &'static str, value: u32, min: u32, max: u32 },
    #[error("argon2id with {m_kib} KiB of memory failed")]
    Kdf { m_kib: u32, source: argon2::Error },
    #[error("these recovery words do not unlock the owner key file {0}: they belong to a different key file")]
    WrongWords(Digest),
    #[error("this passphrase does not unlock the owner key file {0}: try again, or use the recovery words")]
    WrongPassphrase(Digest),
    #[error("the owner key file has no passphrase: use the recovery words")]
    NoPassphrase,
    #[error("too many owner key files would have to be tried with this passphrase: use the recovery words")]
    TooMany,
    #[error("the passphrase is empty")]
    EmptyPassphrase,
    #[error("the owner key file was decrypted, but its content is not as expected")]
    Bundle,
    #[error("the owner key file contains different keys than it declares: it was substituted, do not use it")]
    Substituted,
    #[error("the owner key file belongs to {file}, but the given keys are {given}")]
    OtherKeys { file: Digest, given: Digest },
    #[error("the owner key file holds a key that is not an owner key")]
    Key(#[from] OwnerKeyError),
}

impl KeyFileError {
    /// Whether the file seems intact, but does not open with the secret that was typed.
    pub fn is_wrong_secret(&self) -> bool {
        matches!(self, Self::WrongWords(_) | Self::WrongPassphrase(_) | Self::NoPassphrase)
    }
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyFileJson {
    format: u32,
    fingerprint: Digest,
    rsa_public: Base64Vec,
    sign_public: Base64Array<32>,
    words: WordsSeal,
    #[serde(skip_serializing_if = "Option::is_none")]
    passphrase: Option<PassphraseSeal>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WordsSeal {
    salt: Base64Array<32>,
    nonce: Base64Array<12>,
    sealed: Base64Vec,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Kdf {
    #[serde(rename = "argon2id")]
    Argon2id,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PassphraseSeal {
    kdf: Kdf,
    m_kib: u32,
    t: u32,
    p: u32,
    salt: Base64Array<16>,
    nonce: Base64Array<12>,
    sealed: Base64Vec,
}

/// The plaintext of both seals.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Bundle {
    rsa_pkcs8: Base64Vec,
    sign_seed: Base64Array<32>,
    previous: Vec<Retired>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Retired {
    fingerprint: Digest,
    rsa_pkcs8: Base64Vec,
}

/// An owner key file whose structure and public halves were checked.
#[derive(Clone, PartialEq, Eq)]
pub struct OwnerKeyFile {
    file: KeyFileJson,
    public: OwnerPublic,
}

impl std::fmt::Debug for OwnerKeyFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OwnerKeyFile({}, passphrase: {})", self.public.fingerprint(), self.has_passphrase())
    }
}

impl OwnerKeyFile {
    /// Seals the keys under the words and, if given, under a passphrase (its [`sealed_form`]). With a passphrase this
    /// takes 64 MiB of memory and some tenths of a second.
    pub fn seal(keys: &OwnerKeys, words: &Words, passphrase: Option<&str>) -> Result<Self, KeyFileError> {
        Self::seal_with_cost(keys, words, passphrase, KdfCost::for_new_files())
    }

    /// [`OwnerKeyFile::seal`] with an explicit KDF cost.
    pub fn seal_with_cost(
        keys: &OwnerKeys,
        words: &Words,
        passphrase: Option<&str>,
        cost: KdfCost,
    ) -> Result<Self, KeyFileError> {
        let public = keys.public().clone();
        let plain = encode_bundle(keys);
        let file = KeyFileJson {
            format: FORMAT,
            fingerprint: public.fingerprint(),
            rsa_public: Base64Vec::new(public.rsa_spki_der()),
            sign_public: Base64Array::new(*public.sign_public()),
            words: seal_words(&plain, &public, words),
            passphrase: passphrase
                .map(|text| seal_passphrase(&plain, &public, &sealed_form(text), cost))
                .transpose()?,
        };
        Ok(Self { file, public })
    }

    /// Sets or changes the passphrase, without the words: `keys` come from [`OwnerKeyFile::open_with_passphrase`] or
    /// from the session that holds them.
    pub fn set_passphrase(&mut self, keys: &OwnerKeys, passphrase: &str) -> Result<(), KeyFileError> {
        self.set_passphrase_with_cost(keys, passphrase, KdfCost::for_new_files())
    }

    /// [`OwnerKeyFile::set_passphrase`] with an explicit KDF cost.
    pub fn set_passphrase_with_cost(
        &mut self,
        keys: &OwnerKeys,
        passphrase: &str,
        cost: KdfCost,
    ) -> Result<(), KeyFileError> {
        if *keys.public() != self.public {
            return Err(self.other_keys(keys)); // Rotated keys must go under the words too.
        }
        self.file.passphrase =
            Some(seal_passphrase(&encode_bundle(keys), &self.public, &sealed_form(passphrase), cost)?);
        Ok(())
    }

    /// This file without the passphrase's seal. Targets get this form by default.
    pub fn without_passphrase(&self) -> Self {
        let mut out = self.clone();
        out.file.passphrase = None;
        out
    }

    pub fn has_passphrase(&self) -> bool {
        self.file.passphrase.is_some()
    }

    /// The public halves, as the file shows them. Trust them only if the file opens or the fingerprint is known.
    pub fn public(&self) -> &OwnerPublic {
        &self.public
    }

    pub fn open_with_words(&self, words: &Words) -> Result<OwnerKeys, KeyFileError> {
        let seal = &self.file.words;
        let name = self.public.fingerprint();
        let plain = unseal(&words_key(words, &seal.salt.0), &seal.nonce, &name, "words", &seal.sealed);
        self.open_bundle(&plain.ok_or(KeyFileError::WrongWords(name))?)
    }

    /// Opens with exactly this spelling of the passphrase; [`KeyFileOpener`] tries the others too. Takes as much memory
    /// as the file asks for: 1 GiB at most.
    pub fn open_with_passphrase(&self, passphrase: &str) -> Result<OwnerKeys, KeyFileError> {
        let seal = self.file.passphrase.as_ref().ok_or(KeyFileError::NoPassphrase)?;
        self.open_with_key(&seal.cost().derive(passphrase, &seal.salt.0)?)
    }

    /// Opens with the key that was derived from a passphrase.
    fn open_with_key(&self, key: &Secret32) -> Result<OwnerKeys, KeyFileError> {
        let seal = self.file.passphrase.as_ref().ok_or(KeyFileError::NoPassphrase)?;
        let name = self.public.fingerprint();
        let plain = unseal(key, &seal.nonce, &name, "passphrase", &seal.sealed);
        self.open_bundle(&plain.ok_or(KeyFileError::WrongPassphrase(name))?)
    }

    /// The file's bytes; the same file always gives the same bytes.
    #[allow(clippy::expect_used)] // Plain texts and numbers always become JSON.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(&self.file).expect("plain values")
    }

    /// Parses and checks an untrusted file. No key is derived here.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, KeyFileError> {
        if bytes.len() > FILE_LEN_MAX {
            return Err(KeyFileError::TooLong { len: bytes.len() });
        }
        // Serde's message could carry untrusted text to the terminal, so only the position is passed on.
        let json = |e: serde_json::Error| KeyFileError::Json { line: e.line(), column: e.column() };
        let version: Version = serde_json::from_slice(bytes).map_err(json)?;
        if version.format != FORMAT {
            return Err(KeyFileError::Version(version.format));
        }
        let file: KeyFileJson = serde_json::from_slice(bytes).map_err(json)?;
        if let Some(seal) = &file.passphrase {
            seal.cost().check()?;
        }
        let public = OwnerPublic::new(&file.rsa_public.0, *file.sign_public.0)?;
        if public.fingerprint() != file.fingerprint {
            return Err(KeyFileError::Fingerprint);
        }
        Ok(Self { file, public })
    }

    fn open_bundle(&self, plain: &[u8]) -> Result<OwnerKeys, KeyFileError> {
        let keys = keys_in(plain)?;
        if *keys.public() != self.public {
            return Err(KeyFileError::Substituted);
        }
        Ok(keys)
    }

    fn other_keys(&self, keys: &OwnerKeys) -> KeyFileError {
        KeyFileError::OtherKeys { file: self.public.fingerprint(), given: keys.public().fingerprint() }
    }
}

impl PassphraseSeal {
    fn cost(&self) -> KdfCost {
        KdfCost { m_kib: self.m_kib, t: self.t, p: self.p }
    }
}

/// Parses the plaintext of a seal.
fn keys_in(plain: &[u8]) -> Result<OwnerKeys, KeyFileError> {
    let bundle: Bundle = serde_json::from_slice(plain).map_err(|_| KeyFileError::Bundle)?;
    let previous: Vec<&[u8]> = bundle.previous.iter().map(|r| r.rsa_pkcs8.0.as_slice()).collect();
    let keys = OwnerKeys::from_parts(&bundle.rsa_pkcs8.0, Secret32(*bundle.sign_seed.0), &previous)?;
    if !keys.previous().eq(bundle.previous.iter().map(|r| r.fingerprint)) {
        return Err(KeyFileError::Bundle);
    }
    Ok(keys)
}

fn aad(fingerprint: &Digest, kind: &str) -> Vec<u8> {
    [&fingerprint.0[..], kind.as_bytes()].concat()
}

/// Decrypts a seal. `None` if the key or any bit of the ciphertext is wrong.
fn unseal(
    key: &Secret32,
    nonce: &Base64Array<12>,
    fingerprint: &Digest,
    kind: &str,
    sealed: &Base64Vec,
) -> Option<Zeroizing<Vec<u8>>> {
    GcmKey::new(key).open(*nonce.0, &aad(fingerprint, kind), &sealed.0).ok().map(Zeroizing::new)
}

fn words_key(words: &Words, salt: &[u8; 32]) -> Secret32 {
    hkdf32(words.text().as_bytes(), salt, &[b"zoneward/1 owner words"])
}

fn fresh_nonce() -> [u8; 12] {
    let mut nonce = [0u8; 12];
    fill_random(&mut nonce);
    nonce
}

fn seal_words(plain: &[u8], public: &OwnerPublic, words: &Words) -> WordsSeal {
    let salt = Base64Array::random();
    let nonce = fresh_nonce();
    let sealed = GcmKey::new(&words_key(words, &salt.0)).seal_vec(nonce, &aad(&public.fingerprint(), "words"), plain);
    WordsSeal { salt, nonce: Base64Array::new(nonce), sealed: Base64Vec(Zeroizing::new(sealed)) }
}

fn seal_passphrase(
    plain: &[u8],
    public: &OwnerPublic,
    passphrase: &str,
    cost: KdfCost,
) -> Result<PassphraseSeal, KeyFileError> {
    if passphrase.is_empty() {
        return Err(KeyFileError::EmptyPassphrase);
    }
    let salt = Base64Array::random();
    let nonce = fresh_nonce();
    let key = cost.derive(passphrase, &salt.0)?;
    let sealed = GcmKey::new(&key).seal_vec(nonce, &aad(&public.fingerprint(), "passphrase"), plain);
    let KdfCost { m_kib, t, p } = cost;
    let sealed = Base64Vec(Zeroizing::new(sealed));
    Ok(PassphraseSeal { kdf: Kdf::Argon2id, m_kib, t, p, salt, nonce: Base64Array::new(nonce), sealed })
}

#[allow(clippy::expect_used)] // Plain texts always become JSON.
fn encode_bundle(keys: &OwnerKeys) -> Zeroizing<Vec<u8>> {
    let previous: Vec<Retired> = keys
        .previous_pkcs8()
        .map(|(fingerprint, der)| Retired { fingerprint, rsa_pkcs8: Base64Vec::new(der) })
        .collect();
    let bundle = Bundle {
        rsa_pkcs8: Base64Vec::new(keys.rsa_pkcs8()),
        sign_seed: Base64Array::new(keys.sign_seed().0),
        previous,
    };
    // Preallocate: a vector that grows leaves copies in memory.
    let mut out = Zeroizing::new(Vec::with_capacity(FILE_LEN_MAX));
    serde_json::to_writer(&mut *out, &bundle).expect("plain values");
    out
}

#[cfg(test)]
mod tests;
