//! Programs that this one starts.

use std::process::Command;

/// The variables that systemd sets for this process alone. With the last three, a program would listen on our sockets.
const OF_SYSTEMD: [&str; 4] = ["CREDENTIALS_DIRECTORY", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID"];

/// Lets a program inherit none of our settings, which may hold secrets; what was set for it on purpose stays.
pub fn without_secrets(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let own = name.to_string_lossy().starts_with("ZONEWARD_") || OF_SYSTEMD.iter().any(|given| name == *given);
        if own && !command.get_envs().any(|(n, _)| n == name) {
            command.env_remove(&name);
        }
    }
}
