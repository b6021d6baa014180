//! All nodes must chunk, fingerprint and seal alike, without the owner's key. So they share the zone's secrets, and
//! derive these from them (`docs/dev/format.md` §2): the fingerprint key, the chunker's gear table, the keys that seal
//! data keys and credentials, and the zone's alias on each target.
//!
//! A removed node must not open later seals, so the zone then gets a new secret, which begins a new *epoch*. New seals
//! use the active epoch, and seals of any epoch open. Fingerprints, gear table and aliases always derive from the first
//! secret, or stored data would not be found again.

mod secrets;
#[cfg(test)]
mod tests;

use parking_lot::RwLock;
use zeroize::{Zeroize, Zeroizing};
use zoneward_base::message::messages;

use crate::crypto::{GcmKey, NotAuthentic, Secret32, TAG_LEN, fill_random, hkdf_into, hkdf32};
use crate::ids::{CopyId, TargetId, UserId, ZoneAlias, ZoneId};

pub use secrets::{EPOCHS_MAX, FILE_LEN_MAX, ZoneSecret, ZoneSecretError, ZoneSecrets};

/// Bytes of a data key sealed to the zone: nonce, key, tag.
pub const SEALED_DEK_LEN: usize = NONCE_LEN + 32 + TAG_LEN;
const NONCE_LEN: usize = 12;

/// A sealed data key did not open.
#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error(
    "cannot decrypt the data key of copy {copy} with the zone's secrets up to epoch {epoch}: it was modified or \
     encrypted with another secret"
)]
pub struct OpenDekError {
    pub copy: CopyId,
    /// The newest epoch whose secret is known.
    pub epoch: u32,
}

/// All that derives from the zone's secrets: wiped when dropped, never printed. Handles share it, so that a new secret
/// is known to all of them at once.
pub struct ZoneKeys {
    zone: ZoneId,
    first: Secret32,
    fingerprint: Secret32,
    gear: Box<[u64; 256]>,
    gear_shifted: Box<[u64; 256]>,
    ring: RwLock<Ring>,
}

/// The known secrets, and the sealing keys of each.
struct Ring {
    secrets: ZoneSecrets,
    seals: Vec<Seals>,
    /// The epoch that the zone uses.
    active: u32,
}

struct Seals {
    epoch: u32,
    deks: GcmKey,
    credentials: GcmKey,
    signers: GcmKey,
}

impl Seals {
    fn of(zone: ZoneId, secret: &ZoneSecret) -> Self {
        let ikm = &secret.secret.0;
        Self {
            epoch: secret.epoch,
            deks: GcmKey::new(&hkdf32(ikm, &zone.0, &[b"zoneward/1 seal"])),
            credentials: GcmKey::new(&hkdf32(ikm, &zone.0, &[b"zoneward/1 credentials"])),
            signers: GcmKey::new(&hkdf32(ikm, &zone.0, &[b"zoneward/1 user signer"])),
        }
    }
}

impl Ring {
    fn new(zone: ZoneId, secrets: ZoneSecrets, active: u32) -> Self {
        let seals = secrets.iter().map(|s| Seals::of(zone, s)).collect();
        Self { secrets, seals, active }
    }

    /// The keys for new seals: those of the newest known epoch that the zone has activated.
    #[allow(clippy::indexing_slicing)] // There is always one.
    fn active(&self) -> &Seals {
        self.seals.iter().rev().find(|s| s.epoch <= self.active).unwrap_or(&self.seals[0])
    }

    /// The sealing keys of all epochs, the newest first.
    fn all(&self) -> impl Iterator<Item = &Seals> {
        self.seals.iter().rev()
    }
}

impl std::fmt::Debug for ZoneKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ZoneKeys({}, epoch {})", self.zone, self.epoch())
    }
}

impl Drop for ZoneKeys {
    fn drop(&mut self) {
        // With the gear table, an observer could tell which known files are stored.
        self.gear.zeroize();
        self.gear_shifted.zeroize();
    }
}

/// Associated data that binds a seal to its record and its epoch.
fn aad(id: &[u8; 16], epoch: u32) -> [u8; 20] {
    let mut aad = [0u8; 20];
    aad[..16].copy_from_slice(id);
    aad[16..].copy_from_slice(&epoch.to_be_bytes());
    aad
}

impl ZoneKeys {
    /// Derives all keys of a zone from its secrets. New seals use the epoch `active`.
    pub fn derive(zone: ZoneId, secrets: impl Into<ZoneSecrets>, active: u32) -> Self {
        let secrets = secrets.into();
        let ikm = &secrets.first().secret.0;
        let mut table = Zeroizing::new([0u8; 2048]);
        hkdf_into(ikm, &zone.0, &[b"zoneward/1 gear"], &mut *table);
        let mut gear = Box::new([0u64; 256]);
        for (entry, bytes) in gear.iter_mut().zip(table.as_chunks::<8>().0) {
            *entry = u64::from_le_bytes(*bytes);
        }
        let mut gear_shifted = Box::new([0u64; 256]);
        for (shifted, entry) in gear_shifted.iter_mut().zip(gear.iter()) {
            *shifted = entry << 1;
        }
        Self {
            zone,
            first: secrets.first().secret.clone(),
            fingerprint: hkdf32(ikm, &zone.0, &[b"zoneward/1 fingerprint"]),
            gear,
            gear_shifted,
            ring: RwLock::new(Ring::new(zone, secrets, active)),
        }
    }

