//! The zone's records as clients see them: no key, no certificate, no header of a sector, no path of a state directory.

mod node;
mod source;
mod target;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Copy, RawSector, RefusedSource, State, Task};
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_sectors::ids::{NodeId, SectorId};

pub use self::node::{NodeView, is_up};
pub use self::source::{RefusalView, SourceView, StoredBackups};
pub use self::target::{AwayView, MoneyView, PriceView, TargetAuditsView, TargetView};
use super::queries::history::LossView;
use super::waits::{self, WaitView};
use super::{Api, Problem};

/// A value of one of the model's enumerations as its JSON has it.
fn word(v: impl Serialize) -> String {
    serde_json::to_value(v).ok().and_then(|v| v.as_str().map(str::to_owned)).unwrap_or_default()
}

/// The zone as a whole.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = Zone)]
pub struct ZoneView {
    pub id: String,
    pub name: String,
    /// RFC 3339, UTC.
    #[schema(format = DateTime)]
    pub created: String,
    /// SHA-256 of the owner's public key.
    pub owner_fingerprint: String,
    pub sector_min_bytes: u64,
    pub sector_max_bytes: u64,
    pub compression: i32,
    /// The current leader; `null` while none is reachable.
    pub leader: Option<String>,
    pub nodes: u64,
    pub sources: u64,
    pub targets: u64,
    /// Checkpoints that can be restored.
    pub checkpoints: u64,
    pub last_checkpoint: Option<u64>,
    /// The checkpoint that is being made.
    pub running_checkpoint: Option<u64>,
    /// Stored copies of sectors, and their bytes.
    pub copies: u64,
    pub stored_bytes: u64,
    /// Copies that are still to be made.
    pub copies_missing: u64,
    /// Copies that were found damaged or gone.
    pub copies_damaged: u64,
}

impl ZoneView {
    pub fn of(state: &State, leader: Option<NodeId>) -> Option<Self> {
        let z = state.zone.as_ref()?;
        let complete = state.complete();
        let stored = state.copies.values().filter(|c| c.is_stored());
        let (copies, stored_bytes) = stored.fold((0, 0), |(n, b), c| (n + 1, b + c.stored_len));
        let mut by_sector: BTreeMap<SectorId, u64> = BTreeMap::new();
        for c in state.copies.values().filter(|c| c.is_stored()) {
            *by_sector.entry(c.sector).or_default() += 1;
        }
        // Older zone metadata gets no further copy.
        let newest = state.newest_systems();
        let is_wanted = |s: &&RawSector| s.is_sealed() && (!s.system || newest.contains(&s.id));
        let lacks =
            |s: &RawSector| u64::from(s.copies_wanted).saturating_sub(by_sector.get(&s.id).copied().unwrap_or(0));
        Some(Self {
            id: z.id.to_string(),
            name: z.name.clone(),
            created: utc_time(z.created_ms),
            owner_fingerprint: z.owner_fingerprint.to_string(),
            sector_min_bytes: 1 << z.sector_min_log2,
            sector_max_bytes: 1 << z.sector_max_log2,
            compression: z.zstd_level,
            leader: leader.map(|l| l.to_string()),
            nodes: state.nodes.len() as u64,
            sources: state.sources.len() as u64,
            targets: state.targets.len() as u64,
            checkpoints: complete.len() as u64,
            last_checkpoint: complete.last().map(|c| c.seq),
            running_checkpoint: state.running().map(|c| c.seq),
            copies,
            stored_bytes,
            copies_missing: state.sectors.values().filter(is_wanted).map(lacks).sum(),
            copies_damaged: state.copies.values().filter(|c| !c.is_open() && !c.is_stored()).count() as u64,
        })
    }
}

