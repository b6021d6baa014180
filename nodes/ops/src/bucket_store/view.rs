//! The store as `store ls`, `status`, REST and the console show it.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::NodeReport;
use zoneward_actors::services::garage::{GarageFault, StoreCensus};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{self, Observations, RatingCause};
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::{BucketStore, StoreDisk, StoreEngine};
use zoneward_model::sources::names::dfs_path;
use zoneward_sectors::ids::NodeId;

use crate::health::issues::{HealthIssue, HealthIssueKind, Subject, device_name, of_store, sentences, unsaved_buckets};
use crate::i18n::{self, RatingKind};
use crate::text::escape::one_line;
use crate::text::units::{bytes, utc_time};

/// The zone's own store.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Store)]
pub struct StoreView {
    pub copies_wanted: u8,
    /// The fewest copies that any object was found to have, on nodes that respond.
    pub copies_checked: u8,
    /// That holds for the objects that were stored before this time.
    pub checked: Option<String>,
    pub writable: bool,
    /// Nothing is being moved, made or checked.
    pub settled: bool,
    pub used_bytes: u64,
    pub usable_bytes: u64,
    pub reliability: StoreLevel,
    pub availability: StoreLevel,
    pub disks: Vec<DiskView>,
    pub buckets: Vec<BucketView>,
}

/// A rating of the store, why it is not better, and the next step.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct StoreLevel {
    /// 1 (best) … 7
    pub number: u8,
    pub name: String,
    /// The reason and the advice as text, and as a kind from docs/dev/troubles.md.
    #[schema(value_type = String)]
    pub reason: Text,
    pub kind: String,
    pub commands: Vec<String>,
    /// For sentences in other languages.
    #[serde(skip)]
    pub trouble: HealthIssue,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = StoreDisk)]
pub struct DiskView {
    pub device: String,
    pub path: String,
    pub state: StoreDiskState,
    pub size_bytes: u64,
    pub reserve_bytes: u64,
    /// Of its file system.
    pub free_bytes: Option<u64>,
    /// Where its node serves S3.
    pub api: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = StoreDiskState)]
pub enum StoreDiskState {
    /// The copy on its node counts.
    Checked,
    Unchecked,
    /// Its blocks are being moved elsewhere.
    Leaving,
    /// Its folder is not the one that was added.
    Missing,
    /// Its node or its engine is not running.
    Off,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = StoreBucket)]
pub struct BucketView {
    pub name: String,
    /// `null` if no source backs it up.
    pub source: Option<String>,
    /// Both are `null` while no engine reports them.
    pub objects: Option<u64>,
    pub bytes: Option<u64>,
    /// The time of its newest backup.
    pub backed_up: Option<String>,
}

impl StoreDiskState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Checked => "checked",
            Self::Unchecked => "unchecked",
            Self::Leaving => "leaving",
            Self::Missing => "missing",
            Self::Off => "off",
        }
    }

    fn of(count: &StoreCensus<'_>, node: NodeId, disk: &StoreDisk) -> Self {
        match count.heard.get(&node).map(|report| &report.fault) {
            Some(Some(GarageFault::DisksMissing(paths))) if paths.contains(&disk.path) => Self::Missing,
            None | Some(Some(_)) => Self::Off,
            Some(None) if disk.is_leaving => Self::Leaving,
            Some(None) if count.counted.contains(&node) => Self::Checked,
            Some(None) => Self::Unchecked,
        }
    }
}

impl StoreLevel {
    pub fn new(ladder: RatingKind, (number, trouble): (u8, HealthIssue)) -> Self {
        Self {
            number,
            name: i18n::rung(ladder, number).name.to_string(),
            reason: sentences::text(&trouble),
            kind: trouble.kind.name().into(),
            commands: trouble.commands().iter().map(Text::to_string).collect(),
            trouble,
        }
    }
}

fn of_zone(kind: HealthIssueKind) -> HealthIssue {
    HealthIssue::new(kind, Subject::Zone)
}

/// The reliability of a store that has lost nothing yet.
pub(super) fn reliability(state: &State, seen: &Observations, now_ms: u64) -> (u8, HealthIssue) {
    if state.bucket_store().is_none_or(|store| store.buckets.is_empty()) {
        return (3, of_zone(HealthIssueKind::StoreEmpty {}));
    }
    let level = safety_rating::of_store(state, seen, now_ms);
    let without_backup = if safety_rating::store_outlasts_a_machine(state, seen) { 3 } else { 5 };
    match unsaved_buckets(state).next() {
        Some(unsaved) if without_backup >= level.number => (without_backup, unsaved),
        _ => (level.number, of_zone(HealthIssueKind::Level(level.reason))),
    }
}

/// The availability of a store with so many engines down, and so many checked copies.
pub(super) fn availability(store: &BucketStore, down: usize, copies: u8, is_full: bool) -> u8 {
    let left = usize::from(store.copies).saturating_sub(down);
    match store.copies {
        // With more nodes than copies, some objects have all their copies on the remaining nodes.
        _ if left < usize::from(store.read_quorum())
            && store.engines.len() >= down + usize::from(store.read_quorum()) =>
        {
            6
        }
        _ if left < usize::from(store.read_quorum()) => 7,
        _ if left < usize::from(store.write_quorum()) || is_full => 5,
        wanted if wanted < 3 || down > 0 => 3,
        wanted if copies < wanted => 2,
        _ => 1,
    }
}

