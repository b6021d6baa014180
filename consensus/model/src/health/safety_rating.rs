//! A person cannot tell from lists of copies and nodes whether their data is safe. The ratings condense that into two
//! numbers from 1 (best) to 7: *reliability*, how much a failure would lose, and *availability*, what the zone can do
//! now.
//!
//! Both are computed from the state, the current observations ([`Observations`]), and the time (`docs/dev/levels.md`).
//! The result is data, with a [`RatingCause`] and advice, which `nodes` turns into text. `docs/recovery/troubleshooting.md` lists the
//! causes of each rating and what to do about them, and must match this code.

mod availability;
mod content;
mod places;
mod reliability;
mod sites;
mod without;

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{NodeId, SourceId, TargetId};
use zoneward_base::message::Text;

pub use self::places::{AllFindings, FoundLocation, KnownLocation, LocationFindings, PlaceDistance};
pub use self::without::{AssumedLoss, levels_without};
use crate::records::{MemberState, RefusedSource, Source, State};

/// A node counts as down after this much silence, ms.
pub const SILENT_MS: u64 = 5_000;
/// Losing the changes of this much time counts as no loss, ms: a zone promises one backup a day.
pub const DAY_MS: u64 = 24 * 3_600_000;
/// Losing the changes of this much time counts as losing the data, ms.
pub const WEEK_MS: u64 = 7 * DAY_MS;
/// The copies on a target that does not answer count for this long after they were last written or checked, ms.
pub const MISSING_MS: u64 = 30 * DAY_MS;
/// Sources from this priority up are important. Others can be obtained again elsewhere.
pub const IMPORTANT: i32 = 0;

/// Current observations, which the state does not have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    /// The node that asks.
    pub me: NodeId,
    /// The view of this node's daemon; `None` if no daemon runs here.
    pub cluster: Option<ClusterObservation>,
    /// How targets respond to the participating nodes. Unlisted targets are unreachable.
    pub targets: BTreeMap<TargetId, TargetAnswer>,
    /// Bytes of a source that no checkpoint holds, where that is known.
    pub unsaved: BTreeMap<SourceId, u64>,
    /// Where the nodes found targets and sources.
    pub places: AllFindings,
    /// The verified copies in the zone's own store, on nodes that respond.
    pub store_copies: u8,
}

/// The other nodes, as one node's daemon sees them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterObservation {
    pub leader: Option<NodeId>,
    pub voters: BTreeSet<NodeId>,
    /// When each node was last seen, by the clock that `now_ms` comes from.
    pub heard_ms: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetAnswer {
    Yes,
    /// It cannot be reached. That says nothing about its copies.
    Away,
    /// Another store was found at its address.
    Wrong,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SafetyRatings {
    pub reliability: Level,
    pub availability: Level,
}

/// A rating, and why it is not better.
#[derive(Clone, Debug, PartialEq)]
pub struct Level {
    /// 1 (best) to 7.
    pub number: u8,
    pub reason: RatingCause,
    /// Other findings, the worst first. Each has the rating it would cause alone.
    pub also: Vec<RatingFinding>,
}

/// One cause, and the rating it would cause alone; 1 for mere information.
#[derive(Clone, Debug, PartialEq)]
pub struct RatingFinding {
    pub number: u8,
    pub cause: RatingCause,
}

/// The source that a cause names, and the number of other sources with the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedSources {
    pub path: Vec<u8>,
    pub others: usize,
}

/// The zone has a target that would remove a cause. This says how that target would get its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpareTarget {
    NextBackup,
    /// The source must ask for so many copies first.
    Copies(u8),
    /// The source must choose it first.
    Choice,
}

