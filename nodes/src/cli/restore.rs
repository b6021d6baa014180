//! Commands that look into backups and bring files back.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use super::EXPERTS;

#[derive(Debug, Args)]
pub struct CheckpointsArgs {
    /// Show only the newest N
    #[arg(long, value_name = "N")]
    pub last: Option<usize>,
    /// Show only backups that hold this source
    #[arg(long, value_name = "PATH")]
    pub source: Option<PathBuf>,
    /// Show only backups with this tag
    #[arg(long, value_name = "TAG")]
    pub tag: Option<String>,
    /// Show the forgotten backups that `undelete` can still bring back
    #[arg(long)]
    pub forgotten: bool,
}

#[derive(Debug, Args)]
pub struct AtArg {
    /// Go back to this time, as in '2026-12-17 21:04:30', 'yesterday 18:00' or '2h ago'. A date means the end of that
    /// day. A source that is not continuous gives its last backup before it
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::time_input::parse)]
    pub at: Option<u64>,
}

#[derive(Debug, Args)]
pub struct MomentsArg {
    /// Include the moments of continuous sources, also in a pipe and with --json
    #[arg(long)]
    pub moments: bool,
}

#[derive(Debug, Args)]
pub struct LsArgs {
    /// Backup: latest, its number, its id or the beginning of its id. CP:PATH names a path in it. A path alone is in
    /// the newest backup
    #[arg(default_value = "latest")]
    pub checkpoint: OsString,
    /// Absolute path to list, with everything below it [default: everything]
    pub path: Option<PathBuf>,
    #[command(flatten)]
    pub time: AtArg,
    /// Show mode, owner, size and time too
    #[arg(short, long)]
    pub long: bool,
}

#[derive(Debug, Args)]
pub struct FindArgs {
    /// Pattern for a name, as in '*.jpg'. With a / in it, it is for the whole path
    pub pattern: String,
    /// Backup to search [default: all]
    #[arg(long, value_name = "CP", conflicts_with = "moments", value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    #[command(flatten)]
    pub with: MomentsArg,
}

#[derive(Debug, Args)]
pub struct VersionsArgs {
    /// Path of the file. It need not exist any more
    pub path: PathBuf,
    /// List each version that a moment of a continuous source has, also in a pipe and with --json
    #[arg(long)]
    pub moments: bool,
}

#[derive(Debug, Args)]
pub struct DiffArgs {
    /// First backup: latest, its number, its id, the beginning of its id, or a time. CP:PATH names a path in it
    pub from: OsString,
    /// Second backup, named in the same way. Two different paths are compared with each other
    pub to: OsString,
    /// Absolute path to compare, with everything below it [default: everything]
    pub path: Option<PathBuf>,
    #[command(flatten)]
    pub with: MomentsArg,
}

