//! `source`: what the zone backs up, and how it is read.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum SourceCommand {
    /// List sources and their settings
    Ls,
    /// Add a source. The next backup includes it
    Add {
        /// Path of the source, DEVICE:PATH, or KIND://NAME. KIND is smb, sftp, rclone, stream, docker, disk, vm, postgres,
        /// mariadb, mysql, mongodb, redis or valkey
        #[arg(required_unless_present = "preset")]
        path: Option<PathBuf>,
        /// Add the usual folders of a system instead, each with its priority. Known sources stay as they are
        #[arg(long, value_name = "SYSTEM", conflicts_with_all = ["path", "priority"])]
        preset: Option<Preset>,
        #[command(flatten)]
        settings: SourceArgs,
    },
    /// Change the settings of a source. Settings that you do not name stay as they are
    Set {
        /// Path, DEVICE:PATH or id of the source
        path: PathBuf,
        #[command(flatten)]
        settings: SourceArgs,
    },
    /// Store the old backups of restic, BorgBackup or rsnapshot with their dates. Each must be a folder, so mount or extract them first
    Import(ImportArgs),
    /// Let the zone back up a path of this device, and run the commands of its source. Needed if another device set them
    Allow {
        /// Path, DEVICE:PATH or id of the source, or a folder in which other devices may add sources
        source: OsString,
    },
    /// Take back the permission to back up a path of this device. Its stored data stays
    Disallow {
        /// An allowed path, as `source ls` shows it
        path: OsString,
    },
    /// Delete the zone's keys for older data of a write-only source. Only the owner can read it then
    ForgetKeys {
        /// Path, DEVICE:PATH or id of the source
        source: OsString,
    },
    /// Stop backing up a source. Its stored data stays
    Remove {
        /// Path, DEVICE:PATH or id of the source
        source: OsString,
    },
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Path under which they are kept, as in /old/laptop. It need not exist, and must be no source
    pub name: PathBuf,
    /// One folder for each old backup. DIR@TIME gives its date
    #[arg(required = true, value_name = "DIR")]
    pub folders: Vec<PathBuf>,
    /// Take each date from the folder's path, or from the time of the folder by which the paths differ
    #[arg(long, value_name = "FROM", default_value = "path")]
    pub dates: DatesArg,
    /// Accept a mount of BorgBackup, which hides the ACLs of files
    #[arg(long)]
    pub without_acls: bool,
    /// Store them. Without this, only the folders and their dates are shown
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
    /// Priority from -50 to 50. Sources with a higher one are backed up first [default: unchanged; 0 for a new source]
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = super::between::<i32>(-50, 50))]
    pub priority: Option<i32>,
    /// Number of copies, from 1 to 3 [default: unchanged; by priority for a new source]
    #[arg(long, value_name = "N", value_parser = super::between::<u8>(1, 3))]
    pub copies: Option<u8>,
    /// Target that may hold the source (repeatable). Older choices are removed. `all` allows each one [initially: all]
    #[arg(long, value_name = "NAME")]
    pub target: Vec<String>,
    #[command(flatten)]
    pub rules: RuleArgs,
    /// Treat the source as a mount that all devices share. Any of them may back it up
    #[arg(long, conflicts_with = "node")]
    pub shared: bool,
    /// Device that can read the source (repeatable) [default: unchanged; this device for a new source]
    #[arg(long, value_name = "NODE")]
    pub node: Vec<String>,
    /// Let only the owner read what is stored from now on. Restoring it asks for the passphrase or the 24 words
    #[arg(long, conflicts_with = "zone_readable")]
    pub write_only: bool,
    /// Let the zone read what is stored from now on. This is the default
    #[arg(long)]
    pub zone_readable: bool,
    /// Record each change of a folder, PostgreSQL or MariaDB within seconds. This needs a running daemon. `=no` ends it
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub continuous: Option<bool>,
    /// Drill a database after its first backup, and then each week. `=no` ends it [initially: yes]
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub auto_drill: Option<bool>,
    /// Warn if no backup finds a new or changed file for this long, as in 7d. `never` ends it
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time_or_never)]
    pub expect_every: Option<u32>,
    #[command(flatten)]
    pub reading: ReadingArgs,
}