/// The reason for a rating. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RatingCause {
    /// Reliability: even the loss of the whole site loses nothing older than a day.
    AllSurvives,
    NoSources,
    NoTargets,
    /// No checkpoint holds the source.
    NeverStored {
        source: AffectedSources,
    },
    /// Part of the source's newest content has no intact copy: its copies are damaged or lost.
    StoredInPart {
        source: AffectedSources,
    },
    /// Its newest backup is a part of a long one. So many files and bytes are still to come.
    OnlyPart {
        source: AffectedSources,
        files: u64,
        bytes: u64,
    },
    /// The source's newest checkpoint is this old.
    Stale {
        source: AffectedSources,
        age_ms: u64,
    },
    /// The source is gone or cannot be read, and all its copies are on one disk.
    OneDisk {
        source: AffectedSources,
        target: String,
    },
    /// The source and all its recent copies are on one disk, that of this target.
    SameDisk {
        source: AffectedSources,
        target: String,
        spare: Option<SpareTarget>,
    },
    /// The source and this target are in one device, and the rating would be better if they were on different disks.
    DiskUnknown {
        source: AffectedSources,
        target: String,
        spare: Option<SpareTarget>,
    },
    /// The source would survive the loss of the site if this target were known to be elsewhere.
    PlaceUnknown {
        source: AffectedSources,
        target: String,
    },
    /// The source and all its copies are in one device or failure domain. If the source is gone, all its copies are.
    OneDevice {
        source: AffectedSources,
        device: String,
        spare: Option<SpareTarget>,
    },
    /// No off-site location has the whole source.
    OneSite {
        source: AffectedSources,
        spare: Option<SpareTarget>,
    },
    /// Every off-site target needs credentials, and no recovery kit has any of them.
    LoginUnprinted {
        target: String,
    },
    /// The file of the recovery kit is still on this node, and the owner has not confirmed that they have its words.
    KitUnconfirmed {
        node: String,
    },
    /// Paths of the source could not be read, so no checkpoint has their current content.
    Unread {
        source: AffectedSources,
        paths: u64,
        first: Text,
    },
    /// The source is gone, and its copies are incomplete.
    Lost {
        source: AffectedSources,
    },
    /// All sources are gone, and nothing of them can be restored.
    AllLost,
    /// Copies that are still to be made. `short`: for some there is no target.
    CopiesMissing {
        copies: u64,
        too_few_targets: bool,
    },
    /// Copies that are damaged or lost, and not replaced yet.
    CopiesDamaged {
        copies: u64,
        /// The names of their targets.
        targets: Vec<String>,
    },
    /// Copies that were not audited for two periods, and a target that holds some of them.
    Unaudited {
        copies: u64,
        target: String,
    },
    /// Sectors of older checkpoints that have no copy left.
    OlderDamaged {
        sectors: u64,
    },
    /// Every node that could read the source is gone, so its backups are all that is left.
    OriginalGone {
        source: AffectedSources,
        node: String,
    },
    /// The last backup could not read the source, and kept its old content.
    Refused {
        source: AffectedSources,
        code: u16,
        why: Text,
    },
    /// Another store was found at this target's address.
    WrongTarget {
        target: String,
    },
    /// The target has been unreachable since a recovery, since the loss of its node, or for a month. Its copies do not
    /// count.
    TargetMissing {
        target: String,
    },
    /// Availability: everything works, and would continue if a node failed.
    AllWorks,
    /// The zone has only one node.
    OneNode,
    /// Only this node opens the targets that answer.
    OneWay {
        node: String,
    },
    /// All nodes answer, but there are too few to continue without one.
    FewNodes {
        voters: usize,
        working: usize,
    },
    /// A node does not answer, or is broken.
    NodeDown {
        node: String,
        standing: MemberState,
    },
    /// No node can back up the source now: the only one that may read it is down, or takes no work.
    SourceWaits {
        source: AffectedSources,
        node: String,
        standing: Option<MemberState>,
    },
    /// A majority answers and is electing a leader.
    Electing,
    /// No daemon runs here, so this node cannot decide anything.
    NoDaemon,
    /// This node has the state of an earlier release, and stays out of raft until `zone upgrade`.
    UpgradeNeeded {
        node: String,
    },
    /// No node takes work.
    NobodyWorks {
        node: String,
    },
    NoMajority {
        heard: usize,
        voters: usize,
        node: String,
        standing: MemberState,
    },
    AllPaused {
        target: String,
    },
    /// A target does not answer. `all`: no target that may take sectors does.
    TargetAway {
        target: String,
        all: bool,
    },
    /// The source cannot be restored in full now. `target` would have to answer for that.
    Unreadable {
        source: AffectedSources,
        target: Option<String>,
        gone: bool,
    },
    /// Nothing can be decided, and nothing can be restored.
    NothingWorks {
        node: String,
        standing: MemberState,
    },
}

