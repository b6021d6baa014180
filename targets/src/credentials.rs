//! The credentials of a target: names and secrets, as its owner gave them.
//!
//! They come from a private file or a pipe, and are kept in the zone's state sealed under the zone's secret.
//! They are wiped when dropped and never shown: `Debug` gives names alone, and no error repeats a value.
//!
//! Names by kind of target: `s3://` takes `access_key_id`, `secret_access_key` and perhaps `session_token`; `webdav://`
//! takes `user` and `password`; `sftp://` takes `user`, `host_key` and `private_key`; `zoneward://` takes `token` and
//! perhaps `pin`. S3 and WebDAV over TLS take `ca`: certificates (PEM) to trust besides the public ones.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;
use zoneward_base::message::messages;
use zoneward_base::text::{self, TextError};

use crate::code::{CodeError, TargetCode, is_code};
use crate::input_file;
use crate::limits::CREDENTIALS_LEN_MAX;
use crate::protocol::TOKEN_PREFIX;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials(BTreeMap<String, Zeroizing<String>>);

/// Why credentials are refused. No message repeats what could be a secret.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("the credentials are longer than {CREDENTIALS_LEN_MAX} bytes")]
    TooLong,
    #[error(
        "the credentials must be a JSON object with string values, such as {{\"user\":\"ann\",\"password\":\"…\"}}"
    )]
    NotJson,
    #[error("the credentials contain curly quotes, as word processors write them: use straight quotes (\")")]
    CurlyQuotes,
    #[error(
        "the credentials have a JSON syntax error in line {0}: check the commas and quotes, and that each value \
         is quoted"
    )]
    Line(usize),
    #[error(transparent)]
    Text(#[from] TextError),
    #[error(transparent)]
    Code(#[from] CodeError),
    #[error("other users can read {}: run chmod 600 on it, then try again", .0.display())]
    Exposed(PathBuf),
    #[error("{} cannot be read: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.names().collect::<Vec<_>>().join(", "))
    }
}

