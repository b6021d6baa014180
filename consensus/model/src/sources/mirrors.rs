//! Failover for a folder, a disk or a machine: a *mirror* on another node follows a source's backups, and can take its
//! place.
//!
//! One folder of a source is *live*: the source's own. The state has only what the nodes must agree on. The folders'
//! commands and journals stay in each node's state directory.
//!
//! Two nodes must not run the source's program at once (split brain). So a move counts only in the *turn*, a fencing
//! number, in which it was decided. For automatic failover the live node holds a lease ([`ProgramPermit`]), which ends
//! well before a mirror's wait ([`ChallengeWait`]) does.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zoneward_base::message::{Text, serialize_in_full};

use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, CheckpointId, LayerId, NodeId, Source, SourceId, State, Task, path_text};
use crate::sources::workloads::Workload;

/// The subject of the refusal to give such a source to another node, or to make it write-only.
pub const MIRRORED: &str = "a source that has mirrors";
/// The name of a disk's image, in its checkpoints and in its mirrors.
pub const DISK_IMAGE: &str = "disk.raw";
/// The feature level from which the state has verifications of mirrors, and their warnings about owners.
pub const VERIFY_LEVEL: u32 = 7;

/// The folders of one source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirrors {
    /// The live folder is among them.
    pub folders: BTreeMap<NodeId, MirrorFolder>,
    /// Rises with each [`MirrorChange::Hold`], challenge and move. A move counts only in the turn in which it was
    /// decided.
    pub turn: u64,
    /// A mirror has found the live node unresponsive, and it has not answered since.
    pub is_challenged: bool,
    /// The live node has reported on its program since the last move.
    pub is_started: bool,
    /// The last moves, oldest first.
    pub moves: Vec<MirrorMove>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorFolder {
    /// See also [`Source::first_folder`].
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
    /// Seconds after which a silent live node is replaced automatically.
    pub auto_s: Option<u32>,
    /// The folder was live when another took over. The disks of a machine are apart after a switch too.
    pub is_apart: bool,
    /// Identifies the last [`MirrorChange::Verify`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_request: Option<u64>,
    pub report: MirrorReport,
}

impl MirrorFolder {
    /// Whether a switch has asked for a verification, and none that began afterwards is reported yet.
    pub fn owes_verification(&self) -> bool {
        self.verify_request.is_some() && self.report.verified.and_then(|last| last.request) != self.verify_request
    }
}

/// A node's latest report on its folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorReport {
    /// `None` for the live folder. A folder that is apart has its last backup here.
    pub holds: Option<MirrorVersion>,
    /// The turn in which the files were last compared with `holds`.
    pub checked: Option<u64>,
    /// Older versions with their paths, newest first.
    pub kept: Vec<(MirrorVersion, String)>,
    /// Folders with files that were in no checkpoint.
    pub put_aside: Vec<String>,
    /// Why the last update failed. For the live folder: why its program does not work.
    #[serde(serialize_with = "serialize_in_full")]
    pub failure: Option<Text>,
    /// Why the machine in the folder could not be started on its node.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "serialize_in_full")]
    pub obstacle: Option<Text>,
    /// The last complete verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Verification>,
    /// A warning about files whose owner has no matching account on the folder's node.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "serialize_in_full")]
    pub owners: Option<Text>,
}

/// One reading of all files of a mirror from its disk, in which they were compared with the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Verification {
    pub began_ms: u64,
    /// The folder's `verify_request` when it began.
    pub request: Option<u64>,
    /// The number of files that differed.
    pub damaged: u64,
}

/// The content of a source in one checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorVersion {
    pub checkpoint: CheckpointId,
    pub seq: u64,
    /// The last layer of its catalog. Versions with the same one have the same content.
    pub layer: LayerId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    Switch,
    /// A switch, after the program's check had failed.
    Check,
    Takeover,
    /// An automatic takeover.
    Auto,
}