/// What a checkpoint holds of one source.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = CheckpointSource)]
pub struct TaskView {
    pub source: String,
    /// `null` where the source is no longer known.
    pub path: Option<String>,
    /// The path as the answering node shows it: `laptop:/home/ann` if it could be taken for another node's.
    pub name: Option<String>,
    /// `running`, `done`, or `carried` over from an earlier checkpoint.
    pub state: String,
    #[schema(format = DateTime)]
    pub as_of: String,
    pub files: u64,
    pub dirs: u64,
    pub bytes: u64,
    pub new_files: u64,
    pub changed_files: u64,
    pub removed: u64,
    pub new_bytes: u64,
    /// Paths that could not be read.
    pub unread: u64,
    /// Files that changed while they were read.
    pub unsteady: u64,
    /// It has files that look encrypted by ransomware.
    pub encrypted_files: bool,
    /// Above zero if this is a part of a long backup: the new files that it lacks, and their bytes.
    pub rest_files: u64,
    pub rest_bytes: u64,
    /// When this version alone was forgotten; until its grace period is over it can be undeleted.
    #[schema(format = DateTime)]
    pub forgotten: Option<String>,
    /// What was found wrong, in words; with a single checkpoint only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    pub warnings: Option<Vec<Text>>,
}

/// A source that a checkpoint left as it was.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RefusedSource)]
pub struct RefusedView {
    pub source: String,
    pub result_code: u16,
    #[schema(value_type = String)]
    pub why: Text,
}

/// A checkpoint.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = Checkpoint)]
pub struct CheckpointView {
    pub id: String,
    /// Its number.
    pub seq: u64,
    /// `full`, `incremental`, `differential` or `synthetic`: the actual kind, so the first one is full.
    pub kind: String,
    /// `running` → `stored` → `published`, or `abandoned`.
    pub state: String,
    /// Everything in it can be restored.
    pub complete: bool,
    #[schema(format = DateTime)]
    pub started: String,
    #[schema(format = DateTime)]
    pub finished: Option<String>,
    pub node: String,
    pub allow_empty: bool,
    pub tags: Vec<String>,
    /// When it was forgotten; until its grace period is over it can be undeleted.
    #[schema(format = DateTime)]
    pub forgotten: Option<String>,
    /// Only in the answer to a change, if it is forgotten then: the sources that lose a version with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loses: Option<Vec<LossView>>,
    pub sources: Vec<TaskView>,
    /// Ids of the sources that it no longer has, because their versions were deleted.
    pub deleted_sources: Vec<String>,
    pub refused: Vec<RefusedView>,
    /// Requested sources that follow automatically: their node comes next (1631), or was offline (1630).
    pub waiting: Vec<RefusedView>,
    /// Only in the answer that begins it: the checkpoints of other nodes that began with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub with: Option<Vec<super::actions::backups::CompanionView>>,
    /// The reasons why it, or a source under `waiting`, does not go on now. Empty while it moves, and when all is done.
    pub waits_for: Vec<WaitView>,
}

impl CheckpointView {
    pub async fn of(api: &Arc<Api>, state: &State, c: &Checkpoint, warnings: bool) -> Result<Self, Problem> {
        let task = |t: &Task| TaskView {
            source: t.source.to_string(),
            path: state.source_ever(t.source).map(|s| show_path(&s.path)),
            name: state.source_ever(t.source).map(|s| show_path(&state.name_on(api.node.id(), s))),
            state: word(t.state),
            as_of: utc_time(t.as_of_ms),
            files: t.stats.files,
            dirs: t.stats.dirs,
            bytes: t.stats.bytes,
            new_files: t.stats.new_files,
            changed_files: t.stats.changed_files,
            removed: t.stats.removed,
            new_bytes: t.stats.new_bytes,
            unread: t.stats.unread,
            unsteady: t.stats.unsteady,
            encrypted_files: state.has_encrypted_files(c, t),
            rest_files: t.stats.rest.as_ref().map_or(0, |rest| rest.files),
            rest_bytes: t.stats.rest.as_ref().map_or(0, |rest| rest.bytes),
            forgotten: t.forgotten.map(|f| utc_time(f.at_ms)),
            warnings: warnings.then(|| t.warnings.iter().map(|w| api.outside(w)).collect()),
        };
        let refused = |waits: bool| {
            let of = c.refused.iter().filter(move |r| r.was_away() == waits);
            let view = |r: &RefusedSource| (r.source.to_string(), r.code, api.outside(&r.why));
            of.map(view).map(|(source, result_code, why)| RefusedView { source, result_code, why }).collect()
        };
        Ok(Self {
            id: c.id.to_string(),
            seq: c.seq,
            kind: word(state.kind_made(c)),
            state: word(c.state),
            tags: c.tags.iter().cloned().collect(),
            forgotten: c.forgotten.map(|f| utc_time(f.at_ms)),
            complete: c.is_complete(),
            started: utc_time(c.started_ms),
            finished: c.finished_ms.map(utc_time),
            node: c.node.to_string(),
            allow_empty: c.allow_empty,
            sources: c.tasks.iter().map(task).collect(),
            loses: None,
            deleted_sources: c.forgotten_sources.iter().map(ToString::to_string).collect(),
            refused: refused(false),
            waiting: refused(true),
            with: None,
            waits_for: waits::of(api, state, c).await?,
        })
    }
}

