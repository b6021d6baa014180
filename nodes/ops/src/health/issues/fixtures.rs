//! Sample zones, problems and causes for tests.
#![allow(clippy::unwrap_used, clippy::new_without_default)]

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::health::safety_rating::{
    AffectedSources, ClusterObservation, Observations, SpareTarget, TargetAnswer, levels,
};
use zoneward_model::records::{Checkpoint, MemberState, Task};
use zoneward_restore::recover::pending_items::PendingItemKind;
use zoneward_restore::rollback::RollbackPhase;
use zoneward_sectors::ids::{CheckpointId, SourceId, TargetId, ZoneAlias};

use super::*;

pub use super::kind::HOUR_MS;
pub const USB: TargetId = TargetId([1; 16]);

/// Values for facts.
pub trait Example {
    fn example(n: usize) -> Self;
}

macro_rules! examples {
    ($($type:ty = $values:expr;)*) => {
        $(impl Example for $type {
            fn example(n: usize) -> Self {
                $values.into_iter().cycle().nth(n).unwrap()
            }
        })*
    };
}

examples! {
    u16 = [7441];
    u32 = [5];
    u64 = [0, 1, 90_000];
    i64 = [-3, 0, 900_000];
    bool = [true, false];
    Option<u64> = [None, Some(4)];
    String = ["/ann's files".to_owned()];
    Option<String> = [None, Some("/ann's zone".to_owned())];
    Text = [Text::plain("/ann's files")];
    Option<Text> = [None, Some(Text::plain("/ann's zone"))];
    Vec<u64> = [vec![3, 4]];
    Vec<String> = [vec!["nas".to_owned()]];
    Vec<(String, u64)> = [vec![("index".to_owned(), 9)]];
    PendingItemKind = PendingItemKind::ALL;
    RollbackPhase = [RollbackPhase::Staging, RollbackPhase::Swapping, RollbackPhase::Swapped, RollbackPhase::Undoing, RollbackPhase::Undone, RollbackPhase::Releasing];
}

/// One of each cause, and of those whose advice differs by what they carry.
pub fn causes() -> Vec<RatingCause> {
    let source = || AffectedSources { path: b"/home/ann/my files".to_vec(), others: 2 };
    let node = || "nas".to_owned();
    let target = || "usb 2".to_owned();
    let mut all = vec![
        RatingCause::AllSurvives,
        RatingCause::NoSources,
        RatingCause::NoTargets,
        RatingCause::NeverStored { source: source() },
        RatingCause::OnlyPart { source: source(), files: 120, bytes: 400 << 30 },
        RatingCause::StoredInPart { source: source() },
        RatingCause::Stale { source: source(), age_ms: 90_000_000 },
        RatingCause::OneDisk { source: source(), target: target() },
        RatingCause::OneDevice { source: source(), device: node(), spare: None },
        RatingCause::OneDevice { source: source(), device: node(), spare: Some(SpareTarget::NextBackup) },
        RatingCause::OneDevice { source: source(), device: node(), spare: Some(SpareTarget::Copies(3)) },
        RatingCause::OneDevice { source: source(), device: node(), spare: Some(SpareTarget::Choice) },
        RatingCause::LoginUnprinted { target: target() },
        RatingCause::KitUnconfirmed { node: "nas".into() },
        RatingCause::TargetMissing { target: target() },
        RatingCause::SameDisk { source: source(), target: target(), spare: None },
        RatingCause::DiskUnknown { source: source(), target: target(), spare: None },
        RatingCause::PlaceUnknown { source: source(), target: target() },
        RatingCause::OneSite { source: source(), spare: None },
        RatingCause::Unread { source: source(), paths: 2, first: "a: permission denied".into() },
        RatingCause::Lost { source: source() },
        RatingCause::AllLost,
        RatingCause::CopiesMissing { copies: 1, too_few_targets: false },
        RatingCause::CopiesMissing { copies: 2, too_few_targets: true },
        RatingCause::CopiesDamaged { copies: 3, targets: vec![target(), "nas".into()] },
        RatingCause::Unaudited { copies: 1, target: target() },
        RatingCause::OlderDamaged { sectors: 1 },
        RatingCause::OriginalGone { source: source(), node: node() },
        RatingCause::Refused {
            source: source(),
            code: zoneward_model::records::RefusedSource::MOVED,
            why: "not mounted".into(),
        },
        RatingCause::WrongTarget { target: target() },
        RatingCause::AllWorks,
        RatingCause::OneNode,
        RatingCause::OneWay { node: node() },
        RatingCause::FewNodes { voters: 2, working: 2 },
        RatingCause::FewNodes { voters: 3, working: 1 },
        RatingCause::Electing,
        RatingCause::NoDaemon,
        RatingCause::UpgradeNeeded { node: node() },
        RatingCause::NobodyWorks { node: node() },
        RatingCause::AllPaused { target: target() },
        RatingCause::TargetAway { target: target(), all: true },
        RatingCause::TargetAway { target: target(), all: false },
        RatingCause::Unreadable { source: source(), target: Some(target()), gone: false },
        RatingCause::Unreadable { source: source(), target: None, gone: false },
        RatingCause::Unreadable { source: source(), target: None, gone: true },
        RatingCause::SourceWaits { source: source(), node: node(), standing: None },
    ];
    for standing in
        [MemberState::Member, MemberState::Draining, MemberState::Faulty, MemberState::Witness, MemberState::Standby]
    {
        all.push(RatingCause::NodeDown { node: node(), standing });
        all.push(RatingCause::NoMajority { heard: 1, voters: 3, node: node(), standing });
        all.push(RatingCause::NothingWorks { node: node(), standing });
        all.push(RatingCause::SourceWaits { source: source(), node: node(), standing: Some(standing) });
    }
    all
}

