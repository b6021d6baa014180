//! Starts `ssh` and logs in to a server.
//!
//! Keys are handed to `ssh` in files that exist in memory alone. It is told to know this server's key and no other, and
//! to read no configuration.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, fchmod};
use zoneward_base::child::{ChildRole, ProcessGroup};
use zoneward_base::kernel::memory_file;

use super::hostkey;
use super::packet::SftpError;
use super::session::SftpSession;
use crate::credentials::Credentials;
use crate::errors::{HOST_KEY, OTHER_HOST_KEY, Op, TargetError};
use crate::limits::CONNECT_MS;
use crate::url::SftpUrl;

/// The ciphers that `ssh` offers anyway, with AES-GCM before its slower first choice.
const CIPHERS: &str =
    "aes256-gcm@openssh.com,aes128-gcm@openssh.com,chacha20-poly1305@openssh.com,aes256-ctr,aes192-ctr,aes128-ctr";

fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

pub(super) struct SftpLogin {
    host: String,
    port: u16,
    /// The name under which its key is known, if `host` is an address that was found for it.
    alias: Option<String>,
    user: String,
    key: File,
    known: File,
    url: String,
}

fn hidden(name: &str, text: &str) -> std::io::Result<File> {
    let mut file = memory_file(name)?;
    fchmod(&file, Mode::RUSR | Mode::WUSR)?;
    file.write_all(text.trim_end().as_bytes())?;
    file.write_all(b"\n")?;
    Ok(file)
}

fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

impl SftpLogin {
    pub fn new(url: &SftpUrl, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        let op = Op::OpenTarget;
        let what = url.to_string();
        let needed = |name: &str| {
            let value = credentials.and_then(|c| c.get(name)).filter(|v| !v.is_empty());
            let reason = t!("it needs credentials with {name}");
            value.ok_or(TargetError::Auth { op, what: what.clone(), reason })
        };
        let user = needed("user")?;
        let key = needed("private_key")?;
        let host_key = needed(HOST_KEY)?;
        let fits = user.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._@".contains(&b)) && !user.starts_with('-');
        if !fits {
            return Err(TargetError::Auth { op, what, reason: t!("its user has an invalid format") });
        }
        let Some(known) = hostkey::known(host_key) else {
            let reason = t!("its host_key is not a key: give the lines that ssh-keyscan {} prints", url.host);
            return Err(TargetError::Auth { op, what, reason });
        };
        let io = |source| TargetError::Io { op, what: what.clone(), source };
        let known = hidden("known", &known).map_err(io)?;
        let key = hidden("key", key).map_err(io)?;
        let host = url.host.trim_matches(['[', ']']).to_owned();
        Ok(Self { host, port: url.port, alias: None, user: user.to_owned(), key, known, url: what })
    }

    /// Goes to this address, and spares `ssh` the lookup of the name.
    pub fn at(self, address: SocketAddr) -> Self {
        let alias = if self.port == 22 { self.host.clone() } else { format!("[{}]:{}", self.host, self.port) };
        let host = match address {
            SocketAddr::V6(v6) if v6.scope_id() != 0 => format!("{}%{}", v6.ip(), v6.scope_id()),
            _ => address.ip().to_string(),
        };
        Self { host, alias: Some(alias), ..self }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn connect(&self) -> Result<SftpSession, TargetError> {
        let op = Op::OpenTarget;
        let what = || self.url.clone();
        let mut command = Command::new("ssh");
        command.args(["-F", "none", "-s", "-p", &self.port.to_string(), "-l", &self.user, "-i", &path_of(&self.key)]);
        let known = format!("UserKnownHostsFile={}", path_of(&self.known));
        let connect = format!("ConnectTimeout={}", CONNECT_MS / 1000);
        for option in [
            known.as_str(),
            connect.as_str(),
            "GlobalKnownHostsFile=/dev/null",
            "StrictHostKeyChecking=yes",
            "BatchMode=yes",
            "IdentitiesOnly=yes",
            "IdentityAgent=none",
            "PasswordAuthentication=no",
            "ClearAllForwardings=yes",
            "ServerAliveInterval=15",
            "ServerAliveCountMax=4",
            "LogLevel=ERROR",
        ] {
            command.args(["-o", option]);
        }
        if let Some(alias) = &self.alias {
            command.args(["-o", &format!("HostKeyAlias={alias}")]);
        }
        if has_aes() {
            command.args(["-c", CIPHERS]);
        }
        command.args(["--", &self.host, "sftp"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let ssh = ProcessGroup::start(ChildRole::Tool, &mut command).map_err(|e| {
            let reason = t!("the program ssh cannot be started: {e}");
            TargetError::Unreachable { op, what: what(), reason }
        })?;
        SftpSession::greet(ssh).map_err(|(e, words)| match e {
            SftpError::Nonsense(reason) => TargetError::Protocol { op, what: what(), reason: reason.into() },
            _ if words.english().contains("Host key verification failed")
                || words.english().contains("Permission denied") =>
            {
                let key = words.english().contains("Host key");
                let reason = if key { OTHER_HOST_KEY } else { "it does not accept the key" };
                TargetError::Auth { op, what: what(), reason: reason.into() }
            }
            _ => TargetError::Unreachable { op, what: what(), reason: words },
        })
    }
}