#[derive(Debug, Args)]
pub struct CatArgs {
    /// Backup: latest, its number, its id or the beginning of its id. CP:PATH names a path in it. A path alone is in
    /// the newest backup
    pub checkpoint: OsString,
    /// Absolute path of the file, unless it is given as CP:PATH
    pub path: Option<PathBuf>,
    #[command(flatten)]
    pub time: AtArg,
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("destination").args(["to", "in_place", "into"])))]
pub struct RestoreArgs {
    /// Backup: latest, its number, its id or the beginning of its id. CP:PATH names a path in it. A file alone comes from
    /// the newest backup that has it, and goes back to its place unless --to is given
    #[arg(value_name = "CHECKPOINT|FILE")]
    pub checkpoint: OsString,
    /// Absolute paths to restore, with everything below them [default: everything]
    pub paths: Vec<PathBuf>,
    /// Restore into this folder. Each file gets its full original path there; with CP:PATH, only the part below PATH
    #[arg(long, value_name = "DIR", conflicts_with = "in_place")]
    pub to: Option<PathBuf>,
    /// Restore to the original paths. Files that are already right are left alone
    #[arg(long)]
    pub in_place: bool,
    /// Show for each path what would happen. Changes nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub time: AtArg,
    /// Restore only what matches this pattern (repeatable)
    #[arg(long, value_name = "GLOB")]
    pub include: Vec<String>,
    /// Leave out what matches this pattern (repeatable)
    #[arg(long, value_name = "GLOB")]
    pub exclude: Vec<String>,
    /// Load a stored server, database, volume or machine into a new one, as in postgres://main/shop_old or vm://web2. Or
    /// write a stored disk onto a device or file: one that holds data needs --overwrite always
    #[arg(long, value_name = "DESTINATION", conflicts_with_all = ["include", "exclude", "delete", "owners_by_name", "numeric_owners", "verify", "dry_run"], value_parser = super::values::source)]
    pub into: Option<String>,
    /// Keep only this table or collection in the new database
    #[arg(long, value_name = "TABLE", requires = "into", conflicts_with_all = ["to", "in_place"])]
    pub table: Option<String>,
    /// Condition for replacing a file that is there [default: its content differs]
    #[arg(long, value_name = "WHEN")]
    pub overwrite: Option<OverwriteWhen>,
    /// Put aside what is in the restored folders but not in the backup
    #[arg(long)]
    pub delete: bool,
    /// Restore to the system's disk what was on another disk, although that one is not mounted. Without this, the
    /// restore is refused
    #[arg(long, help_heading = EXPERTS, requires = "in_place")]
    pub allow_other_disk: bool,
    /// Keep set-uid bits, capabilities and device files in the files of other devices too
    #[arg(long, help_heading = EXPERTS)]
    pub as_stored: bool,
    /// Match all users and groups by name, also those of services and containers [default: only personal accounts]
    #[arg(long)]
    pub owners_by_name: bool,
    /// Keep the stored numbers of all users and groups
    #[arg(long, conflicts_with = "owners_by_name")]
    pub numeric_owners: bool,
    /// Read the restored files again and compare them
    #[arg(long)]
    pub verify: bool,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    /// Backup and source, as in latest:postgres://main
    #[arg(value_name = "CP:SOURCE")]
    pub stored: OsString,
    /// New or empty folder for the copy. It stays afterwards
    pub dir: PathBuf,
    #[command(flatten)]
    pub time: AtArg,
}

/// When a restore replaces a file that is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OverwriteWhen {
    /// If the content differs. The old file is not kept. Use this on a full disk
    Always,
    /// If the size or time differs. The content is not compared
    IfChanged,
    /// If the stored file is newer
    IfNewer,
    /// Never. Only missing files are restored
    Never,
}

#[derive(Debug, Args)]
pub struct MountArgs {
    /// Empty folder to mount on
    pub dir: PathBuf,
    /// Show only this backup, directly in the folder: latest, its number, its id or the beginning of its id [default:
    /// all]
    #[arg(long, value_name = "CP", value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    #[command(flatten)]
    pub time: AtArg,
    #[command(flatten)]
    pub with: MomentsArg,
    /// Let other users of this device in. Each sees what modes and ACLs allow
    #[arg(long)]
    pub allow_other: bool,
}

