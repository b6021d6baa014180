//! The console's password, kept as Argon2id.

use std::ops::RangeInclusive;

use argon2::{Algorithm, Argon2, Params, Version};
use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::{Secret32, same_secret};
use zoneward_sectors::ids::Digest;
use zoneward_sectors::keyfile::KdfCost;

/// Its length in characters.
pub const LENGTH: RangeInclusive<usize> = 8..=200;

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
        argon.hash_password_into(text.as_bytes(), &self.salt.0, &mut hash.0).map(|()| hash)
    }
}
