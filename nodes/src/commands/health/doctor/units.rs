//! Finds the enabled systemd units that run Zoneward.
//!
//! It reads their files, because these decide what happens at the next boot, and because `systemctl --user` has no bus
//! under `sudo` or cron. A file that cannot be read counts as absent.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use zoneward_ops::process::state_dirs::{CallingUser, holds_zone};
use zoneward_sectors::child;

use super::network::port_of;

/// The timeout of a question to systemd.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// An enabled service that runs `up`, or a timer whose service runs `backup`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    pub name: String,
    /// It belongs to the user, and not to the system.
    pub user: bool,
    pub home: PathBuf,
    /// The daemon's UDP port; `None` for a timer.
    pub port: Option<u16>,
}

impl Unit {
    /// Whether it has a zone to run. The package's unit is enabled before that, and takes no port meanwhile.
    pub fn has_zone(&self) -> bool {
        // Only root can read the service's state directory, but anybody can ask whether systemd found a zone there.
        holds_zone(&self.home).unwrap_or_else(|| {
            let mut show = Command::new("systemctl");
            show.args(["show", "--property=ConditionResult", "--", &self.name]);
            let asked = child::output(&mut show, Stdio::null(), ANSWER_LIMIT, None);
            !asked.is_ok_and(|said| said.stdout.trim_ascii() == b"ConditionResult=no")
        })
    }
}

pub fn systemd_runs() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// The units of the system or of one user.
struct Scope {
    /// The folders with unit files. The first that has a file counts.
    folders: Vec<PathBuf>,
    user: bool,
    user_home: PathBuf,
}

/// The units of the system and of this user.
pub fn enabled() -> Vec<Unit> {
    let folders = |of: &str| ["/etc", "/usr/local/lib", "/usr/lib", "/lib"].map(|d| format!("{d}/systemd/{of}").into());
    let variable = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    let mut all = Scope { folders: folders("system").into(), user: false, user_home: "/root".into() }.enabled();
    if let Some(user_home) = variable("HOME") {
        let own = variable("XDG_CONFIG_HOME").unwrap_or_else(|| user_home.join(".config")).join("systemd/user");
        let folders = std::iter::once(own).chain(folders("user")).collect();
        all.extend(Scope { folders, user: true, user_home }.enabled());
    }
    all
}

fn entries(dir: &Path, ending: &str) -> Vec<(String, PathBuf)> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten();
    all.filter_map(|e| Some((e.file_name().into_string().ok().filter(|n| n.ends_with(ending))?, e.path()))).collect()
}

