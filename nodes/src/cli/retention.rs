//! Arguments of the commands that keep and forget checkpoints.

use clap::{Args, Subcommand};
use zoneward_backup::repack::MAX_WASTE;

/// Rules that keep checkpoints. Each is a reason to keep one.
#[derive(Clone, Debug, Default, Args)]
pub struct KeepArgs {
    /// Keep the newest N backups of each source
    #[arg(short = 'l', long, value_name = "N")]
    pub keep_last: Option<u32>,
    /// Keep the newest backup of each of the last N hours that have one
    #[arg(short = 'H', long, value_name = "N")]
    pub keep_hourly: Option<u32>,
    /// Keep the newest backup of each of the last N days that have one
    #[arg(short = 'd', long, value_name = "N")]
    pub keep_daily: Option<u32>,
    /// Keep the newest backup of each of the last N weeks that have one
    #[arg(short = 'w', long, value_name = "N")]
    pub keep_weekly: Option<u32>,
    /// Keep the newest backup of each of the last N months that have one
    #[arg(short = 'm', long, value_name = "N")]
    pub keep_monthly: Option<u32>,
    /// Keep the newest backup of each of the last N years that have one
    #[arg(short = 'y', long, value_name = "N")]
    pub keep_yearly: Option<u32>,
    /// Keep all backups younger than this, counted from the newest: 30d, 12h, …
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
    pub keep_within: Option<u32>,
    /// Keep all backups with this tag (repeatable)
    #[arg(long, value_name = "TAG")]
    pub keep_tag: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ForgetArgs {
    /// Backups to forget: numbers, ranges such as 7..90, ids or beginnings of ids [default: all that no rule keeps]
    #[arg(conflicts_with = "KeepArgs", value_parser = super::values::lower)]
    pub checkpoints: Vec<String>,
    /// Forget them. Without this, they are only shown
    #[arg(long)]
    pub apply: bool,
    #[command(flatten)]
    pub keep: KeepArgs,
    /// Forget the older half of each source's backups, to make room. Tags that the zone's rules keep still count
    #[arg(long, conflicts_with_all = ["KeepArgs", "checkpoints"])]
    pub older_half: bool,
    /// Confirm as the owner (asks for the passphrase). Needed to delete much at once, or the last verified backup of a
    /// source
    #[arg(long, requires = "apply")]
    pub owner: bool,
    /// Skip the time in which `undelete` can bring them back. Asks for the owner's passphrase
    #[arg(long, requires = "apply")]
    pub now: bool,
}

#[derive(Debug, Args)]
pub struct UndeleteArgs {
    /// Backups to bring back: numbers, ranges such as 7..90, ids or beginnings of ids
    #[arg(required = true, value_parser = super::values::lower)]
    pub checkpoints: Vec<String>,
}

#[derive(Debug, Args)]
pub struct TagArgs {
    /// Backups: latest, numbers, ids or beginnings of ids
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
    /// Show the rules and what they keep now
    Show,
    /// Set the rules. They replace the old ones. After each backup, the zone forgets the backups that no rule keeps
    Set {
        #[command(flatten)]
        keep: KeepArgs,
        /// Time for which every moment of a continuous source is kept. It changes no other rule [initially: 7d]
        #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
        keep_moments: Option<u32>,
        /// With auto, the zone frees the room of forgotten backups by itself. That needs this release on every device
        /// [initially: off]
        #[arg(long, value_name = "auto|off")]
        prune: Option<PruningArg>,
        /// Time in which `undelete` can bring back forgotten backups [initially: 7d]
        #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
        grace: Option<u32>,
        /// Confirm as the owner (asks for the passphrase). Needed to make that time shorter. Without the passphrase,
        /// former rules that keep more still count for 30 days
        #[arg(long)]
        owner: bool,
    },
    /// Remove the rules. All backups are kept then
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
    /// Unneeded data that may stay, in percent of what is kept. With more of it, less has to be written again
    #[arg(long, value_name = "PERCENT", default_value_t = MAX_WASTE, value_parser = zoneward_ops::text::units::parse_whole_percent::<0>)]
    pub max_waste: u8,
    /// Free the space. Without this, it is only shown
    #[arg(long)]
    pub apply: bool,
    /// Confirm as the owner (asks for the passphrase). Needed to delete more than 30 % of all bytes
    #[arg(long, requires = "apply")]
    pub owner: bool,
    /// Free sectors that nothing refers to instead (asks for the passphrase). --apply marks them, and deletes them when you repeat it after the grace period
    #[arg(long, conflicts_with = "max_waste")]
    pub unreferenced: bool,
    /// Keep the sectors that --unreferenced has marked for deletion
    #[arg(long, requires = "unreferenced", conflicts_with = "apply")]
    pub cancel: bool,
}
