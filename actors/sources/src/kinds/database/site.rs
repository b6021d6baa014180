//! Where an engine's tools run: this node, or a container.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use zeroize::Zeroizing;
use zoneward_sectors::child::{OF_DATABASE_TOOLS, inherit_only};
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_zone::errors::WorkloadError;

use super::Result;
use crate::kinds::docker::client;
use crate::kinds::shared::sandbox::apart;
use crate::kinds::shared::tool::{Tool, WaitLimits, not_installed, which};

/// Runs a program until standard input ends, and then sends it the signal `$0`. Docker ends no program whose client has
/// gone. Both children are waited for, because PostgreSQL as a container's first process takes an orphan for a crash.
pub(super) const TETHER: &str = r#"exec 3<&0; "$@" </dev/null 3<&- & tool=$!
(read _ <&3; kill -s "$0" $tool) >/dev/null 2>&1 & watch=$!
wait $tool; code=$?; kill $watch 2>/dev/null; wait $watch 2>/dev/null; exit $code"#;
/// Prints the path of the first of these programs that a container has.
const FIND: &str = r#"for name; do command -v "$name" && break; done; exit 0"#;
/// Puts the file `$0` in the place of the system's accounts, with the program `mount` in `$1`.
const OWN_ACCOUNTS: &str = r#""$1" -n --bind "$0" /etc/passwd"#;

#[derive(Clone, Copy, Debug)]
pub(super) struct SystemAccount {
    pub uid: u32,
    pub gid: u32,
}

impl SystemAccount {
    pub const NOBODY: Self = Self { uid: 65534, gid: 65534 };

    pub fn called(name: &str) -> Option<Self> {
        let SystemAccounts { users, groups } = SystemAccounts::here();
        Some(Self { uid: *users.get(name)?, gid: groups.get(name).copied().unwrap_or(Self::NOBODY.gid) })
    }
}

pub(super) struct TestInstanceDir {
    pub top: String,
    pub data: String,
    pub socket: String,
}

#[derive(Clone)]
pub(super) struct ToolSite {
    pub container: Option<String>,
    /// The account that runs the tools on this node, if it is not ours.
    pub account: Option<SystemAccount>,
    /// Set if the system does not know that account. The tools then see this file as `/etc/passwd`, and have no
    /// network.
    pub passwd: Option<PathBuf>,
    pub timeouts: WaitLimits,
}

impl ToolSite {
    /// A call of the first of these programs that is installed.
    pub fn find(&self, names: &[&str]) -> Result<ToolCall> {
        let Some(container) = &self.container else {
            let path = names.iter().find_map(|name| which(name)).ok_or_else(|| not_installed(names[0]))?;
            return Ok(self.call(&path.to_string_lossy()));
        };
        match self.call("sh").args(["-c", FIND, "sh"]).args(names).feed(std::io::empty())?.trim() {
            "" => {
                Err(WorkloadError::Missing(t!("the program {} was not found in the container {container}", names[0])))
            }
            path => Ok(self.call(path)),
        }
    }

    /// Runs a program on this node, as the site's account.
    fn command(&self, program: &str) -> Result<Command> {
        let mut command = Command::new(program);
        match (self.account, &self.passwd) {
            (Some(SystemAccount { uid, .. }), Some(passwd)) => {
                command = apart(OWN_ACCOUNTS, passwd, uid)?;
                command.arg(program);
            }
            (Some(SystemAccount { uid, gid }), None) => _ = command.uid(uid).gid(gid),
            (None, _) => {}
        }
        Ok(command)
    }

    pub fn call(&self, program: &str) -> ToolCall {
        let name = program.rsplit('/').next().unwrap_or(program).to_owned();
        ToolCall {
            site: self.clone(),
            name,
            words: vec![program.into()],
            variables: Vec::new(),
            secret: None,
            version: None,
        }
    }
}

/// A program with its arguments. No shell reads them.
#[derive(Clone)]
pub(super) struct ToolCall {
    site: ToolSite,
    name: String,
    words: Vec<String>,
    variables: Vec<(&'static str, Zeroizing<String>)>,
    secret: Option<Zeroizing<String>>,
    version: Option<String>,
}

impl ToolCall {
    pub fn arg(self, word: impl AsRef<str>) -> Self {
        self.args([word])
    }

    pub fn args(mut self, words: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.words.extend(words.into_iter().map(|word| word.as_ref().to_owned()));
        self
    }

    pub fn env(mut self, name: &'static str, value: &str) -> Self {
        self.variables.push((name, value.to_owned().into()));
        self
    }

    /// Passes a password in a variable, and keeps it out of errors.
    pub fn password(mut self, variable: &'static str, password: Option<&Zeroizing<String>>) -> Self {
        self.secret = password.cloned();
        password.into_iter().fold(self, |call, password| call.env(variable, password))
    }

    /// Has a script of ours run the call, which it gets as `"$@"`. `first` is its `$0`.
    pub fn through(mut self, script: &str, first: &str) -> Self {
        self.words.splice(..0, ["/bin/sh", "-c", script, first].map(String::from));
        self
    }

    /// Starts the program, with its input open.
    pub fn start(self, timeouts: &WaitLimits) -> Result<Tool> {
        self.start_on(Stdio::piped(), timeouts)
    }

    pub fn start_on(self, input: Stdio, timeouts: &WaitLimits) -> Result<Tool> {
        let mut command = match &self.site.container {
            Some(container) => {
                let mut docker = client::command()?;
                // Without a value, Docker takes a variable from its own environment.
                docker.args(["exec", "-i"]).args(self.variables.iter().flat_map(|(name, _)| ["-e", name]));
                docker.arg(container).arg(&self.words[0]);
                docker
            }
            None => {
                let mut own = self.site.command(&self.words[0])?;
                inherit_only(OF_DATABASE_TOOLS, &mut own);
                own
            }
        };
        command.args(&self.words[1..]).envs(self.variables.iter().map(|(name, value)| (name, value.as_str())));
        let is_launched = self.site.passwd.is_some() && self.site.container.is_none();
        Ok(Tool::start_on(&self.name, &mut command, input, timeouts)?.hiding(self.secret).launched(is_launched))
    }

    pub fn output(self) -> Result<Tool> {
        let timeouts = self.site.timeouts.clone();
        match self.site.container {
            Some(_) => self.through(TETHER, "TERM").start(&timeouts),
            None => Ok(self.start(&timeouts)?.close_input()),
        }
    }

    pub fn text(self) -> Result<String> {
        self.output()?.text()
    }

    pub fn feed(self, input: impl Read + Send) -> Result<String> {
        let timeouts = self.site.timeouts.clone();
        self.start(&timeouts)?.feed(input)
    }

    /// Keeps an answer of [`Self::version`], so that the program is not started for it again.
    pub fn with_version(mut self, version: String) -> Self {
        self.version = Some(version);
        self
    }

    pub fn version(self) -> Result<String> {
        if let Some(known) = self.version {
            return Ok(known);
        }
        Ok(self.arg("--version").text()?.lines().next().unwrap_or_default().to_owned())
    }
}
