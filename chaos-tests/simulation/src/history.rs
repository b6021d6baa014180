//! A history: the steps of one simulated zone. Any step can be left out, which is how a failure is shrunk.

use serde::{Deserialize, Serialize};

use crate::draw::Feature;

/// The node that creates the zone. It stays on, and has the only vote.
pub const FIRST_NODE: &str = "nas";
pub const NODES: [&str; 3] = [FIRST_NODE, "laptop", "desk"];
/// The two disks that take turns. All other targets are permanent.
pub const ROTATING: [&str; 2] = ["red", "blue"];
pub const TIME_ZONES: [&str; 3] = ["UTC", "Asia/Shanghai", "America/Los_Angeles"];

/// A file of this name is large enough for its changes to be stored as patches.
pub const IMAGE: &str = "disk.txt";
pub const MARKER: &str = ".nobackup";
pub const CACHE_TAG: &str = "CACHEDIR.TAG";
/// Each ignore file has the one pattern `*.log`.
pub const IGNORE_FILE: &str = ".backupignore";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Further options of `init`.
    pub init: Vec<String>,
    pub steps: Vec<Step>,
    /// Whether the faults stop after the last step, and the zone must finish its work.
    pub has_ending: bool,
    /// Whether some checkpoints are restored after each step. All are after the last one.
    pub has_samples: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The feature that has met the others if this step takes effect.
    pub feature: Option<Feature>,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Edit(Edit),
    Wait {
        hours: u64,
    },
    /// Runs `zoneward`. In its arguments, `@PATH` is a path in the simulation's folder, `@@` stands for the node's
    /// sources, `#N` for the Nth checkpoint that is kept, and `!N` for the Nth that is forgotten.
    Command {
        node: String,
        args: Vec<String>,
        cut: Option<Cut>,
    },
    Node(String, NodeEvent),
    Target(String, TargetEvent),
    /// The rotating disk that is plugged in changes places with the other.
    Swap,
}

/// A change of the files on a node. Each path begins with the node's name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    Write { path: String, len: usize },
    Patch { path: String, block: u64 },
    Delete { path: String },
    Link { from: String, to: String },
    Rename { from: String, to: String },
}

/// Kills a command at one of its log commands: from then on, it reaches neither the log nor a target.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cut {
    pub at: usize,
    /// Whether that log command still takes effect.
    pub is_logged: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum NodeEvent {
    Join,
    SetTimeZone(String),
    Stop,
    /// It reaches the targets, but not the other nodes.
    Leave,
    Return,
    Remove,
    /// It imports the offline backups that are on the targets.
    Import,
    /// It records a recovery point of each continuous source.
    Record,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TargetEvent {
    Unplug,
    Fill {
        spare: u64,
    },
    /// It takes only two sectors during each command.
    Throttle,
    /// Ends all of the above.
    Repair,
    Destroy,
    /// Recovers the zone from it alone into another state directory, and restores what it has.
    Rehearse,
    /// The state directory is lost, and the zone goes on from this target.
    Recover,
}

impl History {
    /// JSON with one line for each step.
    pub fn to_json(&self) -> serde_json::Result<String> {
        Ok(serde_json::to_string(self)?.replace(r#"{"feature":"#, "\n  {\"feature\":") + "\n")
    }
}

impl Action {
    pub fn command(node: &str, line: &str) -> Self {
        Self::Command { node: node.to_owned(), args: line.split_whitespace().map(str::to_owned).collect(), cut: None }
    }
}

/// The node that has a path.
pub fn node_of(path: &str) -> &str {
    path.split_once('/').map_or(path, |(node, _)| node)
}