impl MoveReason {
    /// Whether the live node hands the source over, with all its writes.
    pub fn is_planned(self) -> bool {
        matches!(self, Self::Switch | Self::Check)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Switch => "switch",
            Self::Check => "check",
            Self::Takeover => "takeover",
            Self::Auto => "auto",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorMove {
    pub at_ms: u64,
    pub from: NodeId,
    pub to: NodeId,
    pub how: MoveReason,
    /// The number of the checkpoint that the new folder held.
    pub seq: u64,
    /// The turn that it ended.
    pub turn: u64,
}

/// A change of one source's folders. All but `Remove` and `Verify` are about the sender's own folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum MirrorChange {
    /// Adds the folder, or changes its setting. It also gives disks that are apart the folder in which they rejoin.
    Put {
        #[serde(with = "path_text")]
        path: Vec<u8>,
        auto_s: Option<u32>,
    },
    Remove {
        node: NodeId,
    },
    Report {
        report: MirrorReport,
    },
    /// Makes a folder that is apart a mirror.
    Rejoin {},
    /// The live node begins a new turn. So no move that was decided before can still count.
    Hold {},
    /// The live node reports on its program.
    Started {
        failure: Option<Text>,
    },
    /// A mirror begins the wait for an automatic takeover.
    Challenge {},
    /// The live node asks a mirror for a new verification. `request` differs from all earlier ones.
    Verify {
        node: NodeId,
        request: u64,
    },
}

impl MirrorChange {
    /// Whether it needs [`VERIFY_LEVEL`].
    pub fn needs_verify_level(&self) -> bool {
        match self {
            Self::Verify { .. } => true,
            Self::Report { report } => report.verified.is_some() || report.owners.is_some(),
            _ => false,
        }
    }
}

impl Mirrors {
    pub fn is_empty(&self) -> bool {
        self.folders.is_empty()
    }
}

impl Source {
    /// The node of the live folder, if the source is one that can have mirrors.
    pub fn live_device(&self) -> Option<NodeId> {
        let [node] = self.nodes[..] else { return None };
        let can_have_mirrors = (self.path.starts_with(b"/") || self.has_images()) && !self.write_only;
        if can_have_mirrors { Some(node) } else { None }
    }

    /// The path of the live folder when the source gets its first mirror. A disk has its device or file there, and a
    /// machine its name.
    pub fn first_folder(&self) -> &[u8] {
        match &self.reading.from {
            Some(from) if self.workload() == Some(Workload::Disk) => from.as_bytes(),
            _ => &self.path,
        }
    }

    pub fn is_live_on(&self, node: NodeId) -> bool {
        self.live_device() == Some(node)
    }

    /// The folder of a node, if it takes updates.
    pub fn mirror_on(&self, node: NodeId) -> Option<&MirrorFolder> {
        self.mirrors.folders.get(&node).filter(|folder| !folder.is_apart && !self.is_live_on(node))
    }

    /// The seconds after which a node's mirror takes over automatically. Both nodes must have asked for that.
    pub fn auto_s(&self, node: NodeId) -> Option<u32> {
        let mirror = self.mirror_on(node)?;
        let live = self.mirrors.folders.get(&self.live_device()?)?;
        let has_content = mirror.report.holds.is_some();
        match (mirror.auto_s, live.auto_s) {
            (Some(mirror_s), Some(live_s)) if has_content => Some(mirror_s.max(live_s)),
            _ => None,
        }
    }
}

impl Checkpoint {
    /// The content of a source, if the checkpoint is complete and has any.
    pub fn content_of(&self, source: SourceId) -> Option<&Task> {
        if !self.is_complete() {
            return None;
        }
        self.tasks.iter().find(|task| task.source == source && !task.layers.is_empty())
    }

    /// The version for a mirror, which never takes a part of a long backup.
    pub fn version_of(&self, source: SourceId) -> Option<MirrorVersion> {
        if self.rest_of(source).is_some() { None } else { self.version_or_part(source) }
    }

    fn version_or_part(&self, source: SourceId) -> Option<MirrorVersion> {
        let layer = *self.content_of(source)?.layers.last()?;
        Some(MirrorVersion { checkpoint: self.id, seq: self.seq, layer })
    }
}

impl State {
    pub fn newest_version(&self, source: SourceId) -> Option<MirrorVersion> {
        self.history().rev().find_map(|c| c.version_of(source))
    }

