//! The folders of a source and its moves, as all front ends show them.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::NodeReport;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_model::sources::mirrors::{MirrorFolder, MirrorMove, Verification};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::util::clock::now_ms;

use crate::text::units::{local_time, show_path, utc_time};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MirrorState)]
pub enum FolderState {
    /// It has no complete version yet.
    Filling,
    /// It holds the newest backup.
    Current,
    /// It holds an older one, and the next is being built.
    Updating,
    /// It holds an older one, and `why` says why.
    Behind,
    /// It is the source.
    Live,
    /// It was live when another took over, and is neither read nor written.
    Apart,
}

impl FolderState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Filling => "filling",
            Self::Current => "current",
            Self::Updating => "updating",
            Self::Behind => "behind",
            Self::Live => "live",
            Self::Apart => "apart",
        }
    }
}

/// One folder of a source: the live one, or a mirror.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Mirror)]
pub struct MirrorView {
    /// The source's present name.
    pub source: String,
    pub device: String,
    pub path: String,
    pub state: FolderState,
    /// Why it gets no update. For the live folder: why its program does not work.
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
    /// Why the virtual machine in this mirror could not start on its node.
    #[schema(value_type = Option<String>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Text>,
    /// The number of the checkpoint that it holds. For a folder that is live or apart: of its last backup.
    pub seq: Option<u64>,
    /// The point in time of this checkpoint.
    #[schema(format = DateTime)]
    pub as_of: Option<String>,
    #[serde(skip)]
    pub as_of_ms: Option<u64>,
    /// When its files were last read and compared with the backup. It is missing before the first time.
    #[schema(format = DateTime)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified: Option<String>,
    #[serde(skip)]
    pub verification: Option<Verification>,
    /// The number of its files that changed during their backup.
    #[serde(skip)]
    pub torn_files: u64,
    /// Why some of its files do not have the owner that they have on the live node.
    #[schema(value_type = Option<String>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner_warning: Option<Text>,
    /// Older versions on the same node, newest first.
    pub kept: Vec<KeptView>,
    /// Folders on that node with files that were in no backup.
    pub put_aside: Vec<String>,
    /// The time of `--auto` on that node.
    pub auto_seconds: Option<u32>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = KeptVersion)]
pub struct KeptView {
    pub seq: u64,
    pub path: String,
}

/// One move of a source to a mirror.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Move)]
pub struct MoveView {
    /// The source's present name.
    pub source: String,
    #[schema(format = DateTime)]
    pub at: String,
    #[serde(skip)]
    pub at_ms: u64,
    pub from: String,
    pub to: String,
    /// `switch`, `check` (a switch after `--check` had failed), `takeover`, or `auto` (an automatic takeover).
    pub how: String,
    /// The number of the checkpoint that the new folder held.
    pub seq: u64,
}

/// Whether a node has just responded.
pub fn is_reachable(reports: &BTreeMap<NodeId, NodeReport>, node: NodeId) -> bool {
    reports.get(&node).is_some_and(|report| now_ms().saturating_sub(report.at_ms) < SILENT_MS)
}

/// When the first backup ended that a mirror lacks.
pub fn behind_since(state: &State, source: &Source, folder: &MirrorFolder) -> Option<u64> {
    if state.is_current(source, folder) {
        return None;
    }
    let is_lacking = |seq, layer| folder.report.holds.is_none_or(|holds| seq > holds.seq && layer != holds.layer);
    let all = state.checkpoints.values();
    let lacking = all.filter(|c| c.version_of(source.id).is_some_and(|version| is_lacking(version.seq, version.layer)));
    lacking.filter_map(|c| c.finished_ms).min()
}

impl MirrorView {
    /// All folders of a source, the live one first.
    pub fn all(state: &State, source: &Source, is_reachable: &dyn Fn(NodeId) -> bool) -> Vec<Self> {
        let folders = source.mirrors.folders.iter();
        let mut all: Vec<Self> =
            folders.map(|(node, folder)| Self::of(state, source, *node, folder, is_reachable(*node))).collect();
        all.sort_by_key(|view| (view.state != FolderState::Live, view.device.clone()));
        all
    }