impl StoreView {
    /// `None` if the zone has no store. Without a daemon there are no reports.
    pub fn of(state: &State, reports: &BTreeMap<NodeId, NodeReport>, seen: &Observations, now_ms: u64) -> Option<Self> {
        let store = state.bucket_store()?;
        let count = StoreCensus::of(state, reports, now_ms);
        let troubles = of_store(state, reports, &count, now_ms);
        let is_loss = |t: &&HealthIssue| {
            matches!(t.kind, HealthIssueKind::StoreObjectsLost { .. } | HealthIssueKind::BucketEmptied { .. })
        };
        let lost = troubles.iter().find(is_loss).cloned();
        let number = match count.cluster {
            None => 7,
            Some(_) if lost.is_some() => 6,
            Some(_) => availability(store, count.down(), count.copies, !count.is_writable()),
        };
        let explains = |t: &&HealthIssue| match t.kind {
            HealthIssueKind::StoreEmpty {} | HealthIssueKind::BucketUnsaved { .. } => false,
            HealthIssueKind::StoreFewCopies { .. } => number == 3,
            _ => number > 1,
        };
        let why = troubles.iter().find(explains).cloned().unwrap_or_else(|| match number {
            1 => of_zone(HealthIssueKind::Level(RatingCause::AllWorks)),
            _ if reports.is_empty() => of_zone(HealthIssueKind::Level(RatingCause::NoDaemon)),
            _ => of_zone(HealthIssueKind::StoreUnchecked {}),
        });
        let seen = Observations { store_copies: count.copies, ..seen.clone() };
        let safety = lost.map_or_else(|| reliability(state, &seen, now_ms), |trouble| (6, trouble));
        let disks = store.engines.iter().flat_map(|(node, engine)| DiskView::all(state, &count, *node, engine));
        let mut disks: Vec<DiskView> = disks.collect();
        disks.sort_by(|a, b| a.device.cmp(&b.device));
        Some(Self {
            copies_wanted: store.copies,
            copies_checked: count.copies,
            checked: count.checked_ms.map(utc_time),
            writable: count.is_writable() && count.buckets.len() == store.buckets.len(),
            settled: super::is_settled(store, &count),
            used_bytes: count.used_bytes(),
            usable_bytes: store.usable(),
            reliability: StoreLevel::new(RatingKind::Reliability, safety),
            availability: StoreLevel::new(RatingKind::Availability, (number, why)),
            disks,
            buckets: store.buckets.keys().map(|name| BucketView::of(state, &count, name)).collect(),
        })
    }

    /// Its first line, and both ratings with their reasons and next steps. `me` is the reader's node.
    pub fn lines(&self, me: &str) -> Vec<Text> {
        let checked = self.copies_checked;
        let wanted = self.copies_wanted;
        let used = bytes(self.used_bytes);
        let usable = bytes(self.usable_bytes);
        let mut all = vec![t!("the store: copies verified: {checked} of {wanted}; space used: {used} of {usable}")];
        for (ladder, letter, level) in
            [(RatingKind::Reliability, 'R', &self.reliability), (RatingKind::Availability, 'A', &self.availability)]
        {
            let name = i18n::rung(ladder, level.number).name;
            let why = sentences::text(&level.trouble).map_plain(&one_line);
            all.push(Text::plain(format!("  {letter}{} ", level.number)) + t!("{name}: {why}"));
            if level.number > 1 {
                for command in sentences::commands(&level.trouble, me) {
                    all.push(Text::plain("      ") + command.map_plain(&one_line));
                }
            }
        }
        all
    }
}

impl DiskView {
    fn all(state: &State, count: &StoreCensus<'_>, node: NodeId, engine: &StoreEngine) -> Vec<Self> {
        let view = |disk: &StoreDisk| Self {
            device: device_name(state, node),
            path: disk.path.clone(),
            state: StoreDiskState::of(count, node, disk),
            size_bytes: disk.size,
            reserve_bytes: disk.reserve,
            free_bytes: count.heard.get(&node).and_then(|report| report.free.get(&disk.path).copied()),
            api: engine.contact.as_ref().map(|contact| format!("http://{}", contact.api)),
        };
        engine.disks.iter().map(view).collect()
    }
}

impl BucketView {
    fn of(state: &State, count: &StoreCensus<'_>, name: &str) -> Self {
        let source = state.source_of_bucket(name);
        let usage = count.buckets.get(name);
        let newest = source.and_then(|s| state.complete().into_iter().rev().find_map(|c| c.content_of(s.id)));
        Self {
            name: name.to_owned(),
            source: source.map(|_| dfs_path(name)),
            objects: usage.map(|usage| usage.objects),
            bytes: usage.map(|usage| usage.bytes),
            backed_up: newest.map(|task| utc_time(task.as_of_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn availability_follows_the_quorums() {
        // Copies, devices, devices that are down, checked copies.
        for ((copies, devices, down, checked), level) in [
            ((3, 3, 0, 3), 1),
            ((3, 3, 0, 2), 2),
            ((3, 3, 1, 2), 3),
            ((3, 3, 2, 1), 7),
            ((3, 5, 2, 1), 6),
            ((2, 2, 0, 2), 3),
            ((2, 2, 1, 1), 5),
            ((1, 1, 0, 1), 3),
            ((1, 2, 1, 0), 6),
        ] {
            let engines = (0..devices).map(|n| (NodeId([n; 16]), StoreEngine::default())).collect();
            let store = BucketStore { copies, engines, ..BucketStore::default() };
            assert_eq!(availability(&store, down, checked, false), level, "{copies} {devices} {down} {checked}");
            assert_eq!(availability(&store, down, checked, true), level.max(5));
        }
    }
}
