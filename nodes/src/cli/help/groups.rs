//! The main help: every command in a group, and the first steps on top. Two screens have no line for each, so the
//! rarer commands are only named.

use clap::Command;

use super::HelpPage;
use crate::columns::left;

pub(in crate::cli) struct Group {
    heading: &'static str,
    /// The usual commands, each with a line.
    described: &'static [(&'static str, &'static str)],
    named: &'static [&'static str],
}

impl Group {
    pub(in crate::cli) fn commands(&self) -> Vec<String> {
        let described = self.described.iter().map(|(name, _)| name);
        described.chain(self.named).map(|name| (*name).to_owned()).collect()
    }
}

/// A new command needs a place here. A test says so.
pub(in crate::cli) const GROUPS: [Group; 6] = [
    Group {
        heading: "First steps:",
        described: &[
            ("try", "Try Zoneward out, in a folder of its own"),
            ("init", "Create a zone, and name the first place for its backups"),
            ("backup", "Back up a folder. The zone remembers it"),
            ("status", "See how safe your files are, and what to do"),
            ("restore", "Get files back from a backup"),
            ("ui", "Open the console in a browser"),
        ],
        named: &[],
    },
    Group {
        heading: "Find and get back:",
        described: &[
            ("checkpoints", "List the backups"),
            ("find", "Find a file in the backups"),
            ("mount", "Browse the backups as a folder"),
            ("undo", "Get good files back after ransomware"),
            ("recover", "Begin again after all devices are lost"),
        ],
        named: &["ls", "cat", "versions", "diff", "start", "rollback", "sector"],
    },
    Group {
        heading: "Set up:",
        described: &[
            ("source", "Choose what is backed up: folders, databases, machines"),
            ("target", "Choose where backups go: disks, buckets, servers"),
            ("schedule", "Choose when backups run"),
            ("notify", "Hear of troubles by mail or on your phone"),
            ("config", "Keep all these settings in one file"),
        ],
        named: &["assistant", "pause", "resume", "mirror", "store", "dfs"],
    },
    Group {
        heading: "Keep and check:",
        described: &[("retention", "Choose which old backups are kept"), ("check", "Check that the backups are whole")],
        named: &["forget", "undelete", "prune", "tag"],
    },
    Group {
        heading: "Devices, keys and people:",
        described: &[
            ("up", "Run this device's daemon, which makes the scheduled backups"),
            ("node", "Invite, list and remove devices"),
            ("key", "Change the passphrase, or print a recovery kit"),
        ],
        named: &["join", "zone", "user", "token"],
    },
    Group {
        heading: "Get help:",
        described: &[("doctor", "Find out what is wrong on this device"), ("explain", "Explain an error's number")],
        named: &["top", "tidy", "help", "man", "completions"],
    },
];

/// Columns before the text of a command.
const LABEL_WIDTH: usize = 15;

/// The short form describes only the first steps.
pub(super) fn lines(tree: &Command, page: HelpPage, is_short: bool) -> Vec<String> {
    let mut lines = page.head(tree);
    for (place, group) in GROUPS.iter().enumerate() {
        if !is_short || place < 2 {
            lines.push(String::new());
        }
        if is_short && place > 0 {
            lines.extend(page.names(group.heading, &group.commands()));
            continue;
        }
        lines.push(page.local(group.heading));
        for (name, text) in group.described {
            lines.extend(page.row(&left(&format!("  {name}"), LABEL_WIDTH), &page.local(*text)));
        }
        if !group.named.is_empty() {
            lines.extend(page.row("  ", &group.named.join(", ")));
        }
    }
    lines.push(String::new());
    if !is_short {
        let options = tree.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?)));
        lines.extend(page.names("Options:", &Vec::from_iter(options)));
    }
    lines.push(page.local("zoneward help COMMAND describes a command and all options."));
    lines
}