    pub fn of(state: &State, source: &Source, node: NodeId, folder: &MirrorFolder, is_reachable: bool) -> Self {
        let report = &folder.report;
        let device = state.label(node);
        let is_live = source.is_live_on(node);
        let is_current = state.is_current(source, folder);
        let is_due = source.mirror_on(node).is_some() && !is_current;
        let off = (is_due && !is_reachable).then(|| t!("{device} does not respond"));
        let why = off.or_else(|| report.failure.clone());
        let shown = match report.holds {
            _ if is_live => FolderState::Live,
            _ if folder.is_apart => FolderState::Apart,
            None => FolderState::Filling,
            Some(_) if why.is_some() => FolderState::Behind,
            Some(_) if is_current => FolderState::Current,
            Some(_) => FolderState::Updating,
        };
        // A backup without changes creates no version, so the files are current as of its time too.
        let holds = if is_live { state.newest_version(source.id) } else { report.holds };
        let has_layer = |c: &&Checkpoint| holds.zip(c.version_of(source.id)).is_some_and(|(a, b)| a.layer == b.layer);
        let last =
            if folder.is_apart { None } else { state.checkpoints.values().filter(has_layer).max_by_key(|c| c.seq) };
        let last = last.or_else(|| state.checkpoints.get(&holds?.checkpoint));
        let task = last.and_then(|c| c.content_of(source.id));
        let as_of_ms = task.map(|task| task.as_of_ms);
        Self {
            source: show_path(&state.full_name(source)),
            path: show_path(&folder.path),
            state: shown,
            seq: last.map(|c| c.seq).or(holds.map(|version| version.seq)),
            as_of: as_of_ms.map(utc_time),
            kept: report.kept.iter().map(|(version, path)| KeptView { seq: version.seq, path: path.clone() }).collect(),
            put_aside: report.put_aside.clone(),
            auto_seconds: folder.auto_s,
            obstacle: report.obstacle.clone(),
            verified: report.verified.map(|last| utc_time(last.began_ms)),
            verification: report.verified,
            torn_files: if is_live { 0 } else { task.map_or(0, |task| task.stats.unsteady) },
            owner_warning: report.owners.clone(),
            device,
            why,
            as_of_ms,
        }
    }
}

impl MoveView {
    /// The last moves of a source, newest first.
    pub fn all(state: &State, source: &Source) -> Vec<Self> {
        let view = |m: &MirrorMove| Self {
            source: show_path(&state.full_name(source)),
            at: utc_time(m.at_ms),
            at_ms: m.at_ms,
            from: state.label(m.from),
            to: state.label(m.to),
            how: m.how.name().into(),
            seq: m.seq,
        };
        source.mirrors.moves.iter().rev().map(view).collect()
    }
}

/// One line for each folder that is not live, and one for each source's last move.
pub fn status_lines(state: &State, is_reachable: &dyn Fn(NodeId) -> bool) -> Vec<Text> {
    let mut lines = Vec::new();
    for source in state.sources.values() {
        let folders = MirrorView::all(state, source, is_reachable).into_iter().filter(|m| m.state != FolderState::Live);
        lines.extend(folders.map(
            |MirrorView { source, device, state, as_of_ms, .. }| match as_of_ms.map(local_time) {
                Some(time) => {
                    t!("the mirror of {source} on {device} is {:t}, with files as of {time}", state.name())
                }
                None => t!("the mirror of {source} on {device} has no files yet"),
            },
        ));
        lines.extend(MoveView::all(state, source).first().map(|MoveView { source, from, to, at_ms, .. }| {
            t!("{source} moved from {from} to {to} on {}", local_time(*at_ms))
        }));
    }
    lines
}
