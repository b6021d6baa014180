//! The program as tests call it, and its output.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;
use std::time::SystemTime;

use serde_json::Value;

pub const PASSPHRASE: &str = "correct horse battery staple";

/// The program under test: this build, unless `ZONEWARD_TEST_PROGRAM` names another, such as a release.
pub fn program() -> PathBuf {
    let Some(other) = std::env::var_os("ZONEWARD_TEST_PROGRAM") else {
        return env!("CARGO_BIN_EXE_zoneward").into();
    };
    let other = PathBuf::from(other);
    // Scripts find it through `PATH`, from any folder.
    assert!(other.is_absolute() && other.ends_with("zoneward"), "ZONEWARD_TEST_PROGRAM must be /FOLDER/zoneward");
    other
}

/// The program, with no setting and no language of whoever runs the tests, in a time zone where it is noon: no day ends
/// meanwhile, and what is due at night does not begin by itself.
pub fn zoneward() -> Command {
    zoneward_at(&program())
}

/// Like [`zoneward`], for a copy of the program.
pub fn zoneward_at(program: &Path) -> Command {
    static NOON: OnceLock<String> = OnceLock::new();
    let noon = NOON.get_or_init(|| {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let hour = now.as_secs() / 3600 % 24;
        // POSIX counts the hours from there to Greenwich.
        format!("NOON{:+}", hour as i64 - 12)
    });
    let mut c = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ZONEWARD_")) {
        c.env_remove(name);
    }
    c.env("TZ", noon).env("LC_ALL", "C").env("ZONEWARD_TEST_CHEAP_KEYS", "1").env_remove("NOTIFY_SOCKET");
    c
}

/// Standard output, then standard error.
pub fn text(o: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&o.stdout), String::from_utf8_lossy(&o.stderr))
}

/// Runs a command and expects this exit code; answers what was printed.
#[track_caller]
pub fn exits(code: i32, command: &mut Command) -> String {
    let o = command.output().unwrap();
    let said = text(&o);
    assert_eq!(o.status.code(), Some(code), "{:?}: {said}", command.get_args().collect::<Vec<_>>());
    said
}

/// Expects this exit code; answers what was printed.
#[track_caller]
pub fn ended_with(code: i32, o: &Output) -> String {
    let said = text(o);
    assert_eq!(o.status.code(), Some(code), "{said}");
    said
}

/// Expects this exit code and these words.
#[track_caller]
pub fn ends(o: &Output, code: i32, words: &str) {
    let said = ended_with(code, o);
    assert!(said.contains(words), "{words:?} is not in: {said}");
}

/// Sets and removes the same variables as `model`.
pub fn copy_env(model: &Command, command: &mut Command) {
    for (name, value) in model.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
}

/// Each line of standard output as JSON.
pub fn json_lines(o: &Output) -> Vec<Value> {
    String::from_utf8_lossy(&o.stdout).lines().map(|l| serde_json::from_str(l).unwrap()).collect()
}

/// The last line of standard output as JSON.
#[track_caller]
pub fn last_json(o: &Output) -> Value {
    let all = String::from_utf8_lossy(&o.stdout);
    serde_json::from_str(all.lines().last().unwrap_or_default()).unwrap_or_else(|e| panic!("{e}: {}", text(o)))
}

/// The rescue script. `None` if `ZONEWARD_TEST_PYTHON` names no Python to run it.
pub fn rescue_script() -> Option<Command> {
    let Some(python) = std::env::var_os("ZONEWARD_TEST_PYTHON").filter(|p| Path::new(p).exists()) else {
        zoneward_support::skip("ZONEWARD_TEST_PYTHON names no Python for the rescue script");
        return None;
    };
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/rescue/rescue.py"));
    Some(command)
}

/// The 24 words of a recovery kit.
pub fn words_in(kit: &Path) -> String {
    let page = fs::read_to_string(kit).unwrap();
    let word = |w: &str| w.split_once("</span>").unwrap().1.split_once("</li>").unwrap().0.to_owned();
    page.split("<li><span>").skip(1).take(24).map(word).collect::<Vec<_>>().join(" ")
}

/// Writes a file for `--credentials-file`.
pub fn write_credentials(path: &Path, credentials: &Value) {
    fs::write(path, credentials.to_string()).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}
