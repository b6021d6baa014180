//! Encryption at rest for a state directory's secrets (`docs/reference/security.md`).
//!
//! Whoever copies a device's disk gets its keys, unless they are sealed to the machine's TPM. A TPM can fail, so the
//! owner's key opens them too.
//!
//! | file in `secrets/` | content |
//! | --- | --- |
//! | `machine-key` | a random key, as a credential that only this machine's TPM opens |
//! | `machine-key.owner` | the node (16), the fingerprint of an owner's key (32), and the same key wrapped for it |
//! | `zone-secret`, `node-identity` | plain, or `zwsealed` ‖ nonce (12) ‖ AES-256-GCM with the file's name as AAD |
//!
//! Each file says by itself whether it is sealed, and both copies of the key exist as long as any is. So an interrupted
//! change leaves a state directory that works.

mod tpm;

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use zeroize::Zeroizing;
use zoneward_sectors::crypto::{GcmKey, Secret32, fill_random, sha256};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::keys::owner::{OwnerKeys, OwnerPublic};
use zoneward_sectors::keys::zone_keys::FILE_LEN_MAX;
use zoneward_transport::identity::NodeIdentity;

use crate::errors::ZoneError;
use crate::home::files::{MACHINE_KEY, NODE_IDENTITY, OWNERS_MACHINE_KEY};
use crate::home::{StateDir, io_at};

const MAGIC: &[u8; 8] = b"zwsealed";
/// A secret with its seal has at most this many bytes.
const LEN_MAX: u64 = FILE_LEN_MAX as u64 + 64;
/// A credential takes less than a quarter of this, and this much fits into a pipe's buffer.
const CREDENTIAL_LEN_MAX: u64 = MACHINE_KEY.len_max;

/// The credential that this process opened last, and its key. A TPM can take a second.
static OPENED: Mutex<Option<(Vec<u8>, Secret32)>> = Mutex::new(None);

fn machine_key(home: &StateDir) -> PathBuf {
    MACHINE_KEY.path(home.dir())
}

fn owners_copy(home: &StateDir) -> PathBuf {
    OWNERS_MACHINE_KEY.path(home.dir())
}

fn secret_files(home: &StateDir) -> [PathBuf; 2] {
    [home.zone_secret(), NODE_IDENTITY.path(home.dir())]
}

fn label() -> [u8; 32] {
    sha256(&[b"zoneward/1 machine key"]).0
}

fn name_of(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_encoded_bytes()
}

fn has_seal(path: &Path) -> bool {
    fsx::read_limited(path, LEN_MAX).map(Zeroizing::new).is_ok_and(|bytes| bytes.starts_with(MAGIC))
}

pub fn is_sealed(home: &StateDir) -> bool {
    secret_files(home).iter().all(|path| has_seal(path))
}

/// The node of a sealed state directory. It can be read without the key.
pub fn node(home: &StateDir) -> Option<NodeId> {
    fsx::read_limited(&owners_copy(home), CREDENTIAL_LEN_MAX).ok()?.first_chunk().copied().map(NodeId)
}

/// Whether this process can seal a key to the machine, and open it again.
pub fn can_seal() -> bool {
    tpm::seal(&Secret32::random()).is_ok()
}

/// Reads a secret file as it is stored. Refuses one that others can read.
fn read_private(path: &Path) -> Result<Zeroizing<Vec<u8>>, ZoneError> {
    let meta = std::fs::metadata(path).map_err(io_at("look at", path))?;
    if meta.permissions().mode() & 0o077 != 0 {
        return Err(ZoneError::Exposed(path.to_owned()));
    }
    Ok(Zeroizing::new(fsx::read_limited(path, LEN_MAX).map_err(io_at("read", path))?))
}

/// The content of a secret file, if it is plain or this key opens it.
fn decrypt(key: &Secret32, path: &Path, bytes: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let Some(rest) = bytes.strip_prefix(MAGIC) else { return Some(Zeroizing::new(bytes.to_vec())) };
    let (nonce, sealed) = rest.split_first_chunk()?;
    GcmKey::new(key).open(*nonce, name_of(path), sealed).ok().map(Zeroizing::new)
}

fn cannot_open(path: &Path) -> ZoneError {
    ZoneError::Sealed(t!("{} is damaged, or was sealed with a different key", path.display()))
}

fn encrypt(key: &Secret32, path: &Path, plain: &[u8]) -> Vec<u8> {
    let mut nonce = [0; 12];
    fill_random(&mut nonce);
    [&MAGIC[..], &nonce, &GcmKey::new(key).seal_vec(nonce, name_of(path), plain)].concat()
}

