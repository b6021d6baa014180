//! Restored folders are only a part of a lost node. Its databases, containers, mirrors, users and consent must be
//! restored too, and the user needs a checklist of them.
//!
//! That list is not stored. It is computed from the zone's state, the node records, and what this node sees. A row ends
//! when its item is found restored, by whatever command, or when the user abandons it.
//!
//! This file records losses and restores, and builds the list. `inheritance` has the rows of one lost node, and
//! `signed` decides which consent its successor gets.

mod inheritance;
mod signed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Serialize;
use zoneward_model::records::{MemberState, Source, State};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_sources::ReadingDevice;
use zoneward_sources::consent::allowed;
use zoneward_sources::sanity::noted_back;
use zoneward_zone::device_records::{DeviceLoss, DeviceRecords, LostItem};
use zoneward_zone::errors::ZoneError;

use self::inheritance::{LostNodes, successor_of};
pub(super) use self::signed::InheritedConsent;
use self::signed::SignedSettings;

/// The kind of a row. They are restored in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PendingItemKind {
    People,
    Folder,
    /// The consent to read a source, and to run its commands.
    Consent,
    Database,
    Project,
    Machine,
    StoreDisk,
    Bucket,
    /// The settings of a live folder that has mirrors.
    Program,
    Mirror,
    /// Consent that the lost node had not given either.
    NewConsent,
    /// The good versions of files that were restored corrupted.
    Ruined,
    /// A source with content, a mirror, and a disk of the store that no lost node has signed.
    UnsignedSource,
    UnsignedMirror,
    UnsignedStoreDisk,
    /// A machine that ran without libvirt.
    QemuMachine,
    Disk,
    Stream,
    /// A source whose live folder is lost, and that has a mirror.
    Takeover,
    Device,
    Target,
}

impl PendingItemKind {
    pub const ALL: [Self; 21] = {
        use PendingItemKind::*;
        [
            People,
            Folder,
            Consent,
            Database,
            Project,
            Machine,
            StoreDisk,
            Bucket,
            Program,
            Mirror,
            NewConsent,
            Ruined,
            UnsignedSource,
            UnsignedMirror,
            UnsignedStoreDisk,
            QemuMachine,
            Disk,
            Stream,
            Takeover,
            Device,
            Target,
        ]
    };

