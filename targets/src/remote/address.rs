//! The address of a remote file tree, as typed after `--from`.

use std::fmt;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use zoneward_base::message::messages;

use crate::remote_client::reach::reach;
use crate::url::{RcloneUrl, SftpUrl, Url};

const SMB_PORT: u16 = 445;
const SSH_PORT: u16 = 22;
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteAddress {
    Smb(SmbShare),
    Sftp(SftpUrl),
    Rclone(RcloneUrl),
}

/// A folder in a share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmbShare {
    pub host: String,
    pub port: u16,
    pub name: String,
    pub folder: String,
}

/// No message repeats the text, which may hold a password.
#[messages]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error(
        "the address must be HOST/SHARE or HOST/SHARE/FOLDER, as in ann-laptop.local/Users/Ann. Put the user name in \
         the credentials"
    )]
    Smb,
    #[error("the address must be HOST/FOLDER, as in bo-mac.local/Users/bo. Put the user name in the credentials")]
    Sftp,
    #[error("the address must be REMOTE: or REMOTE:FOLDER, with a remote that rclone listremotes shows")]
    Rclone,
}

/// The host, the port if there is one, and the names below them.
fn split(text: &str) -> Option<(String, Option<u16>, Vec<&str>)> {
    let mut names = text.split('/').filter(|name| !matches!(*name, "" | "."));
    let server = names.next().filter(|server| !server.starts_with('-'))?;
    let names = Vec::from_iter(names);
    let encoded =
        String::from_iter(names.iter().map(|name| format!("/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))));
    let Url::WebDav(_) = format!("webdav://{server}{encoded}").parse().ok()? else { return None };
    let (host, port) = server.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unzip();
    let host = host.unwrap_or(server).to_ascii_lowercase();
    (!names.is_empty()).then(|| (host, port.and_then(|port| port.parse().ok()), names))
}

impl RemoteAddress {
    /// Takes `\\host\share` and `smb://host/share` too.
    pub fn smb(text: &str) -> Result<Self, AddressError> {
        let text = text.strip_prefix("smb://").unwrap_or(text).replace('\\', "/");
        let (host, port, names) = split(&text).ok_or(AddressError::Smb)?;
        let name = names[0].to_owned();
        let folder = names[1..].join("/");
        Ok(Self::Smb(SmbShare { host, port: port.unwrap_or(SMB_PORT), name, folder }))
    }

    /// `HOST/~` is the user's own folder.
    pub fn sftp(text: &str) -> Result<Self, AddressError> {
        let text = text.strip_prefix("sftp://").unwrap_or(text).replacen(":/", "/", 1);
        let (host, port, names) = split(&text).ok_or(AddressError::Sftp)?;
        let top = if names[0] == "~" { ".".to_owned() } else { format!("/{}", names[0]) };
        let path = [&[&*top], &names[1..]].concat().join("/");
        Ok(Self::Sftp(SftpUrl { host, port: port.unwrap_or(SSH_PORT), path }))
    }

    pub fn rclone(text: &str) -> Result<Self, AddressError> {
        if text.contains("://") {
            return Err(AddressError::Rclone);
        }
        let (remote, folder) = text.split_once(':').ok_or(AddressError::Rclone)?;
        RcloneUrl::new(remote, folder).map(Self::Rclone).map_err(|_| AddressError::Rclone)
    }

    /// Its host and port. `None` for a drive.
    pub fn computer(&self) -> Option<(&str, u16)> {
        match self {
            Self::Smb(share) => Some((share.host.as_str(), share.port)),
            Self::Sftp(url) => Some((url.host.as_str(), url.port)),
            Self::Rclone(_) => None,
        }
    }

    /// Whether its computer takes a connection. That is no login, so it locks no account. A drive always does.
    pub fn answers_bootstrap(&self) -> bool {
        self.computer().is_none_or(|(host, port)| reach(host, port, BOOTSTRAP_TIMEOUT).is_ok())
    }
}

/// The one spelling that the zone keeps.
impl fmt::Display for RemoteAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = |port, usual| if port == usual { String::new() } else { format!(":{port}") };
        match self {
            Self::Smb(SmbShare { host, port: own, name, folder }) => {
                write!(f, "{host}{}/{}", port(*own, SMB_PORT), format!("{name}/{folder}").trim_end_matches('/'))
            }
            Self::Sftp(SftpUrl { host, port: own, path }) => {
                let path = path.strip_prefix('.').map_or_else(|| path.clone(), |below| format!("/~{below}"));
                write!(f, "{host}{}{path}", port(*own, SSH_PORT))
            }
            Self::Rclone(url) => write!(f, "{}{}", url.top(), url.below_top()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_taken_as_each_system_writes_it() {
        let share = SmbShare { host: "pc".into(), port: 445, name: "Users".into(), folder: "Ann Lee/100% #1".into() };
        for text in ["pc/Users/Ann Lee/100% #1", r"\\PC\Users\Ann Lee\100% #1\", "smb://pc/Users/Ann Lee/100% #1"] {
            assert_eq!(RemoteAddress::smb(text), Ok(RemoteAddress::Smb(share.clone())), "{text}");
        }
        let sftp = |host: &str, port, path: &str| {
            Ok(RemoteAddress::Sftp(SftpUrl { host: host.into(), port, path: path.into() }))
        };
        assert_eq!(RemoteAddress::sftp("mac:/Users/bo"), sftp("mac", 22, "/Users/bo"));
        assert_eq!(RemoteAddress::sftp("[::1]:2222/~/a"), sftp("[::1]", 2222, "./a"));
        for kept in ["pc/Users", "pc:4450/Users/Ann Lee", "[::1]:2222/~/a"] {
            assert_eq!(
                [RemoteAddress::smb, RemoteAddress::sftp].map(|parse| parse(kept).unwrap().to_string()),
                [kept; 2]
            );
        }
        for wrong in ["", "pc", "pc/", "ann:secret@pc/Users", r"C:\Users\Ann", "pc/Users/../x", "-o/x", "pc:x/y"] {
            assert_eq!(RemoteAddress::smb(wrong), Err(AddressError::Smb), "{wrong}");
        }
    }

    #[test]
    fn a_remote_of_rclone_is_a_plain_name_which_can_set_nothing() {
        assert!(RemoteAddress::rclone("My drive-2:").is_ok() && RemoteAddress::rclone("a:/srv/x y").is_ok());
        for wrong in [":sftp,ssh=sh:", "a,ssh=sh:", "/etc", "-v:", "a:../b", "a]:", "./a:", "rclone://a"] {
            assert_eq!(RemoteAddress::rclone(wrong), Err(AddressError::Rclone), "{wrong}");
        }
    }
}