/// An encrypted copy of a sector.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Copy)]
pub struct CopyView {
    pub id: String,
    pub target: String,
    /// `open`, `stored`, `abandoned`, `damaged` or `lost`.
    pub state: String,
    pub stored_bytes: u64,
    #[schema(format = DateTime)]
    pub stored: Option<String>,
    /// When it, or its metadata, was last found intact.
    #[schema(format = DateTime)]
    pub verified: Option<String>,
    /// When parts of it were last read and found right.
    #[schema(format = DateTime)]
    pub audited: Option<String>,
    /// When it was last read in full and found intact.
    #[schema(format = DateTime)]
    pub read: Option<String>,
    /// What was found wrong with it, or why it did not answer, in words.
    #[schema(value_type = Option<String>)]
    pub trouble: Option<Text>,
}

/// A raw sector and its copies.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Sector)]
pub struct SectorView {
    pub id: String,
    pub checkpoint: String,
    /// `open` or `sealed`.
    pub state: String,
    /// It carries zone metadata.
    pub system: bool,
    pub class_bytes: u64,
    /// SHA-256 over the hashes of its segments, the same for every copy; `null` until it is sealed.
    pub raw_id: Option<String>,
    pub raw_bytes: u64,
    pub tar_bytes: u64,
    pub entries: u64,
    pub copies_wanted: u8,
    #[schema(format = DateTime)]
    pub created: String,
    pub copies: Vec<CopyView>,
}

impl SectorView {
    /// For these sectors, in one pass over all copies.
    pub fn of_all(state: &State, sectors: &[&RawSector]) -> Vec<Self> {
        let mut copies: BTreeMap<SectorId, Vec<CopyView>> = sectors.iter().map(|s| (s.id, Vec::new())).collect();
        for c in state.copies.values() {
            if let Some(all) = copies.get_mut(&c.sector) {
                all.push(copy(c));
            }
        }
        sectors.iter().map(|s| Self::of(s, copies.remove(&s.id).unwrap_or_default())).collect()
    }

    fn of(s: &RawSector, copies: Vec<CopyView>) -> Self {
        Self {
            id: s.id.to_string(),
            checkpoint: s.checkpoint.to_string(),
            state: word(s.state),
            system: s.system,
            class_bytes: 1 << s.class_log2,
            raw_id: s.raw_id.map(|r| r.to_string()),
            raw_bytes: s.raw_len,
            tar_bytes: s.tar_len,
            entries: s.entries,
            copies_wanted: s.copies_wanted,
            created: utc_time(s.created_ms),
            copies,
        }
    }
}

fn copy(c: &Copy) -> CopyView {
    CopyView {
        id: c.id.to_string(),
        target: c.target.to_string(),
        state: word(c.state),
        stored_bytes: c.stored_len,
        stored: (!c.is_open()).then(|| utc_time(c.stored_ms)),
        verified: c.verified_ms.map(utc_time),
        audited: c.audited_ms.map(utc_time),
        read: c.read_ms.map(utc_time),
        trouble: c.trouble.clone().map(Text::from),
    }
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::{CheckpointKind, CheckpointState, CopyState, MemberState, SectorState};

    use super::*;

    #[test]
    fn enum_values_have_the_same_names_as_in_the_state() {
        assert_eq!(word(MemberState::Faulty), "faulty");
        assert_eq!(word(CheckpointKind::Differential), "differential");
        assert_eq!(word(CheckpointState::Published), "published");
        assert_eq!((word(SectorState::Sealed), word(CopyState::Lost)), ("sealed".into(), "lost".into()));
    }
}
