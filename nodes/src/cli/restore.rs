//! Commands that look into backups and bring files back.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use super::EXPERTS;

#[derive(Debug, Args)]
pub struct CheckpointsArgs {
    /// Show only the newest N checkpoints
    #[arg(long, value_name = "N")]
    pub last: Option<usize>,
    /// Show only checkpoints that contain this source
    #[arg(long, value_name = "PATH")]
    pub source: Option<PathBuf>,
    /// Show only checkpoints with this tag
    #[arg(long, value_name = "TAG")]
    pub tag: Option<String>,
    /// Show forgotten checkpoints that `undelete` can still bring back
    #[arg(long)]
    pub forgotten: bool,
}

#[derive(Debug, Args)]
pub struct AtArg {
    /// Use the state at this point in time, such as '2026-12-17 21:04:30', 'yesterday 18:00' or '2h ago'. A date means
    /// the end of that day. For a source that is not continuous, the last checkpoint before that time is used
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::time_input::parse)]
    pub at: Option<u64>,
}

#[derive(Debug, Args)]
pub struct MomentsArg {
    /// Include the recovery points of continuous sources, even in a pipe or with --json
    #[arg(long)]
    pub moments: bool,
}

#[derive(Debug, Args)]
pub struct LsArgs {
    /// Checkpoint: latest, a number, an id or an id prefix. CP:PATH selects a path in it. A path alone refers to the
    /// newest checkpoint
    #[arg(default_value = "latest")]
    pub checkpoint: OsString,
    /// Absolute path to list, with everything below it [default: everything]
    pub path: Option<PathBuf>,
    #[command(flatten)]
    pub time: AtArg,
    /// Also show mode, owner, size and time
    #[arg(short, long)]
    pub long: bool,
}

#[derive(Debug, Args)]
pub struct FindArgs {
    /// File name pattern, such as '*.jpg'. A pattern that contains / is matched against the full path
    pub pattern: String,
    /// Checkpoint to search [default: all]
    #[arg(long, value_name = "CP", conflicts_with = "moments", value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    #[command(flatten)]
    pub with: MomentsArg,
}

#[derive(Debug, Args)]
pub struct VersionsArgs {
    /// Path of the file. It need not exist any more
    pub path: PathBuf,
    /// List every version in the recovery points of a continuous source, even in a pipe or with --json
    #[arg(long)]
    pub moments: bool,
}

#[derive(Debug, Args)]
pub struct DiffArgs {
    /// First checkpoint: latest, a number, an id, an id prefix or a time. CP:PATH selects a path in it
    pub from: OsString,
    /// Second checkpoint, in the same form. If the two paths differ, they are compared with each other [default:
    /// show how the first one differs from the previous version]
    pub to: Option<OsString>,
    /// Absolute path to compare, with everything below it [default: everything]
    pub path: Option<PathBuf>,
    #[command(flatten)]
    pub with: MomentsArg,
}

