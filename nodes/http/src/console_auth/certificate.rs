//! The certificate of `up --tls`: the node's own, or one that is given and may be renewed while the daemon runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tracing::warn;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::Digest;
use zoneward_targets::input_file;
use zoneward_zone::home::files::CONSOLE_TLS;

const PEM_LEN_MAX: u64 = 256 << 10;

/// When each of the two files was written.
type Written = [Option<SystemTime>; 2];

pub struct Certificate {
    /// The chain and the key.
    files: [PathBuf; 2],
    loaded: Mutex<(Written, Arc<ServerConfig>)>,
    /// The SHA-256 of the whole certificate, as browsers show it. Only the node's own has to be compared.
    pub fingerprint: Option<Digest>,
}

fn unusable(file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::new(table::TLS_UNUSABLE, t!("{} cannot be used for TLS", file.display())).why(Text::of(&why))
}

impl Certificate {
    /// Reads a chain and its key, both in PEM.
    pub fn given(chain: &Path, key: &Path) -> Result<Self, Failure> {
        let given = Self::open([chain.to_owned(), key.to_owned()]);
        given
            .map(|given| Self { fingerprint: None, ..given })
            .map_err(|f| f.help("--tls-cert takes the certificate with its chain, and --tls-key its key, both in PEM"))
    }

    /// Reads the state directory's own, and makes it first if there is none.
    pub fn own(home: &Path) -> Result<Self, Failure> {
        let file = CONSOLE_TLS.path(home);
        if fsx::size(&file).map_err(|e| unusable(&file, e))?.is_none() {
            let pem = make().map_err(|e| unusable(&file, e))?;
            CONSOLE_TLS.write(home, pem.as_bytes()).map_err(|e| unusable(&file, std::io::Error::from(e)))?;
        }
        Self::open([file.clone(), file]).map_err(|f| f.help("delete the file: a new one is created at the next start"))
    }

    fn open(files: [PathBuf; 2]) -> Result<Self, Failure> {
        let written = written(&files);
        let (config, fingerprint) = load(&files)?;
        Ok(Self { files, loaded: Mutex::new((written, config)), fingerprint: Some(fingerprint) })
    }

    /// The settings for a new connection. Files that were renewed only in part leave the old certificate in use.
    pub fn current(&self) -> Arc<ServerConfig> {
        let mut loaded = self.loaded.lock();
        let now = written(&self.files);
        if self.fingerprint.is_none() && std::mem::replace(&mut loaded.0, now) != now {
            match load(&self.files) {
                Ok((config, _)) => loaded.1 = config,
                Err(f) => warn!(
                    error = f.why.as_ref().map(Text::english),
                    "the changed certificate cannot be used: the old one stays"
                ),
            }
        }
        loaded.1.clone()
    }
}

fn written(files: &[PathBuf; 2]) -> Written {
    files.each_ref().map(|file| file.metadata().and_then(|meta| meta.modified()).ok())
}

fn load([chain_file, key_file]: &[PathBuf; 2]) -> Result<(Arc<ServerConfig>, Digest), Failure> {
    let read = |file: &Path| input_file::read(file, PEM_LEN_MAX).map_err(|e| unusable(file, e));
    // The parser's messages could quote the key.
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(&read(chain_file)?).collect::<Result<_, _>>().unwrap_or_default();
    let fingerprint = sha256(&[chain.first().ok_or_else(|| unusable(chain_file, "it contains no certificate"))?]);
    let key = PrivateKeyDer::from_pem_slice(&read(key_file)?);
    let key = key.map_err(|_| unusable(key_file, "it contains no private key"))?;
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key));
    Ok((Arc::new(config.map_err(|e| unusable(key_file, e))?), fingerprint))
}

/// It never expires, and names no address: a browser warns anyway, and a new certificate would make it warn again.
fn make() -> Result<Zeroizing<String>, rcgen::Error> {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = rcgen::CertificateParams::new(vec!["zoneward.invalid".to_owned()])?;
    params.distinguished_name.push(rcgen::DnType::CommonName, "Zoneward");
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    let key = Zeroizing::new(pair.serialize_pem());
    Ok(Zeroizing::new([params.self_signed(&pair)?.pem().as_str(), key.as_str()].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_certificate_is_taken_once_its_key_is_there_too() {
        let dir = tempfile::tempdir().unwrap();
        let [chain, key] = ["chain", "key"].map(|name| dir.path().join(name));
        let write = |file: &Path, pem: &str, second| {
            std::fs::write(file, pem).unwrap();
            let at = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(second);
            std::fs::File::open(file).unwrap().set_modified(at).unwrap();
        };
        let (old, new) = (make().unwrap(), make().unwrap());
        write(&chain, &old, 1);
        write(&key, &new, 1);
        assert!(Certificate::given(&chain, &key).is_err_and(|f| f.is(table::TLS_UNUSABLE)));
        write(&key, &old, 1);
        let given = Certificate::given(&chain, &key).unwrap();
        let first = given.current();
        write(&chain, &new, 2);
        assert!(Arc::ptr_eq(&first, &given.current()));
        write(&key, &new, 2);
        assert!(!Arc::ptr_eq(&first, &given.current()));
    }
}