/// The advice for a cause. Every command in it exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Nothing has to be done. Now and then, a test restore is worthwhile.
    Prove,
    /// It improves without any help.
    Wait,
    AddSource,
    AddTarget,
    AddTargetElsewhere,
    AddTargetOnOtherDevice,
    AddTargetOnOtherDisk,
    /// The zone has the target that is needed.
    FillTarget,
    RaiseCopies {
        path: Vec<u8>,
        copies: u8,
    },
    ChooseTargets {
        path: Vec<u8>,
    },
    PrintKit,
    ConfirmKit,
    DropTarget {
        target: String,
    },
    NameDisk {
        target: String,
    },
    NamePlace {
        target: String,
    },
    ResumeTarget {
        target: String,
    },
    AttachTarget {
        target: String,
    },
    /// Another store is at the target's address: bring the target back, or continue without it.
    ReplaceTarget {
        target: String,
    },
    Backup,
    /// The daemon makes copies automatically. Without one, a backup does.
    MakeCopies,
    /// Content without any copy is read from its source again, by a backup or by the daemons.
    StoreAgain,
    FixPaths {
        path: Vec<u8>,
    },
    FixSource {
        path: Vec<u8>,
        /// It was refused for being empty, which may be meant.
        is_empty: bool,
    },
    /// None of the targets that the source has chosen answered.
    AttachChosen {
        path: Vec<u8>,
    },
    NameDamage,
    /// The daemon audits copies automatically. Without one, a check does.
    LookAtCopies,
    Restore {
        path: Vec<u8>,
    },
    SaveWhatIsLeft {
        path: Vec<u8>,
    },
    SaveAllThatIsLeft,
    StartDaemon,
    UpgradeZone,
    InviteNode,
    StartNode {
        node: String,
    },
    /// Too few voters respond: start one, or let the owner continue without them.
    StartVoter {
        node: String,
    },
    StartWitness {
        node: String,
    },
    ReplaceNode {
        node: String,
    },
    Undrain {
        node: String,
    },
    ChangeReader {
        path: Vec<u8>,
    },
    /// The source's node has left the zone, and a new one takes its place.
    InviteHeir {
        node: String,
    },
}