    pub fn secrets(&self) -> ZoneSecrets {
        self.ring.read().secrets.clone()
    }

    /// Replaces the known secrets. The active epoch stays.
    pub fn learn(&self, secrets: ZoneSecrets) {
        let mut ring = self.ring.write();
        *ring = Ring::new(self.zone, secrets, ring.active);
    }

    /// Seals under this epoch from now on, or under the newest before it that is known.
    pub fn activate(&self, epoch: u32) {
        self.ring.write().active = epoch;
    }

    pub fn zone(&self) -> ZoneId {
        self.zone
    }

    /// The epoch whose secret seals now.
    pub fn epoch(&self) -> u32 {
        self.ring.read().active().epoch
    }

    /// Key of the keyed BLAKE3 that fingerprints chunks.
    pub fn fingerprint_key(&self) -> &[u8; 32] {
        &self.fingerprint.0
    }

    /// The chunker's gear table, for `fastcdc::v2020::cut_gear`.
    pub fn gear(&self) -> &[u64; 256] {
        &self.gear
    }

    /// The gear table with every entry shifted left by one: `cut_gear`'s second table.
    pub fn gear_shifted(&self) -> &[u64; 256] {
        &self.gear_shifted
    }

    /// The zone's name on a target.
    pub fn alias(&self, target: TargetId) -> ZoneAlias {
        let mut alias = [0u8; 16];
        hkdf_into(&self.first.0, &self.zone.0, &[b"zoneward/1 alias", &target.0], &mut alias);
        ZoneAlias(alias)
    }

    /// The possible data keys of an offline backup's record, one for each epoch. The first is the one for a new record.
    /// They are derived, so that a member can open a record that is not in the zone's state.
    pub fn record_deks(&self, copy: CopyId) -> Vec<Secret32> {
        let ring = self.ring.read();
        let mut secrets: Vec<&ZoneSecret> = ring.secrets.iter().collect();
        secrets.sort_by_key(|s| s.epoch != ring.active().epoch);
        secrets.iter().map(|s| hkdf32(&s.secret.0, &self.zone.0, &[b"zoneward/1 side", &copy.0])).collect()
    }

    /// Seals a copy's data key to the zone.
    pub fn seal_dek(&self, copy: CopyId, dek: &Secret32) -> [u8; SEALED_DEK_LEN] {
        let mut nonce = [0u8; NONCE_LEN];
        fill_random(&mut nonce);
        let mut out = [0u8; SEALED_DEK_LEN];
        let (head, rest) = out.split_at_mut(NONCE_LEN);
        let (text, tag) = rest.split_at_mut(32);
        head.copy_from_slice(&nonce);
        text.copy_from_slice(&dek.0);
        let ring = self.ring.read();
        let seals = ring.active();
        tag.copy_from_slice(&seals.deks.seal(nonce, &aad(&copy.0, seals.epoch), text));
        out
    }

    /// Opens a data key that was sealed for `copy` under the secret of any epoch.
    pub fn open_dek(&self, copy: CopyId, sealed: &[u8]) -> Result<Secret32, OpenDekError> {
        let ring = self.ring.read();
        let refused = OpenDekError { copy, epoch: ring.secrets.newest() };
        let Some((nonce, rest)) = sealed.split_first_chunk::<NONCE_LEN>() else { return Err(refused) };
        let mut dek = Secret32([0; 32]);
        for seals in ring.all() {
            if seals.deks.open_into(*nonce, &aad(&copy.0, seals.epoch), rest, &mut dek.0).is_ok() {
                return Ok(dek);
            }
        }
        Err(refused)
    }

    /// Seals a target's credentials to the zone: nonce, text, tag.
    pub fn seal_credentials(&self, target: TargetId, plain: &[u8]) -> Vec<u8> {
        self.seal_with(|s| &s.credentials, &target.0, plain)
    }

    /// Seals the signing key of a user's exports to the zone, likewise.
    pub fn seal_signer(&self, user: UserId, plain: &[u8]) -> Vec<u8> {
        self.seal_with(|s| &s.signers, &user.0, plain)
    }

    fn seal_with(&self, key: impl Fn(&Seals) -> &GcmKey, whose: &[u8; 16], plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0u8; NONCE_LEN];
        fill_random(&mut nonce);
        let mut out = nonce.to_vec();
        let ring = self.ring.read();
        let seals = ring.active();
        out.extend_from_slice(&key(seals).seal_vec(nonce, &aad(whose, seals.epoch), plain));
        out
    }

    /// Opens credentials that were sealed for `target` under the secret of any epoch.
    pub fn open_credentials(&self, target: TargetId, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotAuthentic> {
        self.open_with(|s| &s.credentials, &target.0, sealed)
    }

    /// Opens the signing key of a user's exports, likewise.
    pub fn open_signer(&self, user: UserId, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotAuthentic> {
        self.open_with(|s| &s.signers, &user.0, sealed)
    }

    fn open_with(
        &self,
        key: impl Fn(&Seals) -> &GcmKey,
        whose: &[u8; 16],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, NotAuthentic> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>().ok_or(NotAuthentic)?;
        let ring = self.ring.read();
        for seals in ring.all() {
            if let Ok(plain) = key(seals).open(*nonce, &aad(whose, seals.epoch), rest) {
                return Ok(Zeroizing::new(plain));
            }
        }
        Err(NotAuthentic)
    }
}
