//! Commands in messages, as their reader has to type them: with `sudo` and `--home` if the zone needs that.
//!
//! Every template names its commands plainly, as `zoneward backup`. They are completed here, before the arguments are
//! put in. JSON and the REST API keep the plain form.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use zoneward_zone::util::paths::typed;

use crate::process::state_dirs::{CallingUser, SERVICE};

const PROGRAM: &str = "zoneward ";
/// Commands that are not typed for this state directory.
const WITHOUT_STATE_DIR: [&str; 7] = ["join", "try", "explain", "help", "target serve", "target token", "--home"];

/// The words that the reader types beside the plain command.
#[derive(Debug)]
pub(crate) struct Reader {
    sudo: bool,
    /// Quoted for a shell.
    home: Option<String>,
    /// The names of the program's commands. Most runs never need them.
    commands: LazyLock<Vec<String>>,
}

static READER: OnceLock<Reader> = OnceLock::new();

/// Finds out who reads this process's messages. `named` is the state directory of `--home` or `ZONEWARD_HOME`.
/// `commands` lists the names of the program's commands.
pub fn set_reader(named: Option<&Path>, commands: fn() -> Vec<String>) {
    let caller = CallingUser::this();
    let usual = caller.home();
    let at_terminal = std::io::stderr().is_terminal();
    // The service's notifications and pages are read by people who are not root.
    let is_service = named.or(usual.as_deref()) == Some(Path::new(SERVICE)) && !at_terminal;
    let has_sudo = || ["/usr/bin/sudo", "/bin/sudo"].iter().any(|sudo| Path::new(sudo).exists());
    let sudo = caller.is_root && (std::env::var_os("SUDO_USER").is_some() || is_service && has_sudo());
    // A variable stays set in the reader's shell, unless `sudo` got it for one command.
    let stays = |home: &Path| !sudo && std::env::var_os("ZONEWARD_HOME").is_some_and(|set| home == set);
    let home = named.filter(|home| at_terminal && Some(*home) != usual.as_deref() && !stays(home));
    let home = home.map(|home| typed(&home.to_string_lossy()));
    READER.get_or_init(|| Reader { sudo, home, commands: LazyLock::new(commands) });
}

/// `None` if commands are typed as they stand.
pub(crate) fn reader() -> Option<&'static Reader> {
    READER.get().filter(|reader| reader.sudo || reader.home.is_some())
}

/// Whether commands are typed with `sudo`, so that the state directory's files are not the reader's own.
pub fn needs_sudo() -> bool {
    READER.get().is_some_and(|reader| reader.sudo)
}

impl Reader {
    /// Completes the commands in a piece of a template. A command's name may be the argument after it.
    pub(crate) fn complete(&self, mut words: &str, next_argument: &str, is_elsewhere: bool) -> String {
        let mut out = String::new();
        while let Some((before, after)) = words.split_once(PROGRAM) {
            out.push_str(before);
            let rest = if after.is_empty() { next_argument } else { after };
            let is_in_word = out.ends_with(|c: char| c.is_ascii_alphanumeric() || "/-_.'".contains(c));
            let is_command = !is_in_word && self.names_command(rest);
            if is_command && self.sudo && !out.ends_with("sudo ") {
                out.push_str("sudo ");
            }
            out.push_str(PROGRAM);
            if let Some(home) = &self.home
                && is_command
                && !is_elsewhere
                && !WITHOUT_STATE_DIR.iter().any(|words| rest.starts_with(words))
            {
                out.extend(["--home ", home, " "]);
            }
            words = after;
        }
        out + words
    }

    fn names_command(&self, after: &str) -> bool {
        let word = after.split(|c: char| !c.is_ascii_lowercase() && c != '-').next().unwrap_or_default();
        word == "--home" || self.commands.iter().any(|name| name == word)
    }
}

#[cfg(test)]
impl Reader {
    pub(crate) fn with_sudo_and_home(home: &str) -> Self {
        let commands = || ["backup", "status", "node", "ls", "prune", "join", "up"].map(String::from).to_vec();
        Self { sudo: true, home: Some(home.into()), commands: LazyLock::new(commands) }
    }
}