#[derive(Debug, Args)]
pub struct CatArgs {
    /// Checkpoint: latest, a number, an id or an id prefix. CP:PATH selects a path in it. A path alone refers to the
    /// newest checkpoint
    pub checkpoint: OsString,
    /// Absolute path of the file, unless it is given as CP:PATH
    pub path: Option<PathBuf>,
    #[command(flatten)]
    pub time: AtArg,
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("destination").args(["to", "in_place", "into"])))]
pub struct RestoreArgs {
    /// Checkpoint: latest, a number, an id or an id prefix. CP:PATH selects a path in it. A file alone is restored from
    /// the newest checkpoint that contains it, to its original path unless --to is given
    #[arg(value_name = "CHECKPOINT|FILE")]
    pub checkpoint: OsString,
    /// Absolute paths to restore, with everything below them [default: everything]
    pub paths: Vec<PathBuf>,
    /// Restore into this folder. Each file keeps its full original path below it; with CP:PATH, only the part below
    /// PATH
    #[arg(long, value_name = "DIR", conflicts_with = "in_place")]
    pub to: Option<PathBuf>,
    /// Restore to the original paths. Files that already match are skipped
    #[arg(long)]
    pub in_place: bool,
    /// Show what would happen to each path. Changes nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub time: AtArg,
    /// Restore only paths that match this pattern (repeatable)
    #[arg(long, value_name = "GLOB")]
    pub include: Vec<String>,
    /// Exclude paths that match this pattern (repeatable)
    #[arg(long, value_name = "GLOB")]
    pub exclude: Vec<String>,
    /// Restore a server, database, volume or virtual machine into a new one, such as postgres://main/shop_old or
    /// vm://web2. Or write a disk to a block device or file: if that contains data, --overwrite always is required
    #[arg(long, value_name = "DESTINATION", conflicts_with_all = ["include", "exclude", "delete", "owners_by_name", "numeric_owners", "verify", "dry_run"], value_parser = super::values::source)]
    pub into: Option<String>,
    /// Keep only this table or collection in the new database
    #[arg(long, value_name = "TABLE", requires = "into", conflicts_with_all = ["to", "in_place"])]
    pub table: Option<String>,
    /// When to overwrite an existing file [default: if its content differs]
    #[arg(long, value_name = "WHEN")]
    pub overwrite: Option<OverwriteWhen>,
    /// Move aside files in the restored folders that are not in the checkpoint
    #[arg(long)]
    pub delete: bool,
    /// Restore to the system disk even if the files came from another disk that is not mounted. By default this is
    /// refused
    #[arg(long, help_heading = EXPERTS, requires = "in_place")]
    pub allow_other_disk: bool,
    /// Keep set-uid bits, capabilities and device files, even in files from other nodes
    #[arg(long, help_heading = EXPERTS)]
    pub as_stored: bool,
    /// Match all users and groups by name, including those of services and containers [default: only personal accounts]
    #[arg(long)]
    pub owners_by_name: bool,
    /// Keep the stored numeric ids of all users and groups
    #[arg(long, conflicts_with = "owners_by_name")]
    pub numeric_owners: bool,
    /// Verify the restored files by reading them again
    #[arg(long)]
    pub verify: bool,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    /// Checkpoint and source, such as latest:postgres://main
    #[arg(value_name = "CP:SOURCE")]
    pub stored: OsString,
    /// New or empty folder for the test instance. It is kept afterwards
    pub dir: PathBuf,
    #[command(flatten)]
    pub time: AtArg,
}

/// When a restore replaces a file that is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OverwriteWhen {
    /// If the content differs, without keeping the old file. Use this when the disk is full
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
    /// Mount only this checkpoint, at the top of the folder: latest, a number, an id or an id prefix [default: all]
    #[arg(long, value_name = "CP", value_parser = super::values::lower)]
    pub checkpoint: Option<String>,
    #[command(flatten)]
    pub time: AtArg,
    #[command(flatten)]
    pub with: MomentsArg,
    /// Allow other users of this node to access the mount. File modes and ACLs apply
    #[arg(long)]
    pub allow_other: bool,
}

