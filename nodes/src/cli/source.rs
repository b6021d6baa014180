//! `source`: what the zone backs up, and how it is read.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_base::message::Text;

#[derive(Debug, Subcommand)]
pub enum SourceCommand {
    /// List sources and their settings
    Ls,
    /// Add a source. The next backup includes it
    Add {
        /// Path of the source, NODE:PATH, or KIND://NAME. KIND is smb, sftp, rclone, stream, docker, disk, vm,
        /// postgres, mariadb, mysql, mongodb, redis or valkey
        #[arg(required_unless_present = "preset")]
        path: Option<PathBuf>,
        /// Instead, add the standard folders of a system, each with its priority. Existing sources are unchanged
        #[arg(long, value_name = "SYSTEM", conflicts_with_all = ["path", "priority"])]
        preset: Option<Preset>,
        #[command(flatten)]
        settings: SourceArgs,
    },
    /// Change the settings of a source. Settings that you omit are unchanged
    Set {
        /// Path, NODE:PATH or id of the source
        path: PathBuf,
        #[command(flatten)]
        settings: SourceArgs,
    },
    /// List the versions of a source, with their changes and why each is kept
    History {
        /// Path, NODE:PATH or id of the source
        source: OsString,
    },
    /// Tell the zone that a folder was moved or renamed. The sources in it keep their versions and settings
    Move {
        /// Old path or NODE:PATH of a source, or of a folder above sources
        from: PathBuf,
        /// New path. Move the folder there first
        to: PathBuf,
    },
    /// Import old backups from restic, BorgBackup or rsnapshot, keeping their dates. Each must be a folder, so mount or
    /// extract them first
    Import(ImportArgs),
    /// Allow the zone to back up a path on this node, and to run its source's commands. Required if they were set from
    /// another node
    Allow {
        /// Path, NODE:PATH or id of the source, or a folder in which other nodes may add sources
        source: OsString,
    },
    /// Revoke the permission to back up a path on this node. Its stored data is kept
    Disallow {
        /// An allowed path, as shown by `source ls`
        path: OsString,
    },
    /// Delete the zone's keys for older data of a write-only source. After that, only the owner can read the data
    ForgetKeys {
        /// Path, NODE:PATH or id of the source
        source: OsString,
    },
    /// Stop backing up a source. Its stored data is kept
    Remove {
        /// Path, NODE:PATH or id of the source
        source: OsString,
    },
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Path to store the imported backups under, such as /old/laptop. It need not exist, and must not be a source
    pub name: PathBuf,
    /// One folder for each old backup. Use DIR@TIME to specify its date
    #[arg(required = true, value_name = "DIR")]
    pub folders: Vec<PathBuf>,
    /// Take each date from the folder's path, or from the timestamp of the folder at which the paths differ
    #[arg(long, value_name = "FROM", default_value = "path")]
    pub dates: DatesArg,
    /// Accept a BorgBackup mount, even though it hides the ACLs of files
    #[arg(long)]
    pub without_acls: bool,
    /// Perform the import. Without this, only the folders and their dates are shown
    #[arg(long)]
    pub apply: bool,
    #[command(flatten)]
    pub rules: RuleArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum DatesArg {
    Path,
    Mtime,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Preset {
    Buckyos,
}

#[derive(Debug, Default, Args)]
pub struct SourceArgs {
    /// Priority from -50 to 50. Sources with a higher priority are backed up first [default: unchanged; 0 for a new
    /// source]
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = super::between::<i32>(-50, 50))]
    pub priority: Option<i32>,
    /// Number of copies, from 1 to 3 [default: unchanged; based on priority for a new source]
    #[arg(long, value_name = "N", value_parser = super::between::<u8>(1, 3))]
    pub copies: Option<u8>,
    /// Target that may store the source (repeatable). Replaces the previous list. `all` allows every target [initially:
    /// all]
    #[arg(long, value_name = "NAME")]
    pub target: Vec<String>,
    #[command(flatten)]
    pub rules: RuleArgs,
    /// Treat the source as a mount that all nodes share. Any of them may back it up
    #[arg(long, conflicts_with = "node")]
    pub shared: bool,
    /// Node that can read the source (repeatable) [default: unchanged; this node for a new source]
    #[arg(long, value_name = "NODE")]
    pub node: Vec<String>,
    /// Make new data readable only by the owner. Restoring it requires the passphrase or the 24 recovery words
    #[arg(long, conflicts_with = "zone_readable")]
    pub write_only: bool,
    /// Make new data readable by the zone. This is the default
    #[arg(long)]
    pub zone_readable: bool,
    /// Record every change to a folder, PostgreSQL or MariaDB within seconds. Requires a running daemon. `=no` disables
    /// this
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub continuous: Option<bool>,
    /// Run a drill after a database's first backup, and then weekly. `=no` disables this [initially: yes]
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub auto_drill: Option<bool>,
    /// Warn if no backup finds a new or changed file for this long, such as 7d. `never` disables this
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time_or_never)]
    pub expect_every: Option<u32>,
    #[command(flatten)]
    pub reading: ReadingArgs,
}

