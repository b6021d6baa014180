//! Starts `ssh` and logs in to a server.
//!
//! Keys are handed to `ssh` in files that exist in memory alone. It is told to know this server's key and no other, and
//! to read no configuration.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::fs::{Mode, fchmod};
use zoneward_base::child::{ChildRole, ProcessGroup};
use zoneward_base::kernel::memory_file;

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
        let Some(known) = known_host_key(host_key) else {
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
        // No connection sharing (`ControlMaster`): other processes could use the login through its socket.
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

// The keys that a server may have, in whatever form a person has them: as `ssh-keyscan` prints them, as `known_hosts`
// or a `.pub` file holds them, one or several.

/// The content of `known_hosts` for `ssh`; `None` if the text holds no key.
pub(super) fn known_host_key(text: &str) -> Option<String> {
    let lines: Vec<KnownHostsLine<'_>> = text.lines().filter_map(KnownHostsLine::read).collect();
    let hosts: BTreeSet<&str> = lines.iter().filter_map(|l| l.hosts).collect();
    // Somebody's whole file: only what it says of this host counts, and `ssh` finds that.
    let several = hosts.len() > 1;
    let show = |l: &KnownHostsLine<'_>| {
        let hosts = if several { l.hosts.unwrap_or("*") } else { "*" };
        let mark = l.mark.map(|m| format!("{m} ")).unwrap_or_default();
        format!("{mark}{hosts} {} {}\n", l.kind, l.key)
    };
    let all: String = lines.iter().map(show).collect();
    (!all.is_empty()).then_some(all)
}

struct KnownHostsLine<'t> {
    /// `@revoked` or `@cert-authority`.
    mark: Option<&'t str>,
    hosts: Option<&'t str>,
    kind: &'t str,
    key: &'t str,
}

impl<'t> KnownHostsLine<'t> {
    fn read(line: &'t str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().take(5).collect();
        let at = words.windows(2).position(|pair| matches!(pair, [kind, key] if is_key(kind, key)))?;
        let (before, rest) = words.split_at(at);
        let (mark, hosts) = match before {
            [] => (None, None),
            [hosts] if !hosts.starts_with(['@', '#']) => (None, Some(*hosts)),
            [mark, hosts] if mark.starts_with('@') => (Some(*mark), Some(*hosts)),
            _ => return None,
        };
        Some(Self { mark, hosts, kind: rest.first()?, key: rest.get(1)? })
    }
}

/// Whether it is a key of this kind: its bytes begin with the kind's name.
fn is_key(kind: &str, key: &str) -> bool {
    let Ok(bytes) = STANDARD.decode(key) else { return false };
    let Some((len, rest)) = bytes.split_first_chunk::<4>() else { return false };
    rest.get(..u32::from_be_bytes(*len) as usize) == Some(kind.as_bytes()) && !kind.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: &str, rest: &[u8]) -> String {
        let bytes = [&(kind.len() as u32).to_be_bytes()[..], kind.as_bytes(), rest].concat();
        format!("{kind} {}", STANDARD.encode(bytes))
    }

    #[test]
    fn host_keys_are_accepted_in_every_common_form() {
        let (ed, rsa) = (key("ssh-ed25519", &[7; 36]), key("ssh-rsa", &[9; 300]));
        let plain = Some(format!("* {ed}\n"));
        for text in [
            ed.clone(),
            format!("  {ed} ann@nas\r\n"),
            format!("nas.home {ed}"),
            format!("[nas.home]:2222,10.0.0.2 {ed} a comment"),
            format!("|1|c2FsdA==|aGFzaA== {ed}"),
            format!("# nas.home:22 SSH-2.0-OpenSSH_9.6\nnas.home {ed}\n\n"),
        ] {
            assert_eq!(known_host_key(&text), plain, "{text}");
        }
        assert_eq!(known_host_key(&format!("nas {rsa}\nnas {ed}\n")), Some(format!("* {rsa}\n* {ed}\n")));
        let marked = format!("@cert-authority *.home {ed}");
        assert_eq!(known_host_key(&marked), Some(format!("@cert-authority * {ed}\n")));
        // A whole file of known hosts trusts each of them for its own name alone.
        let file = format!("nas {ed}\nother {rsa}\n");
        assert_eq!(known_host_key(&file), Some(file));
    }

    #[test]
    fn text_that_is_not_a_host_key_is_refused() {
        let ed = key("ssh-ed25519", &[7; 36]);
        let (cut, other) = (&ed[..ed.len() - 40], ed.replace("ssh-ed25519", "ssh-rsa"));
        for text in ["", "hunter2", "nas", "SHA256:abc", "ssh-ed25519", &other, &format!("#nas {ed}"), "a b c d e f g"]
        {
            assert_eq!(known_host_key(text), None, "{text}");
        }
        assert!(known_host_key(cut).is_none_or(|k| k.len() < ed.len()));
    }
}