    pub fn newest_version_or_part(&self, source: SourceId) -> Option<MirrorVersion> {
        self.history().rev().find_map(|c| c.version_or_part(source))
    }

    /// The version in backup `seq`, or the last complete one before it if that is a part.
    pub fn version_at(&self, source: SourceId, seq: u64) -> Option<MirrorVersion> {
        let checkpoint = self.checkpoints.of(seq).next()?;
        let has_source = checkpoint.content_of(source).is_some();
        if !has_source {
            return None;
        }
        self.history_from(seq).find_map(|c| c.version_of(source))
    }

    /// Whether a mirror holds the newest content of its source.
    pub fn is_current(&self, source: &Source, folder: &MirrorFolder) -> bool {
        let Some(held) = folder.report.holds else { return false };
        let Some(newest) = self.newest_version(source.id) else { return false };
        held.layer == newest.layer
    }

    /// Whether a mirror is current, and was compared with its checkpoint in this turn. Only such a one gets a switch.
    pub fn is_ready(&self, source: &Source, folder: &MirrorFolder) -> bool {
        self.is_current(source, folder) && folder.report.checked == Some(source.mirrors.turn)
    }

    /// The checkpoints that folders are compared with. Retention keeps them.
    pub fn mirrored(&self) -> impl Iterator<Item = CheckpointId> {
        let reports = self.sources.values().flat_map(|s| s.mirrors.folders.values()).map(|folder| &folder.report);
        reports.flat_map(|r| r.holds.iter().chain(r.kept.iter().map(|(version, _)| version))).map(|v| v.checkpoint)
    }
}

/// A live node's lease on running its program, where a mirror may take over automatically.
///
/// The lease lasts for half of `auto_s`, counted from before a query that a majority answered with "no challenge". A
/// mirror waits all of `auto_s` after it has seen its challenge ([`ChallengeWait`]). Each counts on its own steady
/// clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProgramPermit {
    confirmed_ms: Option<u64>,
}

impl ProgramPermit {
    /// For a time at which this node had not asked for `--auto`, so that no challenge was possible.
    pub fn grant(&mut self, at_ms: u64) {
        self.confirmed_ms = Some(at_ms.max(self.confirmed_ms.unwrap_or(0)));
    }

    /// `source` is from a state that includes all that was committed at `asked_ms`.
    pub fn renew(&mut self, asked_ms: u64, source: &Source, me: NodeId) {
        let is_challenged = source.mirrors.is_challenged && !planted(Bug::ChallengeOverlooked);
        if source.is_live_on(me) && !is_challenged {
            self.grant(asked_ms);
        }
    }

    pub fn lasts(&self, auto_s: u32, now_ms: u64) -> bool {
        self.is_younger(u64::from(auto_s) * 1000 / 2, now_ms)
    }

    /// Whether it is time to renew it. Two more tries fit before it ends.
    pub fn is_due(&self, auto_s: u32, now_ms: u64) -> bool {
        !self.is_younger(u64::from(auto_s) * 1000 / 8, now_ms)
    }

    fn is_younger(&self, span_ms: u64, now_ms: u64) -> bool {
        self.confirmed_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < span_ms)
    }
}

/// A mirror's wait for the live node's answer to a challenge. The leader's count of silence would not do, because it
/// restarts with each election.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChallengeWait {
    /// The turn of the challenge, and when this node first saw it.
    seen: Option<(u64, u64)>,
}

impl ChallengeWait {
    /// Whether this node may take over in the present turn. `now_ms` must be read after the state.
    pub fn is_over(&mut self, source: &Source, me: NodeId, now_ms: u64) -> bool {
        if !source.mirrors.is_challenged {
            return false;
        }
        let turn = source.mirrors.turn;
        let since_ms = match self.seen {
            Some((seen_turn, since_ms)) if seen_turn == turn || planted(Bug::OldChallengeCounts) => since_ms,
            _ => {
                self.seen = Some((turn, now_ms));
                now_ms
            }
        };
        let Some(auto_s) = source.auto_s(me) else { return false };
        now_ms.saturating_sub(since_ms) >= u64::from(auto_s) * 1000
    }
}