    /// Whether `recover --rest` restores it. The others need the user's decision. A kind before `NewConsent` needs a
    /// step in that command, or its row is settled with nothing restored.
    pub fn comes_with_the_rest(self) -> bool {
        self < Self::NewConsent
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PendingItem {
    pub part: PendingItemKind,
    /// The name of a source, a node or a target, or the path of a folder.
    pub name: Vec<u8>,
    /// The node that restores it. `None`: any.
    pub device: Option<NodeId>,
    pub item: LostItem,
    /// The node that it was lost with.
    pub lost: NodeId,
}

/// The losses of a zone that a new `node` takes over. Without `replaces`, it succeeds each node whose sources all move
/// to it.
pub(super) fn after_recovery(
    (state, records): (&State, &DeviceRecords),
    (node, replaces): (NodeId, Option<NodeId>),
    available: &BTreeSet<TargetId>,
    held_back: &BTreeSet<SourceId>,
) -> BTreeMap<NodeId, DeviceLoss> {
    let devices =
        state.nodes.values().filter(|device| device.standing != MemberState::Witness && device.wipe.is_none());
    let mut all: BTreeMap<NodeId, DeviceLoss> = BTreeMap::new();
    for id in devices.clone().map(|device| device.id).chain(replaces) {
        let mut loss = match records.loss(id) {
            Some(earlier) if !state.nodes.contains_key(&id) => {
                DeviceLoss { revision: state.revision, ..earlier.clone() }
            }
            _ => DeviceLoss::of(state, id),
        };
        let is_replaced = match replaces {
            Some(replaced) => replaced == id,
            None => !loss.sources.is_empty() && loss.sources.iter().all(|source| comes_to_new_node(state, *source)),
        };
        loss.heir = if is_replaced { Some(node) } else { None };
        loss.incoming_heir = None;
        loss.is_awaited = state.nodes.get(&id).is_some_and(|device| device.standing != MemberState::Standby);
        all.insert(id, loss);
    }
    // One loss also covers the shared sources and the targets, which belong to no node.
    let first_replaced = all.iter().find(|(_, loss)| loss.heir.is_some()).map(|(id, _)| *id);
    let oldest_device = devices.min_by_key(|device| device.joined_ms).map(|device| device.id);
    if let Some(id) = first_replaced.or(oldest_device)
        && let Some(loss) = all.get_mut(&id)
    {
        loss.heir = Some(node);
        let shared = state.sources.values().filter(|source| source.nodes.is_empty());
        loss.sources.extend(shared.map(|source| source.id));
        let missing = state.targets.values().filter(|target| !available.contains(&target.id) && !target.is_swapped());
        loss.targets = missing.map(|target| target.id).collect();
    }
    // The recovery itself restores the folders, and is unfinished until it has.
    for source in state.sources.values() {
        if !state.is_folder(source) || held_back.contains(&source.id) {
            continue;
        }
        for loss in all.values_mut() {
            if loss.heir.is_some() && loss.sources.contains(&source.id) {
                loss.settled.insert(LostItem::Content(source.id));
            }
        }
    }
    all
}

/// False for a source that was removed, or whose path clashes with a source of another node.
fn comes_to_new_node(state: &State, id: SourceId) -> bool {
    let Some(source) = state.sources.get(&id) else { return false };
    !state.sources.values().any(|other| source.clashes(other))
}

/// Whether a source's content was lost, and is neither restored nor abandoned.
fn awaits_content(loss: &DeviceLoss, source: SourceId) -> bool {
    loss.sources.contains(&source) && !loss.settled.contains(&LostItem::Content(source))
}

/// Whether a recovery leaves a source to the list: it is no folder, or one that was deferred.
pub fn is_held_back(records: &DeviceRecords, me: NodeId, source: SourceId) -> bool {
    records.losses().any(|(_, loss)| loss.heir == Some(me) && awaits_content(loss, source))
}

/// Records the items of a node that is about to leave the zone, or to hand its sources over. One that still `answers`
/// is retired on purpose, and only its sources count as lost.
pub fn note_loss(here: ReadingDevice<'_>, device: NodeId, answers: bool) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(here.home, |all| {
        let has_people = all.settings(device, &owner_of(here.state)).is_some_and(|settings| settings.has_people);
        let loss = all.loss_mut(device);
        let mut now = DeviceLoss::of(here.state, device);
        let has_more_than_sources = has_people || !now.mirrors.is_empty() || !now.disks.is_empty();
        now.is_awaited = !answers && has_more_than_sources;
        // An interrupted run may have removed some of these from the state.
        now.sources.extend(&loss.sources);
        now.other_readers.extend(loss.other_readers.clone());
        now.mirrors.extend(loss.mirrors.clone());
        now.disks.extend(loss.disks.clone());
        let is_final = loss.revision != 0 && !here.state.nodes.contains_key(&device);
        if loss.heir.is_none() && !is_final {
            loss.merge(now);
        }
    })?)
}

/// Records the node that is about to get the sources of a lost one. They await their restore as soon as they move.
pub fn note_incoming_successor(home: &Path, lost: NodeId, heir: NodeId) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(home, |all| {
        let loss = all.loss_mut(lost);
        if loss.heir.is_none() {
            loss.incoming_heir = Some(heir);
        }
    })?)
}

/// Records the node that has replaced a lost one.
pub fn note_successor(home: &Path, lost: NodeId, heir: NodeId) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(home, |all| {
        let loss = all.loss_mut(lost);
        if loss.heir.is_none() {
            loss.heir = Some(heir);
            loss.incoming_heir = None;
        }
    })?)
}

/// Whether a node has replaced a lost one, or the successor of that one.
pub fn replaces(state: &State, records: &DeviceRecords, node: NodeId, lost: NodeId) -> bool {
    records.loss(lost).and_then(|loss| successor_of(state, records, loss)) == Some(node)
}