impl RatingCause {
    pub fn next(&self) -> NextStep {
        let down = |node: &String, standing: MemberState| match standing {
            MemberState::Faulty | MemberState::Standby => NextStep::ReplaceNode { node: node.clone() },
            MemberState::Witness => NextStep::StartWitness { node: node.clone() },
            MemberState::Member | MemberState::Draining => NextStep::StartNode { node: node.clone() },
        };
        match self {
            Self::AllSurvives | Self::AllWorks => NextStep::Prove,
            Self::Electing => NextStep::Wait,
            Self::CopiesMissing { too_few_targets: true, .. } => NextStep::AddTargetOnOtherDisk,
            Self::CopiesMissing { .. } | Self::CopiesDamaged { .. } => NextStep::MakeCopies,
            Self::NoSources => NextStep::AddSource,
            Self::NoTargets => NextStep::AddTarget,
            Self::NeverStored { .. } | Self::OnlyPart { .. } | Self::Stale { .. } => NextStep::Backup,
            Self::StoredInPart { .. } => NextStep::StoreAgain,
            Self::OneDisk { source, .. } | Self::OriginalGone { source, .. } => {
                NextStep::Restore { path: source.path.clone() }
            }
            Self::OneDevice { source, spare: Some(spare), .. }
            | Self::SameDisk { source, spare: Some(spare), .. }
            | Self::DiskUnknown { source, spare: Some(spare), .. }
            | Self::OneSite { source, spare: Some(spare) } => match *spare {
                SpareTarget::Choice => NextStep::ChooseTargets { path: source.path.clone() },
                SpareTarget::NextBackup => NextStep::FillTarget,
                SpareTarget::Copies(copies) => NextStep::RaiseCopies { path: source.path.clone(), copies },
            },
            Self::LoginUnprinted { .. } => NextStep::PrintKit,
            Self::KitUnconfirmed { .. } => NextStep::ConfirmKit,
            Self::TargetMissing { target } => NextStep::DropTarget { target: target.clone() },
            Self::OneDevice { .. } => NextStep::AddTargetOnOtherDevice,
            Self::SameDisk { .. } => NextStep::AddTargetOnOtherDisk,
            Self::DiskUnknown { target, .. } => NextStep::NameDisk { target: target.clone() },
            Self::PlaceUnknown { target, .. } => NextStep::NamePlace { target: target.clone() },
            Self::OneSite { .. } => NextStep::AddTargetElsewhere,
            Self::Unread { source, .. } => NextStep::FixPaths { path: source.path.clone() },
            Self::Refused { source, code: RefusedSource::NO_TARGET, .. } => {
                NextStep::AttachChosen { path: source.path.clone() }
            }
            Self::Refused { source, code, .. } => {
                NextStep::FixSource { path: source.path.clone(), is_empty: *code == RefusedSource::EMPTY }
            }
            Self::Lost { source } => NextStep::SaveWhatIsLeft { path: source.path.clone() },
            Self::AllLost => NextStep::SaveAllThatIsLeft,
            Self::OlderDamaged { .. } => NextStep::NameDamage,
            Self::Unaudited { .. } => NextStep::LookAtCopies,
            Self::WrongTarget { target } => NextStep::ReplaceTarget { target: target.clone() },
            Self::OneWay { .. } => NextStep::AddTargetOnOtherDevice,
            Self::OneNode | Self::FewNodes { .. } => NextStep::InviteNode,
            Self::NodeDown { node, standing } => down(node, *standing),
            Self::NoMajority { node, .. } | Self::NothingWorks { node, .. } => {
                NextStep::StartVoter { node: node.clone() }
            }
            Self::SourceWaits { source, node, standing } => match standing {
                Some(MemberState::Draining | MemberState::Standby) => NextStep::Undrain { node: node.clone() },
                Some(MemberState::Member) => NextStep::StartNode { node: node.clone() },
                None => NextStep::InviteHeir { node: node.clone() },
                Some(_) => NextStep::ChangeReader { path: source.path.clone() },
            },
            Self::NoDaemon => NextStep::StartDaemon,
            Self::UpgradeNeeded { .. } => NextStep::UpgradeZone,
            Self::NobodyWorks { node } => NextStep::Undrain { node: node.clone() },
            Self::AllPaused { target } => NextStep::ResumeTarget { target: target.clone() },
            Self::TargetAway { target, .. } | Self::Unreadable { target: Some(target), .. } => {
                NextStep::AttachTarget { target: target.clone() }
            }
            Self::Unreadable { source, target: None, gone: true } => {
                NextStep::SaveWhatIsLeft { path: source.path.clone() }
            }
            Self::Unreadable { .. } => NextStep::StoreAgain,
        }
    }

