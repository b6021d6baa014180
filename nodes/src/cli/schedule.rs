//! `schedule`: when the zone backs itself up, and what that may use.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// List schedules with their next run, conditions and limits
    Ls,
    /// Add a schedule, or change one
    Set(ScheduleArgs),
    /// Remove a schedule. Its checkpoints are kept
    Remove {
        /// Name of the schedule
        name: String,
    },
    /// Set when scheduled work has to wait, and when a node counts as idle
    Conditions(ConditionArgs),
    /// Set how often stored copies are audited, and when an unreachable copy counts as lost
    Audits(AuditArgs),
    /// Limit bandwidth and CPU use during certain hours of the day. Pass only --window to remove the limits of that
    /// window
    Limit(LimitArgs),
}

/// What a scheduled checkpoint stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ScheduleKindArg {
    Full,
    Incremental,
    Differential,
    Drill,
}

/// Whether scheduled work may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PermitArg {
    Skip,
    Run,
}

#[derive(Debug, Args)]
pub struct ScheduleArgs {
    /// Name of the schedule
    #[arg(default_value = "daily")]
    pub name: String,
    /// Cron expression: minute, hour, day of the month, month, day of the week. '30 2 * * *' is 2:30 each night [in a
    /// new schedule: '0 1 * * *']
    #[arg(long, value_name = "LINE")]
    pub cron: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin. Use local for the leader node's time zone [in a new schedule:
    /// local]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Time window in which the backup may start, such as 22:00-06:00. Use any to remove the window
    #[arg(long, value_name = "FROM-TO")]
    pub window: Option<String>,
    /// Path or id of a source to back up (repeatable). Use all for every source [in a new schedule: all]
    #[arg(long, value_name = "SOURCE", value_parser = super::values::source)]
    pub source: Vec<String>,
    /// Type of backup, or drill to verify the backups of databases and virtual machines [in a new schedule:
    /// incremental]
    #[arg(long, value_name = "KIND")]
    pub kind: Option<ScheduleKindArg>,
    /// Back up sources with a priority below 0 last, in a separate backup [in a new schedule: yes]
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub important_first: Option<bool>,
    /// Node that runs the drills. Use '' for each source's own node [in a new schedule: each source's own node]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Maximum number of minutes to wait for the nodes to be idle [in a new schedule: 0]
    #[arg(long, value_name = "MIN", value_parser = super::between::<u32>(0, 10_080))]
    pub idle_wait: Option<u32>,
    /// Pause the schedule until --resume
    #[arg(long, conflicts_with = "resume")]
    pub pause: bool,
    /// Resume the schedule
    #[arg(long)]
    pub resume: bool,
}

#[derive(Debug, Args)]
pub struct ConditionArgs {
    /// Skip or run scheduled work on battery [initially: skip]
    #[arg(long, value_name = "skip|run")]
    pub battery: Option<PermitArg>,
    /// Skip or run scheduled work on a metered network [initially: skip]
    #[arg(long, value_name = "skip|run")]
    pub metered: Option<PermitArg>,
    /// Highest CPU use by other programs, in percent of all cores, at which a node counts as idle [initially: 50]
    #[arg(long, value_name = "PERCENT", value_parser = zoneward_ops::text::units::parse_whole_percent::<0>)]
    pub idle_load: Option<u8>,
    /// Highest I/O wait, in percent of the time, at which a node counts as idle [initially: 20]
    #[arg(long, value_name = "PERCENT", value_parser = zoneward_ops::text::units::parse_whole_percent::<0>)]
    pub idle_io: Option<u8>,
}

/// Times are a number and a unit, as in 7d, 12h, 30min or 90s.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// How often to check a sample of each copy (16 random MiB), such as 7d or 12h [initially: 7d]
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
    pub every: Option<u32>,
    /// How often to read each copy in full. Use never to disable this [initially: 30d]
    #[arg(long, value_name = "TIME|never", value_parser = zoneward_ops::text::units::parse_time_or_never)]
    pub read_all: Option<u32>,
    /// How often to read each copy on an s3:// target in full. Downloads from S3 often cost money. Use never to disable
    /// this [initially: 180d]
    #[arg(long, value_name = "TIME|never", value_parser = zoneward_ops::text::units::parse_time_or_never)]
    pub read_all_s3: Option<u32>,
    /// Time after which a copy counts as lost if its target has failed to respond three times [initially: 24h]
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
    pub silence: Option<u32>,
    /// Reset the intervals to their defaults. An off-site target's default audit budget can lengthen the default
    /// intervals, but not those that you set
    #[arg(long)]
    pub reset: bool,
}

#[derive(Debug, Args)]
pub struct LimitArgs {
    /// Time window, such as 08:00-18:00. 00:00-24:00 is the whole day
    #[arg(long, value_name = "FROM-TO", required_unless_present = "clear")]
    pub window: Option<String>,
    /// Upload limit for each node in bytes per second, such as 5MiB
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::text::units::parse_rate)]
    pub upload: Option<u64>,
    /// Download limit for each node in bytes per second. It also applies to restores
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::text::units::parse_rate)]
    pub download: Option<u64>,
    /// CPU limit for each node, in percent of all its cores
    #[arg(long, value_name = "PERCENT", value_parser = zoneward_ops::text::units::parse_whole_percent::<1>)]
    pub cpu: Option<u8>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["window", "upload", "download", "cpu"])]
    pub clear: bool,
}
