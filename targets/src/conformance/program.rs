//! Runs other people's servers for tests, each with a folder and a loopback port of its own.

use std::fs::{File, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::server::tests::held;

/// Whether this is the long run, with more servers and every request broken once.
pub(crate) fn all_servers() -> bool {
    std::env::var_os("ZONEWARD_ALL_SERVERS").is_some()
}

/// Finds a program by its name, or any file by its absolute path.
pub(crate) fn installed(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    let found = folders.map(|folder| folder.join(name)).find(|file| file.exists());
    if found.is_none() {
        zoneward_support::skip(format_args!("{name} is not installed; .ci/run lists the packages"));
    }
    found
}

/// A running server. It ends when this is dropped.
pub(crate) struct Program {
    /// Holds its `log`, and the folder `files` for it to serve.
    pub dir: tempfile::TempDir,
    pub port: u16,
    /// The signal that ends the server and its workers.
    pub stop: Signal,
    child: Child,
}

impl Program {
    /// Starts a server and waits until it listens. `set_up` gets its folder and its port. `None`: it is not installed.
    pub fn start(name: &str, set_up: impl FnOnce(&mut Command, &Path, u16)) -> Option<Program> {
        let mut command = Command::new(installed(name)?);
        let dir = tempfile::TempDir::new().unwrap();
        let (root, log) = (dir.path(), dir.path().join("log"));
        std::fs::set_permissions(root, Permissions::from_mode(0o755)).unwrap();
        std::fs::create_dir(root.join("files")).unwrap();
        // Until the server has the port, nobody else gets it.
        let kept = held(0);
        let port = kept.local_addr().unwrap().port();
        // The settings and proxies of whoever runs the tests must not reach it.
        command.env_clear().env("HOME", root).env("TMPDIR", root).current_dir(root);
        set_up(&mut command, root, port);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).unwrap());
        let mut server = Program { dir, port, stop: Signal::TERM, child: command.spawn().unwrap() };
        let until = Instant::now() + Duration::from_secs(120);
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            let starting = server.child.try_wait().unwrap().is_none() && Instant::now() < until;
            assert!(starting, "{name}: {}", server.read("log"));
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(server)
    }

    /// Starts `rclone serve`. `set_up` adds the options of the protocol.
    pub fn rclone(protocol: &str, set_up: impl FnOnce(&mut Command, &Path)) -> Option<Program> {
        Self::start("rclone", |command, root, port| {
            set_up(command.args(["serve", protocol, "files", "--addr", &format!("127.0.0.1:{port}")]), root);
        })
    }

    /// The text of a file in the server's folder.
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process(Pid::from_child(&self.child), self.stop);
            let _ = self.child.wait();
        }
    }
}