/// The options of `recover` that make or change a home, or choose among heads.
const NOT_WITH_KEPT: [&str; 9] =
    ["in_place", "state_only", "salvage", "head", "node_name", "finish", "rest", "give_up", "yes"];

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Target of the lost zone: a path, file:///path, s3://host/bucket/folder, … Omit it to resume an interrupted
    /// recovery
    #[arg(long, value_name = "URL")]
    pub target: Option<String>,
    /// JSON file with the target's credentials. It must be readable only by you (docs/targets/targets.md)
    #[arg(long, env = "ZONEWARD_CREDENTIALS_FILE", value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Only show what can be recovered: the zone, its nodes and sources, and how long it would take. Nothing is written
    #[arg(long, requires = "target", conflicts_with_all = ["to", "in_place", "state_only", "only", "finish"])]
    pub list: bool,
    /// Restore the files to their original paths. Files that already match are skipped
    #[arg(long)]
    pub in_place: bool,
    /// Restore the files into this folder
    #[arg(long, value_name = "DIR", conflicts_with = "in_place")]
    pub to: Option<PathBuf>,
    /// Absolute path to restore in this run, with everything below it (repeatable). Use this for what you need first
    #[arg(long, value_name = "PATH")]
    pub only: Vec<PathBuf>,
    /// Restore what `zoneward status` lists as not yet restored: applications, databases, machines, mirrors, buckets
    /// and people. Asks once for confirmation, except in scripts [default: everything that this node can restore]
    #[arg(long, value_name = "NAME", num_args = 0.., conflicts_with_all = ["target", "to", "in_place", "state_only", "only", "finish", "checkpoint"], value_parser = super::values::source)]
    pub rest: Option<Vec<String>>,
    /// Finish the recovery, so that backups resume. Use this once the files are restored to their proper paths
    #[arg(long, conflicts_with_all = ["target", "to", "in_place", "state_only", "only"])]
    pub finish: bool,
    /// File with the owner's key, or with the text from the third sheet of the recovery kit. Use it if no target has an
    /// intact key file [default: the key file on the target]
    #[arg(long, help_heading = EXPERTS, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Zone to recover: a prefix of its folder name in zones/. Use it if your keys unlock several zones on the target
    #[arg(long, value_name = "ALIAS", value_parser = super::values::lower)]
    pub zone: Option<String>,
    /// Name of this node [default: the name given with --as, otherwise the host name]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Lost node whose sources this node takes over. Required if several nodes had the same path
    #[arg(long = "as", value_name = "NODE")]
    pub replaces: Option<String>,
    /// Code of the newest head record, as you noted it from the details of `zoneward status`. An older state or a
    /// different history is rejected
    #[arg(long, help_heading = EXPERTS, value_name = "CODE", value_parser = super::values::lower)]
    pub head: Option<String>,
    /// Use the zone metadata on this target, regardless of what other targets have
    #[arg(long, help_heading = EXPERTS)]
    pub only_this_target: bool,
    /// Skip offline backups, which a node made while it could not reach the others. Use this if such a node was stolen
    #[arg(long, help_heading = EXPERTS)]
    pub no_side: bool,
    /// Recover only the zone metadata. Use this to browse before you restore files
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = ["to", "in_place"])]
    pub state_only: bool,
    /// Extract the files directly from the sectors, without creating a state directory. Use this if the zone metadata
    /// is destroyed
    #[arg(long, help_heading = EXPERTS, requires_all = ["target", "to"], conflicts_with_all = ["in_place", "state_only", "list", "only", "checkpoint", "head"])]
    pub salvage: bool,
    /// List deleted checkpoints that a target server or a locked bucket still retains, or restore one with --to.
    /// Neither the target nor the state directory is changed
    #[arg(long, help_heading = EXPERTS, conflicts_with_all = NOT_WITH_KEPT)]
    pub kept: bool,
    /// With --kept: read the target as it was at this time, such as 'yesterday 18:00' or '2h ago'
    #[arg(long, value_name = "TIME", requires = "kept", conflicts_with_all = NOT_WITH_KEPT, value_parser = zoneward_ops::text::time_input::parse)]
    pub at: Option<u64>,
    /// Checkpoint to restore: latest, a number, an id or an id prefix
    #[arg(long, value_name = "CP", default_value = "latest", value_parser = super::values::lower)]
    pub checkpoint: String,
    /// Verify the restored files by reading them again
    #[arg(long)]
    pub verify: bool,
    /// Keep set-uid bits, capabilities and device files, even in files from other nodes
    #[arg(long, help_heading = EXPERTS)]
    pub as_stored: bool,
    /// Match all users and groups by name, including those of services and containers [default: only personal accounts]
    #[arg(long)]
    pub owners_by_name: bool,
    /// Keep the stored numeric ids of all users and groups
    #[arg(long, conflicts_with = "owners_by_name")]
    pub numeric_owners: bool,
    /// Local address to serve the progress page on. It is served if the output is a terminal. Use off to disable it
    /// [default: 127.0.0.1:7440, or any free port]
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_API")]
    pub api: Option<String>,
    /// Remove these from the list of items not yet restored. Their checkpoints are kept
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with_all = ["target", "to", "in_place", "state_only", "only", "finish", "checkpoint", "rest"], value_parser = super::values::source)]
    pub give_up: Vec<String>,
    /// After the files, restore everything else without confirmation. This runs the commands that were allowed on the
    /// lost node
    #[arg(long, conflicts_with_all = ["to", "state_only", "only", "list", "finish", "give_up"])]
    pub yes: bool,
}
