//! A person's workplace: a zone, a source, a target, and the program.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use super::temporary_daemon::TemporaryDaemon;
use crate::support::{
    PASSPHRASE, Running, flip, largest_sector, last_json, start, text, tree, words_in, write_credentials, write_file,
    zoneward,
};

pub struct Bench {
    pub dir: tempfile::TempDir,
    /// Texts that [`Bench::expect`] must not find in any output.
    pub secrets: Vec<&'static str>,
    /// A directory of tools that come before the machine's own.
    pub tools: Option<PathBuf>,
    /// A test-only variable and its value, for each command.
    pub switch: Option<(&'static str, &'static str)>,
}

impl Bench {
    pub fn new() -> Self {
        Self::at(tempfile::tempdir())
    }

    /// With the zone that [`Bench::init`] makes.
    pub fn with_zone() -> Self {
        let b = Self::new();
        b.init();
        b
    }

    /// Its zone stays at this feature level, until `switch` is cleared.
    pub fn at_level(level: &'static str) -> Self {
        Self { switch: Some(("ZONEWARD_TEST_LEVEL", level)), ..Self::new() }
    }

    /// Its backups record no forms of files, like those of releases before 0.5.0, until `switch` is cleared.
    pub fn without_forms() -> Self {
        Self { switch: Some(("ZONEWARD_PLANTED", "NoForms")), ..Self::new() }
    }

    /// On a RAM disk, where there is one with space: some disks take minutes to delete many files.
    pub fn of_many_files() -> Self {
        let memory = "/dev/shm";
        let is_roomy = rustix::fs::statvfs(memory).is_ok_and(|s| s.f_bavail.saturating_mul(s.f_frsize) > 2 << 30);
        let on_disk = |_| tempfile::tempdir();
        Self::at(if is_roomy { tempfile::tempdir_in(memory).or_else(on_disk) } else { tempfile::tempdir() })
    }

    fn at(dir: std::io::Result<tempfile::TempDir>) -> Self {
        let b = Self { dir: dir.unwrap(), secrets: vec![PASSPHRASE], tools: None, switch: None };
        fs::create_dir(b.path("src")).unwrap();
        b
    }

    pub fn path(&self, name: &str) -> PathBuf {
        fs::canonicalize(self.dir.path()).unwrap().join(name)
    }

    /// Like [`Bench::path`], as text for a command line.
    pub fn arg(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    /// Writes a file, and makes the folders above it.
    #[track_caller]
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        write_file(&self.path(name), content);
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut c = zoneward();
        c.args(args).env("ZONEWARD_HOME", self.path("zone")).env("ZONEWARD_PASSPHRASE", PASSPHRASE);
        c.env("RCLONE_CONFIG", self.path("rclone.conf")).stdin(Stdio::null()).current_dir(self.dir.path());
        c.envs(self.switch);
        if let Some(tools) = &self.tools {
            c.env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH").unwrap()));
        }
        c
    }

    pub fn run(&self, args: &[&str]) -> Output {
        let _daemon = TemporaryDaemon::for_command(self, args);
        self.command(args).output().unwrap()
    }

    /// Runs and expects this exit code; answers what was printed.
    #[track_caller]
    pub fn expect(&self, code: i32, args: &[&str]) -> String {
        let o = self.run(args);
        let all = text(&o);
        assert_eq!(o.status.code(), Some(code), "{args:?}: {all}");
        assert!(!self.secrets.iter().any(|s| all.contains(s)), "a secret is in the output of {args:?}");
        all
    }

    /// Like [`Bench::expect`], and expects these words in what was printed.
    #[track_caller]
    pub fn says(&self, code: i32, args: &[&str], words: &str) -> String {
        self.says_all(code, args, &[words])
    }

    #[track_caller]
    pub fn says_all(&self, code: i32, args: &[&str], parts: &[&str]) -> String {
        let said = self.expect(code, args);
        for part in parts {
            assert!(said.contains(part), "{args:?} does not say {part:?}: {said}");
        }
        said
    }

    pub fn init(&self) {
        self.expect(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    }

    /// Makes the zone and its first backup, of `src`.
    #[track_caller]
    pub fn init_and_back_up(&self) {
        self.init();
        self.expect(0, &["backup", "src"]);
    }

    /// Changes one byte in the middle of the largest stored sector.
    pub fn damage_largest_sector(&self) {
        flip(&largest_sector(&self.path("target")));
    }

    /// Runs with `--json`; answers the last line, whatever the exit code.
    #[track_caller]
    pub fn json(&self, args: &[&str]) -> Value {
        last_json(&self.run(&[&["--json"], args].concat()))
    }

    /// The zone's sectors with their copies.
    pub fn sectors(&self) -> Vec<Value> {
        let o = self.run(&["--json", "sector", "ls"]);
        serde_json::from_slice::<Value>(&o.stdout).unwrap()["sectors"].as_array().unwrap().clone()
    }

    /// The sectors that hold files, not system data.
    pub fn data_sectors(&self) -> Vec<Value> {
        self.sectors().into_iter().filter(|s| s["system"] == false).collect()
    }

    /// Restores and verifies the newest checkpoint, and compares the source with the result.
    #[track_caller]
    pub fn restores(&self, to: &str, more: &[&str]) {
        self.expect(0, &[&["restore", "latest", "--to", to, "--verify"], more].concat());
        assert!(tree(&self.restored(to)) == tree(&self.path("src")), "{to} differs from the source");
    }

    /// Restores with the rescue script. Answers `false` if `ZONEWARD_TEST_PYTHON` names no Python to run it.
    pub fn rescue(&self, target: &str, to: &str) -> bool {
        let Some(mut c) = super::rescue_script() else { return false };
        fs::write(self.path("words"), self.words()).unwrap();
        c.arg("--target").arg(self.path(target)).arg("--words-file").arg(self.path("words"));
        let done = c.arg("--to").arg(self.path(to)).output().unwrap();
        assert!(done.status.success(), "{}", text(&done));
        true
    }

    pub fn status(&self) -> Value {
        let o = self.run(&["--json", "status"]);
        serde_json::from_slice(&o.stdout).unwrap()
    }

    /// The 24 words, from the recovery kit in the state directory.
    pub fn words(&self) -> String {
        words_in(&self.path("zone/recovery-kit.html"))
    }

    pub fn restored(&self, to: &str) -> PathBuf {
        self.path(to).join(self.path("src").strip_prefix("/").unwrap())
    }
}

/// The node's daemon, up.
pub fn daemon(b: &Bench) -> Running {
    // Else a laptop on battery stores nothing anew by itself.
    b.expect(0, &["schedule", "conditions", "--battery", "run", "--metered", "run"]);
    start(b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"])).0
}

/// Serves the folder `server` to one account. Answers the URL and the token, which is also in the file `credentials`.
pub fn target_server(b: &Bench) -> (Running, String, String) {
    let data = b.arg("server");
    let token = b.json(&["target", "token", "add", "--data", &data, "--account", "ann"])["token"].clone();
    write_credentials(&b.path("credentials"), &json!({"token": token}));
    let serve = ["--json", "target", "serve", "--data", &data, "--listen", "127.0.0.1:0", "--host", "127.0.0.1"];
    let (server, told) = start(b.command(&serve));
    (server, told["url"].as_str().unwrap().to_owned(), token.as_str().unwrap().to_owned())
}
