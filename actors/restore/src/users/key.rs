//! A zone must be able to write a user's export while the user is away, but never to read one. So each user has a key
//! of their own.
//!
//! The zone keeps three things: the public half, a sealed key file that only the user can open, and a signing key that
//! the user's key has certified. The private half is never stored in the clear.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::records::users::UserKey;
use zoneward_sectors::ids::{NodeId, UserId};
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::{OwnerKeys, OwnerPublic, RsaSize};
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_transport::identity::NodeIdentity;
use zoneward_zone::errors::ZoneError;

/// Creates a key for a user, sealed under new recovery words, and under their passphrase if there is one.
pub fn make(
    zone: &ZoneKeys,
    user: UserId,
    size: RsaSize,
    passphrase: Option<&str>,
) -> Result<(UserKey, Words), ZoneError> {
    let owner = OwnerKeys::generate(size).map_err(|_| ZoneError::State { what: "a key could not be generated" })?;
    let words = Words::generate();
    let file = OwnerKeyFile::seal(&owner, &words, passphrase).map_err(|e| ZoneError::Sector(Text::of(&e)))?;
    Ok((adopt(zone, user, &owner, &file), words))
}

/// The zone's record of a user's key. It includes a new, certified key that will sign their exports here.
pub(super) fn adopt(zone: &ZoneKeys, user: UserId, owner: &OwnerKeys, file: &OwnerKeyFile) -> UserKey {
    let signer = NodeIdentity::issue(NodeId::random(), 1, owner.signing_key());
    let public = owner.public();
    UserKey {
        fingerprint: public.fingerprint(),
        public: STANDARD.encode(public.rsa_spki_der()),
        sign_public: STANDARD.encode(public.sign_public()),
        file: STANDARD.encode(file.to_bytes()),
        signer: STANDARD.encode(zone.seal_signer(user, &signer)),
    }
}

pub(super) struct ExportKey {
    pub public: OwnerPublic,
    pub file: OwnerKeyFile,
    /// The serialized identity that signs the export.
    pub signer: zeroize::Zeroizing<Vec<u8>>,
}

pub(super) fn open(zone: &ZoneKeys, user: UserId, key: &UserKey) -> Result<ExportKey, ZoneError> {
    let bad = || ZoneError::State { what: "a user's key" };
    let decode = |text: &str| STANDARD.decode(text).map_err(|_| bad());
    let sign: [u8; 32] = decode(&key.sign_public)?.try_into().map_err(|_| bad())?;
    let public = OwnerPublic::new(&decode(&key.public)?, sign).map_err(|_| bad())?;
    let file = OwnerKeyFile::from_bytes(&decode(&key.file)?).map_err(|_| bad())?;
    if public.fingerprint() != key.fingerprint || *file.public() != public {
        return Err(bad());
    }
    let signer = zone.open_signer(user, &decode(&key.signer)?).map_err(|_| bad())?;
    Ok(ExportKey { public, file, signer })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zoneward_sectors::ids::ZoneId;
    use zoneward_sectors::keys::zone_keys::ZoneSecret;

    #[test]
    fn only_its_own_zone_signs_with_a_users_key_and_no_zone_decrypts() {
        let keys = |n: u8| ZoneKeys::derive(ZoneId([n; 16]), ZoneSecret::generate(1), 1);
        let (zone, user) = (keys(1), UserId([7; 16]));
        let (key, words) = make(&zone, user, RsaSize::Rsa3072, Some("their passphrase")).unwrap();
        assert_eq!(key.fault(), None);
        let opened = open(&zone, user, &key).unwrap();
        let theirs = opened.file.open_with_words(&words).unwrap();
        assert_eq!(theirs.public().fingerprint(), key.fingerprint);
        assert!(opened.file.open_with_passphrase("their passphrase").is_ok());
        assert!(opened.file.open_with_passphrase("another").is_err());
        let dir = tempfile::tempdir().unwrap();
        let signer = NodeIdentity::put(dir.path(), &opened.signer, opened.public.sign_public()).unwrap();
        signer.certificate().verify(theirs.public().sign_public()).unwrap();
        // Neither another zone nor another user's record opens it.
        assert!(open(&keys(2), user, &key).is_err() && open(&zone, UserId([8; 16]), &key).is_err());
        let other = make(&zone, user, RsaSize::Rsa3072, None).unwrap().0;
        assert!(open(&zone, user, &UserKey { file: other.file, ..key }).is_err(), "a file of another key");
    }
}