impl Credentials {
    pub fn of<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self(pairs.into_iter().map(|(k, v)| (k.to_owned(), Zeroizing::new(v.to_owned()))).collect())
    }

    /// Reads their JSON form: an object whose values are texts.
    pub fn from_json(bytes: &[u8]) -> Result<Self, CredentialsError> {
        if bytes.len() > CREDENTIALS_LEN_MAX {
            return Err(CredentialsError::TooLong);
        }
        // Serde's message could quote a secret, so it is dropped.
        let texts: BTreeMap<String, String> = serde_json::from_slice(bytes).map_err(|_| CredentialsError::NotJson)?;
        Ok(Self(texts.into_iter().map(|(k, v)| (k, Zeroizing::new(v))).collect()))
    }

    pub fn to_json(&self) -> Zeroizing<Vec<u8>> {
        let texts: BTreeMap<&str, &str> = self.0.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        // Allocate once: a vector that grows leaves copies behind.
        let mut out = Zeroizing::new(Vec::with_capacity(2 * CREDENTIALS_LEN_MAX));
        // Serialising strings into a vector cannot fail.
        let _ = serde_json::to_writer(&mut *out, &texts);
        out
    }

    /// Reads them from a pipe, or from a file that was not left open to others.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        if input_file::is_left_open(path) {
            return Err(CredentialsError::Exposed(path.to_owned()));
        }
        let bytes = input_file::read(path, CREDENTIALS_LEN_MAX as u64);
        Self::from_file(&bytes.map_err(|source| CredentialsError::Io { path: path.to_owned(), source })?)
    }

    /// A file holds JSON, or a token or a code as a command printed it.
    fn from_file(bytes: &[u8]) -> Result<Self, CredentialsError> {
        if bytes.len() > CREDENTIALS_LEN_MAX {
            return Err(CredentialsError::TooLong);
        }
        let text = text::decode(bytes)?;
        if is_code(&text) {
            return Ok(TargetCode::parse(&text)?.credentials);
        }
        match text.split(text::is_blank).find(|word| !word.is_empty()) {
            Some(token) if token.starts_with(TOKEN_PREFIX) => Ok(Self::of([("token", token)])),
            Some(first) if first.starts_with('{') => Self::from_json(text.as_bytes()).map_err(|_| {
                if text.contains(['“', '”']) {
                    return CredentialsError::CurlyQuotes;
                }
                match serde_json::from_str::<BTreeMap<String, String>>(&text) {
                    Err(wrong) => CredentialsError::Line(wrong.line()),
                    Ok(_) => CredentialsError::TooLong,
                }
            }),
            _ => Err(CredentialsError::NotJson),
        }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|v| v.as_str())
    }

    /// Those of these names.
    pub fn only(&self, names: &[&str]) -> Self {
        Self(self.0.iter().filter(|(k, _)| names.contains(&k.as_str())).map(|(k, v)| (k.clone(), v.clone())).collect())
    }

    /// These, plus those of the others that have new names.
    pub fn or(mut self, others: &Self) -> Self {
        for (k, v) in &others.0 {
            self.0.entry(k.clone()).or_insert_with(|| v.clone());
        }
        self
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn values_come_back_and_are_never_shown() {
        let c = Credentials::of([("user", "ann"), ("password", "hunter2 \"\n")]);
        assert_eq!(Credentials::from_json(&c.to_json()).unwrap(), c);
        assert_eq!(c.get("password"), Some("hunter2 \"\n"));
        assert_eq!(c.get("token"), None);
        assert_eq!(format!("{c:?}"), "Credentials(password, user)");
    }

    #[test]
    fn malformed_credentials_are_refused_without_being_quoted() {
        for bad in ["", "hunter2", "[]", r#"{"password":{"x":"hunter2"}}"#, r#"{"password":2}"#, r#"{"a":"hunter2""#] {
            let e = Credentials::from_json(bad.as_bytes()).unwrap_err();
            assert!(matches!(e, CredentialsError::NotJson), "{bad}");
            assert!(!format!("{e} {e:?}").contains("hunter2"), "{bad}");
        }
        let long = format!(r#"{{"a":"{}"}}"#, "x".repeat(CREDENTIALS_LEN_MAX));
        assert!(matches!(Credentials::from_json(long.as_bytes()), Err(CredentialsError::TooLong)));
    }

    #[test]
    fn a_file_that_others_can_read_is_refused() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join("c");
        std::fs::write(&path, r#"{"user":"ann"}"#).unwrap();
        for (mode, fits) in [(0o644, false), (0o640, false), (0o604, false), (0o600, true), (0o400, true)] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            let read = Credentials::read(&path);
            assert_eq!(read.is_ok(), fits, "{mode:o}");
            assert!(fits || matches!(read, Err(CredentialsError::Exposed(_))));
        }
        assert!(matches!(Credentials::read(dir.path()), Err(CredentialsError::Io { .. })));
        assert!(matches!(Credentials::read(&dir.path().join("no")), Err(CredentialsError::Io { .. })));
    }

    #[test]
    fn a_file_is_read_however_it_was_saved_or_its_mistake_is_named() {
        let json = "\u{feff}{\r\n\"user\": \"ann\"\r\n}\r\n";
        let utf16: Vec<u8> = json.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [json.as_bytes(), &utf16] {
            assert_eq!(Credentials::from_file(saved).unwrap(), Credentials::of([("user", "ann")]));
        }
        let token = format!("{TOKEN_PREFIX}abc");
        assert_eq!(
            Credentials::from_file(format!("\u{feff}{token}\r\n").as_bytes()).unwrap().get("token"),
            Some(&*token)
        );
        for (saved, cause) in [
            ("{“user”: “hunter2”}".as_bytes(), "curly"),
            (b"{\n\"user\": \"hunter2\",\n}", "line 3"),
            (b"{\"user\": \"hunter2\xe9\"}", "not UTF-8"),
            (b"user = hunter2", "must be a JSON object"),
        ] {
            let said = Credentials::from_file(saved).unwrap_err().to_string();
            assert!(said.contains(cause) && !said.contains("hunter2"), "{said}");
        }
    }
}