/// The key of a sealed file: the one that systemd gave this unit if it fits, else the TPM's.
fn key_for(home: &StateDir, path: &Path, bytes: &[u8]) -> Result<Secret32, ZoneError> {
    if let Some(key) = tpm::given()
        && decrypt(&key, path, bytes).is_some()
    {
        return Ok(key);
    }
    let at = machine_key(home);
    let credential = fsx::read_limited(&at, CREDENTIAL_LEN_MAX);
    let credential = credential.map_err(|e| ZoneError::Sealed(t!("{}: {e}", at.display())))?;
    let mut last = OPENED.lock();
    if let Some((known, key)) = &*last
        && *known == credential
    {
        return Ok(key.clone());
    }
    let key = tpm::open(&credential).map_err(ZoneError::Sealed)?;
    *last = Some((credential, key.clone()));
    Ok(key)
}

pub(crate) fn read(home: &StateDir, path: &Path) -> Result<Zeroizing<Vec<u8>>, ZoneError> {
    let bytes = read_private(path)?;
    if !bytes.starts_with(MAGIC) {
        return Ok(bytes);
    }
    let key = key_for(home, path, &bytes)?;
    decrypt(&key, path, &bytes).ok_or_else(|| cannot_open(path))
}

/// Replaces a secret file, durably. One that is sealed stays so.
pub(crate) fn replace(home: &StateDir, path: &Path, plain: &[u8]) -> Result<(), ZoneError> {
    if !has_seal(path) {
        return write(path, plain);
    }
    let key = key_for(home, path, &read_private(path)?)?;
    write(path, &encrypt(&key, path, plain))
}

/// The identity in a state directory, which the owner certified.
pub fn identity(home: &StateDir, owner: &[u8; 32]) -> Result<NodeIdentity, ZoneError> {
    let [_, path] = secret_files(home);
    if has_seal(&path) {
        Ok(NodeIdentity::from_bytes(&path, &read(home, &path)?, owner)?)
    } else {
        Ok(NodeIdentity::load(&home.secrets(), owner)?)
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), ZoneError> {
    Ok(fsx::write_durably(path, bytes, 0o600).map_err(io_at("write", path))?)
}

/// Seals the secrets of a state directory that no daemon serves, or finishes that. The owner's key opens them too.
pub fn seal(home: &StateDir, node: NodeId, owner: &OwnerPublic) -> Result<(), ZoneError> {
    let key = match secret_files(home).iter().find(|path| has_seal(path)) {
        Some(path) => key_for(home, path, &read_private(path)?)?,
        None => {
            let key = Secret32::random();
            let credential = tpm::seal(&key).map_err(ZoneError::NoTpm)?;
            let for_owner = [&node.0[..], &owner.fingerprint().0, &owner.wrap(&key, &label())].concat();
            write(&owners_copy(home), &for_owner)?;
            write(&machine_key(home), &credential)?;
            key
        }
    };
    for path in secret_files(home).iter().filter(|path| !has_seal(path)) {
        let plain = read_private(path)?;
        let old = fsx::open_rw(path, 0o600).map_err(io_at("open", path))?;
        write(path, &encrypt(&key, path, &plain))?;
        // The plaintext blocks would stay on the disk. But if a hard link is left, they are somebody else's file.
        let is_unlinked = old.metadata().is_ok_and(|meta| meta.nlink() == 0);
        if is_unlinked {
            let wiped = fsx::write_all_at(&old, &vec![0; plain.len()], 0).and_then(|()| fsx::sync(&old));
            wiped.map_err(io_at("wipe", path))?;
        }
    }
    Ok(())
}

/// Stores the secrets unencrypted again. With the owner's keys it needs no TPM.
pub fn unseal(home: &StateDir, owner: Option<&OwnerKeys>) -> Result<(), ZoneError> {
    for path in secret_files(home).iter().filter(|path| has_seal(path)) {
        let plain = match owner {
            Some(owner) => {
                let key = owners_key(home, owner)?;
                decrypt(&key, path, &read_private(path)?).ok_or_else(|| cannot_open(path))?
            }
            None => read(home, path)?,
        };
        write(path, &plain)?;
    }
    // A file that could not be read just now may still need the key.
    for path in secret_files(home).iter().filter(|path| path.exists()) {
        if read_private(path)?.starts_with(MAGIC) {
            return Err(cannot_open(path));
        }
    }
    for path in [machine_key(home), owners_copy(home)] {
        fsx::remove_file(&path).map_err(io_at("remove", &path))?;
    }
    Ok(())
}

/// The machine key, from the copy that is wrapped for the owner.
fn owners_key(home: &StateDir, owner: &OwnerKeys) -> Result<Secret32, ZoneError> {
    let path = owners_copy(home);
    let bytes = fsx::read_limited(&path, CREDENTIAL_LEN_MAX).map_err(io_at("read", &path))?;
    let parts = bytes.get(size_of::<NodeId>()..).and_then(<[u8]>::split_first_chunk);
    let Some((fingerprint, wrapped)) = parts else { return Err(cannot_open(&path)) };
    owner.unwrap(&Digest(*fingerprint), wrapped, &label()).map_err(|_| cannot_open(&path))
}
