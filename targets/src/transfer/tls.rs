//! The TLS parts that the target server and its client share.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::CertificateDer;
use zoneward_base::crypto::sha256;
use zoneward_base::ids::Digest;
use zoneward_base::message::Text;

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// The fingerprint that a client pins: the SHA-256 of a certificate's `SubjectPublicKeyInfo`.
pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> Result<Digest, Text> {
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|e| Text::of(&e))?;
    Ok(sha256(&[&parsed.subject_public_key_info()]))
}