/// Every kind, with several sets of facts.
pub fn kinds() -> Vec<HealthIssueKind> {
    let rows = PendingItemKind::ALL
        .into_iter()
        .skip(6)
        .map(|part| HealthIssueKind::NotBack { part, name: Example::example(0) });
    (0..6)
        .flat_map(HealthIssueKind::examples)
        .chain(rows)
        .chain(causes().into_iter().map(HealthIssueKind::Level))
        .collect()
}

pub fn outlook_texts(target: &str, outlook: &TargetOutlook) -> Vec<String> {
    rules::of_outlook(target, outlook).iter().map(|t| sentences::text(t).to_string()).collect()
}

pub fn record<T: serde::de::DeserializeOwned>(fields: Value) -> T {
    serde_json::from_value(fields).unwrap()
}

pub fn node(n: u8) -> NodeId {
    NodeId([n; 16])
}

pub fn source(n: u8, path: &str) -> Source {
    record(json!({
        "id": SourceId([n; 16]), "path": path, "priority": 0, "excludes": [], "exclude_caches": false,
        "one_file_system": false, "added_ms": 0, "last_entries": 0, "nodes": [node(n)],
    }))
}

/// Adds a published checkpoint of all sources.
pub fn add_checkpoint(state: &mut State, at_ms: u64) -> &mut Checkpoint {
    state.next_seq += 1;
    let id = CheckpointId([state.next_seq as u8; 16]);
    let task = |id| {
        let stats = json!({"files": 1});
        record(json!({"source": id, "state": "done", "layers": [], "as_of_ms": at_ms, "stats": stats, "warnings": []}))
    };
    let tasks: Vec<Task> = state.sources.keys().map(task).collect();
    let checkpoint = record(json!({
        "id": id, "seq": state.next_seq, "kind": "full", "state": "published", "node": node(0), "started_ms": at_ms,
        "tasks": tasks,
    }));
    state.checkpoints.insert_new(id, checkpoint);
    state.checkpoints.get_mut(&id).unwrap()
}

/// A desk, a NAS with a disk, and a laptop whose source was backed up at 02:00 on the first day.
pub struct House {
    pub state: State,
    pub reports: BTreeMap<NodeId, NodeReport>,
    pub here: LocalObservations,
    pub off: Vec<NodeId>,
    pub unplugged: bool,
}

impl House {
    pub fn new() -> Self {
        let (mut state, mut reports) = (State::default(), BTreeMap::new());
        for (id, name) in [(node(0), "desk"), (node(1), "nas"), (node(2), "laptop")] {
            let known = json!({"id": id, "name": name, "public_key": "", "certificate": "", "joined_ms": 0});
            state.nodes.insert(id, record(known));
            let report = json!({
                "node": id, "version": "0.9.0", "incarnation": 1, "started_ms": 0, "at_ms": 0, "role": "follower",
                "term": 1, "applied": 1, "steps": [], "away": {},
            });
            reports.insert(id, record(report));
        }
        let usb = json!({
            "id": USB, "name": "usb", "url": "file:///usb", "alias": ZoneAlias([1; 16]), "added_ms": 0, "paused": false,
            "reached_by": [node(1)],
        });
        state.targets.insert(USB, record(usb));
        state.sources.insert(SourceId([2; 16]), source(2, "/photos"));
        state.policy.schedules.values_mut().for_each(|s| s.time_zone = Some("UTC".into()));
        add_checkpoint(&mut state, 2 * HOUR_MS);
        Self {
            state,
            reports,
            here: LocalObservations { daemon: Some(Default::default()), ..LocalObservations::default() },
            off: Vec::new(),
            unplugged: false,
        }
    }

    pub fn report(&mut self, n: u8) -> &mut NodeReport {
        self.reports.get_mut(&node(n)).unwrap()
    }

    pub fn at(&mut self, now_ms: u64) -> Vec<HealthIssue> {
        self.look(now_ms).0
    }

    pub fn look(&mut self, now_ms: u64) -> (Vec<HealthIssue>, StatusSummary) {
        self.reports.values_mut().filter(|r| !self.off.contains(&r.node)).for_each(|r| r.at_ms = now_ms);
        let Self { state, reports, here, off, unplugged } = &*self;
        let heard_ms = reports.values().map(|r| (r.node, r.at_ms)).collect();
        let cluster =
            Some(ClusterObservation { leader: Some(node(0)), voters: reports.keys().copied().collect(), heard_ms });
        let targets =
            [(USB, if *unplugged || off.contains(&node(1)) { TargetAnswer::Away } else { TargetAnswer::Yes })].into();
        let levels = levels(state, &Observations { me: here.me, cluster, targets, ..Observations::default() }, now_ms);
        let sight = HealthInputs { state, reports, levels: &levels, here, now_ms };
        let all = troubles(sight);
        let first = brief(sight, &all);
        (all, first)
    }
}
