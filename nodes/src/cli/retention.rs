//! Arguments of the commands that keep and forget checkpoints.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use zoneward_backup::repack::MAX_WASTE;

/// Rules that keep checkpoints. Each is a reason to keep one.
#[derive(Clone, Debug, Default, Args)]
pub struct KeepArgs {
    /// Keep the newest N checkpoints of each source
    #[arg(short = 'l', long, value_name = "N")]
    pub keep_last: Option<u32>,
    /// For the last N hours that have a checkpoint, keep the newest of each hour
    #[arg(short = 'H', long, value_name = "N")]
    pub keep_hourly: Option<u32>,
    /// For the last N days that have a checkpoint, keep the newest of each day
    #[arg(short = 'd', long, value_name = "N")]
    pub keep_daily: Option<u32>,
    /// For the last N weeks that have a checkpoint, keep the newest of each week
    #[arg(short = 'w', long, value_name = "N")]
    pub keep_weekly: Option<u32>,
    /// For the last N months that have a checkpoint, keep the newest of each month
    #[arg(short = 'm', long, value_name = "N")]
    pub keep_monthly: Option<u32>,
    /// For the last N years that have a checkpoint, keep the newest of each year
    #[arg(short = 'y', long, value_name = "N")]
    pub keep_yearly: Option<u32>,
    /// Keep all checkpoints within this duration of the newest one: 30d, 12h, …
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
    pub keep_within: Option<u32>,
    /// Keep all checkpoints with this tag (repeatable)
    #[arg(long, value_name = "TAG")]
    pub keep_tag: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ForgetArgs {
    /// Checkpoints to forget: numbers, ranges such as 7..90, ids or id prefixes [default: all that the retention policy
    /// does not keep]
    #[arg(conflicts_with = "KeepArgs", value_parser = super::values::lower)]
    pub checkpoints: Vec<String>,
    /// Forget only the versions of this source: its path, NODE:PATH or id. All other sources keep theirs
    #[arg(long, value_name = "SOURCE")]
    pub source: Option<OsString>,
    /// Forget the checkpoints. Without this, they are only listed
    #[arg(long)]
    pub apply: bool,
    #[command(flatten)]
    pub keep: KeepArgs,
    /// Forget the older half of each source's checkpoints, to free space. Checkpoints that the retention policy keeps
    /// by tag are still kept
    #[arg(long, conflicts_with_all = ["KeepArgs", "checkpoints", "source"])]
    pub older_half: bool,
    /// After an upgrade: forget the versions that are kept only because a removed source shares their checkpoints, and
    /// let the retention policy do that from now on
    #[arg(long, conflicts_with_all = ["KeepArgs", "checkpoints", "source", "older_half"])]
    pub separate_sources: bool,
    /// Confirm as the owner (asks for the passphrase). Required to delete a large amount at once, or the last verified
    /// checkpoint of a source
    #[arg(long, requires = "apply")]
    pub owner: bool,
    /// Skip the grace period, during which `undelete` can bring them back. Asks for the owner's passphrase
    #[arg(long, requires = "apply")]
    pub now: bool,
}

#[derive(Debug, Args)]
pub struct UndeleteArgs {
    /// Checkpoints to undelete: numbers, ranges such as 7..90, ids or id prefixes
    #[arg(required = true, value_parser = super::values::lower)]
    pub checkpoints: Vec<String>,
    /// Undelete only the versions of this source: its path, NODE:PATH or id
    #[arg(long, value_name = "SOURCE")]
    pub source: Option<OsString>,
}

#[derive(Debug, Args)]
pub struct EraseArgs {
    /// Files, folders or sources to erase: PATH or NODE:PATH
    #[arg(required_unless_present_any = ["status", "undo"])]
    pub paths: Vec<PathBuf>,
    /// Exclude the paths, and erase them after the grace period (asks for the passphrase). Without this, only show what
    /// would be erased
    #[arg(long)]
    pub apply: bool,
    /// Skip the grace period. This cannot be undone
    #[arg(long, requires = "apply")]
    pub now: bool,
    /// Show how far each erasure is, on each target. Exits with 3 while one is not complete
    #[arg(long, conflicts_with_all = ["paths", "apply", "undo"])]
    pub status: bool,
    /// Cancel the erasure of these paths during its grace period [default: all erasures]
    #[arg(long, conflicts_with = "apply")]
    pub undo: bool,
}

#[derive(Debug, Args)]
pub struct TagArgs {
    /// Checkpoints: latest, numbers, ids or id prefixes
    #[arg(required = true, value_parser = super::values::lower)]
    pub checkpoints: Vec<String>,
    /// Tag to add (repeatable)
    #[arg(long, value_name = "TAG")]
    pub add: Vec<String>,
    /// Tag to remove (repeatable)
    #[arg(long, value_name = "TAG")]
    pub remove: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum RetentionCommand {
    /// Show the retention policy and what it currently keeps
    Show,
    /// Set the retention policy, replacing the old one. After each backup, the zone forgets the checkpoints that the
    /// policy does not keep
    Set {
        #[command(flatten)]
        keep: KeepArgs,
        /// Set the policy of this source only: its path, NODE:PATH or id
        #[arg(long, value_name = "SOURCE", conflicts_with_all = ["keep_moments", "prune", "grace"])]
        source: Option<OsString>,
        /// Let the source use the zone's policy again
        #[arg(long, requires = "source", conflicts_with = "KeepArgs")]
        inherit: bool,
        /// Keep every version of the source, whatever the zone's policy is
        #[arg(long, requires = "source", conflicts_with_all = ["KeepArgs", "inherit"])]
        keep_all: bool,
        /// How long to keep every recovery point of a continuous source. The rest of the policy is unchanged
        /// [initially: 7d]
        #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
        keep_moments: Option<u32>,
        /// With auto, prune the data of forgotten checkpoints automatically. Requires this release on every node
        /// [initially: off]
        #[arg(long, value_name = "auto|off")]
        prune: Option<PruningArg>,
        /// Grace period during which `undelete` can bring back forgotten checkpoints [initially: 7d]
        #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
        grace: Option<u32>,
        /// Confirm as the owner (asks for the passphrase). Required to shorten the grace period. Without the
        /// passphrase, a previous policy that keeps more still applies for 30 days
        #[arg(long)]
        owner: bool,
    },
    /// Remove the zone's retention policy. Sources without their own then keep all checkpoints
    Clear,
}

/// Whether the zone prunes by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PruningArg {
    Auto,
    Off,
}

/// The rules of a new zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RetentionArg {
    Standard,
    None,
}

#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Unused data to tolerate, in percent of the data that is kept. A higher value means less repacking
    #[arg(long, value_name = "PERCENT", default_value_t = MAX_WASTE, value_parser = zoneward_ops::text::units::parse_whole_percent::<0>)]
    pub max_waste: u8,
    /// Free the space. Without this, only show what would be freed
    #[arg(long)]
    pub apply: bool,
    /// Confirm as the owner (asks for the passphrase). Required to delete more than 30 % of all data
    #[arg(long, requires = "apply")]
    pub owner: bool,
    /// Instead, delete unreferenced sectors (asks for the passphrase). --apply marks them, and deletes them when you
    /// run it again after the grace period
    #[arg(long, conflicts_with = "max_waste")]
    pub unreferenced: bool,
    /// Keep the sectors that --unreferenced has marked for deletion
    #[arg(long, requires = "unreferenced", conflicts_with = "apply")]
    pub cancel: bool,
}
