//! The settings that only a node itself may change, in the form in which other nodes store them.
//!
//! Those nodes must neither forge them nor read the secret ones. So the node signs its settings with its certified key,
//! and encrypts the secret ones for the owner. A serial number keeps an old version from replacing a newer one.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;
use zoneward_sectors::cert::NodeCertificate;
use zoneward_sectors::crypto::{GcmKey, Secret32, Signer, sha256, verify_ed25519};
use zoneward_sectors::ids::{Digest, NodeId, SourceId};
use zoneward_sectors::keys::owner::{OwnerKeys, OwnerPublic};

use crate::errors::ZoneError;
use crate::home::mirrors;

const SIGNED: &[u8] = b"zoneward/1 device settings\0";
const MARKED: &[u8] = b"zoneward/1 device settings mark\0";
/// A fixed nonce is safe, because each key seals only one text.
const NONCE: [u8; 12] = [0; 12];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsEnvelope {
    /// The JSON of [`DeviceSettings`].
    text: String,
    /// Base64, like the signature.
    certificate: String,
    signature: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceSettings {
    /// Rises with each change.
    pub serial: u64,
    /// Lets the node detect changes, because it cannot open `sealed`.
    mark: Digest,
    /// See [`DeviceConsent`].
    pub permits: BTreeSet<Digest>,
    pub closed: BTreeSet<SourceId>,
    pub has_people: bool,
    /// The sources for whose folders it has settings of mirrors.
    pub mirrors: BTreeSet<SourceId>,
    sealed: Option<Sealed>,
}

/// The sources and folders that a node has allowed or closed.
#[derive(Default, Serialize)]
pub struct DeviceConsent {
    /// A digest of each source that it may read, with that source's commands and address, and of each folder that it
    /// keeps for a mirror or the store.
    pub permits: BTreeSet<Digest>,
    /// Its folder sources, also removed ones, that are in no allowed path.
    pub closed: BTreeSet<SourceId>,
}

/// The settings that no other node may read.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrivateSettings {
    /// The console's file without its browsers, if it has a user or a password.
    pub console: Option<serde_json::Value>,
    pub mirrors: BTreeMap<SourceId, mirrors::MirrorSettings>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Sealed {
    owner_fingerprint: Digest,
    /// Base64, like the text.
    key: String,
    text: String,
}

fn label(device: NodeId) -> [u8; 32] {
    sha256(&[SIGNED, &device.0]).0
}

fn json(value: &impl Serialize) -> String {
    // All their keys are strings, so serialization cannot fail.
    serde_json::to_string(value).unwrap_or_default()
}

impl SettingsEnvelope {
    /// Signs the version that follows the one `before`. `None` if nothing has changed.
    pub fn after(
        before: Option<&DeviceSettings>,
        (leave, private): (DeviceConsent, &PrivateSettings),
        (signer, certificate): (&dyn Signer, &NodeCertificate),
        owner: &OwnerPublic,
    ) -> Option<Self> {
        let plain = Zeroizing::new(json(private));
        let is_sealed = *private != PrivateSettings::default();
        let owner_fingerprint = owner.fingerprint();
        let reader: &[u8] = if is_sealed { &owner_fingerprint.0 } else { &[] };
        let content = sha256(&[json(&leave).as_bytes(), plain.as_bytes(), reader]);
        // The hash goes through a signature, so that nobody else can test guesses of the content against it.
        let mark = sha256(&[&signer.sign(&[MARKED, &content.0].concat())]);
        if let Some(before) = before
            && before.mark == mark
        {
            return None;
        }
        let seal = || {
            let key = Secret32::random();
            let text = STANDARD.encode(GcmKey::new(&key).seal_vec(NONCE, &[], plain.as_bytes()));
            Sealed { owner_fingerprint, key: STANDARD.encode(owner.wrap(&key, &label(certificate.node))), text }
        };
        let text = json(&DeviceSettings {
            serial: before.map_or(0, |before| before.serial).saturating_add(1),
            mark,
            permits: leave.permits,
            closed: leave.closed,
            has_people: private.console.is_some(),
            mirrors: private.mirrors.keys().copied().collect(),
            sealed: if is_sealed { Some(seal()) } else { None },
        });
        let signature = STANDARD.encode(signer.sign(&[SIGNED, text.as_bytes()].concat()));
        Some(Self { text, certificate: STANDARD.encode(certificate.to_bytes()), signature })
    }

    /// `None` unless `device` has signed the settings, with a key that the owner certified.
    pub(super) fn verified(&self, device: NodeId, owner_sign_public: &[u8; 32]) -> Option<DeviceSettings> {
        let certificate = NodeCertificate::parse(&STANDARD.decode(&self.certificate).ok()?).ok()?;
        let message = [SIGNED, self.text.as_bytes()].concat();
        let signature = STANDARD.decode(&self.signature).ok()?;
        let is_its_own = certificate.node == device
            && certificate.verify(owner_sign_public).is_ok()
            && verify_ed25519(&certificate.public_key, &message, &signature);
        if !is_its_own {
            return None;
        }
        serde_json::from_str(&self.text).ok()
    }

    /// Whether these settings replace the `known` ones: they are genuine, and those are missing, forged or older.
    pub(super) fn supersedes(&self, known: Option<&Self>, device: NodeId, owner_sign_public: &[u8; 32]) -> bool {
        if known == Some(self) {
            return false;
        }
        let Some(offered) = self.verified(device, owner_sign_public) else { return false };
        match known.and_then(|known| known.verified(device, owner_sign_public)) {
            Some(known) => offered.serial > known.serial,
            None => true,
        }
    }
}

impl DeviceSettings {
    /// Decrypts the secret settings of a node.
    pub fn open(&self, device: NodeId, owner: &OwnerKeys) -> Result<PrivateSettings, ZoneError> {
        let Some(Sealed { owner_fingerprint, key, text }) = &self.sealed else { return Ok(PrivateSettings::default()) };
        let opened = || {
            let key = owner.unwrap(owner_fingerprint, &STANDARD.decode(key).ok()?, &label(device)).ok()?;
            let plain = Zeroizing::new(GcmKey::new(&key).open(NONCE, &[], &STANDARD.decode(text).ok()?).ok()?);
            serde_json::from_slice(&plain).ok()
        };
        opened().ok_or(ZoneError::State { what: "the settings of a lost node" })
    }
}
