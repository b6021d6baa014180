//! Real SSH servers, with keys of their own.

use std::path::Path;
use std::process::Command;

use crate::conformance::program::Program;

/// The server; it ends when this is dropped.
pub(crate) struct Sshd(Program);

impl std::ops::Deref for Sshd {
    type Target = Program;

    fn deref(&self) -> &Program {
        &self.0
    }
}

fn make_keys(root: &Path) {
    for name in ["host", "user", "stranger"] {
        let mut command = Command::new("ssh-keygen");
        command.args(["-q", "-t", "ed25519", "-N", "", "-C", "test", "-f"]).arg(root.join(name));
        assert!(command.status().unwrap().success());
    }
    std::fs::copy(root.join("user.pub"), root.join("authorized")).unwrap();
}

impl Sshd {
    /// Starts OpenSSH's server; `None` where it is not installed.
    pub fn start() -> Option<Sshd> {
        Self::without("")
    }

    /// Starts OpenSSH's server without these extensions of the protocol.
    pub fn without(extension: &str) -> Option<Sshd> {
        let server = Program::start("sshd", |command, root, port| {
            make_keys(root);
            if rustix::process::geteuid().is_root() {
                // Where a server that root starts keeps apart what it does before it knows who comes.
                std::fs::create_dir_all("/run/sshd").unwrap();
            }
            let d = root.display();
            let lacks = if extension.is_empty() { String::new() } else { format!("-P {extension}") };
            let conf = format!(
                "ListenAddress 127.0.0.1:{port}\nHostKey {d}/host\nPidFile {d}/pid\nAuthorizedKeysFile {d}/authorized\n\
                 StrictModes no\nUsePAM no\nPermitRootLogin prohibit-password\nPasswordAuthentication no\n\
                 Subsystem sftp internal-sftp {lacks}\nMaxStartups 100\nMaxSessions 100\n"
            );
            std::fs::write(root.join("conf"), conf).unwrap();
            command.args(["-D", "-e", "-f"]).arg(root.join("conf"));
        });
        server.map(Sshd)
    }

    /// Starts `rclone serve sftp`.
    pub fn rclone() -> Option<Sshd> {
        let server = Program::rclone("sftp", |command, root| {
            make_keys(root);
            command.args(["--key", "host", "--authorized-keys", "authorized"]);
        });
        server.map(Sshd)
    }

    /// The URL of a directory in the server's folder.
    pub fn url(&self, name: &str) -> String {
        format!("sftp://127.0.0.1:{}{}/{name}", self.port, self.dir.path().display())
    }
}