/// The sources whose content was lost with a node, and is still on the list. No backup of them begins by itself.
pub fn unrestored_sources(home: &Path, state: &State) -> BTreeSet<SourceId> {
    // The scheduler asks often, and mostly the state alone shows that there are none.
    if !state.sources.values().any(may_be_unrestored) {
        return BTreeSet::new();
    }
    unrestored_by(state, &DeviceRecords::read(home))
}

/// False if a node of the source has backed it up, or if it can get its content from a mirror.
fn may_be_unrestored(source: &Source) -> bool {
    source.mirrors.is_empty() && !source.grounds.keys().any(|reader| source.is_on(*reader))
}

fn unrestored_by(state: &State, records: &DeviceRecords) -> BTreeSet<SourceId> {
    let mut all = BTreeSet::new();
    // Signatures decide only the kind of such a row.
    for row in rows_of(state, records, &SignedSettings::default()) {
        if let LostItem::Content(id) = row.item
            && state.sources.get(&id).is_some_and(may_be_unrestored)
        {
            all.insert(id);
        }
    }
    all
}

fn owner_of(state: &State) -> [u8; 32] {
    state.zone.as_ref().and_then(|zone| zone.owner_signer()).unwrap_or_default()
}

/// Records that the user has restored the content of a source.
pub fn note_content(home: &Path, source: SourceId) -> Result<(), ZoneError> {
    if DeviceRecords::read(home).losses().any(|(_, loss)| awaits_content(loss, source)) {
        DeviceRecords::edit(home, |all| {
            all.settle(&LostItem::Content(source), |_, loss| awaits_content(loss, source))
        })?;
    }
    Ok(())
}

/// Records that this node gets corrupted files of a source.
pub fn note_corrupted(here: ReadingDevice<'_>, source: SourceId, now_ms: u64) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(here.home, |all| {
        for loss in all.0.values_mut().filter_map(|record| record.loss.as_mut()) {
            if loss.heir == Some(here.node) && loss.sources.contains(&source) {
                loss.ruined_ms.insert(source, now_ms);
            }
        }
    })?)
}

/// Notes that the corrupted files of a source have their good versions again.
pub fn note_undone(home: &Path, source: SourceId) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(home, |all| {
        all.settle(&LostItem::Ruin(source), |_, loss| loss.ruined_ms.contains_key(&source))
    })?)
}

/// The nodes that have left the zone and have no successor, with their names.
pub fn lost_devices(state: &State, records: &DeviceRecords) -> BTreeMap<NodeId, String> {
    let recorded = records.losses().filter(|(_, loss)| loss.heir.is_none() && !loss.name.is_empty());
    let mut all = BTreeMap::from_iter(recorded.map(|(id, loss)| (id, loss.name.clone())));
    all.extend(state.devices().into_iter().map(|id| (id, state.label(id))));
    all.retain(|id, _| !state.nodes.contains_key(id));
    all
}

/// Settles the items that this node finds restored.
fn see_returns(here: ReadingDevice<'_>, records: &mut DeviceRecords, signed: &SignedSettings) {
    let mut seen = Vec::new();
    for inheritance in LostNodes::of(here.state, records, signed).all {
        let loss = inheritance.loss;
        let mut items = inheritance.returned_items();
        let is_settled = |id: &SourceId| {
            loss.settled.contains(&LostItem::Content(*id)) && loss.settled.contains(&LostItem::Consent(*id))
        };
        if inheritance.heir == here.node && !loss.sources.iter().all(is_settled) {
            // A list that cannot be read allows nothing, and its rows stay.
            for source in allowed::in_force(here).unwrap_or_default() {
                if loss.sources.contains(&source.id) {
                    items.push(LostItem::Consent(source.id));
                }
            }
            items.extend(noted_back(here.home).intersection(&loss.sources).map(|id| LostItem::Content(*id)));
        }
        seen.push((inheritance.lost, items));
    }
    for (lost, items) in seen {
        records.loss_mut(lost).settled.extend(items);
    }
}

/// Writes the restored items into the records, so that they stay settled and the other nodes learn of them.
pub fn note_returns(here: ReadingDevice<'_>) -> Result<(), ZoneError> {
    Ok(DeviceRecords::edit(here.home, |all| {
        let signed = SignedSettings::seen_from(here, all);
        see_returns(here, all, &signed);
    })?)
}

