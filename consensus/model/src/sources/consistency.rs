//! Files that change while they are read give an inconsistent backup. So a source can have hooks (commands before and
//! after) and a file system snapshot. A workload also needs a way to reach its server. This module has these settings
//! and their validation.
//!
//! The state only stores the commands. The node that packs runs them, and only those that were allowed on that node.

use serde::{Deserialize, Serialize};

use crate::limits::{HOOK_LEN_MAX, HOOK_S, HOOK_S_MAX};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadOptions {
    /// Shell command that must succeed before the source is read.
    pub before: Option<String>,
    /// Shell command that runs afterwards, whenever `before` was started or the source was read.
    pub after: Option<String>,
    /// Seconds that each command may take.
    pub limit_s: u32,
    pub snapshot: SnapshotKind,
    /// Shell command that prints the path to read, for [`SnapshotKind::Command`].
    pub snapshot_command: Option<String>,
    /// Shell command that prints a stream. Without one, the stream comes from standard input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The user and address of a database server. Without them, its usual socket is taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The path of the file with that user's password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<String>,
    /// Credentials of a remote source, sealed under the zone's secret for `from`; base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<String>,
    /// Shell command that tests the instance in a drill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill: Option<String>,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self {
            before: None,
            after: None,
            limit_s: HOOK_S,
            snapshot: SnapshotKind::Auto,
            snapshot_command: None,
            command: None,
            from: None,
            password_file: None,
            credentials: None,
            drill: None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotKind {
    /// A btrfs or ZFS snapshot if the source is on such a file system, else the live tree.
    #[default]
    Auto,
    /// The live tree.
    Off,
    Btrfs,
    Zfs,
    Lvm,
    /// The live tree, reading each file through a clone that shares its blocks.
    Reflink,
    /// The path that `snapshot_command` prints.
    Command,
}

impl SnapshotKind {
    pub const ALL: [Self; 7] = [Self::Auto, Self::Off, Self::Btrfs, Self::Zfs, Self::Lvm, Self::Reflink, Self::Command];

    /// The name as people type it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Off => "off",
            Self::Btrfs => "btrfs",
            Self::Zfs => "zfs",
            Self::Lvm => "lvm",
            Self::Reflink => "reflink",
            Self::Command => "command",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFault {
    /// A command is empty, too long, or has a NUL.
    Command,
    TimeLimit,
    /// Only one of [`SnapshotKind::Command`] and its command is set.
    SnapshotCommand,
}

impl ReadFault {
    /// The words for the part in a refusal.
    pub fn subject(self) -> &'static str {
        match self {
            Self::Command => "a command of the source",
            Self::TimeLimit => "the time limit of the source's commands",
            Self::SnapshotCommand => "the snapshot's command",
        }
    }
}

impl ReadOptions {
    /// The commands, each with its purpose.
    pub fn commands(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("before", &self.before),
            ("after", &self.after),
            ("snapshot", &self.snapshot_command),
            ("stream", &self.command),
            ("drill", &self.drill),
        ];
        all.into_iter().filter_map(|(what, c)| Some((what, c.as_deref()?)))
    }

    /// The settings that lead to a database server, each with its option.
    pub fn access(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [("--from", &self.from), ("--password-file", &self.password_file)];
        all.into_iter().filter_map(|(what, text)| Some((what, text.as_deref()?)))
    }

    /// Whether it has settings that only workloads have.
    pub fn is_of_workload(&self) -> bool {
        self.command.is_some() || self.drill.is_some() || self.access().next().is_some()
    }

    /// The first invalid field, if there is one.
    pub fn fault(&self) -> Option<ReadFault> {
        let bad = |c: &str| c.trim().is_empty() || c.len() > HOOK_LEN_MAX || c.contains('\0');
        if self.commands().chain(self.access()).any(|(_, c)| bad(c)) {
            return Some(ReadFault::Command);
        }
        if !(1..=HOOK_S_MAX).contains(&self.limit_s) {
            return Some(ReadFault::TimeLimit);
        }
        if (self.snapshot == SnapshotKind::Command) != self.snapshot_command.is_some() {
            return Some(ReadFault::SnapshotCommand);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_without_reading_settings_gets_the_defaults() {
        let old: ReadOptions = serde_json::from_str("{}").unwrap();
        assert_eq!(old, ReadOptions::default());
        assert_eq!(old.fault(), None);
        assert_eq!(old.commands().count(), 0);
    }

    #[test]
    fn empty_long_and_contradictory_reading_settings_are_refused() {
        let with = |r: ReadOptions| r.fault();
        let long = "x".repeat(HOOK_LEN_MAX + 1);
        for bad in ["", "  ", "a\0b", long.as_str()] {
            assert_eq!(
                with(ReadOptions { before: Some(bad.into()), ..ReadOptions::default() }),
                Some(ReadFault::Command)
            );
            assert_eq!(
                with(ReadOptions { after: Some(bad.into()), ..ReadOptions::default() }),
                Some(ReadFault::Command)
            );
        }
        assert_eq!(with(ReadOptions { limit_s: 0, ..ReadOptions::default() }), Some(ReadFault::TimeLimit));
        assert_eq!(with(ReadOptions { limit_s: HOOK_S_MAX + 1, ..ReadOptions::default() }), Some(ReadFault::TimeLimit));
        assert_eq!(
            with(ReadOptions { snapshot: SnapshotKind::Command, ..ReadOptions::default() }),
            Some(ReadFault::SnapshotCommand)
        );
        assert_eq!(
            with(ReadOptions { snapshot_command: Some("make".into()), ..ReadOptions::default() }),
            Some(ReadFault::SnapshotCommand)
        );
        let command = ReadOptions {
            snapshot: SnapshotKind::Command,
            snapshot_command: Some("make".into()),
            limit_s: HOOK_S_MAX,
            ..ReadOptions::default()
        };
        assert_eq!(with(command), None);
    }
}
