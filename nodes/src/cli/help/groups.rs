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
            ("try", "Try out Zoneward in a separate folder"),
            ("init", "Create a zone and its first backup target"),
            ("backup", "Back up a folder, and add it as a source"),
            ("status", "Show how safe your files are, and what to do next"),
            ("restore", "Restore files from a checkpoint"),
            ("ui", "Open the web console in a browser"),
        ],
        named: &[],
    },
    Group {
        heading: "Browse and restore:",
        described: &[
            ("checkpoints", "List checkpoints (stored backups)"),
            ("find", "Find files in checkpoints"),
            ("mount", "Mount checkpoints as a read-only file system"),
            ("undo", "Restore good versions of files after a ransomware attack"),
            ("recover", "Recover the zone after all nodes are lost"),
        ],
        named: &["ls", "cat", "versions", "diff", "start", "rollback", "sector"],
    },
    Group {
        heading: "Configure:",
        described: &[
            ("source", "Manage what is backed up: folders, databases, machines"),
            ("target", "Manage where backups are stored: disks, buckets, servers"),
            ("schedule", "Manage backup schedules"),
            ("notify", "Set up alerts by email or push notification"),
            ("config", "Export or apply all settings as one file"),
        ],
        named: &["assistant", "pause", "resume", "mirror", "store", "dfs"],
    },
    Group {
        heading: "Retention and checks:",
        described: &[
            ("retention", "Set which old checkpoints are kept"),
            ("check", "Check the stored data for errors"),
        ],
        named: &["forget", "undelete", "prune", "erase", "stats", "tag"],
    },
    Group {
        heading: "Nodes, keys and users:",
        described: &[
            ("up", "Run this node's daemon, which performs scheduled backups"),
            ("node", "Invite, list and remove nodes"),
            ("key", "Change the passphrase, or print a recovery kit"),
        ],
        named: &["join", "zone", "user", "token"],
    },
    Group {
        heading: "Get help:",
        described: &[("doctor", "Diagnose problems on this node"), ("explain", "Explain an error number")],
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
    lines.push(page.local("zoneward help COMMAND describes a command and its options."));
    lines
}
