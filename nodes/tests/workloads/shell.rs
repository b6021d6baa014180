//! A zone, and a shell in which a person types beside it.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{Bench, Running, copy_env, set_mode, text};

pub const PASSWORD: &str = r#"p$ss "w#rd` 7731"#;

pub struct Shell(Bench);

impl Deref for Shell {
    type Target = Bench;

    fn deref(&self) -> &Bench {
        &self.0
    }
}

impl Shell {
    /// The programs in `tools` come before the machine's own.
    pub fn new(tools: Option<PathBuf>) -> Self {
        let mut bench = Bench::new();
        bench.tools = tools;
        bench.secrets.push(PASSWORD);
        // The users of servers must get through.
        set_mode(bench.path(""), 0o755);
        fs::write(bench.path("password"), format!("\u{feff}{PASSWORD}\r\n")).unwrap();
        set_mode(bench.path("password"), 0o600);
        bench.init();
        Self(bench)
    }

    pub fn script(&self, lines: &str) -> Command {
        let (like, mut bash) = (self.command(&[]), Command::new("bash"));
        copy_env(&like, &mut bash);
        let own = Path::new(like.get_program()).parent().unwrap().display();
        bash.args(["-eo", "pipefail", "-c", &format!("PATH='{own}':$PATH:/usr/sbin\n{lines}")]);
        bash.env("PASSWORD", PASSWORD).current_dir(self.path("")).stdin(Stdio::null());
        bash
    }

    /// The output of lines that must succeed.
    #[track_caller]
    pub fn types(&self, lines: &str) -> String {
        let done = self.script(lines).output().unwrap();
        assert!(done.status.success(), "{lines}\n{}", text(&done));
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }

    pub fn succeeds(&self, lines: &str) -> bool {
        self.script(lines).output().unwrap().status.success()
    }

    pub fn begin(&self, args: &[&str]) -> Running {
        Running(self.command(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    }

    /// Types all commands of a page of the manual, with some words replaced.
    #[track_caller]
    pub fn follows(&self, page: &str, replaced: &[(&str, &str)]) -> String {
        let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page)).unwrap();
        let lines: String = page.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
        assert!(replaced.iter().all(|(old, _)| lines.contains(old)) && !lines.is_empty(), "{lines}");
        self.types(&replaced.iter().fold(lines, |lines, (old, new)| lines.replace(old, new)))
    }

    /// Gets a source's files with the rescue script, and types the lines of their `RESTORE.txt` after `first`.
    pub fn rescues(&self, source: &str, first: &str) -> bool {
        let lines = format!("{first}\ncd rescued/{source}; eval \"$(grep '^    ' RESTORE.txt)\"");
        self.rescue("target", "rescued").then(|| self.types(&lines)).is_some()
    }

    pub fn trouble(&self, kind: &str) -> Option<Value> {
        self.status()["troubles"].as_array().unwrap().iter().find(|t| t["kind"] == kind).cloned()
    }

    /// The command that `doctor` advises for something that no source covers.
    pub fn advice_on(&self, name: &str) -> Option<String> {
        let checks = self.json(&["doctor"])["checks"].as_array().unwrap().clone();
        let mut commands = checks.iter().filter_map(|check| check["trouble"]["commands"][0].as_str());
        commands
            .find(|command| command.starts_with("zoneward source add") && command.ends_with(name))
            .map(str::to_owned)
    }
}

/// The living processes below one that this test started, each with its command line.
pub fn descendants(pid: u32) -> Vec<(u32, String)> {
    let all = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let line = |child: u32| fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default().replace('\0', " ");
    all.filter(|child| parent(*child) == Some(pid))
        .flat_map(|child| [vec![(child, line(child))], descendants(child)].concat())
        .collect()
}

/// `None` if the process has ended.
pub fn parent(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = status.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z").and(fields.next()?.parse().ok())
}

/// Signals a process that may have ended meanwhile.
pub fn signal(pid: u32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(pid as i32).unwrap(), signal);
}