/// What of a source is left out.
#[derive(Clone, Debug, Default, Args)]
pub struct RuleArgs {
    /// Exclude what matches this pattern (repeatable). Older patterns of the source are removed. '' excludes nothing
    #[arg(long, value_name = "GLOB")]
    pub exclude: Vec<String>,
    /// Read patterns for --exclude from this file, one in each line (repeatable)
    #[arg(long, value_name = "FILE")]
    pub exclude_from: Vec<PathBuf>,
    /// Exclude what matches this pattern too (repeatable). Older patterns stay
    #[arg(long, value_name = "GLOB")]
    pub also_exclude: Vec<String>,
    /// Remove this pattern from the source (repeatable)
    #[arg(long, value_name = "GLOB")]
    pub no_exclude: Vec<String>,
    /// Exclude the content of folders that are marked with CACHEDIR.TAG. `=no` includes it again
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub exclude_caches: Option<bool>,
    /// Exclude other file systems that are mounted inside the source. `=no` includes them again
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub one_file_system: Option<bool>,
}

impl RuleArgs {
    /// Whether anything was said.
    pub fn any(&self) -> bool {
        let Self { exclude, exclude_from, also_exclude, no_exclude, exclude_caches, one_file_system } = self;
        [exclude, also_exclude, no_exclude].iter().any(|p| !p.is_empty())
            || !exclude_from.is_empty()
            || exclude_caches.or(*one_file_system).is_some()
    }
}

/// How a source is read.
#[derive(Debug, Default, Args)]
pub struct ReadingArgs {
    /// Command whose output a stream:// stores. If any part of it fails, the source keeps its last backup
    #[arg(long, value_name = "CMD")]
    pub command: Option<String>,
    /// Address of a database server: its socket, HOST:PORT or container:NAME, with USER@ in front if needed [initially:
    /// the usual socket or port]. For a disk: its device or image file. For a machine: qemu:///session or its QMP socket
    /// [initially: qemu:///system]. For smb: HOST/SHARE/FOLDER. For sftp: HOST/FOLDER. For rclone: REMOTE:FOLDER
    #[arg(long, value_name = "ADDRESS", value_parser = super::values::source)]
    pub from: Option<String>,
    /// File whose first line is that user's password. '' removes it
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<String>,
    /// JSON file with the login of an smb:// or sftp:// source, which only you can read. The zone keeps its content
    #[arg(long, value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Command that tests the private copy in a drill. It finds the copy's socket in ZONEWARD_SOCKET. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub drill: Option<String>,
    /// Command to run before the source is read. If it fails, the source keeps its last backup. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub before: Option<String>,
    /// Command to run after the source was read, even if that failed. '' removes the command
    #[arg(long, value_name = "CMD")]
    pub after: Option<String>,
    /// Seconds that each command may take, a dump may be silent, and containers may be stopped [initially: 600]
    #[arg(long, value_name = "S", value_parser = super::between::<u32>(1, i64::from(zoneward_model::limits::HOOK_S_MAX)))]
    pub hook_limit: Option<u32>,
    /// Read the source from a snapshot: btrfs, zfs, lvm, or command for one of your own. auto takes btrfs or ZFS where
    /// it can. reflink clones each file. off reads the live files [initially: auto]
    #[arg(long, value_name = "KIND", value_parser = zoneward_ops::text::units::parse_snapshot)]
    pub snapshot: Option<zoneward_model::sources::consistency::SnapshotKind>,
    /// Command that makes a snapshot and prints the path to read. Use it with --snapshot command
    #[arg(long, value_name = "CMD")]
    pub snapshot_command: Option<String>,
}