/// The options of `recover` that make or change a home, or choose among heads.
const NOT_WITH_KEPT: [&str; 9] =
    ["in_place", "state_only", "salvage", "head", "node_name", "finish", "rest", "give_up", "yes"];

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Target of the lost zone: a path, file:///path, s3://host/bucket/folder, … Leave it out to continue an
    /// interrupted recovery
    #[arg(long, value_name = "URL")]
    pub target: Option<String>,
    /// JSON file with the target's credentials. It must be readable by you only (docs/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Only show what can be recovered: the zone, its devices and sources, and how long it takes. Nothing is written
    #[arg(long, requires = "target", conflicts_with_all = ["to", "in_place", "state_only", "only", "finish"])]
    pub list: bool,
    /// Restore the files to their original paths. Files that are already right are left alone
    #[arg(long)]
    pub in_place: bool,
    /// Restore the files into this folder
    #[arg(long, value_name = "DIR", conflicts_with = "in_place")]
    pub to: Option<PathBuf>,
    /// Absolute path to restore in this run, with everything below it (repeatable). Use this for what you need first
    #[arg(long, value_name = "PATH")]
    pub only: Vec<PathBuf>,
    /// Bring back what `zoneward status` lists as not back yet: applications, databases, machines, mirrors, buckets and
    /// people. A person is asked once, a script is not [default: all that this device can bring back]
    #[arg(long, value_name = "NAME", num_args = 0.., conflicts_with_all = ["target", "to", "in_place", "state_only", "only", "finish", "checkpoint"], value_parser = super::values::source)]
    pub rest: Option<Vec<String>>,
    /// End the recovery, so that backups run again. Use this when the files are back where they belong
    #[arg(long, conflicts_with_all = ["target", "to", "in_place", "state_only", "only"])]
    pub finish: bool,
    /// File with the owner's key, or with the text from the third sheet of the recovery kit. Use it if no target has a
    /// whole key file [default: the target's]
    #[arg(long, help_heading = EXPERTS, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Zone to recover: the beginning of its folder's name in zones/. Use it if your keys open several zones on the
    /// target
    #[arg(long, value_name = "ALIAS", value_parser = super::values::lower)]
    pub zone: Option<String>,
    /// Name of this device [default: the one given with --as, else its host name]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Lost device whose sources this one takes. Needed if several devices had the same path
    #[arg(long = "as", value_name = "DEVICE")]
    pub replaces: Option<String>,
    /// Newest head code that you noted from the details of `zoneward status`. An older state or another history is refused
    #[arg(long, help_heading = EXPERTS, value_name = "CODE", value_parser = super::values::lower)]
    pub head: Option<String>,
    /// Take the state that this target shows, whatever other targets show
    #[arg(long, help_heading = EXPERTS)]
    pub only_this_target: bool,
    /// Leave out the backups that a device made without the others. Use this if a thief had such a device
    #[arg(long, help_heading = EXPERTS)]
    pub no_side: bool,
    /// Bring back only the zone's state. Use this to look around before you restore files
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = ["to", "in_place"])]
    pub state_only: bool,
    /// Take the files straight from the sectors, and make no home. Use this if the zone's system data is destroyed
    #[arg(long, help_heading = EXPERTS, requires_all = ["target", "to"], conflicts_with_all = ["in_place", "state_only", "list", "only", "checkpoint", "head"])]
    pub salvage: bool,
    /// List the deleted backups that a target server or a locked bucket still keeps, or restore one with --to. Neither
    /// the target nor this home is changed
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = NOT_WITH_KEPT)]
    pub kept: bool,
    /// With --kept: take the target as it was at this time, as in 'yesterday 18:00' or '2h ago'
    #[arg(long, value_name = "TIME", requires = "kept", conflicts_with_all = NOT_WITH_KEPT, value_parser = zoneward_ops::text::time_input::parse)]
    pub at: Option<u64>,
    /// Backup to restore: latest, its number, its id or the beginning of its id
    #[arg(long, value_name = "CP", default_value = "latest", value_parser = super::values::lower)]
    pub checkpoint: String,
    /// Read the restored files again and compare them
    #[arg(long)]
    pub verify: bool,
    /// Keep set-uid bits, capabilities and device files in the files of other devices too
    #[arg(long, help_heading = EXPERTS)]
    pub as_stored: bool,
    /// Match all users and groups by name, also those of services and containers [default: only personal accounts]
    #[arg(long)]
    pub owners_by_name: bool,
    /// Keep the stored numbers of all users and groups
    #[arg(long, conflicts_with = "owners_by_name")]
    pub numeric_owners: bool,
    /// Address of the page that shows the progress, on this device only. It is served if the output is a terminal. Use off
    /// to turn it off [default: 127.0.0.1:7440, or any free port]
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_API")]
    pub api: Option<String>,
    /// Take these off the list of what is not back yet. Their backups stay
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with_all = ["target", "to", "in_place", "state_only", "only", "finish", "checkpoint", "rest"], value_parser = super::values::source)]
    pub give_up: Vec<String>,
    /// Bring the rest back after the files, without the question. This runs the commands that the lost device had allowed
    #[arg(long, conflicts_with_all = ["to", "state_only", "only", "list", "finish", "give_up"])]
    pub yes: bool,
}
