//! `schedule`: when the zone backs itself up, and what that may use.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// List schedules with their next time, conditions and limits
    Ls,
    /// Add a schedule, or change one
    Set(ScheduleArgs),
    /// Remove a schedule. Its backups stay
    Remove {
        /// Name of the schedule
        name: String,
    },
    /// Set when scheduled work has to wait, and when a device counts as idle
    Conditions(ConditionArgs),
    /// Set how often stored copies are checked, and when a silent one counts as lost
    Audits(AuditArgs),
    /// Limit uploads, downloads and CPU use in some hours of the day. Give only --window to remove its limit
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
    /// Time of the backup: minute, hour, day of the month, month, day of the week. '30 2 * * *' is 2:30 each night [in
    /// a new schedule: '0 1 * * *']
    #[arg(long, value_name = "LINE")]
    pub cron: Option<String>,
    /// Time zone of the schedule, as in Europe/Berlin. Use local for that of the leading device [in a new schedule:
    /// local]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Hours in which the backup may begin, as in 22:00-06:00. Use any to remove the window
    #[arg(long, value_name = "FROM-TO")]
    pub window: Option<String>,
    /// Path or id of a source to back up (repeatable). Use all for every source [in a new schedule: all]
    #[arg(long, value_name = "SOURCE", value_parser = super::values::source)]
    pub source: Vec<String>,
    /// Kind of backup, or drill to prove the backups of databases and machines [in a new schedule: incremental]
    #[arg(long, value_name = "KIND")]
    pub kind: Option<ScheduleKindArg>,
    /// Back up sources with a priority below 0 after the others, in a backup of their own [in a new schedule: yes]
    #[arg(long, value_name = "yes|no", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = clap::builder::BoolishValueParser::new())]
    pub important_first: Option<bool>,
    /// Device that makes the drills. Use '' for each source's own [in a new schedule: each source's own]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Minutes to wait at most until the devices are idle [in a new schedule: 0]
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
    /// Percent of its cores that other programs may use while a device counts as idle [initially: 50]
    #[arg(long, value_name = "PERCENT", value_parser = zoneward_ops::text::units::parse_whole_percent::<0>)]
    pub idle_load: Option<u8>,
    /// Percent of the time that programs may wait for disks while a device counts as idle [initially: 20]
    #[arg(long, value_name = "PERCENT", value_parser = zoneward_ops::text::units::parse_whole_percent::<0>)]
    pub idle_io: Option<u8>,
}

/// Times are a number and a unit, as in 7d, 12h, 30min or 90s.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Time in which a part of each copy (16 random MiB) is checked once, as in 7d or 12h [initially: 7d]
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
    pub every: Option<u32>,
    /// Time in which each copy is read once in full. Use never to turn this off [initially: 30d]
    #[arg(long, value_name = "TIME|never", value_parser = zoneward_ops::text::units::parse_time_or_never)]
    pub read_all: Option<u32>,
    /// Time in which each copy on an s3:// target is read once in full. Reading there often costs money. Use never to
    /// turn this off [initially: 180d]
    #[arg(long, value_name = "TIME|never", value_parser = zoneward_ops::text::units::parse_time_or_never)]
    pub read_all_s3: Option<u32>,
    /// Time after which a copy counts as lost if its target did not answer three times [initially: 24h]
    #[arg(long, value_name = "TIME", value_parser = zoneward_ops::text::units::parse_time)]
    pub silence: Option<u32>,
    /// Go back to the initial times. The default budget of a distant target stretches those, and none that you have set
    #[arg(long)]
    pub reset: bool,
}

#[derive(Debug, Args)]
pub struct LimitArgs {
    /// Hours of the day, as in 08:00-18:00. 00:00-24:00 is the whole day
    #[arg(long, value_name = "FROM-TO", required_unless_present = "clear")]
    pub window: Option<String>,
    /// Bytes per second that each device may send to targets, as in 5MiB
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::text::units::parse_rate)]
    pub upload: Option<u64>,
    /// Bytes per second that each device may read from targets, also for restores
    #[arg(long, value_name = "SIZE", value_parser = zoneward_ops::text::units::parse_rate)]
    pub download: Option<u64>,
    /// Percent of its cores that each device may use for the work
    #[arg(long, value_name = "PERCENT", value_parser = zoneward_ops::text::units::parse_whole_percent::<1>)]
    pub cpu: Option<u8>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["window", "upload", "download", "cpu"])]
    pub clear: bool,
}