/// Splits a value at blanks outside quotes.
fn words(value: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for c in value.chars().chain([' ']) {
        match (c, quote) {
            ('"' | '\'', None) => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            (' ' | '\t', None) => all.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }
    all.retain(|word| !word.is_empty());
    all
}

/// The words of all lines with this key. An empty value cancels the lines before it.
fn setting(text: &str, key: &str) -> Vec<String> {
    let mut all = Vec::new();
    for (_, value) in text.lines().filter_map(|l| l.split_once('=')).filter(|(k, _)| k.trim() == key) {
        if value.trim().is_empty() {
            all.clear();
        }
        all.extend(words(value));
    }
    all
}

/// The value that a service gives to an option, on its command line or by a variable.
fn option(text: &str, flag: &str, variable: &str) -> Option<String> {
    let assigned = |all: &[String], name: &str| {
        all.iter().rev().find_map(|word| Some(word.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    };
    let command = setting(text, "ExecStart");
    let in_file = |file: &String| setting(&fs::read_to_string(file.trim_start_matches('-')).ok()?, variable).pop();
    let typed = command.iter().skip_while(|word| *word != flag).nth(1).cloned();
    typed
        .or_else(|| assigned(&command, flag))
        .or_else(|| setting(text, "EnvironmentFile").iter().rev().find_map(in_file))
        .or_else(|| assigned(&setting(text, "Environment"), variable))
}

impl Scope {
    fn enabled(&self) -> Vec<Unit> {
        let wants = self.folders.iter().flat_map(|dir| entries(dir, ".wants"));
        let wanted: BTreeMap<_, _> = wants.flat_map(|(_, dir)| entries(&dir, "")).collect();
        wanted.into_keys().filter_map(|name| self.unit(name)).collect()
    }

    /// A unit's file, followed by its drop-ins. `None` if it is missing or masked.
    fn text(&self, name: &str) -> Option<String> {
        let main = self.folders.iter().find_map(|dir| fs::read_to_string(dir.join(name)).ok());
        let drop_ins: BTreeMap<_, _> =
            self.folders.iter().rev().flat_map(|dir| entries(&dir.join(format!("{name}.d")), ".conf")).collect();
        let mut all = vec![main.filter(|text| !text.is_empty())?];
        all.extend(drop_ins.values().filter_map(|file| fs::read_to_string(file).ok()));
        Some(all.join("\n").replace("\\\n", " ").replace("%h", &self.user_home.to_string_lossy()))
    }

    fn unit(&self, name: String) -> Option<Unit> {
        let mut text = self.text(&name)?;
        let timer = name.strip_suffix(".timer");
        if let Some(stem) = timer {
            text = self.text(&setting(&text, "Unit").pop().unwrap_or_else(|| format!("{stem}.service")))?;
        }
        let verb = if timer.is_some() { "backup" } else { "up" };
        let command = setting(&text, "ExecStart");
        command.iter().skip_while(|word| !Path::new(word).ends_with("zoneward")).find(|word| *word == verb)?;
        let home = match option(&text, "--home", "ZONEWARD_HOME") {
            Some(home) => home.into(),
            None => match setting(&text, "User").pop().filter(|user| user != "root") {
                Some(user) => format!("/home/{user}/.zoneward").into(),
                None => CallingUser { is_root: !self.user, folder: Some(self.user_home.clone()) }.home()?,
            },
        };
        let listen = option(&text, "--listen", "ZONEWARD_LISTEN");
        let port =
            if timer.is_some() { None } else { Some(port_of(listen.as_deref().unwrap_or(crate::daemon::LISTEN))?) };
        Some(Unit { name, user: self.user, home: zoneward_zone::home::real(&home), port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_units_are_found_once_enabled_and_follow_their_drop_ins() {
        let etc = tempfile::tempdir().unwrap();
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd");
        let scope = Scope { folders: vec![etc.path().into(), shipped], user: false, user_home: "/ann".into() };
        let found = || -> Vec<_> { scope.enabled().into_iter().map(|u| (u.home, u.port)).collect() };
        let put = |name: &str, text: &str| {
            fs::create_dir_all(etc.path().join(name).parent().unwrap()).unwrap();
            fs::write(etc.path().join(name), text).unwrap();
        };
        assert_eq!(found(), []);
        for unit in ["zoneward.service", "zoneward-target.service", "zoneward-backup.timer", "gone.service"] {
            put(&format!("multi-user.target.wants/{unit}"), "");
        }
        assert_eq!(found(), [("/var/lib/zoneward".into(), None), ("/var/lib/zoneward".into(), Some(7441))]);

        // An empty file masks a unit.
        put("zoneward-backup.timer", "");
        put("zoneward.service.d/1.conf", "ExecStart=\nExecStart=/bin/zoneward \\\n up\n#Environment=ZONEWARD_HOME=/x");
        assert_eq!(found(), [("/ann/.zoneward".into(), Some(7441))]);
        put("zoneward.service.d/2.conf", "Environment=\"ZONEWARD_HOME=%h/my zone\" ZONEWARD_LISTEN=[::]:7442");
        assert_eq!(found(), [("/ann/my zone".into(), Some(7442))]);
        put("default", "ZONEWARD_LISTEN='0.0.0.0:7443'\n");
        put("zoneward.service.d/3.conf", &format!("EnvironmentFile=-{}/default", etc.path().display()));
        assert_eq!(found(), [("/ann/my zone".into(), Some(7443))]);
    }
}
