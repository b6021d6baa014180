//! Old seals need old secrets, so a node keeps the zone's secret of every epoch. This module has that list and its file
//! (`docs/dev/format.md` §6).
//!
//! The list is sorted by epoch and never empty. Its first secret must never change, because fingerprints and aliases
//! derive from it. No error quotes a secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;
use zoneward_base::message::messages;

use crate::crypto::{Secret32, hkdf32};
use crate::ids::{Digest, ZoneId};

/// Bytes of a zone secret file; one of a single epoch has about 90.
pub const FILE_LEN_MAX: usize = 65_536;
/// Epochs of a zone: each removal of a node begins one.
pub const EPOCHS_MAX: usize = 512;
/// One epoch.
const FORMAT: u32 = 1;
/// Several epochs.
const FORMAT_MANY: u32 = 2;

#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ZoneSecretError {
    #[error("the zone secret file has {len} bytes, more than the maximum of {FILE_LEN_MAX}")]
    TooLong { len: usize },
    #[error("the zone secret file has format {0}, but this program supports up to {FORMAT_MANY}: use a newer zoneward")]
    Version(u32),
    #[error("the zone secret file is damaged: {0}")]
    Damaged(&'static str),
    #[error("the zone has already used the maximum of {EPOCHS_MAX} secrets")]
    Full,
}

/// The zone secret of one epoch: wiped when dropped, never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ZoneSecret {
    /// From 1; a new one when a node is removed.
    pub epoch: u32,
    pub secret: Secret32,
}

impl std::fmt::Debug for ZoneSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ZoneSecret(epoch {})", self.epoch)
    }
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretFile<'a> {
    format: u32,
    epoch: u32,
    #[serde(borrow)]
    secret: &'a str,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RingFile<'a> {
    format: u32,
    #[serde(borrow)]
    epochs: Vec<EpochFile<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EpochFile<'a> {
    epoch: u32,
    #[serde(borrow)]
    secret: &'a str,
}

impl ZoneSecret {
    pub fn generate(epoch: u32) -> Self {
        Self { epoch, secret: Secret32::random() }
    }

    /// A digest that identifies this secret and reveals nothing of it.
    pub fn check(&self, zone: ZoneId) -> Digest {
        Digest(hkdf32(&self.secret.0, &zone.0, &[b"zoneward/1 secret check", &self.epoch.to_be_bytes()]).0)
    }

    fn decode(epoch: u32, text: &str) -> Result<Self, ZoneSecretError> {
        if epoch == 0 {
            return Err(ZoneSecretError::Damaged("its epoch is 0"));
        }
        let not_secret = ZoneSecretError::Damaged("its secret is not 32 bytes in base64");
        let Ok(raw) = STANDARD.decode(text).map(Zeroizing::new) else { return Err(not_secret) };
        let mut secret = Secret32([0; 32]);
        if raw.len() != secret.0.len() {
            return Err(not_secret);
        }
        secret.0.copy_from_slice(&raw);
        Ok(Self { epoch, secret })
    }
}

/// The zone's secrets of all epochs, in their order; at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneSecrets(Vec<ZoneSecret>);

impl From<ZoneSecret> for ZoneSecrets {
    fn from(first: ZoneSecret) -> Self {
        Self(vec![first])
    }
}

impl ZoneSecrets {
    /// The first secret. Fingerprints, gear table and aliases derive from it.
    #[allow(clippy::indexing_slicing)] // There is always one.
    pub fn first(&self) -> &ZoneSecret {
        &self.0[0]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ZoneSecret> {
        self.0.iter()
    }

    pub fn get(&self, epoch: u32) -> Option<&ZoneSecret> {
        self.0.iter().find(|s| s.epoch == epoch)
    }

    pub fn newest(&self) -> u32 {
        self.0.last().map_or(0, |s| s.epoch)
    }

    /// Keeps a secret of a later epoch than the first, in place of one of the same epoch.
    pub fn put(&mut self, secret: ZoneSecret) -> Result<(), ZoneSecretError> {
        if secret.epoch <= self.first().epoch {
            return Err(ZoneSecretError::Damaged("its first secret would be replaced"));
        }
        match self.0.binary_search_by_key(&secret.epoch, |s| s.epoch) {
            Ok(at) => self.0[at] = secret,
            Err(_) if self.0.len() >= EPOCHS_MAX => return Err(ZoneSecretError::Full),
            Err(at) => self.0.insert(at, secret),
        }
        Ok(())
    }

    /// The file form (`docs/dev/format.md` §6): on a node it belongs in a file of mode 0600.
    #[allow(clippy::expect_used)] // Numbers and texts always become JSON.
    pub fn to_json(&self) -> Zeroizing<Vec<u8>> {
        let texts: Vec<_> = self.0.iter().map(|s| Zeroizing::new(STANDARD.encode(s.secret.0))).collect();
        // Preallocate: a vector that grows leaves copies in memory.
        let mut out = Zeroizing::new(Vec::with_capacity(160 * texts.len()));
        match (&self.0[..], &texts[..]) {
            ([one], [text]) => {
                let file = SecretFile { format: FORMAT, epoch: one.epoch, secret: text };
                serde_json::to_writer(&mut *out, &file).expect("plain values");
            }
            (all, texts) => {
                let epochs = all.iter().zip(texts).map(|(s, text)| EpochFile { epoch: s.epoch, secret: text });
                let file = RingFile { format: FORMAT_MANY, epochs: epochs.collect() };
                serde_json::to_writer(&mut *out, &file).expect("plain values");
            }
        }
        out
    }

    pub fn from_json(bytes: &[u8]) -> Result<Self, ZoneSecretError> {
        if bytes.len() > FILE_LEN_MAX {
            return Err(ZoneSecretError::TooLong { len: bytes.len() });
        }
        // Serde's message could quote the secret, so it is dropped.
        let not_json = |_| ZoneSecretError::Damaged("it is not the expected JSON");
        let version: Version = serde_json::from_slice(bytes).map_err(not_json)?;
        match version.format {
            FORMAT => {
                let file: SecretFile<'_> = serde_json::from_slice(bytes).map_err(not_json)?;
                Ok(Self(vec![ZoneSecret::decode(file.epoch, file.secret)?]))
            }
            FORMAT_MANY => {
                let file: RingFile<'_> = serde_json::from_slice(bytes).map_err(not_json)?;
                let all = file.epochs.iter().map(|e| ZoneSecret::decode(e.epoch, e.secret));
                let all = all.collect::<Result<Vec<_>, _>>()?;
                if !(2..=EPOCHS_MAX).contains(&all.len()) {
                    return Err(ZoneSecretError::Damaged("it has too few or too many epochs"));
                }
                if !all.is_sorted_by(|a, b| a.epoch < b.epoch) {
                    return Err(ZoneSecretError::Damaged("its epochs are not in order"));
                }
                Ok(Self(all))
            }
            other => Err(ZoneSecretError::Version(other)),
        }
    }
}
