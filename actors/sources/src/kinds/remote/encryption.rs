//! An SMB server chooses at each login whether to encrypt, and somebody on the network can make it seem that it cannot.
//! So this node remembers each server that has encrypted, and requires that of it from then on.

use std::path::{Path, PathBuf};

use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_targets::Credentials;
use zoneward_targets::remote::{ENCRYPTION, ENCRYPTION_REQUIRED, RemoteAddress};
use zoneward_zone::home::{StateDirError, files, io_at};

use super::connections::RemoteConnections;

/// The file whose existence says that a server has encrypted. `None` for protocols that have no such choice.
fn marker(home: &Path, address: &RemoteAddress) -> Option<PathBuf> {
    if !matches!(address, RemoteAddress::Smb(_)) {
        return None;
    }
    let (host, port) = address.computer()?;
    let name = sha256(&[format!("{}:{port}", host.to_lowercase()).as_bytes()]);
    Some(files::ENCRYPTING_SERVERS.path(home).join(name.to_string()))
}

/// The credentials for a login. They require encryption of a server that has encrypted, unless they say otherwise.
pub(super) fn requiring(
    home: &Path,
    address: &RemoteAddress,
    given: Credentials,
) -> Result<Credentials, StateDirError> {
    match marker(home, address) {
        Some(path) if path.try_exists().map_err(io_at("look for", &path))? => {
            Ok(given.or(&Credentials::of([(ENCRYPTION, ENCRYPTION_REQUIRED)])))
        }
        _ => Ok(given),
    }
}

/// Remembers a server if it encrypts. A login that fails is for the caller's next request to report.
pub(super) fn remember(home: &Path, address: &RemoteAddress, line: &RemoteConnections) -> Result<(), StateDirError> {
    let Some(path) = marker(home, address) else { return Ok(()) };
    if path.exists() {
        return Ok(());
    }
    let caveats = line.wait(&line.begin(0, |remote, _| remote.caveats()));
    if caveats.is_ok_and(|caveats| !caveats.is_unencrypted) {
        let folder = files::ENCRYPTING_SERVERS.path(home);
        fsx::create_dir_all(&folder, 0o700).map_err(io_at("create", &folder))?;
        fsx::write_durably(&path, &[], 0o600).map_err(io_at("write", &path))?;
    }
    Ok(())
}
