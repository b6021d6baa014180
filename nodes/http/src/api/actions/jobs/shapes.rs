//! The request for a job, and a job as clients see it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::health::alarms::{Undo, kept_folders};
use zoneward_ops::text::units::show_path;
use zoneward_sectors::restore::RestoreReport;

use crate::api::queries::alarms::{AlarmView, GoodView};

/// The work of a job. It runs on the answering node. `on` is a checkpoint's number or id, or a time; without it the
/// newest state is used.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
#[schema(as = NewJob)]
pub enum JobAction {
    /// Starts the newest backup of a database or a machine, tests it, and removes it.
    Drill {},
    /// Runs a test instance of a database server until the job is stopped, for a day at most. Then it is removed.
    Start { on: Option<String> },
    /// Loads one table, one database or all into a server. A database that exists there is refused.
    Load {
        on: Option<String>,
        database: Option<String>,
        table: Option<String>,
        /// The id of a source of this node; by default the job's own source.
        server: Option<String>,
        new_name: Option<String>,
    },
    /// Restores the newest good version of each corrupted file: in place, or in the new folder `to`. Once the source
    /// itself has no corrupted file left, its alarm ends.
    Undo { to: Option<String> },
    /// Makes a new or empty folder follow the source.
    AddMirror { to: String },
    /// Removes this node's mirror. Its files stay.
    RemoveMirror {},
    /// Hands the live folder to its mirror on the node of this name.
    Switch {
        to: String,
        /// The ids of further sources that move in the same step.
        #[serde(default)]
        with: Vec<String>,
    },
    /// Makes this node's mirror live. Without `apply`, the result only says which state it would have.
    Takeover {
        #[serde(default)]
        with: Vec<String>,
        #[serde(default)]
        apply: bool,
        /// The number or id of the backup to take, such as `last_good.on` of the result.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checkpoint: Option<String>,
        /// Applies the last recovery points even if they look corrupted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        newest: bool,
    },
    /// Makes a detached folder a mirror. Without `apply`, the result only names the files that differ.
    Rejoin {
        /// A new folder for the mirror of a disk or a machine, whose original disks are never overwritten.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<String>,
        #[serde(default)]
        apply: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    Running,
    /// A test instance is running.
    Ready,
    Done,
    /// An undo has ended, and some files may still be corrupted. `warnings` say why.
    Incomplete,
    Failed,
    Stopped,
}

impl JobState {
    pub fn is_over(self) -> bool {
        !matches!(self, Self::Running | Self::Ready)
    }
}

#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Job)]
pub struct JobView {
    pub id: String,
    /// The source's id, and its path when the job began.
    pub source: String,
    pub name: String,
    pub request: JobAction,
    pub state: JobState,
    #[schema(format = DateTime)]
    pub started: String,
    /// Bytes that were loaded or written.
    pub bytes: u64,
    /// The bytes of an undo, once they are known.
    pub total_bytes: Option<u64>,
    /// The long steps that have begun.
    #[schema(value_type = Vec<String>)]
    pub steps: Vec<Text>,
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Text>,
    /// Not empty if the data that it takes is suspect.
    pub alarms: Vec<AlarmView>,
    pub result: JobResult,
    /// The result of an undo, also if it has failed or was stopped.
    pub undone: Option<UndoneView>,
    pub failure: Option<JobFailure>,
}

impl JobView {
    pub fn of(request: JobAction) -> Self {
        Self {
            id: String::new(),
            source: String::new(),
            name: String::new(),
            request,
            state: JobState::Running,
            started: String::new(),
            bytes: 0,
            total_bytes: None,
            steps: Vec::new(),
            warnings: Vec::new(),
            alarms: Vec::new(),
            result: JobResult::default(),
            undone: None,
            failure: None,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct JobResult {
    /// The time of the data that was taken. Of several sources: the oldest.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub as_of: Option<String>,
    /// `start`: the instance's socket. `load`: the new databases. `rejoin`: the first files that differ or were put
    /// aside. Else the mirrors' folders.
    pub names: Vec<String>,
    /// `drill`: the tables or disks that were found. `rejoin`: the number of all those files.
    pub count: u64,
    /// `takeover`: the ids of the sources whose newest files are suspect, and the last backup that is good for all.
    pub suspect: Vec<String>,
    pub last_good: Option<GoodView>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct JobFailure {
    /// `zoneward explain` explains it.
    pub result_code: u16,
    #[schema(value_type = String)]
    pub what: Text,
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
    #[schema(value_type = Option<String>)]
    pub help: Option<Text>,
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Undone)]
pub struct UndoneView {
    /// The files that have their good version, and those that did not get it.
    pub restored: u64,
    pub failed: u64,
    /// Files that may be damaged, and stay as they are.
    pub unjudged: u64,
    /// Not all files or backups could be searched, or most other files have changed too.
    pub more: bool,
    /// The folders that hold the files which were replaced.
    pub kept_in: Vec<String>,
    pub alarm_ended: bool,
}

impl UndoneView {
    /// The result of an undo, and its first warnings.
    pub fn of(found: &Undo, report: &RestoreReport, alarm_ended: bool) -> (Self, Vec<Text>) {
        let ruin = &found.ruin;
        let faults = report.failed.iter().chain(&report.warnings).map(|(path, why)| t!("{}: {why}", show_path(path)));
        let warnings = ruin.doubts.iter().map(doubt_text).chain(faults).take(super::LINES_MAX).collect();
        let view = Self {
            restored: report.files + report.others,
            failed: report.failed_count,
            unjudged: ruin.left_alone().count() as u64,
            more: ruin.is_cut || !ruin.doubts.is_empty() || found.other_change.is_some(),
            kept_in: kept_folders(report).into_iter().collect(),
            alarm_ended,
        };
        (view, warnings)
    }
}