/// Whether a node that this one replaced had allowed a source as it is now.
pub fn was_allowed(here: ReadingDevice<'_>, records: &DeviceRecords, source: &Source) -> bool {
    LostNodes::of(here.state, records, &SignedSettings::of(here.state, records)).was_allowed(here.node, source)
}

/// The list, in restore order. A target that `answers` is not on it.
pub fn rows(here: ReadingDevice<'_>, answers: impl Fn(TargetId) -> bool) -> Vec<PendingItem> {
    let mut records = DeviceRecords::read(here.home);
    let signed = SignedSettings::seen_from(here, &records);
    see_returns(here, &mut records, &signed);
    let mut all = rows_of(here.state, &records, &signed);
    all.retain(|row| !matches!(row.item, LostItem::Target(id) if answers(id)));
    all.extend(here.state.sources.values().filter_map(|source| row_of_moved_folder(here, &records, source)));
    all.sort();
    all
}

/// The row of a folder that moved to this node without a recorded loss: by `source set --node`, or from a release that
/// keeps no records.
fn row_of_moved_folder(here: ReadingDevice<'_>, records: &DeviceRecords, source: &Source) -> Option<PendingItem> {
    let ReadingDevice { state, node, home } = here;
    let is_only_here = source.nodes == [node] && source.taken_ms.is_none();
    let was_read_only_elsewhere = !source.grounds.is_empty() && !source.grounds.contains_key(&node);
    if !is_only_here || !was_read_only_elsewhere {
        return None;
    }
    if !state.is_folder(source) || !source.mirrors.is_empty() {
        return None;
    }
    let item = LostItem::Content(source.id);
    let is_recorded =
        records.losses().any(|(_, loss)| loss.sources.contains(&source.id) || loss.settled.contains(&item));
    if is_recorded || state.newest_version_or_part(source.id).is_none() || noted_back(home).contains(&source.id) {
        return None;
    }
    let is_allowed = allowed::in_force(here).unwrap_or_default().iter().any(|own| own.id == source.id);
    let part = if is_allowed { PendingItemKind::Folder } else { PendingItemKind::UnsignedSource };
    Some(PendingItem { part, name: state.full_name(source), device: Some(node), item, lost: node })
}

/// The rows of all inheritances, and of the nodes that are lost or faulty.
fn rows_of(state: &State, records: &DeviceRecords, signed: &SignedSettings) -> Vec<PendingItem> {
    let mut all = Vec::new();
    let estate = LostNodes::of(state, records, signed);
    for inheritance in &estate.all {
        inheritance.add_rows(&estate, &mut all);
    }
    let none = DeviceLoss::default();
    let faulty = state.nodes.values().filter(|n| n.standing == MemberState::Faulty).map(|n| (n.id, n.name.clone()));
    for (lost, name) in lost_devices(state, records).into_iter().chain(faulty) {
        let loss = records.loss(lost).unwrap_or(&none);
        let mut is_awaited = loss.is_awaited;
        for source in state.sources.values().filter(|source| source.nodes == [lost]) {
            let item = LostItem::Content(source.id);
            let mirror = source.mirrors.folders.iter().find(|(id, _)| source.mirror_on(**id).is_some());
            match mirror {
                Some(_) if loss.settled.contains(&item) => {}
                Some((id, at)) => all.push(PendingItem {
                    part: PendingItemKind::Takeover,
                    name: at.path.clone(),
                    device: Some(*id),
                    item,
                    lost,
                }),
                None => is_awaited = true,
            }
        }
        if is_awaited && loss.heir.is_none() && !loss.settled.contains(&LostItem::Device) {
            all.push(PendingItem {
                part: PendingItemKind::Device,
                name: name.into_bytes(),
                device: None,
                item: LostItem::Device,
                lost,
            });
        }
    }
    all.sort();
    // After a second loss, two nodes may have left the same item.
    all.dedup_by(|a, b| (a.part, &a.name, a.device) == (b.part, &b.name, b.device));
    all
}