    /// The source that the cause names.
    fn about(&mut self) -> Option<&mut AffectedSources> {
        match self {
            Self::NeverStored { source }
            | Self::StoredInPart { source }
            | Self::OnlyPart { source, .. }
            | Self::Stale { source, .. }
            | Self::OneDisk { source, .. }
            | Self::OneDevice { source, .. }
            | Self::SameDisk { source, .. }
            | Self::DiskUnknown { source, .. }
            | Self::PlaceUnknown { source, .. }
            | Self::OneSite { source, .. }
            | Self::Unread { source, .. }
            | Self::Lost { source }
            | Self::OriginalGone { source, .. }
            | Self::Refused { source, .. }
            | Self::SourceWaits { source, .. }
            | Self::Unreadable { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Computes both ratings. `now_ms` is the time of the asking node. The zone's own time may be ahead of it.
pub fn levels(state: &State, seen: &Observations, now_ms: u64) -> SafetyRatings {
    let content = content::ZoneContent::of(state);
    SafetyRatings {
        reliability: reliability::level(state, seen, &content, &by_weight(state), now_ms.max(state.last_time_ms)),
        // The times at which nodes were last seen come from this node's clock, so only that clock counts here.
        availability: availability::level(state, seen, &content, now_ms),
    }
}

/// The reliability of the zone's own store: that of a zone whose only sources are its buckets.
pub fn of_store(state: &State, seen: &Observations, now_ms: u64) -> Level {
    let buckets: Vec<&Source> = by_weight(state).into_iter().filter(|s| state.is_in_store(s)).collect();
    reliability::level(state, seen, &content::ZoneContent::of(state), &buckets, now_ms.max(state.last_time_ms))
}

/// Whether the store still has a checked copy after the loss of any one machine.
pub fn store_outlasts_a_machine(state: &State, seen: &Observations) -> bool {
    let Some(store) = state.bucket_store() else { return false };
    let nodes: BTreeSet<NodeId> = store.engines.keys().copied().collect();
    let engines_on_machine =
        |node: &NodeId| KnownLocation::of_node(&seen.places, *node).nodes.intersection(&nodes).count();
    let Some(most_lost) = nodes.iter().map(engines_on_machine).max() else { return false };
    most_lost < usize::from(seen.store_copies)
}

/// The rating that these findings cause together. `fine` is the reason if nothing is worse than 1.
fn worst(mut found: Vec<RatingFinding>, fine: RatingCause) -> Level {
    found.sort_by_key(|finding| std::cmp::Reverse(finding.number));
    let mut merged = merge_alike(found);
    let number = merged.first().map_or(1, |worst| worst.number);
    let reason = if number > 1 { merged.remove(0).cause } else { fine };
    Level { number, reason, also: merged }
}

/// Keeps the first of the findings with the same rating and kind of cause, and counts the other sources in it.
fn merge_alike(found: Vec<RatingFinding>) -> Vec<RatingFinding> {
    let mut merged: Vec<RatingFinding> = Vec::new();
    for finding in found {
        // A cause that names a path, an error or a remainder is never merged with another.
        let has_own_details = matches!(
            finding.cause,
            RatingCause::Unread { .. } | RatingCause::Refused { .. } | RatingCause::OnlyPart { .. }
        );
        let kind = std::mem::discriminant(&finding.cause);
        let alike = merged
            .iter_mut()
            .find(|known| known.number == finding.number && std::mem::discriminant(&known.cause) == kind);
        if !has_own_details
            && let Some(known) = alike
            && let Some(named) = known.cause.about()
        {
            named.others += 1;
            continue;
        }
        merged.push(finding);
    }
    merged
}

/// The sources, the most important first.
fn by_weight(state: &State) -> Vec<&Source> {
    let mut all: Vec<&Source> = state.sources.values().collect();
    all.sort_by_key(|s| (std::cmp::Reverse(s.priority), s.id));
    all
}

fn about(state: &State, source: &Source) -> AffectedSources {
    AffectedSources { path: state.full_name(source), others: 0 }
}

/// True if every node that may read a source was marked as broken, or was removed.
fn is_gone(state: &State, source: &Source) -> bool {
    !source.nodes.is_empty() && source.nodes.iter().all(|node| state.is_removed_or_faulty(*node))
}

/// A node's name, or its id if the zone no longer knows it.
fn node_name(state: &State, node: NodeId) -> String {
    match state.device_name(node) {
        Some(name) => name.to_owned(),
        None => node.to_string(),
    }
}

/// The name of the first node that may read a source. Empty for a shared source.
fn first_node_name(state: &State, source: &Source) -> String {
    match source.nodes.first() {
        Some(node) => node_name(state, *node),
        None => String::new(),
    }
}

fn target_name(state: &State, id: TargetId) -> String {
    match state.targets.get(&id) {
        Some(target) => target.name.clone(),
        None => id.to_string(),
    }
}

#[cfg(test)]
mod tests;