/// What of a source is left out.
#[derive(Clone, Debug, Default, Args)]
pub struct RuleArgs {
    /// Exclude paths that match this pattern (repeatable). Replaces the source's existing patterns. '' excludes nothing,
    /// and '!GLOB' includes what earlier patterns exclude
    #[arg(long, value_name = "GLOB")]
    pub exclude: Vec<String>,
    /// Read patterns for --exclude from this file, one per line (repeatable). Lists for restic and Borg work too
    #[arg(long, alias = "exclude-file", value_name = "FILE")]
    pub exclude_from: Vec<PathBuf>,
    /// Also exclude paths that match this pattern (repeatable). Existing patterns are kept
    #[arg(long, value_name = "GLOB")]
    pub also_exclude: Vec<String>,
    /// Remove this exclude pattern from the source (repeatable)
    #[arg(long, value_name = "GLOB")]
    pub no_exclude: Vec<String>,
    /// Exclude the content of folders that are marked with CACHEDIR.TAG. `=no` includes it again
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub exclude_caches: Option<bool>,
    /// Exclude files that are larger than this, such as 500M. `none` removes the limit
    #[arg(long, value_name = "SIZE", value_parser = parse_size_limit)]
    pub exclude_larger_than: Option<SizeLimit>,
    /// Exclude the content of folders that hold a file of this name, which must begin with HEADER if that is given
    /// (repeatable). Replaces the source's existing names. '' removes them
    #[arg(long, value_name = "NAME[:HEADER]")]
    pub exclude_if_present: Vec<String>,
    /// Read more patterns from each file of this name in the source, as Git does from .gitignore. '' turns this off
    #[arg(long, value_name = "NAME")]
    pub ignore_file_name: Option<String>,
    /// Exclude other file systems that are mounted inside the source. `=no` includes them again
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub one_file_system: Option<bool>,
}

#[derive(Clone, Copy, Debug)]
pub struct SizeLimit(pub Option<u64>);

fn parse_size_limit(text: &str) -> Result<SizeLimit, Text> {
    if text.is_empty() || text.eq_ignore_ascii_case("none") {
        return Ok(SizeLimit(None));
    }
    zoneward_ops::text::units::parse_size(text).map(|bytes| SizeLimit(Some(bytes)))
}

impl RuleArgs {
    /// Whether anything was said.
    pub fn any(&self) -> bool {
        let Self { exclude, exclude_from, also_exclude, no_exclude, exclude_caches, one_file_system, .. } = self;
        [exclude, also_exclude, no_exclude, &self.exclude_if_present].iter().any(|p| !p.is_empty())
            || !exclude_from.is_empty()
            || self.exclude_larger_than.is_some()
            || self.ignore_file_name.is_some()
            || exclude_caches.or(*one_file_system).is_some()
    }
}

/// How a source is read.
#[derive(Debug, Default, Args)]
pub struct ReadingArgs {
    /// Command whose output is backed up as a stream:// source. If any part of it fails, the source keeps its previous
    /// backup
    #[arg(long, value_name = "CMD")]
    pub command: Option<String>,
    /// Address of a database server: its socket, HOST:PORT or container:NAME, prefixed with USER@ if needed [initially:
    /// the usual socket or port]. For a disk: its block device or image file. For a virtual machine: qemu:///session or
    /// its QMP socket [initially: qemu:///system]. For smb: HOST/SHARE/FOLDER. For sftp: HOST/FOLDER. For rclone:
    /// REMOTE:FOLDER
    #[arg(long, value_name = "ADDRESS", value_parser = super::values::source)]
    pub from: Option<String>,
    /// File whose first line is that user's password. '' removes it
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<String>,
    /// JSON file with the credentials of an smb:// or sftp:// source. It must be readable only by you. The zone stores
    /// its contents
    #[arg(long, value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Command that checks the test instance during a drill. ZONEWARD_SOCKET holds the instance's socket. '' removes
    /// the command
    #[arg(long, value_name = "CMD")]
    pub drill: Option<String>,
    /// Command to run before the source is read. If it fails, the source keeps its previous backup. '' removes the
    /// command
    #[arg(long, value_name = "CMD")]
    pub before: Option<String>,
    /// Command to run after the source was read, even if that failed. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub after: Option<String>,
    /// Timeout in seconds for each command, for a dump that produces no output, and for keeping containers stopped
    /// [initially: 600]
    #[arg(long, value_name = "S", value_parser = super::between::<u32>(1, i64::from(zoneward_model::limits::HOOK_S_MAX)))]
    pub hook_limit: Option<u32>,
    /// Read the source from a snapshot: btrfs, zfs, lvm, or command for a custom one. auto uses btrfs or ZFS where
    /// possible. reflink clones each file. off reads the live files [initially: auto]
    #[arg(long, value_name = "KIND", value_parser = zoneward_ops::text::units::parse_snapshot)]
    pub snapshot: Option<zoneward_model::sources::consistency::SnapshotKind>,
    /// Command that creates a snapshot and prints the path to read. Use it with --snapshot command
    #[arg(long, value_name = "CMD")]
    pub snapshot_command: Option<String>,
}
